//! The task that owns a socket. It receives, sends what is queued, and recovers from every error.
//!
//! Each iteration reads a batch of datagrams, writes a batch, and waits. Errors pause the affected
//! direction, and persistent ones cause the socket to be reopened (see [`Health`]). A *late error*
//! is an ICMP error about a datagram that was sent earlier.

mod health;
#[cfg(all(test, unix))]
mod log_tests;
#[cfg(all(test, unix))]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat_transport::errno::{Class, Failure, classify, classify_send};
use chitchat_transport::{
    Inbound, InboundMessage, InboxSender, ReplyPath, Report, UnreachableReason, canonical,
};
use health::Health;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::config::MAX_DATAGRAM;
use crate::mtu::{self, Probe};
use crate::paths::Path;
use crate::queue::{QueuedDatagram, SendQueue};
use crate::shared::{Phase, Shared};
use crate::socket::{Arrival, Datagrams, OpenSocket};

/// Datagrams to handle in one direction before switching, so that neither starves the other. The
/// task yields after each full batch, so much smaller ones would spend more time in the scheduler.
const BATCH_LEN: usize = 64;
/// A task that yields is resumed by the same worker. If the application blocks that worker, this
/// timer resumes it on another.
const MAX_YIELD: Duration = Duration::from_millis(100);
/// A datagram is dropped after this many failures of the host or the socket. With the pauses in
/// between, that outlasts a shortage of a few milliseconds. Many more would let one datagram hold
/// up the whole queue.
const MAX_ATTEMPTS: u8 = 4;
/// Larger than any datagram, so a datagram that fills it was truncated.
const RECEIVE_BUFFER_LEN: usize = 65_536;

/// The result of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchOutcome {
    /// Nothing is left to read or to write, or errors have paused this direction.
    Drained,
    /// The socket has no room for the next datagram. Only for writes.
    Blocked,
    /// The batch was full, so more datagrams may be waiting.
    More,
}

/// The state of one socket's task, which outlives the socket if that is reopened.
pub(crate) struct Endpoint<O: OpenSocket> {
    /// The socket's position in `Shared::locals` and `Shared::queues`.
    index: usize,
    local: SocketAddr,
    shared: Arc<Shared>,
    inbox: InboxSender,
    opener: Arc<O>,
    buffer: Vec<u8>,
    sending: Health,
    receiving: Health,
    /// Decides how long to wait before reopening the socket.
    opening: Health,
}

/// Decrements `Shared::running` when the task exits, even by panic or cancellation.
struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.send_modify(|running| *running -= 1);
    }
}

impl<O: OpenSocket> Endpoint<O> {
    pub(crate) fn spawn(
        index: usize,
        socket: O::Socket,
        local: SocketAddr,
        shared: Arc<Shared>,
        inbox: InboxSender,
        opener: Arc<O>,
    ) {
        shared.running.send_modify(|running| *running += 1);
        let running = Running(Arc::clone(&shared));

        let endpoint = Self {
            index,
            local,
            shared: Arc::clone(&shared),
            inbox,
            opener,
            buffer: vec![0; RECEIVE_BUFFER_LEN],
            sending: Health::default(),
            receiving: Health::default(),
            opening: Health::default(),
        };
        shared.spawn(async move {
            endpoint.run(socket).await;
            drop(running);
        });
    }

    async fn run(mut self, socket: O::Socket) {
        let mut phase = self.shared.phase.subscribe();
        let mut socket = Some(socket);
        while let Some(open) = socket.take() {
            self.serve(&open, &mut phase).await;
            // The port must be free before it can be bound again.
            drop(open);
            socket = self.reopen(&mut phase).await;
        }

        if let Some(queue) = self.shared.queues.get(self.index) {
            queue.close();
            self.shared.counters.dropped_sending.add(queue.clear() as u64);
        }
    }

    /// Serves until the transport closes or the socket breaks.
    async fn serve(&mut self, socket: &O::Socket, phase: &mut watch::Receiver<Phase>) {
        let shared = Arc::clone(&self.shared);
        let Some(queue) = shared.queues.get(self.index) else { return };
        let mut blocked_writes = 0_u32;

        loop {
            let now = Instant::now();
            let deadline = match *phase.borrow_and_update() {
                Phase::Open => None,
                Phase::Flushing(deadline) if now < deadline && !queue.is_empty() => Some(deadline),
                Phase::Flushing(_) | Phase::Closed => return,
            };

            self.learn_late_errors(socket, now);
            let mut read = BatchOutcome::Drained;
            if self.receiving.is_ready(now) {
                read = self.read_batch(socket, now);
            }
            let mut written = BatchOutcome::Drained;
            if self.sending.is_ready(now) {
                written = self.write_batch(socket, queue, now);
            }

            if self.receiving.is_broken() || self.sending.is_broken() {
                return;
            }
            self.shared.log_failures(now);

            blocked_writes = if written == BatchOutcome::Blocked { blocked_writes + 1 } else { 0 };
            if blocked_writes > 2 {
                // After an ICMP error, the runtime may wrongly report the socket as writable. Pause
                // instead of spinning.
                self.sending.pause(now + Duration::from_millis(2));
            }

            if read == BatchOutcome::More || written == BatchOutcome::More {
                let _ = timeout(MAX_YIELD, tokio::task::yield_now()).await;
                continue;
            }

            let read_at = self.receiving.resumes_at(now);
            let write_at = self.sending.resumes_at(now);
            let wants_read = read_at.is_none();
            let wants_write = write_at.is_none() && written == BatchOutcome::Blocked;
            let wants_datagrams = write_at.is_none() && !wants_write;
            let timer = [read_at, write_at, deadline].into_iter().flatten().min();

            tokio::select! {
                ready = socket.ready(wants_read, wants_write), if wants_read || wants_write => {
                    if let Err(error) = ready {
                        self.shared.failure(&classify(&error));
                        self.receiving.failed(1, Instant::now());
                    }
                }
                () = queue.filled.notified(), if wants_datagrams => {}
                _ = phase.changed() => {}
                () = sleep_until(timer.unwrap_or(now)), if timer.is_some() => {}
            }
        }
    }

    /// Binds the same port again, retrying until that works. Returns `None` if the transport
    /// closes.
    async fn reopen(&mut self, phase: &mut watch::Receiver<Phase>) -> Option<O::Socket> {
        loop {
            if *phase.borrow_and_update() != Phase::Open {
                return None;
            }

            let now = Instant::now();
            if let Some(at) = self.opening.resumes_at(now) {
                tokio::select! {
                    () = sleep_until(at) => {}
                    _ = phase.changed() => {}
                }
                continue;
            }

            // Count a failure even if opening works, so that a socket that keeps breaking is
            // reopened with a backoff. The first received datagram resets it.
            self.opening.failed(1, now);
            match self.opener.open(self.local) {
                Ok((socket, _)) => {
                    self.shared.counters.reopened.add(1);
                    tracing::debug!(local = %self.local, "udp: socket reopened");
                    self.sending = Health::default();
                    self.receiving = Health::default();
                    return Some(socket);
                }
                Err(error) => {
                    self.shared.failure(&classify(&error));
                    self.shared.log_failures(now);
                }
            }
        }
    }

    fn read_batch(&mut self, socket: &O::Socket, now: Instant) -> BatchOutcome {
        for _ in 0..BATCH_LEN {
            let failure = match socket.try_recv_from(&mut self.buffer) {
                Ok(arrival) => {
                    self.receiving.succeeded();
                    self.opening.succeeded();
                    self.handle_datagram(arrival, now);
                    continue;
                }
                Err(error) => classify(&error),
            };

            match failure.class {
                Class::WouldBlock => return BatchOutcome::Drained,
                Class::Interrupted => self.shared.counters.failure(failure.name),
                _ => {
                    self.shared.failure(&failure);
                    let class = &failure.class;
                    tracing::trace!(local = %self.local, ?class, "udp: cannot receive");
                    self.learn_late_errors(socket, now);
                    self.receiving.failed(weight(&failure.class), now);
                    if !self.receiving.is_ready(now) {
                        return BatchOutcome::Drained;
                    }
                }
            }
        }
        BatchOutcome::More
    }

    /// Handles the datagram in `self.buffer`, which is either a probe or a message for the node.
    fn handle_datagram(&self, Arrival { len, from, at }: Arrival, now: Instant) {
        let counters = &self.shared.counters;
        let Some(datagram) = self.buffer.get(..len).filter(|bytes| bytes.len() <= MAX_DATAGRAM)
        else {
            counters.dropped_malformed.add(1);
            return;
        };

        if let Some(probe) = Probe::decode(datagram) {
            let path = Path { socket: self.index, addr: canonical(from), source: at };
            if probe == Probe::PATH_ECHO {
                return crate::failover::receive_echo(&self.shared, path);
            }
            return mtu::receive(&self.shared, probe, path);
        }

        let path = {
            let mut paths = self.shared.paths();
            let was_awaited = paths.heard(canonical(from), now);
            if was_awaited {
                // Let the failover task cancel its timer, which would otherwise wake an idle
                // process once more in each round.
                self.shared.watches_changed.notify_one();
            }
            ReplyPath::new(from, paths.arrivals.token(self.index, at))
        };

        let message = InboundMessage::new(Bytes::copy_from_slice(datagram), path);
        counters.arrived(len, self.inbox.push(Inbound::Message(message)));
    }

    fn write_batch(&mut self, socket: &O::Socket, queue: &SendQueue, now: Instant) -> BatchOutcome {
        for _ in 0..BATCH_LEN {
            let Some(outgoing) = queue.pop() else { return BatchOutcome::Drained };
            let failure = match socket.try_send_to(&outgoing.bytes, outgoing.to, outgoing.source) {
                Ok(_) => {
                    self.sending.succeeded();
                    if Probe::decode(&outgoing.bytes).is_none() {
                        self.shared.counters.sent(outgoing.bytes.len());
                    }
                    self.shared.paths().sent(outgoing.to);
                    continue;
                }
                Err(error) => classify_send(&error),
            };

            if matches!(failure.class, Class::WouldBlock | Class::Local) {
                self.shared.counters.dropped_sending.add(queue.drop_stale(now) as u64);
            }

            match failure.class {
                Class::WouldBlock => {
                    queue.put_back(outgoing);
                    return BatchOutcome::Blocked;
                }
                Class::Interrupted => {
                    self.shared.counters.failure(failure.name);
                    queue.put_back(outgoing);
                }
                _ => self.send_failed(socket, queue, outgoing, failure, now),
            }
            if !self.sending.is_ready(now) {
                return BatchOutcome::Drained;
            }
        }
        BatchOutcome::More
    }

    /// Handles a failed send by retrying the datagram, or by giving up on its address.
    fn send_failed(
        &mut self,
        socket: &O::Socket,
        queue: &SendQueue,
        mut outgoing: QueuedDatagram,
        failure: Failure,
        now: Instant,
    ) {
        self.shared.failure(&failure);
        let class = failure.class;
        tracing::trace!(local = %self.local, to = %outgoing.to, ?class, "udp: cannot send");
        self.learn_late_errors(socket, now);
        self.sending.failed(weight(&class), now);

        if class == Class::Route && outgoing.source.is_some() {
            // This host may have lost the address at which the request arrived. Retry from the
            // default source address.
            outgoing.source = None;
            return queue.put_back(outgoing);
        }

        outgoing.attempts += 1;
        // Retry once after any error: the kernel reports an ICMP error with the next call, so the
        // first one may concern an earlier datagram to another peer. Only an unsupported family is
        // conclusive the first time.
        let should_retry = match class {
            Class::Local | Class::Socket => outgoing.attempts < MAX_ATTEMPTS,
            Class::Family => false,
            _ => outgoing.attempts == 1,
        };
        if should_retry {
            queue.put_back(outgoing);
        } else {
            self.give_up_on_addr(outgoing, class, now);
        }
    }

    /// Drops a datagram that cannot be sent. If its address is the problem, reports that, and tries
    /// another address of the destination first.
    fn give_up_on_addr(&self, outgoing: QueuedDatagram, class: Class, now: Instant) {
        let whole_family = class == Class::Family;
        let reason = match class {
            Class::Peer(reason) => reason,
            Class::Route | Class::Family => UnreachableReason::NetworkUnreachable,
            _ => {
                self.shared.counters.dropped_sending.add(1);
                return;
            }
        };

        let addr = outgoing.to;
        let unreachable = {
            let mut paths = self.shared.paths();
            match reason {
                UnreachableReason::NetworkUnreachable => paths.rejected(addr, whole_family, now),
                _ => paths.failed(addr, now),
            }
        };

        // Each address gets two attempts. The limit keeps a datagram from cycling among addresses
        // that all fail.
        let has_attempts_left =
            usize::from(outgoing.attempts) <= 2 * outgoing.destination.addrs().len();
        let rerouted = if has_attempts_left { self.shared.reroute(outgoing) } else { false };
        if !rerouted {
            self.shared.counters.dropped_sending.add(1);
        }
        self.report(unreachable, addr, reason);
    }

    /// Handles ICMP errors about datagrams that were sent earlier.
    fn learn_late_errors(&self, socket: &O::Socket, now: Instant) {
        for _ in 0..BATCH_LEN {
            let Some(late) = socket.try_late_error() else { return };
            let failure = classify(&late.error);
            self.shared.failure(&failure);
            let class = failure.class;
            tracing::trace!(local = %self.local, to = %late.addr, ?class, "udp: icmp error");

            let reason = match class {
                Class::Peer(reason) => reason,
                Class::Route => UnreachableReason::NetworkUnreachable,
                _ => continue,
            };

            let unreachable = self.shared.paths().failed(late.addr, now);
            let node_id = unreachable.node_id.clone();
            self.report(unreachable, late.addr, reason);
            if late.is_refusal()
                && let Some(node_id) = node_id
            {
                self.notify_node(Inbound::Refused { node_id, addr: late.addr });
            }
        }
    }

    /// Reports an unreachable address to the node, unless the rate limit suppresses it.
    fn report(
        &self,
        unreachable: crate::paths::Unreachable,
        addr: SocketAddr,
        reason: UnreachableReason,
    ) {
        if unreachable.report {
            let report = Report::Unreachable { node_id: unreachable.node_id, addr, reason };
            self.notify_node(Inbound::Report(report));
        } else {
            self.shared.counters.reports_suppressed.add(1);
        }
    }

    /// Queues an event for the node, or counts it as suppressed if the inbox is full.
    fn notify_node(&self, event: Inbound) {
        if self.inbox.push(event).is_err() {
            self.shared.counters.reports_suppressed.add(1);
        }
    }
}

/// Returns how strongly an error suggests that the socket itself is broken. See [`Health::failed`].
fn weight(class: &Class) -> u32 {
    match class {
        Class::WouldBlock | Class::Interrupted => 0,
        Class::TooLong | Class::Peer(_) | Class::Route | Class::Family => 0,
        Class::Local => 1,
        Class::Socket => 8,
    }
}
