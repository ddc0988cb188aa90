//! The cost of values that compress better than recipients allow.

use chitchat_simulation::Sim;

#[test]
fn a_value_that_is_nearly_all_one_character_is_compressed() {
    let mut sim = Sim::new(1);
    sim.links.is_reliable = true;
    for name in ["writer", "reader"] {
        let host = sim.add_host_with(Sim::config(name), Sim::CONNECTED, &[0]);
        sim.start(host);
    }
    sim.expect_within(20, "all see all", Sim::all_see_all);

    // This resembles a Bloom filter with 100 items in base64.
    let value: String = (0..100).map(|item| format!("{item:A>1750}")).collect();
    sim.tap = Some(Vec::new());
    sim.set(0, "filter", &value);
    sim.run_rounds(2);

    assert_eq!(sim.host(1).get("writer", "filter"), Some(&*value));
    let sent: usize = sim.tap.iter().flatten().map(|message| message.bytes.len()).sum();
    assert!(sent < 20_000, "{sent} bytes");
}
