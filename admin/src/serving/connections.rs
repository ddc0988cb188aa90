//! Limits the connections of a server.
//!
//! Streams and ordinary requests have separate limits, so that neither can displace the other.
//!
//! Requests are brief, so a full server lets new clients wait in the listener's queue. That alone
//! would let silent connections block the probes. If the server stays full, it therefore *evicts*
//! the oldest connection for each new one. The client of an evicted stream would reconnect and
//! evict the next one, so new streams are refused instead.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::serve::Listener;
use futures_util::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{Instant, timeout_at};

use crate::error_response::ErrorResponse;

/// Maximum number of connections that carry no stream.
const MAX_ORDINARY: usize = 256;
/// With more of those, the server is *crowded*, and closes each after its response. Idle connections
/// then never fill it, and are not evicted just as their clients send another request.
const MAX_KEPT_ALIVE: usize = 192;
/// Maximum number of streams. Under the common limit of 1,024 file descriptors, a full server still
/// leaves enough of them for gossip over TCP.
const MAX_STREAMS: usize = 384;
/// Minimum time between two warnings, because refused clients keep retrying.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The tasks of open connections. Dropping it closes them.
pub(crate) struct Connections {
    tasks: JoinSet<()>,
    /// Oldest first, each with the signal that evicts it. Only its task keeps a slot alive, so a
    /// closed stream is released immediately.
    by_age: Vec<(watch::Sender<bool>, Weak<Slot>)>,
    limits: Arc<Limits>,
    /// When new clients have waited long enough. It is set from the moment that the server is full
    /// until it has recovered.
    evicts_from: Option<Instant>,
    eviction_warning: WarningLimit,
}

impl Connections {
    pub(crate) fn new() -> Self {
        let limits = Limits {
            ordinary: watch::Sender::new(0),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            stream_warning: WarningLimit::default(),
        };
        Self {
            tasks: JoinSet::new(),
            by_age: Vec::new(),
            limits: Arc::new(limits),
            evicts_from: None,
            eviction_warning: WarningLimit::default(),
        }
    }

    /// Returns the next client of `listener`, and detects whether the server has recovered.
    pub(crate) async fn accept<L: Listener>(&mut self, listener: &mut L) -> L::Io {
        // Without `unconstrained`, a long queue would look empty whenever this task has to yield.
        let mut next = pin!(listener.accept());
        if let Some((queued, _)) = unconstrained(&mut next).now_or_never() {
            return queued;
        }

        let (io, _) = next.await;
        if !self.limits.is_crowded() {
            self.evicts_from = None;
        }
        io
    }

    /// Runs a connection, which must pass each request through [`Slot::respond`].
    ///
    /// Call [`make_room`](Self::make_room) before accepting the next one.
    pub(crate) fn add<F>(&mut self, connection: impl FnOnce(Arc<Slot>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        while self.tasks.try_join_next().is_some() {}
        self.by_age.retain(|(_, slot)| slot.strong_count() > 0);

        let (evict, is_evicted) = watch::channel(false);
        let slot = Arc::new(Slot::new(Arc::clone(&self.limits), is_evicted));
        self.by_age.push((evict, Arc::downgrade(&slot)));

        let connection = connection(Arc::clone(&slot));
        self.tasks.spawn(async move {
            let mut connection = pin!(connection);
            tokio::select! {
                biased;
                () = &mut connection => {}
                // A last turn sends the refusal, without waiting for a client that does not read.
                () = slot.evicted() => connection.now_or_never().unwrap_or_default(),
            }
        });
    }

    /// Waits until the ordinary connections are within their limit.
    ///
    /// All calls share `max_wait` until the listener's queue is empty and the server is no longer
    /// crowded. It therefore also bounds the wait of the last client in that queue.
    pub(crate) async fn make_room(&mut self, max_wait: Duration) {
        // Yield regularly, so that the connections can run during a burst.
        consume_budget().await;

        let mut ordinary = self.limits.ordinary.subscribe();
        let has_room = |count: &usize| *count <= MAX_ORDINARY;
        if has_room(&ordinary.borrow()) {
            return;
        }

        let evicts_from = *self.evicts_from.get_or_insert_with(|| Instant::now() + max_wait);
        while timeout_at(evicts_from, ordinary.wait_for(has_room)).await.is_err() {
            self.evict_oldest().await;
        }
    }

    async fn evict_oldest(&self) {
        let is_ordinary = |slot: &Weak<Slot>| slot.upgrade().is_some_and(|slot| !slot.has_stream());
        let Some((evict, _)) = self.by_age.iter().find(|(_, slot)| is_ordinary(slot)) else {
            return;
        };

        self.eviction_warning.at_most_once(|| {
            tracing::warn!(
                limit = MAX_ORDINARY,
                "too many HTTP connections: closing the oldest; send fewer concurrent requests, \
                 and look for clients that connect without sending one"
            );
        });
        evict.send_replace(true);
        evict.closed().await;
    }
}

/// What the connections of a server count against.
struct Limits {
    /// The number of connections that carry no stream.
    ordinary: watch::Sender<usize>,
    streams: Arc<Semaphore>,
    stream_warning: WarningLimit,
}

impl Limits {
    fn is_crowded(&self) -> bool {
        *self.ordinary.borrow() > MAX_KEPT_ALIVE
    }

    fn refuse_stream(&self) -> Response {
        self.stream_warning.at_most_once(|| {
            tracing::warn!(
                limit = MAX_STREAMS,
                "too many streaming clients: refusing new ones; spread watchers over more nodes"
            );
        });
        let error = format!(
            "this node already serves its maximum of {MAX_STREAMS} streams; watch another node, or \
             stop some watchers"
        );
        ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error).into_response()
    }
}

/// Records against which limit a connection counts.
pub(crate) struct Slot {
    limits: Arc<Limits>,
    /// Set if the latest response is a stream.
    stream: Mutex<Option<OwnedSemaphorePermit>>,
    is_evicted: watch::Receiver<bool>,
}

impl Slot {
    fn new(limits: Arc<Limits>, is_evicted: watch::Receiver<bool>) -> Slot {
        limits.ordinary.send_modify(|count| *count += 1);
        Slot { limits, stream: Mutex::default(), is_evicted }
    }

    /// Returns the response of `handler`, or a refusal if it exceeds a limit.
    pub(crate) async fn respond(&self, handler: impl Future<Output = Response>) -> Response {
        // The client has sent another request, so any stream is over.
        self.set_stream(None);

        let mut response = tokio::select! {
            biased;
            () = self.evicted() => refuse_request(),
            response = handler => self.admit(response),
        };

        if self.limits.is_crowded() && !self.has_stream() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Returns the response, or a refusal if it is a stream beyond the limit.
    fn admit(&self, response: Response) -> Response {
        if !is_stream(&response) {
            return response;
        }

        let Ok(permit) = Arc::clone(&self.limits.streams).try_acquire_owned() else {
            return self.limits.refuse_stream();
        };
        self.set_stream(Some(permit));
        response
    }

    fn set_stream(&self, stream: Option<OwnedSemaphorePermit>) {
        let mut current = lock(&self.stream);
        match (&*current, &stream) {
            (None, Some(_)) => self.limits.ordinary.send_modify(|count| *count -= 1),
            (Some(_), None) => self.limits.ordinary.send_modify(|count| *count += 1),
            _ => {}
        }
        *current = stream;
    }

    async fn evicted(&self) {
        // An error means that the server has stopped, which closes the connection too.
        let _ = self.is_evicted.clone().wait_for(|is_evicted| *is_evicted).await;
    }

    fn has_stream(&self) -> bool {
        lock(&self.stream).is_some()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if !self.has_stream() {
            self.limits.ordinary.send_modify(|count| *count -= 1);
        }
    }
}

/// Whether a response is a stream of events. An application's own routes can have those too.
fn is_stream(response: &Response) -> bool {
    let Some(content_type) = response.headers().get(CONTENT_TYPE) else { return false };
    ["application/x-ndjson", "text/event-stream"]
        .iter()
        .any(|stream_type| content_type.as_bytes().starts_with(stream_type.as_bytes()))
}

fn refuse_request() -> Response {
    let error = format!(
        "this node has more than {MAX_ORDINARY} connections, and has given up this request, which \
         may still take effect; retry it, and send fewer concurrent requests"
    );
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error).into_response()
}

/// When a warning was last logged.
#[derive(Default)]
struct WarningLimit(Mutex<Option<Instant>>);

impl WarningLimit {
    /// Calls `warn`, unless an earlier call has within [`WARNING_INTERVAL`].
    fn at_most_once(&self, warn: impl FnOnce()) {
        let mut warned_at = lock(&self.0);
        if warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            warn();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_that_is_reused_after_a_stream_gives_up_its_place() {
        let limits = Connections::new().limits;
        let counts =
            || (*limits.ordinary.borrow(), MAX_STREAMS - limits.streams.available_permits());
        let (_evict, is_evicted) = watch::channel(false);
        let slot = Slot::new(Arc::clone(&limits), is_evicted);

        slot.respond(async { ([(CONTENT_TYPE, "text/event-stream")], "").into_response() }).await;
        assert_eq!(counts(), (0, 1));

        slot.respond(async { "ordinary".into_response() }).await;
        assert_eq!(counts(), (1, 0));

        drop(slot);
        assert_eq!(counts(), (0, 0));
    }
}
