//! The errors of an open stream.

use std::io::{self, ErrorKind};
use std::sync::Arc;

/// Why a stream can no longer be used. Unlike an [`io::Error`], it can be reported repeatedly.
#[derive(Clone)]
pub(in crate::streams) struct Failure {
    pub(super) kind: ErrorKind,
    message: Arc<str>,
    /// The name in the statistics, unless this node has chosen to close the stream.
    pub(super) reason: Option<&'static str>,
}

impl Failure {
    fn lost(kind: ErrorKind, message: &str) -> Self {
        Self { kind, message: message.into(), reason: Some("lost") }
    }

    pub(super) fn of(error: &io::Error) -> Self {
        // Carriers disagree about the kind, and callers may take an unexpected EOF for an end.
        let kind = match error.kind() {
            kind @ (ErrorKind::TimedOut | ErrorKind::InvalidData) => kind,
            _ => ErrorKind::ConnectionReset,
        };
        Self::lost(kind, &format!("the stream was closed by the peer, or broke: {error}"))
    }

    pub(super) fn timed_out() -> Self {
        Self::lost(ErrorKind::TimedOut, "the peer has stopped responding")
    }

    pub(super) fn restarted() -> Self {
        Self::lost(ErrorKind::ConnectionReset, "the peer has restarted")
    }

    pub(in crate::streams) fn untrusted(reason: &str) -> Self {
        let message = format!("the peer is no longer trusted: {reason}").into();
        Self { kind: ErrorKind::PermissionDenied, message, reason: Some("untrusted") }
    }

    pub(in crate::streams) fn stopped() -> Self {
        let message = "this node has stopped".into();
        Self { kind: ErrorKind::ConnectionAborted, message, reason: None }
    }

    pub(super) fn error(&self) -> io::Error {
        io::Error::new(self.kind, &*self.message)
    }
}
