//! Whether a member answers this node (rule P7). An address says nothing about that: a NAT or a
//! firewall may be in between.

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{CONNECTION_LIFETIME, FIRST_REST, LONGEST_REST};

/// Each further miss makes the rest this many times as long.
const REST_GROWTH: u32 = 4;

/// What this node has heard from a member directly, as opposed to what it has heard of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reach {
    /// The last reply, or request from a proved address.
    heard_at: Timestamp,
    asked_at: Timestamp,
    /// Tries since it was last heard. Requests until `due_at` belong to the same try.
    tries: u8,
    due_at: Timestamp,
    /// It was first asked before it had been heard, so nothing said whether it would answer.
    pub(super) is_sample: bool,
}

impl Reach {
    pub(crate) const UNKNOWN: Reach = Reach {
        heard_at: Timestamp::MIN,
        asked_at: Timestamp::MIN,
        tries: 0,
        due_at: Timestamp::MIN,
        is_sample: false,
    };

    /// A request has been sent, whose reply should come within `patience`.
    pub(crate) fn record_request(&mut self, patience: Duration, now: Timestamp) {
        if self.tries == 0 || now >= self.due_at {
            (self.tries, self.due_at) = (self.tries.saturating_add(1), now + patience);
        }
        self.asked_at = now;
        self.is_sample |= !self.was_heard();
    }

    pub(crate) fn record_heard(&mut self, now: Timestamp) {
        (self.heard_at, self.tries) = (now, 0);
    }

    /// Forgets the misses of a member that is alive again. It was down, so they say nothing about
    /// the network.
    pub(crate) fn reset_misses(&mut self) {
        self.tries = 0;
    }

    pub(crate) fn asked_at(&self) -> Timestamp {
        self.asked_at
    }

    pub(crate) fn was_heard(&self) -> bool {
        self.heard_at > Timestamp::MIN
    }

    /// Whether a connection, or the mapping of a NAT, is probably still there.
    pub(crate) fn is_connected(&self, now: Timestamp) -> bool {
        self.heard_at > now - CONNECTION_LIFETIME
    }

    /// The tries in a row whose replies are overdue.
    pub(crate) fn misses(&self, now: Timestamp) -> u8 {
        self.tries.saturating_sub(u8::from(now < self.due_at))
    }

    /// Whether a reply is outstanding, and not overdue.
    pub(crate) fn is_awaited(&self, now: Timestamp) -> bool {
        self.tries > 0 && now < self.due_at
    }

    pub(crate) fn answers(&self, now: Timestamp) -> bool {
        self.was_heard() && self.misses(now) == 0
    }

    /// Whether the member *rests*: it has missed replies, and is not drawn as a partner for a
    /// while. A member that has answered before may miss one try without resting.
    pub(crate) fn is_resting(&self, interval: Duration, now: Timestamp) -> bool {
        let Some(excess) = self.misses(now).checked_sub(1 + u8::from(self.was_heard())) else {
            return false;
        };
        let rest =
            FIRST_REST.of(interval).saturating_mul(REST_GROWTH.saturating_pow(excess.into()));
        now.since(self.asked_at) < rest.min(LONGEST_REST.of(interval))
    }
}
