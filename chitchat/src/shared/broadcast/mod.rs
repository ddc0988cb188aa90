//! Reliable broadcast on top of keys with a time to live (docs/internals/algorithm.md, rules B1 to
//! B6).
//!
//! A sender writes each broadcast into one of its own keys, which is gossiped like any other, even
//! after the sender has crashed or left. However, a restart erases the keys of the previous run. A
//! node that loses a state with unexpired broadcasts therefore *relays* them: it writes them into
//! its own keys, unless another node has done so first.
//!
//! ```text
//! a, run 1 ── sent/0 ──► b          c is cut off
//! a, run 2 ── no keys ─► b          b loses run 1, and is elected
//!                        b ── relayed/0 ──► c, and all others
//! ```
//!
//! Readers follow the keys of all nodes, and skip duplicates. The sender gives each broadcast a
//! *stamp* from a logical clock, so that readers agree on the [order] even of concurrent ones. The
//! protocol's only part in this is to hide these keys from the application's listings.

mod arrival;
pub(crate) mod expiring_keys;
pub(crate) mod inbox;
pub(crate) mod losses;
pub(crate) mod order;
pub(crate) mod queue;
pub(crate) mod record;
mod seen;
pub(crate) mod slots;
mod stamp;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_protocol::{Config, Node, Timestamp, WriteError};

use inbox::Inbox;
use losses::Losses;
use record::{Record, SENT_PREFIX};
use slots::{Size, Slots};

use crate::system::clock::{Clock, WallClock};
use crate::types::broadcast::{Broadcast, BroadcastQuota};
use crate::types::broadcast_error::BroadcastError;
use crate::types::error::Error;
use crate::types::stats::{BroadcastStats, Tally};

/// Entries that are read or written before the driver runs again: about a millisecond of writes.
pub(crate) const ENTRIES_PER_SLICE: usize = 256;

/// Locks a mutex of this module. Poisoning is ignored, because nothing under these locks can panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The broadcast state that a node's handles, readers and relay share.
pub(crate) struct Broadcasts {
    /// Sends only under the node's lock, so sequence numbers follow the order of the writes.
    pub(crate) outbox: Mutex<Outbox>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) losses: Losses,
    /// The number of broadcasts relayed since startup.
    pub(crate) relayed: Tally,
    /// The size of the unexpired broadcasts that this node is relaying.
    pub(crate) relayed_size: Mutex<Size>,
    /// The limit on `relayed_size`.
    share: Size,
}

impl Broadcasts {
    pub(crate) fn new(config: &Config, clock: Clock, wall_clock: WallClock) -> Broadcasts {
        let slots = Slots::new(SENT_PREFIX);
        let quota = Size::sender_quota(&config.limits);
        Broadcasts {
            outbox: Mutex::new(Outbox { slots, quota, sent: 0 }),
            inbox: Arc::new(Inbox::new(clock, wall_clock, config.gossip_interval)),
            losses: Losses::default(),
            relayed: Tally::default(),
            relayed_size: Mutex::default(),
            share: Size::relay_share(&config.limits),
        }
    }

    pub(crate) fn stats(&self, now: Timestamp) -> BroadcastStats {
        let relaying = self.share.without(*lock(&self.relayed_size));
        let mut outbox = lock(&self.outbox);
        outbox.slots.release_expired(now);
        let sending = outbox.quota.without(outbox.slots.used());

        BroadcastStats {
            sent: outbox.sent,
            received: self.inbox.received.get(),
            relayed: self.relayed.get(),
            missed: self.inbox.missed.get(),
            room_to_send: sending.count as u64,
            room_to_send_bytes: sending.bytes as u64,
            room_to_relay: relaying.count as u64,
            room_to_relay_bytes: relaying.bytes as u64,
        }
    }
}

/// This node's own broadcasts.
pub(crate) struct Outbox {
    /// The keys that hold the unexpired broadcasts.
    slots: Slots<()>,
    /// The limit on the size of `slots`.
    quota: Size,
    /// How many this process has sent.
    sent: u64,
}

impl Outbox {
    pub(crate) fn quota(&mut self, now: Timestamp) -> BroadcastQuota {
        self.slots.release_expired(now);
        let Size { count: used_count, bytes: used_bytes } = self.slots.used();
        let Size { count: max_count, bytes: max_bytes } = self.quota;
        BroadcastQuota { max_count, max_bytes, used_count, used_bytes }
    }

    /// Writes a broadcast into a free key, and returns its id.
    pub(crate) fn send(
        &mut self,
        node: &mut Node,
        topic: &str,
        text: &str,
        ttl: Duration,
        stamp: u64,
        now: Timestamp,
    ) -> Result<Arc<str>, Error> {
        let sender = node.config().node_id.clone();
        let incarnation = node.incarnation();
        let sequence = record::sequence(stamp, ttl);
        let record = Record { sender: &sender, incarnation, sequence, topic, text };
        let value = record.to_string();

        // Limits apply to the whole record, but errors report them in terms of the caller's text.
        let too_long_by = |excess: usize| {
            let len = text.len();
            let limit = len.saturating_sub(excess);
            Error::from(BroadcastError::TextTooLong { len, limit })
        };
        if value.len() > self.quota.bytes {
            return Err(too_long_by(value.len() - self.quota.bytes));
        }

        self.slots.release_expired(now);
        if !self.slots.used().with(value.len()).fits(self.quota) {
            let Size { count: max_count, bytes: max_bytes } = self.quota;
            let room_at = self.slots.room_at(value.len(), self.quota);
            let retry_after = room_at.map_or(Broadcast::MAX_TTL, |at| at.since(now));
            return Err(BroadcastError::TooMany { max_count, max_bytes, retry_after }.into());
        }

        match self.slots.write(node, &value, ttl, (), now) {
            Ok(()) => {
                self.sent += 1;
                Ok(record.id().to_string().into())
            }
            Err(WriteError::ValueTooLong { len, limit, .. }) => Err(too_long_by(len - limit)),
            Err(error) => Err(error.into()),
        }
    }
}
