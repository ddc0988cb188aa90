//! Separates the timeout of an idle connection from that of a request's head.
//!
//! hyper has one timer for both, which starts when the previous response ends.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::{Sleep, Timer};
use tokio::time::{Instant, sleep};

/// The timer of one connection. Between requests, a timeout starts with the next byte.
pub(crate) struct HeadTimer {
    /// The number of bytes that the client has sent.
    pub(crate) received: Arc<AtomicUsize>,
    /// How long to wait for that byte.
    pub(crate) idle_timeout: Duration,
}

impl Timer for HeadTimer {
    fn sleep(&self, head_timeout: Duration) -> Pin<Box<dyn Sleep>> {
        // A new connection is not idle: its client is expected to send a request.
        let idle_at = Some(self.received.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0);
        let timeout = if idle_at.is_some() { self.idle_timeout } else { head_timeout };

        let timer = Box::pin(sleep(timeout));
        let received = Arc::clone(&self.received);
        Box::pin(HeadSleep { timer, received, idle_at, head_timeout })
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(std::time::Instant::now()))
    }
}

struct HeadSleep {
    timer: Pin<Box<tokio::time::Sleep>>,
    received: Arc<AtomicUsize>,
    /// The value of `received`, while the connection is idle.
    idle_at: Option<usize>,
    head_timeout: Duration,
}

impl Sleep for HeadSleep {}

impl Future for HeadSleep {
    type Output = ();

    /// hyper polls this after every read that leaves the head incomplete.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let received = self.received.load(Ordering::Relaxed);
        let has_head_begun = self.idle_at.is_some_and(|idle_at| idle_at != received);
        if has_head_begun {
            self.idle_at = None;
            let deadline = Instant::now() + self.head_timeout;
            self.timer.as_mut().reset(deadline);
        }

        self.timer.as_mut().poll(cx)
    }
}
