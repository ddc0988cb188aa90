//! Owns quinn's tasks, so that they can be aborted.
//!
//! quinn runs one task for each connection. When the connection has ended, the task goes on for a
//! while, to tell a peer that still sends that it is closed. Until then, it holds everything that
//! the connection has received. quinn derives this time from delays that the peer determines, up to
//! the idle timeout, so a peer could fill the memory with closed connections. Therefore each task
//! has a [`ConnectionGuard`], which ends it soon after the connection.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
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

thread_local! {
    /// Passes the other end of a guard from [`guarded`] to [`QuinnTasks::spawn`].
    static GUARD: Cell<Option<oneshot::Receiver<()>>> = const { Cell::new(None) };
}

/// Keeps quinn's task for a connection alive. A second after this is dropped, the task is stopped,
/// and its memory is freed.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    /// Nothing is sent. Dropping this wakes the receiver.
    _dropped: oneshot::Sender<()>,
}

/// Calls a function of quinn that creates a connection, and returns the guard for it.
pub(crate) fn guarded<T>(connect: impl FnOnce() -> T) -> (T, ConnectionGuard) {
    let (sender, receiver) = oneshot::channel();
    GUARD.set(Some(receiver));
    // quinn starts the task before it returns.
    let connecting = connect();
    // If it has failed, there is no task.
    GUARD.take();
    (connecting, ConnectionGuard { _dropped: sender })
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
        let future = if tracing::enabled!(target: "quinn_proto", Level::DEBUG) {
            future
        } else {
            Box::pin(future.with_subscriber(Dispatch::none()))
        };

        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Remove finished tasks, so that they do not pile up.
        while tasks.try_join_next().is_some() {}

        // An endpoint's task has no guard.
        let Some(guard) = GUARD.take() else {
            tasks.spawn(future);
            return;
        };
        tasks.spawn(async move {
            let ended = async {
                let _ = guard.await;
                sleep(LINGER).await;
            };
            tokio::select! {
                biased;
                () = future => {}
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
