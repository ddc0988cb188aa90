//! Members with a valid certificate that lie about others. They speak the real protocol over the
//! real transport.

use std::net::SocketAddr;

use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::{ChitchatHandle, Event, Limits, NodeStatus};
use chitchat_protocol::message::SelfReport;
use chitchat_protocol::{DeltaOp, Incarnation, Lease, LogDelta};
use chitchat_tests::net::{MaliciousMember, Wire};
use tokio::time::timeout;

use super::harness::{
    CLUSTER, GUARD, Harness, INTERVAL, config, identity, material, revocation_list, start, until,
};

type LiarOver<W> = MaliciousMember<<W as Wire>::Transport>;

async fn liar<W: Wire>(wire: &W, ca: &ClusterCa, name: &str) -> LiarOver<W> {
    MaliciousMember::open(wire.transport(identity(ca, name)), CLUSTER, name).await
}

/// Starts bob at an address that nobody can guess. So others know him only through mallory.
async fn hidden_bob<W: Wire>(wire: &W, ca: &ClusterCa) -> ChitchatHandle {
    let config = config("bob").advertise(["127.0.0.1:9"]).build().unwrap();
    chitchat::spawn(config, wire.transport(identity(ca, "bob"))).await.unwrap()
}

/// Bob's log, as he has signed it.
async fn log_of_bob<W: Wire>(
    mallory: &mut LiarOver<W>,
    from: &ChitchatHandle,
) -> LogDelta<'static> {
    let asks = async {
        loop {
            let logs = mallory.request_logs(from).await;
            if let Some(log) = logs.into_iter().find(|it| it.node_id == "bob") {
                return log;
            }
        }
    };
    timeout(GUARD, asks).await.expect("his log does not arrive")
}

/// Sends these logs to a node until a condition holds.
async fn send_until<W: Wire>(
    mallory: &mut LiarOver<W>,
    node: &ChitchatHandle,
    logs: &[LogDelta<'static>],
    what: &str,
    happens: impl Fn() -> bool,
) {
    let tells = async {
        while !happens() {
            mallory.send_logs(node, logs.to_vec());
            // The node handles messages in order.
            mallory.request_logs(node).await;
        }
    };
    timeout(GUARD, tells).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
}

fn price(node: &ChitchatHandle) -> Option<String> {
    node.snapshot().node("bob")?.get("price").map(str::to_owned)
}

/// Alice hears of bob through mallory only, first as a new node and then with an older copy.
pub(crate) async fn no_reader_sees_a_key_of_another_changed_hidden_ended_or_deleted<W: Wire>(
    wire: W,
) {
    type Lie = fn(&mut LogDelta<'static>);
    fn at_price(log: &mut LogDelta<'static>, op: DeltaOp<'static>) {
        log.entries.iter_mut().find(|it| it.key == "price").expect("it is there").op = op;
    }
    let lies: [(&str, Lie); 5] = [
        ("a hidden key", |it| it.entries.retain(|entry| entry.key != "price")),
        ("a deleted key", |it| at_price(it, DeltaOp::Delete)),
        ("another value", |it| at_price(it, DeltaOp::Set { value: "1".into(), lease: None })),
        ("a time to live", |it| {
            let lease = Some(Lease { ttl_ms: 1_000, left_ms: 1 });
            at_price(it, DeltaOp::Set { value: it.head.version.to_string().into(), lease });
        }),
        ("another key", |it| it.entries.last_mut().expect("a key").key = "lie".into()),
    ];
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = start(&wire, "alice", identity(&ca, "alice"), &[]).await;
    let bob = hidden_bob(&wire, &ca).await;
    let mut mallory = liar(&wire, &ca, "mallory").await;
    let (_, mut events) = alice.events();
    let mut known = None;
    for (number, (what, lie)) in lies.into_iter().enumerate() {
        let value = format!("{}", 100 + number);
        bob.set("price", &value).unwrap();
        let log = log_of_bob::<W>(&mut mallory, &bob).await;
        let mut false_log = log.clone();
        lie(&mut false_log);
        let judged = || {
            let counters = alice.stats().protocol;
            counters.deltas_mismatched + counters.deltas_applied
        };
        let before = judged();
        mallory.request_logs(&alice).await;
        send_until::<W>(&mut mallory, &alice, &[false_log], what, || judged() > before).await;
        assert_eq!(price(&alice), known, "{what}");
        known = Some(value);
        // The true head proves nothing about a later incarnation.
        let later = Incarnation { boot: 1, generation_id: log.incarnation.generation_id + 1 };
        let logs = [log.clone(), LogDelta { incarnation: later, ..log }];
        send_until::<W>(&mut mallory, &alice, &logs, "the truth", || price(&alice) == known).await;
    }
    // No reader has seen anything else in between.
    let mut seen = Vec::new();
    while seen.last() != known.as_ref() {
        match timeout(GUARD, events.next()).await.expect("an event").unwrap().unwrap() {
            Event::Joined { state } if *state.id().node_id == *"bob" => {
                seen.extend(state.get("price").map(str::to_owned));
            }
            Event::KeySet { key, value, .. } if *key == *"price" => seen.push(value.to_string()),
            event @ (Event::KeySet { .. } | Event::KeyDeleted { .. } | Event::Removed { .. }) => {
                panic!("{event:?}")
            }
            _ => {}
        }
    }
    assert_eq!(seen, ["100", "101", "102", "103", "104"]);
}

pub(crate) async fn nobody_can_claim_that_another_has_left_or_restarted<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let mut mallory = liar(&harness.wire, &harness.ca, "mallory").await;
    let of_bob = log_of_bob::<W>(&mut mallory, &harness.alice).await;
    let (own, version) = (of_bob.incarnation, of_bob.head.version);
    let in_ten_days = own.generation_id + 10 * 24 * 3_600 * 1_000;
    let (_, mut events) = harness.alice.events();
    let lies = [
        ("has left, under his credential", own, version),
        ("has left", own, version + 10),
        ("has restarted", Incarnation { generation_id: own.generation_id + 1, boot: 1 }, 0),
        ("is from the future", Incarnation { generation_id: in_ten_days, boot: 1 }, 0),
        ("has the last generation", Incarnation { generation_id: (1 << 62) - 1, boot: 1 }, 0),
    ];
    for (number, (what, incarnation, from)) in lies.into_iter().enumerate() {
        // After its first lie, a member is ignored. So each lie needs another one.
        let mut mallory = liar(&harness.wire, &harness.ca, &format!("mallory-{number}")).await;
        let left = chitchat_simulation::Puppet::delta(
            "bob",
            incarnation,
            of_bob.heartbeat + 1,
            from,
            &[("\0status", "left")],
        );
        let mut left = mallory.puppet.signed(left);
        if number == 0 {
            left.credential = of_bob.credential.clone();
            left.head.credential_version = of_bob.head.credential_version;
        }
        let judged = || {
            let counters = harness.alice.stats().protocol;
            counters.forgeries + counters.deltas_unsigned + counters.deltas_applied
        };
        let before = judged();
        mallory.request_logs(&harness.alice).await;
        send_until::<W>(&mut mallory, &harness.alice, &[left], what, || judged() > before).await;
        // Make the same claim to bob himself.
        let age = Some(INTERVAL);
        let report = SelfReport { incarnation, heartbeat: 1, age, version: from + 1, proof: None };
        mallory.puppet.about_you = Some(report);
        let bob = &harness.bob;
        let generation = bob.id().generation_id;
        let before = bob.stats().protocol.rejected_reports;
        let judged = || {
            bob.stats().protocol.rejected_reports > before || bob.id().generation_id != generation
        };
        send_until::<W>(&mut mallory, bob, &[], what, judged).await;
    }
    harness.still_gossips().await;
    // Bob has neither taken another incarnation nor announced his keys again.
    let log = log_of_bob::<W>(&mut mallory, &harness.bob).await;
    assert_eq!(log.incarnation, own);
    harness.alice.set("done", "1").unwrap();
    loop {
        match timeout(GUARD, events.next()).await.expect("an event").unwrap().unwrap() {
            Event::KeySet { key, .. } if *key == *"done" => break,
            Event::KeySet { .. } => {}
            event => panic!("{event:?}"),
        }
    }
}

pub(crate) async fn invented_nodes_are_not_listed_and_keep_no_new_node_out<W: Wire>(wire: W) {
    const INVENTED: u64 = 1_000;
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let mut limits = Limits::default();
    limits.max_nodes = 16;
    let config = config("alice").limits(limits).build().unwrap();
    let alice = chitchat::spawn(config, wire.transport(identity(&ca, "alice"))).await.unwrap();
    let mut mallory = liar(&wire, &ca, "mallory").await;
    let invent = |mallory: &LiarOver<W>, number: u64| {
        let puppet = &mallory.puppet;
        let name = format!("invented-{number}");
        let keys = [("\0wire", "2-2"), ("key", "value")];
        let mut log =
            chitchat_simulation::Puppet::delta(&name, puppet.incarnation, number, 0, &keys);
        // Some without a signature, which proves nothing about mallory.
        if number >= INVENTED / 2 {
            log = puppet.signed(log);
        }
        log
    };
    let invented: Vec<_> = (0..INVENTED).map(|number| invent(&mallory, number)).collect();
    let judged = || {
        let counters = alice.stats().protocol;
        counters.forgeries + counters.deltas_unsigned + counters.deltas_distrusted
    };
    mallory.request_logs(&alice).await;
    for logs in invented.chunks(25) {
        let enough = judged() + 25;
        send_until::<W>(&mut mallory, &alice, logs, "they are judged", || judged() >= enough).await;
    }
    let seeds: Vec<SocketAddr> = alice.local_addrs().to_vec();
    let mut newcomers = Vec::new();
    for name in ["bob", "carol", "dave"] {
        newcomers.push(start(&wire, name, identity(&ca, name), &seeds).await);
    }
    for node in newcomers.iter().chain([&alice]) {
        until("all see all", || node.snapshot().live_nodes().count() == 4).await;
        assert_eq!(node.snapshot().nodes().count(), 4);
    }
}

/// Alice knows bob through mallory only.
pub(crate) async fn a_revoked_liar_is_removed_with_its_keys_and_what_others_signed_stays<
    W: Wire,
>(
    wire: W,
) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let credentials = TlsConfig::builder().der(material(&ca, "alice", &[])).build().unwrap();
    let alice = start(&wire, "alice", credentials.clone(), &[]).await;
    let bob = hidden_bob(&wire, &ca).await;
    bob.set("price", "100").unwrap();
    let of_mallory = ca.issue("mallory").unwrap();
    let transport = wire.transport(of_mallory.tls_config().unwrap());
    let mut mallory: LiarOver<W> = MaliciousMember::open(transport, CLUSTER, "mallory").await;
    let addr = mallory.puppet.addr.to_string();
    let own = mallory.puppet.own_log(&[("\0addrs", &*addr), ("rumour", "bob is bankrupt")]);
    let logs = [own, log_of_bob::<W>(&mut mallory, &bob).await];
    mallory.request_logs(&alice).await;
    let rumour = || {
        let snapshot = alice.snapshot();
        snapshot.node("mallory").is_some_and(|it| it.get("rumour").is_some())
    };
    let is_told = || rumour() && price(&alice).is_some();
    send_until::<W>(&mut mallory, &alice, &logs, "alice reads both", is_told).await;
    let revoked = revocation_list(&ca, &[&of_mallory], 1);
    credentials.update(material(&ca, "alice", &[]).with_crls(vec![revoked])).unwrap();
    until("mallory is gone", || alice.snapshot().node("mallory").is_none()).await;
    assert_eq!(price(&alice).as_deref(), Some("100"));
    assert_ne!(bob.snapshot().self_state().unwrap().status(), NodeStatus::Left);
}
