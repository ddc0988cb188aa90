//! Connects the [pushes](crate::pushes) to the node: passes them events and timers, and sends what
//! they return.

use rand::{RngExt, SeedableRng};

use crate::digest::{Layout, LogState};
use crate::id::NodeId;
use crate::message::{Content, Message, Token};
use crate::node::exchange::requests::RequestedLog;
use crate::node::exchange::respond::REFLECTION_FACTOR;
use crate::node::exchange::{Purpose, RequestOptions};
use crate::node::receive::Context;
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::node::{Node, Target, View};
use crate::path::Peer;
use crate::pushes::{Inputs, MissingLog, PushAction, PushEvent, Pushes};
use crate::transfers::PendingLog;
use crate::tuning::LIST_FANOUT;
use crate::wire::Version;

impl Node {
    /// [`Node::split`], and what the pushes read.
    fn split_for_pushes(&mut self) -> (Inputs<'_>, View<'_>, Machines<'_>) {
        let push_at = self.timers.due(Timer::Push);
        let (view, machines) = self.split();
        let inputs = Inputs {
            config: view.config,
            link: view.link,
            members: view.members,
            incarnation: view.own.identity.incarnation,
            is_observer: view.own.is_observer(),
            has_room: view.has_room(),
            lag: machines.liveness.lag.lasting(),
            is_overloaded: machines.liveness.lag.is_overloaded(),
            push_at,
            now: view.now,
        };
        (inputs, view, machines)
    }

    /// Passes an event to the pushes, and sets their timers.
    pub(super) fn notify_pushes(&mut self, event: PushEvent<'_>) {
        let (inputs, _, Machines { pushes, .. }) = self.split_for_pushes();
        let wake = pushes.handle(event, inputs);
        self.timers.lower(Timer::Push, wake.push_at);
        self.timers.lower(Timer::List, wake.list_at);
    }

    /// Schedules a push of this node's own writes after this version, if there are any.
    pub(super) fn push_own(&mut self, since: u64) {
        if self.own.log.version() != since {
            self.notify_pushes(PushEvent::OwnWrite { since });
        }
    }

    /// The push timer has fired.
    pub(super) fn push(&mut self) {
        self.liveness.lag.record_timer(self.pushes.due(), self.now);
        let (inputs, _, Machines { pushes, .. }) = self.split_for_pushes();
        match pushes.take_due(inputs) {
            PushAction::Push(changes) => self.push_changes(&changes),
            PushAction::Exchange => self.exchange_changes(),
            PushAction::Nothing => {}
        }
    }

    fn push_changes(&mut self, changes: &[PendingLog]) {
        self.own.seal(&self.config);
        let targets = self.push_targets(self.config.push_fanout);
        let (has_targets, rotation) = (!targets.is_empty(), self.rounds.rotation);
        let (inputs, view, Machines { pushes, rng, .. }) = self.split_for_pushes();
        let Some(message) = pushes.push(changes, view, rotation, inputs, rng) else {
            return self.timers.lower(Timer::List, self.now);
        };
        let encoded = pushes.encode_within_budget(&message, targets, view.now);
        let list_at = Pushes::list_after_push(inputs);
        if encoded.is_empty() {
            self.out.counters.pushes_withheld += u64::from(has_targets);
            return;
        }
        self.transmit_pushes(encoded);
        self.out.counters.pushes += 1;
        self.timers.set(Timer::List, list_at);
    }

    fn exchange_changes(&mut self) {
        let Some((target, _)) = self.push_targets(1).pop() else { return };
        if !self.pushes.can_afford_exchange(self.now) {
            self.out.counters.pushes_withheld += 1;
            return;
        }
        let before = self.out.counters.bytes_sent;
        self.gossip_with(target, Purpose::Round);
        self.pushes.record_exchange(self.out.counters.bytes_sent - before, &self.config);
        self.out.counters.pushes += 1;
    }

    /// The list timer has fired.
    pub(super) fn push_list(&mut self) {
        let (inputs, view, Machines { pushes, rng, .. }) = self.split_for_pushes();
        let nonce = rng.random();
        let Some(list) = pushes.list(&view.header(nonce, 0), inputs, rng) else { return };
        let targets = self.push_targets(LIST_FANOUT);
        let (view, Machines { pushes, .. }) = self.split();
        let message = Message { header: view.header(nonce, 0), content: Content::Gossip(list) };
        let encoded = pushes.encode_within_budget(&message, targets, view.now);
        self.transmit_pushes(encoded);
    }

    fn transmit_pushes(&mut self, encoded: Vec<(Target, Vec<u8>)>) {
        for (target, bytes) in encoded {
            let peer = target.node_id.clone();
            self.transmit(peer.as_deref(), target, bytes);
        }
    }

    /// Up to `count` live peers, and the wire version for each. The order is random, so that it is
    /// not always the same peers that miss out when the budget is short.
    fn push_targets(&mut self, count: usize) -> Vec<(Target, Version)> {
        let mut rng = self.rng.fork();
        let (view, Machines { partners, .. }) = self.split();
        let drawn = partners.for_push(view, count, &mut rng);
        let target = |peer: &NodeId| Some((view.target(peer)?, view.version_for(Some(peer))));
        drawn.into_iter().filter_map(target).collect()
    }

    /// After a push has been applied: forwards what was new, and requests what is missing.
    pub(super) fn after_push(&mut self, context: &Context<'_>, layout: Option<&Layout>) {
        let Context { header, gossip, .. } = *context;
        self.notify_pushes(PushEvent::Received(&gossip.give));
        let (inputs, _, Machines { pushes, .. }) = self.split_for_pushes();
        let missing = pushes.logs_to_request(header, gossip, layout, inputs);
        if !missing.is_empty() {
            self.request_after_push(context, missing);
        }
    }

    /// Requests as many of the missing logs from the sender of a push as the budget allows.
    fn request_after_push(&mut self, context: &Context<'_>, mut missing: Vec<MissingLog>) {
        let Some(route) = self.view().route_to_sender(context) else { return };
        let (header, set) = (context.header, self.member_set());
        let view = self.view();
        let logs = missing.iter().filter_map(|log| match log {
            MissingLog::Known(owner) => view.requested_log(&set, owner, header.nonce),
            MissingLog::Unknown(hash) => {
                let log = LogState { position: 0, version: 0, progress: None };
                Some(RequestedLog { hash: *hash, place: None, log })
            }
        });
        let logs: Vec<RequestedLog> = logs.collect();
        let options = RequestOptions {
            version: view.version_towards(header.versions),
            ..self.request_options(route.target.node_id.as_deref(), route.token)
        };
        let limit = route.max_bytes.min(self.pushes.budget(self.now));
        let (len, count) =
            self.request_logs(&route.target, &set, header.nonce, &logs, options, limit);
        missing.truncate(count);
        let (inputs, _, Machines { pushes, .. }) = self.split_for_pushes();
        pushes.record_requests(missing, len, inputs);
    }
}

/// How to send a request to the sender of a push.
struct Route {
    target: Target,
    token: Token,
    max_bytes: usize,
}

impl View<'_> {
    /// If the sender has not proved any address, the request goes to the addresses that it
    /// announces. A different host may be there, so it gets no more bytes than a reply to this
    /// message could have.
    fn route_to_sender(self, context: &Context<'_>) -> Option<Route> {
        let sender = &*context.header.sender.node_id;
        let (node_id, member) = self.members.get_key_value(sender)?;
        let verified = context.origin.peer.as_ref().map(|_| context.origin.path);
        if let Some(path) = verified.or(member.contact.path) {
            let token = member.contact.token;
            let peer =
                Peer { node_id: node_id.clone(), path, token, versions: context.header.versions };
            return Some(Route { target: self.target_of(&peer), token, max_bytes: usize::MAX });
        }
        let target = self.target(sender)?;
        let token = self.token_of(&target);
        Some(Route { target, token, max_bytes: REFLECTION_FACTOR * context.len })
    }
}
