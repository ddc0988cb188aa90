//! How to reach a peer: by which addresses or path, and in which wire version (rules P7 and W1).

use std::net::SocketAddr;
use std::sync::Arc;

use crate::members::Member;
use crate::message::Token;
use crate::node::{Origin, Path, Target, View};
use crate::path::Peer;
use crate::tuning::PATH_LIFETIME;
use crate::wire::{Version, VersionRange};

impl View<'_> {
    /// How to reach a member. `None` if it has no usable address or path, or no wire version in
    /// common with this node (rule W4).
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

    /// How to reach a member only by the path that it has proved (rule P6). The addresses that it
    /// announces could belong to a victim at which it directs traffic.
    pub(in crate::node) fn proved_target(self, node_id: &str) -> Option<Target> {
        let (node_id, member) = self.members.get_key_value(node_id)?;
        let last_path = Some(member.contact.path.filter(|_| self.may_share_version(member))?);
        Some(Target { node_id: Some(node_id.clone()), addrs: Arc::from([]), last_path })
    }

    /// How to reach a peer that has just replied: the path of its reply works.
    pub(in crate::node) fn target_of(self, peer: &Peer) -> Target {
        let addrs = self.usable_addrs(&peer.node_id);
        Target { node_id: Some(peer.node_id.clone()), addrs, last_path: Some(peer.path) }
    }

    /// The target for a reply: the path of the message. A reply to a verified peer may take another
    /// path if this one is gone, because the peer has to prove its identity there as well. A reply
    /// to an unverified one must not, because anyone can use any name.
    pub(in crate::node) fn reply_to(self, origin: &Origin) -> Target {
        let addrs = origin.peer.as_deref().map(|peer| self.usable_addrs(peer));
        Target {
            node_id: origin.peer.clone(),
            addrs: addrs.unwrap_or_else(|| Arc::from([])),
            last_path: Some(origin.path),
        }
    }

    /// The usable addresses of a node; none if it is unknown.
    fn usable_addrs(self, node_id: &str) -> Arc<[SocketAddr]> {
        self.members.get(node_id).map_or_else(
            || Arc::from([]),
            |member| self.own.addresses.usable(member.contact.addrs()),
        )
    }

    /// The path of a member's last message, if it is of use: because the member has no addresses,
    /// or because the message is recent and came from another address than those. Then the member
    /// has moved, or is behind a gateway. If its address leads back here, it has come through a proxy
    /// in front of this node, and only its connection reaches it.
    fn useful_path(self, member: &Member) -> Option<Path> {
        let path = if member.contact.addrs().is_empty() {
            member.contact.path
        } else {
            let since = self.now - PATH_LIFETIME.of(self.config.gossip_interval);
            member.contact.path_since(since).filter(|path| {
                !member.contact.addrs().contains(&path.remote)
                    || self.own.addresses.is_own(&path.remote)
            })
        };
        path.filter(|path| self.own.addresses.can_reach(&path.remote))
    }

    /// Whether [`View::target`] would return a target.
    pub(in crate::node) fn is_within_reach(self, member: &Member) -> bool {
        let has_way = member.contact.advertises(|addr| self.own.addresses.can_use(addr))
            || self.useful_path(member).is_some();
        has_way && self.may_share_version(member)
    }

    /// The last token of a peer.
    pub(in crate::node) fn token_of(self, target: &Target) -> Token {
        let peer = target.node_id.as_deref().and_then(|peer| self.members.get(peer));
        peer.map_or(Token::NONE, |member| member.contact.token)
    }

    /// Whether this node and a member may have a version in common.
    pub(in crate::node) fn may_share_version(self, member: &Member) -> bool {
        let ours = self.config.wire_versions;
        member.contact.versions.is_none_or(|theirs| ours.newest_common(theirs).is_some())
    }

    /// The version for messages to a node: the newest that both read, or the oldest if the node's
    /// range is unknown (rule W1).
    pub(in crate::node) fn version_for(self, node_id: Option<&str>) -> Version {
        let member = node_id.and_then(|node_id| self.members.get(node_id));
        let theirs = member.and_then(|member| member.contact.versions);
        self.version_towards(theirs.unwrap_or(self.config.wire_versions.oldest_only()))
    }

    /// The version for messages to a peer with this range.
    pub(in crate::node) fn version_towards(self, theirs: VersionRange) -> Version {
        let ours = self.config.wire_versions;
        let common = ours.newest_common(theirs).unwrap_or(ours.oldest());
        Version::from_byte(common).unwrap_or(Version::OLDEST)
    }
}
