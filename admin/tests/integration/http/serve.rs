//! Slow clients, many clients, and endless responses.

use std::future::pending;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use axum::serve::ListenerExt as _;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::{control_router, router, serve, serve_on_own_thread};
use chitchat_test_support::log::Log;
use chitchat_test_support::wait::soon;
use futures_util::future::join_all;
use futures_util::stream;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Level;

use crate::http::common::{cluster, spawn};
use crate::http::door::Door;

#[derive(Clone)]
struct Caller(mpsc::Sender<DuplexStream>);

impl Caller {
    fn new() -> (Self, Door) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), Door(receiver))
    }

    async fn connect(&self) -> DuplexStream {
        let (ours, theirs) = duplex(1 << 10);
        self.0.send(theirs).await.expect("the server listens");
        ours
    }

    /// Requests a stream of changes, and returns it if the server accepts.
    async fn watch(&self, accept: &str) -> Option<DuplexStream> {
        let mut stream = self.connect().await;
        let head = format!("GET /v1/watch HTTP/1.1\r\nhost: localhost\r\naccept: {accept}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.expect("the request is taken");
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.expect("an answer");
        status.ends_with(b"200").then_some(stream)
    }

    /// The full response to a request.
    async fn ask(&self, path: &str) -> String {
        ask(self.connect().await, path).await
    }
}

async fn ask(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin, path: &str) -> String {
    let head = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("the request is taken");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    answer
}

#[tokio::test(start_paused = true)]
async fn an_endless_request_head_is_cut_off() {
    let (caller, door) = Caller::new();
    tokio::spawn(serve(door, Router::new().route("/", get(|| async { "hello" })), pending()));
    assert!(caller.ask("/").await.ends_with("hello"));
    let begin = Instant::now();
    let mut slow = caller.connect().await;
    slow.write_all(b"GET / HTTP/1.1\r\nx: ").await.expect("the beginning is taken");
    while slow.write_all(b"x").await.is_ok() {
        sleep(Duration::from_secs(1)).await;
        assert!(begin.elapsed() < Duration::from_secs(80), "it goes on for ever");
    }
}

/// Reads up to the end of `text`, which must arrive.
async fn read_until(stream: &mut (impl AsyncReadExt + Unpin), text: &str) {
    let mut received = Vec::new();
    while !received.ends_with(text.as_bytes()) {
        received.push(stream.read_u8().await.unwrap_or_else(|error| panic!("{text}: {error}")));
    }
}

/// Reads until the server closes the connection, and returns how many seconds that took.
async fn seconds_until_closed(mut stream: DuplexStream) -> f64 {
    let begin = Instant::now();
    stream.read_to_end(&mut Vec::new()).await.expect("the end");
    begin.elapsed().as_secs_f64().round()
}

#[tokio::test(start_paused = true)]
async fn a_connection_outlasts_the_pauses_of_a_client_that_polls_every_minute() {
    let (caller, door) = Caller::new();
    let app = Router::new().fallback(async |_body: String| "hello");
    tokio::spawn(serve(door, app, pending()));
    let poll_every_minute = async || {
        let mut stream = caller.connect().await;
        for pause in [0, 60, 60] {
            sleep(Duration::from_secs(pause)).await;
            for part in ["PUT / HTTP/1.1\r\n", "content-length: 1\r\n\r\n", "x"] {
                sleep(Duration::from_secs(4)).await;
                stream.write_all(part.as_bytes()).await.expect("the connection is open");
            }
            read_until(&mut stream, "hello").await;
        }
        stream
    };

    assert_eq!(seconds_until_closed(poll_every_minute().await).await, 75.0);
    assert_eq!(seconds_until_closed(caller.connect().await).await, 75.0);
}

#[tokio::test(start_paused = true)]
async fn a_truncated_value_is_not_written() {
    let [a, _b] = cluster().await;
    let (caller, door) = Caller::new();
    tokio::spawn(serve(door, control_router(a.clone()), pending()));

    let mut client = caller.connect().await;
    let request = b"PUT /v1/keys/k HTTP/1.1\r\ncontent-length: 2\r\n\r\nx";
    client.write_all(request).await.expect("the request is taken");
    sleep(Duration::from_secs(1)).await;
    client.shutdown().await.expect("closed");

    assert_eq!(seconds_until_closed(client).await, 0.0);
    assert_eq!(a.get("k"), None);
}

#[cfg(not(target_os = "linux"))]
#[test]
#[ignore = "needs Linux"]
fn a_response_on_a_broken_connection_raises_no_sigpipe() {
    unreachable!("stands for a test that compiles only on Linux");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_response_on_a_broken_connection_raises_no_sigpipe() {
    use nix::sys::signal::{SigSet, Signal};
    use nix::sys::signalfd::{SfdFlags, SignalFd};

    // While it is blocked, Linux keeps the signal for this thread.
    let sigpipe = SigSet::from(Signal::SIGPIPE);
    sigpipe.thread_block().expect("the signal is blocked");
    let signals = SignalFd::with_flags(&sigpipe, SfdFlags::SFD_NONBLOCK).expect("a descriptor");

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let listener = listener.tap_io(|stream| {
        SockRef::from(&*stream).shutdown(std::net::Shutdown::Write).expect("writes fail now");
    });
    let (stop, mut stopped) = mpsc::channel(1);
    let app = Router::new().fallback(async move || {
        stop.send(()).await.expect("the server runs");
        "hello"
    });
    let mut client = TcpStream::connect(addr).await.expect("it listens");
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("the request is taken");

    serve(listener, app, async { stopped.recv().await.expect("a request") }).await;

    assert!(signals.read_signal().expect("it can be read").is_none());
}

#[cfg(unix)]
#[tokio::test]
async fn an_unread_write_is_dropped_if_its_client_has_gone_but_not_if_it_has_stopped_sending() {
    use tokio::net::{UnixListener, UnixStream};

    let directory = tempfile::tempdir_in("/tmp").expect("a directory");
    let path = directory.path().join("socket");
    let listener = UnixListener::bind(&path).expect("a socket");
    let send = async |key: &str| {
        let mut stream = UnixStream::connect(&path).await.expect("connected");
        let request = format!("PUT /{key} HTTP/1.1\r\ncontent-length: 1\r\n\r\nx");
        stream.write_all(request.as_bytes()).await.expect("the request is taken");
        stream
    };

    // The server is stalled, and the first client gives up.
    drop(send("abandoned").await);
    let mut waiting = send("awaited").await;
    waiting.shutdown().await.expect("closed");

    let (record, mut handled) = mpsc::unbounded_channel();
    let handle = move |uri: Uri| {
        record.send(uri.to_string()).expect("the test runs");
        async { "done" }
    };
    tokio::spawn(serve(listener, Router::new().fallback(handle), pending()));
    read_until(&mut waiting, "done").await;
    read_until(&mut send("last").await, "done").await;

    let handled: Vec<String> = std::iter::from_fn(|| handled.try_recv().ok()).collect();
    assert_eq!(handled, ["/awaited", "/last"]);
}

#[tokio::test(start_paused = true)]
async fn requests_that_are_read_together_are_handled_in_that_order() {
    let (caller, door) = Caller::new();
    let (record, mut handled) = mpsc::unbounded_channel();
    let handle = move |body: String| {
        record.send(body).expect("the test runs");
        async { "done" }
    };
    tokio::spawn(serve(door, Router::new().fallback(handle), pending()));
    let mut clients = [caller.connect().await, caller.connect().await];
    sleep(Duration::from_secs(1)).await;

    for (client, body) in clients.iter_mut().zip(["1", "2"]) {
        let request = format!("PUT / HTTP/1.1\r\ncontent-length: 1\r\n\r\n{body}");
        client.write_all(request.as_bytes()).await.expect("the request is taken");
    }

    assert_eq!(soon("a request", handled.recv()).await.as_deref(), Some("1"));
    assert_eq!(soon("a request", handled.recv()).await.as_deref(), Some("2"));
}

#[tokio::test]
async fn a_client_that_closes_its_sending_side_gets_its_response() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let mut client = tokio::net::TcpStream::connect(addr).await.expect("connected");
    client.write_all(b"PUT / HTTP/1.1\r\ncontent-length: 4\r\n\r\nbody").await.expect("sent");
    client.shutdown().await.expect("closed");

    let echo = async |body: String| body;
    tokio::spawn(serve(listener, Router::new().fallback(echo), pending()));

    read_until(&mut client, "body").await;
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_stream_of_the_application_is_released_with_its_next_event() {
    let (caller, door) = Caller::new();
    let (events, received) = mpsc::channel::<std::io::Result<Bytes>>(1);
    let received = Arc::new(Mutex::new(Some(received)));
    let respond = move || {
        let mut received = received.lock().expect("no panic").take().expect("one request");
        let body = Body::from_stream(stream::poll_fn(move |cx| received.poll_recv(cx)));
        async { ([(CONTENT_TYPE, "text/event-stream")], body) }
    };
    tokio::spawn(serve(door, Router::new().fallback(respond), pending()));

    drop(caller.watch("text/event-stream").await.expect("a stream"));
    events.send(Ok(Bytes::from_static(b":\n\n"))).await.expect("the stream is open");

    soon("the stream is dropped", events.closed()).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_is_given_up_and_a_slow_one_is_not() {
    let (caller, door) = Caller::new();
    let large = || async { "x".repeat(100_000) };
    tokio::spawn(serve(door, Router::new().route("/", get(large)), pending()));
    for (pause, all) in [(20, true), (31, false)] {
        let mut stream = caller.connect().await;
        let request = b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request).await.expect("the request is taken");
        for _ in 0..3 {
            sleep(Duration::from_secs(pause)).await;
            stream.read_exact(&mut [0; 100]).await.expect("the beginning is there");
        }
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.expect("the end");
        assert_eq!(rest.len() > 99_000, all, "{pause} s: {} bytes", rest.len());
    }
}

/// Sends a request with an endless body, and pauses after each 1,000 bytes, until the server closes
/// the connection. Returns the number of bytes sent, and the answer.
async fn send_endless_body(caller: &Caller, request: &str, pause: Duration) -> (usize, String) {
    let (mut answers, mut body) = tokio::io::split(caller.connect().await);
    let head =
        format!("{request} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n");
    body.write_all(head.as_bytes()).await.expect("the head is taken");
    let chunk = format!("3e8\r\n{}\r\n", "x".repeat(1_000));
    let sending = async {
        let mut sent = 0;
        while body.write_all(chunk.as_bytes()).await.is_ok() {
            sent += 1_000;
            sleep(pause).await;
        }
        sent
    };
    let mut answer = Vec::new();
    let (sent, _) = tokio::join!(sending, answers.read_to_end(&mut answer));
    (sent, String::from_utf8(answer).expect("text"))
}

#[tokio::test(start_paused = true)]
async fn an_endless_body_is_cut_off_whether_slow_or_fast() {
    let [a, _b] = cluster().await;
    let (caller, door) = Caller::new();
    tokio::spawn(serve(door, router(a.clone()).merge(control_router(a.clone())), pending()));
    let begin = Instant::now();
    let (_, answer) = send_endless_body(&caller, "PUT /v1/keys/k", Duration::from_secs(1)).await;
    assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");
    assert!(begin.elapsed() < Duration::from_secs(40), "{:?}", begin.elapsed());
    let (sent, answer) = send_endless_body(&caller, "PUT /v1/keys/k", Duration::ZERO).await;
    assert!(answer.starts_with("HTTP/1.1 413 ") && sent < 20 << 20, "{sent} bytes: {answer}");
    assert_eq!(a.get("k"), None);
    // Read-only routes do not wait for a body.
    for request in ["GET /v1/nodes", "POST /v1/nodes"] {
        let (sent, answer) = send_endless_body(&caller, request, Duration::from_millis(1)).await;
        assert!(answer.starts_with("HTTP/1.1 ") && sent < 1 << 20, "{request}: {sent}: {answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_gets_through_however_many_connections_are_open() {
    let [a, _b] = cluster().await;
    let (caller, door) = Caller::new();
    let (stop, stopped) = oneshot::channel::<()>();
    let app = router(a).route("/for-ever", get(pending::<()>));
    let server = tokio::spawn(serve(door, app, async { drop(stopped.await) }));
    let mut idle = Vec::new();
    for _ in 0..1_000 {
        let mut stream = caller.connect().await;
        // The oldest connection may already be closed.
        let _ = stream.write_all(b"GET /for-ever HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
        idle.push(stream);
    }
    assert!(caller.ask("/live").await.ends_with("live\n"));
    let mut open = 0;
    for stream in &mut idle {
        open += usize::from(stream.write_all(b"x").await.is_ok());
    }
    assert!((200..=256).contains(&open), "{open} connections are open");
    // They must not delay the end of the server either.
    drop(stop);
    server.await.expect("the server ends");
}

/// Opens connections concurrently, each of which sends a request after `pause` and then stays open.
/// Returns the heads of the responses, which are incomplete if a connection was closed.
async fn burst(caller: &Caller, count: usize, path: &str, pause: Duration) -> Vec<String> {
    let send_at = Instant::now() + pause;
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    let client = async || {
        let mut stream = caller.connect().await;
        sleep_until(send_at).await;
        let _ = stream.write_all(request.as_bytes()).await;

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { break };
            head.push(byte.into());
        }
        (head, stream)
    };
    let responses = join_all((0..count).map(|_| client())).await;
    responses.into_iter().map(|(head, _)| head).collect()
}

#[tokio::test(start_paused = true)]
async fn bursts_of_requests_or_streams_are_served_and_close_no_other_connection() {
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
    for (bursts, count, path) in [(5, 600, "/live"), (1, 300, "/v1/watch")] {
        let (caller, door) = Caller::new();
        tokio::spawn(serve(door, router(node.clone()), pending()));
        let mut established = caller.connect().await;
        established.write_all(b"GET /live HTTP/1.1\r\n\r\n").await.expect("the request is taken");
        read_until(&mut established, "live\n").await;

        for _ in 0..bursts {
            let heads = burst(&caller, count, path, Duration::from_millis(200)).await;
            let served = heads.iter().filter(|head| head.starts_with("HTTP/1.1 200 ")).count();
            assert_eq!(served, count, "{path}");
            sleep(Duration::from_millis(1)).await;
        }

        assert!(ask(established, "/live").await.ends_with("live\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_has_to_make_room_is_asked_to_retry() {
    let log = Log::start("chitchat_admin", Level::WARN);
    let (caller, door) = Caller::new();
    let slow = async || sleep(Duration::from_secs(20)).await;
    tokio::spawn(serve(door, Router::new().fallback(slow), pending()));

    let heads = burst(&caller, 600, "/", Duration::ZERO).await;

    let (served, refused): (Vec<_>, Vec<_>) =
        heads.iter().partition(|head| head.starts_with("HTTP/1.1 200 "));
    assert_eq!(served.len(), 256);
    for head in refused {
        assert!(head.starts_with("HTTP/1.1 503 ") && head.contains("retry-after: "), "{head:?}");
    }
    assert_eq!(log.take().len(), 1, "one warning for all refusals");
}

/// A trusted client on a busy host can take long between connecting and sending its request.
#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_full_unix_socket_waits_longer_for_a_request_than_a_probe_could() {
    use tokio::net::UnixStream;

    struct Pairs(mpsc::UnboundedReceiver<UnixStream>);

    impl axum::serve::Listener for Pairs {
        type Io = UnixStream;
        type Addr = ();

        async fn accept(&mut self) -> (UnixStream, ()) {
            (self.0.recv().await.expect("the test runs"), ())
        }

        fn local_addr(&self) -> std::io::Result<()> {
            Ok(())
        }
    }

    rlimit::increase_nofile_limit(1_024).expect("the limit of open files can be raised");
    let pairs = (0..257).map(|_| UnixStream::pair().expect("two sockets"));
    let (mut clients, accepted): (Vec<_>, Vec<_>) = pairs.unzip();
    let (door, queue) = mpsc::unbounded_channel();
    for stream in accepted {
        door.send(stream).expect("the queue is open");
    }
    tokio::spawn(serve(Pairs(queue), Router::new().fallback(async || "hello"), pending()));

    sleep(Duration::from_millis(1_900)).await;

    assert!(ask(clients.remove(0), "/").await.ends_with("hello"));
}

/// Kubernetes gives a probe one second by default.
#[tokio::test(start_paused = true)]
async fn silent_connections_delay_a_probe_by_less_than_a_second() {
    let (caller, door) = Caller::new();
    tokio::spawn(serve(door, Router::new().fallback(async || "live"), pending()));

    let begin = Instant::now();
    let mut silent = Vec::new();
    for _ in 0..3_000 {
        silent.push(caller.connect().await);
    }

    assert!(caller.ask("/live").await.ends_with("live"));
    assert!(begin.elapsed() < Duration::from_secs(1), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn established_streams_are_kept_and_those_beyond_the_limit_are_refused() {
    let log = Log::start("chitchat_admin", Level::WARN);
    let [a, _b] = cluster().await;
    let (caller, door) = Caller::new();
    tokio::spawn(serve(door, router(a), pending()));
    let mut streams = Vec::new();
    for accept in ["application/json", "text/event-stream"].repeat(200) {
        streams.extend(caller.watch(accept).await);
    }
    assert_eq!(streams.len(), 384);
    let refusal = caller.ask("/v1/watch").await;
    assert!(refusal.starts_with("HTTP/1.1 503 ") && refusal.contains("384 streams"), "{refusal}");
    assert_eq!(log.take().len(), 1, "one warning for all refusals");

    let mut idle = Vec::new();
    for _ in 0..700 {
        idle.push(caller.connect().await);
    }
    assert!(caller.ask("/live").await.ends_with("live\n"));

    streams.pop();
    sleep(Duration::from_secs(1)).await;
    assert!(caller.watch("application/json").await.is_some(), "a closed stream frees its place");
    for stream in &mut streams {
        stream.write_all(b"x").await.expect("the stream is still open");
    }
}

#[tokio::test]
async fn tcp_connections_send_without_delay_and_detect_vanished_clients() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let (sender, mut accepted) = mpsc::unbounded_channel();
    let listener = listener.tap_io(move |stream| {
        sender.send(SockRef::from(&*stream).try_clone()).expect("the test waits");
    });
    tokio::spawn(serve(listener, Router::new(), pending()));
    let mut client = TcpStream::connect(addr).await.expect("it listens");
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("the request is taken");
    client.read_u8().await.expect("an answer");
    let socket =
        soon("a connection", accepted.recv()).await.expect("a connection").expect("a descriptor");
    assert!(socket.tcp_nodelay().expect("an option"));
    #[cfg(target_os = "linux")]
    assert!(socket.tcp_user_timeout().expect("an option").is_some());
}

#[tokio::test(start_paused = true)]
async fn clients_take_turns_however_many_requests_one_sends_at_once() {
    let (caller, door) = Caller::new();
    let served = Arc::new(Mutex::new(Vec::new()));
    let record = {
        let served = Arc::clone(&served);
        move |uri: Uri| async move { served.lock().expect("no panic").push(uri.path().to_owned()) }
    };
    tokio::spawn(serve(door, Router::new().fallback(record), pending()));
    let (mut greedy, mut modest) = (caller.connect().await, caller.connect().await);
    let request = |path: &str| format!("GET {path} HTTP/1.1\r\n\r\n");
    greedy.write_all(request("/greedy").repeat(16).as_bytes()).await.expect("taken");
    modest.write_all(request("/modest").as_bytes()).await.expect("taken");
    modest.read_exact(&mut [0; 12]).await.expect("an answer");
    let served = served.lock().expect("no panic").clone();
    assert!(served.len() <= 4, "{served:?}");
}

/// The node would not gossip if its threads were busy with requests.
#[tokio::test]
async fn http_needs_no_thread_of_the_node() {
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let (stop, stopped) = oneshot::channel::<()>();
    let end = async { drop(stopped.await) };
    let server = tokio::spawn(serve_on_own_thread(listener, router(node), end));
    tokio::task::yield_now().await;
    // Blocks the only thread of this runtime.
    let mut stream = std::net::TcpStream::connect(addr).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_mins(1))).expect("only for a failure");
    let request = b"GET /live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request).expect("taken");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.ends_with("live\n"), "{answer}");
    drop(stop);
    server.await.expect("no panic").expect("no error");
}

#[tokio::test(start_paused = true)]
async fn a_running_response_is_completed_when_the_server_stops() {
    let (caller, door) = Caller::new();
    let (stop, stopped) = oneshot::channel::<()>();
    let slow = || async {
        sleep(Duration::from_secs(1)).await;
        "hello"
    };
    let app = Router::new().route("/", get(slow));
    let server = tokio::spawn(serve(door, app, async { drop(stopped.await) }));
    let answer = tokio::spawn(async move { caller.ask("/").await });
    sleep(Duration::from_millis(100)).await;
    drop(stop);
    assert!(answer.await.expect("an answer").ends_with("hello"));
    server.await.expect("the server ends");
}

#[tokio::test]
async fn it_is_served_over_tcp_and_unix_sockets() {
    let app = Router::new().route("/", get(|| async { "hello" }));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    tokio::spawn(serve(listener, app.clone(), pending()));
    let stream = TcpStream::connect(addr).await.expect("it listens");
    assert!(ask(stream, "/").await.ends_with("hello"));
    #[cfg(unix)]
    {
        // The path of a socket has at most 103 bytes, and `TMPDIR` may be longer.
        let folder = tempfile::tempdir_in("/tmp").expect("a folder");
        let path = folder.path().join("socket");
        let listener = tokio::net::UnixListener::bind(&path).expect("a socket");
        tokio::spawn(serve(listener, app, pending()));
        let stream = tokio::net::UnixStream::connect(&path).await.expect("it listens");
        assert!(ask(stream, "/").await.ends_with("hello"));
    }
}
