//! Helpers for all tests.
#![allow(dead_code, reason = "each test file uses its part")]

use std::env;
use std::process::{Command, Output};
use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, ClusterStateSnapshot};
use chitchat_test_support::process::output;
use chitchat_test_support::wait::holds_within;

/// Only for tests that hang. Says nothing about how long anything takes.
const GUARD: Duration = Duration::from_mins(2);

/// Waits for a future that must complete.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(GUARD, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited too long until {what}"),
    }
}

/// Waits until the node's snapshot satisfies a condition.
pub(crate) async fn until(
    node: &ChitchatHandle,
    what: &str,
    condition: impl Fn(&ClusterStateSnapshot) -> bool,
) {
    if !holds_within(GUARD, async || condition(&node.snapshot())).await {
        let state = serde_json::to_string_pretty(&*node.snapshot()).unwrap();
        panic!("{} waited too long until {what}; its state:\n{state}", node.id());
    }
}

/// A node in virtual time and in memory.
pub(crate) fn virtual_node(name: &str) -> ChitchatConfigBuilder {
    ChitchatConfig::builder("test", name)
        .listen(["0.0.0.0:7280"])
        .tokio_clock()
        .random_seed(name.bytes().map(u64::from).sum())
}

/// Starts a node at a fixed address, so that it can be a seed.
pub(crate) async fn spawn_at(
    network: &MemoryNetwork,
    ip: &str,
    builder: ChitchatConfigBuilder,
) -> ChitchatHandle {
    let config = builder.listen([format!("{ip}:7280")]).build().unwrap();
    chitchat::spawn(config, network.transport()).await.unwrap()
}

pub(crate) fn value(snapshot: &ClusterStateSnapshot, node: &str, key: &str) -> Option<String> {
    snapshot.node(node)?.get(key).map(str::to_owned)
}

pub(crate) fn live(snapshot: &ClusterStateSnapshot) -> usize {
    snapshot.live_nodes().count()
}

/// Runs one ignored test in its own process. `module` is the `module_path!()` of that test.
pub(crate) fn run_in_a_process(module: &str, test: &str, variables: &[(&str, &str)]) -> Output {
    let (_program, module) = module.split_once("::").expect("a test is in a module");
    let mut command = Command::new(env::current_exe().expect("this program"));
    command
        .args(["--exact", &format!("{module}::{test}"), "--ignored"])
        .env_remove("CHITCHAT_TEST_SEED")
        .env_remove("CHITCHAT_TEST_SEEDS")
        .envs(variables.iter().copied());
    let output = output(&mut command).expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("running 1 test"), "there is no test {module}::{test}: {text}");
    output
}

/// Knuth's linear congruential generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % end
    }
}

/// A text that hardly compresses.
pub(crate) fn noise(seed: u64, len: usize) -> String {
    let mut random = Random(seed);
    (0..len).map(|_| char::from(b'!' + random.below(94) as u8)).collect()
}
