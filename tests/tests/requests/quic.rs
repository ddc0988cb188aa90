//! Calls that depend on how QUIC behaves, on an in-memory network.

use axum::body::{Body, Bytes};
use chitchat::http::{Client, Server};
use chitchat::{ChitchatHandle, ClusterStateSnapshot};
use chitchat_conditions::{Host, LinkProfile, Network};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::service::*;

/// Node 0 calls node 1.
struct Hosts {
    network: Network,
    hosts: [Host; 2],
    nodes: [ChitchatHandle; 2],
    client: Client,
    server: Server,
}

async fn start(link: LinkProfile) -> Hosts {
    let network = Network::new(LinkProfile { delay: ROUND_TRIP / 2, ..link }, 0);
    let hosts = [network.add_host(), network.add_host()];
    let spawn = |index: usize, id| hosts[index].spawn(id, |it| it.seeds([hosts[0].addr()]));
    let nodes = [spawn(0, "node-0"), spawn(1, SERVER)];
    sleep(SECOND * 5).await;

    let server = nodes[1].serve(API, router(&Parked::default())).unwrap();
    Hosts { client: nodes[0].http_client(API), network, hosts, nodes, server }
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_killed_process_fails_within_3_s_and_later_ones_are_not_sent() {
    let it = start(LinkProfile::default()).await;
    let in_flight = tokio::spawn(it.client.request(request("/sleep/20000")));
    sleep(SECOND).await;
    it.hosts[1].crash();
    it.nodes[1].abort().await;

    let (reply, took) = timed(in_flight).await;
    assert!(reply.unwrap().unwrap_err().may_have_run());
    assert!(took <= SECOND * 3, "{took:?}");

    let (reply, took) = timed(it.client.request(request("/hello"))).await;
    assert!(!reply.unwrap_err().may_have_run());
    assert!(took < SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dial_to_an_old_address_starts_again_at_the_new_one() {
    let it = start(LinkProfile::default()).await;
    it.hosts[1].silence();
    let call = tokio::spawn(fetch(&it.client, request("/hello")));

    let host = it.network.add_host();
    let moved = host.spawn(SERVER, |config| config.seeds([it.hosts[0].addr()]));
    moved.serve(API, router(&Parked::default())).unwrap();
    let has_moved = |snapshot: &ClusterStateSnapshot| {
        snapshot.node(SERVER).is_some_and(|state| state.advertise_addrs()[..] == [host.addr()])
    };
    it.nodes[0].live_nodes_watcher().wait_for(has_moved).await.unwrap();

    assert_eq!(call.await.unwrap().unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_a_silent_caller_to_acknowledge_the_end() {
    let it = start(LinkProfile::default()).await;
    let http1 = legacy::Client::builder(TokioExecutor::new());
    let http1 = http1.build::<_, Body>(it.nodes[0].connector(API));
    http1.request(request("/sleep/0")).await.unwrap();
    fetch(&it.client, request("/hello")).await.unwrap();
    it.hosts[0].silence();

    assert_eq!(timed(it.server.drain(SECOND * 10)).await, (true, SECOND * 2));
}

#[tokio::test(start_paused = true)]
async fn small_calls_overtake_large_bodies_on_a_slow_link() {
    let it = start(LinkProfile { rate: Some(8_000_000), buffer: 50_000, ..LinkProfile::default() })
        .await;
    let large = [download(4), upload("/count", large(4))];
    let large = large.map(|request| tokio::spawn(fetch(&it.client, request)));
    sleep(SECOND * 2).await;

    let (reply, took) = timed(fetch(&it.client, request("/hello"))).await;
    reply.unwrap();
    assert!(took < SECOND * 3 / 2, "{took:?}");
    for call in large {
        call.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn small_calls_overtake_bodies_that_are_one_large_chunk_each() {
    let it = start(LinkProfile { rate: Some(8_000_000), buffer: 50_000, ..LinkProfile::default() })
        .await;
    let chunk = Bytes::from(vec![0; 8 * MIB]);
    let send = |_| it.client.request(upload("/count", chunk.clone()));
    let _uploads: JoinSet<_> = (0..8).map(send).collect();
    sleep(SECOND * 4).await;

    let (reply, took) = timed(fetch(&it.client, upload("/count", "small"))).await;
    reply.unwrap();
    assert!(took < SECOND * 3, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_drained_response_survives_an_outage_during_the_shutdown() {
    let it = start(LinkProfile::default()).await;
    let call = tokio::spawn(fetch(&it.client, request("/sleep/1000")));
    sleep(SECOND / 2).await;

    let link = LinkProfile { delay: ROUND_TRIP / 2, ..LinkProfile::default() };
    let outage = async {
        sleep(SECOND / 4).await;
        it.hosts[1].set_uplink(LinkProfile { loss: 1.0, ..link });
        sleep(SECOND * 4).await;
        it.hosts[1].set_uplink(link);
    };
    let stop = async {
        assert!(it.server.drain(SECOND * 10).await);
        it.nodes[1].shutdown().await.unwrap();
    };
    tokio::join!(outage, stop);

    call.await.unwrap().unwrap();
}
