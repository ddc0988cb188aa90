//! Tracks which *carrier* each peer uses: the preferred protocol, or its fallback.
//!
//! This state outlives connections, because it matters most for the dial after one has closed. It
//! determines the *head start*, during which only the preferred carrier is dialled, and schedules
//! the *retries* of that carrier for peers on the fallback.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::connections::carrier::Carrier;
use crate::connections::jitter::jittered;
use crate::connections::link::Link;
use crate::connections::protocol::Wire;
use crate::connections::race::ATTEMPT_DELAY;

/// How long a message shows that its carrier works, and how long a disconnected peer is kept.
///
/// It must cover the period in which this node may be the first to report the peer as crashed after
/// finding its port closed (rule R2).
const RECENT: Duration = Duration::from_secs(30);
/// The head start if the preferred carrier evidently reaches the peer. It outlasts the time that a
/// busy peer lets a client wait.
pub(super) const LONGEST_HEAD_START: Duration = Duration::from_secs(2);
/// The delay before the first retry. Each further one doubles it.
const FIRST_RETRY: Duration = Duration::from_secs(2);
/// The first retry for a new peer waits this many times as long as the fallback's handshake took. A
/// slow one suggests a seed that is overloaded by joining nodes, and has no time for a second one.
const HANDSHAKES_PER_RETRY: u32 = 15;
/// Bounds how long a peer stays on the fallback after the network is repaired.
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// The minimum time on the fallback before a warning. There is none if the first retry succeeds.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// The minimum time between two warnings, across all peers.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// The carriers of all recently connected peers.
#[derive(Debug)]
pub(crate) struct Peers {
    by_node: HashMap<Arc<str>, PeerState>,
    /// The current head start, which follows the latest dial over the preferred carrier.
    ///
    /// It is longer where handshakes are slow, and zero after a failed retry. Even then the
    /// preferred carrier usually wins where it works, because its handshake takes one round trip
    /// instead of three.
    head_start: Duration,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
struct PeerState {
    carrier: Carrier,
    switched_at: Instant,
    /// How long the peer's first handshake took after the first response, if it used the fallback.
    handshake: Duration,
    /// When the latest message arrived over `carrier`.
    received_at: Instant,
    /// When the peer was last seen to have a connection.
    connected_at: Instant,
    /// Retries since the preferred carrier last kept working. A handshake alone does not reset
    /// this, because some middleboxes block a flow only after it.
    retries: u32,
    retry_at: Option<Instant>,
}

impl Default for Peers {
    fn default() -> Self {
        Self { by_node: HashMap::new(), head_start: ATTEMPT_DELAY, warned_at: None }
    }
}

impl Peers {
    fn entry(&mut self, node_id: &Arc<str>, handshake: Duration, now: Instant) -> &mut PeerState {
        self.by_node.entry(Arc::clone(node_id)).or_insert(PeerState {
            carrier: Carrier::Preferred,
            switched_at: now,
            handshake,
            received_at: now,
            connected_at: now,
            retries: 0,
            retry_at: None,
        })
    }

    /// Records that `link` is in use for its peer.
    pub(super) fn record<W: Wire>(&mut self, link: &Link<W>, now: Instant) {
        // Ignore an old connection that is only in use again because its replacement broke. It may
        // not work either.
        if let Some(peer) = self.by_node.get(link.node_id())
            && link.received_at() < peer.received_at
        {
            return;
        }

        let carrier = link.wire.info().carrier;
        let peer = self.entry(link.node_id(), Duration::ZERO, now);
        if peer.carrier != carrier {
            peer.carrier = carrier;
            peer.switched_at = now;
            peer.retry_at = None;
        }
        peer.received_at = link.received_at();
        peer.connected_at = now;

        if carrier == Carrier::Preferred && peer.received_at >= peer.switched_at + RECENT {
            peer.retries = 0;
        }
    }

    pub(super) fn forget_unused(&mut self, now: Instant) {
        self.by_node.retain(|_, peer| now < peer.connected_at + RECENT);
    }

    /// Returns whether a node can be expected to answer over `carrier`.
    ///
    /// If the node has sent nothing recently, any carrier that some peer uses qualifies.
    pub(super) fn is_in_use(&self, node_id: &str, carrier: Carrier, now: Instant) -> bool {
        match self.by_node.get(node_id).filter(|peer| now < peer.received_at + RECENT) {
            Some(peer) => peer.carrier == carrier,
            None => self.by_node.values().any(|peer| peer.carrier == carrier),
        }
    }

    /// Returns how long the preferred carrier is dialled alone.
    pub(super) fn head_start(&self, node_id: Option<&Arc<str>>) -> Duration {
        match node_id.and_then(|node_id| self.by_node.get(node_id)) {
            Some(peer) if peer.carrier == Carrier::Fallback => Duration::ZERO,
            _ => self.head_start,
        }
    }

    /// Adapts the head start to a successful handshake over the preferred carrier.
    pub(super) fn preferred_took(&mut self, handshake: Duration) {
        self.head_start = (ATTEMPT_DELAY + handshake).min(LONGEST_HEAD_START);
    }

    /// Records the duration of a handshake over the fallback, if the peer is new.
    pub(super) fn fallback_took(&mut self, node_id: &Arc<str>, handshake: Duration) {
        self.entry(node_id, handshake, Instant::now());
    }

    /// Removes the head start after a failed retry.
    pub(super) fn preferred_failed(&mut self) {
        self.head_start = Duration::ZERO;
    }

    /// Returns whether a retry is due for this peer, and if so, counts it as started.
    ///
    /// Schedules the next retry if none is pending.
    pub(super) fn take_retry(&mut self, node_id: &str, now: Instant) -> bool {
        let Some(peer) = self.by_node.get_mut(node_id) else { return false };
        let retry_at = *peer.retry_at.get_or_insert_with(|| {
            // Four doublings reach the longest delay.
            let backoff = FIRST_RETRY * (1 << peer.retries.min(4));
            let if_overloaded = std::mem::take(&mut peer.handshake) * HANDSHAKES_PER_RETRY;
            let delay = backoff.max(if_overloaded).min(LONGEST_RETRY);
            // Peers that fell back together must not retry together.
            now + jittered(delay, &mut rand::rng())
        });
        if now < retry_at {
            return false;
        }

        peer.retry_at = None;
        peer.retries = peer.retries.saturating_add(1);
        true
    }

    /// Returns whether to warn that this peer is on the fallback, and if so, records the warning.
    pub(super) fn take_warning(&mut self, node_id: &str, now: Instant) -> bool {
        let Some(peer) = self.by_node.get(node_id) else { return false };

        // A second retry shows that the first has not helped. The peer's retries are not visible.
        let delay = if peer.retries > 1 { WARN_AFTER } else { LONGEST_RETRY + WARN_AFTER };
        let has_lasted = now >= peer.switched_at + delay;

        let is_due = has_lasted && self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }
}
