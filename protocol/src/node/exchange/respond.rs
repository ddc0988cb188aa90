//! Responds to requests and replies (rules P1, P3 and P6).
//!
//! A request carries a *digest* of what its sender holds, and a [`Layout`] maps the positions in
//! that digest to members. The *reply* contains the differences, and the log entries that fit in
//! the request's *window*. After a reply, this node sends a *follow-up* with what the responder is
//! missing, and requests what it is still missing itself.

use crate::digest::{Digest, Heartbeats, Layout, LogState, Scope, Versions};
use crate::log::Progress;
use crate::message::{Content, Header, Message, Token, Window};
use crate::node::exchange::requests::RequestedLog;
use crate::node::exchange::send::{GossipPlan, Role};
use crate::node::exchange::{Purpose, RequestOptions};
use crate::node::receive::{Context, Dropped, Findings};
use crate::node::replication::ledger::Account;
use crate::node::{Node, Origin, View};
use crate::transfers::LogToSend;
use crate::wire::{EncodeOptions, size};

/// The amplification limit: an unvalidated address gets at most this many times what it has sent.
pub(in crate::node) const REFLECTION_FACTOR: usize = 3;

impl View<'_> {
    /// Returns the logs to request after a reply.
    ///
    /// These are the `lacking` ones, and the responder's own if it is ahead and sends nothing more.
    fn missing_after_reply(
        self,
        context: &Context<'_>,
        layout: &Layout,
        lacking: Vec<LogState>,
    ) -> Vec<RequestedLog> {
        let Context { header, gossip, .. } = *context;
        let set = layout.set();
        let hash = self.members.hash();
        let mut requested: Vec<RequestedLog> = lacking
            .into_iter()
            .filter_map(|log| {
                let place = layout.place(log.position)?;
                let hash = hash.short(set.get(place)?.hash, header.nonce);
                Some(RequestedLog { hash, place: u32::try_from(place).ok(), log })
            })
            .collect();

        let sender = &header.sender;
        let is_over = gossip.part.last && !gossip.part.more;
        let is_behind = self.members.get(&sender.node_id).is_some_and(|member| {
            member.incarnation == sender.incarnation
                && member.version() < sender.version
                && !member.has_source()
        });

        if is_over
            && is_behind
            && let Some(log) = self.requested_log(set, &sender.node_id, header.nonce)
            && log.place.is_some()
            && requested.iter().all(|other| other.place != log.place)
        {
            requested.push(log);
        }
        requested
    }
}

impl Node {
    /// Responds with a single message, which includes any report about the sender's id (rule L4).
    pub(in crate::node) fn respond_once(
        &mut self,
        origin: &Origin,
        header: &Header<'_>,
        content: Content<'_>,
    ) {
        let options = EncodeOptions::in_version(self.view().version_towards(header.versions));
        let report = self.view().report_on(&header.sender);
        let reply_header = self.view().reply_header(origin, header.nonce, report);
        let bytes = Message { header: reply_header, content }.encode_with(&options);
        self.transmit(Some(&header.sender.node_id), self.view().reply_to(origin), bytes);
    }

    /// Replies to a request with the differences, and with the entries that the peer is missing.
    ///
    /// `heartbeats` are those that are newer here. With a `conflict` about this node's id, its own
    /// log is withheld (rule C4).
    pub(in crate::node) fn reply(
        &mut self,
        context: &Context<'_>,
        layout: Option<Layout>,
        heartbeats: Heartbeats,
        window: Window,
        conflict: bool,
    ) {
        let Context { origin, header, gossip, len, is_validated, .. } = *context;
        let limit = if is_validated { None } else { Some(REFLECTION_FACTOR * len) };
        let peer = &*header.sender.node_id;
        let report = self.view().report_on(&header.sender);
        let mut reply_header = self.view().reply_header(origin, header.nonce, report);

        let mut logs = Vec::new();
        let mut have = None;
        let mut is_truncated = false;
        if let (Some(layout), Some(theirs)) = (&layout, &gossip.have) {
            reply_header.sender.place = self.view().own_place(theirs, layout.set());
            let comparison = self.view().compare_logs(layout, theirs, header, conflict);
            logs = comparison.to_send;

            let count = u32::try_from(layout.len()).unwrap_or(u32::MAX);
            let scope = Scope::AsRequested { count, same_set: layout.same_set };
            let versions = Versions { hashes: Vec::new(), listed: comparison.ours };
            let mut digest = Digest { scope, heartbeats, versions };

            let preferred = self.link.preferred_message_len;
            let room = limit.unwrap_or(usize::MAX).min(preferred);
            let room = room.saturating_sub(size::message_overhead(&reply_header));
            is_truncated = shorten_to_fit(&mut digest, room, self.rounds.rotation);
            have = Some(digest);
        }

        if is_truncated && limit.is_some() {
            // If there was no room for the digest, there is none for deltas.
            logs.clear();
        }
        is_truncated |= self.hold_back_stale_members(&mut logs);

        let role = Role::Reply(Some(Window::new(self.exchanges.gossip_window())));
        let version = self.view().version_towards(header.versions);
        let mut reply = GossipPlan::new(role, reply_header, version, logs, self.granted(window));
        if window.is_closed() {
            // A closed window admits no deltas, not even offers.
            is_truncated |= !reply.logs.is_empty();
            reply.logs.clear();
        }

        let plan = GossipPlan { have, is_truncated, limit, ..reply };
        let encoded = self.encode(peer, plan);
        self.send(&header.sender.node_id, &self.view().reply_to(origin), encoded);
    }

    /// Removes the logs of members that a peer would wrongly list as dead on discovering them.
    ///
    /// Their heartbeats are only old because this process was paused. Each log follows with the
    /// next heartbeat, or after the member's timeout (rule D6). Returns whether any was removed.
    fn hold_back_stale_members(&self, logs: &mut Vec<LogToSend<'_>>) -> bool {
        let count = logs.len();
        let is_stale = |member| self.liveness.is_stale_after_pause(member, self.now);
        logs.retain(|log| {
            log.peer.version > 0 || !self.members.get(log.node_id).is_some_and(is_stale)
        });
        logs.len() < count
    }

    /// Sends and requests what is still missing after a reply, and returns whether the logs differ.
    ///
    /// `window` is the number of bytes that the responder accepts.
    pub(in crate::node) fn follow_up(
        &mut self,
        context: &Context<'_>,
        layout: Option<Layout>,
        window: Window,
        findings: Findings,
    ) -> bool {
        let Findings { conflict, progressed } = findings;
        let Context { origin, header, gossip, .. } = *context;
        let (Some(layout), Some(theirs)) = (layout, &gossip.have) else { return false };
        let (join, inputs, _) = self.split_join();
        join.record_listed_states(header, &layout, theirs, inputs);

        let version = self.view().version_towards(header.versions);
        let comparison = self.view().compare_logs(&layout, theirs, header, conflict);
        let mut logs = comparison.to_send;
        self.hold_back_stale_members(&mut logs);
        let mut lacking = comparison.ours;
        lacking.retain(|ours| should_request(ours, &theirs.versions.listed));
        let differ = !lacking.is_empty() || !logs.is_empty();

        if !logs.is_empty() {
            let own_header = self.view().reply_header(origin, header.nonce, None);
            let peer = &*header.sender.node_id;
            let follow_up =
                GossipPlan::new(Role::Push, own_header, version, logs, self.granted(window));
            let encoded = self.encode(peer, follow_up);
            self.send(peer, &self.view().reply_to(origin), encoded);
        }

        let mut requested = self.view().missing_after_reply(context, &layout, lacking);
        requested
            .retain(|log| !self.has_sent_wrong_signature(&header.sender.node_id, log, &layout));

        // A peer may list versions that it does not send, or that this node does not accept yet. To
        // avoid a loop, a fruitless request for logs is only repeated in the next round.
        let request = self.exchanges.get(header.echo);
        let brought_nothing =
            request.is_some_and(|request| request.purpose == Purpose::Logs) && !progressed;
        if requested.is_empty() || brought_nothing {
            return differ;
        }

        let target = self.view().target_of(&context.peer());
        // The set may have changed since the request.
        let options = RequestOptions {
            version,
            ..self.request_options(target.node_id.as_deref(), context.token)
        };
        self.request_logs(&target, layout.set(), header.nonce, &requested, options, usize::MAX);
        true
    }

    /// Returns whether a peer recently sent this log with an invalid signature (rule K7).
    ///
    /// Requesting the log again would only yield the same signature.
    fn has_sent_wrong_signature(&self, peer: &str, log: &RequestedLog, layout: &Layout) -> bool {
        let place = log.place.and_then(|place| usize::try_from(place).ok());
        let Some(owner) = place.and_then(|place| layout.set().get(place)) else { return false };
        self.ledger.is_in_debt(Account::Signatures { owner: &owner.node_id, peer }, self.now)
    }

    /// Records a part of a reply, and continues the exchange or the round as needed.
    ///
    /// `progressed` means that the part contained new data, and `differ` that the logs still
    /// differ.
    pub(in crate::node) fn record_reply(
        &mut self,
        context: &Context<'_>,
        progressed: bool,
        differ: bool,
    ) {
        let Context { header, gossip, .. } = *context;
        let sender = &*header.sender.node_id;
        let nonce = header.echo;
        let Some(pending) = self.exchanges.get(nonce) else { return };

        // Reading a reply's digest takes the layout from the request. A peer that rejects this node
        // sends no digest, so its reply does not show what it holds.
        let has_digest = pending.layout.is_none();
        // The reply was truncated because the request had no token, or a closed window. The next
        // request has no such limit, so it is worth sending even if this reply was empty.
        let can_send_more = gossip.part.more
            && (pending.options.token == Token::NONE || pending.options.window.is_closed())
            && !matches!(pending.purpose, Purpose::More { .. } | Purpose::Leave);

        let peer = context.peer();
        let differ = differ || progressed;
        let progressed = progressed || can_send_more;
        let next = self.exchanges.record(nonce, peer, gossip.part, progressed, self.now);
        self.continue_exchange(nonce, next);
        self.watch_exchange(nonce);
        if has_digest {
            self.record_range(header);
        }

        if gossip.part.last {
            // A joining node contacts its seed first, but needs other sources too (rule T2).
            let seeks_sources =
                !self.join.catch_up.has_joined() && !self.reader.owners().is_empty();
            // A seed that has also just started may have the same logs, but cannot confirm that
            // they are complete (rule P14).
            let seeks_voucher = gossip.part.more && self.join.catch_up.awaits_elder();
            let continues_round = differ || seeks_sources || seeks_voucher;

            let has_ended_turn = self.partners.record_reply(sender, continues_round, &mut self.rng);
            if has_ended_turn {
                self.ask_next_partner();
            }
        }
    }

    /// Repeats a request with a hash of each member, because the peer has another set (rule P10).
    pub(in crate::node) fn repeat_with_hashes(
        &mut self,
        nonce: u64,
        token: Token,
    ) -> Result<(), Dropped> {
        let Some(pending) = self.exchanges.get_without_reply(nonce).cloned() else {
            // Otherwise the peer could have the same request repeated again and again.
            return Err(Dropped::Unsolicited);
        };
        self.exchanges.finish(nonce, self.now);
        if pending.options.by_hashes {
            return Err(Dropped::Malformed);
        }

        self.members.sets_agree = false;
        let options = self.request_options(pending.target.node_id.as_deref(), token);
        self.repeat(pending, options);
        Ok(())
    }
}

/// Returns whether to request a log that differs, given the versions that the peer has `listed`.
fn should_request(ours: &LogState, listed: &[LogState]) -> bool {
    let index = listed.binary_search_by_key(&ours.position, |state| state.position);
    let theirs = index.ok().and_then(|index| listed.get(index));

    let is_being_pulled = ours.progress.as_deref() == Some(&Progress::ELSEWHERE);
    !is_being_pulled && theirs.is_none_or(|theirs| theirs.version > ours.version)
}

/// Truncates a digest's lists to fit in `room` bytes, and returns whether anything was omitted.
///
/// `rotation` selects the first element to keep, so that none is omitted every time.
fn shorten_to_fit(digest: &mut Digest<'_>, room: usize, rotation: usize) -> bool {
    let mut left = room.saturating_sub(size::digest_base(digest));
    let mut cut = keep_fitting(&mut digest.heartbeats.listed, rotation, &mut left, size::heartbeat);
    cut |= keep_fitting(&mut digest.versions.listed, rotation, &mut left, size::log_state);
    cut
}

/// Keeps the elements that fit in `left` bytes, starting at `start` and wrapping around.
///
/// Subtracts their size from `left`, and returns whether any element was omitted.
fn keep_fitting<T>(
    list: &mut Vec<T>,
    start: usize,
    left: &mut usize,
    len: impl Fn(&T) -> usize,
) -> bool {
    let total: usize = list.iter().map(&len).sum();
    if total <= *left {
        *left -= total;
        return false;
    }

    let count = list.len();
    let mut kept = vec![false; count];
    for index in (0..count).map(|offset| (start + offset) % count) {
        let (Some(item), Some(kept)) = (list.get(index), kept.get_mut(index)) else { break };
        let Some(rest) = left.checked_sub(len(item)) else { break };
        *left = rest;
        *kept = true;
    }

    let mut kept = kept.into_iter();
    list.retain(|_| kept.next().unwrap_or(false));
    true
}
