//! The error of a request.

use std::fmt;
use std::iter::successors;

use crate::{NodeId, StreamError};

/// An error from a [`Client`](super::Client), a [`Connector`](super::Connector) or
/// [`uri`](super::uri).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No stream could be opened. The request was not sent.
    #[error(transparent)]
    Connect(#[from] StreamError),
    /// The request failed before the response began. The server may have processed it.
    #[error("the request to {node_id} failed: {reason}; retry it if it is safe to repeat")]
    Request {
        /// The server.
        node_id: NodeId,
        /// A description of the problem.
        reason: String,
    },
    /// The host of a URI names no node. The request was not sent.
    #[error("the host {host:?} names no node; create the URI with `chitchat::http::uri`")]
    InvalidHost {
        /// The host, including any port.
        host: String,
    },
    /// The path of a URI is malformed.
    #[error("{path:?} is not the path of a URI; start it with a slash, and percent-encode it")]
    InvalidPath {
        /// The path, as it was given.
        path: String,
    },
}

impl Error {
    /// Converts an error of hyper-util, whose own message does not say what happened.
    pub(super) fn of_request(node_id: NodeId, error: &(dyn std::error::Error + 'static)) -> Error {
        let causes = || successors(Some(error), |cause| cause.source());
        let of_connector = causes().find_map(|cause| cause.downcast_ref::<Error>());
        of_connector.cloned().unwrap_or_else(|| {
            let reason = causes().last().unwrap_or(error).to_string();
            Error::Request { node_id, reason }
        })
    }
}

impl fmt::Debug for Error {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
