//! What operating system errors mean for a socket that has to keep working.
//!
//! A transport survives all of them.

use std::io;

use crate::inbound::UnreachableReason;

/// The name under which unknown errors are counted.
const UNKNOWN: &str = "other";

/// What an error concerns, and thus what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a transport has to handle each")]
pub enum Class {
    /// Not an error: try again when the socket is ready.
    WouldBlock,
    /// Not an error: try again at once.
    Interrupted,
    /// The datagram is too long for its path.
    TooLong,
    /// The peer's address cannot be reached now.
    Peer(UnreachableReason),
    /// This host cannot reach the address. Another host might.
    Route,
    /// The host does not support the address family.
    Family,
    /// The host lacks a resource, or its network is down: wait.
    Local,
    /// The socket is unusable, or the error is unknown: wait, then open a new one.
    Socket,
}

/// An error, and the name under which it is counted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The name in the operating system's manual, for example `ENOBUFS`.
    pub name: &'static str,
    /// What to do about it.
    pub class: Class,
}

/// Classifies an error by its number if it has one, otherwise by its kind.
#[must_use]
pub fn classify(error: &io::Error) -> Failure {
    if let Some(failure) = error.raw_os_error().and_then(by_number) {
        return failure;
    }
    let (name, class) = match error.kind() {
        io::ErrorKind::WouldBlock => ("EAGAIN", Class::WouldBlock),
        io::ErrorKind::Interrupted => ("EINTR", Class::Interrupted),
        io::ErrorKind::ConnectionRefused => ("ECONNREFUSED", refused()),
        // What Windows returns from recv for an ICMP port unreachable.
        io::ErrorKind::ConnectionReset => ("ECONNRESET", refused()),
        // The file of a Unix socket does not exist.
        io::ErrorKind::NotFound => ("ENOENT", refused()),
        io::ErrorKind::HostUnreachable => ("EHOSTUNREACH", host_unreachable()),
        io::ErrorKind::NetworkUnreachable => ("ENETUNREACH", Class::Route),
        io::ErrorKind::AddrNotAvailable => ("EADDRNOTAVAIL", Class::Route),
        io::ErrorKind::NetworkDown => ("ENETDOWN", Class::Local),
        io::ErrorKind::OutOfMemory => ("ENOMEM", Class::Local),
        io::ErrorKind::PermissionDenied => ("EACCES", prohibited()),
        _ => (UNKNOWN, Class::Socket),
    };
    Failure { name, class }
}

/// Like [`classify`], for the error of a send to one address. An unknown error then concerns that
/// address: tunnels and filters have errors of their own, and those of a broken socket are known.
#[must_use]
pub fn classify_send(error: &io::Error) -> Failure {
    let mut failure = classify(error);
    if failure.name == UNKNOWN {
        failure.class = Class::Peer(UnreachableReason::Other(error.to_string().into()));
    }
    failure
}

fn refused() -> Class {
    Class::Peer(UnreachableReason::Rejected)
}

fn host_unreachable() -> Class {
    Class::Peer(UnreachableReason::HostUnreachable)
}

fn prohibited() -> Class {
    Class::Peer(UnreachableReason::Prohibited)
}

#[cfg(not(unix))]
fn by_number(number: i32) -> Option<Failure> {
    by_winsock_number(number).filter(|_| cfg!(windows))
}

/// Winsock errors that their `ErrorKind` does not identify.
#[cfg(any(test, not(unix)))]
fn by_winsock_number(number: i32) -> Option<Failure> {
    let (name, class) = match number {
        10_004 => ("EINTR", Class::Interrupted),
        10_022 => ("EINVAL", Class::Route),
        10_024 => ("EMFILE", Class::Local),
        10_038 => ("ENOTSOCK", Class::Socket),
        10_039 => ("EDESTADDRREQ", Class::Route),
        10_040 => ("EMSGSIZE", Class::TooLong),
        10_047 => ("EAFNOSUPPORT", Class::Family),
        // On a UDP socket: the time to live of an earlier datagram has expired.
        10_052 => ("ENETRESET", host_unreachable()),
        10_055 => ("ENOBUFS", Class::Local),
        10_058 => ("ESHUTDOWN", Class::Socket),
        10_060 => ("ETIMEDOUT", Class::Peer(UnreachableReason::TimedOut)),
        10_064 => ("EHOSTDOWN", host_unreachable()),
        _ => return None,
    };
    Some(Failure { name, class })
}

/// Like [`classify`], for a raw error number. `None` if the number is unknown.
// The standard library cannot name most of these, hence rustix. A test goes through all of them.
#[cfg(unix)]
#[must_use]
pub fn by_number(number: i32) -> Option<Failure> {
    use rustix::io::Errno;

    // Linux uses only these numbers, and rustix accepts no others.
    if !(1..4_096).contains(&number) {
        return None;
    }
    let (name, class) = match Errno::from_raw_os_error(number) {
        Errno::AGAIN => ("EAGAIN", Class::WouldBlock),
        Errno::INTR => ("EINTR", Class::Interrupted),
        Errno::MSGSIZE => ("EMSGSIZE", Class::TooLong),
        Errno::CONNREFUSED => ("ECONNREFUSED", refused()),
        // The file of a Unix socket does not exist.
        Errno::NOENT => ("ENOENT", refused()),
        Errno::CONNRESET => ("ECONNRESET", refused()),
        Errno::NOPROTOOPT => ("ENOPROTOOPT", refused()),
        Errno::PROTO => ("EPROTO", refused()),
        Errno::HOSTUNREACH => ("EHOSTUNREACH", host_unreachable()),
        Errno::HOSTDOWN => ("EHOSTDOWN", host_unreachable()),
        // WireGuard has no peer with this address.
        #[cfg(target_os = "linux")]
        Errno::NOKEY => ("ENOKEY", host_unreachable()),
        // EPERM comes from a local firewall, EACCES from one on the path. Either may change at any
        // moment.
        Errno::PERM => ("EPERM", prohibited()),
        Errno::ACCESS => ("EACCES", prohibited()),
        Errno::TIMEDOUT => ("ETIMEDOUT", Class::Peer(UnreachableReason::TimedOut)),
        Errno::NETUNREACH => ("ENETUNREACH", Class::Route),
        Errno::ADDRNOTAVAIL => ("EADDRNOTAVAIL", Class::Route),
        // From a socket bound to loopback when sending to another host, or from port 0.
        Errno::INVAL => ("EINVAL", Class::Route),
        Errno::DESTADDRREQ => ("EDESTADDRREQ", Class::Route),
        Errno::AFNOSUPPORT => ("EAFNOSUPPORT", Class::Family),
        Errno::NOBUFS => ("ENOBUFS", Class::Local),
        Errno::NOMEM => ("ENOMEM", Class::Local),
        Errno::NETDOWN => ("ENETDOWN", Class::Local),
        Errno::NETRESET => ("ENETRESET", Class::Local),
        Errno::MFILE => ("EMFILE", Class::Local),
        Errno::NFILE => ("ENFILE", Class::Local),
        Errno::CONNABORTED => ("ECONNABORTED", Class::Socket),
        Errno::PIPE => ("EPIPE", Class::Socket),
        Errno::NOTCONN => ("ENOTCONN", Class::Socket),
        Errno::SHUTDOWN => ("ESHUTDOWN", Class::Socket),
        Errno::NODEV => ("ENODEV", Class::Socket),
        Errno::IO => ("EIO", Class::Socket),
        Errno::BADF => ("EBADF", Class::Socket),
        Errno::NOTSOCK => ("ENOTSOCK", Class::Socket),
        _ => return None,
    };
    Some(Failure { name, class })
}

#[cfg(all(test, unix))]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_long_datagram_and_a_lack_of_buffers_mean_the_same_on_windows() {
        for (windows, unix) in [(10_040, Errno::MSGSIZE), (10_055, Errno::NOBUFS)] {
            assert_eq!(by_winsock_number(windows), Some(classify(&unix.into())));
        }
    }
}
