//! Negotiates the wire version with peers that run another release (rules W2 to W4).
//!
//! A node answers a message that it cannot read with `Unsupported`, which lists its versions. The
//! sender then retries in a common version. If there is none, the peer is reported to the operator.

use std::net::SocketAddr;

use crate::event::Notice;
use crate::id::NodeId;
use crate::node::exchange::RequestOptions;
use crate::node::outputs::Outputs;
use crate::node::receive::Dropped;
use crate::node::{Node, Origin};
use crate::wire::{self, Envelope, Frame, VersionRange};

impl Outputs {
    /// Counts a message or member without a common wire version, and reports the peer once.
    fn report_incompatible(
        &mut self,
        peer: Option<NodeId>,
        addrs: &[SocketAddr],
        theirs: VersionRange,
        ours: VersionRange,
    ) {
        self.counters.no_common_version += 1;

        // A member may already have been reported by its address, before its name was known.
        let mut is_new = addrs.is_empty();
        for addr in addrs {
            is_new |= self.incompatible.report(*addr);
        }
        if is_new {
            let addr = addrs.first().copied();
            self.notify(Notice::UnsupportedVersion { peer, addr, theirs, ours });
        }
    }
}

impl Node {
    /// Answers a message in an unknown version with `Unsupported`, which gets no answer (rule W3).
    pub(in crate::node) fn reject_version(&mut self, origin: &Origin, bytes: &[u8]) {
        let Ok(envelope) = Envelope::parse(bytes) else { return };
        if envelope.cluster_id_hash != self.own.cluster_id_hash {
            return;
        }

        let Ok(theirs) = envelope.versions() else { return };
        let ours = self.config.wire_versions;
        if ours.newest_common(theirs).is_none() {
            self.out.report_incompatible(origin.peer.clone(), &[origin.path.remote], theirs, ours);
        }

        let response = wire::unsupported(ours, self.own.cluster_id_hash, envelope.nonce);
        self.transmit(None, self.view().reply_to(origin), response);
    }

    /// Handles an `Unsupported` by retrying the request once, in a common version (rule W2).
    pub(in crate::node) fn handle_unsupported(
        &mut self,
        origin: &Origin,
        frame: &Frame<'_>,
    ) -> Result<(), Dropped> {
        let nonce = frame.echo();
        let pending = self.exchanges.get_without_reply(nonce).ok_or(Dropped::Unsolicited)?;
        let recipient = pending.target.node_id.clone();
        let is_from_other_node =
            origin.peer.is_some() && recipient.is_some() && origin.peer != recipient;
        if is_from_other_node {
            return Err(Dropped::Unsolicited);
        }

        let pending = pending.clone();
        self.exchanges.finish(nonce, self.now);

        let theirs = frame.peer_range();
        let ours = self.config.wire_versions;
        let Some(version) = ours.newest_common(theirs) else {
            self.out.report_incompatible(origin.peer.clone(), &[origin.path.remote], theirs, ours);
            return Ok(());
        };
        if pending.options.is_renegotiated || pending.options.version == version {
            return Err(Dropped::Malformed);
        }

        // Do not store the peer's range yet. It belongs to one incarnation, which `Unsupported`
        // does not identify, but the reply will.
        self.out.counters.renegotiated += 1;
        let options =
            self.request_options(pending.target.node_id.as_deref(), pending.options.token);
        self.repeat(pending, RequestOptions { version, is_renegotiated: true, ..options });
        Ok(())
    }

    /// Reports a member once if its log shows that it shares no wire version with this node.
    ///
    /// Its writes keep arriving through nodes that share a version with both (rule W4).
    pub(in crate::node) fn report_versions_of(&mut self, node_id: &str) {
        let Some(member) = self.members.get(node_id) else { return };
        let Some(theirs) = member.contact.versions else { return };
        if self.view().may_share_version(member)
            || member.contact.reported_versions
            || !member.has_state()
        {
            return;
        }

        let addrs = member.contact.addrs().clone();
        if let Some(member) = self.members.get_mut(node_id) {
            member.contact.reported_versions = true;
        }
        let ours = self.config.wire_versions;
        self.out.report_incompatible(Some(NodeId::from(node_id)), &addrs, theirs, ours);
    }
}
