//! Finds the suspects, and decides which to probe and which are dead (rules D5, D7 and D10).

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
    LONGEST_LEAVE, PROBE_TIME_PER_LAG, PROBERS, PROBES_PER_ROUND, REPRIEVE, probe_grace, probe_time,
};

/// What the rest of the node knows about how its members can be reached.
pub(crate) struct Reachability<'a> {
    /// Whether this node has an address or a path for a member.
    pub(crate) is_within_reach: &'a dyn Fn(&Member) -> bool,
    /// Many members do not answer (rule P7).
    pub(crate) is_restricted: bool,
    /// The transport needs a handshake before the first message to a peer.
    pub(crate) has_connections: bool,
    /// The smoothed round-trip time over all peers.
    pub(crate) round_trip: Duration,
    /// A number that differs from node to node. Hashed with a suspect's, it decides whether this
    /// node is among those that probe the suspect.
    pub(crate) salt: u64,
}

/// What the node has to do now.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// Send these members a request.
    pub(crate) probes: Vec<NodeId>,
    /// Mark these members dead.
    pub(crate) dead: Vec<NodeId>,
    pub(crate) notices: Vec<Notice>,
    /// When to judge again, if no round comes before.
    pub(crate) next: Timestamp,
}

impl Liveness {
    /// Visits all members, and gives each suspect its extra time. Called in each round, and before
    /// each [`Liveness::judge`].
    pub(crate) fn find_suspects(&mut self, members: &mut Members, now: Timestamp) {
        let lag = &self.lag;
        let detector = &self.detector;
        let mut late = 0;
        let mut silent = 0;
        let mut min_left = f32::INFINITY;
        let mut suspects = BTreeMap::new();
        for (node_id, member) in members.iter_mut().filter(|(_, member)| member.is_live()) {
            let (silence_level, left) = member.vitals.silence_level(now, lag, detector);
            if silence_level >= SilenceLevel::Late {
                late += 1;
                silent += usize::from(!is_refused(member));
            }
            if silence_level == SilenceLevel::Suspect {
                let probe = self.suspects.get(node_id).copied().unwrap_or(Probe::Waiting);
                suspects.insert(node_id.clone(), probe);
            } else {
                member.vitals.end_extra();
                min_left = min_left.min(left);
            }
        }
        self.next_timeout = now + Duration::try_from_secs_f32(min_left).unwrap_or(Duration::MAX);
        self.suspects = suspects;
        let for_refused = extra_time(self.max_extra, late, members.live());
        let for_silent = extra_time(self.max_extra, silent, members.live());
        for node_id in self.suspects.keys() {
            let Some(member) = members.get_mut(node_id) else { continue };
            // A member that refuses is not silent any more: from then on, it has its plain timeout.
            let extra = match member.check.as_deref().and_then(Check::refuses_since) {
                Some(began_at) => {
                    for_refused.min(began_at.since(member.vitals.last_heartbeat_at()))
                }
                None => for_silent,
            };
            // The verdict also waits for a member's last writes, which may end with its leave.
            let for_log = if member.is_relayed(node_id, now) { LONGEST_LEAVE } else { extra };
            member.vitals.extend(extra.max(for_log), now, lag, detector);
        }
    }

    /// Advances the probe of each suspect.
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
        // If the budget is too small for all, each node probes other ones.
        suspects.shuffle(rng);
        let grace = probe_grace(self.detector.interval);
        for (node_id, before) in suspects {
            let Some(member) = members.get(&node_id) else { continue };
            debug_assert!(member.is_live(), "the suspect {node_id} is {:?}", member.status);
            let suspect = self.probe_inputs(member, members.live(), reachability, now);
            let node = node_id.as_str();
            let silence = suspect.silence;
            let extra = member.vitals.extra();
            let timeout = member.vitals.timeout(&self.detector);
            if silence + grace > timeout && self.hearing.turns_deaf(now, members.live(), &self.lag)
            {
                verdict.notices.push(Notice::Deaf);
            }
            let mut probe = before.next(&suspect);
            if matches!(probe, Probe::Queued { .. })
                && self.budget > 0
                && !probe.has_failed(&suspect)
            {
                self.budget -= 1;
                probe = probe.sent(Duration::ZERO, &suspect);
                verdict.probes.push(node_id.clone());
            }
            if probe.has_failed(&suspect) {
                tracing::debug!(?node, ?silence, ?timeout, ?extra, ?probe, "suspect is dead");
                self.suspects.remove(&node_id);
                verdict.dead.push(node_id);
                continue;
            }
            if std::mem::discriminant(&probe) != std::mem::discriminant(&before) {
                tracing::debug!(?node, ?silence, ?timeout, ?extra, ?probe, "probe of a suspect");
            }
            // The extra time shrinks as soon as the others are heard again.
            let longest = if extra.is_zero() { Duration::MAX } else { grace };
            verdict.next = verdict.next.min(now + probe.time_left(&suspect).min(longest));
            self.suspects.insert(node_id, probe);
        }
        // A pass visits all members and all suspects. So the more suspects there are, the longer
        // their deadlines are collected for the next one.
        let others = self.suspects.len().saturating_sub(1).min(PROBES_PER_ROUND);
        let pause = grace.mul_f64(others as f64 / PROBES_PER_ROUND as f64);
        // A probe fails only after its limit, so wake up just past it.
        verdict.next = verdict.next.max(now + pause) + Duration::from_micros(1);
        debug_assert!(verdict.dead.len() + self.suspects.len() <= members.live(), "stale suspects");
        let live = members.live().saturating_sub(verdict.dead.len());
        if !verdict.dead.is_empty()
            && let Some(failed) = self.hearing.record_deaths(verdict.dead.len(), live, now)
        {
            verdict.notices.push(Notice::MassFailure { failed, live });
        }
        verdict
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
        let reprieve = timeout.mul_f32(REPRIEVE);
        let draw = mix(reachability.salt ^ member.incarnation.boot) % live.max(1) as u64;
        let is_drawn = draw <= (PROBERS * self.suspects.len()) as u64;
        // Where many members cannot be reached, the silence of one proves nothing. Nor does the
        // silence of a member that was never heard directly, and whose heartbeats may now come
        // through a slower member (rule D11).
        let is_unreachable = !reach.is_connected(now)
            && (reachability.is_restricted || !detour.is_zero() && !reach.was_heard());
        let lead = self.lead(reachability);
        let needs_handshake = reachability.has_connections && !reach.is_connected(now);
        let reply_time = if needs_handshake { probe_time(reachability.round_trip) } else { lead };
        Suspect {
            silence: vitals.silence(now, &self.lag),
            tolerated: vitals.tolerated(detector),
            lead,
            reply_time: reply_time + self.lag.lasting() * PROBE_TIME_PER_LAG,
            grace: probe_grace(detector.interval),
            reprieve,
            asked: Some(now.since(reach.asked_at())).filter(|ago| *ago < detector.interval),
            is_prober: is_drawn && (reachability.is_within_reach)(member),
            hearsay_limit: is_unreachable.then(|| timeout + reprieve + detour * 2),
        }
    }

    /// How long before its deadline a suspect is probed: at most one interval, and less with a low
    /// threshold, so that a probe is never due before the member is a suspect.
    fn lead(&self, reachability: &Reachability<'_>) -> Duration {
        let max_lead = self.detector.interval.mul_f32(self.detector.threshold_ratio().min(1.0));
        probe_time(reachability.round_trip).min(max_lead)
    }
}
