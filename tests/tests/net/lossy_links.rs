//! Loss and delay cause no false positives, in virtual time.

use std::time::Duration;

use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatHandle, Event};
use chitchat_conditions::{LinkProfile, Network};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_tests::net::UdpRelay;
use tokio::time::sleep;

use crate::secure::harness::{config, until};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const INTERVAL: Duration = Duration::from_millis(200);

fn link() -> LinkProfile {
    LinkProfile { delay: Duration::from_millis(50), loss: 0.2, ..Default::default() }
}

async fn nobody_is_marked_dead(nodes: &[ChitchatHandle]) {
    let sees_all = |node: &ChitchatHandle| node.snapshot().live_nodes().count() == NAMES.len();
    until("all see all", || nodes.iter().all(sees_all)).await;
    for node in nodes {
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

#[tokio::test(start_paused = true)]
async fn five_nodes_mark_nobody_dead_over_quic() {
    let network = Network::new(link(), 0);
    let hosts = NAMES.map(|name| (name, network.add_host()));
    let seeds = [hosts[0].1.addr()];
    let nodes = hosts.map(|(name, host)| {
        host.spawn(name, |config| config.seeds(seeds).gossip_interval(INTERVAL))
    });

    nobody_is_marked_dead(&nodes).await;
}

#[test]
fn five_nodes_mark_nobody_dead_over_udp() {
    in_virtual_time(async {
        let mut relays = Vec::new();
        let mut nodes = Vec::new();
        for (seed, name) in (0..).zip(NAMES) {
            // The node advertises its relay, so the relay starts first, and gets its target later.
            let no_target = ([127, 0, 0, 1], 0).into();
            relays.push(UdpRelay::new(no_target, link(), seed).await.unwrap());
            let relay = relays.last().unwrap();

            let config = config(name).advertise([relay.addr()]).random_seed(seed);
            let config =
                config.seeds([relays[0].addr()]).gossip_interval(INTERVAL).build().unwrap();
            let node = chitchat::spawn(config, PlainUdpTransport::new()).await.unwrap();
            relay.set_target(node.local_addrs()[0]);
            nodes.push(node);
        }

        nobody_is_marked_dead(&nodes).await;
    });
}
