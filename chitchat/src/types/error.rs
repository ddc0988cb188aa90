//! Errors, and the reasons for which a node ends.

use std::fmt;
use std::sync::Arc;

use chitchat_protocol::{ForgetError, WriteError};
use chitchat_transport::OpenError;

use crate::types::broadcast_error::BroadcastError;

/// An error from a method of [`ChitchatHandle`](crate::ChitchatHandle).
///
/// A write that fails leaves the state unchanged.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The write is invalid or exceeds a limit.
    #[error(transparent)]
    Rejected(#[from] WriteError),
    /// The node could not be [forgotten](crate::ChitchatHandle::forget).
    #[error(transparent)]
    NotForgotten(#[from] ForgetError),
    /// The node has stopped. Call [`spawn`](crate::spawn) to start another.
    #[error("the node is closed: {reason}; spawn a new one")]
    Closed {
        /// The reason why it stopped.
        reason: CloseReason,
    },
    /// A seed or an address to contact is not `host:port`.
    #[error(transparent)]
    BadSeed(Box<ConfigError>),
    /// No node of this cluster was [reached](crate::ChitchatHandle::contact).
    #[error("cannot reach {address}: {reason}; check the address and the logs of both nodes")]
    Unreachable {
        /// The address, as it was given.
        address: String,
        /// A description of the problem.
        reason: String,
    },
    /// A [broadcast](crate::ChitchatHandle::broadcast) or its topic exceeds a limit or is invalid.
    #[error(transparent)]
    Broadcast(#[from] BroadcastError),
}

impl fmt::Debug for Error {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)?;

        #[cfg(feature = "testing")]
        f.write_str(crate::types::test_advice::advice_on(self))?;
        Ok(())
    }
}

impl From<CloseReason> for Error {
    fn from(reason: CloseReason) -> Error {
        Error::Closed { reason }
    }
}

/// The reason why a node stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// [`shutdown`](crate::ChitchatHandle::shutdown) was called.
    Shutdown,
    /// The last handle was dropped.
    HandlesDropped,
    /// The transport closed unexpectedly.
    TransportClosed,
    /// The node's task panicked, with this message: a bug in this library or in the transport.
    Panicked(Arc<str>),
    /// The tokio runtime that the node was spawned on was shut down.
    RuntimeStopped,
}

impl CloseReason {
    /// Returns whether the application stopped the node, by shutting it down or dropping it.
    #[must_use]
    pub fn is_orderly(&self) -> bool {
        matches!(self, CloseReason::Shutdown | CloseReason::HandlesDropped)
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Shutdown => f.write_str("it was shut down"),
            CloseReason::HandlesDropped => f.write_str("its last handle was dropped"),
            CloseReason::TransportClosed => f.write_str("its transport closed unexpectedly"),
            CloseReason::Panicked(message) => {
                write!(f, "its task panicked, which is a bug: {message}")
            }
            CloseReason::RuntimeStopped => f.write_str("the tokio runtime was shut down"),
        }
    }
}

/// An invalid configuration, as reported by [`build`](crate::ChitchatConfigBuilder::build).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// There is no address to listen on.
    #[error("no listen address; set `listen`, for example 0.0.0.0:7280 or [::]:7280")]
    NoListenAddress,
    /// The text is not an IP address with a port.
    #[error(
        "{option}: {text:?} is not an IP address with a port; use a form such as 192.0.2.7:7280 or \
         [2001:db8::7]:7280"
    )]
    BadAddress {
        /// The option: `listen` or `advertise`.
        option: &'static str,
        /// The address, as it was given.
        text: String,
    },
    /// The zone of a link-local address does not name an interface of this host.
    #[error(
        "{option}: the zone of {text:?} is not an interface of this host; use an interface's name \
         or index, as in [fe80::1%eth0]:7280"
    )]
    UnknownZone {
        /// The option: `listen` or `advertise`.
        option: &'static str,
        /// The address, as it was given.
        text: String,
    },
    /// The seed has no port.
    #[error("seed {seed:?} has no port; write host:port, for example seed.example.org:7280")]
    SeedWithoutPort {
        /// The seed.
        seed: String,
    },
    /// The seed is not `host:port`.
    #[error("seed {seed:?}: {reason}; write host:port, for example seed.example.org:7280")]
    BadSeed {
        /// The seed, as it was given.
        seed: String,
        /// A description of the problem.
        reason: &'static str,
    },
    /// An option of this crate is out of range.
    #[error("{option} is {value}; set it to {expected}")]
    OutOfRange {
        /// The option.
        option: &'static str,
        /// The rejected value.
        value: String,
        /// The allowed values.
        expected: &'static str,
    },
    /// An id, interval, limit, advertised address or initial key-value pair is invalid.
    #[error(transparent)]
    Protocol(#[from] chitchat_protocol::ConfigError),
}

impl fmt::Debug for ConfigError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An error from [`spawn`](crate::spawn).
///
/// No socket stays open. The `Debug` output is a readable message, so `main` can return this error
/// directly.
///
/// ```no_run
/// #[tokio::main]
/// async fn main() -> Result<(), chitchat::SpawnError> {
///     let config = chitchat::ChitchatConfig::builder("prod", "node-1");
///     let config = config.listen(["0.0.0.0:80"]).build()?;
///     let node = chitchat::spawn(config, chitchat::udp::PlainUdpTransport::new()).await?;
///     // Error: cannot listen on 0.0.0.0:80: Permission denied (os error 13); use an address of
///     // this host and a free port (port 0 picks one)
/// #   drop(node);
///     Ok(())
/// }
/// ```
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// [`spawn`](crate::spawn) was not called from within a tokio runtime.
    #[error("no tokio runtime; call spawn from within one, with time and I/O enabled")]
    NoRuntime,
    /// The transport could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The transport's maximum message size is too small for the protocol or an initial key.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The operating system returned no random bytes.
    #[error(
        "cannot get random numbers from the operating system: {0}; check for restrictions such as \
         a seccomp filter"
    )]
    Randomness(std::io::Error),
}

impl fmt::Debug for SpawnError {
    /// Prints the message with all sources, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SpawnError::Open(error) => fmt::Debug::fmt(error, f),
            _ => fmt::Display::fmt(self, f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_for_an_unreachable_address_does_not_depend_on_the_reason() {
        for reason in ["no reply", "one error; another"] {
            let error = Error::Unreachable { address: "a:1".into(), reason: reason.into() };
            assert!(error.to_string().ends_with("the logs of both nodes"), "{error}");
        }
    }
}
