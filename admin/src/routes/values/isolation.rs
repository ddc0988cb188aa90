//! Decides whether the silence of the nodes in a list means that its reader is cut off.
//!
//! An *outage* begins when all other nodes in the list, and at least two, are silent. That must be
//! detected before their keys expire, when it may still be a few late heartbeats. So an outage only
//! counts as *isolation* once it has lasted longer, and is otherwise followed by a short recovery.
//!
//! Nodes outside the list normally do not count, because they may be cut off with the reader. But a
//! reader that is listed itself cannot end up with an empty list, so for it, any peer counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chitchat::__internal::has_departed;
use chitchat::{ChitchatHandle, ClusterStateSnapshot, Error, NodeId};
use tokio::time::Instant;

/// Gossip intervals without a heartbeat after which a node is silent. A key that lives for six, and
/// is renewed every two, expires after four at the earliest.
const SILENT_AFTER: u32 = 2;
/// Gossip intervals of silence that mean isolation. A single node would be marked dead by then.
const ISOLATED_AFTER: u32 = 5;
/// How long an entry waits for its node's log, once the nodes can be heard.
pub(super) const MAX_RECOVERY: Duration = Duration::from_secs(10);

/// What the failure detector reports about another node.
#[derive(Clone, Copy)]
pub(super) enum Contact {
    Heard,
    /// Without a heartbeat for this many gossip intervals.
    Silent(f64),
    /// It has left or stopped, its port is closed, or it has been forgotten. That says nothing about
    /// the other nodes, which may only have been reachable through it.
    Gone,
}

/// The node that reads the list.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) node: &'a ChitchatHandle,
    pub(super) snapshot: &'a ClusterStateSnapshot,
    /// Whether it has entries in the list itself.
    pub(super) is_listed: bool,
}

impl Reader<'_> {
    pub(super) fn contact(self, node_id: &str) -> Result<Contact, Error> {
        let Some(health) = self.node.node_health(node_id)? else { return Ok(Contact::Gone) };
        if health.port_closed || self.snapshot.node(node_id).is_some_and(|it| has_departed(it)) {
            return Ok(Contact::Gone);
        }

        let interval = self.node.gossip_interval().max(health.gossip_interval.unwrap_or_default());
        let silence = health.silence.div_duration_f64(interval);
        Ok(if silence > SILENT_AFTER.into() { Contact::Silent(silence) } else { Contact::Heard })
    }

    /// The silence of these nodes, except those that are gone. `None` if all are gone, or if a node
    /// that counts is heard.
    fn shared_silence<'a>(
        self,
        others: impl Iterator<Item = &'a NodeId>,
    ) -> Result<Option<Silence>, Error> {
        let mut shared = Silence { intervals: f64::INFINITY, nodes: 0 };
        for node_id in others {
            match self.contact(node_id)? {
                Contact::Heard => return Ok(None),
                Contact::Silent(intervals) => {
                    shared.intervals = shared.intervals.min(intervals);
                    shared.nodes += 1;
                }
                Contact::Gone => {}
            }
        }

        if shared.nodes == 0 || (self.is_listed && self.hears_any_peer()?) {
            return Ok(None);
        }
        Ok(Some(shared))
    }

    fn hears_any_peer(self) -> Result<bool, Error> {
        for state in self.snapshot.live_nodes() {
            if matches!(self.contact(&state.id().node_id)?, Contact::Heard) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// For how many gossip intervals some nodes have all been silent, and how many they are.
#[derive(Clone, Copy)]
struct Silence {
    intervals: f64,
    nodes: usize,
}

/// A time in which the entries of silent nodes are kept.
pub(super) struct Outage {
    /// The nodes that fell silent.
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) is_isolation: bool,
    /// When the first node was heard again.
    heard_at: Option<Instant>,
    /// The nodes that stayed silent during an earlier recovery, and when that began. In a large
    /// cluster, late heartbeats keep interrupting the recovery, and must not keep these forever.
    absent: BTreeMap<NodeId, Instant>,
}

impl Outage {
    /// Returns an outage if all of these other nodes are silent.
    pub(super) fn detect<'a>(
        reader: Reader<'_>,
        others: impl Iterator<Item = &'a NodeId> + Clone,
    ) -> Result<Option<Outage>, Error> {
        let silence = reader.shared_silence(others.clone())?;
        let Some(silence) = silence.filter(|silence| silence.nodes >= 2) else {
            return Ok(None);
        };

        let is_isolation = silence.intervals > ISOLATED_AFTER.into();
        let nodes = others.cloned().collect();
        Ok(Some(Outage { nodes, is_isolation, heard_at: None, absent: BTreeMap::new() }))
    }

    /// Like [`detect`](Self::detect), for a reader that has no list yet. Of the `candidates` for
    /// it, those that stopped, or timed out before the last one fell silent, would have been removed.
    pub(super) fn reconstruct<'a>(
        reader: Reader<'_>,
        candidates: impl Iterator<Item = &'a NodeId>,
    ) -> Result<Option<Outage>, Error> {
        let mut silent = Vec::new();
        for node_id in candidates {
            match reader.contact(node_id)? {
                Contact::Heard => return Ok(None),
                Contact::Silent(_) => {
                    let health = reader.node.node_health(node_id.as_str())?;
                    silent.extend(health.map(|health| (node_id, health)));
                }
                Contact::Gone => {}
            }
        }

        let shortest = silent.iter().map(|(_, health)| health.silence).min().unwrap_or_default();
        silent.retain(|(_, health)| health.silence - shortest < health.tolerated_silence);
        Outage::detect(reader, silent.iter().map(|(node_id, _)| *node_id))
    }

    /// Returns the outage, unless it is over. `others` are the other nodes that are now in the list.
    pub(super) fn update<'a>(
        mut self,
        reader: Reader<'_>,
        others: impl Iterator<Item = &'a NodeId> + Clone,
    ) -> Result<Option<Outage>, Error> {
        self.nodes.extend(others.clone().cloned());
        self.absent.retain(|id, _| matches!(reader.contact(id), Ok(Contact::Silent(_))));

        let Some(heard_at) = self.heard_at else {
            match reader.shared_silence(self.nodes.iter())? {
                Some(silence) if silence.intervals > ISOLATED_AFTER.into() => {
                    self.is_isolation = true;
                    self.absent.clear();
                }
                Some(_) => {}
                None => self.heard_at = Some(Instant::now()),
            }
            return Ok(Some(self));
        };

        // If the nodes that had returned fall silent again, the outage continues.
        let since_heard = heard_at.elapsed().div_duration_f64(reader.node.gossip_interval());
        let has_returned = |silence: f64| silence < since_heard + f64::from(SILENT_AFTER + 1);
        if reader.shared_silence(others.clone())?.is_some_and(|it| has_returned(it.intervals))
            && let Some(next) = Outage::detect(reader, others.clone())?
        {
            for node_id in others {
                if matches!(reader.contact(node_id)?, Contact::Silent(it) if !has_returned(it)) {
                    self.absent.entry(node_id.clone()).or_insert(heard_at);
                }
            }
            return Ok(Some(Outage { nodes: next.nodes, heard_at: None, ..self }));
        }

        Ok((heard_at.elapsed() < self.recovery(reader)).then_some(self))
    }

    /// Whether a silent node may still return with the others.
    pub(super) fn waits_for(&self, reader: Reader<'_>, node_id: &NodeId) -> bool {
        let is_overdue = |since: &Instant| since.elapsed() >= self.recovery(reader);
        self.heard_at.is_none() || !self.absent.get(node_id).is_some_and(is_overdue)
    }

    /// How long the other nodes have to return, once the first is heard.
    fn recovery(&self, reader: Reader<'_>) -> Duration {
        let short_recovery = reader.node.gossip_interval().saturating_mul(SILENT_AFTER);
        if self.is_isolation { MAX_RECOVERY } else { short_recovery }
    }

    /// Whether all of these other nodes can be heard again.
    pub(super) fn has_healed<'a>(
        &self,
        reader: Reader<'_>,
        others: impl Iterator<Item = &'a NodeId>,
    ) -> Result<bool, Error> {
        for node_id in others {
            if matches!(reader.contact(node_id)?, Contact::Silent(_)) {
                return Ok(false);
            }
        }
        Ok(self.heard_at.is_some())
    }
}
