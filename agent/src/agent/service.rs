//! Notifies the service manager (systemd's `Type=notify`). Does nothing without one.
//!
//! Sending never blocks. While the manager's socket is full, the latest notification of each kind
//! waits in a queue.

use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use sd_notify::NotifyState;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

use crate::platform;

/// systemd drops a notification of more than 4 KiB, and errors may quote long values.
const MAX_STATUS_CHARS: usize = 1_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long the exit waits for a manager that does not read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Unsent notifications, oldest first.
static QUEUE: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
static SOCKET_IS_FULL: Notify = Notify::const_new();

fn queue() -> MutexGuard<'static, VecDeque<String>> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn notify(states: &[NotifyState<'_>]) {
    let message: String = states.iter().map(|state| format!("{state}\n")).collect();
    let kind = message.split('=').next();

    let mut queue = queue();
    queue.retain(|earlier| earlier.split('=').next() != kind);
    queue.push_back(message);
    send_queued(&mut queue);
}

fn send_queued(queue: &mut VecDeque<String>) {
    let is_full = |error: &io::Error| {
        matches!(Errno::from_io_error(error), Some(Errno::AGAIN | Errno::NOBUFS))
    };
    while let Some(message) = queue.front() {
        match send(message) {
            Ok(()) => {}
            Err(error) if is_full(&error) => return SOCKET_IS_FULL.notify_one(),
            Err(error) => tracing::warn!(%error, "cannot notify the service manager"),
        }
        queue.pop_front();
    }
}

/// Unlike `sd_notify::notify`, this does not block.
fn send(message: &str) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &platform::unix_address(&name)?).map(drop)
}

/// Sends queued notifications once the manager reads again. Never returns.
pub(super) async fn keep_retrying() {
    loop {
        SOCKET_IS_FULL.notified().await;
        sleep(RETRY_INTERVAL).await;
        send_queued(&mut queue());
    }
}

/// Gives a busy manager a moment to take the last notifications before the exit. Blocks.
pub(super) fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    let mut queue = queue();
    while !queue.is_empty() && Instant::now() < deadline {
        std::thread::sleep(RETRY_INTERVAL);
        send_queued(&mut queue);
    }
}

pub(super) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// One line for `systemctl status`.
pub(super) fn status(text: &str) {
    let text: String = text.chars().take(MAX_STATUS_CHARS).collect();
    notify(&[NotifyState::Status(&text)]);
}

pub(super) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Must be followed by [`ready`].
pub(super) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!(%error, "no monotonic clock"),
    }
}

pub(super) fn still_alive() {
    notify(&[NotifyState::Watchdog]);
}

/// Ticks four times in the watchdog's timeout, so that the service manager tolerates a tick without
/// progress. Without a watchdog, it ticks once a day, and nothing happens.
pub(super) fn watchdog() -> Interval {
    let day = Duration::from_hours(24);
    let mut ticks = interval(sd_notify::watchdog_enabled().map_or(day, |limit| limit / 4));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
