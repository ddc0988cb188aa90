//! State shared by the sender and the transport's tasks.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use chitchat_transport::__internal::{FailureLog, InboxGauge, catch_panic};
use chitchat_transport::errno::{Class, Failure};
use chitchat_transport::{Destination, SendError, TransportCounters, TransportStats};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::config::PlainUdpConfig;
use crate::mtu::MtuWatch;
use crate::paths::{Path, PathTable};
use crate::queue::{QueuedDatagram, SendQueue};

/// The state of a transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Open,
    /// Send what is queued, until this time at the latest.
    Flushing(Instant),
    /// Stop now.
    Closed,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: PlainUdpConfig,
    pub(crate) locals: Vec<SocketAddr>,
    /// One for each socket, in the order of `locals`.
    pub(crate) queues: Vec<SendQueue>,
    pub(crate) counters: TransportCounters,
    pub(crate) phase: watch::Sender<Phase>,
    /// Number of tasks with a socket.
    pub(crate) running: watch::Sender<usize>,
    pub(crate) mtu: MtuWatch,
    /// Wakes the failover task when a wait for an answer starts or ends.
    pub(crate) watches_changed: Notify,
    paths: Mutex<PathTable>,
    log: Mutex<FailureLog>,
    inbox: InboxGauge,
}

impl Shared {
    pub(crate) fn new(config: PlainUdpConfig, locals: Vec<SocketAddr>, inbox: InboxGauge) -> Self {
        Self {
            queues: locals.iter().map(|_| SendQueue::new(config.send_queue_bytes)).collect(),
            paths: Mutex::new(PathTable::new(locals.clone())),
            config,
            locals,
            counters: TransportCounters::default(),
            phase: watch::Sender::new(Phase::Open),
            running: watch::Sender::new(0),
            mtu: MtuWatch::new(),
            watches_changed: Notify::new(),
            log: Mutex::default(),
            inbox,
        }
    }

    /// Starts a task in the log span of the node. If it panics, the transport closes, and its node
    /// stops with that reason.
    pub(crate) fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let shared = Arc::clone(self);
        let task = Box::pin(task);
        let supervised = async move {
            if let Err(panic) = catch_panic(task).await {
                tracing::error!(panic, "a task of the transport panicked");
                shared.phase.send_replace(Phase::Closed);
            }
        };
        tokio::spawn(supervised.in_current_span());
    }

    pub(crate) fn paths(&self) -> MutexGuard<'_, PathTable> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Chooses a path for a message and queues it. Errors are counted.
    pub(crate) fn send(&self, to: &Destination, bytes: Bytes) -> Result<(), SendError> {
        let result = self.try_send(to, bytes);
        if let Err(error) = &result {
            self.counters.rejected(error);
        }
        result
    }

    fn try_send(&self, to: &Destination, bytes: Bytes) -> Result<(), SendError> {
        if *self.phase.borrow() != Phase::Open {
            return Err(SendError::Closed);
        }

        let len = bytes.len();
        let limit = self.config.max_message_len;
        if len > limit {
            return Err(SendError::TooLarge { len, limit });
        }

        let now = Instant::now();
        let mut paths = self.paths();
        let path = paths.choose(to, now).ok_or(SendError::NoUsableAddress)?;
        let is_new_watch = paths.expect_answer(path, to, &bytes, now);
        if is_new_watch {
            self.watches_changed.notify_one();
        }
        drop(paths);

        self.mtu.note_sent(path, len, now);
        self.enqueue(path, to.clone(), bytes)
    }

    /// Queues a datagram on the socket of `path`.
    pub(crate) fn enqueue(
        &self,
        path: Path,
        destination: Destination,
        bytes: Bytes,
    ) -> Result<(), SendError> {
        let queue = self.queues.get(path.socket).ok_or(SendError::NoUsableAddress)?;
        queue.push(QueuedDatagram {
            bytes,
            to: path.addr,
            source: path.source,
            destination,
            attempts: 0,
            queued_at: Instant::now(),
        })
    }

    /// Queues a failed datagram for another address of its destination, and returns whether it did.
    pub(crate) fn reroute(&self, mut outgoing: QueuedDatagram) -> bool {
        let Some(path) = self.paths().choose(&outgoing.destination, Instant::now()) else {
            return false;
        };
        if path.addr == outgoing.to {
            return false;
        }

        outgoing.to = path.addr;
        outgoing.source = path.source;
        let Some(queue) = self.queues.get(path.socket) else { return false };
        queue.push(outgoing).is_ok()
    }

    /// Counts an error. Only errors of this host or socket also go into the logged summary, because
    /// the node already logs dead peers.
    pub(crate) fn failure(&self, failure: &Failure) {
        self.counters.failure(failure.name);
        if matches!(failure.class, Class::Local | Class::Socket) {
            self.log.lock().unwrap_or_else(PoisonError::into_inner).record(failure.name);
        }
    }

    /// Writes the summary of errors to the log if it is due.
    pub(crate) fn log_failures(&self, now: Instant) {
        let due = self.log.lock().unwrap_or_else(PoisonError::into_inner).due(now);
        if let Some(failures) = due {
            tracing::warn!(
                listening = ?self.locals,
                %failures,
                "udp: socket errors"
            );
        }
    }

    pub(crate) fn stats(&self) -> TransportStats {
        let mut stats = self.counters.snapshot();
        stats.send_queue_bytes = self.queues.iter().map(SendQueue::bytes).sum();
        stats.receive_queue_bytes = self.inbox.queued_bytes();
        stats.ip_protocol = Some("UDP".into());
        stats
    }
}
