//! Rate-limits log lines, so that peers cannot flood the log.
//!
//! Two rules apply. A lasting condition, called a *state* here, is logged once while it lasts. In
//! addition, each *kind* of line has a *burst*: the maximum number of lines per minute.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use chitchat_protocol::{NodeId, Timestamp};

use crate::logging::Line;

/// The window within which each kind of line is counted against its burst.
const WINDOW: Duration = Duration::from_mins(1);
/// A state that is not reported for this long has ended. If it returns, it is logged again.
const STATE_EXPIRY: Duration = Duration::from_hours(1);
/// Maximum number of remembered states. Peers can cause new ones, so the map needs a bound.
const MAX_STATES: usize = 1_024;
/// Maximum number of entries in `kinds`, which has one per member for some kinds.
const MAX_KINDS: usize = 1_024;

/// Decides which lines to log, and counts the suppressed ones.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    /// The current window of each kind, and for some kinds of each member.
    kinds: BTreeMap<(&'static str, Option<NodeId>), KindWindow>,
    /// When each state was last reported.
    states: HashMap<String, Timestamp>,
    /// When to remove expired entries from both maps.
    prune_at: Timestamp,
}

/// The recent lines of one kind.
#[derive(Debug)]
struct KindWindow {
    /// The start of the current window.
    since: Timestamp,
    /// For each line logged in this window, the peer that caused it.
    written: Vec<Option<NodeId>>,
    /// The number of lines suppressed since the last logged one, including in earlier windows.
    suppressed: u64,
}

impl LogLimiter {
    /// Decides whether to write a line now, and returns `None` if it must be suppressed.
    ///
    /// Otherwise, returns how many lines of its kind were suppressed since the last one.
    pub(crate) fn allow(&mut self, line: Line, now: Timestamp) -> Option<u64> {
        if now >= self.prune_at {
            self.prune(now);
        }

        if let Some(state) = &line.state
            && let Some(last_reported) = self.states.get_mut(state)
        {
            let is_ongoing = now.since(*last_reported) < STATE_EXPIRY;
            *last_reported = now;
            if is_ongoing {
                return None;
            }
        }

        if self.kinds.len() >= MAX_KINDS {
            // Without certificates, a peer can invent any number of members. Forgetting them all
            // only allows each a few more lines.
            self.kinds.retain(|(_, member), _| member.is_none());
        }

        let fresh = KindWindow { since: now, written: Vec::new(), suppressed: 0 };
        let kind = self.kinds.entry((line.kind, line.member)).or_insert(fresh);
        if now.since(kind.since) >= WINDOW {
            kind.since = now;
            kind.written.clear();
        }

        let same_cause = kind.written.iter().filter(|cause| **cause == line.cause).count();
        // One peer gets at most half of the burst, so that it cannot crowd out lines about others.
        let cause_used_its_half = line.cause.is_some() && same_cause >= line.burst / 2;
        if cause_used_its_half || kind.written.len() >= line.burst {
            kind.suppressed += 1;
            return None;
        }

        kind.written.push(line.cause);
        let suppressed = std::mem::take(&mut kind.suppressed);
        if let Some(state) = line.state {
            self.remember(state, now);
        }
        Some(suppressed)
    }

    fn prune(&mut self, now: Timestamp) {
        self.prune_at = now + WINDOW;
        self.kinds.retain(|(_, member), kind| {
            let kept_for = if kind.suppressed > 0 { STATE_EXPIRY } else { WINDOW };
            member.is_none() || now.since(kind.since) < kept_for
        });
        self.states.retain(|_, last| now.since(*last) < STATE_EXPIRY);
    }

    fn remember(&mut self, state: String, now: Timestamp) {
        if self.states.len() < MAX_STATES {
            self.states.insert(state, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use chitchat_transport::Report;

    use super::*;
    use crate::logging;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_millis(seconds * 1_000)
    }

    #[test]
    fn a_kind_gets_its_burst_and_the_next_line_tells_how_many_were_left_out() {
        let mut limiter = LogLimiter::default();
        let line = |kind| Line { kind, member: None, cause: None, burst: 2, state: None };
        assert_eq!(limiter.allow(line("deaf"), at(0)), Some(0));
        assert_eq!(limiter.allow(line("deaf"), at(1)), Some(0));
        assert_eq!(limiter.allow(line("deaf"), at(2)), None);
        assert_eq!(limiter.allow(line("deaf"), at(59)), None);
        assert_eq!(limiter.allow(line("paused"), at(59)), Some(0), "kinds are independent");
        assert_eq!(limiter.allow(line("deaf"), at(60)), Some(2));
    }

    #[test]
    fn a_state_is_written_once_while_it_lasts_and_again_when_it_returns() {
        let mut limiter = LogLimiter::default();
        let line = |state: &str| {
            let state = Some(state.into());
            Line { kind: "rejected", member: None, cause: None, burst: 8, state }
        };
        let hour = 3_600;
        assert_eq!(limiter.allow(line("by b"), at(0)), Some(0));
        for minute in 1..600 {
            assert_eq!(limiter.allow(line("by b"), at(minute * 60)), None);
        }
        assert_eq!(limiter.allow(line("by c"), at(10 * hour)), Some(0), "another state");
        assert_eq!(limiter.allow(line("by b"), at(11 * hour)), Some(0), "it was over");
    }

    #[test]
    fn one_peer_cannot_hide_what_the_log_says_about_another() {
        let mut limiter = LogLimiter::default();
        let rejected_by = |node_id: &str, reason: String| {
            let addr = "192.0.2.1:7280".parse().unwrap();
            let (node_id, reason) = (Some(node_id.into()), reason.into());
            logging::report_line(&Report::RejectedByPeer { node_id, addr, reason }, true).unwrap()
        };
        for number in 0..100 {
            limiter.allow(rejected_by("mallory", format!("revoked: {number}")), at(0));
        }
        assert_eq!(limiter.allow(rejected_by("honest", "expired".into()), at(1)), Some(96));
    }

    #[test]
    fn states_and_members_without_number_take_bounded_memory() {
        let mut limiter = LogLimiter::default();
        for number in 0..3_000 {
            let (state, member) = (Some(number.to_string()), Some(number.to_string().into()));
            limiter.allow(
                Line { kind: "rejected", member, cause: None, burst: usize::MAX, state },
                at(0),
            );
            assert!(limiter.kinds.len() <= MAX_KINDS);
        }
        assert_eq!(limiter.states.len(), MAX_STATES);
    }
}
