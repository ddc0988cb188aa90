//! What happens to requests when the path to their server breaks.

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::get;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, StreamPeer};
use tokio::time::{sleep, timeout};

use crate::service::*;

#[tokio::test(start_paused = true)]
async fn new_calls_use_the_other_family_within_5_s_after_one_breaks() {
    let network = MemoryNetwork::new(1);
    let spawn = async |id, host: u8| {
        let listen = [format!("[fd00::{host}]:7280"), format!("10.0.0.{host}:7280")];
        let config = ChitchatConfig::builder("c", id).listen(listen).seeds(["10.0.0.1:7280"]);
        let config = config.tokio_clock().random_seed(host.into()).build().unwrap();
        chitchat::spawn(config, network.transport().with_connections()).await.unwrap()
    };
    let (caller, callee) = (spawn("node-0", 1).await, spawn(SERVER, 2).await);
    let whence = async |ConnectInfo(caller): ConnectInfo<StreamPeer>| caller.addr.to_string();
    callee.serve(API, Router::new().route("/", get(whence))).unwrap();
    sleep(SECOND * 5).await;

    let client = caller.http_client(API);
    let call = async || text(client.request(request("/")).await.unwrap().into_body()).await;
    let first = call().await;
    network.partition(&[first.parse().unwrap()], callee.local_addrs());
    sleep(SECOND / 10).await;

    // Each call gives up between two of the client's checks, which must still count it.
    let second = async {
        for _ in 0..9 {
            sleep(SECOND * 49 / 100).await;
            if let Ok(addr) = timeout(SECOND / 100, call()).await {
                return addr;
            }
        }
        panic!("no call has succeeded");
    };
    assert_ne!(first, second.await);
}

#[test]
fn a_request_in_flight_waits_30_s_for_a_lost_host_unless_it_prefers_the_verdict() {
    with_pair(async |mut pair| {
        let clients = [pair.client.clone(), pair.client.clone().fail_when_dead()];
        let calls = clients.map(|it| tokio::spawn(timed(it.request(request("/sleep/99000")))));
        sleep(SECOND).await;
        pair.cluster.crash(1);
        let detection = pair.cluster.until_live(0, &[0]).await;

        let [patient, impatient] = calls;
        let (reply, took) = impatient.await.unwrap();
        assert!(reply.unwrap_err().to_string().contains("is not alive"));
        assert!(took <= SECOND + detection.max(SECOND * 2) + SECOND / 2, "{took:?}");

        let (reply, took) = patient.await.unwrap();
        assert!(reply.unwrap_err().to_string().contains("has stopped responding"));
        assert!((SECOND * 29..=SECOND * 32).contains(&took), "{took:?}");
    });
}

#[test]
fn an_idle_connection_to_a_dead_member_gets_no_request() {
    with_pair(async |mut pair| {
        pair.cluster.crash(1);
        pair.cluster.until_live(0, &[0]).await;

        let (reply, took) = timed(pair.client.request(request("/hello"))).await;
        assert!(!reply.unwrap_err().may_have_run());
        assert!(took <= SECOND * 4, "{took:?}");
    });
}

#[test]
fn a_request_in_flight_outlasts_a_verdict_of_dead() {
    with_pair(async |mut pair| {
        let bystander = pair.bystander().await;
        pair.cluster.pause(1);
        pair.cluster.run_for(SECOND * 25).await;
        assert_eq!(pair.cluster.live(0), [0]);

        pair.cluster.resume(1);
        bystander.await.unwrap().unwrap();
    });
}

#[test]
fn a_new_request_waits_for_a_short_outage() {
    with_pair(async |mut pair| {
        let bystander = pair.bystander().await;
        pair.cluster.isolate(1);
        pair.cluster.run_for(SECOND * 5 / 2).await;
        let call = tokio::spawn(fetch(&pair.client, request("/hello")));
        pair.cluster.run_for(SECOND / 2).await;
        pair.cluster.heal();

        assert_eq!(call.await.unwrap().unwrap(), 5);
        bystander.await.unwrap().unwrap();
    });
}

#[test]
fn calls_work_as_soon_as_a_member_has_recovered() {
    with_cold_pair(async |mut pair| {
        pair.cluster.isolate(1);
        for _ in 0..10 {
            pair.client.request(request("/hello")).await.unwrap_err();
            sleep(SECOND * 5).await;
        }
        pair.client.request(request("/hello")).await.unwrap_err();

        pair.cluster.heal();
        pair.cluster.until_live(0, &[0, 1]).await;
        fetch(&pair.client, request("/hello")).await.unwrap();
    });
}

#[test]
fn a_slow_handler_and_a_long_round_trip_cause_no_new_connection() {
    with_cold_pair(async |mut pair| {
        let latency = SECOND * 7 / 10;
        pair.cluster.set_conditions(Conditions::default().with_latency(latency..=latency));
        let slow = tokio::spawn(fetch(&pair.client, request("/sleep/100000")));

        for _ in 0..10 {
            sleep(SECOND * 73 / 10).await;
            fetch(&pair.client, request("/hello")).await.unwrap();
        }
        slow.await.unwrap().unwrap();
        assert_eq!(pair.streams_opened(), 1);
    });
}

#[test]
fn a_connection_closes_90_s_after_its_last_request() {
    with_pair(async |pair| {
        let open = || pair.cluster.node(0).stats().streams.open;
        sleep(SECOND * 80).await;
        fetch(&pair.client, request("/hello")).await.unwrap();

        sleep(SECOND * 89).await;
        assert_eq!(open(), 1);
        sleep(SECOND * 3).await;
        assert_eq!(open(), 0);
    });
}
