//! Handles what peers report about this node's own id (rules C1 to C4, L3 and L4).
//!
//! An *incarnation* is one run of a node, ordered by its *generation*. If a peer holds a higher one
//! for this id, it either comes from an earlier run, and this node *bumps* its generation above it,
//! or from another running process, to which this node *yields* by no longer announcing itself.

use rand::RngExt;

use crate::event::Notice;
use crate::id::{Incarnation, NodeId};
use crate::liveness::MAX_LEAP;
use crate::message::{Header, Rejection, SelfReport};
use crate::node::Node;
use crate::node::own::identity::Reaction;
use crate::node::receive::Dropped;
use crate::node::replication::ledger::Account;
use crate::node::timers::Timer;
use crate::tuning::PRICE_OF_UNTRUSTED_CREDENTIAL;

impl Node {
    /// Handles a report about this node's own id, and returns whether it reveals a conflict.
    ///
    /// In that case, the current exchange must not carry this node's log (rule C4). `peer` is
    /// `None` if the report comes directly from another process with this id.
    pub(in crate::node) fn handle_self_report(
        &mut self,
        report: &SelfReport<'_>,
        peer: Option<&str>,
    ) -> bool {
        if let Some(peer) = peer {
            let is_valid = self.verify_self_report(report, peer);
            if !is_valid {
                self.out.counters.rejected_reports += 1;
                return false;
            }
        }
        if self.is_from_the_future(report.incarnation) {
            return false;
        }

        let mut report = SelfReport { proof: None, ..*report };
        if self.own.credentials.are_required()
            && report.incarnation == self.own.identity.incarnation
        {
            // Peers cap relayed heartbeats in the same way. A report therefore cannot exhaust the
            // counter, which would force this node to bump its generation.
            report.heartbeat = report.heartbeat.min(self.own.identity.heartbeat + MAX_LEAP);
        }

        match self.own.identity.judge(&report, self.own.log.version(), self.now) {
            Reaction::Agrees => false,
            Reaction::Bump(generation_id) => {
                self.bump(generation_id);
                true
            }
            Reaction::Yield => {
                self.out.dirty.insert(self.config.node_id.clone());
                self.out.notify(Notice::IdentityConflict { other: report.incarnation });
                self.timers.set(Timer::Yield, self.own.identity.yield_ends());
                true
            }
            Reaction::Wait => {
                self.timers.set(Timer::Yield, self.own.identity.yield_ends());
                true
            }
        }
    }

    /// Returns whether a report about this node's id is valid, and charges `peer` if it is not.
    ///
    /// With credentials, a report of a later incarnation or version needs a signature (rule A4).
    /// Otherwise any member could make this node announce all its keys again.
    fn verify_self_report(&mut self, report: &SelfReport<'_>, peer: &str) -> bool {
        let own = &self.own.identity;
        if !self.own.credentials.are_required() || report.incarnation < own.incarnation {
            return true;
        }
        if report.incarnation == own.incarnation && report.version <= self.own.log.version() {
            return true;
        }

        // Verifying is expensive, so a peer's failed attempts are rate-limited (rule K7).
        if self.ledger.is_in_debt(Account::Credentials { peer }, self.now) {
            return false;
        }
        let is_proven = self.view().is_proven(report);
        if !is_proven {
            self.ledger.charge(
                Account::Credentials { peer },
                PRICE_OF_UNTRUSTED_CREDENTIAL,
                self.now,
            );
        }
        is_proven
    }

    /// Reclaims this node's id if the other process that uses it has stopped (rule C3).
    pub(in crate::node) fn check_yield(&mut self) {
        let ends = self.own.identity.yield_ends();
        if self.now < ends {
            self.timers.set(Timer::Yield, ends);
        } else if let Some(other) = self.own.identity.yields_to() {
            self.bump(other.generation_id);
            self.out.notify(Notice::IdentityConflictOver);
        }
    }

    /// Moves to a generation above both `generation_id` and the current one.
    fn bump(&mut self, generation_id: u64) {
        self.take_generation(self.own.identity.generation_above(generation_id));
    }

    /// Starts a new incarnation, and announces all current keys under it.
    pub(in crate::node) fn take_generation(&mut self, generation_id: u64) {
        let from = self.own.identity.incarnation;
        let boot = self.rng.random();
        self.own.bump(generation_id, boot, &self.config, self.now);

        self.update_own_timer();
        self.timers.stop(Timer::Yield);
        self.out.dirty.insert(self.config.node_id.clone());
        self.forget_acknowledgements();
        self.restart_departure();
        self.out.notify(Notice::GenerationBumped { from, to: self.own.identity.incarnation });
    }

    /// Handles a reply in which a peer refuses to admit this node.
    pub(in crate::node) fn handle_rejected(
        &mut self,
        header: &Header<'_>,
        reason: Rejection,
    ) -> Result<(), Dropped> {
        // It must come from the request's recipient, if that is known (rule P1).
        let request = self.exchanges.get(header.echo).ok_or(Dropped::Unsolicited)?;
        if let Some(recipient) = &request.target.node_id
            && **recipient != *header.sender.node_id
        {
            return Err(Dropped::Unsolicited);
        }

        self.exchanges.finish(header.echo, self.now);
        let peer = NodeId::from(&*header.sender.node_id);
        self.out.notify(Notice::RejectedByPeer { peer, reason });
        if reason == Rejection::GenerationFromTheFuture {
            self.correct_generation();
        }
        Ok(())
    }

    /// Returns whether a generation is too far ahead of the wall clock, and counts it (rule L3).
    pub(in crate::node) fn is_from_the_future(&mut self, incarnation: Incarnation) -> bool {
        let is_rejected = self.is_ahead_of_clock(incarnation.generation_id);
        self.out.counters.rejected_future += u64::from(is_rejected);
        is_rejected
    }
}
