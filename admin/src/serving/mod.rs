//! Serves HTTP over TCP or Unix sockets, with limits.

mod attended;
mod connections;

use std::any::Any;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::serve::Listener;
use futures_util::TryFutureExt as _;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;

use self::attended::Attended;
use self::connections::Connections;
use crate::access::OnUnixSocket;

/// Time limit for the head of a request, counted from the previous response. A request fails if it is
/// sent just as its connection is closed, so this exceeds the usual polling periods.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// A client that reads nothing for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of buffered bytes for a client that does not read, in addition to one response.
const MAX_BUFFER_LEN: usize = 64 << 10;
/// How long a full server lets new clients wait. Health probes often time out after a second.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The same on a Unix socket, whose clients are trusted, and whose writes may wait for the disk.
const MAX_WAIT_ON_UNIX_SOCKET: Duration = Duration::from_secs(2);
/// How long running requests may take after the server is stopped.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves `app` until `end` completes.
///
/// `listener` is a tokio `TcpListener` or `UnixListener`. Unlike `axum::serve`, this limits clients,
/// so that health probes always get through:
///
/// - A connection is closed if its next request has not arrived within 75 seconds, or if its client
///   stops reading for 30 seconds. Clients take turns.
/// - Up to 384 streams of events (`application/x-ndjson` or `text/event-stream`) are served at a
///   time. Further ones are refused with status 503, and a warning is logged.
/// - With more than 192 other connections, each is closed after its response.
/// - With more than 256, new clients wait for up to half a second, or two seconds on a Unix socket.
///   After that, the oldest connections are closed, and a warning is logged. Requests that they
///   have sent are answered with status 503.
///
/// A complete request is handled even if its client closes its sending side, as netcat does, or
/// disconnects. On a Unix socket, it is dropped if the client has disconnected before it is read.
/// A stream only ends when a write to its client fails, so send something regularly.
///
/// Writes raise no SIGPIPE.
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
    // A vectored write raises SIGPIPE if the client has gone, which ends a program that does not
    // ignore that signal.
    http.writev(false);
    http.half_close(true);

    let app = app.layer(from_fn(take_turns));

    let mut connections = Connections::new();
    let graceful = GracefulShutdown::new();
    let mut end = pin!(end);
    loop {
        let io = tokio::select! {
            io = connections.accept(&mut listener) => io,
            () = &mut end => break,
        };

        if let Some(stream) = (&io as &dyn Any).downcast_ref() {
            // The connection works without these options.
            let _ = set_tcp_options(stream);
        }
        let is_unix = is_unix_stream(&io);

        let mut io = TimeoutWriter::new(Attended { io, is_unix });
        io.set_timeout(Some(WRITE_TIMEOUT));
        let io = TokioIo::new(Box::pin(io));

        let app = TowerToHyperService::new(app.clone());
        connections.add(|slot| {
            let service = service_fn(move |mut request: Request<_>| {
                if is_unix {
                    request.extensions_mut().insert(OnUnixSocket);
                }
                let slot = Arc::clone(&slot);
                let handler = app.call(request).unwrap_or_else(|never| match never {});
                async move { Ok::<_, !>(slot.respond(handler).await) }
            });
            let connection = graceful.watch(http.serve_connection(io, service));
            // The client handles errors of the connection.
            async { drop(connection.await) }
        });

        let max_wait = if is_unix { MAX_WAIT_ON_UNIX_SOCKET } else { MAX_WAIT };
        tokio::select! {
            () = connections.make_room(max_wait) => {}
            () = &mut end => break,
        }
    }

    drop(listener);
    // The remaining connections are closed with their tasks.
    let _ = timeout(END_TIMEOUT, graceful.shutdown()).await;
}

/// A client may send many requests at once. After each, it waits for its turn, so that others, such
/// as health probes, do not have to wait for all of them.
///
/// Tasks do not resume in the order in which they have yielded, so an earlier wait would reorder writes.
async fn take_turns(request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    yield_now().await;
    response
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

#[cfg(unix)]
fn is_unix_stream(io: &dyn Any) -> bool {
    io.is::<tokio::net::UnixStream>()
}

#[cfg(not(unix))]
fn is_unix_stream(_: &dyn Any) -> bool {
    false
}

fn set_tcp_options(stream: &TcpStream) -> io::Result<()> {
    // Otherwise the last piece of a response waits for the client's delayed acknowledgement.
    stream.set_nodelay(true)?;
    // Otherwise a client whose host has vanished occupies a stream for about 15 minutes.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_user_timeout(Some(2 * WRITE_TIMEOUT))?;
    Ok(())
}
