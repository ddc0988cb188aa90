//! Runs every target on every saved input, and checks that faults would be detected.

use std::collections::BTreeSet;
use std::path::PathBuf;

use chitchat_fuzz::replay::{Failure, failures, inputs, lock_heap};
use chitchat_fuzz::sim::{Puppet, Sim};
use chitchat_fuzz::{AnnexKind, WITH_TRANSFERS};
use chitchat_protocol::message::{Content, Message};
use chitchat_protocol::wire::{DecodeLimits, EncodeOptions};

fn kept(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let mut kept = inputs(&format!("corpus/{target}"));
    assert!(kept.len() >= 10, "only {} inputs are kept for {target}", kept.len());
    kept.extend(inputs(&format!("regressions/{target}")));
    kept
}

#[track_caller]
fn replay(target: &str, body: fn(&[u8])) {
    let _lock = lock_heap();
    let failures = failures(kept(target), body);
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn kept_inputs_of_wire_decode_do_no_harm() {
    replay("wire_decode", chitchat_fuzz::wire_decode);
}

#[test]
fn kept_inputs_of_wire_decode_have_every_annex() {
    let _lock = lock_heap();
    let annexes: BTreeSet<_> =
        kept("wire_decode").iter().filter_map(|(_, data)| AnnexKind::of(data)).collect();
    assert_eq!(annexes, [AnnexKind::Pull, AnnexKind::Piece, AnnexKind::Busy].into());
}

#[test]
fn kept_inputs_of_deltas_break_no_invariant() {
    replay("deltas", chitchat_fuzz::deltas);
}

#[test]
fn kept_inputs_of_node_sequence_end_in_agreement() {
    replay("node_sequence", chitchat_fuzz::node_sequence);
}

#[test]
fn kept_inputs_of_node_hostile_do_no_harm() {
    replay("node_hostile", chitchat_fuzz::node_hostile);
}

#[test]
fn kept_inputs_of_node_hostile_reach_both_ends_of_a_transfer() {
    let _lock = lock_heap();
    let (mut sent, mut has_joined_pieces) = (BTreeSet::new(), false);
    for (_, data) in
        kept("node_hostile").iter().filter(|(_, data)| data.first() >= Some(&WITH_TRANSFERS))
    {
        chitchat_fuzz::node_hostile_with(data, |sim| {
            let real = [Sim::addr_of(0), Sim::addr_of(1)];
            let to_puppets = sim.tap.iter().flatten().filter(|message| !real.contains(&message.to));
            sent.extend(to_puppets.filter_map(|message| AnnexKind::of(&message.bytes)));
            // No piece is that long.
            has_joined_pieces |=
                sim.host(0).get("q", "a").is_some_and(|value| value.len() == 5_000);
        });
    }
    assert_eq!(sent, [AnnexKind::Pull, AnnexKind::Piece, AnnexKind::Busy].into());
    assert!(has_joined_pieces);
}

#[test]
fn kept_inputs_of_tcp_framing_are_read_alike_in_any_pieces() {
    replay("tcp_framing", chitchat_fuzz::tcp_framing);
}

#[test]
fn kept_inputs_of_san_have_one_reading() {
    replay("san", chitchat_fuzz::san);
}

/// The failures of a target with a fault in it, on the saved inputs.
fn found(target: &str, broken: impl Fn(&[u8])) -> Vec<Failure> {
    let _lock = lock_heap();
    let found = failures(kept(target), broken);
    assert!(!found.is_empty(), "no input of {target} shows what is broken");
    found
}

#[test]
fn a_panic_is_reported_with_the_file_that_it_came_from() {
    let _lock = lock_heap();
    let planted = [("sound", b"sound".to_vec()), ("planted", b"planted".to_vec())];
    let planted = planted.map(|(name, data)| (PathBuf::from(name), data));
    let found = failures(planted, |data| assert_ne!(data, b"planted", "as it should be"));
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].file, PathBuf::from("planted"));
    assert!(found[0].complaint.contains("as it should be"), "{}", found[0].complaint);
}

#[test]
fn kept_inputs_find_a_decoder_that_loses_the_last_delta() {
    found("wire_decode", |data| {
        chitchat_fuzz::wire_decode_with(data, |bytes| {
            let mut message = Message::decode(bytes, &DecodeLimits::default())?;
            if let Content::Gossip(gossip) = &mut message.content {
                gossip.give.pop();
            }
            Ok(message)
        });
    });
}

#[test]
fn kept_inputs_find_an_encoder_that_loses_the_annex() {
    found("wire_decode", |data| {
        chitchat_fuzz::wire_packet_with(data, |packet| match packet.message() {
            Some(message) => message.encode_with(&EncodeOptions::plain()),
            None => packet.encode(),
        });
    });
}

#[test]
fn kept_inputs_find_a_key_that_its_owner_never_wrote() {
    let sabotage = |sim: &mut Sim| {
        let Some(id) = sim.running().map(|(id, _)| id).find(|id| *id != 0) else { return };
        let Some(state) = sim.host(id).state_of("node-0").cloned() else { return };
        // Without certificates, anyone can claim that a node has restarted.
        let mut incarnation = state.incarnation();
        incarnation.boot = u64::MAX;
        let mut forger = Puppet::new("node-0", 9);
        forger.incarnation = incarnation;
        forger.join(sim, id, &[("a", "forged")]);
    };
    let found = found("node_sequence", |data| chitchat_fuzz::node_sequence_with(data, sabotage));
    let forged = |failure: &Failure| failure.complaint.contains("never was");
    assert!(found.iter().any(forged), "{}", found[0].complaint);
}

#[test]
fn kept_inputs_find_an_own_key_that_the_node_did_not_write() {
    let sabotage = |sim: &mut Sim| drop(sim.with(0, |node, now| node.set("forged", "1", now)));
    let found = found("node_hostile", |data| chitchat_fuzz::node_hostile_with(data, sabotage));
    assert!(found[0].complaint.contains("others wrote"), "{}", found[0].complaint);
}

#[test]
fn kept_inputs_find_framing_that_forgets_half_a_header() {
    found("tcp_framing", |data| {
        chitchat_fuzz::tcp_framing_with(data, |frames, buffer| {
            if (1..3).contains(&buffer.len()) {
                buffer.clear();
            }
            frames.next(buffer)
        });
    });
}

#[test]
fn kept_inputs_find_names_that_are_decoded_twice() {
    found("san", |data| {
        chitchat_fuzz::san_with(data, |template, uri| template.parse_san(&uri.replace("%25", "%")));
    });
}

#[test]
fn kept_inputs_of_stream_input_do_no_harm() {
    replay("stream_input", chitchat_fuzz::stream_input);
}

#[test]
fn kept_inputs_of_stream_input_detect_a_wrong_end_and_a_lost_byte() {
    let _lock = lock_heap();
    let damages: [fn(&mut chitchat_fuzz::Received); 2] =
        [|received| received.has_ended = true, |received| _ = received.bytes.pop()];

    for damage in damages {
        let target = |data: &[u8]| chitchat_fuzz::stream_input_with(data, damage);
        let failures = failures(kept("stream_input"), target);
        assert!(failures.iter().any(|it| it.complaint.contains("differs from its specification")));
    }
}

#[test]
fn kept_inputs_of_the_maps_parsers_do_no_harm() {
    replay("map_exchange", chitchat_fuzz::map_exchange);
    replay("map_file", chitchat_fuzz::map_file);
    replay("map_text", chitchat_fuzz::map_text);
}

#[test]
fn kept_inputs_find_a_record_with_a_leading_zero() {
    let lenient = |text: &str| chitchat_map::__fuzzing::record(text.trim_start_matches('0'));
    found("map_text", |data| chitchat_fuzz::map_text_with(data, lenient));
}

#[test]
fn kept_inputs_find_a_file_whose_checksum_is_ignored() {
    let lenient = |file: &[u8]| {
        let content = &file[..file.len() - 8];
        let checksum = chitchat_map::__fuzzing::hash(content).to_be_bytes();
        chitchat_map::__fuzzing::file(&[content, &checksum].concat())
    };
    let found = found("map_file", |data| chitchat_fuzz::map_file_with(data, lenient));
    assert!(found[0].complaint.contains("a damaged file loads"), "{}", found[0].complaint);
}

#[test]
fn kept_inputs_find_an_exchange_that_alters_a_received_record() {
    let alter = |records: &mut Vec<String>| {
        records.iter_mut().filter(|it| it.contains("globex")).for_each(|it| it.push('!'));
    };
    found("map_exchange", |data| chitchat_fuzz::map_exchange_with(data, alter));
}
