//! A transport's way to deliver messages and reports, and to count and log failures.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;

use crate::addr::canonical;
use crate::counters::TransportCounters;
use crate::destination::Destination;
use crate::errno::{Class, Failure, classify_send};
use crate::error::SendError;
use crate::failure_log::FailureLog;
use crate::inbound::{Inbound, InboundMessage, Report, UnreachableReason};
use crate::inbox::{InboxFull, InboxGauge, InboxSender, InboxShare};
use crate::reports::Reports;
use crate::stats::TransportStats;
use crate::sync::lock;

/// Connects the tasks of a transport with its node.
///
/// It delivers messages and reports, keeps counters, and summarises failures for the log.
///
/// Share it between the tasks and the sender, and [close](Self::close) it with the transport.
///
/// ```
/// use chitchat_transport::{
///     EventSink, InboundMessage, InboxLimits, ReplyPath, TransportReceiver, inbox,
/// };
///
/// let (sender, mut receiver) = inbox(InboxLimits::default());
/// let sink = EventSink::new(sender);
/// let from = ReplyPath::new("192.0.2.1:7280".parse()?, 0);
/// sink.deliver(InboundMessage::new(b"hello".as_slice().into(), from));
/// assert!(receiver.try_recv().is_some());
/// assert_eq!((sink.stats().messages_received, sink.stats().bytes_received), (1, 5));
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug)]
pub struct EventSink {
    /// The transport's counters.
    pub counters: TransportCounters,
    reports: Reports,
    log: Mutex<FailureLog>,
    /// Removed on closing, so that the receiver ends.
    inbox: Mutex<Option<InboxSender>>,
    pub(crate) gauge: InboxGauge,
}

impl EventSink {
    /// Creates a sink that delivers to this queue.
    #[must_use]
    pub fn new(inbox: InboxSender) -> Self {
        Self {
            counters: TransportCounters::default(),
            reports: Reports::default(),
            log: Mutex::default(),
            gauge: InboxGauge::of(&inbox),
            inbox: Mutex::new(Some(inbox)),
        }
    }

    /// Delivers a message to the node. If the queue is full, the message is dropped and counted.
    pub fn deliver(&self, message: InboundMessage) {
        let len = message.bytes.len();
        let queued = match self.inbox().as_ref() {
            Some(inbox) => inbox.push(Inbound::Message(message)),
            None => Err(InboxFull),
        };
        self.counters.arrived(len, queued);
    }

    /// Returns a peer's share of the receive queue, or `None` if the transport is closed.
    ///
    /// All connections of the peer use the same share.
    pub(crate) fn share_of_inbox(&self, peer: &Arc<str>) -> Option<InboxShare> {
        self.inbox().as_ref().map(|inbox| inbox.share(peer))
    }

    /// Delivers a message through its connection's share of the queue.
    ///
    /// If that is full, the message is dropped and counted.
    #[cfg(feature = "connections")]
    pub(crate) fn deliver_by(&self, share: &InboxShare, message: InboundMessage) {
        let len = message.bytes.len();
        self.counters.arrived(len, share.push(Inbound::Message(message)));
    }

    /// Delivers a report to the node.
    ///
    /// Reports about the same address are rate-limited, and the suppressed ones are counted.
    pub fn tell(&self, report: Report) {
        self.try_tell(report);
    }

    /// Like [`tell`](Self::tell), for the rejected identity of a peer that was dialled at `addr`.
    #[cfg(feature = "tls")]
    pub(crate) fn tell_of_dial(&self, addr: SocketAddr, report: Report) {
        if let Some(inbox) = self.inbox().as_ref() {
            self.reports.tell_of_dial(addr, report, inbox, &self.counters);
        }
    }

    /// Like [`tell`](Self::tell), but returns whether the report was delivered.
    pub(crate) fn try_tell(&self, report: Report) -> bool {
        let inbox = self.inbox();
        inbox.as_ref().is_some_and(|inbox| self.reports.tell(report, inbox, &self.counters))
    }

    /// Reports that an address is unreachable. `node_id` is the node that should have been there.
    pub fn unreachable(
        &self,
        addr: SocketAddr,
        node_id: Option<Arc<str>>,
        reason: UnreachableReason,
    ) {
        self.tell(Report::Unreachable { node_id, addr, reason });
    }

    /// Reports a closed port of `node_id` to the failure detector, as [`Inbound::Refused`].
    ///
    /// To inform the operator, also call [`unreachable`](Self::unreachable).
    pub fn refused(&self, addr: SocketAddr, node_id: Arc<str>) {
        self.hint(Inbound::Refused { node_id, addr: canonical(addr) });
    }

    /// Tells the node that a connection to `node_id` broke: see [`Inbound::ConnectionLost`].
    pub fn connection_lost(&self, node_id: Arc<str>) {
        self.hint(Inbound::ConnectionLost { node_id });
    }

    /// Delivers an event about a closed port or a lost connection.
    ///
    /// Unauthenticated senders can cause these at any rate, so together they get only one peer's
    /// share of the inbox, under a name that no node has.
    fn hint(&self, hint: Inbound) {
        let share = self.share_of_inbox(&Arc::from(""));
        let queued = match share {
            Some(share) => share.push(hint),
            None => Err(InboxFull),
        };
        if queued.is_err() {
            self.counters.reports_suppressed.add(1);
        }
    }

    /// Reports that a peer has rejected this node. Truncate and escape its explanation first.
    pub fn rejected(&self, addr: SocketAddr, node_id: Option<Arc<str>>, reason: Arc<str>) {
        self.counters.failure("rejected by peer");
        self.tell(Report::RejectedByPeer { node_id, addr, reason });
    }

    /// Sends a message along the reply path, or to the first address that accepts it.
    ///
    /// This is for transports without a queue, whose network accepts or rejects a message
    /// immediately. `len` is the message's size. `attempt` sends it to one address, and must not
    /// block.
    ///
    /// Counts what was sent, rejected and dropped, and reports unreachable addresses. If all are
    /// unreachable, the message is dropped, which is not an error.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::QueueFull`] if the network has no room ([`Class::WouldBlock`] or
    /// `ENOBUFS`), and [`SendError::NoUsableAddress`] if the destination has neither a reply path
    /// nor an address.
    pub fn send_to_any(
        &self,
        to: &Destination,
        len: usize,
        mut attempt: impl FnMut(SocketAddr) -> io::Result<()>,
    ) -> Result<(), SendError> {
        let reply_addr = to.reply_path().map(|path| path.remote());
        let mut outcome = Err(SendError::NoUsableAddress);

        for addr in reply_addr.into_iter().chain(to.addrs().iter().copied()) {
            let Err(error) = attempt(addr) else {
                self.counters.sent(len);
                return Ok(());
            };

            let Failure { name, class } = classify_send(&error);
            outcome = match class {
                Class::WouldBlock => Err(SendError::QueueFull),
                // macOS returns this instead if the queue of an interface or a Unix socket is full.
                Class::Local if name == "ENOBUFS" => Err(SendError::QueueFull),
                _ => Ok(()),
            };

            match class {
                Class::WouldBlock => {}
                Class::Peer(reason) => self.unreachable(addr, to.node_id().cloned(), reason),
                _ => self.os_failure(&Failure { name, class }),
            }
        }

        match &outcome {
            Ok(()) => self.counters.dropped_sending.add(1),
            Err(error) => self.counters.rejected(error),
        }
        outcome
    }

    /// Counts a local error or an exceeded limit, for the statistics and the log.
    ///
    /// Use a fixed set of names, because each keeps its own counter.
    ///
    /// For failures of a peer or the path to it, use [`TransportCounters::failure`]: the node
    /// already logs when a peer dies.
    pub fn failure(&self, name: &'static str) {
        self.counters.failure(name);
        lock(&self.log).record(name);
    }

    /// Counts an operating system error.
    ///
    /// It is logged as a [failure](Self::failure) only if it concerns this host.
    pub fn os_failure(&self, failure: &Failure) {
        match failure.class {
            Class::Local | Class::Socket => self.failure(failure.name),
            _ => self.counters.failure(failure.name),
        }
    }

    /// Returns the summary of failures for the log, if it is due: at most once a minute.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        lock(&self.log).due(Instant::now())
    }

    /// Checks whether a message of this length may be sent.
    ///
    /// Call it first in every `send`. Rejections are counted.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::Closed`] or [`SendError::TooLarge`].
    pub fn may_send(&self, len: usize, limit: usize) -> Result<(), SendError> {
        if self.is_closed() {
            return Err(SendError::Closed);
        }
        if len > limit {
            self.counters.rejected_too_large.add(1);
            return Err(SendError::TooLarge { len, limit });
        }
        Ok(())
    }

    /// Returns the counters, including the length of the node's queue.
    #[must_use]
    pub fn stats(&self) -> TransportStats {
        let mut stats = self.counters.snapshot();
        stats.receive_queue_bytes = self.gauge.queued_bytes();
        stats
    }

    /// Closes the sink.
    ///
    /// The receiver ends after everything has been read and all shares have been dropped.
    pub fn close(&self) {
        *self.inbox() = None;
    }

    /// Returns whether [`close`](Self::close) was called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.inbox().is_none()
    }

    fn inbox(&self) -> MutexGuard<'_, Option<InboxSender>> {
        lock(&self.inbox)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;
    use chitchat_test_support::wait::soon;

    use super::*;
    use crate::contract::TransportReceiver;
    use crate::destination::ReplyPath;
    use crate::inbox::{InboxLimits, inbox};

    fn message(len: usize) -> InboundMessage {
        let from = ReplyPath::new(SocketAddr::from(([127, 0, 0, 1], 1)), 0);
        InboundMessage::new(Bytes::from(vec![0; len]), from)
    }

    #[tokio::test]
    async fn what_the_node_has_no_room_for_is_counted() {
        let (sender, mut receiver) = inbox(InboxLimits { entries: 1, bytes: 1_000 });
        let sink = EventSink::new(sender);
        sink.deliver(message(10));
        sink.deliver(message(10));
        let stats = sink.stats();
        assert_eq!((stats.messages_received, stats.bytes_received), (1, 10));
        assert_eq!((stats.dropped_receive_queue_full, stats.receive_queue_bytes), (1, 74));
        assert!(soon("a message", receiver.recv()).await.is_some());
        let share = sink.share_of_inbox(&"peer".into()).unwrap();
        sink.deliver_by(&share, message(20));
        sink.deliver_by(&share, message(20));
        let stats = sink.stats();
        assert_eq!((stats.messages_received, stats.dropped_receive_queue_full), (2, 2));
    }

    #[tokio::test]
    async fn the_receiving_half_ends_when_it_is_closed_and_the_shares_are_gone() {
        let (sender, mut receiver) = inbox(InboxLimits::default());
        let sink = EventSink::new(sender);
        let share = sink.share_of_inbox(&"peer".into()).unwrap();
        sink.deliver(message(1));
        sink.close();
        assert!(sink.is_closed() && sink.share_of_inbox(&"peer".into()).is_none());
        sink.deliver(message(2));
        assert_eq!(sink.stats().dropped_receive_queue_full, 1, "it came too late");
        drop(share);
        assert!(soon("a message", receiver.recv()).await.is_some());
        assert!(soon("a message", receiver.recv()).await.is_none());
    }

    /// That is how macOS reports the full queue of a Unix socket.
    #[tokio::test]
    async fn a_lack_of_buffers_is_a_full_queue() {
        #[cfg(unix)]
        let number = rustix::io::Errno::NOBUFS.raw_os_error();
        #[cfg(windows)]
        let number = 10_055;
        let sink = EventSink::new(inbox(InboxLimits::default()).0);
        let to = Destination::addr(SocketAddr::from(([127, 0, 0, 1], 1)));
        let sent = sink.send_to_any(&to, 5, |_| Err(io::Error::from_raw_os_error(number)));
        assert_eq!(sent, Err(SendError::QueueFull));
    }

    #[tokio::test]
    async fn a_message_goes_to_the_first_address_that_takes_it() {
        let (sender, mut receiver) = inbox(InboxLimits::default());
        let sink = EventSink::new(sender);
        let addrs = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let to = Destination::node("node-1", addrs).with_reply(ReplyPath::new(addrs[2], 0));
        let mut tried = Vec::new();
        let sent = sink.send_to_any(&to, 5, |addr| {
            tried.push(addr.port());
            if addr.port() == 2 { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
        });
        assert_eq!((sent, tried), (Ok(()), vec![3, 1, 2]), "the way that it came goes first");
        assert_eq!((sink.stats().messages_sent, sink.stats().bytes_sent), (1, 5));
        for addr in [addrs[2], addrs[0]] {
            let Some(Inbound::Report(report)) = receiver.try_recv() else { panic!("no report") };
            let (node_id, reason) = (Some("node-1".into()), UnreachableReason::PortClosed);
            assert_eq!(report, Report::Unreachable { node_id, addr, reason });
        }
    }

    #[tokio::test]
    async fn a_message_that_nobody_takes_is_rejected_or_dropped_and_counted() {
        let (sender, mut receiver) = inbox(InboxLimits::default());
        let sink = EventSink::new(sender);
        let send =
            |to: &Destination, kind: io::ErrorKind| sink.send_to_any(to, 5, |_| Err(kind.into()));
        let somewhere = Destination::addr(SocketAddr::from(([127, 0, 0, 1], 1)));
        let nowhere = Destination::node("node-1", []);
        assert_eq!(send(&nowhere, io::ErrorKind::NotFound), Err(SendError::NoUsableAddress));
        assert_eq!(send(&somewhere, io::ErrorKind::WouldBlock), Err(SendError::QueueFull));
        assert_eq!(send(&somewhere, io::ErrorKind::NetworkDown), Ok(()));
        assert!(receiver.try_recv().is_none(), "none of these is about the peer");
        let stats = sink.stats();
        assert_eq!((stats.rejected_no_usable_address, stats.rejected_queue_full), (1, 1));
        assert_eq!((stats.dropped_sending, stats.messages_sent), (1, 0));
        assert_eq!(stats.failures, [("ENETDOWN".into(), 1)].into());
    }

    #[tokio::test]
    async fn a_message_may_go_out_up_to_the_limit_and_until_it_is_closed() {
        let (sender, _receiver) = inbox(InboxLimits::default());
        let sink = EventSink::new(sender);
        assert_eq!(sink.may_send(5, 5), Ok(()));
        assert_eq!(sink.may_send(6, 5), Err(SendError::TooLarge { len: 6, limit: 5 }));
        assert_eq!(sink.stats().rejected_too_large, 1);
        sink.close();
        assert_eq!(sink.may_send(6, 5), Err(SendError::Closed));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_counted_and_told_to_the_log_once_a_minute() {
        let (sender, mut receiver) = inbox(InboxLimits::default());
        let sink = EventSink::new(sender);
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        sink.rejected(addr, None, "busy".into());
        sink.failure("ENOBUFS");
        assert_eq!(sink.summary().as_deref(), Some("1 x ENOBUFS"), "nothing of peers");
        assert_eq!(sink.stats().failures.get("rejected by peer"), Some(&1));
        sink.failure("ENOBUFS");
        assert_eq!(sink.summary(), None);
        assert_eq!(sink.stats().failures.get("ENOBUFS"), Some(&2));
        assert_matches!(receiver.try_recv(), Some(Inbound::Report(Report::RejectedByPeer { .. })));
    }
}
