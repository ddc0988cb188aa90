//! The problems that the network causes. They arise in virtual time, and are displayed in real time.

use std::future::pending;
use std::time::Duration;

use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, Limits, NodeStatus};
use chitchat_admin::{Access, router_with, serve};
use chitchat_test_support::text::incompressible;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{pause, resume, sleep};

use super::displays::{Displays, Expected, Server};

const HALF_MINUTE: Duration = Duration::from_secs(30);
/// Bytes per second, at which the [`large_state`] outlasts any test.
const SLOW_LINK: u64 = 2_000;

fn large_state() -> Vec<(String, String)> {
    let text = incompressible(900_000);
    let part = |start: usize| (start.to_string(), text[start..start + 60_000].to_owned());
    (0..text.len()).step_by(60_000).map(part).collect()
}

/// A network in virtual time, on which the node `own` is examined.
struct Scene {
    network: MemoryNetwork,
    nodes: Vec<ChitchatHandle>,
    server: Option<Server>,
    tasks: JoinSet<()>,
}

fn config(name: &str) -> ChitchatConfigBuilder {
    ChitchatConfig::builder("test", name).seeds(["10.0.0.1:7280"]).tokio_clock()
}

impl Scene {
    fn new() -> Scene {
        pause();
        Scene {
            network: MemoryNetwork::new(1),
            nodes: Vec::new(),
            server: None,
            tasks: JoinSet::new(),
        }
    }

    /// The first node is the seed.
    async fn add(&mut self, config: ChitchatConfigBuilder) -> ChitchatHandle {
        let config = config.listen([format!("10.0.0.{}:7280", self.nodes.len() + 1)]).build();
        let transport = self.network.transport();
        let node = chitchat::spawn(config.expect("a configuration"), transport).await;
        let node = node.expect("it starts");
        self.nodes.push(node.clone());
        node
    }

    async fn serve(&mut self, node: ChitchatHandle, access: Access) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        self.tasks.spawn(serve(listener, router_with(node, access), pending()));
        self.server = Some(Server { flag: format!("--url={url}"), url });
    }

    /// Adds the node to examine, and gives it time to join.
    async fn add_own(&mut self, config: ChitchatConfigBuilder) -> ChitchatHandle {
        let own = self.add(config).await;
        self.serve(own.clone(), Access::full()).await;
        sleep(HALF_MINUTE).await;
        own
    }

    fn slow_down(&self) {
        self.network.set_conditions(Conditions::default().with_rate(SLOW_LINK));
    }

    async fn show(self, displays: &mut Displays, expected: Expected<'_>) {
        sleep(HALF_MINUTE).await;
        resume();
        displays.agree(self.server.as_ref().expect("a node to examine"), expected).await;

        for node in &self.nodes {
            node.abort().await;
        }
    }
}

fn ready_with(problem: &str) -> Expected<'_> {
    Expected { is_ready: true, problem: Some(problem), causes: &[] }
}

fn not_ready_with(problem: &str) -> Expected<'_> {
    Expected { is_ready: false, ..ready_with(problem) }
}

pub(super) async fn check(displays: &mut Displays) {
    failed_starts(displays).await;
    departures(displays).await;
    a_duplicate(displays).await;
    large_states(displays).await;
}

async fn failed_starts(displays: &mut Displays) {
    let mut scene = Scene::new();
    scene.add_own(config("own").seeds(["10.0.0.9:7280"])).await;
    scene.show(displays, ready_with("alone")).await;

    let mut scene = Scene::new();
    let own = scene.add(config("own")).await;
    scene.serve(own, Access::full().ready_min_nodes(2)).await;
    scene.show(displays, not_ready_with("too_few_nodes")).await;

    // A generation is the time of a start, so a seed with a late one looks like one with such a clock.
    let mut scene = Scene::new();
    let year_2200 = 7_258_118_400_000;
    scene.add(config("seed").generation_id(year_2200).reject_future_generations(false)).await;
    scene.add_own(config("own")).await;
    scene.show(displays, not_ready_with("clock")).await;
}

async fn departures(displays: &mut Displays) {
    let mut scene = Scene::new();
    let leaver = scene.add(config("leaver")).await;
    let crashed = scene.add(config("crashed")).await;
    scene.add(config("other")).await;
    scene.add_own(config("own")).await;
    leaver.leave().await.expect("it leaves");
    crashed.abort().await;
    scene.network.refuse_at(crashed.local_addrs()[0]);
    let causes = &[("leaver", "left"), ("crashed", "port_closed")];
    scene.show(displays, Expected { is_ready: true, problem: None, causes }).await;

    let mut scene = Scene::new();
    scene.add(config("seed")).await;
    scene.add_own(config("own")).await;
    scene.network.set_conditions(Conditions::default().with_loss(1.0));
    scene
        .show(displays, Expected { causes: &[("seed", "silent")], ..ready_with("isolated") })
        .await;

    let mut scene = Scene::new();
    scene.add_own(config("own")).await.leave().await.expect("it leaves");
    scene.show(displays, not_ready_with("stopped")).await;
}

async fn a_duplicate(displays: &mut Displays) {
    let mut scene = Scene::new();
    scene.add(config("seed")).await;
    let twins = [scene.add(config("own")).await, scene.add(config("own")).await];
    sleep(HALF_MINUTE).await;

    let has_yielded = |node: &ChitchatHandle| {
        node.snapshot().self_state().is_some_and(|own| own.status() == NodeStatus::Duplicate)
    };
    scene.serve(twins.into_iter().find(has_yielded).expect("a loser"), Access::full()).await;
    let causes = &[("own", "duplicate")];
    scene.show(displays, Expected { causes, ..not_ready_with("duplicate") }).await;
}

async fn large_states(displays: &mut Displays) {
    let mut scene = Scene::new();
    let mut limits = Limits::default();
    limits.max_value_len = 1_000;
    scene.add(config("seed").initial_key_values([("large", "x".repeat(2_000))])).await;
    scene.add_own(config("own").limits(limits)).await;
    scene.show(displays, ready_with("limits")).await;

    let mut scene = Scene::new();
    scene.slow_down();
    scene.add(config("seed").initial_key_values(large_state())).await;
    scene.add_own(config("own")).await;
    scene.show(displays, not_ready_with("joining")).await;

    let mut scene = Scene::new();
    let seed = scene.add(config("seed")).await;
    scene.add_own(config("own")).await;
    scene.slow_down();
    seed.set_many(large_state()).expect("it fits");
    scene.show(displays, ready_with("stale")).await;
}
