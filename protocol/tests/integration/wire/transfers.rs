//! Transfers, with messages that real nodes have sent.
//!
//! What nodes send changes with their tuning, and the format does not. So `transfers.json` is a
//! recording: `CHITCHAT_WRITE_GOLDEN=1` writes it only if it is missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use chitchat_protocol::message::Message;
use chitchat_protocol::wire::DecodeLimits;
use chitchat_protocol::{Config, DecodeError, LinkLimits, Node, Origin, Timestamp};
use serde_json::{Value, json};

use super::{compare, decode_in_python, describe, hex, path, read_vectors};

const FILE: &str = "transfers.json";
const ROLES: [&str; 7] = [
    "busy",
    "elsewhere",
    "first pull",
    "offer",
    "piece",
    "pull with early parts",
    "pull with pieces",
];

fn long_value() -> String {
    (0..400).map(|number| format!("größe {number}; ")).collect()
}

/// All messages while four nodes fetch the log of a fifth, over a network that loses some.
fn record() -> Vec<Vec<u8>> {
    let mut now = Timestamp::from_millis(1_000);
    let addrs = [1, 2, 3, 4, 5].map(|host| SocketAddr::from(([192, 0, 2, host], 7_280)));
    let mut nodes = Vec::new();
    for (number, addr) in (1..).zip(addrs) {
        let mut config = Config::lan("golden", format!("node-{number}"));
        config.advertise_addrs = vec![addr];
        let mut node = Node::new(config, LinkLimits::new(1_024, 65_507), number, now).unwrap();
        node.set_seed_addrs(vec![addrs[0]]);
        nodes.push(node);
    }
    for index in 0..8 {
        nodes[0].set(&format!("long-{index}"), &long_value(), now).unwrap();
        nodes[0].set(&format!("short-{index}"), "1", now).unwrap();
    }
    let mut sent = Vec::new();
    for _ in 0..200 {
        now = now + Duration::from_millis(50);
        let mut in_flight = Vec::new();
        for (node, addr) in nodes.iter_mut().zip(addrs) {
            node.handle_timeout(now);
            node.publish();
            in_flight.extend(std::iter::from_fn(|| Some((addr, node.poll_transmit()?))));
        }
        for (from, transmit) in in_flight {
            let last_path = transmit.target.last_path.map(|path| path.remote);
            let to = last_path.or(transmit.target.addrs.first().copied());
            let recipient = addrs.iter().position(|addr| Some(*addr) == to).unwrap();
            if sent.len() % 11 != 10 {
                nodes[recipient].handle_message(&Origin::unverified(from, 0), &transmit.bytes, now);
            }
            sent.push(transmit.bytes);
        }
    }
    sent
}

/// Passes messages to the Python decoder, through a temporary file with this name.
pub(super) fn decode_all(name: &str, messages: &[Vec<u8>]) -> Option<Vec<Value>> {
    let vectors: Value =
        messages.iter().map(|bytes| json!({ "name": name, "bytes": hex(bytes) })).collect();
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&file, vectors.to_string()).unwrap();
    let read = decode_in_python(file.to_str().unwrap())?;
    assert_eq!(read.len(), messages.len());
    Some(read)
}

/// Which of [`ROLES`] a decoded message has.
fn role(message: &Value) -> Option<&'static str> {
    let body = &message["body"];
    let annex = body.get("annex")?;
    Some(match annex["kind"].as_str() {
        Some("busy") if body["is_reply"] == true && body["have"].is_null() => "busy",
        Some("piece") if annex["offset"] != 0 => "piece",
        Some("pull") if annex["held"][0]["early"] != json!([]) => "pull with early parts",
        Some("pull") if annex["held"][0]["pieces"] != json!([]) => "pull with pieces",
        Some("pull") => "first pull",
        _ if body["give"][0]["to"] == 0 => "offer",
        _ if body["have"]["versions"][0]["progress"]["to"] == 1_u64 << 62 => "elsewhere",
        _ => return None,
    })
}

/// Asserts that Rust reads this, apart from the annex and the piece that [`Message`] leaves out.
pub(super) fn assert_reads(bytes: &[u8], mut expected: Value) {
    let annex = expected["body"].get_mut("annex").map(Value::take);
    if annex.is_some_and(|annex| annex["kind"] == "piece") {
        expected["body"]["give"].as_array_mut().unwrap().pop();
    }
    let message = Message::decode(bytes, &DecodeLimits::default()).unwrap();
    assert_eq!(describe::message(&message, bytes[4] == 1), expected, "{}", hex(bytes));
}

fn golden() -> Vec<(Vec<u8>, Value)> {
    let with_message = |(bytes, vector): (_, Value)| (bytes, vector["message"].clone());
    read_vectors(FILE).into_iter().map(with_message).collect()
}

#[test]
fn both_decoders_read_what_real_nodes_send() {
    let sent = record();
    let Some(read) = decode_all("recorded.json", &sent) else { return };
    let (mut vectors, whole) = (BTreeMap::new(), long_value());
    for (bytes, read) in sent.iter().zip(&read) {
        let message = &read["message"];
        assert_reads(bytes, message.clone());
        let Some(name) = role(message) else { continue };
        if name == "piece" {
            let (annex, give) = (&message["body"]["annex"], &message["body"]["give"]);
            let text = &give.as_array().unwrap().last().unwrap()["entries"][0]["value"];
            let offset = annex["offset"].as_u64().unwrap() as usize;
            assert_eq!(annex["total"], whole.len());
            assert!(whole[offset..].starts_with(text.as_str().unwrap()));
        }
        let vector = json!({ "name": name, "bytes": hex(bytes), "message": message });
        vectors.entry(name).or_insert(vector);
    }
    assert!(vectors.contains_key("piece") && vectors.contains_key("first pull"));
    if !path(FILE).exists() {
        compare(FILE, &vectors.into_values().collect());
    }
}

#[test]
fn golden_transfers_are_read_as_ever() {
    let (bytes, messages): (Vec<_>, Vec<_>) = golden().into_iter().unzip();
    assert_eq!(messages.iter().filter_map(role).collect::<Vec<_>>(), ROLES);
    for (bytes, message) in bytes.iter().zip(&messages) {
        assert_reads(bytes, message.clone());
    }
    let Some(read) = decode_in_python(FILE) else { return };
    assert_eq!(read.iter().map(|line| line["message"].clone()).collect::<Vec<_>>(), messages);
}

#[test]
fn both_decoders_reject_the_same_damaged_annexes() {
    let (mut bare, _) =
        golden().into_iter().find(|(_, message)| role(message) == Some("busy")).unwrap();
    bare.pop();
    let mut messages = Vec::new();
    for annex in [&[1, 1, 3, 1, 9, 3, 1, 8, 0, 0xAC, 2][..], &[2, 0xAC, 2, 0xE8, 7], &[3]] {
        let sound = [&bare, annex].concat();
        for index in bare.len()..sound.len() {
            messages.push(sound[..index].to_vec());
            for byte in [0, 1, 2, 3, 4, 16, 17, 0x7F, 0xFF] {
                messages.push([&sound[..index], &[byte], &sound[index + 1..]].concat());
            }
        }
    }
    let Some(read) = decode_all("damaged.json", &messages) else { return };
    for (bytes, read) in messages.iter().zip(read) {
        match Message::decode(bytes, &DecodeLimits::default()) {
            Ok(_) => assert_reads(bytes, read["message"].clone()),
            Err(DecodeError::Malformed(reason)) => {
                assert_eq!(read["reason"], reason, "{}", hex(bytes))
            }
            Err(error) => assert_eq!(read["error"], "truncated", "{}: {error}", hex(bytes)),
        }
    }
}
