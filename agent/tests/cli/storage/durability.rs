//! The order of the system calls that let the state directory survive a power failure.
//!
//! Killing an agent cannot reveal a missing sync, because the kernel still has the data. A file must
//! be synced before it gets its name, and the directory before anything relies on that name.

#![allow(clippy::print_stdout, reason = "it says what is skipped")]

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};

use crate::agent::Agent;
use crate::process::{Running, chitchat};
use crate::settings::config::Folder;
use crate::storage::faults::start_through;
use crate::storage::state::{has_empty_log, start};
use crate::storage::stored::{CONFIGURED, copy_of};
use crate::watching::handlers::send;

/// Reports the test as skipped if strace is unavailable.
pub(crate) fn has_strace() -> bool {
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
    fn start(state: &Path, strace_args: &[&str], args: &[&str]) -> Option<Traced> {
        if !has_strace() {
            return None;
        }

        let trace = NamedTempFile::new().expect("a file");
        let mut strace = Command::new("strace");
        strace.args(["-Dfy", "--seccomp-bpf", "-etrace=/^(fsync|fdatasync|rename|unlink)"]);
        strace.arg("-o").arg(trace.path()).args(strace_args);
        Some(Traced { agent: start_through(&mut strace, state, args), trace })
    }

    /// Returns all calls so far, such as `sync state.db`, with the last name in their arguments.
    /// strace logs each one before it lets the agent continue.
    fn calls(&self) -> Vec<String> {
        let parse = |line: &str| {
            let (name, arguments) = line.split_once('(')?;
            let file = arguments.rsplit_once('/')?.1.split(['"', '>']).next()?;
            let verb = match name {
                _ if name.contains("sync") => "sync",
                _ if name.contains("unlink") => "delete",
                _ => "rename to",
            };
            Some(format!("{verb} {file}"))
        };
        fs::read_to_string(&self.trace).expect("a trace").lines().filter_map(parse).collect()
    }

    /// Runs a command, and returns the calls that the agent has made by the time it exits.
    fn calls_of(&self, args: &[&str]) -> Vec<String> {
        let earlier = self.calls().len();
        self.agent.run(args).success();
        self.calls().split_off(earlier)
    }

    /// Asserts that these calls were made in this order.
    #[track_caller]
    fn assert_order(&self, expected: &[&str]) {
        let calls = self.calls();
        let mut rest = calls.iter();
        assert!(expected.iter().all(|step| rest.any(|call| call == step)), "{calls:#?}");
    }
}

/// A state directory whose syncs are only tampered with once it has got another name.
struct Disk(TempDir);

impl Disk {
    fn start(&self, injection: &str, args: &[&str]) -> Option<Traced> {
        let [link, sound, faulty] =
            ["link", "sound", "faulty"].map(|name| self.0.path().join(name));
        fs::create_dir(&sound).expect("created");
        symlink(&sound, &link).expect("linked");

        let log = format!("-P{}/state.db-wal", faulty.display());
        Traced::start(&link, &[&log, &format!("-einject=fsync,fdatasync:{injection}")], args)
    }

    fn rename(&self, from: &str, to: &str) {
        let [link, from, to] = ["link", from, to].map(|name| self.0.path().join(name));
        fs::rename(from, &to).expect("moved");
        fs::remove_file(&link).expect("removed");
        symlink(to, link).expect("linked");
    }
}

#[test]
fn a_change_is_synced_before_its_command_returns() {
    let parent = crate::short_folder();
    let Some(traced) = Traced::start(&parent.path().join("new/state"), &[], &[]) else { return };
    traced.agent.run(&["set", "first", "1"]).success();
    traced.assert_order(&[
        "sync new",
        "sync state.db.tmp",
        "rename to state.db.new",
        "sync owner.json.tmp",
        "rename to owner.json",
        "rename to state.db",
        "sync state",
    ]);

    for change in [&["set", "zone", "a"][..], &["set", "zone=b", "tier=b"], &["delete", "zone"]] {
        assert!(traced.calls_of(change).contains(&"sync state.db-wal".to_owned()), "{change:?}");
    }
}

#[test]
fn erasing_the_log_overwrites_only_its_used_part() {
    let state = crate::short_folder();
    let Some(Traced { agent, .. }) = Traced::start(state.path(), &[], &[]) else { return };
    let written_after_set = |value| {
        agent.run(&["set", "zone", value]).success();
        block_until("the log is emptied", || has_empty_log(state.path()));
        let counters = fs::read_to_string(format!("/proc/{}/io", agent.process.id()));
        let counters = counters.expect("the counters");
        let written = counters.lines().find_map(|line| line.strip_prefix("wchar: "));
        written.expect("a counter").parse::<u64>().expect("a number")
    };

    let [first, second] = ["a", "b"].map(written_after_set);

    assert!(second - first < 40_000, "{}", second - first);
}

#[test]
fn erasing_the_log_adds_one_sync_to_those_of_the_checkpoint() {
    let state = crate::short_folder();
    let Some(traced) = Traced::start(state.path(), &[], &[]) else { return };
    traced.agent.run(&["set", "zone", "a"]).success();

    block_until("the log is emptied", || has_empty_log(state.path()));

    let calls = traced.calls();
    let expected = ["sync state.db-wal", "sync state.db", "sync state.db-wal"];
    assert!(calls.ends_with(&expected.map(str::to_owned)), "{calls:#?}");
}

#[test]
fn the_import_is_on_disk_before_the_old_files_move() {
    let state = copy_of("0.2.0/state");
    let sync_directory = format!("sync {}", state.path().file_name().expect("a name").display());
    let Some(traced) = Traced::start(state.path(), &[], &CONFIGURED) else { return };

    traced.agent.run(&["set", "zone", "b"]).success();

    traced.assert_order(&[
        "sync state.db.tmp",
        "rename to state.db.new",
        &sync_directory,
        "rename to owner.json",
        &sync_directory,
        "rename to peers.json",
        "sync format-1",
        "rename to state.db",
        &sync_directory,
        "sync state.db-wal",
        "delete peers.json",
    ]);
}

#[test]
fn the_keys_of_another_node_are_set_aside_on_disk_before_the_owner_changes() {
    let state = crate::short_folder();
    let sync_directory = format!("sync {}", state.path().file_name().expect("a name").display());
    let other = Agent::start("b", &[&format!("--state-dir={}", state.path().display())]);
    other.run(&["set", "zone", "b"]).success();
    drop(other);
    let Some(traced) = Traced::start(state.path(), &[], &[]) else { return };

    traced.agent.run(&["set", "zone", "a"]).success();

    traced.assert_order(&["rename to state.db", &sync_directory, "rename to owner.json"]);
}

#[test]
fn a_failed_sync_fails_the_change_which_a_restart_does_not_bring_back() {
    let disk = Disk(crate::short_folder());
    let Some(Traced { agent, .. }) = disk.start("error=EIO", &[]) else { return };
    agent.run(&["set", "zone", "a"]).success();
    disk.rename("sound", "faulty");

    assert!(agent.run(&["set", "zone=b", "tier=b"]).failure(1).contains("disk I/O error"));

    assert_eq!(agent.keys_of("a"), json!({"zone": "a"}));
    drop(agent);
    assert_eq!(start(&disk.0.path().join("link"), &[]).keys_of("a"), json!({"zone": "a"}));
}

#[test]
fn an_io_error_does_not_free_the_blocks_of_the_log() {
    let disk = Disk(crate::short_folder());
    let state = disk.0.path().join("link");
    // These are the syncs of the commit, of the write that replaces it, and of the checkpoint.
    let Some(Traced { agent, .. }) = disk.start("error=EIO:when=1..3", &[]) else { return };
    agent.run(&["set", "zone", "a"]).success();
    disk.rename("sound", "faulty");

    agent.run(&["set", "zone", "b"]);

    assert_eq!(state.join("state.db-wal").metadata().expect("a file").len(), 128 << 10);
}

#[test]
fn only_stored_writes_wait_for_a_disk_that_hangs() {
    let (config, disk) = (Folder::with("keys.role = 'a'"), Disk(crate::short_folder()));
    let flag = format!("--config={}", config.file().display());
    let Some(mut traced) = disk.start("delay_enter=2000s", &[&flag]) else { return };
    traced.agent.run(&["set", "web", "stored"]).success();
    disk.rename("sound", "faulty");
    let socket = traced.agent.socket();
    let _stored = Running::start(chitchat(["set", "note", "1", "--socket"]).arg(&socket));
    block_until("the sync has begun", || !traced.calls().is_empty());
    let agent = &mut traced.agent;

    agent.run(&["set", "lease", "1", "--ttl", "1h"]).success();
    let mut hold = chitchat(["hold", "web", "held", "--", "sleep", "600"]);
    let _hold = Running::start(hold.env("CHITCHAT_ADMIN_SOCKET", socket));
    block_until("the key is held", || agent.keys_of("a")["web"] == "held");
    fs::write(config.file(), "keys.role = 'b'").expect("written");
    agent.process.signal("HUP");
    agent.process.log_line("configuration reloaded");

    assert_eq!(agent.keys_of("a"), json!({"lease": "1", "role": "b", "web": "held"}));
}

#[test]
fn the_start_waits_for_no_sync() {
    let state = copy_of("0.2.0/state");
    let hang = ["-einject=fsync,fdatasync:delay_enter=2000s"];
    let Some(traced) = Traced::start(state.path(), &hang, &CONFIGURED) else { return };

    assert_eq!(traced.agent.keys_of("a"), crate::storage::stored::keys_of_sample());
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
