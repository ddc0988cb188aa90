//! Checks the links of the guide, and runs its steps for a shutdown.

#[path = "../../../examples/sharded_store/drain.rs"]
mod drain;

use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;

const GUIDE: &str = include_str!("../../../docs/guide.md");
const MODULE: &str = include_str!("../../../chitchat/src/guide.rs");

/// The guide is also a page of rustdoc, where links to other files would lead nowhere.
#[test]
fn every_link_of_the_guide_has_a_target_in_rustdoc() {
    for target in GUIDE.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
        assert!(
            target.starts_with('#') || target.starts_with("https://"),
            "write the link to {target} as [text][page-NAME], and define it in guide.rs too"
        );
    }
    let defined = GUIDE.lines().filter(|line| line.starts_with("[page-"));
    let names: Vec<&str> = defined.filter_map(|line| line.split(' ').next()).collect();
    assert!(!names.is_empty());
    for name in names {
        assert!(MODULE.contains(name), "chitchat/src/guide.rs does not define {name}");
    }
}

#[test]
fn the_guide_shows_the_steps_for_a_shutdown_that_are_tested() {
    let file = include_str!("../../../examples/sharded_store/drain.rs");
    let is_header = |line: &&str| line.is_empty() || line.starts_with("//!");
    let code: Vec<_> = file.lines().skip_while(is_header).collect();
    let page: Vec<_> = GUIDE.lines().collect();
    assert!(page.windows(code.len()).any(|lines| lines == code), "the guide lacks:\n{file}");
}

#[tokio::test(start_paused = true)]
async fn the_steps_for_a_shutdown_can_be_repeated() {
    let config = ChitchatConfig::builder("c", "n").listen(["10.0.0.1:0"]).tokio_clock();
    let config = config.initial_key_values([("ready", "true")]).build().expect("valid");
    let node = chitchat::spawn(config, MemoryNetwork::new(1).transport()).await.expect("a node");

    for run in 1..=2 {
        assert_eq!(drain::drain_and_leave(&node, async {}).await, Ok(()), "run {run}");
        assert!(node.is_closed());
        assert_eq!(node.get("ready"), None);
    }
}
