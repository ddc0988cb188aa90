//! Injects a fault at each file operation of a start, a write, a deletion and a checkpoint.
//!
//! The quick run only tries a sample of the operations.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{ChildStderr, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use chitchat_test_support::cores::reserve_cpu;
use chitchat_test_support::process::Process;
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{block_until, finishes};
use serde_json::{Value, json};

use crate::agent::command;
use crate::storage::faulty_disk::FaultyDisk;
use crate::storage::kills::send;
use crate::storage::state::has_empty_log;
use crate::storage::stored::{CONFIGURED, copy_of, keys_of_sample};

/// Runs that reach the checkpoint mostly wait for it.
const CONCURRENT_RUNS: usize = 8;

/// Returns once the agent serves its socket, or has exited.
pub(crate) fn start(command: &mut Command) -> (Process, ChildStderr) {
    let (process, out, log) = Process::start(command);
    finishes("the start", || BufReader::new(out).lines().next());
    (process, log)
}

/// `None` if the agent does not run.
fn keys(socket: &Path) -> Option<Value> {
    let (mut stream, mut response) = (UnixStream::connect(socket).ok()?, String::new());
    stream.write_all(b"GET /v1/nodes/a?wait=false HTTP/1.0\r\n\r\n").ok()?;
    stream.read_to_string(&mut response).ok()?;
    let mut node: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    Some(node["keys"].take())
}

/// The first checkpoint also rewrites the sample's database, and then sets its `application_id`.
fn is_tidy(state: &Path) -> bool {
    let is_erased = fs::read(state.join("state.db")).is_ok_and(|it| it.get(71) == Some(&1));
    is_erased && has_empty_log(state)
}

/// Returns whether there were more than `at` operations.
fn survives(disk: &FaultyDisk, kind: &str, at: usize) -> bool {
    let (state, folder) = (copy_of("0.3.0/state"), crate::short_folder());
    let (state, socket) = (state.path(), folder.path().join("admin.sock"));
    let (mut faulty, fault) = disk.agent(folder.path(), state, kind, at);
    let (mut agent, _log) = start(&mut faulty);

    let initial = keys(&socket);
    let large = json!("x".repeat(5_000));
    let is_set = send(&socket, &json!({"set": {"large": large}}));
    let is_deleted = send(&socket, &json!({"delete": ["drain"]}));
    let is_at_checkpoint = fault.first_failure().is_none();
    block_until("a fault or a checkpoint", || fault.first_failure().is_some() || is_tidy(state));
    let failure = fault.first_failure();
    let case = format!("{kind} at {at}: {failure:?}");
    assert!(initial.as_ref().is_none_or(|keys| *keys == keys_of_sample()), "{case}: {initial:?}");

    drop(fault);
    let mut expected = keys_of_sample();
    let is_running = kind != "kill" && initial.is_some();
    if is_running {
        block_until(&format!("a checkpoint after {case}"), || !is_at_checkpoint || is_tidy(state));
        assert!(send(&socket, &json!({"set": {"later": "1"}})), "{case}");
        expected["later"] = json!("1");
    }
    agent.kill();

    let _agent = start(command(folder.path(), "a").args(CONFIGURED).arg("--state-dir").arg(state));
    let restored = keys(&socket).unwrap_or_else(|| panic!("{case}: no restart"));
    // Only a kill may leave a change that was not confirmed.
    if is_set || (kind == "kill" && restored["large"].is_string()) {
        expected["large"] = large;
    }
    if is_deleted || (kind == "kill" && restored["drain"].is_null()) {
        expected.as_object_mut().expect("keys").remove("drain");
    }
    assert_eq!(restored, expected, "{case}");

    let names = fs::read_dir(state).expect("a directory").flatten().map(|it| it.file_name());
    let aside = Vec::from_iter(names.filter(|name| name.to_string_lossy().contains("aside")));
    assert!(aside.is_empty(), "{case}: {aside:?}");
    failure.is_some()
}

#[allow(clippy::print_stdout, reason = "it says how much was tried")]
fn sweep(kind: &str, quick_step: usize) {
    let Some(disk) = FaultyDisk::new() else { return };
    let _cpu = reserve_cpu(quick_or_full(10, 100));
    let (next, step) = (AtomicUsize::new(0), quick_or_full(quick_step, 1));
    let failures = AtomicUsize::new(0);

    thread::scope(|scope| {
        for _ in 0..quick_or_full(1, CONCURRENT_RUNS) {
            scope.spawn(|| {
                while survives(&disk, kind, next.fetch_add(step, Ordering::Relaxed)) {
                    failures.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });

    let failures = failures.into_inner();
    println!("{kind}: {failures} operations");
    assert!(failures * step >= 30, "too few operations were intercepted");
}

#[test]
fn a_full_disk_loses_nothing_confirmed() {
    sweep("full", 17);
}

#[test]
fn lasting_io_errors_lose_nothing_confirmed() {
    sweep("eio", 59);
}

/// The log then has the complete commit, and nothing can be written over it.
#[test]
fn a_change_whose_sync_has_failed_does_not_return_with_the_disk() {
    let Some(disk) = FaultyDisk::new() else { return };

    for at in 0..5 {
        assert!(survives(&disk, "eio-from-sync", at));
    }
}

#[test]
fn a_single_io_error_loses_nothing_confirmed() {
    sweep("eio-once", 47);
}

#[test]
fn a_kill_loses_nothing_confirmed() {
    sweep("kill", 19);
}
