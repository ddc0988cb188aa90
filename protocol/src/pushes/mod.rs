//! Pushes: sends changes at once instead of waiting for a round (rules N1 to N5).
//!
//! A write waits for one push delay, so that further writes can join it, and then goes to a few
//! random peers. Each peer forwards what was new to it. Some delays later, a *list* of the recently
//! changed logs goes to more peers, and a peer that no push has reached requests what it lacks.
//!
//! ```text
//! writer                     peer                       peer that was missed
//!   ├── push: delta, list ────►│
//!   │                          ├── push ──► …
//!   │                          ├── list ──────────────────►│
//!   │                          │◄──────────────── request ─┤
//! ```
//!
//! This is only an optimisation: whatever is lost or exceeds the budget comes with a round. In a
//! busy cluster, exchanges replace the pushes (`load.rs`).
//!
//! [`Pushes`] takes events and [`Inputs`], and returns when to wake it, what to send (`outgoing.rs`)
//! and what to request (`requests.rs`). It sends nothing.

mod load;
mod outgoing;
mod recent;
mod requests;
mod token_bucket;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::Config;
use crate::id::{Incarnation, NodeId};
use crate::limits::LinkLimits;
use crate::log::LogDelta;
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::transfers::{PeerView, PendingLog};
use crate::tuning::{DELAYS_BEFORE_LIST, DELAYS_IN_LIST};

use load::{Load, Mode};
use recent::RecentChanges;
pub(crate) use requests::MissingLog;
use requests::Requested;
use token_bucket::TokenBucket;

/// What the pushes read of their node.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) link: LinkLimits,
    pub(crate) members: &'a Members,
    pub(crate) incarnation: Incarnation,
    /// This node does not announce itself: another process uses its id, or it has no credential.
    pub(crate) is_observer: bool,
    /// The node has room for another member.
    pub(crate) has_room: bool,
    /// How late the node's timers have recently fired.
    pub(crate) lag: Duration,
    pub(crate) is_overloaded: bool,
    /// When the push timer fires; [`Timestamp::MAX`] if it is stopped.
    pub(crate) push_at: Timestamp,
    pub(crate) now: Timestamp,
}

impl Inputs<'_> {
    fn is_enabled(self) -> bool {
        self.config.push_fanout > 0 && !self.is_observer
    }

    /// The time of the oldest change that a list names.
    fn listed_since(self) -> Timestamp {
        self.now - self.config.push_delay * DELAYS_IN_LIST
    }
}

/// Something that may have to be passed on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PushEvent<'a> {
    /// This node has written the versions after `since`.
    OwnWrite { since: u64 },
    /// A member has itself announced its start or its leave, in the versions after `since`.
    Announcement { owner: &'a str, incarnation: Incarnation, since: u64 },
    /// A push has brought these deltas, and they have been applied.
    Received(&'a [LogDelta<'a>]),
    /// A delta with this number of new versions has been applied, whatever message brought it.
    Applied { versions: u64 },
    /// The copy of a member's log has changed.
    CopyChanged { owner: &'a NodeId, is_pulled: bool },
}

/// The latest times at which the two timers should fire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wake {
    /// For [`Pushes::take_due`].
    pub(crate) push_at: Timestamp,
    /// For [`Pushes::list`].
    pub(crate) list_at: Timestamp,
}

impl Wake {
    const NEVER: Wake = Wake { push_at: Timestamp::MAX, list_at: Timestamp::MAX };
}

/// What to do when the push timer fires.
#[derive(Debug)]
pub(crate) enum PushAction {
    /// Send the [push](Pushes::push) of these changes.
    Push(Vec<PendingLog>),
    /// Gossip with one peer as in a round, if the [budget](Pushes::can_afford_exchange) allows it.
    Exchange,
    /// Leave the changes to the rounds.
    Nothing,
}

/// The changes to push, and the requests that pushes have caused.
#[derive(Clone, Debug)]
pub(crate) struct Pushes {
    /// The changes that wait for the next push, by the owners of their logs.
    waiting: BTreeMap<NodeId, Change>,
    /// When this node last wrote.
    own_changed_at: Timestamp,
    recent: RecentChanges,
    requested: Requested,
    /// Limits the bytes of pushes, lists and the requests that they cause (rule N4).
    budget: TokenBucket,
    /// Bytes that the last exchange took from the budget: the estimate for the next one.
    exchange_len: u64,
    load: Load,
    due: Timestamp,
}

/// The changes of one log that have not been pushed.
#[derive(Clone, Copy, Debug)]
struct Change {
    incarnation: Incarnation,
    /// The changes are those after this version.
    since: u64,
}

impl Pushes {
    pub(crate) fn new(config: &Config, now: Timestamp) -> Pushes {
        Pushes {
            waiting: BTreeMap::new(),
            own_changed_at: Timestamp::MIN,
            recent: RecentChanges::new(now),
            requested: Requested::new(),
            budget: TokenBucket::new(config.push_bytes_per_second, now),
            exchange_len: 1,
            load: Load::new(now),
            due: now,
        }
    }

    /// When the next push is due, or the last one was.
    pub(crate) fn due(&self) -> Timestamp {
        self.due
    }

    /// The version after which the changes of a log have not been pushed yet.
    pub(crate) fn waiting_since(&self, node_id: &str) -> Option<u64> {
        self.waiting.get(node_id).map(|change| change.since)
    }

    /// Records an event, and returns when the push and the list that follow from it are due.
    pub(crate) fn handle(&mut self, event: PushEvent<'_>, inputs: Inputs<'_>) -> Wake {
        let Inputs { config, members, now, .. } = inputs;
        match event {
            PushEvent::Applied { versions } => {
                self.load.record_changes(versions, config, now);
                Wake::NEVER
            }
            PushEvent::CopyChanged { owner, is_pulled } => {
                self.record_copy_change(owner, is_pulled, inputs)
            }
            _ if !inputs.is_enabled() => Wake::NEVER,
            PushEvent::OwnWrite { since } => {
                // Writes that go into one push count once.
                if !self.waiting.contains_key(&config.node_id) {
                    self.load.record_changes(1, config, now);
                }
                self.own_changed_at = now;
                let change = Change { incarnation: inputs.incarnation, since };
                self.enqueue(config.node_id.clone(), change, inputs)
            }
            PushEvent::Announcement { owner, incarnation, since } => {
                self.enqueue(owner.into(), Change { incarnation, since }, inputs)
            }
            PushEvent::Received(deltas) => {
                let mut wake = Wake::NEVER;
                for delta in deltas {
                    // Rule N1: a node forwards what it first learns from a push.
                    if owner_of(delta, members).is_some_and(|owner| was_new(delta, owner, now)) {
                        let change = Change { incarnation: delta.incarnation, since: delta.from };
                        wake = self.enqueue(NodeId::from(&*delta.node_id), change, inputs);
                    }
                }
                wake
            }
        }
    }

    /// Rule N1: adds a change to the next push, which waits for further changes.
    fn enqueue(&mut self, owner: NodeId, change: Change, inputs: Inputs<'_>) -> Wake {
        let waiting = self.waiting.entry(owner).or_insert(change);
        if waiting.incarnation == change.incarnation {
            waiting.since = waiting.since.min(change.since);
        } else {
            *waiting = change;
        }
        Wake { push_at: self.schedule_push(inputs), list_at: self.list_at(inputs) }
    }

    fn record_copy_change(&mut self, owner: &NodeId, is_pulled: bool, inputs: Inputs<'_>) -> Wake {
        let mut wake = Wake::NEVER;
        if inputs.is_enabled() && !matches!(self.mode(inputs), Mode::Push(_)) {
            // The next exchange passes on what this one has brought.
            if inputs.push_at == Timestamp::MAX {
                wake.push_at = self.schedule_push(inputs);
            }
            return wake;
        }
        let since = inputs.listed_since();
        self.recent.record(owner, since, inputs.now);
        // No push has brought this change here, so other nodes may lack it too.
        if is_pulled || self.requested.contains_since(owner, since) {
            wake.list_at = self.list_at(inputs);
        }
        wake
    }

    fn mode(&self, inputs: Inputs<'_>) -> Mode {
        self.load.mode(inputs.config, inputs.lag, inputs.is_overloaded, inputs.now)
    }

    fn schedule_push(&mut self, inputs: Inputs<'_>) -> Timestamp {
        let delay = match self.mode(inputs) {
            Mode::Push(delay) | Mode::Exchange(delay) => delay,
            Mode::Rounds => inputs.config.gossip_interval,
        };
        self.due = inputs.push_at.min(inputs.now + delay);
        self.due
    }

    /// Rule N3: when the list follows a change that happens now. A busy node sends no lists.
    fn list_at(&self, inputs: Inputs<'_>) -> Timestamp {
        match self.mode(inputs) {
            Mode::Push(delay) => inputs.now + delay * DELAYS_BEFORE_LIST,
            Mode::Exchange(_) | Mode::Rounds => Timestamp::MAX,
        }
    }

    /// Takes the waiting changes, and returns how to pass them on (rule N5).
    pub(crate) fn take_due(&mut self, inputs: Inputs<'_>) -> PushAction {
        let changes = std::mem::take(&mut self.waiting).into_iter();
        let logs = changes.map(|(node_id, Change { incarnation, since })| PendingLog {
            node_id,
            incarnation,
            peer: PeerView::at(since),
        });
        match self.mode(inputs) {
            _ if !inputs.is_enabled() => PushAction::Nothing,
            Mode::Push(_) => PushAction::Push(logs.collect()),
            Mode::Exchange(_) => PushAction::Exchange,
            Mode::Rounds => PushAction::Nothing,
        }
    }

    /// Whether the budget has room for an exchange like the last one.
    pub(crate) fn can_afford_exchange(&mut self, now: Timestamp) -> bool {
        self.budget.left(now) >= self.exchange_len
    }

    /// Charges the requests of an exchange, which had `len` bytes.
    pub(crate) fn record_exchange(&mut self, len: u64, config: &Config) {
        self.budget.spend(len as usize);
        // The budget never holds more than one second, so a higher estimate would stop exchanges.
        self.exchange_len = len.min(config.push_bytes_per_second).max(1);
    }

    /// The bytes that the budget allows now.
    pub(crate) fn budget(&mut self, now: Timestamp) -> usize {
        usize::try_from(self.budget.left(now)).unwrap_or(usize::MAX)
    }
}

/// The member whose log a delta belongs to, if it is of the same incarnation.
fn owner_of<'m>(delta: &LogDelta<'_>, members: &'m Members) -> Option<&'m Member> {
    members.get(&delta.node_id).filter(|member| member.incarnation == delta.incarnation)
}

/// Whether a delta has just brought the copy of its owner's log to its head.
fn was_new(delta: &LogDelta<'_>, owner: &Member, now: Timestamp) -> bool {
    owner.changed_at == now && owner.copy.version() == delta.head.version
}
