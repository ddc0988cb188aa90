//! The threads that nodes start. Each check runs in a process of its own.

use std::fs;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle, CloseReason};
use chitchat_test_support::wait::block_until;
use tokio::runtime::{Builder, Runtime};

use crate::common::run_in_a_process;

/// Selects the checks, so that `--ignored` does not run them alongside other tests.
const IS_ALONE: &str = "CHITCHAT_TEST_IS_ALONE";

fn passes_alone(test: &str, variables: &[(&str, &str)]) {
    let variables = [variables, &[(IS_ALONE, "1"), ("RUST_TEST_THREADS", "1")]].concat();
    let output = run_in_a_process(module_path!(), test, &variables);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

fn runtime(workers: usize) -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).thread_name("worker").thread_stack_size(2 << 20);
    builder.enable_all().build().unwrap()
}

/// Starts a node, and waits until its task has run.
fn start(runtime: &Runtime) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", "node").listen(["10.0.0.1:7280"]).build().unwrap();
    runtime.block_on(async {
        let node = chitchat::spawn(config, MemoryNetwork::new(1).transport()).await.unwrap();
        node.joined().await.unwrap();
        node
    })
}

fn count_entries(directory: &str) -> usize {
    fs::read_dir(directory).unwrap().count()
}

fn threads() -> usize {
    count_entries("/proc/self/task")
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[test]
fn all_nodes_share_one_thread_which_keeps_nothing_alive() {
    passes_alone("count_threads", &[]);
}

#[test]
#[ignore = "runs in a process of its own"]
fn count_threads() {
    if std::env::var_os(IS_ALONE).is_none() {
        return;
    }
    let initial = threads();

    let current_thread = Builder::new_current_thread().enable_all().build().unwrap();
    let _node = start(&current_thread);
    assert_eq!(threads(), initial, "a runtime with one thread needs no other");

    let descriptors = count_entries("/proc/self/fd");
    let runtimes = [runtime(2), runtime(2)];
    let nodes: Vec<_> = runtimes.iter().cycle().take(200).map(start).collect();
    assert_eq!(threads(), initial + 4 + 1);

    let (stopped, running) = nodes.split_at(100);
    for node in stopped {
        current_thread.block_on(node.shutdown()).unwrap();
    }
    drop(runtimes);
    assert!(running.iter().all(|node| node.close_reason() == Some(CloseReason::RuntimeStopped)));
    block_until("the workers exit", || threads() == initial + 1);
    block_until("the runtimes are freed", || count_entries("/proc/self/fd") == descriptors);
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[test]
fn a_node_runs_in_a_process_that_cannot_start_threads() {
    passes_alone("run_without_threads", &[("RUST_MIN_STACK", &(usize::MAX / 2).to_string())]);
}

#[test]
#[ignore = "runs in a process of its own"]
fn run_without_threads() {
    if std::env::var_os(IS_ALONE).is_none() {
        return;
    }
    assert!(std::thread::Builder::new().spawn(|| ()).is_err());

    let runtime = runtime(2);
    let node = start(&runtime);
    node.set("key", "value").unwrap();
    runtime.block_on(node.shutdown()).unwrap();
}
