//! Tracks whether a member replies to this node (rule P7).
//!
//! Having its address is no guarantee, because a NAT or a firewall may be in the way. An attempt
//! that gets no reply in time is a *miss*. After misses, the member *rests*: it is not chosen as a
//! gossip partner, for a period that grows exponentially.

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{INITIAL_REST, Intervals, REFRESH_WINDOW};

/// The maximum rest, which ensures that a member that has become reachable is found eventually.
const MAX_REST: Intervals = Intervals(1_200);

/// How long a peer counts as connected after a direct message from it.
///
/// Most gateways keep an unused mapping for at least this long, as transports do an idle
/// connection.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(30);

/// Each further miss makes the rest this many times as long.
const REST_GROWTH: u32 = 4;

/// The history of direct contact with one member. Relayed heartbeats do not count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reach {
    /// When it last sent a reply, or a request from a validated address.
    heard_at: Timestamp,
    /// When this node last sent it a request.
    asked_at: Timestamp,
    /// The number of attempts since `heard_at`. All requests before `due_at` count as one.
    tries: u8,
    /// When the latest attempt times out.
    due_at: Timestamp,
    /// How many connections in a row have closed while they were waiting for a refresh (rule N6).
    lost_connections: u8,
    /// This node contacted it before receiving anything from it, which makes it an unbiased sample
    /// of the members' reachability.
    pub(super) is_sample: bool,
}

impl Reach {
    pub(crate) const UNKNOWN: Reach = Reach {
        heard_at: Timestamp::MIN,
        asked_at: Timestamp::MIN,
        tries: 0,
        due_at: Timestamp::MIN,
        lost_connections: 0,
        is_sample: false,
    };

    /// Records a request whose reply is expected within `timeout`.
    pub(crate) fn record_request(&mut self, timeout: Duration, now: Timestamp) {
        if self.tries == 0 || now >= self.due_at {
            self.tries = self.tries.saturating_add(1);
            self.due_at = now + timeout;
        }
        self.asked_at = now;
        self.is_sample |= !self.was_heard();
    }

    /// Records a direct message from the member, which ends its rest.
    pub(crate) fn record_message(&mut self, now: Timestamp) {
        self.heard_at = now;
        self.tries = 0;
    }

    /// Records whether a message has used the same connection as the previous one. Call this before
    /// [`Reach::record_message`].
    ///
    /// This reveals a short idle timeout or a connection limit, at either end or in between.
    pub(crate) fn record_connection(&mut self, is_same: bool, now: Timestamp) {
        if REFRESH_WINDOW.contains(&now.since(self.heard_at)) {
            self.lost_connections =
                if is_same { 0 } else { self.lost_connections.saturating_add(1) };
        }
    }

    pub(super) fn lost_connections(&self) -> u8 {
        self.lost_connections
    }

    /// Clears the misses of a member that is alive again, since the network did not cause them.
    pub(crate) fn reset_misses(&mut self) {
        self.tries = 0;
    }

    pub(crate) fn asked_at(&self) -> Timestamp {
        self.asked_at
    }

    pub(crate) fn heard_at(&self) -> Timestamp {
        self.heard_at
    }

    /// Returns whether the member has ever sent a direct message.
    pub(crate) fn was_heard(&self) -> bool {
        self.heard_at > Timestamp::MIN
    }

    /// Returns whether a connection or NAT mapping to the member is probably still open.
    pub(crate) fn is_connected(&self, now: Timestamp) -> bool {
        self.heard_at > now - CONNECTION_LIFETIME
    }

    /// Returns the number of consecutive attempts that have timed out.
    pub(crate) fn misses(&self, now: Timestamp) -> u8 {
        self.tries.saturating_sub(u8::from(now < self.due_at))
    }

    /// Returns whether a reply is outstanding, and not overdue.
    pub(crate) fn is_awaited(&self, now: Timestamp) -> bool {
        self.tries > 0 && now < self.due_at
    }

    /// Returns whether the member has been in direct contact, and has missed no reply since.
    pub(crate) fn answers(&self, now: Timestamp) -> bool {
        self.was_heard() && self.misses(now) == 0
    }

    /// Returns whether the member is temporarily excluded from selection because it missed replies.
    pub(crate) fn is_resting(&self, interval: Duration, now: Timestamp) -> bool {
        let misses_to_rest = if self.was_heard() { 2 } else { 1 };
        let Some(excess) = self.misses(now).checked_sub(misses_to_rest) else { return false };

        let growth = REST_GROWTH.saturating_pow(excess.into());
        let rest = INITIAL_REST.of(interval).saturating_mul(growth);
        now.since(self.asked_at) < rest.min(MAX_REST.of(interval))
    }
}
