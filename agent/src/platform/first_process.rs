//! Lets signals stop the first process of a container.
//!
//! Linux discards the signals for which that process has no handler, so a container runtime would
//! have to kill it after a timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use rustix::process::{Signal, getpid};
use signal_hook::flag::register_conditional_shutdown;

use super::signals::is_ignored;

static EXITS_ON_SIGNAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(true.into()));

/// Makes a first process exit on the signals that would kill any other, with the code that shells
/// report for them. It exits from the handler, so this also works while it blocks on a file.
pub(crate) fn exit_on_stop_signals() {
    if !getpid().is_init() {
        return;
    }

    let signals = [Signal::TERM, Signal::INT, Signal::QUIT].into_iter();
    for number in signals.filter(|signal| !is_ignored(*signal)).map(Signal::as_raw) {
        // The command works without the handler.
        let _ = register_conditional_shutdown(number, 128 + number, Arc::clone(&EXITS_ON_SIGNAL));
    }
}

/// For a command that stops gracefully, once it has installed its own handlers.
pub(crate) fn take_over_stop_signals() {
    EXITS_ON_SIGNAL.store(false, Ordering::SeqCst);
}
