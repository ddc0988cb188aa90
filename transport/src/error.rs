//! Errors when opening a transport or sending a message.

use std::error::Error;
use std::fmt;
use std::net::SocketAddr;

/// An error from opening a transport. No socket stays open.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// There is no address to listen on.
    #[error("no listen address; specify at least one, for example 0.0.0.0:7280 or [::]:7280")]
    NoListenAddress,
    /// There are more listen addresses than allowed.
    #[error("too many listen addresses ({count}); specify at most {limit}")]
    TooManyListenAddresses {
        /// Number of addresses.
        count: usize,
        /// The limit.
        limit: usize,
    },
    /// A listen address could not be bound.
    #[error("cannot listen on {addr}: {error}; {}", bind_advice(.error))]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// The error of the operating system.
        error: std::io::Error,
    },
    /// The transport's configuration does not match the node.
    ///
    /// An example is a certificate for another node. The error's message must say what to change.
    #[error(transparent)]
    Config(Box<dyn Error + Send + Sync>),
}

fn bind_advice(error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::AddrInUse {
        return "stop the process that uses this port, or change `listen` to a free port";
    }

    match crate::errno::classify(error).name {
        "EMFILE" | "ENFILE" => "raise the limit of open files, or close some",
        _ => "use an address of this host and a free port (port 0 picks one)",
    }
}

impl fmt::Debug for OpenError {
    /// Prints the message and the sources of a [configuration error](Self::Config), for `main` and
    /// `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        let mut source = self.source();
        while let Some(error) = source {
            write!(f, ": {error}")?;
            source = error.source();
        }
        Ok(())
    }
}

/// An error from sending a message. Nothing was sent.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The queue for this peer or socket is full.
    ///
    /// The message is dropped, and later gossip repairs the loss.
    #[error("the send queue is full, because the peer or the network is slow; try again later")]
    QueueFull,
    /// The message is longer than [`max_message_len`](crate::TransportSender::max_message_len).
    #[error("a message of {len} bytes exceeds the transport's limit of {limit} bytes; split it")]
    TooLarge {
        /// The length of the message.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The destination has no usable address.
    ///
    /// Either it has no address in a family for which there is a socket, or the network currently
    /// rejects them all.
    #[error(
        "none of the destination's addresses is usable from here; listen on an address of \
         the same family"
    )]
    NoUsableAddress,
    /// The transport is closed.
    #[error("the transport is closed; open a new one")]
    Closed,
}

impl fmt::Debug for SendError {
    /// The message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_descriptors_is_not_blamed_on_the_address() {
        let addr = SocketAddr::from(([127, 0, 0, 1], 0));
        let message = |error| OpenError::Bind { addr, error }.to_string();
        let too_many_files = if cfg!(windows) { 10_024 } else { 24 };
        let exhausted = message(std::io::Error::from_raw_os_error(too_many_files));
        assert!(exhausted.contains("; raise the limit of open files"), "{exhausted}");
        assert!(message(std::io::ErrorKind::AddrInUse.into()).contains("; stop the process"));
        assert!(message(std::io::ErrorKind::AddrNotAvailable.into()).contains("of this host"));
    }
}
