//! Decides which members to probe, and which to mark dead (rules D5, D7 and D10).
//!
//! A member's *silence* is the time since its last heartbeat. As that grows, the member is first
//! *missing*, and then, shortly before its timeout, a *suspect*. A suspect is sent a direct
//! request, the [`Probe`], and is marked dead if that fails. If other members are missing too, the
//! network is the likelier cause, so the suspect gets *extra time* beyond its timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::digest::mix;
use crate::event::Notice;
use crate::id::NodeId;
use crate::liveness::probe::{Probe, Suspect};
use crate::liveness::shared::extra_time;
use crate::liveness::vitals::SilenceLevel;
use crate::liveness::{Check, Liveness, is_refused};
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::tuning::{
    Intervals, MAX_LEAVE_TIME, PROBE_TIME_PER_LAG, PROBES_PER_ROUND, probe_grace, probe_time,
};

/// The approximate number of nodes that probe a suspect, so that a large cluster does not flood it.
///
/// If it replies, the others receive its heartbeat through gossip.
const PROBERS: usize = 128;

/// The extra time for a suspect that cannot be probed, as a fraction of its timeout.
///
/// This covers the four heartbeats that a malicious member can mask, and a crash is still detected
/// in less than twice the usual time.
const UNPROBED_EXTRA_TIME: f32 = 0.6;

/// The extra time for a suspect while its replies may be waiting in this node's inbox (rule D12).
///
/// Peers push for a few intervals before they detect that this node is behind, and it may need
/// several times as long to read that. The limit keeps a lasting backlog from hiding a crash.
const STARVED_EXTRA_TIME: Intervals = Intervals(48);

/// The network conditions that determine whether and how fast a probe can be answered.
pub(crate) struct Reachability<'a> {
    /// Whether this node has an address or a path for a member.
    pub(crate) is_within_reach: &'a dyn Fn(&Member) -> bool,
    /// Many members do not reply to this node, for example because of NAT (rule P7).
    pub(crate) is_restricted: bool,
    /// The transport needs a handshake before the first message to a peer.
    pub(crate) has_connections: bool,
    /// The smoothed round-trip time over all peers.
    pub(crate) round_trip: Duration,
    /// A random number per node, which selects the suspects that it probes in a large cluster.
    pub(crate) salt: u64,
}

/// The actions that the node must take after its members have been evaluated.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// Send these members a request.
    pub(crate) probes: Vec<NodeId>,
    /// Mark these members dead.
    pub(crate) dead: Vec<NodeId>,
    pub(crate) notices: Vec<Notice>,
    /// When to evaluate them again, unless a round starts first.
    pub(crate) next: Timestamp,
}

impl Liveness {
    /// Updates the set of suspects and their extra time.
    ///
    /// This visits every member. Call it in each round, and before each [`Liveness::judge`].
    pub(crate) fn find_suspects(&mut self, members: &mut Members, now: Timestamp) {
        let lag = &self.lag;
        let detector = &self.detector;
        let mut missing = 0;
        let mut missing_without_refusal = 0;
        let mut min_seconds_left = f32::INFINITY;
        let mut suspects = BTreeMap::new();

        for (node_id, member) in members.iter_mut().filter(|(_, member)| member.is_live()) {
            let (silence_level, seconds_left) = member.vitals.silence_level(now, lag, detector);
            if silence_level >= SilenceLevel::Missing {
                missing += 1;
                missing_without_refusal += usize::from(!is_refused(member));
            }

            if silence_level == SilenceLevel::Suspect {
                let probe = self.suspects.get(node_id).copied().unwrap_or(Probe::Waiting);
                suspects.insert(node_id.clone(), probe);
            } else {
                member.vitals.end_extra();
                min_seconds_left = min_seconds_left.min(seconds_left);
            }
        }

        self.next_timeout =
            now + Duration::try_from_secs_f32(min_seconds_left).unwrap_or(Duration::MAX);
        self.suspects = suspects;
        self.grant_extra_time(members, missing, missing_without_refusal, now);
    }

    /// Extends each suspect's timeout according to the number of missing members (rule D7), and
    /// while its heartbeats may be delayed.
    fn grant_extra_time(
        &self,
        members: &mut Members,
        missing: usize,
        missing_without_refusal: usize,
        now: Timestamp,
    ) {
        // A host that reports a closed port is reachable, so it earns silent members no time.
        let for_refused = extra_time(self.max_extra, missing, members.live());
        let for_silent = extra_time(self.max_extra, missing_without_refusal, members.live());

        let is_starved = !self.suspects.is_empty() && self.is_starved(members, now);

        for node_id in self.suspects.keys() {
            let Some(member) = members.get_mut(node_id) else { continue };
            let mut extra = match member.check.as_deref().and_then(Check::refused_since) {
                // The extra time ends at most one timeout after the refusals began.
                Some(began_at) => {
                    for_refused.min(began_at.since(member.vitals.last_heartbeat_at()))
                }
                None => for_silent,
            };

            // Wait for the member's last writes, which may show that it left (rule D5).
            if member.is_relayed(node_id, now) {
                extra = extra.max(MAX_LEAVE_TIME);
            }
            if is_starved {
                extra = extra.max(STARVED_EXTRA_TIME.of(self.detector.interval));
            }
            member.vitals.extend(extra, now, &self.lag, &self.detector);
        }
    }

    /// Returns whether this node is so short of CPU time that replies wait in its inbox (rule D12).
    ///
    /// Its probes then fail even if their targets reply.
    fn is_starved(&self, members: &Members, now: Timestamp) -> bool {
        if self.lag.mean_overrun().is_zero() {
            return false;
        }

        // On a long path, even a timely reply is to an old request.
        let live = members.iter().filter(|(_, member)| member.is_live());
        let distance = live.filter_map(|(_, member)| member.contact.round_trip.distance()).max();
        self.connectivity.has_backlog(distance.unwrap_or_default(), now)
    }

    /// Advances the probe of each suspect, and returns the resulting actions.
    pub(crate) fn judge(
        &mut self,
        members: &Members,
        reachability: &Reachability<'_>,
        rng: &mut impl RngExt,
        now: Timestamp,
    ) -> Verdict {
        let mut verdict = Verdict {
            probes: Vec::new(),
            dead: Vec::new(),
            notices: Vec::new(),
            next: self.next_timeout - self.lead(reachability),
        };

        let mut suspects: Vec<_> =
            self.suspects.iter().map(|(id, probe)| (id.clone(), *probe)).collect();
        // If the budget does not cover all suspects, different nodes should probe different ones.
        suspects.shuffle(rng);

        let grace = probe_grace(self.detector.interval);
        for (node_id, before) in suspects {
            let Some(member) = members.get(&node_id) else { continue };
            debug_assert!(member.is_live(), "the suspect {node_id} is {:?}", member.status);
            let suspect = self.probe_inputs(member, members.live(), reachability, now);

            let is_timing_out = suspect.silence + grace > member.vitals.timeout(&self.detector);
            if is_timing_out {
                let has_become_deaf =
                    self.connectivity.detect_deafness(now, members.live(), &self.lag);
                if has_become_deaf {
                    verdict.notices.push(Notice::Deaf);
                }
            }

            self.judge_suspect(node_id, member, before, &suspect, &mut verdict, now);
        }

        // Each evaluation visits all members, so the more suspects there are, the more of their
        // deadlines are batched.
        let other_suspects = self.suspects.len().saturating_sub(1).min(PROBES_PER_ROUND);
        let pause = grace.mul_f64(other_suspects as f64 / PROBES_PER_ROUND as f64);
        // A probe fails only after its limit, so wake up just past it.
        verdict.next = verdict.next.max(now + pause) + Duration::from_micros(1);

        debug_assert!(verdict.dead.len() + self.suspects.len() <= members.live(), "stale suspects");
        let live = members.live().saturating_sub(verdict.dead.len());
        if !verdict.dead.is_empty() {
            let mass_failure = self.connectivity.record_deaths(verdict.dead.len(), live, now);
            if let Some(failed) = mass_failure {
                verdict.notices.push(Notice::MassFailure { failed, live });
            }
        }
        verdict
    }

    /// Advances one suspect's probe from the state `before`, and adds the outcome to `verdict`.
    fn judge_suspect(
        &mut self,
        node_id: NodeId,
        member: &Member,
        before: Probe,
        suspect: &Suspect,
        verdict: &mut Verdict,
        now: Timestamp,
    ) {
        let mut probe = before.next(suspect);
        let is_due = matches!(probe, Probe::Queued { .. }) && !probe.has_failed(suspect);
        if is_due && self.budget > 0 {
            self.budget -= 1;
            probe = probe.sent(Duration::ZERO, suspect);
            verdict.probes.push(node_id.clone());
        }

        let node = node_id.as_str();
        let silence = suspect.silence;
        let extra = member.vitals.extra();
        let timeout = member.vitals.timeout(&self.detector);
        if probe.has_failed(suspect) {
            tracing::debug!(?node, ?silence, ?timeout, ?extra, ?probe, "suspect is dead");
            self.suspects.remove(&node_id);
            verdict.dead.push(node_id);
            return;
        }
        if std::mem::discriminant(&probe) != std::mem::discriminant(&before) {
            tracing::debug!(?node, ?silence, ?timeout, ?extra, ?probe, "probe of a suspect");
        }

        // Extra time shrinks when the other missing members return, so it needs frequent checks.
        let max_wait = if extra.is_zero() { Duration::MAX } else { suspect.grace };
        verdict.next = verdict.next.min(now + probe.time_left(suspect).min(max_wait));
        self.suspects.insert(node_id, probe);
    }

    /// Collects the inputs for a suspect's probe. `live` is the number of live members.
    fn probe_inputs(
        &self,
        member: &Member,
        live: usize,
        reachability: &Reachability<'_>,
        now: Timestamp,
    ) -> Suspect {
        let vitals = &member.vitals;
        let reach = &member.contact.reach;
        let detector = &self.detector;
        let timeout = vitals.timeout(detector);
        let detour = vitals.detour(detector);
        let max_extension = timeout.mul_f32(UNPROBED_EXTRA_TIME);

        // Only a sample of a large cluster probes a suspect, so that it is not flooded.
        let draw = mix(reachability.salt ^ member.incarnation.boot) % live.max(1) as u64;
        let is_drawn = draw <= (PROBERS * self.suspects.len()) as u64;

        // An unanswered probe proves nothing if many members are unreachable. The same goes for a
        // member that has never sent a direct message, if its heartbeats may now be relayed by a
        // member with a longer gossip interval (rule D11).
        let may_use_slow_relay = !detour.is_zero() && !reach.was_heard();
        let is_unreachable =
            !reach.is_connected(now) && (reachability.is_restricted || may_use_slow_relay);

        let lead = self.lead(reachability);
        let needs_handshake = reachability.has_connections && !reach.is_connected(now);
        let usual_time = if needs_handshake { probe_time(reachability.round_trip) } else { lead };
        // The probe has to pass any queue on this node's own link.
        let reply_time = usual_time.max(self.connectivity.queueing_delay());

        Suspect {
            silence: vitals.silence(now, &self.lag),
            tolerated: vitals.tolerated(detector),
            lead,
            reply_time: reply_time + self.lag.mean_overrun() * PROBE_TIME_PER_LAG,
            grace: probe_grace(detector.interval),
            max_extension,
            asked: Some(now.since(reach.asked_at())).filter(|ago| *ago < detector.interval),
            is_prober: is_drawn && (reachability.is_within_reach)(member),
            unreachable_limit: is_unreachable.then(|| timeout + max_extension + detour * 2),
        }
    }

    /// Returns how long before its deadline a suspect is probed.
    ///
    /// This is at most one interval. It shrinks with a low phi threshold, so that a probe is never
    /// due before the member is a suspect.
    fn lead(&self, reachability: &Reachability<'_>) -> Duration {
        let max_lead = self.detector.interval.mul_f32(self.detector.threshold_ratio().min(1.0));
        probe_time(reachability.round_trip).min(max_lead)
    }
}
