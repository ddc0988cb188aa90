//! Eager push (rules N1 to N5): sends changes at once instead of waiting for a round.
//!
//! This is only an optimisation. Whatever a push does not deliver, because it is lost or exceeds
//! the budget, comes with a round.

mod load;
mod received;
mod recent;
mod token_bucket;

use std::collections::BTreeMap;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::config::Config;
use crate::digest::{Digest, LogState, Scope, Versions};
use crate::id::{Incarnation, NodeId};
use crate::limits::LinkLimits;
use crate::members::Member;
use crate::message::{Content, Gossip, Message};
use crate::node::exchange::Purpose;
use crate::node::push::load::{Gear, Load};
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::transfers::{PeerView, PendingLog, Train, TrainBudget};
use crate::tuning::{LIST_DELAYS, LISTED_DELAYS};
use crate::wire::{EncodeOptions, Version, size};

use recent::RecentChanges;
use token_bucket::TokenBucket;

/// Number of peers that receive the list.
const LIST_FANOUT: usize = 6;
/// Finding one member costs about as much as visiting this many.
const SEARCH_COST: usize = 8;

/// Changes to push, and requests made because of pushes.
#[derive(Clone, Debug)]
pub(super) struct Pushes {
    /// Logs with changes to push.
    waiting: BTreeMap<NodeId, Change>,
    /// When this node last wrote.
    own_changed_at: Timestamp,
    /// Other nodes whose copies have changed recently.
    recent: RecentChanges,
    /// Owners of logs that were requested because of a push, and when.
    requested: BTreeMap<NodeId, Timestamp>,
    /// When unknown members, of which only a hash is known, were last requested.
    requested_unknown_at: Timestamp,
    /// No unknown member has arrived since then.
    requested_in_vain: bool,
    /// The traffic budget for pushes and the requests that follow from them.
    budget: TokenBucket,
    /// What the last exchange took of it.
    request_len: u64,
    load: Load,
    /// When the next push is due, or the last one was.
    due: Timestamp,
}

/// A log's changes to push.
#[derive(Clone, Copy, Debug)]
struct Change {
    incarnation: Incarnation,
    /// The changes are those after this version.
    since: u64,
}

impl Pushes {
    pub(super) fn new(config: &Config, now: Timestamp) -> Pushes {
        Pushes {
            waiting: BTreeMap::new(),
            own_changed_at: Timestamp::MIN,
            recent: RecentChanges::new(now),
            requested: BTreeMap::new(),
            requested_unknown_at: Timestamp::MIN,
            requested_in_vain: false,
            request_len: 1,
            load: Load::new(now),
            due: now,
            budget: TokenBucket::new(config.push_bytes_per_second, now),
        }
    }

    /// Adds a change of a log to those that are waiting.
    fn note(&mut self, node_id: NodeId, change: Change) {
        let waiting = self.waiting.entry(node_id).or_insert(change);
        if waiting.incarnation == change.incarnation {
            waiting.since = waiting.since.min(change.since);
        } else {
            *waiting = change;
        }
    }

    /// The version after which the changes of a log have not been pushed yet.
    pub(super) fn waiting_since(&self, node_id: &str) -> Option<u64> {
        self.waiting.get(node_id).map(|change| change.since)
    }

    /// Whether this log has been requested since then.
    fn has_requested_since(&self, node_id: &str, since: Timestamp) -> bool {
        self.requested.get(node_id).is_some_and(|at| *at > since)
    }

    /// Records requests for the logs of these owners, and forgets those from before `since`.
    fn record_requests(
        &mut self,
        owners: impl Iterator<Item = Option<NodeId>>,
        since: Timestamp,
        now: Timestamp,
    ) {
        self.requested.retain(|_, at| *at >= since);
        for owner in owners {
            if let Some(owner) = owner {
                self.requested.insert(owner, now);
            } else {
                self.requested_unknown_at = now;
                self.requested_in_vain = true;
            }
        }
    }
}

impl Node {
    /// Whether this node pushes. It does not while another process uses its id.
    fn pushes(&self) -> bool {
        self.config.push_fanout > 0 && !self.own.is_observer()
    }

    /// Schedules a push of this node's own writes after this version, if there are any.
    pub(super) fn push_own(&mut self, since: u64) {
        if self.own.log.version() == since || !self.pushes() {
            return;
        }
        // Writes that go into one push count once.
        if !self.pushes.waiting.contains_key(&self.config.node_id) {
            self.note_changes(1);
        }
        self.pushes.own_changed_at = self.now;
        self.push_soon(self.config.node_id.clone(), self.own.identity.incarnation, since);
    }

    /// Schedules a push of what a member has announced itself after this version: its start or its
    /// leave.
    pub(super) fn push_announcement(
        &mut self,
        node_id: NodeId,
        incarnation: Incarnation,
        since: u64,
    ) {
        if self.pushes() {
            self.push_soon(node_id, incarnation, since);
        }
    }

    /// Rule N1: pushes the changes of a log after this version, after a delay in which further
    /// changes are collected.
    fn push_soon(&mut self, node_id: NodeId, incarnation: Incarnation, since: u64) {
        self.pushes.note(node_id, Change { incarnation, since });
        self.schedule_push();
        self.list_soon();
    }

    fn gear(&self) -> Gear {
        self.pushes.load.gear(&self.config, self.liveness.health.lateness(), self.now)
    }

    fn schedule_push(&mut self) {
        let delay = match self.gear() {
            Gear::Push(delay) | Gear::Exchange(delay) => delay,
            Gear::Rounds => self.config.gossip_interval,
        };
        self.timers.lower(Timer::Push, self.now + delay);
        self.pushes.due = self.timers.due(Timer::Push);
    }

    /// A log has grown by so many versions, in whatever way they came.
    pub(super) fn note_changes(&mut self, versions: u64) {
        self.pushes.load.record_changes(versions, &self.config, self.now);
    }

    /// Rule N3: schedules the list.
    fn list_soon(&mut self) {
        if let Gear::Push(delay) = self.gear() {
            self.timers.lower(Timer::List, self.now + delay * LIST_DELAYS);
        }
    }

    /// Passes on what has changed since the last time.
    pub(super) fn push(&mut self) {
        let changes = std::mem::take(&mut self.pushes.waiting);
        self.liveness.health.record_lateness(self.now.since(self.pushes.due));
        match self.gear() {
            _ if !self.pushes() => {}
            Gear::Push(_) => self.push_changes(&changes),
            Gear::Exchange(_) => self.exchange_changes(),
            Gear::Rounds => {}
        }
    }

    /// Rule N5: gossips with one peer, as in a round.
    fn exchange_changes(&mut self) {
        let Some((target, _)) = self.push_targets(1).pop() else { return };
        if self.pushes.budget.left(self.now) < self.pushes.request_len {
            self.out.counters.pushes_withheld += 1;
            return;
        }
        let before = self.out.counters.bytes_sent;
        self.gossip_with(target, Purpose::Round);
        let len = self.out.counters.bytes_sent - before;
        self.pushes.budget.spend(len as usize);
        self.pushes.request_len = len.min(self.config.push_bytes_per_second).max(1);
        self.out.counters.pushes += 1;
    }

    /// Sends the collected changes to a few peers.
    fn push_changes(&mut self, changes: &BTreeMap<NodeId, Change>) {
        self.own.seal(&self.config);
        let targets = self.push_targets(self.config.push_fanout);
        let left = self.pushes.budget.left(self.now);
        let nonce = self.rng.random();
        let link = self.push_link();
        // The list may take at most half of the message.
        let have = self.recent_changes(nonce, link.preferred_message_len / 2);
        let pending: Vec<PendingLog> = changes
            .iter()
            .map(|(node_id, change)| PendingLog {
                node_id: node_id.clone(),
                incarnation: change.incarnation,
                peer: PeerView::at(change.since),
            })
            .collect();
        let header = self.view().header(nonce, 0);
        let overhead = size::message_overhead(&header) + size::digest(&have);
        let mut budget = TrainBudget::new(link, 0, overhead, overhead);
        // One message; the list names the rest. A longer entry goes alone, if the budget allows it.
        budget.total = budget.first_room;
        budget.first_part = usize::try_from(left).unwrap_or(usize::MAX).saturating_sub(overhead);
        budget.offers = true;
        let logs = pending.iter().filter_map(|log| self.view().still_to_send(log));
        let logs = logs.filter(|log| !log.is_long()).collect();
        let train = Train::pack(logs, budget, self.rounds.rotation, self.now);
        let mut give = train.messages.into_iter().next().unwrap_or_default();
        // A part is of no use in a push (rule K3).
        give.retain(|delta| delta.is_last());
        if give.is_empty() {
            self.timers.lower(Timer::List, self.now);
            return;
        }
        let gossip = Gossip { have: Some(have), give, ..Gossip::default() };
        let messages = encode_each(&Message { header, content: Content::Gossip(gossip) }, targets);
        let had_targets = !messages.is_empty();
        if !self.send_pushes(messages) {
            self.out.counters.pushes_withheld += u64::from(had_targets);
            return;
        }
        self.out.counters.pushes += 1;
        // The push contained the list. It is sent once more, counted from now.
        let again = self.now + self.config.push_delay * (LIST_DELAYS - 1);
        self.timers.set(Timer::List, again);
    }

    /// Rule N3: sends some peers the versions of all logs that changed recently.
    pub(super) fn push_list(&mut self) {
        let nonce = self.rng.random();
        let have = self.recent_changes(nonce, self.push_link().preferred_message_len);
        let own_is_new = self.pushes.own_changed_at >= self.listed_since();
        if !self.pushes() || have.scope.count() == 0 && !own_is_new {
            return;
        }
        let targets = self.push_targets(LIST_FANOUT);
        let header = self.view().header(nonce, 0);
        let gossip = Gossip { have: Some(have), ..Gossip::default() };
        let messages = encode_each(&Message { header, content: Content::Gossip(gossip) }, targets);
        self.send_pushes(messages);
    }

    /// The link's limits, with messages no longer than a datagram. Otherwise a single push could
    /// use up the budget.
    fn push_link(&self) -> LinkLimits {
        let preferred = LinkLimits::default().preferred_message_len;
        let preferred_message_len = self.link.preferred_message_len.min(preferred);
        LinkLimits { preferred_message_len, ..self.link }
    }

    /// Sends as many pushes as the budget allows. True if it sent any.
    fn send_pushes(&mut self, messages: Vec<(Target, Vec<u8>)>) -> bool {
        let mut any = false;
        for (target, bytes) in messages {
            if self.pushes.budget.left(self.now) < bytes.len() as u64 {
                break;
            }
            self.pushes.budget.spend(bytes.len());
            let peer = target.node_id.clone();
            self.transmit(peer.as_deref(), target, bytes);
            any = true;
        }
        any
    }

    /// Random live peers, and the wire version for each.
    fn push_targets(&mut self, count: usize) -> Vec<(Target, Version)> {
        let mut rng = self.rng.fork();
        let (view, Machines { partners, .. }) = self.split();
        // In random order, so that it is not always the same peers that miss out when the budget is
        // short.
        let drawn = partners.for_push(view, count, &mut rng);
        let target = |peer: &NodeId| Some((view.target(peer)?, view.version_for(Some(peer))));
        drawn.into_iter().filter_map(target).collect()
    }

    /// Changes since then are listed.
    fn listed_since(&self) -> Timestamp {
        self.now - self.config.push_delay * LISTED_DELAYS
    }

    /// Members whose copies have changed recently enough to be listed.
    fn changed_members(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        let (members, recent) = (&self.members, &self.pushes.recent);
        let since = self.listed_since();
        // If most have changed, visiting all is cheaper than finding each.
        let looks_at_all = recent.len() > members.len() / SEARCH_COST;
        let all = looks_at_all.then(|| members.gossiped()).into_iter().flatten();
        let some = (!looks_at_all).then(|| recent.owners()).into_iter().flatten();
        all.chain(some.filter_map(|it| members.get_key_value(it)))
            .filter(move |(_, it)| it.is_gossiped() && it.changed_at >= since)
    }

    /// The versions of all logs that changed recently, or of some if there are too many. This
    /// node's own version is in the header.
    fn recent_changes(&mut self, nonce: u64, room: usize) -> Digest<'static> {
        let hash = self.members.hash();
        let mut changed: Vec<(u32, u64)> = self
            .changed_members()
            .map(|(_, member)| (hash.short(member.hash(), nonce), member.copy.version()))
            .collect();
        let entry = |version: u64| LogState { position: 0, version, progress: None };
        let len_of = |(_, version): &(u32, u64)| size::hashed_log_state(&entry(*version));
        let overhead = size::message_overhead(&self.view().header(nonce, 0));
        let mut len = overhead + 64 + changed.iter().map(len_of).sum::<usize>();
        if len > room {
            changed.shuffle(&mut self.rng);
        }
        while len > room {
            let Some(it) = changed.pop() else { break };
            len -= len_of(&it);
        }
        let hashes = changed.iter().map(|(hash, _)| *hash).collect();
        let states = (0..).zip(&changed);
        let states =
            states.map(|(position, (_, version))| LogState { position, ..entry(*version) });
        let versions = Versions { hashes: Vec::new(), listed: states.collect() };
        Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() }
    }

    /// A copy has changed. If the log was pulled, or requested because of a push, other nodes may
    /// lack it too.
    pub(super) fn note_growth(&mut self, node_id: &NodeId, is_pulled: bool) {
        if self.pushes() && !matches!(self.gear(), Gear::Push(_)) {
            // What an exchange has brought is passed on with the next.
            if self.timers.due(Timer::Push) == Timestamp::MAX {
                self.schedule_push();
            }
            return;
        }
        let since = self.listed_since();
        self.pushes.recent.note(node_id, since, self.now);
        if is_pulled || self.pushes.has_requested_since(node_id, since) {
            self.list_soon();
        }
    }

    /// A new member has arrived, so the last request for unknown ones was not in vain.
    pub(super) fn note_newcomer(&mut self) {
        self.pushes.requested_in_vain = false;
    }
}

/// The message for each target, encoded once per wire version.
fn encode_each(message: &Message<'_>, targets: Vec<(Target, Version)>) -> Vec<(Target, Vec<u8>)> {
    let mut written: BTreeMap<Version, Vec<u8>> = BTreeMap::new();
    let mut encode = |(target, version): (Target, Version)| {
        let write = || message.encode_with(&EncodeOptions::in_version(version));
        (target, written.entry(version).or_insert_with(write).clone())
    };
    targets.into_iter().map(&mut encode).collect()
}
