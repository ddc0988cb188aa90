//! Limits a pushed stream by how its reader received the previous one (rule T8).
//!
//! This node's uplink may be fast while one reader's link is slow. Large first windows would then
//! fill that reader's queue with every write, and use up the budget of the other readers.

use crate::tuning::{COLD_BUDGET, MIN_FIRST_WINDOW};

/// The outcome of the latest large delivery to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastDelivery {
    /// There has been none.
    None,
    /// The member has confirmed this many bytes promptly on its current path.
    Prompt(usize),
    /// Its receipt was late, or has not arrived.
    Late,
    /// Its receipt has declined pushed streams.
    Declined,
}

impl LastDelivery {
    pub(crate) fn was_prompt(self) -> bool {
        matches!(self, LastDelivery::Prompt(_))
    }

    /// Discards the confirmed size, because a new path may be slower.
    pub(crate) fn on_new_path(self) -> LastDelivery {
        if self.was_prompt() { LastDelivery::Prompt(0) } else { self }
    }

    /// Returns the maximum first window of a pushed stream, in bytes.
    pub(crate) fn max_first_window(self) -> usize {
        match self {
            LastDelivery::None => COLD_BUDGET,
            LastDelivery::Prompt(len) => len.saturating_mul(2).max(COLD_BUDGET),
            LastDelivery::Late | LastDelivery::Declined => MIN_FIRST_WINDOW,
        }
    }
}
