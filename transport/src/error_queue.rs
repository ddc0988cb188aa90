//! ICMP errors of a UDP socket, for the transports over UDP and QUIC. Not a stable interface.
//!
//! Linux has an error queue that tells which address an ICMP error concerns. Without it, an
//! unconnected socket never learns that nobody listens at its peer. With it, each error also fails
//! the socket's next call, whichever peer that is about. On other systems, the queue is always empty.

use std::io;
use std::net::SocketAddr;

pub use crate::platform::error_queue::{EXISTS, READ, enable, next};

/// An ICMP error about a datagram that was sent earlier. Anybody can forge one.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "tests of the transports make them")]
pub struct LateError {
    /// The destination of the datagram.
    pub addr: SocketAddr,
    /// The error that the ICMP message stands for.
    pub error: io::Error,
}

impl LateError {
    /// Whether it says that nobody listens at the port.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.error.kind() == io::ErrorKind::ConnectionRefused
    }
}
