//! Loss and delay cause no false positives. The links are relays, and time is virtual.

use std::time::Duration;

use chitchat::tls::ClusterCa;
use chitchat::transport::Transport;
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatHandle, Event};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_tests::net::{LinkProfile, Quic, UdpRelay, Wire};
use tokio::time::sleep;

use crate::secure::harness::{CLUSTER, config, identity, until};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const INTERVAL: Duration = Duration::from_millis(200);

async fn nobody_is_marked_dead<T: Transport>(transport: impl Fn(&str) -> T) {
    let link = LinkProfile { delay: Duration::from_millis(50), loss: 0.2, ..Default::default() };
    let (mut relays, mut nodes) = (Vec::new(), Vec::new());
    for (seed, name) in (0..).zip(NAMES) {
        // The node advertises its relay, so the relay starts first, and gets its target later.
        let no_target = ([127, 0, 0, 1], 0).into();
        relays.push(UdpRelay::new(no_target, link, seed).await.unwrap());
        let relay = relays.last().unwrap();

        let config = config(name).advertise([relay.addr()]).random_seed(seed);
        let config = config.seeds([relays[0].addr()]).gossip_interval(INTERVAL).build().unwrap();
        let node = chitchat::spawn(config, transport(name)).await.unwrap();
        relay.set_target(node.local_addrs()[0]);
        nodes.push(node);
    }
    let sees_all = |node: &ChitchatHandle| node.snapshot().live_nodes().count() == NAMES.len();
    until("all see all", || nodes.iter().all(sees_all)).await;
    for node in &nodes {
        node.set("key", "value").unwrap();
    }
    let has_all = |node: &ChitchatHandle| node.snapshot().nodes().all(|it| it.get("key").is_some());
    until("all have all keys", || nodes.iter().all(has_all)).await;

    let streams: Vec<_> = nodes.iter().map(|node| node.events().1).collect();
    sleep(INTERVAL * 30).await;
    for (name, mut events) in NAMES.iter().zip(streams) {
        while let Some(event) = events.try_next() {
            assert!(!matches!(event, Ok(Event::Failed { .. }) | Err(_)), "{name}: {event:?}");
        }
    }
}

#[test]
fn five_nodes_mark_nobody_dead_over_quic() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    in_virtual_time(nobody_is_marked_dead(|name| Quic.transport(identity(&ca, name))));
}

#[test]
fn five_nodes_mark_nobody_dead_over_udp() {
    in_virtual_time(nobody_is_marked_dead(|_| PlainUdpTransport::new()));
}
