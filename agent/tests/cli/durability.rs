//! The order of the system calls that let the state directory survive a power failure.
//!
//! Killing an agent cannot reveal a missing sync, because the kernel still has the data. A file must
//! be synced before it gets its name, and the directory before anything relies on that name.

#![allow(clippy::print_stdout, reason = "it says what is skipped")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::process::output;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::agent::{Agent, command};
use crate::config::Folder;
use crate::handlers::send;
use crate::process::Running;
use crate::state::start;

use Call::{
    RemoveJournal, RemoveKey, RenameJournal, RenameKey, RenameOwner, SyncDirectory, SyncFile,
};

/// A successful system call on the state directory.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    SyncFile,
    SyncDirectory,
    RenameJournal,
    RenameKey,
    RenameOwner,
    RemoveJournal,
    RemoveKey,
}

impl Call {
    /// Parses a line of strace's output.
    fn parse(line: &str) -> Option<Call> {
        let (name, arguments) = line.split_once('(')?;
        let patterns = [
            ("sync", "/.chitchat-staged-", SyncFile),
            ("sync", "", SyncDirectory),
            ("rename", ".journal", RenameJournal),
            ("rename", "/key-", RenameKey),
            ("rename", "/owner.json", RenameOwner),
            ("unlink", ".journal", RemoveJournal),
            ("unlink", "/key-", RemoveKey),
        ];
        patterns.into_iter().find_map(|(action, file, call)| {
            (name.contains(action) && arguments.contains(file)).then_some(call)
        })
    }
}

/// Reports the test as skipped if strace is unavailable.
fn has_strace() -> bool {
    let probe = output(Command::new("strace").args(["-o/dev/null", "true"]));
    let works = probe.is_ok_and(|probe| probe.status.success());
    if !works {
        println!("skipped: strace is missing or not allowed");
    }
    works
}

/// An agent that runs under strace.
struct Traced {
    agent: Agent,
    trace: NamedTempFile,
}

impl Traced {
    /// Starts an agent, or reports the test as skipped if strace is unavailable.
    fn start(node: &str, state: &Path, args: &[&str]) -> Option<Traced> {
        if !has_strace() {
            return None;
        }

        let trace = NamedTempFile::new().expect("a file");
        let mut strace = Command::new("strace");
        strace.args(["-Dfyz", "--seccomp-bpf", "-etrace=/^(fsync|fdatasync|rename|unlink)"]);
        strace.arg("-o").arg(trace.path());

        let folder = crate::short_folder();
        let agent = command(folder.path(), node);
        strace.arg(agent.get_program()).args(agent.get_args()).args(args);
        strace.args(["--transport=udp", "--state-dir"]).arg(state);
        Some(Traced { agent: Agent::start_command(&mut strace, folder), trace })
    }

    /// Returns all calls so far. strace logs each one before it lets the agent continue.
    fn calls(&self) -> Vec<Call> {
        fs::read_to_string(&self.trace).expect("a trace").lines().filter_map(Call::parse).collect()
    }

    /// Runs a command, and returns the calls that the agent has made by the time it exits.
    fn calls_of(&self, args: &[&str]) -> Vec<Call> {
        let earlier = self.calls().len();
        self.agent.run(args).success();
        self.calls().split_off(earlier)
    }
}

#[test]
fn a_change_is_synced_before_its_command_returns() {
    let state = crate::short_folder();
    let Some(traced) = Traced::start("a", state.path(), &[]) else { return };

    assert_eq!(traced.calls_of(&["set", "zone", "a"]), [SyncFile, RenameKey, SyncDirectory]);
    assert_eq!(traced.calls_of(&["delete", "zone"]), [RemoveKey, SyncDirectory]);
}

#[test]
fn the_keys_of_a_batch_change_only_while_its_journal_is_on_disk() {
    let state = crate::short_folder();
    let Some(traced) = Traced::start("a", state.path(), &[]) else { return };

    let steps: [&[Call]; 4] = [
        &[SyncFile, SyncFile, SyncFile],
        &[RenameJournal, SyncDirectory],
        &[RenameKey, RenameKey, SyncDirectory],
        &[RemoveJournal, SyncDirectory],
    ];
    assert_eq!(traced.calls_of(&["set", "zone=a", "tier=b"]), steps.concat());
}

#[test]
fn only_values_that_are_not_stored_yet_are_written() {
    let state = crate::short_folder();
    start(state.path(), &[]).run(&["set", "zone=a", "tier=b"]).success();
    let Some(traced) = Traced::start("a", state.path(), &[]) else { return };
    let one_write = [SyncFile, RenameKey, SyncDirectory];

    assert_eq!(traced.calls_of(&["set", "zone=a", "tier=b"]), [SyncDirectory]);
    assert_eq!(traced.calls_of(&["set", "zone=a", "tier=c"]), one_write);
    assert_eq!(traced.calls_of(&["set", "tier", "c"]), [SyncDirectory]);

    traced.agent.run(&["set", "tier", "c", "--ttl=1h"]).success();
    assert_eq!(traced.calls_of(&["set", "tier", "c"]), one_write);
}

#[test]
fn a_reload_removes_stored_keys_only_while_its_journal_is_on_disk() {
    let config = Folder::with("");
    let state = crate::short_folder();
    let flag = format!("--config={}", config.file().display());
    let Some(mut traced) = Traced::start("a", state.path(), &[&flag]) else { return };
    traced.agent.run(&["set", "zone=a", "tier=a"]).success();
    let earlier = traced.calls().len();

    fs::write(config.file(), "keys = { zone = 'b', tier = 'b' }").expect("written");
    traced.agent.process.signal("HUP");
    traced.agent.process.log_line("configuration reloaded");

    let steps: [&[Call]; 3] = [
        &[SyncFile, RenameJournal, SyncDirectory],
        &[RemoveKey, RemoveKey, SyncDirectory],
        &[RemoveJournal, SyncDirectory],
    ];
    assert_eq!(traced.calls()[earlier..], steps.concat());
}

#[test]
fn the_keys_of_another_node_are_set_aside_on_disk_before_the_owner_changes() {
    let state = crate::short_folder();
    start(state.path(), &[]).run(&["set", "zone", "a"]).success();

    let Some(traced) = Traced::start("b", state.path(), &[]) else { return };

    let steps = [[RenameKey, SyncDirectory, SyncDirectory], [SyncFile, RenameOwner, SyncDirectory]];
    assert_eq!(traced.calls(), steps.concat());
}

#[test]
fn a_key_that_the_configuration_replaces_is_removed_on_disk_at_startup() {
    let state = crate::short_folder();
    start(state.path(), &[]).run(&["set", "zone", "a"]).success();

    let Some(traced) = Traced::start("a", state.path(), &["--key", "zone=b"]) else { return };

    assert_eq!(traced.calls(), [RemoveKey, SyncDirectory]);
    assert_eq!(traced.agent.keys_of("a"), json!({"zone": "b"}));
}

#[test]
fn a_new_state_directory_is_private() {
    let parent = crate::short_folder();
    let state = parent.path().join("state");

    let _agent = start(&state, &[]);

    assert_eq!(state.metadata().expect("a directory").permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_remembered_broadcast_is_synced_before_its_command_starts() {
    if !has_strace() {
        return;
    }
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    send(&agent, "reboot");

    let mut strace = Command::new("strace");
    strace.args(["-Dfz", "--seccomp-bpf", "-otrace", "-etrace=fsync,fdatasync,/^rename,execve"]);
    strace.args([env!("CARGO_BIN_EXE_chitchat"), "watch", "--topic=t", "--remember=handled"]);
    strace.arg("--socket").arg(agent.socket()).args(["--exec", "cat"]);
    Running::start(strace.current_dir(&folder)).line();

    let trace = fs::read_to_string(folder.path().join("trace")).expect("a trace");
    // The file and its name are synced first, and then the broadcast's line.
    let expected = ["fsync", "rename", "fsync", "fdatasync", "execve"];
    let name_of = |line: &str| expected.into_iter().find(|name| line.contains(&format!(" {name}")));
    let calls: Vec<_> = trace.lines().filter_map(name_of).collect();
    assert!(calls.ends_with(&expected), "{trace}");
}
