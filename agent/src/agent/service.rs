//! Notifies the service manager (systemd's `Type=notify`). Does nothing without one.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// systemd drops a notification of more than 4 KiB, and errors may quote long values.
const MAX_STATUS_CHARS: usize = 1_000;

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify the service manager");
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
    let day = Duration::from_secs(86_400);
    let mut ticks = interval(sd_notify::watchdog_enabled().map_or(day, |limit| limit / 4));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
