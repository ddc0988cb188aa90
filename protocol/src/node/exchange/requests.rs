//! Creates, sends and retries requests (rules P1, P3 and P4).
//!
//! A request carries a *digest* of what this node holds, either for a range of node ids or for
//! specific logs, and the peer replies with what is missing. Its *window* limits the size of that
//! reply. If the peer has more, this node sends a *continuation* for the rest.

use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};

use crate::digest::{Digest, Layout, LogState, MemberSet};
use crate::message::{Content, Gossip, Header, Message, Token, Window};
use crate::node::exchange::draft::DigestDraft;
use crate::node::exchange::{Next, Pending, Purpose, RequestOptions};
use crate::node::timers::Timer;
use crate::node::{Node, Target, View};
use crate::path::ValidatedPeer;
use crate::tuning::{Intervals, MIN_WINDOW};
use crate::wire::{EncodeOptions, size};

/// The minimum time between two requests that only measure the round-trip time to a member.
const MEASUREMENT_COOLDOWN: Intervals = Intervals(2);

/// An encoded request.
struct Request {
    /// The reply echoes it.
    nonce: u64,
    /// The range of node ids that the request covers.
    start: String,
    end: Option<String>,
    /// The members that the request is about.
    layout: Layout,
    bytes: Vec<u8>,
}

/// What [`Node::request_logs`] has sent.
pub(in crate::node) struct SentRequests {
    /// The total size of the requests.
    pub(in crate::node) bytes: usize,
    /// The number of logs that fitted into the size limit.
    pub(in crate::node) logs: usize,
}

/// A log to request. Its owner may be unknown.
#[derive(Clone, Debug)]
pub(in crate::node) struct RequestedLog {
    /// Short hash of the owner, mixed with the nonce of the message that led to this request.
    pub(in crate::node) hash: u32,
    /// The owner's place in the member set; `None` if only the hash is known.
    pub(in crate::node) place: Option<u32>,
    /// What this node holds of the log.
    pub(in crate::node) log: LogState,
}

impl RequestedLog {
    /// Builds the digest that requests these logs, and the layout for reading the reply.
    ///
    /// `nonce` must be the one with which their hashes were salted.
    pub(in crate::node) fn digest(
        logs: &[RequestedLog],
        set: &Arc<MemberSet>,
        nonce: u64,
    ) -> (Digest<'static>, Layout) {
        let listed =
            (0..).zip(logs).map(|(position, log)| LogState { position, ..log.log.clone() });
        let hashes = logs.iter().map(|log| log.hash).collect();
        let layout = Layout::list(Arc::clone(set), logs.iter().map(|log| log.place).collect());
        (Digest::of_logs(nonce, hashes, listed.collect()), layout)
    }
}

impl View<'_> {
    /// Describes a member's log for a request, with a hash that is salted with `nonce`.
    pub(in crate::node) fn requested_log(
        self,
        set: &MemberSet,
        node_id: &str,
        nonce: u64,
    ) -> Option<RequestedLog> {
        let member = self.members.get(node_id)?;
        let hash = self.members.hash().short(member.hash(), nonce);
        let place = set.place_of(node_id).and_then(|place| u32::try_from(place).ok());
        Some(RequestedLog { hash, place, log: member.log_state(0) })
    }

    /// Encodes the requests for a range of members, each within the preferred message size.
    ///
    /// The version of the `peer`'s own log is listed, so that it can reply with its newer writes.
    fn encode_range_requests(
        self,
        set: &Arc<MemberSet>,
        start: &str,
        end: Option<&str>,
        peer: Option<&str>,
        options: RequestOptions,
        rng: &mut impl RngExt,
    ) -> Vec<Request> {
        let by_hashes = options.by_hashes;
        let mut header = self.header(0, options.token.echo());
        if !by_hashes && !self.own.is_observer() {
            // The peer has the same member set, so a place is enough to identify the sender.
            let own = set.place_of(&self.config.node_id);
            header.sender.place = own.and_then(|place| u32::try_from(place).ok());
        }

        let drafts = self.draft_digests(set, start, end, peer, &header, by_hashes);
        let options = options.shared_by(drafts.len());
        let next_starts = drafts.iter().skip(1).map(|next| Some(next.start));
        let ends: Vec<Option<&str>> = next_starts.chain([end]).collect();

        let encode = |(draft, end): (DigestDraft<'_>, Option<&str>)| {
            let nonce = rng.random();
            let start = draft.start;
            let places = draft.places();
            let scope = self.digest_scope(set, places.clone(), by_hashes, nonce, start, end);
            let have = self.finish_digest(draft, scope, nonce);
            let layout = Layout::run(Arc::clone(set), places, None);
            Request {
                nonce,
                start: start.to_owned(),
                end: end.map(str::to_owned),
                layout,
                bytes: encode_request(&header, nonce, have, options),
            }
        };
        drafts.into_iter().zip(ends).map(encode).collect()
    }

    /// Encodes requests for specific logs, of at most `limit` bytes in total.
    ///
    /// `nonce` is the salt of the logs' hashes. Each request gets a nonce of its own.
    fn encode_log_requests(
        self,
        set: &Arc<MemberSet>,
        nonce: u64,
        logs: &[RequestedLog],
        options: RequestOptions,
        limit: usize,
        rng: &mut impl RngExt,
    ) -> Vec<Request> {
        let header = self.header(0, options.token.echo());
        let groups = self.group_logs(logs, &header, limit);
        let options = options.shared_by(groups.len());

        let encode = |group: &[RequestedLog]| {
            let (have, layout) = RequestedLog::digest(group, set, nonce);
            let nonce = rng.random();
            let bytes = encode_request(&header, nonce, have, options);
            Request { nonce, start: String::new(), end: None, layout, bytes }
        };
        groups.into_iter().map(encode).collect()
    }

    /// Groups logs so that each group fits into a request with this header, and all requests
    /// together take at most `limit` bytes. What does not fit is left out.
    fn group_logs<'l>(
        self,
        logs: &'l [RequestedLog],
        header: &Header<'_>,
        limit: usize,
    ) -> Vec<&'l [RequestedLog]> {
        let overhead = size::message_overhead(header) + size::digest_base(&Digest::default());
        let len_of = |requested: &RequestedLog| size::hashed_log_state(&requested.log);

        let mut groups = Vec::new();
        let mut rest = logs;
        let mut left = limit;
        while !rest.is_empty() {
            let room = self.link.preferred_message_len.min(left);
            let mut len = overhead;
            let mut count = 0;
            for log_len in rest.iter().map(len_of) {
                if len + log_len > room {
                    break;
                }
                len += log_len;
                count += 1;
            }
            if count == 0 {
                break;
            }

            let (group, others) = rest.split_at(count);
            left = left.saturating_sub(len);
            groups.push(group);
            rest = others;
        }
        groups
    }
}

/// Encodes a request with this nonce, and otherwise with the fields of `header`.
fn encode_request(
    header: &Header<'_>,
    nonce: u64,
    have: Digest<'_>,
    options: RequestOptions,
) -> Vec<u8> {
    let gossip = Gossip::request(Some(have), Vec::new(), options.window);
    let header = Header { nonce, ..header.clone() };
    let annex = gossip.announcement(options.keeps_up);
    Message { header, content: Content::Gossip(gossip) }
        .encode_with_annex(annex, &EncodeOptions::in_version(options.version))
}

impl Node {
    /// Returns the sorted set of this node and all gossiped members (rule P10).
    pub(in crate::node) fn member_set(&mut self) -> Arc<MemberSet> {
        self.members.set(&self.config.node_id, self.own.identity.incarnation)
    }

    /// Returns the options of a request to a peer that has sent this token.
    pub(in crate::node) fn request_options(
        &self,
        peer: Option<&str>,
        token: Token,
    ) -> RequestOptions {
        let window = Window::new(self.exchanges.gossip_window());
        RequestOptions {
            version: self.view().version_for(peer),
            is_renegotiated: false,
            by_hashes: !self.members.sets_agree,
            keeps_up: self.keeps_up(),
            token,
            window,
        }
    }

    /// Returns the options of a continuation, whose window adapts to the peer's link.
    fn train_options(&mut self, peer: &ValidatedPeer) -> RequestOptions {
        let round_trip = self.members.measured_round_trip(&peer.node_id);
        let window = Window::new(self.exchanges.train_window(&peer.node_id, round_trip, self.now));
        let version = self.view().version_towards(peer.versions);
        RequestOptions { window, version, ..self.request_options(None, peer.token) }
    }

    /// Starts an exchange that covers all members.
    pub(in crate::node) fn gossip_with(&mut self, target: Target, purpose: Purpose) {
        let options =
            self.request_options(target.node_id.as_deref(), self.view().token_of(&target));

        let window = if self.exchanges.awaits(&target)
            && !self.join.seeds.are_requests_lost(&target, self.join_inputs())
        {
            // The reply to the previous request is outstanding, and may carry the same logs.
            Window::CLOSED
        } else if !self.join.catch_up.has_joined() {
            // A joining node is missing a lot, and every peer would send the same logs. Leave them
            // to continuations, which only go to a few peers.
            Window::new(options.window.bytes().min(MIN_WINDOW))
        } else {
            options.window
        };
        self.open_exchange(target, purpose, "", None, RequestOptions { window, ..options });
    }

    /// Starts an exchange for a range of members, with as many requests as its digest needs.
    fn open_exchange(
        &mut self,
        target: Target,
        purpose: Purpose,
        start: &str,
        end: Option<&str>,
        options: RequestOptions,
    ) {
        let set = self.member_set();
        let mut rng = self.rng.fork();
        let peer = target.node_id.as_deref();
        let requests = self.view().encode_range_requests(&set, start, end, peer, options, &mut rng);
        self.request(&target, purpose, options, requests);
    }

    /// Sends a new request for the same range. A request for specific logs becomes one for all.
    pub(in crate::node) fn repeat(&mut self, request: Pending, options: RequestOptions) {
        let Pending { target, purpose, start, end, .. } = request;
        self.open_exchange(target, purpose, &start, end.as_deref(), options);
    }

    /// Requests specific logs, whose hashes are salted with `nonce`, in at most `limit` bytes.
    pub(in crate::node) fn request_logs(
        &mut self,
        target: &Target,
        set: &Arc<MemberSet>,
        nonce: u64,
        logs: &[RequestedLog],
        options: RequestOptions,
        limit: usize,
    ) -> SentRequests {
        let options = RequestOptions { by_hashes: true, ..options };
        let mut rng = self.rng.fork();
        let requests = self.view().encode_log_requests(set, nonce, logs, options, limit, &mut rng);

        let sent = SentRequests {
            bytes: requests.iter().map(|request| request.bytes.len()).sum(),
            logs: requests.iter().map(|request| request.layout.len()).sum(),
        };
        self.request(target, Purpose::Logs, options, requests);
        sent
    }

    /// Requests a member's own log from it, which is the smallest request that gets a reply.
    pub(in crate::node) fn request_own_log(&mut self, node_id: &str, target: &Target) {
        let set = self.member_set();
        let nonce = self.rng.random();
        if let Some(log) = self.view().requested_log(&set, node_id, nonce) {
            let options = self.request_options(Some(node_id), self.view().token_of(target));
            self.request_logs(target, &set, nonce, &[log], options, usize::MAX);
        }
    }

    /// Measures the round trip to a member, unless a recent request does that.
    pub(in crate::node) fn measure(&mut self, node_id: &str) {
        let interval = self.config.gossip_interval;
        let is_due = self.members.get(node_id).is_some_and(|member| {
            let reach = &member.contact.reach;
            reach.asked_at() <= self.now - MEASUREMENT_COOLDOWN.of(interval)
                && !reach.is_resting(interval, self.now)
        });

        if is_due && let Some(target) = self.view().target(node_id) {
            self.request_own_log(node_id, &target);
        }
    }

    /// Sends requests that share one window, and stores them until their replies arrive.
    fn request(
        &mut self,
        target: &Target,
        purpose: Purpose,
        options: RequestOptions,
        requests: Vec<Request>,
    ) {
        let options = options.shared_by(requests.len());
        let round_trip =
            target.node_id.as_deref().and_then(|peer| self.members.measured_round_trip(peer));
        if let Some(peer) = &target.node_id {
            self.record_request(peer);
        }

        for Request { nonce, start, end, layout, bytes } in requests {
            let mut pending =
                Pending::new(target.clone(), purpose, options, start, end, layout, self.now);
            pending.round_trip = round_trip;
            pending.own_version = self.announced_version();
            self.exchanges.open(nonce, pending);
            self.watch_exchange(nonce);
            self.transmit(target.node_id.as_deref(), target.clone(), bytes);
        }
    }

    /// Records that a member was sent a request, to track whether it is responsive (rule P7).
    pub(in crate::node) fn record_request(&mut self, peer: &str) {
        let Some(member) = self.members.get_mut(peer) else { return };
        let round_trip = self.exchanges.round_trip_to(member.contact.round_trip.smoothed());
        // Four round trips leave room for a handshake before the exchange.
        let timeout = self.config.gossip_interval / 2 + round_trip * 4;
        member.contact.reach.record_request(timeout, self.now);
    }

    /// Returns the measured round-trip time to a peer, or else the average over all peers.
    pub(in crate::node) fn expected_round_trip(&self, peer: &str) -> Duration {
        self.exchanges.round_trip_to(self.members.measured_round_trip(peer))
    }

    /// Sends a continuation for this range, unless too many are outstanding.
    pub(in crate::node) fn request_more(
        &mut self,
        peer: &ValidatedPeer,
        start: &str,
        end: Option<&str>,
    ) {
        if self.exchanges.admit_continuation(&peer.node_id, start) {
            self.out.counters.pulls += 1;
            let target = self.view().target_of(peer);
            let options = self.train_options(peer);
            self.open_exchange(target, Purpose::More { attempt: 0 }, start, end, options);
        }
    }

    /// Sets the timer for this request.
    pub(in crate::node) fn watch_exchange(&mut self, nonce: u64) {
        self.timers.lower(Timer::Exchange, self.exchanges.due_of(nonce));
    }

    /// Handles timeouts: continues incomplete replies, and retries lost requests.
    pub(in crate::node) fn continue_exchanges(&mut self) {
        for (nonce, next) in self.exchanges.take_due(self.now) {
            self.continue_exchange(nonce, next);
        }
        self.timers.lower(Timer::Exchange, self.exchanges.next_due());
    }

    /// Sends the continuation or retry that follows an ended request, if any.
    pub(in crate::node) fn continue_exchange(&mut self, nonce: u64, next: Next) {
        if next == Next::Nothing {
            return;
        }

        let Some(mut request) = self.exchanges.get(nonce).cloned() else { return };
        match (next, &request.responder, &mut request.purpose) {
            (Next::Continue, Some(peer), _) => {
                self.request_more(peer, &request.start, request.end.as_deref());
            }
            (Next::Repeat, _, Purpose::More { attempt } | Purpose::Urgent { attempt })
                if !self.liveness.lag.is_overloaded() =>
            {
                *attempt += 1;
                let RequestOptions { token, window, .. } = request.options;
                let options = self.request_options(request.target.node_id.as_deref(), token);
                // Halve the window, because the first reply may still arrive.
                self.repeat(request, RequestOptions { window: window.share(2), ..options });
            }
            _ => {}
        }
    }
}
