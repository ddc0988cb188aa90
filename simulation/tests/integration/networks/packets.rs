//! Every message of a cluster survives `Packet` and serde.

use std::collections::BTreeSet;

use chitchat_protocol::LinkLimits;
use chitchat_protocol::wire::{DecodeLimits, Packet};
use chitchat_simulation::{Sim, SimCa, text_of};

#[test]
fn every_message_of_a_cluster_with_transfers_keeps_its_bytes() {
    let mut sim = Sim::new(1);
    (sim.ca, sim.tap) = (Some(SimCa::new("ca")), Some(Vec::new()));
    sim.links.loss = 0.05;
    let long = |number| text_of(5_000, number) + &"größe ".repeat(300);
    for index in 0..8 {
        let config = Sim::config(&format!("node-{index}"));
        let host = sim.add_host_with(config, LinkLimits::new(1_400, 65_507), &[0]);
        sim.start(host);
    }
    for number in 0..10 {
        sim.set(0, &format!("long-{number}"), &long(number));
    }
    sim.expect_within(100, "the long values", |sim| sim.all_see_all() && sim.all_equal());
    sim.delete(0, "long-0");
    sim.kill(7);
    sim.run_rounds(30);
    sim.start(7);
    sim.expect_within(100, "the restart", |sim| sim.all_see_all() && sim.all_equal());

    let (mut encodings, mut annexes) = (BTreeSet::new(), BTreeSet::new());
    for sent in sim.tap.iter().flatten() {
        let packet = Packet::decode(&sent.bytes, &DecodeLimits::default()).unwrap();
        let json = serde_json::to_string(&packet).unwrap();
        let from_json: Packet<'_> = serde_json::from_str(&json).unwrap();
        assert_eq!(from_json.encode(), sent.bytes, "{json}");
        let binary = postcard::to_vec(&packet).unwrap();
        let from_postcard: Packet<'_> = postcard::from_bytes(&binary).unwrap();
        assert_eq!(from_postcard.encode(), sent.bytes, "{json}");
        encodings.insert((packet.envelope().version, packet.envelope().flags));
        annexes.extend(
            ["pull", "piece"]
                .into_iter()
                .filter(|kind| json.contains(&format!(r#""annex":{{"{kind}""#))),
        );
    }
    // Plain and compressed.
    assert_eq!(encodings, [(2, 0), (2, 1)].into());
    assert_eq!(annexes, ["piece", "pull"].into());
}
