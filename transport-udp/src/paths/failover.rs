//! Moves to another address of a peer when a message to it stays unanswered.
//!
//! ```text
//! message ── step ──► probe its address ── step ──► probe the others ── echo ──► send it again
//! ```
//!
//! A *step* is a short timeout, and an *echo* is the peer's response to a probe. Any datagram from
//! the first address cancels the failover. That address is probed first, so if the path is only
//! slow, its echo also arrives first.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chitchat_transport::Destination;
use tokio::time::Instant;

use super::{Path, PathTable};

/// The shortest step, to which twice the round trip of the address's last probe is added. Much
/// shorter, and a peer that is briefly busy would cause probes. Two steps are shorter than the
/// default gossip interval, so a failover can finish within the round.
const MIN_STEP: Duration = Duration::from_millis(150);
/// How long to wait for an echo: the longest round trip that is supported. With less, a slow
/// address would never be found. With more, a dead peer would occupy one of `MAX_WATCHES` for
/// longer.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(2);
/// How many of the latest unanswered messages are sent again. With only one, a push would displace
/// the request before it. Many more would cost memory for old messages that later rounds make up
/// for anyway.
const MAX_RESENT: usize = 4;
/// Larger messages are not kept for resending. This is well above the default
/// `preferred_message_len` of 1,400 bytes, so it excludes only single large entries, which could
/// take 64 KiB each.
const MAX_RESENT_LEN: usize = 4_096;
/// How many addresses are watched at a time. With the two limits above, this bounds the messages
/// that are kept for resending to 4 MiB. Further addresses get no probes, and fail over only after
/// `SILENT_AFTER`.
const MAX_WATCHES: usize = 256;

/// The wait for an answer from one address.
#[derive(Debug)]
pub(super) struct Watch {
    path: Path,
    to: Destination,
    /// The messages to resend, oldest first. There are at most [`MAX_RESENT`].
    unanswered: VecDeque<Bytes>,
    /// When the first message was sent.
    since: Instant,
    stage: Stage,
    /// When the current stage times out.
    due: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A message was sent, and has no answer yet.
    Sent,
    /// Its address was probed.
    Probed,
    /// The peer's other addresses were probed.
    Searching,
}

impl PathTable {
    /// Starts or extends the wait for an answer to a message that is being sent.
    ///
    /// Returns whether that may have changed [`next_due`](Self::next_due).
    pub(crate) fn expect_answer(
        &mut self,
        path: Path,
        to: &Destination,
        message: &Bytes,
        now: Instant,
    ) -> bool {
        // A reply needs no watch, because the peer watches its own request.
        let is_reply = to.reply_path().is_some_and(|reply| to.addrs().contains(&reply.remote()));
        if is_reply || self.alternatives(to, path.addr, now).next().is_none() {
            return false;
        }

        let is_new = !self.watches.contains_key(&path.addr);
        if is_new && self.watches.len() >= MAX_WATCHES {
            return false;
        }

        if let Some(state) = self.addrs.get_mut(&path.addr) {
            state.unanswered = state.unanswered.saturating_add(1);
        }
        let due = now + self.step(path.addr);
        let watch = self.watches.entry(path.addr).or_insert_with(|| Watch {
            path,
            to: to.clone(),
            unanswered: VecDeque::new(),
            since: now,
            stage: Stage::Sent,
            due,
        });

        // Keep only messages for the watch's node. The address may have passed to another one.
        if message.len() <= MAX_RESENT_LEN && watch.to.node_id() == to.node_id() {
            if watch.unanswered.len() == MAX_RESENT {
                watch.unanswered.pop_front();
            }
            watch.unanswered.push_back(message.clone());
        }
        is_new
    }

    /// Returns when to call [`take_probes`](Self::take_probes).
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.watches.values().map(|watch| watch.due).min()
    }

    /// Advances the watches that are due, and returns the paths to probe.
    pub(crate) fn take_probes(&mut self, now: Instant) -> Vec<Path> {
        let mut probes = Vec::new();
        for (addr, mut watch) in std::mem::take(&mut self.watches) {
            match watch.stage {
                _ if watch.due > now => {}
                Stage::Sent if self.is_suspicious(&watch) => {
                    watch.stage = Stage::Probed;
                    watch.due = now + self.step(addr);
                    self.note_probed(addr, &watch.to, now);
                    probes.push(watch.path);
                }
                Stage::Probed => {
                    watch.stage = Stage::Searching;
                    watch.due = now + LONGEST_ROUND_TRIP;
                    for path in self.alternatives(&watch.to, addr, now).collect::<Vec<_>>() {
                        self.note_probed(path.addr, &watch.to, now);
                        probes.push(path);
                    }
                }
                // Either the silence is normal, or no address has answered. Drop the watch.
                Stage::Sent | Stage::Searching => continue,
            }
            self.watches.insert(addr, watch);
        }
        probes
    }

    /// Handles an echo from `addr`. Returns the unanswered messages, which the caller has to send
    /// again. They will then go to `addr`.
    pub(crate) fn echoed(&mut self, addr: SocketAddr, now: Instant) -> Vec<(Destination, Bytes)> {
        let Some(state) = self.addrs.get_mut(&addr) else { return Vec::new() };
        let Some(probed) = state.probed.take() else { return Vec::new() };
        state.round_trip = now.saturating_duration_since(probed).min(LONGEST_ROUND_TRIP);
        self.heard(addr, now);

        let is_waiting =
            |watch: &&Watch| watch.stage == Stage::Searching && watch.to.addrs().contains(&addr);
        let silent = self.watches.values().find(is_waiting).map(|watch| watch.path.addr);
        let Some(watch) = silent.and_then(|silent| self.watches.remove(&silent)) else {
            return Vec::new();
        };

        if let Some(state) = self.addrs.get_mut(&watch.path.addr) {
            state.failed = true;
        }
        self.families.fell_silent(watch.path.addr, watch.since);
        watch.unanswered.into_iter().map(|message| (watch.to.clone(), message)).collect()
    }

    /// Returns whether the silence is worth a probe.
    ///
    /// Pushed updates get no reply, so a single unanswered message counts only if its address has
    /// never sent anything, or its whole family has been silent since.
    fn is_suspicious(&self, watch: &Watch) -> bool {
        let addr = watch.path.addr;
        self.addrs.peek(&addr).is_none_or(|state| state.heard.is_none() || state.unanswered > 1)
            || self.families.heard_at(addr) < Some(watch.since)
    }

    fn step(&self, addr: SocketAddr) -> Duration {
        MIN_STEP + self.addrs.peek(&addr).map_or(Duration::ZERO, |state| state.round_trip * 2)
    }

    /// Returns the usable paths to `to`, other than `current`.
    fn alternatives(
        &self,
        to: &Destination,
        current: SocketAddr,
        now: Instant,
    ) -> impl Iterator<Item = Path> {
        let others = to.addrs().iter().copied().filter(move |addr| {
            *addr != current && self.family_may_try(*addr, now) && !self.is_unroutable(*addr, now)
        });
        others.filter_map(|addr| Some(Path { socket: self.local_for(addr)?, addr, source: None }))
    }

    fn note_probed(&mut self, addr: SocketAddr, to: &Destination, now: Instant) {
        self.note_sent(addr, to);
        if let Some(state) = self.addrs.get_mut(&addr) {
            state.probed = Some(now);
        }
    }
}
