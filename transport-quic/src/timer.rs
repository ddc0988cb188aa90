//! The timer of a connection.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use quinn::AsyncTimer;
use tokio::time::{Sleep, sleep_until};

/// A timer that replaces its `Sleep` instead of resetting it.
///
/// When a `Sleep` is postponed, tokio still wakes its thread at the old time. quinn postpones its
/// timer after each acknowledgement, so each message would wake an idle process once more.
#[derive(Debug)]
pub(crate) struct Timer(Pin<Box<Sleep>>);

impl Timer {
    pub(crate) fn new(at: Instant) -> Self {
        Self(Box::pin(sleep_until(at.into())))
    }
}

impl AsyncTimer for Timer {
    /// quinn polls the timer after this, which starts it.
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        self.0.set(sleep_until(at.into()));
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.0.as_mut(), cx)
    }
}
