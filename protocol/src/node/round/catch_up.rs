//! When a node that has started has caught up with its cluster (rule P14).
//!
//! A seed sends or offers what the new node lacks, and says whether it has more. Once it has no more
//! for any range of node ids, the node knows which logs to await. It awaits each for as long as its
//! transfer makes progress.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::members::{Member, Members};
use crate::node::Node;
use crate::node::exchange::{Pending, Purpose};
use crate::time::Timestamp;
use crate::tuning::STALL;

/// What a node that has started knows about what it lacks.
#[derive(Clone, Debug)]
pub(in crate::node) struct CatchUp {
    patience: Duration,
    /// The last seed that replied.
    pub(in crate::node) seed: Option<NodeId>,
    seed_replied_at: Timestamp,
    /// When the seed last named another log, or completed the ranges.
    progressed_at: Timestamp,
    /// Ranges of node ids for which a seed had no more to send: start and end. Without an end, a
    /// range includes the last member.
    complete: BTreeMap<String, Option<String>>,
    awaited: BTreeMap<NodeId, Awaited>,
}

/// A state that exists elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Awaited {
    incarnation: Incarnation,
    version: u64,
    /// The latest version that the seed has. Progress beyond it does not count: an owner could go
    /// on for ever.
    at_seed: u64,
}

impl CatchUp {
    pub(in crate::node) fn new(interval: Duration, now: Timestamp) -> CatchUp {
        CatchUp {
            patience: STALL.of(interval),
            seed: None,
            seed_replied_at: now,
            progressed_at: now,
            complete: BTreeMap::new(),
            awaited: BTreeMap::new(),
        }
    }

    /// Whether the complete ranges cover all node ids.
    fn covers_all(&self) -> bool {
        let mut covered = "";
        for (start, end) in &self.complete {
            if **start > *covered {
                return false;
            }
            let Some(end) = end else { return true };
            covered = covered.max(end);
        }
        false
    }

    /// Records that a seed replied.
    pub(in crate::node) fn record_seed(&mut self, peer: &str, now: Timestamp) {
        if self.seed.is_none() {
            self.progressed_at = now;
        }
        self.seed = Some(NodeId::from(peer));
        self.seed_replied_at = now;
    }

    /// Whether a seed has replied, or still may. After ten intervals alone, a node counts as the
    /// first one of its cluster.
    pub(in crate::node) fn awaits_seed(&self, now: Timestamp) -> bool {
        self.seed.is_some() || now.since(self.seed_replied_at) <= self.patience
    }

    /// Whether this peer can tell what this node lacks. Others may have just started too. After ten
    /// intervals without a seed they have received enough.
    fn counts(&self, peer: &str, now: Timestamp) -> bool {
        self.seed.as_deref() == Some(peer) || now.since(self.seed_replied_at) > self.patience
    }

    /// This process did not run, which is not the fault of its seed.
    pub(in crate::node) fn forgive(&mut self, pause: Duration) {
        self.seed_replied_at = self.seed_replied_at + pause;
        self.progressed_at = self.progressed_at + pause;
    }

    /// A peer has sent, offered or listed this state of a member.
    pub(in crate::node) fn record_state(
        &mut self,
        (owner, incarnation, version): (&str, Incarnation, u64),
        peer: &str,
        members: &Members,
        now: Timestamp,
    ) {
        let Some((owner, member)) = members.get_key_value(owner) else { return };
        if member.incarnation != incarnation || !self.counts(peer, now) {
            return;
        }
        let (new, is_final) =
            (Awaited { incarnation, version, at_seed: version }, self.covers_all());
        // Members can come and go.
        let has_room = self.awaited.len() <= members.len();
        match self.awaited.get_mut(owner) {
            Some(known) if !is_final => *known = new.max(*known),
            Some(known) if known.incarnation == incarnation => {
                known.at_seed = known.at_seed.max(version);
            }
            None if !is_final && has_room => {
                self.awaited.insert(owner.clone(), new);
                self.progressed_at = now;
            }
            _ => {}
        }
    }

    /// Called for each part of a reply from `peer`. After the last part, if the seed has no more,
    /// the range of the request is complete.
    pub(in crate::node) fn record_range(
        &mut self,
        request: &Pending,
        peer: &str,
        members: &Members,
        now: Timestamp,
    ) {
        let has_range = !matches!(request.purpose, Purpose::Logs | Purpose::Leave);
        // A seed may have logs that this node refuses, for example because they are revoked here.
        let is_refused =
            request.reply.is_complete() && now.since(self.progressed_at) > self.patience;
        let is_over = request.reply.is_exhaustive() || is_refused;
        if self.covers_all() || !self.counts(peer, now) || !has_range || !is_over {
            return;
        }
        self.complete.insert(request.start.clone(), request.end.clone());
        if !self.covers_all() {
            return;
        }
        self.progressed_at = now;
        // A seed with wire version 1 says nothing of logs that other peers are sending.
        for (owner, member) in members.iter() {
            let version = member.transfer.as_ref().map_or(1, |transfer| transfer.version());
            let awaited = Awaited { incarnation: member.incarnation, version, at_seed: 0 };
            self.awaited.entry(owner.clone()).or_insert(awaited);
        }
    }
}

impl Awaited {
    /// Of a later incarnation, any state will do.
    fn least_version(&self, member: &Member) -> u64 {
        if member.incarnation == self.incarnation { self.version } else { 1 }
    }
}

impl Node {
    /// The nodes whose state this node lacked when it [caught up](Node::has_caught_up), because it
    /// exceeded the limits or had stopped arriving.
    pub fn incomplete_at_join(&self) -> &[NodeId] {
        &self.seeds.incomplete
    }

    /// Ends the catching up if nothing that is awaited is still arriving. Called before each
    /// publication.
    pub(in crate::node) fn finish_catching_up(&mut self) {
        let Some(catch_up) = self.seeds.catch_up.as_ref().filter(|catch_up| catch_up.covers_all())
        else {
            return;
        };
        let may_begin = self.now.since(catch_up.progressed_at) < catch_up.patience;
        let mut incomplete = Vec::new();
        for (owner, awaited) in &catch_up.awaited {
            let Some(member) = self.members.get(owner).filter(|member| member.is_gossiped()) else {
                continue;
            };
            let least = awaited.least_version(member);
            let is_arriving = member.incarnation == awaited.incarnation
                && member.fetch.as_ref().map_or(0, |fetch| fetch.to()) < awaited.at_seed
                && member
                    .transfer
                    .as_ref()
                    .is_some_and(|transfer| !self.has_stalled(transfer, self.now));
            if member.version() < least && (may_begin || is_arriving) {
                return;
            }
            incomplete.extend((member.copy.version() < least).then(|| owner.clone()));
        }
        (self.seeds.catch_up, self.seeds.incomplete) = (None, incomplete);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_only_when_the_ranges_leave_no_gap() {
        let mut catch_up = CatchUp::new(Duration::from_millis(500), Timestamp::ZERO);
        let mut covers_all = |start: &str, end: Option<&str>| {
            catch_up.complete.insert(start.to_owned(), end.map(str::to_owned));
            catch_up.covers_all()
        };
        assert!(!covers_all("m", None), "nothing is known of a to m");
        assert!(!covers_all("", Some("f")));
        assert!(!covers_all("g", Some("n")), "f is missing");
        assert!(covers_all("c", Some("g")));
    }
}
