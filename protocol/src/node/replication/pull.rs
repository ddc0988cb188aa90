//! Pulls logs from their sources (rules T1 to T3 and T6).

use std::collections::BTreeMap;

use rand::RngExt;

use crate::digest::{Digest, Layout, LogState, Scope, Versions};
use crate::event::Notice;
use crate::id::NodeId;
use crate::log::LogDelta;
use crate::members::{Member, Source, Transfer, TransferStatus};
use crate::message::{Content, Gossip, Message};
use crate::node::Node;
use crate::node::exchange::requests::Request;
use crate::node::exchange::{Pending, Purpose};
use crate::node::receive::Context;
use crate::node::timers::Timer;
use crate::path::Peer;
use crate::time::Timestamp;
use crate::tuning::{STALL, train_time};
use crate::wire::{Annex, EncodeOptions, Version, size};

/// Maximum number of open pulls. Their shortest trains together must not fill a slow link's queue.
const MAX_PULLS: usize = 4;

/// A source that is not alive is given up after so many pulls in vain.
const LAST_TRIES: u32 = 3;

impl Node {
    /// The states of other nodes that are on their way, in order of their owners.
    pub fn transfers(&self, now: Timestamp) -> Vec<TransferStatus> {
        self.transferred.iter().filter_map(|owner| self.transfer_status(owner, now)).collect()
    }

    fn transfer_status(&self, owner: &NodeId, now: Timestamp) -> Option<TransferStatus> {
        let member = self.members.get(owner)?;
        let transfer = member.transfer.as_ref()?;
        (transfer.head.version > member.version()).then(|| TransferStatus {
            owner: owner.clone(),
            source: transfer.source().map(|source| source.node_id.clone()),
            received_bytes: member.received_bytes() as u64,
            total_bytes: member.expected_bytes(),
            idle: transfer.idle_for(now),
            is_stalled: self.has_stalled(transfer, now),
        })
    }

    /// Whether a transfer makes no progress. Pauses of this process are not held against it.
    pub(in crate::node) fn has_stalled(&self, transfer: &Transfer, now: Timestamp) -> bool {
        let idle = transfer.idle_for(now);
        idle > STALL.of(self.config.gossip_interval) + self.health.forgiven(now - idle, now)
    }

    /// The transfer of a member's log, which begins now if there is none.
    pub(super) fn begin_transfer(&mut self, owner: &str) -> Option<&mut Transfer> {
        let (owner, member) = self.members.nth_mut(self.members.index(owner)?)?;
        Some(member.transfer.get_or_insert_with(|| {
            self.transferred.insert(owner.clone());
            Box::new(Transfer::new(self.config.gossip_interval, self.now))
        }))
    }

    /// A delta that leaves the copy behind its head is an offer of the rest.
    pub(super) fn record_offer(&mut self, delta: &LogDelta<'_>, context: &Context<'_>) {
        let head = &delta.head;
        if self.members.get(&delta.node_id).is_some_and(|member| member.version() < head.version)
            && let Some(transfer) = self.begin_transfer(&delta.node_id)
        {
            if head.version > transfer.head.version {
                transfer.head = head.clone();
            }
            self.add_source(&delta.node_id, head.version, context);
        }
    }

    /// Finds further sources for the transfers in a reply.
    pub(in crate::node) fn find_sources(&mut self, layout: Option<&Layout>, context: &Context<'_>) {
        if self.transferred.is_empty() {
            return;
        }
        let sender = &context.header.sender;
        let is_known = |member: &Member| member.incarnation == sender.incarnation;
        if !context.header.observer && self.members.get(&sender.node_id).is_some_and(is_known) {
            self.add_source(&sender.node_id, sender.version, context);
        }
        let (Some(layout), Some(have)) = (layout, &context.gossip.have) else { return };
        for state in &have.versions.listed {
            if let Some(owner) = layout.member(state.position) {
                self.add_source(&owner.node_id, state.version, context);
            }
        }
        if context.version == Version::V1 && !context.is_pulled {
            // Such a peer does not list a log that it is told not to send.
            for owner in self.transferred.clone() {
                let member = self.members.get(&owner).filter(|member| member.has_source());
                if let Some(transfer) = member.and_then(|member| member.transfer.as_ref()) {
                    self.add_source(&owner, transfer.head.version, context);
                }
            }
        }
    }

    fn add_source(&mut self, owner: &str, version: u64, context: &Context<'_>) {
        let member = self.members.get_mut(owner).filter(|member| member.version() < version);
        if let Some(transfer) = member.and_then(|member| member.transfer.as_mut()) {
            transfer.add_source(Source { peer: context.peer(), version }, self.now);
            // The first pull follows the last part of this reply, which may be lost.
            let due = self.now + train_time(self.config.gossip_interval);
            self.timers.lower(Timer::Pull, due);
        }
    }

    /// Draws the conclusions from a pull that has ended.
    pub(in crate::node) fn after_pull(&mut self, pull: &Pending) {
        let Some(peer) = &pull.target.node_id else { return };
        let now = self.now;
        if pull.is_exhaustive() && !pull.progressed {
            self.for_transfers_from(peer, |transfer| {
                transfer.remove_sources(|source| source.peer.node_id == *peer, now);
            });
        }
        let mut has_progressed = false;
        self.for_transfers_from(peer, |transfer| {
            has_progressed |= pull.progressed && transfer.idle_for(now) <= now.since(pull.started);
        });
        if has_progressed {
            self.for_transfers_from(peer, |transfer| transfer.record_wait(now));
        }
    }

    /// A source serves other readers first.
    pub(in crate::node) fn wait_for(&mut self, source: &str) {
        let now = self.now;
        self.for_transfers_from(source, |transfer| transfer.record_busy(now));
    }

    fn for_transfers_from(&mut self, source: &str, mut visit: impl FnMut(&mut Transfer)) {
        for owner in &self.transferred {
            let transfer = self.members.get_mut(owner).and_then(|member| member.transfer.as_mut());
            if let Some(transfer) = transfer.filter(|transfer| transfer.is_from(source)) {
                visit(transfer);
            }
        }
    }

    /// Ends the transfers that are complete, and sends a pull to each source that is ready for one.
    pub(in crate::node) fn pull_logs(&mut self) {
        self.timers.stop(Timer::Pull);
        if self.transferred.is_empty() {
            return;
        }
        let Node { members, exchanges, ledger, timers, transferred, .. } = self;
        let (now, pulled) = (self.now, exchanges.pulled());
        // The source that has waited longest comes first.
        let mut due: BTreeMap<(Timestamp, NodeId), (Peer, Vec<NodeId>)> = BTreeMap::new();
        transferred.retain(|owner| {
            let Some(member) = members.get_mut(owner) else { return false };
            let Some(transfer) = member.unfinished_transfer(now) else { return false };
            let ready_at = |peer: &Peer| {
                exchanges.ready_at(&peer.node_id).max(ledger.accepts_log_at(owner, &peer.node_id))
            };
            let is_free = |peer: &&Peer| !pulled.contains(&peer.node_id);
            let Some(source) = transfer.source().filter(is_free) else { return true };
            let has_failed = exchanges.failures(&source.node_id) > 0;
            transfer.choose_source(has_failed, |peer| ready_at(peer) <= now, now);
            match transfer.source().filter(is_free) {
                Some(source) if ready_at(source) <= now => {
                    let key = (exchanges.ready_at(&source.node_id), source.node_id.clone());
                    due.entry(key)
                        .or_insert_with(|| (source.clone(), Vec::new()))
                        .1
                        .push(owner.clone());
                }
                Some(source) if ledger.accepts_log_at(owner, &source.node_id) > now => {
                    timers.lower(Timer::Pull, ready_at(source));
                    transfer.record_wait(now);
                }
                _ => {
                    let later = transfer.sources().map(ready_at).filter(|at| *at > now);
                    timers.lower(Timer::Pull, later.min().unwrap_or(Timestamp::MAX));
                }
            }
            true
        });
        for (source, owners) in due.into_values().take(MAX_PULLS.saturating_sub(pulled.len())) {
            self.pull(&source, owners);
        }
    }

    /// Requests the next train of these logs. The source sends them in order, so the shortest is
    /// first.
    fn pull(&mut self, source: &Peer, mut owners: Vec<NodeId>) {
        owners.sort_by_cached_key(|owner| {
            let member = self.members.get(owner)?;
            Some(member.expected_bytes().saturating_sub(member.received_bytes() as u64))
        });
        let (set, nonce, hash) = (self.member_set(), self.rng.random(), self.members.hash());
        let options = self.train_options(source);
        let mut len = size::message_overhead(&self.view().header(nonce, source.token))
            + size::digest_base(&Digest::default())
            + size::MAX_VARINT;
        let room = self.link.preferred_message_len.min(options.window / 8);
        let (mut hashes, mut places, mut listed, mut held) = (vec![], vec![], vec![], vec![]);
        for owner in &owners {
            let Some(member) = self.members.get(owner) else { continue };
            let (state, more) = member.pulled_state();
            len += size::hashed_log_state(&state) + more.wire_len();
            if len > room && !held.is_empty() {
                break;
            }
            hashes.push(hash.short(member.hash(), nonce));
            places.push(set.place_of(owner).and_then(|place| u32::try_from(place).ok()));
            listed.push(LogState { position: held.len() as u32, ..state });
            held.push(more);
        }
        let versions = Versions { hashes: Vec::new(), listed };
        let have = Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() };
        let gossip = Gossip { have: Some(have), wants: options.window as u64, ..Gossip::default() };
        let header = self.view().header(nonce, source.token);
        let bytes = Message { header, content: Content::Gossip(gossip) }
            .encode_annexed(Some(&Annex::Pull(held)), &EncodeOptions::in_version(options.version));
        let layout = Layout::list(set, places);
        let request = Request { nonce, range: (String::new(), None), layout, bytes };
        self.out.counters.pulls += 1;
        self.request(&self.view().target_of(source), Purpose::Pull, options, vec![request]);
    }

    /// In each round: gives up lost sources and abandoned parts, and reports stalls.
    pub(in crate::node) fn tend_transfers(&mut self) {
        let now = self.now;
        for owner in self.transferred.clone() {
            let stalled = self.transfer_status(&owner, now).filter(|status| status.is_stalled);
            let taken = self.members.get_mut(&owner).and_then(|member| member.transfer.take());
            let Some(mut transfer) = taken else { continue };
            let is_lost = |Source { peer, .. }: &Source| {
                self.exchanges.failures(&peer.node_id) > LAST_TRIES
                    && !self.members.get(&peer.node_id).is_some_and(Member::is_live)
            };
            transfer.remove_sources(is_lost, now);
            let was_reported = std::mem::replace(&mut transfer.is_reported, stalled.is_some());
            if let Some(transfer) = stalled.filter(|_| !was_reported) {
                self.out.notify(Notice::TransferStalled { transfer });
            }
            let is_abandoned = transfer.is_abandoned(now);
            if let Some(member) = self.members.get_mut(&owner) {
                member.transfer = Some(transfer);
            }
            if is_abandoned {
                self.members.drop_fetch(&owner);
            }
        }
        self.pull_logs();
    }
}
