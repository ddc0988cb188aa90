//! The exit code of `chitchat leave`, and signals during a leave.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use chitchat_test_support::wait::{accept, block_until};
use serde_json::{Value, json};

use crate::agent::{Agent, detecting};
use crate::process::{Ended, chitchat, run};
use crate::storage::state::{has_peer, start};

/// Runs the command against a server that reports this outcome.
fn leave(outcome: &Value, flags: &[&str]) -> Ended {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let response = format!("HTTP/1.1 200 OK\r\n\r\n{outcome}");
    std::thread::spawn(move || {
        let mut stream = accept(&listener);
        let _ = stream.read(&mut [0; 1_000]).expect("a request");
        stream.write_all(response.as_bytes()).expect("sent");
    });

    run(chitchat(["leave", "--url", &url]).args(flags))
}

#[test]
fn leave_fails_only_if_a_confirmation_was_needed_and_none_came() {
    for (confirmed, needed, code) in [(0, 0, 0), (0, 1, 1), (0, 3, 1), (1, 3, 0), (3, 3, 0)] {
        let outcome = json!({"confirmed": confirmed, "needed": needed});
        assert_eq!(leave(&outcome, &[]).code, Some(code), "{outcome}");

        let ended = leave(&outcome, &["--json"]);
        assert_eq!(ended.code, Some(code), "{outcome}");
        assert_eq!(serde_json::from_str(&ended.out).ok(), Some(outcome));
    }
}

#[test]
fn an_unconfirmed_leave_fails_but_the_agent_exits_with_success() {
    let peer = Agent::start("peer", &[]);
    let mut agent = Agent::start("a", &["--seeds", peer.addr(), &detecting()]);
    agent.until_alive(2);
    peer.process.signal("STOP");

    let error = agent.run(&["leave"]).failure(1);

    assert!(error.contains("no peer confirmed"), "{error}");
    assert_eq!(agent.process.wait(), Some(0));
}

#[test]
fn only_a_confirmed_leave_by_command_drops_the_stored_peers() {
    for (is_command, is_confirmed) in [(true, true), (true, false), (false, true)] {
        let state = crate::short_folder();
        let mut agent = start(state.path(), &[&detecting()]);
        let peer = Agent::start("peer", &["--seeds", agent.addr()]);
        block_until("the peer is stored", || has_peer(state.path(), peer.addr()) == Some(true));

        if !is_confirmed {
            peer.process.signal("STOP");
        }
        if is_command {
            assert_eq!(agent.run(&["leave"]).code == Some(0), is_confirmed);
        } else {
            agent.process.signal("TERM");
        }
        assert_eq!(agent.process.wait(), Some(0));

        // Otherwise, the next agent would rejoin, and no longer list the peer as a seed.
        peer.process.signal("STOP");
        let is_stored = start(state.path(), &[]).get("/v1/seeds").contains(peer.addr());
        assert_eq!(is_stored, !(is_command && is_confirmed), "{is_command} {is_confirmed}");
    }
}

/// Returns a paused peer, and an agent whose leave after this signal is waiting for it.
fn waiting_leave(signal: &str) -> (Agent, Agent) {
    let peer = Agent::start("peer", &[]);
    let agent = Agent::start("a", &["--seeds", peer.addr()]);
    agent.until_alive(2);
    peer.process.signal("STOP");

    agent.process.signal(signal);
    block_until("the leave has begun", || agent.get("/v1/nodes").contains(r#""status":"left""#));
    (peer, agent)
}

#[test]
fn a_second_sigterm_does_not_cut_a_leave_short() {
    let (peer, mut agent) = waiting_leave("TERM");

    agent.process.signal("TERM");
    assert!(agent.get("/v1/nodes").contains("peer"), "it still runs");
    peer.process.signal("CONT");

    assert!(agent.process.log_line("left the cluster").contains("confirmed=1"));
    assert_eq!(agent.process.wait(), Some(0));
}

#[test]
fn a_second_ctrl_c_cuts_a_leave_short() {
    let (_peer, mut agent) = waiting_leave("INT");

    block_until("the agent stops", || {
        agent.process.signal("INT");
        !agent.socket().exists()
    });

    agent.process.log_line("second signal");
}
