//! Owns quinn's tasks, so that they can be aborted.
//!
//! quinn runs one task for each connection. When the connection has ended, the task goes on for a
//! while, to tell a peer that still sends that it is closed. Until then, it holds everything that
//! the connection has received. quinn derives this time from delays that the peer determines, up to
//! the idle timeout, so a peer could fill the memory with closed connections. Therefore each task
//! has a [`ConnectionGuard`], which ends it soon after the connection.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber as _;
use tracing::{Dispatch, Level};

use crate::timer::Timer;

/// How long quinn may keep a connection that has ended. Until then, a peer that missed the close is
/// told the reason again; after that, it only gets a stateless reset. The memory of closed
/// connections grows in proportion to this time.
const LINGER: Duration = Duration::from_secs(1);
/// A [`Reminder`] is due after this many turns of a connection's task. tokio's budget limits a turn
/// to 128 packets, and a call with its reply takes two or three turns.
const REMIND_AFTER_TURNS: u32 = 4;

thread_local! {
    /// Passes the other end of a guard from [`guarded`] to [`QuinnTasks::spawn`].
    static GUARD: Cell<Option<Guarded>> = const { Cell::new(None) };
}

/// Keeps quinn's task for a connection alive. A second after this is dropped, the task is stopped,
/// and its memory is freed.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    /// Nothing is sent. Dropping this wakes the receiver.
    _dropped: oneshot::Sender<()>,
    pub(crate) reminder: Arc<Reminder>,
}

/// The end of a [`ConnectionGuard`] that the connection's task holds.
struct Guarded {
    dropped: oneshot::Receiver<()>,
    reminder: Arc<Reminder>,
}

/// Wakes a task when a connection may have received many packets since it was last postponed.
///
/// quinn wakes only one reader for a stream, and only once, which does not help if that has stopped
/// reading. Passing every wake-up through a second task would make small calls a fifth slower.
#[derive(Debug, Default)]
pub(crate) struct Reminder {
    turns: AtomicU32,
    waker: OnceLock<Waker>,
}

impl Reminder {
    /// Sets the task to wake. Only the first call has an effect.
    pub(crate) fn register(&self, waker: &Waker) {
        self.waker.get_or_init(|| waker.clone());
    }

    pub(crate) fn waker(&self) -> Option<&Waker> {
        self.waker.get()
    }

    pub(crate) fn postpone(&self) {
        self.turns.store(0, Ordering::Relaxed);
    }

    fn count_turn(&self) {
        let Some(waker) = self.waker() else { return };
        let turns = self.turns.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        if turns >= REMIND_AFTER_TURNS {
            waker.wake_by_ref();
        }
    }
}

/// Calls a function of quinn that creates a connection, and returns the guard for it.
pub(crate) fn guarded<T>(connect: impl FnOnce() -> T) -> (T, ConnectionGuard) {
    let (sender, dropped) = oneshot::channel();
    let reminder = Arc::default();
    GUARD.set(Some(Guarded { dropped, reminder: Arc::clone(&reminder) }));
    // quinn starts the task before it returns.
    let connecting = connect();
    // If it has failed, there is no task.
    GUARD.take();
    (connecting, ConnectionGuard { _dropped: sender, reminder })
}

/// The tokio runtime for quinn. Its tasks keep the socket open until they end.
#[derive(Debug, Default)]
pub(crate) struct QuinnTasks(Mutex<JoinSet<()>>);

impl QuinnTasks {
    /// Aborts all tasks. Close frames that are not sent yet are lost.
    pub(crate) fn abort(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}

impl Runtime for QuinnTasks {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer::new(at))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // quinn logs a warning for each packet of certain kinds, so anyone could flood the log.
        // Silence it unless its debug level is enabled.
        let mut future = if tracing::enabled!(target: "quinn_proto", Level::DEBUG) {
            future
        } else {
            Box::pin(future.with_subscriber(Dispatch::none()))
        };

        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Remove finished tasks, so that they do not pile up.
        while tasks.try_join_next().is_some() {}

        // An endpoint's task has no guard.
        let Some(Guarded { dropped, reminder }) = GUARD.take() else {
            tasks.spawn(future);
            return;
        };
        tasks.spawn(async move {
            let running = poll_fn(|cx| {
                let polled = future.as_mut().poll(cx);
                reminder.count_turn();
                polled
            });
            let ended = async {
                let _ = dropped.await;
                sleep(LINGER).await;
            };
            tokio::select! {
                biased;
                () = running => {}
                () = ended => {}
            }
        });
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
