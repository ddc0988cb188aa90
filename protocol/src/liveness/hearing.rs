//! Notices when this node is cut off: it hears from nobody, or loses most of its peers (rule D7).

use std::time::Duration;

use crate::liveness::Lag;
use crate::time::Timestamp;
use crate::tuning::{DEAF_AFTER, Intervals, OUTAGE, QUEUED_AFTER_PAUSE};

/// Fewer deaths are not a mass failure, although in a small cluster they are half of the peers.
const MIN_MASS_FAILURE: usize = 3;

/// Deaths within this time count together towards a mass failure.
const MASS_FAILURE_TIME: Intervals = Intervals(2);

/// What this node has lately heard from its peers as a whole.
#[derive(Clone, Debug)]
pub(crate) struct Hearing {
    interval: Duration,
    last_heard: Timestamp,
    deaf: bool,
    /// When and how many peers were marked dead, in the last two intervals.
    deaths: Vec<(Timestamp, usize)>,
    /// The end of the last [`OUTAGE`].
    heard_again_at: Timestamp,
    /// When the latest request that has a reply was sent.
    answered_request: Timestamp,
}

impl Hearing {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Hearing {
        Hearing {
            interval,
            last_heard: now,
            deaf: false,
            deaths: Vec::new(),
            heard_again_at: Timestamp::MIN,
            answered_request: Timestamp::MIN,
        }
    }

    /// Whether a message may have waited in a connection: an outage has just ended, and no request
    /// from about then or later has its reply.
    pub(crate) fn may_be_from_outage(&self, now: Timestamp) -> bool {
        now < self.heard_again_at + QUEUED_AFTER_PAUSE.of(self.interval)
            && self.answered_request < self.heard_again_at - OUTAGE.of(self.interval)
    }

    /// Records the reply to a request that was sent at `requested`.
    pub(crate) fn record_reply(&mut self, requested: Timestamp) {
        self.answered_request = self.answered_request.max(requested);
    }

    /// A message has arrived. Returns how long this node was deaf, if it was.
    pub(crate) fn record_message(&mut self, now: Timestamp) -> Option<Duration> {
        let ended = std::mem::take(&mut self.deaf).then(|| now.since(self.last_heard));
        if now.since(self.last_heard) > OUTAGE.of(self.interval) {
            self.heard_again_at = now;
        }
        self.last_heard = now;
        ended
    }

    /// `count` peers were marked dead, and `live` are left. Returns how many died recently, if that
    /// is at least half of those that were alive.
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

    /// Whether this node has just turned deaf: it has at least two live peers, and has received
    /// nothing for three intervals.
    pub(crate) fn turns_deaf(&mut self, now: Timestamp, live_peers: usize, lag: &Lag) -> bool {
        let paused = lag.paused_between(self.last_heard, now);
        let silence = now.since(self.last_heard).saturating_sub(paused);
        let turns = !self.deaf && live_peers >= 2 && silence > DEAF_AFTER.of(self.interval);
        self.deaf |= turns;
        turns
    }
}
