//! The last steps of an agent in a container, after a client from outside has made it leave.
//!
//! The container may stop with the agent, which kills that client. So `chitchat leave` cannot wait
//! for the exit there, and waits for the removal of the socket instead.

use std::sync::Weak;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::admin::SocketFile;
use crate::state::Store;

/// How long a write to a slow disk may keep the state directory locked.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time for the client, and the shell that runs it, to exit.
const EXIT_DELAY: Duration = Duration::from_millis(500);

/// What remains of an agent whose node and servers have stopped.
pub(super) struct Handover {
    pub(super) socket: SocketFile,
    /// The state directory is locked for as long as this exists.
    pub(super) store: Weak<Store>,
}

impl Handover {
    /// Removes the socket once another agent can start. Blocks.
    ///
    /// Drop the runtime first, because its tasks keep the state directory locked.
    pub(super) fn finish(self) {
        let deadline = Instant::now() + UNLOCK_TIMEOUT;
        while self.store.strong_count() > 0 && Instant::now() < deadline {
            sleep(POLL_INTERVAL);
        }

        drop(self.socket);
        sleep(EXIT_DELAY);
    }
}
