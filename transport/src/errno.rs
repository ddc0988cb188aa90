//! Classifies operating system errors, so that a transport can recover from them.
//!
//! None of these errors should close a transport.

use std::io;

use crate::inbound::UnreachableReason;
pub use crate::platform::error_numbers::by_number;

/// The name under which unknown errors are counted.
const UNKNOWN: &str = "other";

/// The category of an error, which determines how to recover from it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a transport has to handle each")]
pub enum Class {
    /// Not an error: try again when the socket is ready.
    WouldBlock,
    /// Not an error: try again immediately.
    Interrupted,
    /// The datagram is too large for its path.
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
    /// The category of the error.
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

/// Classifies the error of a send to one address.
///
/// Unlike [`classify`], this attributes an unknown error to that address instead of the socket,
/// because tunnels and filters return errors of their own.
#[must_use]
pub fn classify_send(error: &io::Error) -> Failure {
    let mut failure = classify(error);
    if failure.name == UNKNOWN {
        failure.class = Class::Peer(UnreachableReason::Other(error.to_string().into()));
    }
    failure
}

pub(crate) fn refused() -> Class {
    Class::Peer(UnreachableReason::PortClosed)
}

pub(crate) fn host_unreachable() -> Class {
    Class::Peer(UnreachableReason::HostUnreachable)
}

pub(crate) fn prohibited() -> Class {
    Class::Peer(UnreachableReason::Prohibited)
}
