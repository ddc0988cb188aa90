//! States that a source keeps for a reader, because the log changes faster than it travels (rule
//! T4).
//!
//! A reader gets the newest state as long as that continues what it has. Two things would keep it
//! from ever finishing:
//!
//! - The watermark passes its first parts, so that it would have to begin again. It gets the last
//!   state before that instead, and the changes since with its next pull.
//! - The last entries are replaced all the time. So a short rest stays as it is.

use crate::id::{Incarnation, NodeId};
use crate::log::LogCopy;
use crate::time::Timestamp;
use crate::transfers::LogToSend;

/// A rest of at most this many entries is short. Copying it takes about a millisecond.
const SHORT_REST: usize = 1_024;

/// A shorter log may overtake the one that is being sent. Each pin may hold a whole old state.
const MAX_PINS: usize = 4;

/// A state of one log, or its rest.
#[derive(Debug)]
pub(super) struct Pin {
    owner: (NodeId, Incarnation),
    /// If the state is only a short rest, it has the entries above this version.
    rest_from: Option<u64>,
    pub(super) state: LogCopy,
    pub(super) credential: Option<Vec<u8>>,
}

impl Pin {
    fn new(log: &LogToSend<'_>) -> Pin {
        let from = log.peer.start(log.copy).to;
        let rest = log.copy.rest(from, SHORT_REST);
        Pin {
            owner: (log.node_id.clone(), log.incarnation),
            rest_from: rest.is_some().then_some(from),
            state: rest.unwrap_or_else(|| log.copy.clone()),
            credential: log.credential.map(<[u8]>::to_vec),
        }
    }

    /// Whether it completes what the reader has of this log.
    fn fits(&self, log: &LogToSend<'_>) -> bool {
        let start = log.peer.start(&self.state);
        (&self.owner.0, self.owner.1) == (log.node_id, log.incarnation)
            && log.peer.is_behind(&self.state)
            && start.to >= self.rest_from.unwrap_or(0)
            && start.head <= self.state.version()
    }

    /// Whether the reader can continue with the newest state, and lose nothing that it has.
    fn gives_way_to(&self, log: &LogToSend<'_>) -> bool {
        self.rest_from.is_none()
            && self.fits(log)
            && log.peer.start(log.copy).to >= log.peer.start(&self.state).to
    }
}

/// The pins for one reader, oldest first.
#[derive(Debug, Default)]
pub(super) struct Pins {
    pins: Vec<Pin>,
    /// When the reader was last served.
    pub(super) used_at: Timestamp,
}

impl Pins {
    pub(super) fn of(&self, log: &LogToSend<'_>) -> Option<&Pin> {
        self.pins.iter().find(|pin| pin.fits(log))
    }

    /// The reader is served the `wanted` logs, in this order. Pins the first, and drops the pins that
    /// are no longer needed.
    pub(super) fn update<'a>(
        &mut self,
        wanted: impl Iterator<Item = LogToSend<'a>> + Clone,
        now: Timestamp,
    ) {
        self.used_at = now;
        let Some(first) = wanted.clone().next() else { return };
        self.pins
            .retain(|pin| wanted.clone().any(|log| pin.fits(&log)) && !pin.gives_way_to(&first));
        if self.of(&first).is_none() {
            self.pins.truncate(MAX_PINS - 1);
            self.pins.push(Pin::new(&first));
        }
    }
}
