//! The admission of clients.

use super::*;
use crate::overload::is_turned_away_and_comes_back;
use crate::tunnel::acceptor::WaitingClient;

/// An upgrade that never finishes. It holds `token` until it is dropped.
async fn stalled_upgrade(_token: Arc<()>) -> Result<DuplexStream, TunnelError> {
    pending().await
}

fn stall(
    acceptor: &Acceptor,
    client: Option<SocketAddr>,
    token: &Arc<()>,
) -> Result<(), AcceptError> {
    acceptor.accept(client, stalled_upgrade(Arc::clone(token)))
}

/// Opens a node that admits four clients, and two from each address.
fn open_with_low_limits() -> End {
    let pipes = Pipes::new(1_024);
    let mut transport = pipes.tunnel("a");
    transport.config.max_handshakes = 4;
    transport.config.max_handshakes_per_network = 2;
    pipes.open_with("a", transport)
}

#[tokio::test(start_paused = true)]
async fn clients_are_only_admitted_while_the_node_runs() {
    let pipes = Pipes::new(1_024);
    let token = Arc::default();
    let transport = pipes.tunnel("a");
    let acceptor = transport.acceptor();
    assert_eq!(stall(&acceptor, None, &token), Err(AcceptError::NotStarted));

    let node = pipes.open_with("a", transport);
    let (mut client, server) = duplex(1_024);
    acceptor.accept(None, async { Ok(server) }).unwrap();

    // A "busy" response would delay the client's dial to a restarted node.
    node.sender.close().await;
    assert_eq!(client.read(&mut [0; 16]).await.unwrap(), 0);
    assert_eq!(stall(&acceptor, None, &token), Err(AcceptError::Stopped));

    drop(node);
    assert_eq!(stall(&acceptor, None, &token), Err(AcceptError::Stopped));
}

#[tokio::test(start_paused = true)]
async fn upgrades_count_against_the_limits_and_time_out() {
    let node = open_with_low_limits();
    let token = Arc::default();
    let admitted =
        |client| (0..10).filter(|_| stall(&node.acceptor, client, &token).is_ok()).count();

    assert_eq!(admitted(None), 2);
    assert_eq!(admitted(Some(host(2))), 2);
    assert_eq!(stall(&node.acceptor, Some(host(3)), &token), Err(AcceptError::TooManyClients));
    assert_eq!(Arc::strong_count(&token), 1 + 4);

    sleep(Duration::from_secs(6)).await;
    assert_eq!(Arc::strong_count(&token), 1);
    assert_eq!(node.sender.stats().failures["handshake timed out"], 4);
}

#[tokio::test(start_paused = true)]
async fn busy_responses_are_limited_in_number_and_time() {
    let node = open_with_low_limits();
    let token = Arc::new(());

    let hub = node.acceptor.running_hub().unwrap();
    for _ in 0..100 {
        drop(WaitingClient::new(&hub, stream::boxed(stalled_upgrade(Arc::clone(&token)))));
    }
    assert_eq!(Arc::strong_count(&token), 1 + 4);

    sleep(Duration::from_secs(2)).await;
    assert_eq!(Arc::strong_count(&token), 1);
}

#[tokio::test]
async fn a_client_learns_that_a_node_is_busy() {
    // The buffer is much smaller than the client's greeting.
    let pipes = Pipes::new(64);
    let client = pipes.open("a");
    let slow = pipes.open("slow");
    let hub = slow.acceptor.running_hub().unwrap();
    is_turned_away_and_comes_back((&client.sender, client.inbox), (&hub, slow.inbox)).await;
}
