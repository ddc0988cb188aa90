//! The page says what has happened to real nodes, also a long time later.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::quic::QuicTransport;
use chitchat::tls::{CaOptions, ClusterCa, IssueOptions, TlsConfig, generate_secret};
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::{router, serve};
use chitchat_test_support::detector::detecting_phi;
use chitchat_test_support::ports::reserved_addr;
use tokio::net::TcpListener;
use tokio::time::{pause, resume, sleep};

use crate::browser::chromium::Browser;

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
const GRACE_PERIOD: Duration = Duration::from_mins(20);

/// In one browser, because each is expensive.
#[tokio::test]
async fn the_page_says_what_has_happened() {
    let Some(browser) = Browser::start().await else { return };
    a_restart_invents_no_events(&browser).await;
    a_crash_is_a_failure_for_the_whole_grace_period(&browser).await;
    a_rejection_names_the_peer_and_ends_when_that_connects(&browser).await;
    an_expiry_is_a_warning_when_it_is_one_for_the_doctor(&browser).await;
    browser.end(&[]).await;
}

/// Serves the page of a node, which records events from now on.
async fn page_of(node: &ChitchatHandle) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    tokio::spawn(serve(listener, router(node.clone()), std::future::pending()));
    format!("http://{addr}/")
}

async fn in_memory(network: &MemoryNetwork, number: u8, name: &str) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", name)
        .listen([format!("10.0.0.{number}:7280")])
        .seeds(["10.0.0.1:7280"])
        .dead_node_grace_period(GRACE_PERIOD)
        .tokio_clock()
        .build();
    chitchat::spawn(config.expect("a configuration"), network.transport()).await.expect("a node")
}

/// Returns the two nodes that remain after one has crashed and one has left.
async fn after_a_crash_and_a_leave(network: &MemoryNetwork) -> [ChitchatHandle; 2] {
    let seed = in_memory(network, 1, "seed").await;
    let own = in_memory(network, 2, "own").await;
    let crashed = in_memory(network, 3, "crashed").await;
    let leaver = in_memory(network, 4, "leaver").await;
    sleep(MINUTE).await;

    crashed.shutdown().await.expect("it stops");
    sleep(MINUTE).await;
    leaver.leave().await.expect("it leaves");
    [seed, own]
}

async fn a_restart_invents_no_events(browser: &Browser) {
    pause();
    let network = MemoryNetwork::new(1);
    let [seed, own] = after_a_crash_and_a_leave(&network).await;
    sleep(MINUTE).await;
    own.shutdown().await.expect("it stops");
    let own = in_memory(&network, 2, "own").await;
    let page = page_of(&own).await;
    sleep(MINUTE).await;
    resume();

    browser.open(&page).await;
    browser.until("document.querySelector('#timeline li')").await;
    let events = "return [...document.querySelectorAll('#timeline li')]
        .map(event => [event.lastChild.textContent, Date.parse(event.firstChild.dateTime)])
        .filter(([text]) => !text.includes('unreachable'))
        .map(([text, time]) => [text.split(':')[0], time])";
    let event = |name, text| {
        let since = own.snapshot().node(name).expect("it is known").status_since();
        (format!("{name} {text}"), since.duration_since(UNIX_EPOCH).expect("a time").as_millis())
    };
    let expected = [event("leaver", "left gracefully"), event("crashed", "dead")];
    assert_eq!(browser.run::<Vec<(String, u128)>>(events).await, expected);

    let new = in_memory(&network, 5, "new").await;
    browser.until("document.getElementById('timeline').textContent.includes('new joined')").await;
    stop(browser, [seed, own, new]).await;
}

async fn a_crash_is_a_failure_for_the_whole_grace_period(browser: &Browser) {
    pause();
    let network = MemoryNetwork::new(1);
    let [seed, own] = after_a_crash_and_a_leave(&network).await;
    sleep(GRACE_PERIOD / 2 + 3 * MINUTE / 2).await;
    assert_eq!(own.snapshot().scheduled_for_deletion().count(), 2);
    let page = page_of(&own).await;
    resume();

    browser.open(&page).await;
    browser.until("document.querySelector('.row')").await;
    assert_eq!(browser.text("#verdict").await, "crashed is dead");
    for (row, expected) in [
        ("#node-crashed.dead", ["dead for 1", " min", "no heartbeat"].as_slice()),
        ("#node-leaver.left", &["left gracefully 1", " min ago"]),
    ] {
        let text = browser.text(row).await;
        assert!(expected.iter().all(|part| text.contains(part)), "{text}");
    }
    stop(browser, [seed, own]).await;
}

async fn over_quic(
    name: &str,
    tls: &TlsConfig,
    addr: SocketAddr,
    seed: Option<SocketAddr>,
) -> ChitchatHandle {
    const INTERVAL: Duration = Duration::from_millis(100);

    let config = ChitchatConfig::builder("test", name)
        .listen([addr])
        .seeds(seed)
        .gossip_interval(INTERVAL)
        .phi_threshold(detecting_phi(INTERVAL))
        .build();
    let transport = QuicTransport::new(tls.clone());
    chitchat::spawn(config.expect("a configuration"), transport).await.expect("a node")
}

async fn a_rejection_names_the_peer_and_ends_when_that_connects(browser: &Browser) {
    let new_secret = || TlsConfig::from_secret(generate_secret().expect("a secret"));
    let [right, wrong] = [new_secret(), new_secret()].map(|secret| secret.expect("an identity"));
    let [addr_of_a, addr_of_b] = [reserved_addr(), reserved_addr()];
    let a = over_quic("a", &right, addr_of_a, None).await;
    browser.open(&page_of(&a).await).await;
    let b = over_quic("b", &right, addr_of_b, Some(addr_of_a)).await;
    browser.until_verdict("All 2 nodes are alive").await;

    b.shutdown().await.expect("it stops");
    let b = over_quic("b", &wrong, addr_of_b, None).await;
    browser.until_verdict("This node trusts none of its peers").await;
    let events = "[...document.querySelectorAll('#timeline li > span')].map(it => it.textContent)";
    // The change of b's status has the same reason, and may be the newer event.
    let others = format!("{events}.filter(text => !text.startsWith('b dead'))");
    let rejection = format!("{others}.find(text => text.includes('wrong secret'))");
    browser.until(&rejection).await;
    let rejection: String = browser.run(&format!("return {rejection}")).await;
    assert!(rejection.starts_with("rejected b at 127.0.0.1: "), "{rejection}");
    browser.run::<()>("document.getElementById('node-b').click()").await;
    for (part, pattern) in [
        ("#missing", "/rejected at .*wrong secret/"),
        ("#node-b .more", "/^rejected at .*wrong secret/"),
        ("#node-b .silence", "/^rejected$/"),
        ("#details-state", "/^dead .*wrong secret/"),
    ] {
        browser
            .until(&format!("{pattern}.test(document.querySelector('{part}').textContent)"))
            .await;
    }

    b.shutdown().await.expect("it stops");
    let b = over_quic("b", &right, addr_of_b, Some(addr_of_a)).await;
    browser.until_verdict("All 2 nodes are alive").await;
    b.leave().await.expect("it leaves");
    browser.until("document.querySelector('#node-b.left')").await;
    let problems = "return fetch('/v1/condition').then(response => response.json())
        .then(({ problems }) => problems.map(problem => problem.kind))";
    let problems: Vec<String> = browser.run(problems).await;
    assert!(!problems.contains(&"rejected".to_owned()), "{problems:?}");
    stop(browser, [a]).await;
}

async fn an_expiry_is_a_warning_when_it_is_one_for_the_doctor(browser: &Browser) {
    let ca = ClusterCa::generate("test").expect("a CA");
    let issue = |options| ca.issue_with(options).expect("issued").tls_config().expect("valid");

    for (lifetime, left, is_overdue) in
        [(365, 29, false), (365, 27, true), (90, 8, false), (30, 6, true), (6, 2, false)]
    {
        // A bit more, because the page rounds down.
        let end = SystemTime::now() + DAY * left + 60 * MINUTE;
        let tls = issue(IssueOptions::new("a").validity(end - DAY * lifetime, end));
        let addr = reserved_addr();
        let a = over_quic("a", &tls, addr, None).await;
        let b = over_quic("b", &issue(IssueOptions::new("b")), reserved_addr(), Some(addr)).await;

        browser.open(&page_of(&a).await).await;
        let warning = format!("This node's certificate or its CA expires in {left} days");
        browser.until_verdict(if is_overdue { &warning } else { "All 2 nodes are alive" }).await;
        stop(browser, [a, b]).await;
    }

    let end = SystemTime::now() + DAY * 3 + 60 * MINUTE;
    let options = CaOptions::default().common_name("old").validity(end - DAY * 365, end);
    let expiring = ClusterCa::generate_with("test", options).expect("a CA");
    let issue = |id| expiring.issue(id).expect("issued").tls_config().expect("valid");
    let addr = reserved_addr();
    let a = over_quic("a", &issue("a"), addr, None).await;
    let b = over_quic("b", &issue("b"), reserved_addr(), Some(addr)).await;

    browser.open(&page_of(&a).await).await;
    let verdict = "document.getElementById('verdict').textContent";
    browser.until(&format!("/^This node's CA old .* expires in 3 days/.test({verdict})")).await;
    stop(browser, [a, b]).await;
}

/// Leaves the page first, which would otherwise log errors.
async fn stop(browser: &Browser, nodes: impl IntoIterator<Item = ChitchatHandle>) {
    browser.open("about:blank").await;
    for node in nodes {
        node.shutdown().await.expect("it stops");
    }
}
