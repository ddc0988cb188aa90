//! Connectors that fail, hang, panic, or reach the wrong node.

use std::assert_matches;
use std::io;

use super::*;

type Connected = Result<BufWriter<DuplexStream>, TunnelError>;

/// Dials a node through `faulty`, and checks that another peer is reached in the same instant.
/// Returns the dialler. `faulty` gets a function that opens a stream to that other peer.
async fn dial_through<F>(faulty: fn(&dyn Fn() -> Connected) -> F) -> End
where
    F: Future<Output = Connected> + Send + 'static,
{
    let pipes = Pipes::new(1_024);
    let mut healthy = pipes.open("healthy");
    let network = pipes.clone();
    let addr = healthy.addr;
    let transport = TunnelTransport::new(pipes.identity("a"), move |to| {
        let connect = || network.connect(addr);
        match to.node_id.as_deref() {
            Some("faulty") => stream::boxed(faulty(&connect)),
            _ => stream::boxed(ready(connect())),
        }
    });
    let dialler = pipes.open_with("a", transport);

    dialler.greet("faulty", host(2));
    sleep(Duration::from_millis(100)).await;
    let begun = Instant::now();
    dialler.greet("healthy", addr);
    healthy.message().await;
    assert_eq!(begun.elapsed(), Duration::ZERO);

    sleep(Duration::from_secs(1)).await;
    assert_eq!(healthy.sender.stats().messages_received, 1);
    healthy.sender.close().await;
    dialler
}

#[tokio::test(start_paused = true)]
async fn an_error_is_reported_with_its_source_escaped_and_truncated() {
    #[derive(Debug, thiserror::Error)]
    #[error("request failed")]
    struct RequestError(#[source] io::Error);

    let mut dialler = dial_through(|_| async {
        let page = format!("bad\n\x1b[31mgateway{}", "!".repeat(10_000));
        Err(RequestError(io::Error::other(page)).into())
    })
    .await;

    let reason = dialler.unreachable_reason().await;
    assert!(reason.starts_with(r"request failed: bad\n\u{1b}[31mgateway!"), "{reason}");
    assert!(reason.len() < 400, "{reason}");
}

#[test]
fn a_source_that_is_part_of_the_message_is_not_repeated() {
    #[derive(Debug, thiserror::Error)]
    #[error("request failed: {0}")]
    struct RequestError(#[source] io::Error);

    let error = TunnelError::from(RequestError(io::Error::other("no route")));
    assert_eq!(error.to_string(), "request failed: no route");
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_is_no_crash_unless_the_connector_says_so() {
    let mut dialler =
        dial_through(|_| async { Err(io::Error::from(io::ErrorKind::ConnectionRefused).into()) })
            .await;
    assert_eq!(dialler.unreachable_reason().await, "connection refused");
    assert!(dialler.inbox.try_recv().is_none());

    let mut dialler = dial_through(|_| async { Err(TunnelError::refused()) }).await;
    let mut received = std::iter::from_fn(|| dialler.inbox.try_recv());
    assert!(
        received.any(|event| matches!(event, Inbound::Refused { addr, .. } if addr == host(2)))
    );
}

#[tokio::test(start_paused = true)]
async fn a_connector_that_hangs_times_out() {
    assert_eq!(dial_through(|_| pending()).await.unreachable_reason().await, "timed out");
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_connector_or_its_future_is_reported() {
    let mut dialler = dial_through::<std::future::Ready<_>>(|_| panic!("in the call")).await;
    assert_eq!(dialler.unreachable_reason().await, "the connector panicked: in the call");

    let mut dialler = dial_through(|_| async { panic!("in the\nfuture") }).await;
    assert_eq!(dialler.unreachable_reason().await, r"the connector panicked: in the\nfuture");
}

#[tokio::test(start_paused = true)]
async fn a_stream_to_the_wrong_node_is_reported_with_both_names() {
    let report = dial_through(|connect| ready(connect())).await.report().await;

    let Report::AnotherNode { expected, presented, .. } = report else { panic!("{report:?}") };
    assert_eq!(&*expected, "faulty");
    assert!(presented.unwrap().contains("healthy"));
}

#[tokio::test(start_paused = true)]
async fn a_client_without_an_address_is_not_dialled_there() {
    let pipes = Pipes::new(1_024);
    let a = pipes.open("a");
    let mut b = pipes.open("b");
    a.greet("b", b.addr);
    let source = b.message().await.from.remote();
    a.sender.close().await;

    b.greet("a", source);
    assert_eq!(b.unreachable_reason().await, UnreachableReason::NetworkUnreachable.to_string());
}

#[tokio::test]
async fn connect_tcp_fails_if_nodes_are_routed_by_id() {
    let pipes = Pipes::new(1_024);
    let transport =
        TunnelTransport::new(pipes.identity("a"), |to| async move { to.connect_tcp().await });
    let mut a = pipes.open_with("a", transport.route_by_node_id());

    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    a.greet("b", proxy.local_addr().unwrap());
    assert!(a.unreachable_reason().await.contains("cannot route by node id"));
}

#[test]
fn a_tunnel_over_bare_tcp_dials_and_accepts_tcp_tls() {
    chitchat_test_support::clock::in_virtual_time(async {
        let pipes = Pipes::new(1_024);
        let connect = |to: Target| async move { to.connect_tcp().await };
        let mut tunnel = pipes.open_with("a", TunnelTransport::new(pipes.identity("a"), connect));
        let open_tcp = async |node_id| {
            let options = OpenOptions::new(CLUSTER, node_id, vec!["127.0.0.1:0".parse().unwrap()]);
            crate::TlsTcpTransport::new(pipes.identity(node_id)).open(options).await.unwrap()
        };

        let (server, mut inbox) = open_tcp("server").await;
        tunnel.greet("server", server.local_addrs()[0]);
        assert_matches!(soon("a message", inbox.recv()).await, Some(Inbound::Message(_)));

        let (client, _inbox) = open_tcp("client").await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        client.send(&Destination::addr(listener.local_addr().unwrap()), "hello".into()).unwrap();
        let (stream, addr) = soon("a client", listener.accept()).await.unwrap();
        tunnel.acceptor.accept(Some(addr), async { Ok(stream) }).unwrap();
        assert_eq!(tunnel.message().await.peer.as_deref(), Some("client"));
    });
}
