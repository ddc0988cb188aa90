//! The state of one connection, independent of its protocol.
//!
//! The connection's task records what it sends and receives in a [`Link`]. The hub's periodic
//! checks use those timestamps to find connections that are broken or idle.
//!
//! The *hub* manages all connections of a transport, and the task is
//! [`Protocol::carry`](crate::connections::Protocol::carry), which documents when to record what. A
//! *failover* dials the peer's other addresses while this connection is unresponsive.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::connections::allowance::SharedBucket;
use crate::connections::carrier::Carrier;
use crate::connections::code::CloseCode;
use crate::connections::failover::Failover;
use crate::connections::lock;
use crate::connections::protocol::Wire;
use crate::connections::queue::SendQueue;
use crate::connections::round_trip::RoundTrip;
use crate::connections::temporary::Review;
#[cfg(feature = "tls")]
use crate::connections::trust::Proof;
use crate::{Destination, InboxShare, ReplyPath};

/// A connection is closed if the peer has not answered for this long, plus a round trip. A peer's
/// transport answers within milliseconds even if its application is busy, so the rest is room for
/// retransmissions. Much longer, and messages would keep going into a dead connection instead of
/// causing a new dial.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection is also closed if the peer has not read for this long, even if it still sends. Its
/// queue would use up the memory that all peers share. This is well above `ANSWER_TIMEOUT`, because
/// a slow link or a rate limit also blocks writes for a while.
const STUCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The node at the other end of a connection.
#[derive(Debug)]
#[non_exhaustive]
pub enum RemoteNode {
    /// An unauthenticated peer, with the node id that it claims.
    Claimed(Arc<str>),
    /// A peer that is authenticated by its certificate.
    #[cfg(feature = "tls")]
    Verified(Box<Proof>),
}

impl RemoteNode {
    /// Returns the peer's node id.
    #[must_use]
    pub fn node_id(&self) -> &Arc<str> {
        match self {
            RemoteNode::Claimed(node_id) => node_id,
            #[cfg(feature = "tls")]
            RemoteNode::Verified(proof) => &proof.identity.node_id,
        }
    }

    /// Returns the peer's node id, if it is authenticated.
    #[must_use]
    pub fn verified_node_id(&self) -> Option<&Arc<str>> {
        match self {
            RemoteNode::Claimed(_) => None,
            #[cfg(feature = "tls")]
            RemoteNode::Verified(proof) => Some(&proof.identity.node_id),
        }
    }
}

/// A connection, as all tasks see it. `W` is the protocol's part.
#[derive(Debug)]
pub struct Link<W> {
    /// The connection's id, unique within the transport.
    pub token: u64,
    /// The node at the other end.
    pub node: RemoteNode,
    /// The address that was dialled; `None` if the peer has dialled.
    pub dialled: Option<SocketAddr>,
    /// The protocol's handle, with which any task can inspect or close the connection.
    pub wire: W,
    /// Messages that wait to be sent.
    pub queue: SendQueue,
    /// The rate limit for incoming messages, which the connection's task enforces by pausing reads.
    pub bucket: SharedBucket,
    /// When the oldest unanswered message was sent.
    ///
    /// The connection is closed after 3 s plus a round trip, unless messages still arrive.
    pub unanswered: Since,
    /// When a write began to wait for the peer to read, in protocols that can tell.
    ///
    /// The connection is closed if that lasts for 10 s.
    pub stuck: Since,
    /// The peer's share of the receive queue.
    pub(crate) inbox: Option<InboxShare>,
    pub(crate) round_trip: RoundTrip,
    pub(crate) failover: Failover,
    /// Set if the connection was dialled from a temporary port.
    pub(crate) review: Mutex<Option<Review>>,
    first_round_trip: Mutex<Duration>,
    peer_addrs: Mutex<Option<Arc<[SocketAddr]>>>,
    established: Instant,
    received_at: Mutex<Instant>,
    sent_at: Mutex<Instant>,
    confirmed: AtomicBool,
    closing: AtomicBool,
    planned_close: Mutex<Option<PlannedClose>>,
}

/// When and how to close a connection that is no longer used for sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PlannedClose {
    /// The code that is sent to the peer.
    pub(crate) code: CloseCode,
    /// Whether this node closes it when it is quiet; otherwise the peer does.
    pub(crate) by_us: bool,
    /// When this node closes it, quiet or not.
    pub(crate) deadline: Instant,
}

/// What a [`Hub`](crate::connections::Hub) gives to a new connection.
#[derive(Debug)]
pub(crate) struct LinkParts {
    pub(crate) token: u64,
    pub(crate) queue: SendQueue,
    pub(crate) bucket: SharedBucket,
    pub(crate) inbox: Option<InboxShare>,
}

impl<W: Wire> Link<W> {
    pub(crate) fn new(
        parts: LinkParts,
        node: RemoteNode,
        dialled: Option<SocketAddr>,
        wire: W,
    ) -> Self {
        let now = Instant::now();
        let LinkParts { token, queue, bucket, inbox } = parts;
        let first_round_trip = Mutex::new(wire.info().round_trip);
        Self {
            token,
            node,
            dialled,
            wire,
            queue,
            bucket,
            unanswered: Since::default(),
            stuck: Since::default(),
            inbox,
            round_trip: RoundTrip::default(),
            failover: Failover::default(),
            review: Mutex::default(),
            first_round_trip,
            peer_addrs: Mutex::default(),
            established: now,
            received_at: Mutex::new(now),
            sent_at: Mutex::new(now),
            confirmed: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            planned_close: Mutex::default(),
        }
    }

    /// Returns the id of the node at the other end.
    #[must_use]
    pub fn node_id(&self) -> &Arc<str> {
        self.node.node_id()
    }

    /// Returns the peer's current address.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.wire.remote()
    }

    /// Returns the round-trip time at the start, if measured. Later samples depend on the load.
    pub(crate) fn first_round_trip(&self) -> Option<Duration> {
        Some(*lock(&self.first_round_trip)).filter(|time| !time.is_zero())
    }

    /// Returns the peer's usable addresses, according to the latest message that listed any.
    pub(crate) fn peer_addrs(&self) -> Option<Arc<[SocketAddr]>> {
        lock(&self.peer_addrs).clone()
    }

    /// Records the destination of a message that is queued on this connection.
    pub(crate) fn note_destination(&self, to: &Destination) {
        if to.node_id().is_some() && !to.addrs().is_empty() {
            *lock(&self.peer_addrs) = Some(Arc::clone(to.addrs()));
        }
    }

    /// Returns when the last message arrived, or else when the handshake finished.
    pub(crate) fn received_at(&self) -> Instant {
        *lock(&self.received_at)
    }

    /// Returns the reply path for messages that arrive on this connection.
    pub(crate) fn reply_path(&self) -> ReplyPath {
        ReplyPath::new(self.remote(), self.token)
    }

    /// Returns whether all queued messages have been sent.
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        self.queue.is_empty() && self.wire.is_flushed()
    }

    /// Records that a message is being sent, and starts the wait for a reply or acknowledgement.
    pub fn note_sent(&self) {
        let now = Instant::now();
        *lock(&self.sent_at) = now;
        self.unanswered.begin(now);
    }

    /// Records that a message has arrived, and ends the wait for an answer if the peer is also
    /// receiving.
    pub(crate) fn note_received(&self) {
        self.confirm();
        *lock(&self.received_at) = Instant::now();

        if self.wire.info().is_acknowledged {
            self.unanswered.end();
            self.failover.note_answered();
        }
    }

    /// Records that the peer has accepted this node.
    ///
    /// Call this when data arrives. A finished handshake is not enough, because the peer may still
    /// reject this node's identity. The first call also provides a sample of the round-trip time.
    pub fn confirm(&self) {
        let was_confirmed = self.confirmed.swap(true, Ordering::Relaxed);
        if was_confirmed {
            return;
        }

        self.round_trip.took(self.established.elapsed());
        // Until now, a listener's only sample may have included the handshake's signatures.
        if self.dialled.is_none() {
            let latest = self.wire.info().round_trip;
            let mut first = lock(&self.first_round_trip);
            *first = latest.min(*first);
        }
    }

    /// Returns whether the peer has accepted this node, which a finished handshake does not imply.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::Relaxed)
    }

    /// Returns the time since the connection was established.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.established)
    }

    /// Returns the time since the last message in either direction.
    pub(crate) fn idle_time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.received_at().max(*lock(&self.sent_at)))
    }

    /// Returns how long the peer should take to respond over another carrier at the same address.
    ///
    /// The usual wait alone can be far below the round-trip time: while several messages are in
    /// flight, the answer to an earlier one ends the wait for the latest.
    pub(crate) fn response_time(&self) -> Duration {
        let usual_wait = self.failover.monitor().usual_wait();
        match self.wire.info().carrier {
            Carrier::Preferred => usual_wait.max(self.wire.info().round_trip),
            // TCP's estimate is never updated, so one slow handshake would count for good.
            Carrier::Fallback => usual_wait,
        }
    }

    /// Returns whether an answer is so late that the hub is about to try another path to the peer.
    ///
    /// Check this in [`Protocol::look_after`](crate::connections::Protocol::look_after). A protocol
    /// without acknowledgements should then send a ping, whose answer prevents a needless dial.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.unanswered.holds() && self.failover.monitor().is_probing()
    }

    /// Returns whether the peer has been silent, or has not read, for too long.
    #[must_use]
    pub fn is_lost(&self, now: Instant) -> bool {
        let exceeds =
            |since: &Since, limit| since.elapsed(now).is_some_and(|elapsed| elapsed >= limit);
        let timeout = ANSWER_TIMEOUT + self.round_trip.get();

        // While messages still arrive, this node's uplink may only be congested.
        let is_silent = exceeds(&self.unanswered, timeout) && now >= self.received_at() + timeout;
        is_silent || exceeds(&self.stuck, STUCK_TIMEOUT)
    }

    /// Returns whether the peer has acknowledged nothing for `limit` plus a round trip. That is never
    /// the case in a protocol that does not report acknowledgements.
    pub(crate) fn is_unacknowledged(&self, now: Instant, limit: Duration) -> bool {
        let silence = self.unanswered.elapsed(now).unwrap_or_default();
        silence >= limit + self.round_trip.get() && !self.wire.info().is_acknowledged
    }

    /// Restarts the timeouts of [`is_lost`](Self::is_lost).
    pub fn restart_waits(&self, now: Instant) {
        self.unanswered.restart(now);
        self.stuck.restart(now);
    }

    /// Starts closing the connection, and sends the peer the code and the reason.
    pub fn close(&self, code: CloseCode, reason: &str) {
        let was_closing = self.closing.swap(true, Ordering::Relaxed);
        if !was_closing {
            self.wire.close(code, reason);
        }
    }

    /// Returns whether this node has closed the connection. Its task may still be sending the
    /// reason.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Returns when and how the connection will be closed, if that is planned.
    pub(crate) fn planned_close(&self) -> Option<PlannedClose> {
        *lock(&self.planned_close)
    }

    /// Returns whether the connection is scheduled to close, once it is quiet or at a deadline.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.planned_close().is_some()
    }

    /// Schedules the connection to close, unless that is already planned.
    pub(crate) fn plan_close(&self, planned_close: PlannedClose) {
        lock(&self.planned_close).get_or_insert(planned_close);
    }

    /// Cancels the planned close, because the connection is in use again.
    pub(crate) fn cancel_close(&self) {
        *lock(&self.planned_close) = None;
    }
}

/// The time at which a condition began, for as long as it holds.
#[derive(Debug, Default)]
pub struct Since(Mutex<Option<Instant>>);

impl Since {
    /// Records that the condition holds, unless it already does.
    pub fn begin(&self, now: Instant) {
        lock(&self.0).get_or_insert(now);
    }

    /// Clears the condition, and returns whether it held.
    pub fn end(&self) -> bool {
        lock(&self.0).take().is_some()
    }

    /// Moves the start to `now`, if the condition holds.
    pub fn restart(&self, now: Instant) {
        if let Some(since) = &mut *lock(&self.0) {
            *since = now;
        }
    }

    /// Returns whether the condition holds.
    #[must_use]
    pub fn holds(&self) -> bool {
        lock(&self.0).is_some()
    }

    /// Returns when the condition began, or `None` if it does not hold.
    pub(crate) fn start(&self) -> Option<Instant> {
        *lock(&self.0)
    }

    /// Returns how long the condition has held, or `None` if it does not.
    #[must_use]
    pub fn elapsed(&self, now: Instant) -> Option<Duration> {
        lock(&self.0).map(|since| now.saturating_duration_since(since))
    }
}
