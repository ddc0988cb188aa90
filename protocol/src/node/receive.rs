//! Handles every received message.
//!
//! The steps: authenticate the sender, record heartbeats, apply deltas, and then
//! [respond](super::exchange::respond) if there is something to say.

use std::borrow::Cow;
use std::sync::Arc;

use crate::digest::{Digest, Heartbeats, Layout, Scope};
use crate::event::Notice;
use crate::id::NodeId;
use crate::members::Member;
use crate::message::{Content, Gossip, Header, Message, Rejection};
use crate::node::exchange::smoothed;
use crate::node::membership::heartbeats::Recognition;
use crate::node::{Node, Origin};
use crate::path::Peer;
use crate::snapshot::NodeStatus;
use crate::wire::{Annex, Version};

/// What the bytes of a message say besides the [`Message`].
#[derive(Clone, Copy)]
pub(super) struct Encoding<'m> {
    pub(super) len: usize,
    pub(super) version: Version,
    pub(super) annex: Option<&'m Annex>,
}

/// What this node knows about a message and its sender.
pub(super) struct Context<'m> {
    pub(super) origin: &'m Origin,
    pub(super) header: &'m Header<'m>,
    pub(super) gossip: &'m Gossip<'m>,
    /// Length of the message in bytes.
    pub(super) len: usize,
    pub(super) version: Version,
    pub(super) annex: Option<&'m Annex>,
    pub(super) kind: GossipKind,
    /// The message is a reply, or echoes a token, or the transport has verified the sender.
    pub(super) proven: bool,
    /// The message is a reply, or echoes a token. Only then may it contain a part of a state (rule
    /// K4). Otherwise each delta must complete the copy (rule K3).
    pub(super) in_exchange: bool,
}

impl Context<'_> {
    /// The sender, to send it something along the path of this message.
    pub(super) fn peer(&self) -> Peer {
        let node_id = NodeId::from(&*self.header.sender.node_id);
        Peer {
            node_id,
            path: self.origin.path,
            token: self.header.nonce,
            versions: self.header.versions,
        }
    }

    /// Whether the message is a reply to a pull.
    pub(super) fn is_pulled(&self) -> bool {
        matches!(self.kind, GossipKind::Pulled { .. })
    }

    /// Whether the sender pulls long logs. A first request is always in the oldest wire version.
    pub(super) fn pulls(&self) -> bool {
        self.version >= Version::V2 || self.header.echo == 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipKind {
    /// The sender wants a reply.
    Request,
    /// A reply to the request whose nonce the header echoes.
    Reply,
    /// A reply to a pull. That to a trial is only measured.
    Pulled { is_trial: bool },
    /// Neither: it contains what the recipient lacks.
    Push,
}

impl Node {
    pub(super) fn receive(
        &mut self,
        origin: &Origin,
        message: &Message<'_>,
        encoding: Encoding<'_>,
    ) {
        let header = &message.header;
        if !self.authenticate(origin, message) {
            return;
        }
        if let Some(member) = self.members.get_mut(&header.sender.node_id) {
            member.contact.bytes_received += encoding.len as u64;
        }
        let gossip = match &message.content {
            Content::Gossip(gossip) => gossip,
            Content::Rejected { reason } => return self.handle_rejected(header, *reason),
        };
        let Some(context) = self.admit_message(origin, header, gossip, encoding) else { return };
        let Some((layout, mut conflict)) = self.read_scope(&context) else { return };
        let mut heartbeats = Heartbeats::default();
        if let (Some(layout), Some(have)) = (&layout, &gossip.have) {
            let (ours, more) = self.record_heartbeats(layout, have, header, context.proven);
            heartbeats = ours;
            conflict |= more;
        }
        let is_trial = context.kind == GossipKind::Pulled { is_trial: true };
        let progressed = !is_trial && self.apply_all(&gossip.give, &context);
        if context.proven {
            self.announce_interval(header.gossip_interval);
            self.record_zone(&header.sender.node_id, origin.path.remote);
        }
        self.own.seal(&self.config);
        match context.kind {
            GossipKind::Request => match (context.annex, &layout) {
                (Some(Annex::Pull(held)), Some(layout)) => {
                    self.serve(&context, (layout, held), conflict)
                }
                _ => self.reply(&context, layout, heartbeats, conflict),
            },
            GossipKind::Pulled { .. } => {
                self.remember_path(origin, header, Some(header.nonce));
                self.find_sources(None, &context);
                self.record_pulled(&context, progressed);
            }
            GossipKind::Reply => {
                self.remember_path(origin, header, Some(header.nonce));
                self.find_sources(layout.as_ref(), &context);
                let differ = self.follow_up(&context, layout, conflict, progressed);
                self.record_reply(&context, progressed, differ);
            }
            GossipKind::Push => self.after_push(&context, layout.as_ref(), progressed),
        }
        self.continue_pulling(gossip.part.last && context.kind != GossipKind::Request);
    }

    /// Whether the sender is the node that it claims to be, and not this one.
    fn authenticate(&mut self, origin: &Origin, message: &Message<'_>) -> bool {
        let (header, sender) = (&message.header, &message.header.sender);
        if self.own.credentials.is_on() && origin.peer.is_none() {
            self.out.counters.rejected_identity += 1;
            return false;
        }
        if let Some(verified) = origin.peer.as_ref().filter(|peer| ***peer != *sender.node_id) {
            self.out.counters.rejected_identity += 1;
            let claimed = NodeId::from(&*sender.node_id);
            let verified = verified.clone();
            self.out.notify(Notice::IdentityMismatch { claimed, verified });
            return false;
        }
        if origin.peer.is_some() && !self.own.credentials.is_on() {
            self.out.counters.messages_without_notary += 1;
            if self.out.counters.messages_without_notary == 1 {
                self.out.notify(Notice::NoNotary);
            }
        }
        let own_name = *sender.node_id == *self.config.node_id;
        if own_name && sender.incarnation == self.own.identity.incarnation {
            // This node's own message came back, probably through a seed address that leads here.
            self.out.counters.rejected_own += 1;
            if matches!(&message.content, Content::Gossip(it) if it.wants > 0 && !it.is_reply)
                && let Some(request) = self.exchanges.get(header.nonce)
                && request.target.last_path.is_none()
            {
                self.own.addresses.learn_loop(&request.target.addrs, self.now);
            }
            return false;
        }
        true
    }

    /// Determines the kind of a message, and whether to accept it.
    fn admit_message<'m>(
        &mut self,
        origin: &'m Origin,
        header: &'m Header<'m>,
        gossip: &'m Gossip<'m>,
        Encoding { len, version, annex }: Encoding<'m>,
    ) -> Option<Context<'m>> {
        let has_token = self.own.tokens.is_valid(origin, header.echo, self.now);
        let pull = self.reader.expects(&header.sender.node_id, header.echo);
        let kind = match (gossip.is_reply, pull) {
            (true, Some(pull)) => GossipKind::Pulled { is_trial: pull.is_trial },
            (true, None) => GossipKind::Reply,
            (false, _) if gossip.wants == 0 => GossipKind::Push,
            (false, _) => GossipKind::Request,
        };
        let in_exchange = gossip.is_reply || has_token;
        let proven = in_exchange || origin.peer.is_some();
        let context =
            Context { origin, header, gossip, len, version, annex, kind, proven, in_exchange };
        let admitted = match kind {
            GossipKind::Reply => self.admit_reply(&context),
            GossipKind::Pulled { .. } => !self.record_sender(header, true).is_rejected(),
            GossipKind::Request => self.admit_request(&context),
            GossipKind::Push => self.admit_push(&context),
        };
        admitted.then_some(context)
    }

    fn admit_request(&mut self, context: &Context<'_>) -> bool {
        let Context { origin, header, .. } = *context;
        let recognition = self.record_sender(header, context.proven);
        let rejection = match recognition {
            Recognition::FromTheFuture => Some(Rejection::GenerationFromTheFuture),
            Recognition::New
                if !header.observer && !self.view().may_join(&header.sender.node_id) =>
            {
                self.out.counters.rejected_nodes += 1;
                Some(Rejection::TooManyNodes)
            }
            _ => None,
        };
        if let Some(reason) = rejection {
            let node_id = NodeId::from(&*header.sender.node_id);
            self.out.notify(Notice::NodeRejected { node_id, reason });
            self.send_back(origin, header, Content::Rejected { reason });
            return false;
        }
        // An observer gets a full reply, because it must keep seeing the other nodes.
        if recognition.is_rejected() && !header.observer {
            // A rejected sender learns the reason, and is never ignored silently (rule L4).
            let reply = Gossip { is_reply: true, ..Gossip::default() };
            self.send_back(origin, header, Content::Gossip(reply));
            return false;
        }
        if context.proven {
            self.remember_path(origin, header, None);
        }
        true
    }

    fn admit_reply(&mut self, context: &Context<'_>) -> bool {
        let Context { origin, header, gossip, .. } = *context;
        let nonce = header.echo;
        let Some(pending) = self.exchanges.get(nonce) else {
            self.out.counters.rejected_unsolicited += 1;
            return false;
        };
        // It must come from the request's recipient, if that is known, and all parts from the same
        // node.
        let recipient = pending.target.node_id.as_ref();
        let responder = pending.responder.as_ref().map(|peer| &peer.node_id);
        if [recipient, responder].into_iter().flatten().any(|id| **id != *header.sender.node_id) {
            self.out.counters.rejected_unsolicited += 1;
            return false;
        }
        let is_first_part = responder.is_none();
        // The first part of a train takes longer than a round trip.
        let (started, is_train) = (pending.reply.started, pending.paced_peer().is_some());
        // A request to a node, instead of an address, may have gone elsewhere.
        let sent_to = match (&pending.target.node_id, &*pending.target.addrs) {
            (None, [addr]) => Some(*addr),
            _ => None,
        };
        self.liveness.health.replied(started);
        // Where the reply seems to come from does not count: a peer can choose that.
        if let Some(addr) = sent_to {
            self.seeds.record_reply(addr, &header.sender.node_id);
            self.contacts.record_reply(addr, &header.sender.node_id, self.now);
        }
        let recognition = self.record_sender(header, true);
        if recognition == Recognition::FromTheFuture {
            // If this node's clock is behind, no peer ever learns of it and sends a request.
            let node_id = NodeId::from(&*header.sender.node_id);
            let reason = Rejection::GenerationFromTheFuture;
            self.out.notify(Notice::NodeRejected { node_id, reason });
        }
        if recognition.is_rejected() {
            self.exchanges.finish(nonce, self.now);
            // A responder that sends no requests of its own, such as a seed, would otherwise never
            // learn why it is rejected (rule L4).
            if self.view().report_on(&header.sender).is_some() {
                self.send_back(origin, header, Content::Gossip(Gossip::default()));
            }
            return false;
        }
        if self.seeds.is_seed(&header.sender.node_id)
            && let Some(catch_up) = &mut self.seeds.catch_up
        {
            catch_up.record_seed(&header.sender.node_id, self.now);
        }
        if is_first_part {
            if !is_train && let Some(member) = self.members.get_mut(&header.sender.node_id) {
                let elapsed = self.now.since(started);
                member.contact.round_trip = Some(smoothed(member.contact.round_trip, elapsed));
            }
            if let Some(addr) = header.your_addr {
                self.record_own_address(&header.sender.node_id, origin.path.remote, addr);
            }
        }
        if gossip.have.as_ref().is_some_and(|have| have.scope == Scope::UnknownSet) {
            self.repeat_with_hashes(nonce, header.nonce);
            return false;
        }
        true
    }

    fn admit_push(&mut self, context: &Context<'_>) -> bool {
        let Context { origin, header, in_exchange, .. } = *context;
        let recognition = self.record_sender(header, context.proven);
        if in_exchange && !recognition.is_rejected() {
            self.remember_path(origin, header, Some(header.nonce));
            return true;
        }
        // Only from members that are alive or have just left: a push may arrive after the leave.
        let may_push = |it: &Member| it.is_live() || it.status == NodeStatus::Left;
        let member = self.members.get(&header.sender.node_id);
        let admitted = recognition == Recognition::Member && member.is_some_and(may_push);
        if !admitted {
            if let Some(report) = header.about_you.as_ref().filter(|_| in_exchange) {
                self.handle_self_report(report, Some(&*header.sender.node_id));
            }
            self.out.counters.rejected_pushes += 1;
        }
        admitted
    }

    /// Returns the members that a message is about, and whether there is a conflict about this
    /// node's own id. `None` if the rest of the message cannot be used.
    fn read_scope(&mut self, context: &Context<'_>) -> Option<(Option<Layout>, bool)> {
        let Context { header, gossip, proven, .. } = *context;
        // First handle what concerns this node itself.
        let report = header.about_you.as_ref().filter(|_| proven);
        let peer = &*header.sender.node_id;
        let conflict = report.is_some_and(|report| self.handle_self_report(report, Some(peer)));
        // Only a source with wire version 1 replies to a pull with a digest, which is of no use.
        let Some(have) = gossip.have.as_ref().filter(|_| !context.is_pulled()) else {
            return Some((None, conflict));
        };
        if context.kind == GossipKind::Reply {
            let Scope::AsRequested { count, same_set } = have.scope else {
                self.out.counters.rejected_malformed += 1;
                return None;
            };
            // Without it, this is a duplicate that was already handled.
            let layout = self.exchanges.take_layout(header.echo)?;
            if usize::try_from(count) != Ok(layout.len()) {
                self.out.counters.rejected_malformed += 1;
                return None;
            }
            if layout.is_run() {
                self.members.sets_agree = same_set;
            }
            return Some((Some(layout), conflict));
        }
        if matches!(have.scope, Scope::AsRequested { .. } | Scope::UnknownSet) {
            self.out.counters.rejected_malformed += 1;
            return None;
        }
        let set = self.member_set();
        let layout = self.view().layout_of(set, header, have);
        if layout.is_none() && context.kind == GossipKind::Request {
            self.send_back(context.origin, header, unknown_set());
        }
        layout.map(|layout| (Some(layout), conflict))
    }

    /// Remembers the path, the token and the wire versions of a peer that has proved its address.
    pub(super) fn remember_path(
        &mut self,
        origin: &Origin,
        header: &Header<'_>,
        token: Option<u64>,
    ) {
        self.out.incompatible.forget(&origin.path.remote);
        let Some(member) = self.members.get_mut(&header.sender.node_id) else { return };
        if member.incarnation == header.sender.incarnation {
            member.contact.versions = Some(header.versions);
            member.contact.interval = Some(header.gossip_interval);
            self.liveness.update_interval(member);
            member.contact.reach.record_heard(self.now);
            member.contact.set_path(origin.path, self.now);
            member.contact.token = token.unwrap_or(member.contact.token);
        }
    }

    /// Fills in the sender of a message that contains only its place in a member set (rule P10).
    /// False if this node cannot tell who that is.
    pub(super) fn name_sender(&mut self, origin: &Origin, message: &mut Message<'_>) -> bool {
        let header = &mut message.header;
        let Some(place) = header.sender.place.take() else { return true };
        let requested = match &message.content {
            Content::Gossip(Gossip { is_reply: false, have: Some(have), .. }) => Some(&have.scope),
            _ => None,
        };
        let set = if let Some(scope) = requested {
            let set = self.member_set();
            let ours = self.members.hash().fingerprint(set.hash(), header.nonce);
            if !matches!(scope, Scope::Set { fingerprint, .. } if *fingerprint == ours) {
                self.send_back(origin, header, unknown_set());
                return false;
            }
            set
        } else {
            let Some(pending) = self.exchanges.get(header.echo) else {
                self.out.counters.rejected_unsolicited += 1;
                return false;
            };
            // Without it, this is a duplicate that was already handled.
            let Some(layout) = &pending.layout else { return false };
            Arc::clone(layout.set())
        };
        let Some(it) = usize::try_from(place).ok().and_then(|place| set.get(place)) else {
            self.out.counters.rejected_malformed += 1;
            return false;
        };
        header.sender.node_id = Cow::Owned(it.node_id.as_str().to_owned());
        header.sender.incarnation = it.incarnation;
        true
    }
}

/// The reply to a request about a member set that this node does not have.
fn unknown_set() -> Content<'static> {
    let have = Some(Digest { scope: Scope::UnknownSet, ..Digest::default() });
    Content::Gossip(Gossip { is_reply: true, have, ..Gossip::default() })
}
