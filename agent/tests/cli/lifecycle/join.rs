//! Finding the cluster while the agent runs.

use chitchat_test_support::wait::block_until;
use serde_json::json;

use crate::agent::Agent;
use crate::settings::config::Folder;

#[test]
fn join_reports_who_replied_and_readiness_waits_for_it() {
    let (agent, other) = (Agent::start("a", &["--ready-min-nodes=2"]), Agent::start("b", &[]));
    assert_ne!(agent.get("/ready"), "ready\n");
    agent.run(&["join", agent.addr()]).failure(1);
    agent.run(&["join", &format!("udp://{}", other.addr())]).failure(2);
    agent.run_over_http(&["join", other.addr()]).failure(1);
    let contacts = agent.run(&["join", "--json", other.addr(), agent.addr()]).json();
    assert_eq!(contacts[0], json!({"address": other.addr(), "node_id": "b"}));
    other.until_alive(2);
    block_until("it is ready", || agent.get("/ready") == "ready\n");
}

#[test]
fn sighup_applies_changed_seeds() {
    for state in ["", "state_dir = 'state'"] {
        let folder = Folder::with(state);
        let mut agent = Agent::start("a", &["--config", folder.file().to_str().expect("text")]);
        let mut reload = |seed: &str| {
            std::fs::write(folder.file(), format!("{state}\nseeds = '{seed}'")).expect("written");
            agent.process.signal("HUP");
            agent.process.log_line("reloaded");
        };
        let other = Agent::start("b", &[]);
        reload(&other.addr().replace("127.0.0.1", "localhost"));
        other.until_alive(2);
    }
}

#[test]
fn a_node_that_is_its_own_seed_is_not_lonely() {
    let folder = Folder::with("");
    let mut agent = Agent::start("a", &["--config", folder.file().to_str().expect("text")]);
    std::fs::write(folder.file(), format!("seeds = '{}'", agent.addr())).expect("written");
    agent.process.signal("HUP");
    agent.process.log_line("reloaded");
    agent.run(&["doctor"]).success();
}
