//! The I/O for failing over from an unresponsive address of a peer to another one.
//!
//! [`PathTable`](crate::paths::PathTable) makes the decisions. This module sends its probes when
//! they are due, and resends the unanswered messages once another address echoes a probe.

use std::sync::Arc;

use chitchat_transport::{Destination, ReplyPath};
use tokio::time::{Instant, sleep_until};

use crate::mtu::Probe;
use crate::paths::Path;
use crate::shared::{Phase, Shared};

/// Sends probes as they become due, until the transport closes.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut phase = shared.phase.subscribe();
    loop {
        let due = shared.paths().next_due();
        tokio::select! {
            _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
            () = shared.watches_changed.notified() => continue,
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
        }

        let probes = shared.paths().take_probes(Instant::now());
        for path in probes {
            let to = Destination::reply(ReplyPath::new(path.addr, path.socket as u64));
            // A full queue counts as a lost probe.
            let _ = shared.enqueue(path, to, Probe::PATH_REQUEST.encode(0));
        }
    }
}

/// Handles the echo of a probe.
pub(crate) fn receive_echo(shared: &Shared, path: Path) {
    let repeated = shared.paths().echoed(path.addr, Instant::now());
    for (to, message) in repeated {
        // `send` counts its own errors.
        let _ = shared.send(&to, message);
    }
}
