//! Waits with deadlines, which only a test that hangs should reach.

use std::net::{TcpListener, TcpStream};
use std::panic::{Location, resume_unwind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

const LIMIT: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(5);
/// The deadline of blocking waits. They are for other processes, which are slower to respond.
pub const BLOCKING_LIMIT: Duration = Duration::from_mins(2);
const MIN_BLOCKING_PAUSE: Duration = Duration::from_micros(200);
const MAX_BLOCKING_PAUSE: Duration = Duration::from_millis(300);

/// Waits until a condition holds.
///
/// # Panics
///
/// After a minute of tokio's time, with `what` and the place of the call.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
    // Not through `holds_within`: with an async closure, the compiler cannot prove this `Send`.
    soon(what, async move {
        while !holds() {
            sleep(PAUSE).await;
        }
    })
}

/// Waits for a future, with the deadline of [`until`].
#[track_caller]
pub fn soon<T>(what: &str, future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    async move {
        let result = timeout(LIMIT, future).await;
        result.unwrap_or_else(|_| panic!("{caller}: timed out waiting for: {what}"))
    }
}

/// Whether a condition holds before the limit.
#[must_use]
pub async fn holds_within(limit: Duration, mut holds: impl AsyncFnMut() -> bool) -> bool {
    let wait = async {
        while !holds().await {
            sleep(PAUSE).await;
        }
    };
    timeout(limit, wait).await.is_ok()
}

/// Like [`until`], without a runtime.
///
/// # Panics
///
/// After two minutes.
#[track_caller]
pub fn block_until(what: &str, holds: impl FnMut() -> bool) {
    assert!(holds_eventually(holds), "timed out waiting for: {what}");
}

/// Like [`block_until`], for a value.
#[track_caller]
pub fn block_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let mut value = None;
    block_until(what, || {
        value = poll();
        value.is_some()
    });
    value.expect("the condition holds")
}

/// Runs a blocking call on another thread, with the deadline of [`block_until`].
#[track_caller]
pub fn finishes<T: Send + 'static>(what: &str, call: impl FnOnce() -> T + Send + 'static) -> T {
    finishes_within(BLOCKING_LIMIT, what, call)
}

#[track_caller]
pub(crate) fn finishes_within<T: Send + 'static>(
    limit: Duration,
    what: &str,
    call: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, result) = mpsc::channel();
    let thread = std::thread::spawn(move || drop(sender.send(call())));
    match result.recv_timeout(limit) {
        Ok(value) => value,
        Err(RecvTimeoutError::Timeout) => panic!("timed out waiting for: {what}"),
        Err(RecvTimeoutError::Disconnected) => resume_unwind(thread.join().expect_err("a panic")),
    }
}

/// Accepts a connection. That, and each read from it, has the deadline of [`block_until`].
#[track_caller]
pub fn accept(listener: &TcpListener) -> TcpStream {
    let listener = listener.try_clone().expect("a descriptor");
    let (stream, _) = finishes("a client", move || listener.accept()).expect("a client");
    stream.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
    stream
}

/// Whether a condition holds within two minutes. Blocks.
#[must_use]
pub fn holds_eventually(mut holds: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !holds() {
        if start.elapsed() >= BLOCKING_LIMIT {
            return false;
        }
        // A poll can start a process, so long waits poll less often.
        std::thread::sleep((start.elapsed() / 2).clamp(MIN_BLOCKING_PAUSE, MAX_BLOCKING_PAUSE));
    }
    true
}
