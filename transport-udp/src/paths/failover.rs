//! Moves to another address of a peer when a message to it stays unanswered.
//!
//! ```text
//! message ── step ──► probe its address ── step ──► probe the others ── echo ──► send it again
//! ```
//!
//! Anything from the first address ends this. It was probed first, so on a path that is only slow,
//! its echo comes first too.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chitchat_transport::Destination;
use tokio::time::Instant;

use super::{Path, PathTable};

/// A step takes this long, plus twice the round trip of the address's last probe.
const LEAST_STEP: Duration = Duration::from_millis(150);
/// How long an echo may take.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(2);
/// How many of the latest unanswered messages are sent again, and up to which length in bytes.
const REPEATED: usize = 4;
const REPEATED_LEN: usize = 4_096;
/// How many addresses are watched at a time.
const MAX_WATCHES: usize = 256;

/// The wait for an answer from one address.
#[derive(Debug)]
pub(super) struct Watch {
    path: Path,
    to: Destination,
    unanswered: VecDeque<Bytes>,
    since: Instant,
    stage: Stage,
    due: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sent,
    Probed,
    Searching,
}

impl PathTable {
    /// A message is being sent. True if that has changed [`next_due`](Self::next_due).
    pub(crate) fn expect_answer(
        &mut self,
        path: Path,
        to: &Destination,
        message: &Bytes,
        now: Instant,
    ) -> bool {
        // The peer watches its own request.
        let is_reply = to.reply_path().is_some_and(|it| to.addrs().contains(&it.remote()));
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
        let watch = self.watches.entry(path.addr).or_insert_with(|| {
            let (to, unanswered) = (to.clone(), VecDeque::new());
            Watch { path, to, unanswered, since: now, stage: Stage::Sent, due }
        });
        // All messages of a watch are for one node, even if an address changes hands.
        if message.len() <= REPEATED_LEN && watch.to.node_id() == to.node_id() {
            if watch.unanswered.len() == REPEATED {
                watch.unanswered.pop_front();
            }
            watch.unanswered.push_back(message.clone());
        }
        is_new
    }

    /// When to call [`take_probes`](Self::take_probes).
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.watches.values().map(|watch| watch.due).min()
    }

    /// The paths on which to send a probe now.
    pub(crate) fn take_probes(&mut self, now: Instant) -> Vec<Path> {
        let mut probes = Vec::new();
        for (addr, mut watch) in std::mem::take(&mut self.watches) {
            match watch.stage {
                _ if watch.due > now => {}
                Stage::Sent if self.is_suspicious(&watch) => {
                    (watch.stage, watch.due) = (Stage::Probed, now + self.step(addr));
                    self.note_probed(addr, &watch.to, now);
                    probes.push(watch.path);
                }
                Stage::Probed => {
                    (watch.stage, watch.due) = (Stage::Searching, now + LONGEST_ROUND_TRIP);
                    for path in self.alternatives(&watch.to, addr, now).collect::<Vec<_>>() {
                        self.note_probed(path.addr, &watch.to, now);
                        probes.push(path);
                    }
                }
                Stage::Sent | Stage::Searching => continue,
            }
            self.watches.insert(addr, watch);
        }
        probes
    }

    /// A probe to `addr` was answered. Returns the messages to send again, which now go there.
    pub(crate) fn echoed(&mut self, addr: SocketAddr, now: Instant) -> Vec<(Destination, Bytes)> {
        let Some(state) = self.addrs.get_mut(&addr) else { return Vec::new() };
        let Some(probed) = state.probed.take() else { return Vec::new() };
        state.round_trip = now.saturating_duration_since(probed).min(LONGEST_ROUND_TRIP);
        self.heard(addr, now);
        let is_waiting =
            |it: &&Watch| it.stage == Stage::Searching && it.to.addrs().contains(&addr);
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

    /// A push gets no reply. So one unanswered message is worth a probe only if its address has
    /// never been heard from, or if its whole family has been silent since.
    fn is_suspicious(&self, watch: &Watch) -> bool {
        let addr = watch.path.addr;
        self.addrs.peek(&addr).is_none_or(|state| state.heard.is_none() || state.unanswered > 1)
            || self.families.heard_at(addr) < Some(watch.since)
    }

    fn step(&self, addr: SocketAddr) -> Duration {
        LEAST_STEP + self.addrs.peek(&addr).map_or(Duration::ZERO, |state| state.round_trip * 2)
    }

    fn alternatives(
        &self,
        to: &Destination,
        current: SocketAddr,
        now: Instant,
    ) -> impl Iterator<Item = Path> {
        let others = to.addrs().iter().copied().filter(move |addr| {
            *addr != current && self.family_may_try(*addr, now) && !self.is_rejected(*addr, now)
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
