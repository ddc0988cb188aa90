//! Direct pushes, with messages that real nodes have sent.
//!
//! Like `transfers.json`, `direct.json` is a recording, and is only written if it is missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{Config, LinkLimits, Node, Origin, Timestamp};
use serde_json::{Value, json};

use super::transfers::{assert_reads, decode_all};
use super::{compare, decode_in_python, hex, path, read_vectors};

const FILE: &str = "direct.json";
const ROLES: [&str; 2] = ["direct push", "direct stream offer"];

/// The last messages from the first of twelve nodes on a fast network, which makes two writes.
fn record() -> Vec<Vec<u8>> {
    let mut now = Timestamp::from_millis(1_000);
    let addrs: Vec<_> = (1..=12).map(|host| SocketAddr::from(([192, 0, 2, host], 7_280))).collect();
    let link = LinkLimits::new(64 << 10, 1_100_000).with_max_peers(Some(12));
    let mut nodes = Vec::new();
    for (number, addr) in (1..).zip(&addrs) {
        let mut config = Config::lan("golden", format!("node-{number}"));
        config.advertise_addrs = vec![*addr];
        config.push_bytes_per_second = 4 << 20;
        let mut node = Node::new(config, link, number, now).unwrap();
        node.set_seed_addrs(vec![addrs[0]]);
        nodes.push(node);
    }

    let mut sent = Vec::new();
    for step in 0..1_300 {
        now = now + Duration::from_millis(20);
        if let Some((_, len)) = [(1_200, 10), (1_250, 20_000)].iter().find(|(at, _)| *at == step) {
            nodes[0].set("key", &"x".repeat(*len), now).unwrap();
        }

        let mut in_flight = Vec::new();
        for (node, addr) in nodes.iter_mut().zip(&addrs) {
            node.handle_timeout(now);
            node.publish();
            in_flight.extend(std::iter::from_fn(|| Some((*addr, node.poll_transmit()?))));
        }
        for (from, transmit) in in_flight {
            let last_path = transmit.target.last_path.map(|path| path.remote);
            let to = last_path.or(transmit.target.addrs.first().copied());
            let recipient = addrs.iter().position(|addr| Some(*addr) == to).unwrap();
            let mut origin = Origin::unverified(from, 0);
            origin.info.is_multiplexed = true;
            nodes[recipient].handle_message(&origin, &transmit.bytes, now);
            if step >= 1_150 && from == addrs[0] {
                sent.push(transmit.bytes);
            }
        }
    }
    sent
}

/// Which of [`ROLES`] a decoded message has.
fn role(message: &Value) -> Option<&'static str> {
    let body = &message["body"];
    let is_direct = body["is_reply"] == false && body["wants"] == 0 && body["part"]["index"] == 1;

    let has_stream = body["part"]["more"] == true;
    is_direct.then_some(if has_stream { "direct stream offer" } else { "direct push" })
}

#[test]
fn real_nodes_send_direct_pushes() {
    let sent = record();
    let Some(read) = decode_all("recorded-direct.json", &sent) else { return };

    let mut vectors = BTreeMap::new();
    for (bytes, read) in sent.iter().zip(&read) {
        let message = &read["message"];
        let Some(name) = role(message) else { continue };
        let vector = json!({ "name": name, "bytes": hex(bytes), "message": message });
        vectors.entry(name).or_insert(vector);
    }

    assert_eq!(vectors.keys().copied().collect::<Vec<_>>(), ROLES);
    if !path(FILE).exists() {
        compare(FILE, &vectors.into_values().collect());
    }
}

#[test]
fn golden_direct_pushes_are_read_as_ever() {
    let golden = read_vectors(FILE);
    let messages: Vec<_> = golden.iter().map(|(_, vector)| vector["message"].clone()).collect();
    assert_eq!(messages.iter().filter_map(role).collect::<Vec<_>>(), ROLES);
    for ((bytes, _), message) in golden.iter().zip(&messages) {
        assert_reads(bytes, message.clone());
    }

    let Some(read) = decode_in_python(FILE) else { return };
    assert_eq!(read.iter().map(|line| line["message"].clone()).collect::<Vec<_>>(), messages);
}
