//! What to request from the sender of a push or a list, and how often (rule N2).

use std::collections::{BTreeMap, BTreeSet};

use crate::digest::{Layout, Scope};
use crate::id::NodeId;
use crate::members::Members;
use crate::message::{Gossip, Header};
use crate::pushes::{Inputs, Pushes, owner_of, was_new};
use crate::time::Timestamp;
use crate::tuning::REQUEST_HALF_DELAYS;

/// A log of which the sender of a push has more than this node.
#[derive(Clone, Debug)]
pub(crate) enum MissingLog {
    /// The log of this member.
    Known(NodeId),
    /// The log of a node that is not a member yet. The push names it by this short hash.
    Unknown(u32),
}

/// The recent requests. Several peers list the same change, and one request for it is enough.
#[derive(Clone, Debug)]
pub(super) struct Requested {
    /// When the log of each member was last requested.
    known_at: BTreeMap<NodeId, Timestamp>,
    /// When unknown nodes were last requested. A node has a different hash in each message, so all
    /// share this time.
    unknown_at: Timestamp,
    /// No new member has arrived since `unknown_at`.
    is_unanswered: bool,
}

impl Requested {
    pub(super) fn new() -> Requested {
        Requested { known_at: BTreeMap::new(), unknown_at: Timestamp::MIN, is_unanswered: false }
    }

    pub(super) fn contains_since(&self, owner: &str, since: Timestamp) -> bool {
        self.known_at.get(owner).is_some_and(|at| *at > since)
    }
}

impl Pushes {
    /// The logs to request after a push has been applied, those of unknown nodes first. `layout`
    /// has the members that its list names.
    pub(crate) fn logs_to_request(
        &self,
        header: &Header<'_>,
        push: &Gossip<'_>,
        layout: Option<&Layout>,
        inputs: Inputs<'_>,
    ) -> Vec<MissingLog> {
        let Inputs { config, members, now, .. } = inputs;
        if !inputs.is_enabled() {
            return Vec::new();
        }
        let (mut known, mut unknown) = find_missing(header, push, layout, inputs);
        let pause = config.push_delay * REQUEST_HALF_DELAYS / 2;
        known.retain(|owner| {
            !is_source(&header.sender.node_id, owner, members)
                && !self.requested.contains_since(owner, now - pause)
        });
        // If the last request for unknown nodes brought none, the next one is unlikely to.
        let pause = if self.requested.is_unanswered { config.gossip_interval } else { pause };
        if self.requested.unknown_at > now - pause || !inputs.has_room {
            unknown.clear();
        }
        let unknown = unknown.into_iter().map(MissingLog::Unknown);
        unknown.chain(known.into_iter().map(MissingLog::Known)).collect()
    }

    /// Records that these logs have been requested with `len` bytes, and forgets old requests.
    pub(crate) fn record_requests(
        &mut self,
        logs: Vec<MissingLog>,
        len: usize,
        inputs: Inputs<'_>,
    ) {
        self.budget.spend(len);
        let (requested, since) = (&mut self.requested, inputs.listed_since());
        requested.known_at.retain(|_, at| *at >= since);
        for log in logs {
            if let MissingLog::Known(owner) = log {
                requested.known_at.insert(owner, inputs.now);
            } else {
                requested.unknown_at = inputs.now;
                requested.is_unanswered = true;
            }
        }
    }

    /// A new member has arrived, so requests for unknown nodes are worth making.
    pub(crate) fn record_newcomer(&mut self) {
        self.requested.is_unanswered = false;
    }
}

/// The members and the hashes of unknown nodes of whose logs the sender of a push has more.
fn find_missing(
    header: &Header<'_>,
    push: &Gossip<'_>,
    layout: Option<&Layout>,
    inputs: Inputs<'_>,
) -> (Vec<NodeId>, Vec<u32>) {
    let Inputs { config, members, now, .. } = inputs;
    // The pushed deltas that did not continue this node's copy.
    let unapplied = push.give.iter().filter(|delta| {
        owner_of(delta, members).is_some_and(|owner| {
            !was_new(delta, owner, now) && owner.version() < delta.head.version
        })
    });
    let behind: BTreeSet<NodeId> = unapplied.map(|delta| NodeId::from(&*delta.node_id)).collect();
    let also_lacks = |owner: &NodeId, version: u64| {
        members.get(owner).is_some_and(|member| member.version() < version)
            && !behind.contains(owner)
    };
    let (mut known, mut unknown) = (behind.iter().cloned().collect::<Vec<_>>(), Vec::new());
    let sender = &header.sender;
    if let Some((node_id, member)) = members.get_key_value(&sender.node_id)
        && member.incarnation == sender.incarnation
        && also_lacks(node_id, sender.version)
    {
        known.push(node_id.clone());
    }
    if let (Some(layout), Some(list)) = (layout, &push.have)
        && let Scope::Hashes { hashes, .. } = &list.scope
    {
        let own_hash = members.hash().member(&config.node_id, &inputs.incarnation);
        let own_hash = members.hash().short(own_hash, header.nonce);
        for state in &list.versions.listed {
            let position = usize::try_from(state.position).unwrap_or(usize::MAX);
            let Some(hash) = hashes.get(position).filter(|hash| **hash != own_hash) else {
                continue;
            };
            match layout.member(state.position) {
                Some(owner) if also_lacks(&owner.node_id, state.version) => {
                    known.push(owner.node_id.clone());
                }
                Some(_) => {}
                // A short message can name millions, because it may be compressed.
                None if unknown.len() < config.limits.max_nodes => unknown.push(*hash),
                None => {}
            }
        }
    }
    (known, unknown)
}

/// Whether the reader already pulls the owner's log from this peer, or has it as a next source.
fn is_source(peer: &str, owner: &str, members: &Members) -> bool {
    let transfer = members.get(owner).and_then(|member| member.incoming.transfer());
    transfer.is_some_and(|transfer| transfer.sources().any(|source| *source.node_id == *peer))
}
