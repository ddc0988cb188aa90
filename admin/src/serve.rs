//! Serves HTTP over TCP or Unix sockets, with limits.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet, yield_now};

use crate::write_timeout::WriteTimeout;

/// Maximum number of connections.
const MAX_CONNECTIONS: usize = 256;
/// Time limit for the head of a request, and for idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that reads nothing for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of buffered bytes for a client that does not read, in addition to one response.
const MAX_BUFFER_LEN: usize = 64 << 10;
/// How long running requests may take after the server is stopped.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves `app` until `end` completes.
///
/// `listener` is a tokio `TcpListener` or `UnixListener`. Unlike `axum::serve`, it limits clients:
/// the head of a request must arrive within 10 seconds, a client must not stop reading for 30
/// seconds, the oldest of more than 256 connections is closed, and clients take turns. So health
/// probes always get through.
///
/// Writes raise no SIGPIPE. On a Unix socket, that needs Rust 1.90 or later.
///
/// Requests take CPU time from the runtime in which this is called. If strangers can connect, use
/// [`serve_on_own_thread`].
///
/// ```no_run
/// # async fn example(node: chitchat::ChitchatHandle) -> std::io::Result<()> {
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:7281").await?;
/// let app = chitchat_admin::router(node.clone());
/// chitchat_admin::serve(listener, app, async { drop(node.closed().await) }).await;
/// # Ok(())
/// # }
/// ```
pub async fn serve(mut listener: impl Listener, app: Router, end: impl Future<Output = ()>) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_BUFFER_LEN);
    // A client may send many requests at once. Before each, it waits for its turn, so that others,
    // such as health probes, do not have to wait for all of them.
    let app = app.layer(from_fn(|request: Request, next: Next| async move {
        yield_now().await;
        next.run(request).await
    }));
    let mut connections = Connections::default();
    let graceful = GracefulShutdown::new();
    let mut end = pin!(end);
    loop {
        let io = tokio::select! {
            (io, _) = listener.accept() => io,
            () = &mut end => break,
        };
        let service = TowerToHyperService::new(app.clone());
        let io = TokioIo::new(WriteTimeout::new(io, WRITE_TIMEOUT));
        let connection = graceful.watch(http.serve_connection(io, service));
        // The client handles errors of the connection.
        connections.add(async { drop(connection.await) });
    }
    drop(listener);
    // The remaining connections are closed with their tasks.
    let _ = tokio::time::timeout(END_TIMEOUT, graceful.shutdown()).await;
}

/// Like [`serve`], but on a thread of its own. For clients that you do not trust: however many
/// requests they send, the node gets its share of the CPU, and remains alive for the others.
///
/// If the returned future is dropped, all connections are closed.
///
/// # Errors
///
/// If the thread cannot be started.
pub async fn serve_on_own_thread(
    listener: TcpListener,
    app: Router,
    end: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let listener = listener.into_std()?;
    let (mut caller, served) = oneshot::channel();
    let work = move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let ended = runtime.and_then(|runtime| {
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener)?;
                tokio::select! {
                    () = serve(listener, app, end) => {}
                    () = caller.closed() => {}
                }
                Ok(())
            })
        });
        // Fails if the caller has gone.
        let _ = caller.send(ended);
    };
    thread::Builder::new().name("http".to_owned()).spawn(work)?;
    served.await.unwrap_or_else(|_| Err(io::Error::other("the thread of the server panicked")))
}

/// The tasks of open connections. Dropping it closes them.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    /// Oldest first.
    by_age: VecDeque<AbortHandle>,
}

impl Connections {
    fn add(&mut self, connection: impl Future<Output = ()> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        self.by_age.retain(|connection| !connection.is_finished());
        if self.by_age.len() >= MAX_CONNECTIONS
            && let Some(oldest) = self.by_age.pop_front()
        {
            oldest.abort();
        }
        self.by_age.push_back(self.tasks.spawn(connection));
    }
}
