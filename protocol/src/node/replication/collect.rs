//! Takes a delta whose head is verified: into the copy, into the transfer, or as an offer.

use crate::event::Notice;
use crate::limits::{Exceeded, Limits};
use crate::log::{DropReason, Fetch, Head, LogDelta, RESERVED_BYTES, RESERVED_ENTRIES, Taken};
use crate::node::Node;
use crate::node::receive::Context;
use crate::node::replication::ledger::Account;
use crate::tuning::{BAN, MISMATCHES, PRICE_OF_MISMATCH, PRICE_OF_OLD_ENTRY};
use crate::wire::Piece;

impl Node {
    /// Takes a delta of a later state, or the piece in it. True if it made progress.
    pub(in crate::node) fn take(
        &mut self,
        delta: &LogDelta<'_>,
        piece: Option<Piece>,
        context: &Context<'_>,
    ) -> bool {
        let peer = &*context.header.sender.node_id;
        self.members.record_part(&delta.node_id, peer);
        if let Some(limit) = exceeded_limit(&self.config.limits, &delta.head) {
            self.freeze(delta, limit);
            return false;
        }
        let Some(member) = self.members.get_mut(&delta.node_id) else { return false };
        // The size of this state is within the limits, so the log is fetched again.
        member.oversized = 0;
        let had_source = member.has_source();
        let transfer = member.transfer.as_ref();
        let is_collected =
            context.in_exchange && transfer.is_none_or(|transfer| transfer.accepts(peer));
        let progressed = match piece {
            None if delta.is_offer() => context.in_exchange && !had_source,
            None => self.take_part(delta, is_collected, context),
            Some(piece) => {
                is_collected && context.is_pulled() && self.take_piece(delta, piece, context)
            }
        };
        if context.in_exchange {
            let offer = (&*delta.node_id, &delta.head);
            self.reader.record_offer(&mut self.members, offer, || context.peer(), self.now);
        }
        progressed
    }

    fn take_piece(&mut self, delta: &LogDelta<'_>, piece: Piece, context: &Context<'_>) -> bool {
        let Some(member) = self.members.get_mut(&delta.node_id) else { return false };
        let is_stale = member.has_entries_of(delta);
        let Some(transfer) = &mut member.transfer else { return false };
        let added =
            if is_stale { Err(DropReason::Stale) } else { transfer.add_piece(delta, piece) };
        match added {
            Ok(Some(whole)) => self.take_part(&whole, true, context),
            Ok(None) => self.account_for(Ok(Taken::Staged), delta, true, context),
            Err(reason) => self.account_for(Err(reason), delta, true, context),
        }
    }

    /// A part that is not collected must complete the copy on its own (rule K3).
    fn take_part(
        &mut self,
        delta: &LogDelta<'_>,
        is_collected: bool,
        context: &Context<'_>,
    ) -> bool {
        let (now, limits) = (self.now, self.config.limits);
        let is_collected = is_collected && self.members.has_room_for(delta, limits.max_early_bytes);
        let Some(member) = self.members.get_mut(&delta.node_id) else { return false };
        let before = member.early_bytes();
        let taken = if is_collected {
            member.copy.take(&mut member.fetch, delta, &limits, now)
        } else {
            member.copy.take_pushed(&mut member.fetch, delta, &limits, now)
        };
        if let Some(transfer) = member.transfer.as_mut().filter(|_| taken.is_ok()) {
            transfer.drop_pieces_of(delta);
        }
        let after = member.early_bytes();
        self.members.adjust_early(before, after);
        self.account_for(taken, delta, is_collected, context)
    }

    /// Charges the work for a part, counts it, and updates the transfer. True after progress.
    fn account_for(
        &mut self,
        taken: Result<Taken, DropReason>,
        delta: &LogDelta<'_>,
        is_collected: bool,
        context: &Context<'_>,
    ) -> bool {
        let (owner, peer, now) = (&*delta.node_id, &*context.header.sender.node_id, self.now);
        let Some(member) = self.members.get_mut(owner) else { return false };
        let is_first = !member.has_changed();
        let old_entries = u32::try_from(member.copy.take_old_entries()).unwrap_or(u32::MAX);
        let mut price = PRICE_OF_OLD_ENTRY * old_entries;
        let mut account = Account::Relay { owner, peer };
        match taken {
            Ok(Taken::Advanced) => {
                self.out.counters.deltas_applied += 1;
                // The peer may have added entries to a first copy that the owner has dropped.
                if !is_first {
                    account = Account::Log { owner };
                }
                if let Some(transfer) = member.transfer.as_mut().filter(|_| member.fetch.is_none())
                {
                    transfer.record_state(now);
                }
                self.note_changes(if delta.from == 0 {
                    1
                } else {
                    delta.entries.len().max(1) as u64
                });
                self.after_change(owner, context);
                if is_first && owner == peer {
                    self.push_newcomer(delta.owner(), delta.incarnation);
                }
            }
            Ok(Taken::Staged) => {
                self.out.counters.deltas_staged += 1;
                self.record_collected(owner, context);
            }
            Err(DropReason::Stale) => self.out.counters.deltas_stale += 1,
            Err(DropReason::Gap) => self.out.counters.deltas_with_gap += 1,
            Err(DropReason::TooLarge) => {
                if is_collected {
                    self.record_collected(owner, context);
                }
                self.freeze(delta, Exceeded::EntryLen);
            }
            Err(DropReason::Mismatch) => {
                self.out.counters.deltas_mismatched += 1;
                let is_blameless = is_collected && self.drop_wrong_parts(owner, peer);
                self.distrust_copy(owner);
                if is_blameless {
                    return true;
                }
                price += PRICE_OF_MISMATCH;
            }
        }
        self.ledger.charge(account, price, now);
        taken.is_ok()
    }

    fn record_collected(&mut self, owner: &str, context: &Context<'_>) {
        let now = self.now;
        let bytes = self.members.get(owner).map_or(0, |member| member.received_bytes());
        if let Some(transfer) = self.reader.begin(&mut self.members, owner, now) {
            transfer.record_part(&context.peer().node_id, context.is_pulled(), bytes, now);
        }
    }

    /// Drops the parts after a mismatch. True if the source has not sent all of them.
    fn drop_wrong_parts(&mut self, owner: &str, source: &str) -> bool {
        let now = self.now;
        let Some(transfer) = self.reader.begin(&mut self.members, owner, now) else { return false };
        let is_blameless = transfer.record_mismatch(&source.into(), now);
        self.members.drop_fetch(owner);
        is_blameless
    }

    /// Fetches the whole log if nothing has matched for a while: the copy may be from another history
    /// of its owner. The wait grows, because a liar can cause this (rule K5).
    fn distrust_copy(&mut self, owner: &str) {
        let (now, first_wait) = (self.now, MISMATCHES.of(self.config.gossip_interval));
        let Some(member) = self.members.get_mut(owner).filter(|member| member.is_shown()) else {
            return;
        };
        let (since, wait) =
            &mut **member.mismatches.get_or_insert_with(|| Box::new((now, first_wait)));
        if now.since(*since) < *wait {
            return;
        }
        (*since, *wait) = (now, (*wait * 4).min(BAN));
        self.members.drop_fetch(owner);
        if let Some(member) = self.members.get_mut(owner) {
            member.fetch = Some(Box::new(Fetch::start_over()));
        }
        if let Some(transfer) = self.reader.begin(&mut self.members, owner, now) {
            transfer.record_wait(now);
        }
    }

    /// Skips a state that exceeds the limits. Digests will claim it as present, so that peers stop
    /// sending it.
    fn freeze(&mut self, delta: &LogDelta<'_>, limit: Exceeded) {
        let Some(member) = self.members.get(&delta.node_id) else { return };
        if member.fetch.as_ref().is_some_and(|it| it.newest() > delta.head.version) {
            // The log has become smaller since. A liar can repeat the old state for ever.
            self.out.counters.deltas_stale += 1;
            return;
        }
        self.out.counters.deltas_frozen += 1;
        if member.fetch.as_ref().is_some_and(|it| it.to() < delta.head.version) {
            // Peers will no longer send what is missing.
            self.members.drop_fetch(&delta.node_id);
        }
        let Some(member) = self.members.get_mut(&delta.node_id) else { return };
        let is_first = member.oversized == 0;
        (member.oversized, member.exceeded) = (delta.head.version, Some(limit));
        if is_first {
            let id = self.members.public_id(&delta.node_id);
            self.out.notify(Notice::OwnerFrozen { id });
        }
    }
}

fn exceeded_limit(limits: &Limits, head: &Head) -> Option<Exceeded> {
    let over = |size: u64, limit: usize, reserved| size > limit.saturating_add(reserved) as u64;
    if over(head.entries, limits.max_keys_per_node, RESERVED_ENTRIES) {
        return Some(Exceeded::Keys);
    }
    over(head.bytes, limits.max_bytes_per_node, RESERVED_BYTES).then_some(Exceeded::Bytes)
}
