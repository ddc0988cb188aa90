//! A `Packet` omits nothing, and deserialization lets in only what decoding does.

use chitchat_protocol::message::{Content, Message};
use chitchat_protocol::wire::{
    DecodeLimits, Envelope, Kind, Packet, WIRE_VERSION_MIN, encode_unsupported,
};
use serde_json::{Value, json};

use super::{hex, read_vectors};

fn decode(bytes: &[u8]) -> Packet<'static> {
    Packet::decode(bytes, &DecodeLimits::default()).unwrap()
}

fn golden_bytes() -> Vec<Vec<u8>> {
    let vectors = ["messages.json", "transfers.json"].into_iter().flat_map(read_vectors);
    vectors.map(|(bytes, _)| bytes).chain([encode_unsupported(7, u64::MAX)]).collect()
}

fn golden(file: &str, name: &str) -> Vec<u8> {
    read_vectors(file).into_iter().find(|(_, vector)| vector["name"] == name).unwrap().0
}

/// The JSON pointers of all numbers, texts and flags in a value.
fn leaves(value: &Value, at: &str) -> Vec<String> {
    match value {
        Value::Object(fields) => {
            fields.iter().flat_map(|(key, it)| leaves(it, &format!("{at}/{key}"))).collect()
        }
        // The first elements stand for the others.
        Value::Array(items) => {
            (0..2).zip(items).flat_map(|(index, it)| leaves(it, &format!("{at}/{index}"))).collect()
        }
        _ => vec![at.to_owned()],
    }
}

#[test]
fn every_golden_vector_keeps_its_bytes_through_json_and_postcard() {
    for bytes in golden_bytes() {
        let packet = decode(&bytes);
        assert_eq!(Ok(packet.envelope()), Envelope::parse(&bytes));
        let json = serde_json::to_vec(&packet).unwrap();
        let from_json: Packet<'_> = serde_json::from_reader(&json[..]).unwrap();
        let from_postcard = postcard::from_bytes(&postcard::to_vec(&packet).unwrap()).unwrap();
        for read in [from_json, from_postcard] {
            assert_eq!(read, packet);
            assert_eq!(hex(&read.encode()), hex(&bytes));
        }
    }
}

#[test]
fn golden_rejections_are_no_packets() {
    for (bytes, vector) in read_vectors("rejected.json") {
        let limits = DecodeLimits::default();
        let expected = Message::decode(&bytes, &limits).unwrap_err();
        assert_eq!(Packet::decode(&bytes, &limits), Err(expected), "{}", vector["name"]);
    }
}

#[test]
fn an_unsupported_response_of_a_later_release_keeps_its_bytes() {
    let mut bytes = encode_unsupported(1, 2);
    // Its version, its range, and its nonce.
    (bytes[2], bytes[5], bytes[6], bytes[15]) = (8, 7, 9, 0xAB);
    let packet = decode(&bytes);
    assert_eq!((packet.kind(), packet.message()), (Kind::Unsupported, None));
    let read: Packet<'_> = serde_json::from_value(json!(packet)).unwrap();
    assert_eq!(read.encode(), bytes);
}

#[test]
fn a_changed_packet_keeps_its_piece() {
    let (bytes, vector) =
        read_vectors("transfers.json").into_iter().find(|(_, it)| it["name"] == "piece").unwrap();
    let mut packet = decode(&bytes);
    packet.message_mut().unwrap().header.nonce = 7;
    let read = decode(&packet.encode());
    assert_eq!(read.envelope().nonce, 7);
    let body = &vector["message"]["body"];
    assert_eq!(json!(read.piece()), json!([body["annex"]["offset"], body["annex"]["total"]]));
    let Content::Gossip(gossip) = &read.message().unwrap().content else { panic!("{read:?}") };
    assert_eq!(gossip.give.len(), body["give"].as_array().unwrap().len());
}

/// Programs store this form, so it stays, also for a wire version that nodes no longer use.
#[test]
fn stored_packets_keep_their_json_and_their_bytes() {
    let stored = std::fs::read_to_string(super::path("packets.jsonl")).unwrap();
    let golden = golden_bytes();
    assert_eq!(stored.lines().count(), golden.len());

    for (line, mut bytes) in stored.lines().zip(golden) {
        let packet: Packet<'_> = serde_json::from_str(line).unwrap();
        let json: Value = serde_json::from_str(line).unwrap();
        assert_eq!(json!(packet), json);
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&packet).unwrap()), Ok(packet.clone()));

        // A stored packet differs from its golden vector only in the versions of the envelope.
        let Envelope { version, min_version, max_version, .. } = packet.envelope();
        (bytes[2], bytes[5], bytes[6]) = (version, min_version, max_version);
        assert_eq!(hex(&packet.encode()), hex(&bytes));
    }
}

#[test]
fn whatever_deserializes_is_encoded_without_loss() {
    let numbers = [0, 1, 3, 255, u64::from(u32::MAX), (1 << 62) + 1, u64::MAX].map(Value::from);
    let others = [json!(null), json!(true), json!(""), json!("é0"), json!("00"), json!("9-1")];
    let (mut accepted, mut rejected) = (0, 0);
    for bytes in golden_bytes().iter().filter(|bytes| bytes.len() < 600) {
        let sound = json!(decode(bytes));
        for pointer in leaves(&sound, "") {
            let is_number = sound.pointer(&pointer).unwrap().is_number();
            for value in if is_number { &numbers[..] } else { &others[..] } {
                let mut changed = sound.clone();
                *changed.pointer_mut(&pointer).unwrap() = value.clone();
                let Ok(packet) = serde_json::from_value::<Packet<'_>>(changed) else {
                    rejected += 1;
                    continue;
                };
                accepted += 1;
                if packet.envelope().version < WIRE_VERSION_MIN {
                    // Only stored packets have such a version, and it cannot be decoded.
                    continue;
                }
                let mut read = json!(decode(&packet.encode()));
                // Short bodies are never compressed.
                read["compressed"] = json!(packet.envelope().flags == 1);
                assert_eq!(read, json!(packet), "{pointer} = {value}");
            }
        }
    }
    assert!(accepted > 500 && rejected > 500, "{accepted}, {rejected}");
}

#[test]
fn deserialization_says_what_the_format_cannot_express() {
    let busy = json!(decode(&golden("transfers.json", "busy")));
    for (pointer, value, expected) in [
        ("/version", json!(1), "wire version 1 cannot express all of it"),
        ("/version", json!(200), "this build does not write wire version 200"),
        ("/annex", json!({ "piece": { "offset": 5, "total": 5 } }), "an empty range of bytes"),
        ("/body/message/header/sender/heartbeat", json!(u64::MAX), "above 2^62"),
    ] {
        let mut changed = busy.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        let error = serde_json::from_value::<Packet<'_>>(changed).unwrap_err().to_string();
        assert!(error.starts_with("invalid packet: ") && error.contains(expected), "{error}");
    }
}

#[test]
fn a_count_alone_does_not_make_a_long_message() {
    use chitchat_protocol::digest::{Cell, Digest, Scope};

    let mut packet = decode(&golden("transfers.json", "busy"));
    let Content::Gossip(gossip) = &mut packet.message_mut().unwrap().content else { panic!() };
    let scope = Scope::AsRequested { count: u32::MAX, same_set: true };
    let have = gossip.have.insert(Digest { scope, ..Digest::default() });
    have.heartbeats.newer.push((0, Cell::Live { heartbeat: 0, age: 0 }));
    let bytes = packet.encode();
    assert!(bytes.len() < 200, "{}", bytes.len());
    assert!(Packet::decode(&bytes, &DecodeLimits::default()).is_err());
}
