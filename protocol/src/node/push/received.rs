//! After a received push: passes on what it brought, and requests what it shows to be missing.

use std::collections::BTreeSet;

use crate::digest::{Layout, LogState, MemberSet, Scope};
use crate::id::NodeId;
use crate::node::exchange::RequestOptions;
use crate::node::exchange::requests::RequestedLog;
use crate::node::exchange::respond::REFLECTION_FACTOR;
use crate::node::receive::Context;
use crate::node::{Node, Target, View};
use crate::path::Peer;
use crate::tuning::REQUEST_HALF_DELAYS;

/// Logs of which the sender of a push has more than this node.
struct MissingLogs {
    /// Logs of members, with their owners.
    known: Vec<(NodeId, RequestedLog)>,
    /// Logs of nodes that are not members yet.
    unknown: Vec<RequestedLog>,
}

impl View<'_> {
    /// Finds the logs of which the sender of a push has more than this node. `behind` has the
    /// owners of those whose pushed changes did not continue this node's copy.
    fn missing_after_push(
        self,
        context: &Context<'_>,
        layout: Option<&Layout>,
        set: &MemberSet,
        behind: &BTreeSet<NodeId>,
    ) -> MissingLogs {
        let header = context.header;
        let request = |node_id: &NodeId| {
            let mut sources =
                self.members.get(node_id)?.transfer.iter().flat_map(|transfer| transfer.sources());
            if sources.any(|source| *source.node_id == *header.sender.node_id) {
                return None;
            }
            Some((node_id.clone(), self.requested_log(set, node_id, header.nonce)?))
        };
        let lacks = |node_id: &NodeId, version: u64| {
            let member = self.members.get(node_id);
            member.is_some_and(|member| member.version() < version) && !behind.contains(node_id)
        };
        let mut known: Vec<_> = behind.iter().filter_map(request).collect();
        let mut unknown = Vec::new();
        let sender = &header.sender;
        if let Some((node_id, member)) = self.members.get_key_value(&sender.node_id)
            && member.incarnation == sender.incarnation
            && lacks(node_id, sender.version)
        {
            known.extend(request(node_id));
        }
        if let (Some(layout), Some(have)) = (layout, &context.gossip.have)
            && let Scope::Hashes { hashes, .. } = &have.scope
        {
            let hash = self.members.hash();
            let own = hash.member(&self.config.node_id, &self.own.identity.incarnation);
            let own = hash.short(own, header.nonce);
            for state in &have.versions.listed {
                let position = usize::try_from(state.position).unwrap_or(usize::MAX);
                let Some(hash) = hashes.get(position).filter(|it| **it != own) else { continue };
                match layout.member(state.position) {
                    Some(it) if lacks(&it.node_id, state.version) => {
                        known.extend(request(&it.node_id));
                    }
                    Some(_) => {}
                    // A short message can name millions, because it may be compressed.
                    None if unknown.len() < self.config.limits.max_nodes => {
                        let log = LogState { position: 0, version: 0, progress: None };
                        unknown.push(RequestedLog { hash: *hash, place: None, log });
                    }
                    None => {}
                }
            }
        }
        MissingLogs { known, unknown }
    }
}

impl Node {
    /// After a push: passes on what it brought, and requests what is missing.
    pub(in crate::node) fn after_push(
        &mut self,
        context: &Context<'_>,
        layout: Option<&Layout>,
        progressed: bool,
    ) {
        let gossip = context.gossip;
        if context.in_exchange {
            // This was the end of an exchange that the sender had started.
            if gossip.part.more && progressed {
                self.request_more(&context.peer(), ("", None));
            }
            return;
        }
        if !self.pushes() {
            return;
        }
        let mut behind = BTreeSet::new();
        for delta in &gossip.give {
            let Some(member) = self.members.get(&delta.node_id) else { continue };
            if member.incarnation != delta.incarnation {
                continue;
            }
            if member.changed_at == self.now && member.copy.version() == delta.head.version {
                // Rule N1: what arrives first by a push is pushed on.
                self.push_soon(NodeId::from(&*delta.node_id), delta.incarnation, delta.from);
            } else if member.version() < delta.head.version {
                behind.insert(NodeId::from(&*delta.node_id));
            }
        }
        self.request_after_push(context, layout, &behind);
    }

    /// Rule N2: requests from the sender what it has more of, as often and as much as the limits
    /// allow.
    fn request_after_push(
        &mut self,
        context: &Context<'_>,
        layout: Option<&Layout>,
        behind: &BTreeSet<NodeId>,
    ) {
        let (now, header) = (self.now, context.header);
        let set = self.member_set();
        let MissingLogs { mut known, mut unknown } =
            self.view().missing_after_push(context, layout, &set, behind);
        let pause = self.config.push_delay * REQUEST_HALF_DELAYS / 2;
        known.retain(|(owner, _)| !self.pushes.has_requested_since(owner, now - pause));
        // A member has a different hash in each message, so it is unknown which ones were already
        // requested. If the last request brought none, the next one is unlikely to.
        let is_vain = self.pushes.requested_in_vain;
        let pause = if is_vain { self.config.gossip_interval } else { pause };
        if self.pushes.requested_unknown_at > now - pause || !self.view().has_room() {
            unknown.clear();
        }
        if known.is_empty() && unknown.is_empty() {
            return;
        }
        let left = usize::try_from(self.pushes.budget.left(now)).unwrap_or(usize::MAX);
        let Some((target, token, limit)) = self.way_to_pusher(context) else { return };
        let version = self.view().version_towards(header.versions);
        let options =
            RequestOptions { version, ..self.request_options(target.node_id.as_deref(), token) };
        let known = known.into_iter().map(|(owner, log)| (Some(owner), log));
        let (owners, logs): (Vec<Option<NodeId>>, Vec<RequestedLog>) =
            unknown.into_iter().map(|log| (None, log)).chain(known).unzip();
        let (spent, count) =
            self.request_logs(&target, &set, (header.nonce, &logs), options, limit.min(left));
        self.pushes.budget.spend(spent);
        let since = self.listed_since();
        self.pushes.record_requests(owners.into_iter().take(count), since, now);
    }

    /// How to reach the sender of a push: the target, the token, and how many bytes may be sent. If
    /// the sender has not proved any address, the request goes to the addresses that it announces.
    /// A different host may be there, so it gets no more bytes than a reply to this message could
    /// have.
    fn way_to_pusher(&self, context: &Context<'_>) -> Option<(Target, u64, usize)> {
        let sender = &*context.header.sender.node_id;
        let (node_id, member) = self.members.get_key_value(sender)?;
        let verified = context.origin.peer.as_ref().map(|_| context.origin.path);
        if let Some(path) = verified.or(member.contact.path) {
            let token = member.contact.token;
            let peer =
                Peer { node_id: node_id.clone(), path, token, versions: context.header.versions };
            return Some((self.view().target_of(&peer), token, usize::MAX));
        }
        let target = self.view().target(sender)?;
        let token = self.view().token_of(&target);
        Some((target, token, REFLECTION_FACTOR * context.len))
    }
}
