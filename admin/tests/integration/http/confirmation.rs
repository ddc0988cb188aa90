//! The manual's rule for confirming that a peer has received a write.

use std::time::Duration;

use axum::Router;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_admin::{control_router, router};
use chitchat_test_support::wait::until;
use serde_json::Value;
use tokio::time::sleep;

use crate::http::common::{ask, get, spawn};

const MANUAL: &str = include_str!("../../../../docs/agent.md");
const RULE: &str = "shows the same `generation_id` that `set --json` or `delete --json` printed, \
                    and at least the same `max_version`";

/// Applies [`RULE`] to the response of a write on the node `b`.
async fn is_confirmed(peer: &Router, written: &Value) -> bool {
    let seen: Value = get(peer, "/v1/nodes/b").await;
    let number = |json: &Value, field: &str| {
        json[field].as_u64().unwrap_or_else(|| panic!("{json} lacks {field}"))
    };
    number(&seen, "generation_id") == number(written, "generation_id")
        && number(&seen, "max_version") >= number(written, "max_version")
}

#[test]
fn the_manual_states_this_rule() {
    assert!(MANUAL.split_whitespace().collect::<Vec<_>>().join(" ").contains(RULE));
}

#[tokio::test(start_paused = true)]
async fn a_write_is_confirmed_only_once_the_peer_has_it() {
    let writes = [
        ("PUT", "/v1/keys/drain", "yes", Some("yes")),
        ("POST", "/v1/keys", r#"{"set": {"drain": "yes", "weight": "0"}}"#, Some("yes")),
        ("DELETE", "/v1/keys/drain", "", None),
    ];
    let cases = writes.into_iter().flat_map(|write| [(write, false), (write, true)]);

    for ((method, uri, body, expected), restarts) in cases {
        let network = MemoryNetwork::new(1);
        let a = spawn(&network, "10.0.0.1", "a", &[]).await;
        let mut b = spawn(&network, "10.0.0.2", "b", &[]).await;
        let peer = router(a.clone());
        let drain = || Some(a.snapshot().node("b")?.get("drain")?.to_owned());

        // The first run reaches higher versions than the second.
        for load in 0..20 {
            b.set("load", load.to_string()).expect("a write");
        }
        b.set("drain", "no").expect("a write");
        until("the peer has the old value", || drain().is_some()).await;

        network.set_conditions(Conditions::default().with_loss(1.0));
        if restarts {
            b.abort().await;
            sleep(Duration::from_secs(1)).await;
            b = spawn(&network, "10.0.0.2", "b", &[("drain", "no")]).await;
        }

        // The repetition changes nothing.
        let writer = control_router(b.clone());
        let mut responses = Vec::new();
        for _ in 0..2 {
            let (_, written) = ask(&writer, method, uri, body).await;
            let written: Value = serde_json::from_str(&written).expect("JSON");
            assert!(!is_confirmed(&peer, &written).await, "{method}: {written}");
            responses.push(written);
        }

        network.set_conditions(Conditions::default());
        until("the write arrives", || drain().as_deref() == expected).await;
        sleep(Duration::from_secs(10)).await;
        for written in &responses {
            assert!(is_confirmed(&peer, written).await, "{method}: {written}");
        }
    }
}
