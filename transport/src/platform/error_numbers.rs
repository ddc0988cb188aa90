//! The error numbers of Unix and of Winsock.

use crate::errno::{Class, Failure, host_unreachable};
use crate::inbound::UnreachableReason;

/// Like [`classify`](crate::errno::classify), for a raw error number.
///
/// Returns `None` if the number alone does not determine the class.
#[cfg(not(unix))]
#[must_use]
pub fn by_number(number: i32) -> Option<Failure> {
    if cfg!(windows) { by_winsock_number(number) } else { None }
}

/// Classifies the Winsock errors that their `ErrorKind` does not identify.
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

/// Like [`classify`](crate::errno::classify), for a raw error number.
///
/// Returns `None` if the number is unknown.
// The standard library cannot name most of these, hence rustix. A test goes through all of them.
#[cfg(unix)]
#[must_use]
pub fn by_number(number: i32) -> Option<Failure> {
    use rustix::io::Errno;

    use crate::errno::{prohibited, refused};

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
    use crate::errno::classify;

    #[test]
    fn a_long_datagram_and_a_lack_of_buffers_mean_the_same_on_windows() {
        for (windows, unix) in [(10_040, Errno::MSGSIZE), (10_055, Errno::NOBUFS)] {
            assert_eq!(by_winsock_number(windows), Some(classify(&unix.into())));
        }
    }
}
