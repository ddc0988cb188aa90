//! One verdict on the node, for the probe, writes and programs.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, Limits, NodeStatus};
use chitchat_admin::api::{NodeCondition, ProblemKind, WriteResult};
use chitchat_admin::{Access, Admin};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::soon;
use tokio::time::{advance, sleep};

use crate::http::common::{ask, get, spawn};

fn app(node: &ChitchatHandle) -> Router {
    let admin = Admin::new(node.clone(), None);
    admin.router(Access::default()).merge(admin.control_router(Access::default()))
}

/// The node `b`, whose seed is `a`.
async fn second(
    network: &MemoryNetwork,
    change: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
) -> ChitchatHandle {
    let builder = ChitchatConfig::builder("test", "b").listen(["10.0.0.2:7280"]).tokio_clock();
    let config = change(builder.seeds(["10.0.0.1:7280"])).build().expect("a configuration");
    chitchat::spawn(config, network.transport()).await.expect("the node starts")
}

/// Checks that the probe and a write agree with the condition, and returns that.
async fn expect(app: &Router, ready: bool, held_back: Option<ProblemKind>) -> NodeCondition {
    let condition: NodeCondition = get(app, "/v1/condition").await;
    assert_eq!(condition.ready, ready, "{condition:?}");
    let (status, body) = ask(app, "GET", "/ready", "").await;
    assert_eq!(status == StatusCode::OK, ready, "{body}");
    assert!(condition.problems.first().is_none_or(|it| body.contains(&it.reason)), "{body}");
    let written = ask(app, "PUT", "/v1/keys/k", "v").await.1;
    assert_eq!(serde_json::from_str::<WriteResult>(&written).expect("JSON").held_back, held_back);
    condition
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_yielded_is_not_ready_until_the_other_process_is_gone() {
    let network = MemoryNetwork::new(1);
    let _seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let twins = [second(&network, |it| it).await, spawn(&network, "10.0.0.3", "b", &[]).await];
    sleep(Duration::from_secs(30)).await;
    let has_yielded = |node: &&ChitchatHandle| {
        node.snapshot().self_state().is_some_and(|own| own.status() == NodeStatus::Duplicate)
    };
    let (losers, winners): (Vec<_>, Vec<_>) = twins.iter().partition(has_yielded);
    let loser = app(losers[0]);
    expect(&loser, false, Some(ProblemKind::Duplicate)).await;
    assert_eq!(expect(&app(winners[0]), true, None).await.problems, []);
    winners[0].shutdown().await.expect("it stops");
    sleep(Duration::from_mins(1)).await;
    assert_eq!(expect(&loser, true, None).await.problems, []);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_peers_reject_is_not_ready_however_long_it_waits() {
    let network = MemoryNetwork::new(1);
    let mut limits = Limits::default();
    limits.max_nodes = 2;
    let config = ChitchatConfig::builder("test", "a").listen(["10.0.0.1:7280"]).tokio_clock();
    let config = config.limits(limits).build().expect("a configuration");
    let seed = chitchat::spawn(config, network.transport()).await.expect("the node starts");
    let member = spawn(&network, "10.0.0.3", "c", &[]).await;
    soon("they meet", seed.watcher().wait_for(|seen| seen.len() == 2)).await.expect("it runs");
    let node = second(&network, |it| it).await;
    let app = app(&node);
    sleep(Duration::from_mins(2)).await;
    let condition = expect(&app, false, Some(ProblemKind::Rejected)).await;
    assert!(condition.problems[0].to_string().contains("max_nodes"));
    // The probe is open to any web page.
    assert!(!ask(&app, "GET", "/ready", "").await.1.contains("max_nodes"));
    member.leave().await.expect("it leaves");
    soon("the node is synced", node.synced()).await.expect("it runs");
    assert_eq!(expect(&app, true, None).await.problems, []);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_seed_gets_work_and_says_that_it_is_alone() {
    let app = app(&second(&MemoryNetwork::new(1), |it| it).await);
    expect(&app, false, None).await;
    sleep(Duration::from_secs(11)).await;
    assert!(!expect(&app, true, Some(ProblemKind::Alone)).await.caught_up);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_alone_mentions_the_seeds_that_it_skips() {
    let cases = [
        ("10.0.0.2:7280", "[2001:db8::1]:7280", Some("add [::] to `listen`, because the IPv6")),
        ("[2001:db8::2]:7280", "[2001:db8::1]:7280", Some("add 0.0.0.0 to `listen`, because")),
        ("10.0.0.2:7280", "10.0.0.9:7280", None),
    ];
    for (listen, other_seed, advice) in cases {
        let network = MemoryNetwork::new(1);
        let seeds = ["10.0.0.1:7280", other_seed];
        let config = ChitchatConfig::builder("test", "b").listen([listen]).seeds(seeds);
        let config = config.tokio_clock().build().expect("a configuration");
        let app = app(&chitchat::spawn(config, network.transport()).await.expect("it starts"));
        sleep(Duration::from_secs(11)).await;

        let remedy = expect(&app, true, Some(ProblemKind::Alone)).await.problems.remove(0).remedy;
        assert!(remedy.starts_with(advice.unwrap_or("check that a seed is running")), "{remedy}");
        assert!(remedy.contains("no firewall blocks"), "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_beyond_a_limit_is_named_and_keeps_no_node_out_of_service() {
    type Lower = fn(&mut Limits);
    let limits: [(&str, Lower); 3] = [
        ("max_keys_per_node", |it| it.max_keys_per_node = 10),
        ("max_bytes_per_node", |it| (it.max_bytes_per_node, it.max_value_len) = (8_000, 5_000)),
        ("max_value_len", |it| it.max_value_len = 1_000),
    ];
    for (name, lower) in limits {
        let network = MemoryNetwork::new(1);
        let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
        let keys = (0..100).map(|number| (number.to_string(), "x".repeat(200)));
        seed.set_many(keys.chain([("long".into(), incompressible(40_000))])).expect("they are set");
        let mut limits = Limits::default();
        lower(&mut limits);
        let app = app(&second(&network, |it| it.limits(limits)).await);
        sleep(Duration::from_secs(30)).await;
        let condition = expect(&app, true, None).await;
        let [problem] = &condition.problems[..] else { panic!("{condition:?}") };
        assert_eq!((problem.kind, problem.node_id.as_deref()), (ProblemKind::Limits, Some("a")));
        assert!(problem.to_string().contains(name), "{problem}");
        seed.replace_prefix("", [("small", "1")]).expect("they are replaced");
        if name == "max_value_len" {
            sleep(Duration::from_secs(30)).await;
            assert_eq!(expect(&app, true, None).await.problems, []);
        }
    }
}

fn kinds(condition: &NodeCondition) -> serde_json::Value {
    serde_json::json!(condition.problems.iter().map(|problem| problem.kind).collect::<Vec<_>>())
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_all_peers_says_so_and_stays_ready() {
    for (hears, is_heard) in [(false, false), (false, true), (true, false)] {
        let network = MemoryNetwork::new(1);
        let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
        let node = second(&network, |builder| builder).await;
        let app = app(&node);
        sleep(Duration::from_secs(5)).await;
        if !hears {
            network.block(seed.local_addrs(), node.local_addrs());
        }
        if !is_heard {
            network.block(node.local_addrs(), seed.local_addrs());
        }
        sleep(Duration::from_secs(30)).await;
        let condition: NodeCondition = get(&app, "/v1/condition").await;
        assert_eq!(kinds(&condition), serde_json::json!(["isolated"]), "{hears} {is_heard}");
        expect(&app, true, Some(condition.problems[0].kind)).await;
        assert!(condition.problems[0].remedy.starts_with("check this node's own network"));
        network.heal();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(expect(&app, true, None).await.problems, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_peers_all_have_closed_ports_first_advises_starting_them() {
    let network = MemoryNetwork::new(1);
    let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let third = spawn(&network, "10.0.0.3", "c", &[]).await;
    let app = app(&second(&network, |builder| builder).await);
    sleep(Duration::from_secs(5)).await;
    for peer in [seed, third] {
        peer.abort().await;
        network.refuse_at(peer.local_addrs()[0]);
        sleep(Duration::from_secs(30)).await;
    }
    let condition = expect(&app, true, Some(ProblemKind::Isolated)).await;
    assert_eq!(
        condition.problems[0].remedy,
        "they refuse connections, so restart them or check this node's own network"
    );
}

#[tokio::test(start_paused = true)]
async fn peers_that_have_left_are_no_problem_and_lost_ones_are_until_their_removal() {
    let grace_period = Duration::from_secs(200);
    for leaves in [true, false] {
        let network = MemoryNetwork::new(1);
        let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
        let node = second(&network, |builder| builder.dead_node_grace_period(grace_period)).await;
        let app = app(&node);
        soon("the node is synced", node.synced()).await.expect("it runs");
        sleep(Duration::from_secs(5)).await;
        if leaves {
            seed.leave().await.expect("it leaves");
        }
        drop(seed);
        // Before and after the peer is scheduled for deletion.
        for _ in 0..2 {
            sleep(grace_period / 3).await;
            let condition: NodeCondition = get(&app, "/v1/condition").await;
            assert!(condition.ready && condition.problems.is_empty() == leaves, "{condition:?}");
        }
    }
}

/// About 60 KB that hardly compress.
fn large_value() -> String {
    (0..3_800_u64)
        .map(|number| format!("{:x}", number.wrapping_mul(0x9E37_79B9_7F4A_7C15)))
        .collect()
}

/// Leaves a dead member with the seed, and makes the links so slow that a large value takes 12 s.
async fn crash_a_member_and_slow_down(network: &MemoryNetwork) {
    let member = spawn(network, "10.0.0.3", "c", &[]).await;
    sleep(Duration::from_secs(5)).await;
    member.abort().await;
    sleep(Duration::from_secs(30)).await;
    network.set_conditions(Conditions::default().with_rate(5_000));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_that_lists_only_dead_members_is_joining_for_as_long_as_peers_reply() {
    let network = MemoryNetwork::new(1);
    let seed = spawn(&network, "10.0.0.1", "a", &[("large", &large_value())]).await;
    crash_a_member_and_slow_down(&network).await;
    let node = second(&network, |builder| builder).await;
    let app = app(&node);
    soon("they meet", node.watcher().wait_for(|seen| seen.node("c").is_some()))
        .await
        .expect("it runs");
    let condition: NodeCondition = get(&app, "/v1/condition").await;
    assert_eq!(kinds(&condition), serde_json::json!(["joining"]));
    expect(&app, false, None).await;
    seed.abort().await;
    sleep(Duration::from_secs(15)).await;
    expect(&app, false, Some(ProblemKind::Isolated)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_isolated_while_the_state_of_its_only_live_peer_arrives() {
    let network = MemoryNetwork::new(1);
    let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let app = app(&seed);
    crash_a_member_and_slow_down(&network).await;
    expect(&app, true, Some(ProblemKind::Isolated)).await;
    let _peer = spawn(&network, "10.0.0.2", "b", &[("large", &large_value())]).await;
    sleep(Duration::from_secs(5)).await;
    assert!(seed.snapshot().node("b").is_none());
    assert_eq!(expect(&app, true, None).await.problems, []);
}

#[tokio::test(start_paused = true)]
async fn a_pause_makes_a_node_neither_alone_nor_isolated() {
    let network = MemoryNetwork::new(1);
    let latency = Duration::from_millis(10);
    network.set_conditions(Conditions::default().with_latency(latency..=latency));
    let _seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let app = app(&second(&network, |builder| builder).await);
    // Unlike `sleep`, this runs no timer on the way.
    advance(Duration::from_mins(1)).await;
    expect(&app, false, None).await;
    sleep(Duration::from_millis(5_250)).await;
    advance(Duration::from_mins(1)).await;
    assert_eq!(expect(&app, true, None).await.problems, []);
}

/// Answers each QUIC dial as `wire-format.md` says that a busy node does.
async fn busy_seed(socket: tokio::net::UdpSocket) {
    let mut packet = [0; 1_500];
    while let Ok((_, client)) = socket.recv_from(&mut packet).await {
        let (destination, source) = (&packet[5..26], &packet[26..35]);
        let versions = [0, 0, 0, 1, 0xba, 0x5a, 0xba, 0x5a];
        let answer = [&[0xc0, 0, 0, 0, 0], source, destination, &versions].concat();
        socket.send_to(&answer, client).await.expect("the answer is sent");
    }
}

#[tokio::test]
async fn a_node_whose_seed_is_busy_says_so_and_blames_no_firewall() {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    let seed = socket.local_addr().expect("an address");
    let ca = chitchat::tls::ClusterCa::generate("test").expect("a CA");
    let identity = ca.issue("b").expect("a certificate").tls_config().expect("an identity");
    let config = ChitchatConfig::builder("test", "b").listen(["127.0.0.1:0"]).seeds([seed]).build();
    let transport = chitchat::quic::QuicTransport::new(identity);
    let node = chitchat::spawn(config.expect("a configuration"), transport).await;
    let app = app(&node.expect("the node starts"));
    tokio::spawn(busy_seed(socket));
    let is_joining = async {
        while kinds(&get(&app, "/v1/condition").await) != serde_json::json!(["joining"]) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), is_joining).await.expect("it never says so");
    let problem = expect(&app, false, None).await.problems.remove(0);
    assert_eq!((&*problem.reason, problem.details), ("the seed is busy", Some(seed.to_string())));
    assert!(!problem.remedy.contains("firewall"), "{}", problem.remedy);
}

/// Responds to each QUIC packet with the header of a handshake packet, and nothing more.
async fn stalling_seed(socket: tokio::net::UdpSocket) {
    let mut packet = [0; 1_500];
    while let Ok((_, client)) = socket.recv_from(&mut packet).await {
        let header = [&[0xe0, 0, 0, 0, 1], &packet[26..35], &[0]].concat();
        socket.send_to(&header, client).await.expect("the header is sent");
    }
}

#[test]
fn a_node_whose_handshake_stalls_blames_no_blocked_port() {
    in_virtual_time(async {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let seed = socket.local_addr().expect("an address");
        tokio::spawn(stalling_seed(socket));

        let ca = chitchat::tls::ClusterCa::generate("test").expect("a CA");
        let identity = ca.issue("b").expect("a certificate").tls_config().expect("an identity");
        let builder = ChitchatConfig::builder("test", "b").listen(["127.0.0.1:0"]).tokio_clock();
        let config = builder.seeds([seed]).build().expect("a configuration");
        let node = chitchat::spawn(config, chitchat::quic::QuicTransport::new(identity)).await;
        let app = app(&node.expect("the node starts"));

        // The dial times out after 10 s.
        sleep(Duration::from_secs(12)).await;
        let problem = expect(&app, true, Some(ProblemKind::Alone)).await.problems.remove(0);
        assert!(problem.remedy.contains("the handshake stalled"), "{}", problem.remedy);
        assert!(!problem.remedy.contains("blocks"), "{}", problem.remedy);
    });
}
