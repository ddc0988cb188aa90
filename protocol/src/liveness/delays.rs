//! Detects messages that were delayed in transit, and counts them as heartbeats (rules P12 and
//! D14).
//!
//! Heartbeats follow a fixed schedule, so a known one predicts when the one in a message's header
//! was emitted. The message is *delayed* if its age suggests a time more than an interval later.
//!
//! Behind a full queue, all of a sender's data repeats one heartbeat, while the next ones wait
//! behind it. The recipient then records the heartbeats that the schedule *implies*:
//!
//! ```text
//! emitted    41      42      43      44      45
//! arriving   41 41 41 41 41 41 41 41 41 41   42 43 44 45
//! recorded   41      (42)    (43)    (44)    45
//! ```

use crate::digest::HEARTBEAT_WRAP;
use crate::liveness::{Liveness, MAX_BEHIND, Reporter, is_refused};
use crate::members::Member;
use crate::message::Header;
use crate::time::Timestamp;

/// The maximum by which an implied heartbeat can be above the one in its message.
///
/// This bounds the effect of replayed or withheld messages. It leaves room below [`MAX_BEHIND`] for
/// wrongly decoded cells, because an old message could otherwise reset the count (rule D2).
const MAX_IMPLIED: u64 = MAX_BEHIND - 2 * HEARTBEAT_WRAP as u64;

/// A heartbeat and its time, from which the times of all others follow.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    heartbeat: u64,
    emitted_at: Timestamp,
}

impl Schedule {
    fn of(member: &Member) -> Schedule {
        let vitals = &member.vitals;
        Schedule { heartbeat: vitals.heartbeat(), emitted_at: vitals.last_heartbeat_at() }
    }

    /// Returns whether a header is too old to have been written at `sent_at`.
    fn shows_delay(self, header: &Header<'_>, sent_at: Timestamp) -> bool {
        let Schedule { heartbeat: known, emitted_at: known_at } = self;
        let sender = &header.sender;

        let difference = u32::try_from(sender.heartbeat.abs_diff(known)).unwrap_or(u32::MAX);
        let span = header.gossip_interval.saturating_mul(difference);
        let due = if sender.heartbeat < known { known_at - span } else { known_at + span };

        let apparently_emitted_at = sent_at - sender.age;
        let is_known_plausible = known <= sender.heartbeat.saturating_add(MAX_BEHIND);
        apparently_emitted_at.since(due) > header.gossip_interval && is_known_plausible
    }
}

/// A heartbeat that this node has implied, and the latest one that it had really received by then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Implied {
    heartbeat: u64,
    received: Schedule,
}

/// Returns a member's schedule without the heartbeats that this node has implied.
///
/// It shifts with a lasting delay. Otherwise all digests of a hub behind a standing queue would be
/// ignored, and its spokes would mark each other dead.
fn received_schedule(member: &Member) -> Schedule {
    let known = Schedule::of(member);
    let implied = member.contact.implied.filter(|implied| implied.heartbeat == known.heartbeat);
    implied.map_or(known, |implied| implied.received)
}

impl Liveness {
    /// Returns whether a member's message was delayed by a handshake or a queue (rule P12).
    pub(crate) fn seems_delayed(
        &self,
        member: &Member,
        header: &Header<'_>,
        now: Timestamp,
    ) -> bool {
        let transit = self.transit_time(member.contact.round_trip.smoothed(), now);
        received_schedule(member).shows_delay(header, now - transit)
    }

    /// Returns whether a live member's message has no heartbeat but an overdue one (rule D14).
    pub(crate) fn implies_heartbeat(
        &self,
        member: &Member,
        header: &Header<'_>,
        now: Timestamp,
    ) -> bool {
        let known = Schedule::of(member);
        let is_new = header.sender.heartbeat > known.heartbeat;

        // Implied heartbeats would revive a crashed member on the peers that have detected the crash.
        let predates_accusation = Some(header.sender.heartbeat) <= member.contact.accused_heartbeat;
        let may_be_running = member.is_live() && !is_refused(member) && !predates_accusation;

        // The round-trip time is not subtracted, because it grows with the same queue.
        may_be_running && !is_new && known.shows_delay(header, now - self.transit_time(None, now))
    }

    /// Records the heartbeat that is due, after a message that [implies it](Self::implies_heartbeat).
    pub(crate) fn record_implied(
        &mut self,
        member: &mut Member,
        header: &Header<'_>,
        now: Timestamp,
    ) {
        let sender = &header.sender;
        let known = Schedule::of(member);

        let mut received = received_schedule(member);
        if sender.heartbeat > received.heartbeat {
            let emitted_at = now - self.lag.add_queue_time(sender.age, now);
            received = Schedule { heartbeat: sender.heartbeat, emitted_at };
        }

        // The silence excludes this node's pauses, in which the member may have stopped.
        let interval = header.gossip_interval;
        let rounds = member.vitals.silence(now, &self.lag).div_duration_f64(interval) as u32;
        let age = now.since(known.emitted_at + interval.saturating_mul(rounds));
        let max = sender.heartbeat.saturating_add(MAX_IMPLIED);
        let heartbeat = known.heartbeat.saturating_add(rounds.into()).min(max);

        self.record_heartbeat(member, heartbeat, age, Reporter::Owner, now);
        member.contact.implied = Some(Implied { heartbeat: member.vitals.heartbeat(), received });
    }
}
