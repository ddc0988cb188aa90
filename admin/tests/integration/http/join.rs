//! Joining at run time.

use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::api::Contact;
use chitchat_admin::control_router;

use crate::http::common::{ask, spawn};

#[tokio::test(start_paused = true)]
async fn a_join_reports_who_replied_at_each_address() {
    let network = MemoryNetwork::new(1);
    let node = spawn(&network, "10.0.0.2", "b", &[]).await;
    let _other = spawn(&network, "10.0.0.3", "c", &[]).await;
    let uri = "/v1/join?address=10.0.0.9:7280&address=10.0.0.3:7280&address=10.0.0.2:7280&address=";
    let (_, body) = ask(&control_router(node.clone()), "POST", uri, "").await;
    let contacts: Vec<Contact> = serde_json::from_str(&body).expect("contacts");
    let responders: Vec<_> = contacts.iter().map(|contact| contact.node_id.as_deref()).collect();
    assert_eq!(responders, [None, Some("c"), None, None]);
    assert!(contacts.iter().all(|contact| contact.error.is_some() != contact.node_id.is_some()));
    assert_eq!(node.snapshot().live_nodes().count(), 2);
}
