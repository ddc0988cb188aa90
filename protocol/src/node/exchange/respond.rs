//! Responds to a received message: replies to a request, and after a reply sends and requests what
//! is still missing on either side.

use crate::digest::{Digest, Heartbeats, Layout, LogState, Scope, SetMember, Versions};
use crate::log::Progress;
use crate::message::{Content, Header, Message, Token, Window};
use crate::node::exchange::requests::RequestedLog;
use crate::node::exchange::send::{Outgoing, Role};
use crate::node::exchange::{Purpose, RequestOptions};
use crate::node::receive::{Context, Dropped, Findings};
use crate::node::replication::ledger::Account;
use crate::node::{Node, Origin, View};
use crate::transfers::LogToSend;
use crate::wire::{EncodeOptions, size};

/// An unproved address receives at most this many times the bytes that it has sent.
pub(in crate::node) const REFLECTION_FACTOR: usize = 3;

impl View<'_> {
    /// Finds the logs of which a responder has more than this node: those that the reply has shown,
    /// and its own if it has written since, unless more parts of the reply follow.
    fn missing_after_reply(
        self,
        context: &Context<'_>,
        layout: &Layout,
        lacking: Vec<LogState>,
    ) -> Vec<RequestedLog> {
        let Context { header, gossip, .. } = *context;
        let (set, hash) = (layout.set(), self.members.hash());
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
    /// Responds to a message with a single one, including what this node knows about the sender's
    /// own id.
    pub(in crate::node) fn send_back(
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

    /// Replies to a request with the differences, and with what the requester lacks.
    pub(in crate::node) fn reply(
        &mut self,
        context: &Context<'_>,
        layout: Option<Layout>,
        heartbeats: Heartbeats,
        window: Window,
        conflict: bool,
    ) {
        let Context { origin, header, gossip, len, proven, .. } = *context;
        let limit = if proven { None } else { Some(REFLECTION_FACTOR * len) };
        let peer = &*header.sender.node_id;
        let report = self.view().report_on(&header.sender);
        let mut reply_header = self.view().reply_header(origin, header.nonce, report);
        let (mut logs, mut have, mut cut) = (Vec::new(), None, false);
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
            cut = shorten_to_fit(&mut digest, room, self.rounds.rotation);
            have = Some(digest);
        }
        if cut && limit.is_some() {
            // If there was no room for the digest, there is none for deltas.
            logs.clear();
        }
        cut |= self.hold_back_stale_members(&mut logs);
        let role = Role::Reply(Some(Window::new(self.exchanges.gossip_window())));
        let version = self.view().version_towards(header.versions);
        let mut reply = Outgoing::new(role, reply_header, version, logs, self.granted(window));
        let offers = reply.offers && context.pulls();
        if offers && window.is_closed() {
            cut |= !reply.logs.is_empty();
            reply.logs.clear();
        }
        let outgoing = Outgoing { offers, have, is_cut: cut, limit, ..reply };
        let encoded = self.encode(peer, outgoing);
        self.send(&header.sender.node_id, &self.view().reply_to(origin), encoded);
    }

    /// Removes the logs from which a peer would first learn of a live member, and take it for dead.
    /// They follow with its next heartbeat, or after its timeout (rule D6). True if there were any.
    fn hold_back_stale_members(&self, logs: &mut Vec<LogToSend<'_>>) -> bool {
        let count = logs.len();
        let is_stale = |member| self.liveness.is_stale_after_pause(member, self.now);
        logs.retain(|log| {
            log.peer.version > 0 || !self.members.get(log.node_id).is_some_and(is_stale)
        });
        logs.len() < count
    }

    /// After a reply: sends what the responder lacks within its `window`, and requests what this
    /// node lacks. True if there was any of either.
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
        self.record_listed_states(header, &layout, theirs);
        let version = self.view().version_towards(header.versions);
        let comparison = self.view().compare_logs(&layout, theirs, header, conflict);
        let mut logs = comparison.to_send;
        self.hold_back_stale_members(&mut logs);
        let mut lacking = comparison.ours;
        lacking.retain(|ours| {
            let listed = &theirs.versions.listed;
            let index = listed.binary_search_by_key(&ours.position, |state| state.position);
            let theirs = index.ok().and_then(|index| listed.get(index));
            ours.progress.as_deref() != Some(&Progress::ELSEWHERE)
                && theirs.is_none_or(|theirs| theirs.version > ours.version)
        });
        let differ = !lacking.is_empty() || !logs.is_empty();
        if !logs.is_empty() {
            let own_header = self.view().reply_header(origin, header.nonce, None);
            let peer = &*header.sender.node_id;
            let follow_up =
                Outgoing::new(Role::Push, own_header, version, logs, self.granted(window));
            let offers = follow_up.offers && context.pulls();
            let encoded = self.encode(peer, Outgoing { offers, ..follow_up });
            self.send(peer, &self.view().reply_to(origin), encoded);
        }
        let mut requested = self.view().missing_after_reply(context, &layout, lacking);
        requested.retain(|log| {
            let place = log.place.and_then(|place| usize::try_from(place).ok());
            let owner = place.and_then(|place| layout.set().get(place));
            // Skip logs whose signature from this peer was wrong: they would come with the same one
            // again.
            let sender = &*header.sender.node_id;
            let is_blocked = |owner: &SetMember| {
                self.ledger.is_in_debt(
                    Account::Signatures { owner: &owner.node_id, peer: sender },
                    self.now,
                )
            };
            !owner.is_some_and(is_blocked)
        });
        // A peer may list versions that it does not send, or that this node does not accept yet. If
        // a request for logs brought nothing, the next round tries again, and not the next message.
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

    /// Records a part of a reply, and continues if there is more to fetch.
    pub(in crate::node) fn record_reply(
        &mut self,
        context: &Context<'_>,
        progressed: bool,
        differ: bool,
    ) {
        let Context { header, gossip, .. } = *context;
        let (sender, nonce) = (&*header.sender.node_id, header.echo);
        let Some(pending) = self.exchanges.get(nonce) else { return };
        // A peer that rejects this node replies without a digest, and such a reply says nothing of
        // what the peer has. Reading a digest takes the layout from the request.
        let has_digest = pending.layout.is_none();
        // The reply was cut short because the request had no token, or a closed window. The next
        // request lacks that limit, so it is worth sending even if this reply brought nothing.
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
            self.record_range(nonce, sender);
        }
        if gossip.part.last {
            // A joining node asks its seed first, and has to meet other sources too (rule T2).
            let seeks_sources = !self.has_caught_up() && !self.reader.owners().is_empty();
            // A seed that has just started too may have the same logs, but cannot vouch (rule P14).
            let seeks_voucher = gossip.part.more && self.catch_up.awaits_elder();
            let goes_on = differ || seeks_sources || seeks_voucher;
            if self.partners.record_reply(sender, goes_on, &mut self.rng) {
                self.open_next();
            }
        }
    }

    /// The responder has another member set. Repeats the request with hashes, which any node can
    /// read.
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

/// Shortens the lists of a reply to fit, starting at a different element each time. True if
/// something was omitted.
fn shorten_to_fit(digest: &mut Digest<'_>, room: usize, rotation: usize) -> bool {
    let mut left = room.saturating_sub(size::digest_base(digest));
    let mut cut = keep_fitting(&mut digest.heartbeats.listed, rotation, &mut left, size::heartbeat);
    cut |= keep_fitting(&mut digest.versions.listed, rotation, &mut left, size::log_state);
    cut
}

/// Keeps the elements of a list that fit, starting at `start` and wrapping around. True if some
/// were omitted.
fn keep_fitting<T>(
    list: &mut Vec<T>,
    start: usize,
    left: &mut usize,
    len: impl Fn(&T) -> usize,
) -> bool {
    let count = list.len();
    if list.iter().map(&len).sum::<usize>() <= *left {
        *left -= list.iter().map(&len).sum::<usize>();
        return false;
    }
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
