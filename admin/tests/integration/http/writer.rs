//! The order in which changes reach a key store and the node.

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use chitchat::ChitchatHandle;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::__internal::{HOLDER, INTENT, Intent};
use chitchat_admin::{Access, Admin, KeyStore, KeyWrite};
use chitchat_test_support::wait::soon;
use futures_util::FutureExt as _;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tower::ServiceExt as _;

use crate::http::common::spawn;

/// Reports each group, and waits for the test to decide its outcome. It has the key `stored`.
struct Store {
    groups: UnboundedSender<Vec<String>>,
    outcomes: Mutex<mpsc::Receiver<io::Result<()>>>,
    accepted: Mutex<Vec<bool>>,
    changes: Mutex<Vec<String>>,
    fault: Mutex<Option<String>>,
}

impl KeyStore for Store {
    fn write(
        &self,
        writes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> Vec<bool>,
    ) -> io::Result<()> {
        let group = writes.iter().map(|(key, write)| format!("{key}: {write:?}")).collect();
        self.groups.send(group).map_err(io::Error::other)?;
        self.outcomes.lock().expect("a lock").recv().map_err(io::Error::other)??;

        *self.accepted.lock().expect("a lock") = apply();
        Ok(())
    }

    fn is_affected_by(&self, key: &str, write: KeyWrite<'_>) -> bool {
        key == "stored" || write != KeyWrite::Temporary
    }

    fn record_change(&self, key: &str, expiring: Option<(&str, Duration)>) {
        self.changes.lock().expect("a lock").push(format!("{key}: {expiring:?}"));
    }

    fn has_value(&self, key: &str) -> bool {
        key == "restored"
    }

    fn fault(&self) -> Option<String> {
        self.fault.lock().expect("a lock").clone()
    }
}

struct Setup {
    node: ChitchatHandle,
    app: Router,
    store: Arc<Store>,
    groups: UnboundedReceiver<Vec<String>>,
    outcomes: mpsc::Sender<io::Result<()>>,
}

impl Setup {
    async fn new() -> Setup {
        let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
        let ((report, groups), (outcomes, decided)) = (unbounded_channel(), mpsc::channel());
        let store = Arc::new(Store {
            groups: report,
            outcomes: decided.into(),
            accepted: Mutex::default(),
            changes: Mutex::default(),
            fault: Mutex::default(),
        });
        let app = Admin::new(node.clone(), Some(store.clone())).control_router(Access::default());
        Setup { node, app, store, groups, outcomes }
    }

    /// Delivers a request such as `PUT /v1/keys/k value` before it returns.
    fn send(&self, request: &str) -> impl Future<Output = StatusCode> + use<> {
        self.send_with(Request::builder(), request)
    }

    fn send_with(
        &self,
        builder: axum::http::request::Builder,
        request: &str,
    ) -> impl Future<Output = StatusCode> + use<> {
        let mut words = request.splitn(3, ' ');
        let mut word = || words.next().unwrap_or_default().to_owned();
        let request = builder.method(&*word()).uri(word()).body(Body::from(word()));
        let response = self.app.clone().oneshot(request.expect("a request"));

        let status = response.map(|response| response.expect("it answers").status()).shared();
        tokio::task::unconstrained(status.clone()).now_or_never();
        soon("a response", status)
    }

    async fn hold(&self, key: &str) -> StatusCode {
        let holder = Request::builder().header(HOLDER, "1").header(INTENT, Intent::Acquire as u64);
        self.send_with(holder, &format!("PUT /v1/keys/{key}?ttl=1h held")).await
    }

    async fn next_group(&mut self) -> Vec<String> {
        soon("a group", self.groups.recv()).await.expect("the store exists")
    }

    /// Keeps the store busy until the next outcome.
    async fn stall(&mut self) {
        drop(self.send("PUT /v1/keys/first 1"));
        self.next_group().await;
    }

    fn commit(&self) {
        self.outcomes.send(Ok(())).expect("the store exists");
    }

    fn fail(&self) {
        self.outcomes.send(Err(io::Error::other("no room"))).expect("the store exists");
    }

    fn accepted(&self) -> Vec<bool> {
        self.store.accepted.lock().expect("a lock").clone()
    }
}

#[tokio::test]
async fn waiting_changes_share_a_commit_in_their_order_even_if_their_clients_give_up() {
    let mut setup = Setup::new().await;
    setup.stall().await;

    drop(setup.send("PUT /v1/keys/k abandoned"));
    drop(setup.send("DELETE /v1/keys/k"));
    let last = setup.send("PUT /v1/keys/k?ttl=1h last");
    setup.commit();

    assert_eq!(setup.next_group().await, [r#"k: Set("abandoned")"#, "k: Delete", "k: Temporary"]);
    assert_eq!(setup.node.get("k"), None, "nothing is published before it is stored");
    setup.commit();
    assert_eq!(last.await, StatusCode::OK);
    assert_eq!(setup.node.get("k").as_deref(), Some("last"));
}

#[tokio::test]
async fn a_failed_commit_fails_every_change_of_its_group() {
    let mut setup = Setup::new().await;
    setup.stall().await;
    let requests =
        ["PUT /v1/keys/k 1", r#"POST /v1/keys {"set": {"l": "1"}, "delete": ["first"]}"#];
    let responses = requests.map(|request| setup.send(request));

    setup.commit();
    setup.fail();

    for response in responses {
        assert_eq!(response.await, StatusCode::INSUFFICIENT_STORAGE);
    }
    assert_eq!(["first", "k", "l"].map(|key| setup.node.get(key).is_some()), [true, false, false]);
}

#[tokio::test]
async fn while_the_store_has_a_fault_a_deletion_does_not_fail_with_other_changes() {
    let mut setup = Setup::new().await;
    setup.stall().await;
    *setup.store.fault.lock().expect("a lock") = Some("no room".to_owned());
    let [set, delete] = ["PUT /v1/keys/k 1", "DELETE /v1/keys/first"].map(|it| setup.send(it));
    assert_eq!(setup.hold("stored").await, StatusCode::OK);
    setup.commit();

    let parts = ["stored: Temporary", r#"k: Set("1")"#, "first: Delete"];
    assert_eq!(setup.next_group().await, parts);
    setup.fail();
    for part in parts {
        assert_eq!(setup.next_group().await, [part]);
        if part.contains("Set") {
            setup.fail();
        } else {
            setup.commit();
        }
    }

    assert_eq!([set.await, delete.await], [StatusCode::INSUFFICIENT_STORAGE, StatusCode::OK]);
}

#[tokio::test]
async fn the_store_learns_which_writes_the_node_has_refused() {
    let mut setup = Setup::new().await;
    setup.stall().await;
    let refused = setup.send("DELETE /v1/keys/absent?ttl=1h");
    let accepted = setup.send("PUT /v1/keys/k 1");

    setup.commit();
    setup.commit();

    assert_eq!([refused.await, accepted.await], [StatusCode::NOT_FOUND, StatusCode::OK]);
    assert_eq!(setup.accepted(), [false, true]);
}

#[tokio::test]
async fn only_changes_that_concern_the_store_wait_for_it() {
    let mut setup = Setup::new().await;
    setup.stall().await;

    assert_eq!(setup.send("PUT /v1/keys/lease?ttl=1h 1").await, StatusCode::OK);
    assert_eq!(setup.send("PUT /v1/keys/%00k 1").await, StatusCode::BAD_REQUEST);
    assert_eq!(setup.hold("stored").await, StatusCode::OK);
    assert_eq!(setup.send("PUT /v1/keys/stored 1").await, StatusCode::CONFLICT);
}

#[tokio::test]
async fn a_holder_overtakes_a_slow_batch_which_is_then_refused() {
    let mut setup = Setup::new().await;
    let batch = setup.send(r#"POST /v1/keys {"set": {"k": "1", "other": "1"}}"#);
    setup.next_group().await;

    assert_eq!(setup.hold("k").await, StatusCode::OK);
    let release = setup.send_with(Request::builder().header(HOLDER, "1"), "DELETE /v1/keys/k");
    assert_eq!(release.await, StatusCode::OK);
    setup.commit();

    assert_eq!(batch.await, StatusCode::CONFLICT);
    assert_eq!(setup.accepted(), [false, false]);
    assert_eq!([setup.node.get("k"), setup.node.get("other")], [None, None]);
}

#[tokio::test]
async fn a_value_that_is_set_after_a_hold_is_stored_after_the_holders_removal() {
    let mut setup = Setup::new().await;
    setup.stall().await;
    assert_eq!(setup.hold("stored").await, StatusCode::OK);
    let release = setup.send_with(Request::builder().header(HOLDER, "1"), "DELETE /v1/keys/stored");
    assert_eq!(release.await, StatusCode::OK);
    let set = setup.send("PUT /v1/keys/stored later");
    setup.commit();

    assert_eq!(setup.next_group().await, ["stored: Temporary", r#"stored: Set("later")"#]);
    setup.commit();
    assert_eq!(set.await, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_value_that_a_holder_has_replaced_is_repeated() {
    let mut setup = Setup::new().await;
    for _ in 0..3 {
        setup.fail();
    }
    setup.commit();

    assert_eq!(setup.hold("stored").await, StatusCode::OK);

    for _ in 0..4 {
        assert_eq!(setup.next_group().await, ["stored: Temporary"]);
    }
}

#[tokio::test]
async fn a_full_queue_refuses_further_changes() {
    let mut setup = Setup::new().await;
    setup.stall().await;
    for _ in 1..1_023 {
        drop(setup.send("PUT /v1/keys/k early"));
    }
    let last = setup.send("PUT /v1/keys/k last");

    assert_eq!(setup.send("PUT /v1/keys/k refused").await, StatusCode::SERVICE_UNAVAILABLE);

    setup.commit();
    setup.commit();
    assert_eq!(last.await, StatusCode::OK);
    assert_eq!(setup.node.get("k").as_deref(), Some("last"));
}

#[tokio::test]
async fn a_holders_value_without_an_intent_is_rejected() {
    let setup = Setup::new().await;

    let put = setup.send_with(Request::builder().header(HOLDER, "1"), "PUT /v1/keys/k?ttl=1h v");

    assert_eq!((put.await, setup.node.get("k")), (StatusCode::BAD_REQUEST, None));
}

#[tokio::test]
async fn the_store_learns_which_times_to_live_are_worth_storing() {
    let setup = Setup::new().await;
    setup.commit();

    for request in
        ["PUT /v1/keys/k?ttl=59s a", "PUT /v1/keys/k?ttl=1m b", "DELETE /v1/keys/k?ttl=9s"]
    {
        assert_eq!(setup.send(request).await, StatusCode::OK);
    }
    setup.hold("k").await;

    let changes = setup.store.changes.lock().expect("a lock");
    assert_eq!(*changes, ["k: None", r#"k: Some(("b", 60s))"#, r#"k: Some(("b", 9s))"#, "k: None"]);
}

#[tokio::test]
async fn after_a_restart_a_holder_yields_to_stored_values_but_not_to_a_hint() {
    let Setup { node, store, .. } = Setup::new().await;
    node.set_many([("stored", "initial"), ("restored", "initial")]).expect("they are set");
    let app = Admin::new(node.clone(), Some(store)).control_router(Access::default());

    for (key, expected) in [("stored", "held"), ("restored", "initial")] {
        let renewal = Request::put(format!("/v1/keys/{key}?ttl=1h")).header(HOLDER, "1");
        let renewal = renewal.header(INTENT, Intent::Renew as u64).body(Body::from("held"));
        app.clone().oneshot(renewal.expect("a request")).await.expect("it answers");

        assert_eq!(node.get(key).as_deref(), Some(expected));
    }
}
