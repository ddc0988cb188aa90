//! Detects signs that this node is partitioned from its cluster (rule D7).
//!
//! - The node is *deaf* if it has live peers, but receives no messages at all.
//! - A *mass failure* is the death of at least half of the live peers in a short time.
//! - An *outage* is a long gap between two messages. Those that follow it may be stale.
//!
//! The first two are only reported to the operator, and do not affect any member's status.

use std::time::Duration;

use crate::liveness::Lag;
use crate::queues::is_recent_exchange;
use crate::time::Timestamp;
use crate::tuning::{Intervals, OUTAGE, QUEUED_AFTER_PAUSE};

/// The time without any message after which a node assumes a fault on its own side (rule D7).
///
/// This applies with at least two live peers, when replies are expected in every round.
const DEAF_AFTER: Intervals = Intervals(3);

/// The minimum number of deaths in a mass failure, however small the cluster is.
const MIN_MASS_FAILURE: usize = 3;

/// Deaths within this time count together towards a mass failure.
const MASS_FAILURE_TIME: Intervals = Intervals(2);

/// Tracks the messages from all peers together, and recent deaths.
#[derive(Clone, Debug)]
pub(crate) struct Connectivity {
    interval: Duration,
    /// When the last message arrived from any peer.
    last_message_at: Timestamp,
    /// Deafness has been reported, and no message has arrived since.
    deaf: bool,
    /// When peers were marked dead and how many, within the last [`MASS_FAILURE_TIME`].
    deaths: Vec<(Timestamp, usize)>,
    /// The end of the last [`OUTAGE`].
    outage_ended_at: Timestamp,
    /// When the most recent of all answered requests was sent.
    answered_request: Timestamp,
    /// How much longer its reply took than the distance explains.
    queueing_delay: Duration,
}

impl Connectivity {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Connectivity {
        Connectivity {
            interval,
            last_message_at: now,
            deaf: false,
            deaths: Vec::new(),
            outage_ended_at: Timestamp::MIN,
            answered_request: Timestamp::MIN,
            queueing_delay: Duration::ZERO,
        }
    }

    /// Returns whether an incoming message may have been queued in a connection during an outage.
    ///
    /// This holds for a short time after the outage, or until a recent request is answered.
    pub(crate) fn may_be_from_outage(&self, now: Timestamp) -> bool {
        let has_just_ended = now < self.outage_ended_at + QUEUED_AFTER_PAUSE.of(self.interval);
        has_just_ended && self.answered_request < self.outage_ended_at - OUTAGE.of(self.interval)
    }

    /// Returns whether a recent request has been answered, so that this node's link has no long queue.
    pub(crate) fn has_recent_exchange(&self, distance: Duration, now: Timestamp) -> bool {
        is_recent_exchange(now.since(self.answered_request), distance, self.interval)
    }

    /// Returns whether messages keep arriving, although no recent request has been answered.
    pub(super) fn has_backlog(&self, distance: Duration, now: Timestamp) -> bool {
        let is_receiving = now.since(self.last_message_at) < self.interval;
        is_receiving && !self.has_recent_exchange(distance, now)
    }

    /// Returns the queueing delay of the most recent request that has been answered.
    ///
    /// This follows a queue on the node's own link. A slow peer hardly affects it, because its
    /// replies are overtaken by those to later requests.
    pub(super) fn queueing_delay(&self) -> Duration {
        self.queueing_delay
    }

    /// Records the reply to a request that was sent at `requested`.
    pub(crate) fn record_reply(&mut self, requested: Timestamp, queueing_delay: Duration) {
        if requested > self.answered_request {
            self.answered_request = requested;
            self.queueing_delay = queueing_delay;
        }
    }

    /// Records an incoming message. If this node was deaf, returns for how long.
    pub(crate) fn record_message(&mut self, now: Timestamp) -> Option<Duration> {
        let silence = now.since(self.last_message_at);
        if silence > OUTAGE.of(self.interval) {
            self.outage_ended_at = now;
        }
        self.last_message_at = now;

        let was_deaf = std::mem::take(&mut self.deaf);
        was_deaf.then_some(silence)
    }

    /// Records that `count` peers were marked dead, leaving `live` peers.
    ///
    /// Returns the number of recent deaths if they amount to a mass failure.
    pub(crate) fn record_deaths(
        &mut self,
        count: usize,
        live: usize,
        now: Timestamp,
    ) -> Option<usize> {
        let begin = now - MASS_FAILURE_TIME.of(self.interval);
        self.deaths.retain(|(at, _)| *at >= begin);
        self.deaths.push((now, count));

        let recent: usize = self.deaths.iter().map(|(_, count)| count).sum();
        let is_mass_failure = recent >= MIN_MASS_FAILURE && recent >= live;
        if is_mass_failure {
            // Report it once.
            self.deaths.clear();
        }
        is_mass_failure.then_some(recent)
    }

    /// Checks for deafness, and returns `true` once each time that it begins.
    pub(crate) fn detect_deafness(&mut self, now: Timestamp, live_peers: usize, lag: &Lag) -> bool {
        let paused = lag.paused_between(self.last_message_at, now);
        let silence = now.since(self.last_message_at).saturating_sub(paused);

        // With a single peer, silence more likely means that the peer has failed.
        let has_become_deaf =
            !self.deaf && live_peers >= 2 && silence > DEAF_AFTER.of(self.interval);
        if has_become_deaf {
            self.deaf = true;
        }
        has_become_deaf
    }
}
