//! States that are on their way.

use std::time::Duration;

use axum::Router;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_admin::api::{Node, Transfer};
use chitchat_admin::router;
use chitchat_test_support::wait::{holds_within, soon};

use crate::http::common::{error, get, spawn};

async fn until(app: &Router, holds: impl Fn(&Transfer) -> bool) -> Transfer {
    let mut found = None;
    let is_found = async || {
        let transfers: Vec<Transfer> = get(app, "/v1/transfers").await;
        found = transfers.into_iter().find(&holds);
        found.is_some()
    };
    assert!(holds_within(Duration::from_mins(1), is_found).await, "no such transfer");
    found.expect("it was found")
}

#[tokio::test(start_paused = true)]
async fn transfers_of_new_and_known_nodes_are_shown_until_they_end() {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_rate(20_000));
    let owner = spawn(&network, "10.0.0.1", "a", &[]).await;
    let write = |prefix: &str| {
        // Digits that do not compress.
        let value = |key: u64| {
            (key * 50..)
                .take(50)
                .map(|n| format!("{:020}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
                .collect::<Vec<_>>()
                .concat()
        };
        let entries = (0..500).map(|key| (format!("{prefix}/{key}"), value(key)));
        owner.set_many(entries).expect("they fit");
    };
    write("first");
    let node = spawn(&network, "10.0.0.2", "b", &[]).await;
    let app = router(node.clone());
    let transfer = until(&app, |transfer| transfer.received_bytes > 0).await;
    assert_eq!((&*transfer.owner, transfer.source.as_deref()), ("a", Some("a")));
    assert!(transfer.received_bytes < 500_000 && transfer.total_bytes > 500_000, "{transfer}");
    assert!(error(&app, "GET", "/v1/nodes/a?wait=false").await.1.contains(&transfer.to_string()));
    soon("the join", node.joined()).await.expect("it runs");
    assert_eq!(get::<Node>(&app, "/v1/nodes/a").await.transfer, None);

    write("second");
    until(&app, |transfer| transfer.received_bytes > 300_000).await;
    network.set_conditions(Conditions::default().with_loss(1.0));
    let stalled = until(&app, |transfer| transfer.stalled).await;
    assert_eq!(get::<Node>(&app, "/v1/nodes/a").await.transfer, Some(stalled));
}
