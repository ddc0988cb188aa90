//! State shared by the application's handles and the *driver*, which is the node's task.
//!
//! The protocol's state machine is in the [`Core`], behind one lock. Whoever changes it also
//! *publishes* the result under that lock: it stores a new immutable snapshot, queues the events,
//! and wakes the readers. Logging and freeing the old snapshot happen after the lock is released.

pub(crate) mod broadcast;
pub(crate) mod events;
mod lock;
pub(crate) mod published;
pub(crate) mod ring;
pub(crate) mod seeds;
mod streams;
pub(crate) mod waiter;
pub(crate) mod watcher;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use chitchat_protocol::__internal::{Draft, Writes};
use chitchat_protocol::{
    ClusterStateSnapshot, Event, JoinStage, LeaveOutcome, Node, Timestamp, diff_members,
};
use chitchat_transport::__internal::streams::Streams;
use chitchat_transport::TransportStats;
use tokio::sync::{Notify, watch};

use crate::logging;
use crate::shared::broadcast::Broadcasts;
use crate::shared::events::{Events, events_between};
use crate::shared::published::Published;
use crate::shared::ring::{RingReader, RingWriter};
use crate::shared::seeds::Seeds;
use crate::shared::watcher::is_about_members;
use crate::system::clock::{Clock, WallClock};
use crate::system::link::Sender;
use crate::types::error::{CloseReason, Error};
use crate::types::notice::OperatorNotice;
use crate::types::stats::{Stats, Tallies};

use lock::CoreLock;

/// Maximum number of notices kept for slow readers: one about each member of a large cluster.
/// Without a bound, a stream that nobody reads would grow for ever.
const NOTICE_CAPACITY: usize = 1_024;

/// After this many attempts of a large write, small writes wait for it. The first attempt prepares
/// the write, and the second catches up with the small writes that overtook it.
const ATTEMPTS_BEFORE_PRECEDENCE: usize = 2;

/// The values of `Shared::stop`. A higher one overrides a lower one.
const RUN: u8 = 0;
const STOP_DROPPED: u8 = 1;
const STOP_SHUTDOWN: u8 = 2;
const STOP_ABORT: u8 = 3;

/// The reason why the application wants the node to stop.
pub(crate) enum StopRequest {
    HandlesDropped,
    Shutdown,
    /// Like a shutdown, but without handing over the last writes.
    Abort,
}

/// The milestones that the application can wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) stage: JoinStage,
    /// Whether the node has caught up with peers, and not merely as its own only seed.
    pub(crate) has_cluster_state: bool,
    /// The outcome of a graceful leave, once it has finished.
    pub(crate) left: Option<LeaveOutcome>,
}

/// The work that is left after a snapshot is published, and must be done without the lock.
#[derive(Default)]
pub(crate) struct Publication {
    /// Changes to members, for log lines.
    pub(crate) member_events: Vec<Event>,
    /// The previous snapshot. Dropping it may free everything that has changed since.
    pub(crate) before: Option<Arc<ClusterStateSnapshot>>,
}

/// The state behind the node's lock.
///
/// No holder of the lock waits for anything, and the transport's notary, which signs and verifies
/// state, is the only external code that runs under it.
pub(crate) struct Core {
    pub(crate) node: Node,
    pub(crate) seeds: Seeds,
    /// See [`Stats::address_warnings`].
    pub(crate) address_warnings: Vec<String>,
    /// When the driver will wake up by itself.
    pub(crate) wakes_at: Timestamp,
    events: RingWriter<Events>,
    notices: RingWriter<OperatorNotice>,
}

/// Everything that the handles, the driver and its helper tasks have in common.
pub(crate) struct Shared {
    lock: CoreLock,
    pub(crate) published: Arc<Published>,
    pub(crate) clock: Clock,
    /// Wakes the driver.
    pub(crate) wake: Notify,
    /// Wakes the task that resolves the seeds' names.
    pub(crate) seeds_changed: Notify,
    pub(crate) progress: watch::Sender<Progress>,
    /// The reason why the node stopped. It is set once, and never changes afterwards.
    pub(crate) closed: watch::Sender<Option<CloseReason>>,
    /// The counters behind [`Stats`].
    pub(crate) tallies: Tallies,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) span: tracing::Span,
    pub(crate) local_addrs: Vec<SocketAddr>,
    /// The application's byte streams, if the transport has any.
    pub(crate) streams: Option<Arc<Streams>>,
    stop: AtomicU8,
    /// Owned by the driver, so that the transport closes with it.
    transport: Weak<dyn Sender>,
    /// The transport's counters after it has closed.
    final_transport_stats: Mutex<TransportStats>,
}

impl Shared {
    pub(crate) fn new(
        node: Node,
        clock: Clock,
        wall_clock: WallClock,
        event_capacity: usize,
        local_addrs: Vec<SocketAddr>,
        transport: Weak<dyn Sender>,
        span: tracing::Span,
    ) -> Shared {
        let snapshot = Arc::new(node.snapshot().clone());
        let tallies = Tallies::default();
        let broadcasts = Broadcasts::new(node.config(), clock, wall_clock);
        let core = Core {
            node,
            seeds: Seeds::default(),
            address_warnings: Vec::new(),
            wakes_at: Timestamp::MIN,
            events: RingWriter::new(event_capacity, Arc::clone(&tallies.missed)),
            notices: RingWriter::new(NOTICE_CAPACITY, Arc::clone(&tallies.missed)),
        };

        Shared {
            lock: CoreLock::new(core),
            published: Arc::new(Published::new(snapshot)),
            clock,
            wake: Notify::new(),
            seeds_changed: Notify::new(),
            progress: watch::Sender::new(Progress::default()),
            closed: watch::Sender::new(None),
            tallies,
            broadcasts,
            span,
            local_addrs,
            streams: None,
            stop: AtomicU8::new(RUN),
            transport,
            final_transport_stats: Mutex::default(),
        }
    }

    /// Locks the core, or returns the reason why the node has stopped.
    pub(crate) fn core(&self) -> Result<MutexGuard<'_, Core>, CloseReason> {
        let core = self.lock.lock();

        // Check under the lock. A snapshot published after the node has stopped would overwrite the
        // close reason, and readers would wait forever.
        if let Some(reason) = self.closed.borrow().clone() {
            return Err(reason);
        }

        core.map_err(|_| CloseReason::Panicked("a call on the node panicked earlier".into()))
    }

    /// Locks the core even if the node has stopped, so that counters and streams remain available.
    pub(crate) fn core_even_if_closed(&self) -> MutexGuard<'_, Core> {
        self.lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn snapshot(&self) -> Arc<ClusterStateSnapshot> {
        Arc::clone(&self.published.newest().snapshot)
    }

    /// Calls `action` on the node, and publishes the changes of its own state.
    pub(crate) fn with_node<T>(
        &self,
        action: impl FnOnce(&mut Node, Timestamp) -> T,
    ) -> Result<T, CloseReason> {
        self.lock.admit_write();
        self.with_core_unless_stopping(|core, now| {
            (action(&mut core.node, now), core.publish_own(self))
        })
    }

    /// Applies writes atomically, and returns how many keys changed.
    ///
    /// A small batch commits on the first attempt. A large one is prepared as a *draft* on a clone
    /// of the log, without the lock, so that gossip continues. If other writes commit in the
    /// meantime, the draft has to catch up with them and try again.
    pub(crate) fn write_all(&self, writes: Writes<'_>) -> Result<u64, Error> {
        let mut draft = Draft::new(writes);
        let mut attempts = 0;
        // The exclusive right to prepare a draft.
        let mut turn = None;

        self.lock.admit_write();
        loop {
            let committed = self.with_core_unless_stopping(|core, now| {
                let committed = draft.commit(&mut core.node, now);
                let needs_preparation = committed == Ok(None);
                if needs_preparation {
                    return (committed, Publication::default());
                }

                // End the turn now: log lines are written next, and a `tracing` subscriber may
                // write keys.
                turn = None;
                (committed, core.publish_own(self))
            });
            if let Some(changed) = committed?? {
                return Ok(changed);
            }

            let Some(own_turn) = &mut turn else {
                turn = Some(self.lock.take_turn());
                // The draft's clone of the log is from before the wait. Try to commit again, which
                // takes a new one.
                continue;
            };

            draft.prepare()?;
            attempts += 1;
            if attempts == ATTEMPTS_BEFORE_PRECEDENCE {
                own_turn.take_precedence();
            }
        }
    }

    /// Like [`with_core`](Self::with_core), but fails once a stop has been requested.
    ///
    /// The check is under the lock, so that every write that succeeds is handed over to a peer.
    fn with_core_unless_stopping<T>(
        &self,
        action: impl FnOnce(&mut Core, Timestamp) -> (T, Publication),
    ) -> Result<T, CloseReason> {
        self.with_core(|core, now| match self.stop_requested() {
            Some(reason) => (Err(reason), Publication::default()),
            None => {
                let (outcome, publication) = action(core, now);
                (Ok(outcome), publication)
            }
        })?
    }

    /// Calls `action` under the lock. The action must publish its own changes.
    ///
    /// After releasing the lock, this wakes the driver if a timer is now due sooner, and logs the
    /// member events.
    pub(crate) fn with_core<T>(
        &self,
        action: impl FnOnce(&mut Core, Timestamp) -> (T, Publication),
    ) -> Result<T, CloseReason> {
        let (outcome, publication, is_due_sooner) = {
            let mut core = self.core()?;
            let (outcome, publication) = action(&mut core, self.clock.now());
            (outcome, publication, core.node.poll_timeout() < core.wakes_at)
        };

        if is_due_sooner {
            self.wake.notify_one();
        }
        self.tell_streams(&publication);
        // The application has caused these events, so they are not rate-limited.
        self.span.in_scope(|| logging::write_events(&publication.member_events, [], |_| Some(0)));
        Ok(outcome)
    }

    pub(crate) fn stats(&self) -> Stats {
        let now = self.clock.now();
        let transport = self.transport_stats();
        let broadcasts = self.broadcasts.stats(now);
        let streams = self.streams.as_ref().map(|streams| streams.stats()).unwrap_or_default();

        let Core { node, address_warnings, .. } = &*self.core_even_if_closed();
        let [ipv4, ipv6] = node.families(now);
        Stats {
            ipv4,
            ipv6,
            broadcasts,
            streams,
            lag: node.lag(),
            is_overloaded: node.is_overloaded(),
            address_warnings: address_warnings.clone(),
            ..self.tallies.stats(node.counters(), node.transfers(now), transport)
        }
    }

    /// Returns the transport's notary, unless it has none or has closed.
    pub(crate) fn notary(&self) -> Option<Arc<dyn chitchat_protocol::Notary>> {
        self.transport.upgrade()?.notary()
    }

    fn transport_stats(&self) -> TransportStats {
        match self.transport.upgrade() {
            Some(transport) => transport.stats(),
            None => self.final_stats().clone(),
        }
    }

    fn final_stats(&self) -> MutexGuard<'_, TransportStats> {
        self.final_transport_stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Saves the transport's counters before the driver drops it.
    pub(crate) fn keep_transport_stats(&self) {
        if let Some(transport) = self.transport.upgrade() {
            *self.final_stats() = transport.stats();
        }
    }

    /// Asks the driver to stop.
    pub(crate) fn request_stop(&self, request: StopRequest) {
        let request = match request {
            StopRequest::HandlesDropped => STOP_DROPPED,
            StopRequest::Shutdown => STOP_SHUTDOWN,
            StopRequest::Abort => STOP_ABORT,
        };
        self.stop.fetch_max(request, Ordering::AcqRel);
        self.wake.notify_one();
    }

    /// Returns the reason to stop, if the application has requested that.
    pub(crate) fn stop_requested(&self) -> Option<CloseReason> {
        match self.stop.load(Ordering::Acquire) {
            RUN => None,
            STOP_DROPPED => Some(CloseReason::HandlesDropped),
            _ => Some(CloseReason::Shutdown),
        }
    }

    pub(crate) fn is_aborted(&self) -> bool {
        self.stop.load(Ordering::Acquire) == STOP_ABORT
    }

    /// Marks the node as stopped, and notifies all waiters. Only the first call has an effect.
    pub(crate) fn close(&self, reason: CloseReason) {
        let first = self.closed.send_if_modified(|closed| {
            let first = closed.is_none();
            if first {
                *closed = Some(reason.clone());
            }
            first
        });
        if !first {
            return;
        }

        let mut core = self.core_even_if_closed();
        core.events.close();
        core.notices.close();
        self.broadcasts.inbox.close();
        // Under the lock, so that nothing is published afterwards.
        self.published.end(reason.clone());
        drop(core);

        self.span.in_scope(|| logging::write_end(&reason));
    }
}

impl Core {
    /// Publishes the state if it has changed: first the snapshot, then the events.
    ///
    /// This wakes readers under the lock, which only schedules their tasks.
    #[must_use = "log its events, and drop it without the lock"]
    pub(crate) fn publish(&mut self, shared: &Shared) -> Publication {
        let after = self.node.publish().map(|snapshot| Arc::new(snapshot.clone()));
        after.map(|after| self.replace(shared, after)).unwrap_or_default()
    }

    /// Like [`publish`](Self::publish), but only for this node's own state, after a write.
    #[must_use = "log its events, and drop it without the lock"]
    pub(crate) fn publish_own(&mut self, shared: &Shared) -> Publication {
        let after = self.node.publish_own().map(|snapshot| Arc::new(snapshot.clone()));
        after.map(|after| self.replace(shared, after)).unwrap_or_default()
    }

    /// Publishes `after` as the latest snapshot, and passes the changes on to all readers.
    pub(crate) fn replace(
        &mut self,
        shared: &Shared,
        after: Arc<ClusterStateSnapshot>,
    ) -> Publication {
        let before = shared.snapshot();
        let member_events = diff_members(&before, &after);
        // Without readers, do not compute changes of keys, because there can be many.
        let events = self.events.has_readers().then(|| events_between(&before, &after));

        shared.tallies.publications.add(1);
        let event_count = events.as_ref().map_or(member_events.len(), |events| events.len);
        shared.tallies.events.add(event_count as u64);

        let member_events: Vec<_> = member_events.into_iter().filter(is_about_members).collect();
        shared.broadcasts.losses.observe(&before, &after, &member_events);
        shared.published.replace(Arc::clone(&after), !member_events.is_empty());
        shared.broadcasts.inbox.observe(&before, &after);
        if let Some(events) = events {
            self.events.push_as(events.len, events.items);
        }

        Publication { member_events, before: Some(before) }
    }

    pub(crate) fn publish_notices(&mut self, notices: Vec<OperatorNotice>) {
        for notice in &notices {
            seeds::observe_notice(self, notice);
        }
        self.notices.push(notices);
    }

    pub(crate) fn events(&self) -> RingReader<Events> {
        self.events.subscribe()
    }

    pub(crate) fn notices(&self) -> RingReader<OperatorNotice> {
        self.notices.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::AtomicBool;
    use std::sync::{Barrier, mpsc};
    use std::time::Duration;

    use chitchat_protocol::{Config, LinkLimits};
    use chitchat_transport::memory::MemorySender;

    use super::*;
    use crate::handle::ChitchatHandle;

    /// A node without a driver.
    fn node() -> (Arc<Shared>, ChitchatHandle) {
        let config = Config::new("cluster", "node");
        let node = Node::new(config, LinkLimits::default(), 1, Timestamp::ZERO).unwrap();
        let (clock, span) = (Clock::system(), tracing::Span::none());
        let gone: Weak<MemorySender> = Weak::new();
        let shared =
            Arc::new(Shared::new(node, clock, WallClock::Host, 16, Vec::new(), gone, span));
        let handle = ChitchatHandle::new(Arc::clone(&shared), Box::new(drop));
        (shared, handle)
    }

    #[test]
    fn a_write_that_waits_while_the_node_ends_does_not_hide_the_end_from_readers() {
        for _ in 0..100 {
            let (shared, handle) = node();
            let turn = shared.lock.get_in_line();
            let started = Arc::new(AtomicBool::new(false));
            let writer = std::thread::spawn({
                let started = Arc::clone(&started);
                move || {
                    started.store(true, Ordering::Release);
                    handle.set("k", "v")
                }
            });
            while !started.load(Ordering::Acquire) {
                std::thread::yield_now();
            }
            // Let the writer start waiting. Waking it takes longer than ending the node does.
            std::thread::yield_now();
            drop(turn);
            shared.close(CloseReason::Shutdown);
            let _: Result<_, Error> = writer.join().unwrap();
            assert_eq!(shared.published.newest().ended, Some(CloseReason::Shutdown));
        }
    }

    #[test]
    fn large_writes_of_several_threads_never_make_small_ones_wait() {
        let (shared, handle) = node();
        // A large write that makes others wait would block on this.
        let small_write = shared.lock.forbid_precedence();
        let (done, results) = mpsc::channel();
        let start = Arc::new(Barrier::new(4));
        for thread in 0..4 {
            let (handle, done, start) = (handle.clone(), done.clone(), Arc::clone(&start));
            std::thread::spawn(move || {
                start.wait();
                for round in 0..3 {
                    let entries = (0..10_000).map(|key| (format!("{thread}/{round}/{key}"), ""));
                    done.send(handle.set_many(entries)).unwrap();
                }
            });
        }
        for _ in 0..12 {
            assert_eq!(results.recv_timeout(Duration::from_mins(1)), Ok(Ok(10_000)));
        }
        drop(small_write);
    }

    #[test]
    fn after_a_panic_in_the_core_the_handle_answers_with_errors_and_never_panics() {
        let (shared, handle) = node();
        handle.set("k", "v").unwrap();
        let poison = std::thread::spawn({
            let shared = Arc::clone(&shared);
            move || shared.with_node(|_, _| panic!("a bug"))
        });
        assert!(poison.join().is_err());
        let error = handle.set("k", "w").unwrap_err();
        assert_matches!(error, Error::Closed { reason: CloseReason::Panicked(_) });
        assert!(handle.node_health("x").is_err());
        assert_eq!(handle.get("k").as_deref(), Some("v"));
        assert_eq!(handle.stats().publications, 1);
        let (_, mut events) = handle.events();
        shared.close(CloseReason::Panicked("a bug".into()));
        assert_eq!(events.try_next(), None);
        assert_eq!(handle.close_reason(), Some(CloseReason::Panicked("a bug".into())));
    }
}
