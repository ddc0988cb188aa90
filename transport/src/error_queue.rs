//! ICMP errors of a socket, for the built-in transports.
//!
//! On Linux, a socket's error queue identifies the address that each ICMP error concerns. Without
//! it, an unconnected socket cannot detect that a peer's port is closed. With it, each error also
//! fails the socket's next call, whichever peer that call is for. On other systems, the queue is
//! always empty.
//!
//! The queue also identifies the sender of an error. **Only a host can report that its own port is
//! closed.** A router that rejects packets sends the same "port unreachable", regardless of whether
//! the process is running, so this module converts that to a firewall's "prohibited". A gateway
//! that publishes a port translates the addresses of ICMP errors too, so the host behind it is
//! still recognised.

use std::io;
use std::net::SocketAddr;

pub use crate::platform::error_queue::{EXISTS, READ, connect, enable, next};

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
    /// Returns whether the host at `addr` reports that the port is closed.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.error.kind() == io::ErrorKind::ConnectionRefused
    }
}
