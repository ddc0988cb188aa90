//! Chooses the addresses and the wire version for a message to a peer (rules P7 and W1).
//!
//! A peer can be reached at the addresses that it advertises, or along the *path* on which its last
//! message arrived. A path is only stored once the peer has shown that it receives messages there,
//! which *validates* it (rule P6).

use std::net::SocketAddr;
use std::sync::Arc;

use crate::members::Member;
use crate::message::Token;
use crate::node::{Origin, Path, Target, View};
use crate::path::ValidatedPeer;
use crate::tuning::PATH_LIFETIME;
use crate::wire::VersionRange;

impl View<'_> {
    /// Returns the target for a message to a member.
    ///
    /// Returns `None` if it has no usable address or path, or no common wire version (rule W4).
    pub(in crate::node) fn target(self, node_id: &str) -> Option<Target> {
        let (node_id, member) = self.members.get_key_value(node_id)?;
        if !self.may_share_version(member) {
            return None;
        }

        let last_path = self.useful_path(member);
        let addrs = self.own.addresses.usable(member.contact.addrs());
        let reachable = last_path.is_some() || !addrs.is_empty();
        reachable.then(|| Target { node_id: Some(node_id.clone()), addrs, last_path })
    }

    /// Returns a target that only uses a member's validated path.
    ///
    /// Its advertised addresses could belong to a victim at which it wants to direct traffic.
    pub(in crate::node) fn validated_target(self, node_id: &str) -> Option<Target> {
        let (node_id, member) = self.members.get_key_value(node_id)?;
        if !self.may_share_version(member) {
            return None;
        }

        let last_path = Some(member.contact.path?);
        Some(Target { node_id: Some(node_id.clone()), addrs: Arc::from([]), last_path })
    }

    /// Returns the target for a peer that has just replied, which prefers the path of that reply.
    pub(in crate::node) fn target_of(self, peer: &ValidatedPeer) -> Target {
        let addrs = self.usable_addrs(&peer.node_id);
        Target { node_id: Some(peer.node_id.clone()), addrs, last_path: Some(peer.path) }
    }

    /// Returns the target for a reply, which follows the path of the message.
    ///
    /// Only an authenticated peer's addresses serve as a fallback, because it has to prove its
    /// identity there too. An unauthenticated sender could have used any name.
    pub(in crate::node) fn reply_to(self, origin: &Origin) -> Target {
        let addrs = origin.peer.as_deref().map(|peer| self.usable_addrs(peer));
        Target {
            node_id: origin.peer.clone(),
            addrs: addrs.unwrap_or_else(|| Arc::from([])),
            last_path: Some(origin.path),
        }
    }

    /// Returns the usable addresses of a node, or none if it is unknown.
    fn usable_addrs(self, node_id: &str) -> Arc<[SocketAddr]> {
        self.members.get(node_id).map_or_else(
            || Arc::from([]),
            |member| self.own.addresses.usable(member.contact.addrs()),
        )
    }

    /// Returns the path of a member's last message, if it should be tried before its addresses.
    fn useful_path(self, member: &Member) -> Option<Path> {
        let path = if member.contact.addrs().is_empty() {
            member.contact.path
        } else {
            let since = self.now - PATH_LIFETIME.of(self.config.gossip_interval);
            member.contact.path_since(since).filter(|path| {
                // The member has moved, or is behind a gateway.
                let is_elsewhere = !member.contact.addrs().contains(&path.remote);
                // If its address loops back here, it has connected through a proxy in front of this
                // node, and only that connection reaches it.
                is_elsewhere || self.own.addresses.is_own(&path.remote)
            })
        };
        path.filter(|path| self.own.addresses.can_reach(&path.remote))
    }

    /// Returns whether [`View::target`] would return a target.
    pub(in crate::node) fn is_within_reach(self, member: &Member) -> bool {
        let has_route = member.contact.advertises(|addr| self.own.addresses.can_use(addr))
            || self.useful_path(member).is_some();
        has_route && self.may_share_version(member)
    }

    /// Returns the token to echo in a message to this target, which validates this node's address.
    pub(in crate::node) fn token_of(self, target: &Target) -> Token {
        let peer = target.node_id.as_deref().and_then(|peer| self.members.get(peer));
        peer.map_or(Token::NONE, |member| member.contact.token)
    }

    /// Returns whether this node and a member may have a version in common.
    pub(in crate::node) fn may_share_version(self, member: &Member) -> bool {
        let ours = self.config.wire_versions;
        member.contact.versions.is_none_or(|theirs| ours.newest_common(theirs).is_some())
    }

    /// Returns the version for messages to a node: the newest that both read, or the oldest if the
    /// node's range is unknown (rule W1).
    pub(in crate::node) fn version_for(self, node_id: Option<&str>) -> u8 {
        let member = node_id.and_then(|node_id| self.members.get(node_id));
        let theirs = member.and_then(|member| member.contact.versions);
        theirs.map_or(self.config.wire_versions.oldest(), |theirs| self.version_towards(theirs))
    }

    /// Returns the version for messages to a peer with this range.
    pub(in crate::node) fn version_towards(self, theirs: VersionRange) -> u8 {
        let ours = self.config.wire_versions;
        ours.newest_common(theirs).unwrap_or(ours.oldest())
    }
}
