//! Limits the connections of a server.
//!
//! Streams and ordinary requests have separate limits, so that neither can displace the other. A
//! request is brief, so the oldest connection is probably stuck, and is closed to make room. The
//! client of a closed stream would reconnect and evict the next one, so new streams are refused
//! instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::error_response::ErrorResponse;
use crate::keep_alive::Probe;
use crate::watch::is_stream;

/// Maximum number of connections that carry no stream.
const MAX_ORDINARY: usize = 256;
/// Maximum number of streams. Under the common limit of 1,024 file descriptors, a full server still
/// leaves enough of them for gossip over TCP.
const MAX_STREAMS: usize = 384;
/// Minimum time between two warnings, because refused clients keep retrying.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The tasks of open connections. Dropping it closes them.
pub(crate) struct Connections {
    tasks: JoinSet<()>,
    /// Oldest first. Only its task keeps a slot alive, so a closed stream is released at once.
    by_age: Vec<(AbortHandle, Weak<Slot>)>,
    streams: Arc<StreamLimit>,
}

impl Connections {
    pub(crate) fn new() -> Self {
        let permits = Arc::new(Semaphore::new(MAX_STREAMS));
        let streams = Arc::new(StreamLimit { permits, warned_at: Mutex::default() });
        Self { tasks: JoinSet::new(), by_age: Vec::new(), streams }
    }

    /// Runs a connection, which must pass each response through [`Slot::admit`].
    pub(crate) fn add<F>(&mut self, connection: impl FnOnce(Arc<Slot>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.make_room();
        let slot = Arc::new(Slot { streams: Arc::clone(&self.streams), stream: Mutex::default() });
        let weak_slot = Arc::downgrade(&slot);
        self.by_age.push((self.tasks.spawn(connection(slot)), weak_slot));
    }

    fn make_room(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.by_age.retain(|(task, _)| !task.is_finished());
        let is_ordinary = |slot: &Weak<Slot>| slot.upgrade().is_some_and(|slot| !slot.has_stream());
        let newest_first = self.by_age.iter().rev().filter(|(_, slot)| is_ordinary(slot));
        for (task, _) in newest_first.skip(MAX_ORDINARY - 1) {
            task.abort();
        }
    }
}

/// Records against which limit a connection counts.
pub(crate) struct Slot {
    streams: Arc<StreamLimit>,
    /// Set if the latest response is a stream.
    stream: Mutex<Option<Stream>>,
}

struct Stream {
    _permit: OwnedSemaphorePermit,
    probe: Option<Probe>,
}

impl Slot {
    /// Returns the response, or a refusal if it is a stream beyond the limit.
    pub(crate) fn admit(&self, response: Response) -> Response {
        self.release();
        if !is_stream(&response) {
            return response;
        }

        let Ok(permit) = Arc::clone(&self.streams.permits).try_acquire_owned() else {
            return self.streams.refuse();
        };
        let probe = response.extensions().get().cloned();
        *lock(&self.stream) = Some(Stream { _permit: permit, probe });
        response
    }

    /// Records that the client has sent another request, so any stream is over.
    pub(crate) fn release(&self) {
        *lock(&self.stream) = None;
    }

    pub(crate) fn has_stream(&self) -> bool {
        lock(&self.stream).is_some()
    }

    /// `None` for the streams of an application's own routes.
    pub(crate) fn probe(&self) -> Option<Probe> {
        lock(&self.stream).as_ref()?.probe.clone()
    }
}

struct StreamLimit {
    permits: Arc<Semaphore>,
    warned_at: Mutex<Option<Instant>>,
}

impl StreamLimit {
    fn refuse(&self) -> Response {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                limit = MAX_STREAMS,
                "too many streaming clients: refusing new ones; spread watchers over more nodes"
            );
        }
        let error = format!(
            "this node already serves its maximum of {MAX_STREAMS} streams; watch another node, or \
             stop some watchers"
        );
        ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error).into_response()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_TYPE;

    use super::*;

    #[test]
    fn a_connection_that_is_reused_after_a_stream_gives_up_its_place() {
        let streams = Connections::new().streams;
        let slot = Slot { streams: Arc::clone(&streams), stream: Mutex::default() };

        slot.admit(([(CONTENT_TYPE, "text/event-stream")], "").into_response());
        assert_eq!(streams.permits.available_permits(), MAX_STREAMS - 1);

        slot.admit("ordinary".into_response());
        assert_eq!(streams.permits.available_permits(), MAX_STREAMS);
    }
}
