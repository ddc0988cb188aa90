//! Which carrier each peer uses. This outlasts connections, because it matters most for the dial
//! that follows the end of one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;

use crate::connections::link::Link;
use crate::connections::part::Carrier;
use crate::connections::protocol::Wire;
use crate::connections::race::ATTEMPT_DELAY;

/// How long a message shows that its carrier works, and how long a peer without a connection is
/// remembered. For this long, the node may be the first to accuse the peer after a refusal (rule
/// R2), so it must not be shorter.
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
/// A shorter fallback is not worth a warning, and neither is one that the first retry ends.
const WARN_AFTER: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct Peers {
    by_node: HashMap<Arc<str>, PeerState>,
    /// Follows the latest dial over the preferred carrier: it is longer where handshakes are slow,
    /// and zero after a failed retry. Even then the preferred carrier usually wins where it works,
    /// because its handshake takes one round trip instead of three.
    head_start: Duration,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
struct PeerState {
    carrier: Carrier,
    switched_at: Instant,
    /// The duration of its first handshake, if that used the fallback, from the first response.
    handshake: Duration,
    received_at: Instant,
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
        // An old connection is used again if its replacement breaks, whether or not it works.
        if self
            .by_node
            .get(link.node_id())
            .is_some_and(|peer| link.received_at() < peer.received_at)
        {
            return;
        }
        let carrier = link.wire.__carrier();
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

    /// Whether a node can be expected to answer over `carrier`. If it has sent nothing recently,
    /// that holds for any carrier that a peer uses.
    pub(super) fn is_in_use(&self, node_id: &str, carrier: Carrier, now: Instant) -> bool {
        match self.by_node.get(node_id).filter(|peer| now < peer.received_at + RECENT) {
            Some(peer) => peer.carrier == carrier,
            None => self.by_node.values().any(|peer| peer.carrier == carrier),
        }
    }

    /// How long the preferred carrier is dialled alone.
    pub(super) fn head_start(&self, node_id: Option<&Arc<str>>) -> Duration {
        match node_id.and_then(|node_id| self.by_node.get(node_id)) {
            Some(peer) if peer.carrier == Carrier::Fallback => Duration::ZERO,
            _ => self.head_start,
        }
    }

    pub(super) fn preferred_took(&mut self, handshake: Duration) {
        self.head_start = (ATTEMPT_DELAY + handshake).min(LONGEST_HEAD_START);
    }

    pub(super) fn fallback_took(&mut self, node_id: &Arc<str>, handshake: Duration) {
        self.entry(node_id, handshake, Instant::now());
    }

    pub(super) fn preferred_failed(&mut self) {
        self.head_start = Duration::ZERO;
    }

    /// True if a retry of the preferred carrier is now due for this peer.
    pub(super) fn take_retry(&mut self, node_id: &str, now: Instant) -> bool {
        let Some(peer) = self.by_node.get_mut(node_id) else { return false };
        peer.retry_at.get_or_insert_with(|| {
            // Four doublings reach the longest delay.
            let backoff = FIRST_RETRY * (1 << peer.retries.min(4));
            let if_overloaded = std::mem::take(&mut peer.handshake) * HANDSHAKES_PER_RETRY;
            let delay = backoff.max(if_overloaded).min(LONGEST_RETRY);
            // Peers that fell back together must not retry together.
            now + delay.mul_f64(rand::rng().random_range(0.5..1.0))
        });
        let is_due = peer.retry_at.take_if(|at| *at <= now).is_some();
        peer.retries = peer.retries.saturating_add(is_due.into());
        is_due
    }

    /// True if the caller should now warn that this peer is on the fallback.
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
