//! Closes a transport, either gracefully or immediately.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::connections::code::CloseCode;
use crate::connections::hub::Hub;
use crate::connections::protocol::Protocol;
use crate::sync::poll_until;

/// How long to send queued messages when the transport closes. A working connection needs far less,
/// but a message for an unreachable peer can hold up the shutdown for all of this time. A peer that
/// has already acknowledged nothing for this long is not waited for, nor is a dial that is likely
/// to fail.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for peers to receive the close code, which takes one round trip. It covers
/// ordinary links but not the slowest, because one unreachable peer holds up the shutdown for all
/// of this time.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long to wait for the runtime to close the sockets. Their tasks are already aborted, so this
/// only keeps `close` from hanging. It is generous, because the ports may still be bound if it
/// expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The lifecycle of a transport. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The transport sends and receives.
    Open,
    /// The transport sends what is queued, and accepts nothing new.
    Closing,
    /// All connections have been told to close.
    Closed,
}

impl<P: Protocol> Hub<P> {
    /// Sends the queued messages, notifies the peers, and waits for the sockets to close.
    pub(crate) async fn close_gracefully(&self) {
        self.phase.send_modify(|phase| {
            if *phase == Phase::Open {
                *phase = Phase::Closing;
            }
        });

        // Every caller takes these steps, because an earlier one may have been cancelled.
        let is_closing = *self.phase.borrow() == Phase::Closing;
        if is_closing {
            // Messages that are not sent in time are lost.
            let is_flushed = || self.connections().is_flushed(FLUSH_TIMEOUT, &self.attempts);
            let _ = timeout(FLUSH_TIMEOUT, poll_until(is_flushed)).await;

            self.close_connections();
            let closed = self.protocol.close(CloseCode::ShuttingDown);
            let notified = async {
                poll_until(|| self.connections().is_empty()).await;
                closed.await;
            };
            // Give up on peers that are unreachable.
            let _ = timeout(GOODBYE_TIMEOUT, notified).await;

            self.abort_tasks();
            self.protocol.abort();
        }

        // Returns immediately if the sockets are already closed.
        let _ = timeout(RELEASE_TIMEOUT, self.sockets.all_closed()).await;
    }

    /// Closes without waiting for anything.
    pub(crate) fn close_now(&self) {
        self.close_connections();
        self.abort_tasks();
        // The protocol's own tasks, if it has any, still notify the peers.
        drop(self.protocol.close(CloseCode::ShuttingDown));
    }

    /// Tells all connections to close, and accepts nothing more from peers. The tasks continue.
    fn close_connections(&self) {
        self.phase.send_replace(Phase::Closed);
        if let Some(streams) = self.streams.get() {
            streams.close_now();
        }

        let unsent = self.connections().close(CloseCode::ShuttingDown);
        self.sink.counters.dropped_sending.add(unsent as u64);
        self.sink.close();
    }

    /// Aborts all tasks, and removes the connections that they were driving.
    fn abort_tasks(&self) {
        self.tasks.abort();
        self.connections().forget();
    }
}

/// Counts the open sockets of a transport. At zero, its ports are free.
#[derive(Debug, Clone, Default)]
pub struct OpenSockets(watch::Sender<usize>);

/// Counts one socket. Drop it after the socket.
#[derive(Debug)]
pub struct OpenSocket(watch::Sender<usize>);

impl OpenSockets {
    /// Counts another socket.
    #[must_use]
    pub fn add(&self) -> OpenSocket {
        self.0.send_modify(|open| *open += 1);
        OpenSocket(self.0.clone())
    }

    /// Waits until all sockets are closed.
    async fn all_closed(&self) {
        // It cannot fail while the sender of this watch exists.
        let _ = self.0.subscribe().wait_for(|open| *open == 0).await;
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        self.0.send_modify(|open| *open -= 1);
    }
}
