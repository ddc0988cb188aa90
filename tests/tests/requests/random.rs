//! Random requests of every kind, while nodes crash, pause, drain, restart and renew certificates,
//! and the network is partitioned.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request};
use axum::routing::post;
use chitchat::http::{self, Client, Server};
use chitchat::testing::{Cluster, TestNode, for_each_seed};
use chitchat_test_support::size::quick_or_full;
use futures_util::{StreamExt as _, stream};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::service::{API, MIB, ROUND_TRIP, SECOND, builder, chunks, large, read, silence};

const NODES: usize = 4;
/// The nodes below this number only renew their certificates, so no call between them may fail.
const STABLE: usize = 2;
const STEPS: usize = 40;
const REQUESTS_PER_STEP: usize = 6;

/// How often each request has reached a handler.
type Runs = Arc<Mutex<BTreeMap<usize, usize>>>;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Small,
    Large,
    /// Small messages in both directions, for several seconds.
    Streaming,
    UnreadResponse,
    UnreadUpload,
    Watch,
    Cancelled(Duration),
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Succeeded,
    /// The caller has dropped it.
    Abandoned,
    NotRun(String),
    Failed(String),
    Truncated,
}

#[derive(Debug)]
struct Call {
    id: usize,
    from: usize,
    to: usize,
    kind: Kind,
}

struct App {
    client: Client,
    server: Mutex<Option<Server>>,
}

fn router(runs: &Runs) -> Router {
    let runs = Arc::clone(runs);
    let handle = async move |Path((id, action)): Path<(usize, String)>, body: Body| {
        *runs.lock().unwrap().entry(id).or_default() += 1;
        match &*action {
            "echo" => body,
            "watch" => silence(),
            "download" => large(9),
            _ => std::future::pending().await,
        }
    };
    Router::new().route("/{id}/{action}", post(handle))
}

fn random_kind(rng: &mut StdRng) -> Kind {
    let cancelled = Kind::Cancelled(ROUND_TRIP.mul_f64(rng.random_range(0.0..4.0)));
    let kinds = [
        (Kind::Small, 12),
        (Kind::Large, 1),
        (Kind::Streaming, 2),
        (Kind::UnreadResponse, 1),
        (Kind::UnreadUpload, 1),
        (Kind::Watch, 2),
        (cancelled, 6),
    ];
    kinds.choose_weighted(rng, |(_, weight)| *weight).unwrap().0
}

fn paced_messages() -> Body {
    let paced = stream::iter(0..20).then(|_| async {
        sleep(SECOND / 5).await;
        Ok::<_, std::convert::Infallible>("message")
    });
    Body::from_stream(paced)
}

async fn run(client: Client, call: Call) -> (Call, Outcome) {
    let (action, body, expected) = match call.kind {
        Kind::Small => ("echo", chunks(1, 100), Some(100)),
        Kind::Large => ("echo", large(2), Some(2 * MIB)),
        Kind::Streaming => ("echo", paced_messages(), Some(140)),
        Kind::Cancelled(_) => ("echo", large(12), Some(12 * MIB)),
        Kind::UnreadResponse => ("download", Body::empty(), None),
        Kind::UnreadUpload => ("hang", large(9), None),
        Kind::Watch => ("watch", Body::empty(), None),
    };
    let uri = http::uri(&format!("node-{}", call.to), &format!("/{}/{action}", call.id)).unwrap();

    let exchange = async {
        let response = match client.request(Request::post(uri).body(body).unwrap()).await {
            Ok(response) => response,
            Err(error) if error.may_have_run() => return Outcome::Failed(error.to_string()),
            Err(error) => return Outcome::NotRun(error.to_string()),
        };
        let Some(expected) = expected else { return std::future::pending().await };
        match read(response.into_body()).await {
            Ok(len) if len == expected => Outcome::Succeeded,
            Ok(_) => Outcome::Truncated,
            Err(error) => Outcome::Failed(error.to_string()),
        }
    };

    let outcome = match (call.kind, expected) {
        (Kind::Cancelled(after), _) => timeout(after, exchange).await.ok(),
        (_, None) => timeout(SECOND * 40, exchange).await.ok(),
        _ => Some(timeout(SECOND * 200, exchange).await.expect("no request hangs")),
    };
    (call, outcome.unwrap_or(Outcome::Abandoned))
}

/// Injects one fault into a node that is not stable, or ends one.
async fn disturb(cluster: &mut Cluster<App>, paused: &mut [bool], runs: &Runs, rng: &mut StdRng) {
    let node = rng.random_range(STABLE..NODES);
    if !cluster.is_running(node) {
        return cluster.restart(node).await;
    }
    if std::mem::take(&mut paused[node]) {
        return cluster.resume(node);
    }

    let server = cluster.app(node).server.lock().unwrap().take();
    let mut server =
        Some(server.unwrap_or_else(|| cluster.node(node).serve(API, router(runs)).unwrap()));
    let fault = rng.random_range(0..9_u8);
    if let Some(server) = server.take_if(|_| fault < 2) {
        tokio::spawn(server.drain(SECOND * rng.random_range(0..5)));
    }
    *cluster.app(node).server.lock().unwrap() = server;

    match fault {
        1 => _ = cluster.leave(node).await,
        2 => cluster.crash(node),
        3 => cluster.crash_process(node),
        4 => {
            cluster.pause(node);
            paused[node] = true;
        }
        5 => cluster.isolate(node),
        6.. => cluster.heal(),
        0 => {}
    }
}

#[test]
fn no_request_runs_twice_or_against_its_error_or_fails_because_of_another() {
    for_each_seed(quick_or_full(3, 100), async |seed| {
        let (mut rng, runs) = (StdRng::seed_from_u64(seed), Runs::default());
        let shared = Arc::clone(&runs);
        let application = move |node: &TestNode| App {
            client: node.handle().http_client(API),
            server: node.handle().serve(API, router(&shared)).ok().into(),
        };
        let mut cluster = builder(seed, NODES).start_with(application).await;
        cluster.until_converged().await;

        let (mut calls, mut paused) = (JoinSet::new(), [false; NODES]);
        for id in 0..STEPS * REQUESTS_PER_STEP {
            let from = *cluster.running().choose(&mut rng).unwrap();
            let to = rng.random_range(0..NODES);
            let call = Call { id, from, to, kind: random_kind(&mut rng) };
            calls.spawn(run(cluster.app(from).client.clone(), call));
            cluster.run_for(ROUND_TRIP.mul_f64(2_f64.powf(rng.random_range(-5.0..5.0)))).await;

            if id % REQUESTS_PER_STEP == 0 {
                cluster.__renew_streams(from);
                Box::pin(disturb(&mut cluster, &mut paused, &runs, &mut rng)).await;
            }
        }

        // A request whose error was wrong could still be waiting in a partition.
        cluster.heal();
        (0..NODES).filter(|node| paused[*node]).for_each(|node| cluster.resume(node));
        let calls = calls.join_all().await;
        cluster.run_for(SECOND * 5).await;

        for node in 0..STABLE {
            // Callers that have crashed are only detected by their silence.
            let server = cluster.app(node).server.lock().unwrap().take().unwrap();
            assert!(server.drain(SECOND * 70).await, "a request has outlived its caller");
        }

        let runs = runs.lock().unwrap();
        assert!(calls.iter().any(|(_, outcome)| *outcome == Outcome::Succeeded));
        for (call, outcome) in &calls {
            let runs = runs.get(&call.id).copied().unwrap_or(0);
            assert_eq!(violation(call, outcome, runs), None, "{call:?}: {outcome:?}");
        }
    });
}

fn violation(call: &Call, outcome: &Outcome, runs: usize) -> Option<&'static str> {
    let is_undisturbed = call.from < STABLE && call.to < STABLE;
    match outcome {
        _ if runs > 1 => Some("it ran twice"),
        Outcome::Succeeded if runs == 0 => Some("it succeeded without running"),
        Outcome::NotRun(_) if runs > 0 => Some("it ran, although its error says otherwise"),
        Outcome::NotRun(_) | Outcome::Failed(_) if is_undisturbed => {
            Some("it failed without cause")
        }
        Outcome::Truncated => Some("a part looked complete"),
        _ => None,
    }
}

#[test]
fn the_checker_finds_each_violation() {
    let call = |from| Call { id: 0, from, to: 0, kind: Kind::Small };
    let cases = [
        (STABLE, Outcome::Abandoned, 2),
        (STABLE, Outcome::Succeeded, 0),
        (STABLE, Outcome::NotRun(String::new()), 1),
        (STABLE, Outcome::Truncated, 1),
        (1, Outcome::Failed(String::new()), 1),
    ];
    for (from, outcome, runs) in cases {
        assert!(violation(&call(from), &outcome, runs).is_some(), "{outcome:?}");
    }
}
