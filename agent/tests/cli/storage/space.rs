//! Full disks, and the write-ahead log.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;
use rusqlite::{Connection, OpenFlags};
use serde_json::json;
use tempfile::TempDir;

use crate::agent::{Agent, silent_address};
use crate::diagnosis::condition::doctor;
use crate::diagnosis::doctor::assert_found;
use crate::process::{Running, chitchat, run};
use crate::storage::faults::start_through;
use crate::storage::faulty_disk::{Fault, FaultyDisk};
use crate::storage::kills::send;
use crate::storage::state::{has_empty_log, has_row, has_text, start, stop};
use crate::storage::stored::{CONFIGURED, copy_of};

/// A file system of 1 MiB in a mount namespace of its own.
struct Volume {
    namespace: Running,
    folder: TempDir,
}

impl Volume {
    #[allow(clippy::print_stdout, reason = "it says what is skipped")]
    fn mount() -> Option<Volume> {
        let folder = crate::short_folder();
        let mount_and = |then: &str| {
            let mut unshare = Command::new("unshare");
            unshare.args(["--map-root-user", "--mount", "sh", "-ec"]);
            unshare
                .arg(format!(r#"mount -t tmpfs -o size=1m none "$0"; {then}"#))
                .arg(folder.path());
            unshare
        };
        if !output(&mut mount_and("nsenter --version")).is_ok_and(|it| it.status.success()) {
            println!("skipped: `unshare` cannot create a mount namespace");
            return None;
        }

        let mut namespace = Running::start(&mut mount_and("echo mounted; exec sleep 3600"));
        namespace.line();
        Some(Volume { namespace, folder })
    }

    fn start(&self) -> Agent {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(["--user", "--mount", "--preserve-credentials", "--target"]);
        start_through(
            nsenter.arg(self.namespace.id().to_string()),
            &self.folder.path().join("state"),
            &[],
        )
    }

    /// The path of a file for this process.
    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/{name}", self.namespace.id(), self.folder.path().display()).into()
    }

    /// Takes all the room that is left, as another program would.
    fn fill(&self) {
        let filler = File::options().create(true).append(true).open(self.path("filler"));
        let copied = io::copy(&mut io::repeat(1).take(2 << 20), &mut filler.expect("a file"));
        assert_eq!(copied.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
    }
}

fn set(agent: &Agent, key: &str, value: &str) -> bool {
    send(&agent.socket(), &json!({"set": {key: value}}))
}

/// Sets these keys in one batch, because a single value is limited to 64 KB.
fn set_all(agent: &Agent, keys: &[&str], value: &str) -> bool {
    let values = serde_json::Map::from_iter(keys.iter().map(|&key| (key.to_owned(), json!(value))));
    send(&agent.socket(), &json!({"set": values}))
}

#[test]
fn keys_that_have_filled_the_disk_can_be_deleted_which_makes_room_for_larger_ones() {
    let Some(volume) = Volume::mount() else { return };
    let (agent, value) = (volume.start(), "x".repeat(20_000));
    let keys = (0..100).map(|number| format!("k{number}"));
    let stored = Vec::from_iter(keys.take_while(|key| set(&agent, key, &value)));
    assert!((30..60).contains(&stored.len()), "{}", stored.len());
    drop(agent);

    let agent = volume.start();
    assert_eq!(agent.keys_of("a").as_object().expect("keys").len(), stored.len());
    for key in stored {
        assert!(send(&agent.socket(), &json!({"delete": [key]})), "{key}");
    }

    assert!(set_all(&agent, &["a", "b", "c", "d"], &"x".repeat(60_000)));
}

#[test]
fn on_a_disk_that_another_program_keeps_full_keys_are_deleted_and_erased() {
    let Some(volume) = Volume::mount() else { return };
    let agent = volume.start();
    // They are still in the log, and erasing them needs more room than it has reserved.
    let large = ["a", "b", "c", "d"];
    assert!(set_all(&agent, &large, &"confidential".repeat(5_000)));
    agent.run(&["set", "drain=yes", "web=stored", "kept=1"]).success();

    volume.fill();
    let mut hold = chitchat(["hold", "web", "held", "--", "true"]);
    run(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket())).success();
    agent.run(&["delete", "drain"]).success();
    stop(agent);

    volume.fill();
    let agent = volume.start();
    assert!(!set_all(&agent, &["e", "f"], &"x".repeat(60_000)));
    assert!(send(&agent.socket(), &json!({"delete": large})));
    assert!(set(&agent, "later", "1"));

    block_until("the values are erased", || !has_text(&volume.path("state"), "confidential"));
    drop(agent);
    assert_eq!(volume.start().keys_of("a"), json!({"kept": "1", "later": "1"}));
}

/// Starts an agent on a disk that gives it no more blocks, even after it has freed some.
fn start_without_blocks(
    disk: &FaultyDisk,
    state: &Path,
    args: &[String],
    has_room_at_first: bool,
) -> (Agent, Fault) {
    let folder = crate::short_folder();
    let (mut command, fault) = disk.agent(folder.path(), state, "no-blocks", 0);
    if has_room_at_first {
        fault.suspend();
    }
    (Agent::start_command(command.args(args), folder), fault)
}

fn delete(agent: &Agent, key: &str) -> bool {
    send(&agent.socket(), &json!({"delete": [key]}))
}

#[test]
fn keys_are_deleted_and_erased_on_a_disk_that_keeps_the_freed_blocks_for_root() {
    let Some(disk) = FaultyDisk::new() else { return };
    let state = crate::short_folder();
    let state = state.path();
    let (agent, fault) = start_without_blocks(&disk, state, &[], true);
    let keys = Vec::from_iter((0..60).map(|number| format!("k{number}")));
    let keys = Vec::from_iter(keys.iter().map(String::as_str));
    assert!(set_all(&agent, &keys, "confidential"));
    block_until("the log is emptied", || has_empty_log(state));

    // Together, they need more than the log has reserved.
    fault.resume();
    assert!(!set(&agent, "large", &"x".repeat(60_000)));
    keys[..30].iter().for_each(|key| assert!(delete(&agent, key), "{key}"));
    drop(agent);

    // With another seed, `owner.json` has to change too.
    let (_seed, addr) = silent_address();
    let (agent, fault) = start_without_blocks(&disk, state, &[format!("--seeds={addr}")], false);
    keys[30..].iter().for_each(|key| assert!(delete(&agent, key), "{key} after the restart"));
    block_until("the values are erased", || !has_text(state, "confidential"));

    drop(fault);
    block_until("other programs can read", || has_row(state, "key", "") == Some(false));
    block_until("the owner is recorded", || {
        fs::read_to_string(state.join("owner.json")).is_ok_and(|it| it.contains(&addr))
    });
}

#[test]
fn it_is_a_problem_while_a_full_disk_locks_out_backups() {
    let Some(disk) = FaultyDisk::new() else { return };
    let state = crate::short_folder();
    let (agent, _) = start_without_blocks(&disk, state.path(), &[], true);
    assert!(set(&agent, "drain", "yes"));
    stop(agent);

    let (mut agent, fault) = start_without_blocks(&disk, state.path(), &[], false);
    assert!(delete(&agent, "drain"));
    let has_problem = |agent: &Agent| agent.get("/v1/condition").contains("\"storage\"");
    block_until("the problem is reported", || has_problem(&agent));
    assert!(agent.process.log_line("the state folder cannot be written").contains("WARN"));
    assert_found(&doctor(&agent), &["fault state"]);

    drop(fault);
    block_until("the problem ends", || !has_problem(&agent));
    block_until("other programs can read", || has_row(state.path(), "key", "") == Some(false));
}

#[test]
fn values_leave_room_for_the_rows_that_deleted_configured_keys_need() {
    let Some(disk) = FaultyDisk::new() else { return };
    let state = crate::short_folder();
    let configured = [format!("--key=large={}", "x".repeat(6_000))];
    let (agent, fault) = start_without_blocks(&disk, state.path(), &configured, true);
    assert!(set(&agent, "first", &"x".repeat(60_000)));

    // A write that fails makes the agent return its free pages to the file system.
    fault.resume();
    assert!(delete(&agent, "first"));
    assert!(!set_all(&agent, &["a", "b"], &"x".repeat(60_000)));
    assert!((0..100).any(|number| !set(&agent, &format!("k{number}"), &"x".repeat(1_000))));

    assert!(delete(&agent, "large"));
    block_until("the log is emptied", || has_empty_log(state.path()));
}

#[test]
fn many_or_large_configured_keys_can_be_deleted_on_a_full_disk() {
    let Some(disk) = FaultyDisk::new() else { return };

    for (count, len) in [(100, 600), (1, 30_000)] {
        let state = crate::short_folder();
        let keys = Vec::from_iter((0..count).map(|number| format!("c{number}")));
        let flags = Vec::from_iter(keys.iter().map(|it| format!("--key={it}={}", "x".repeat(len))));
        let (agent, fault) = start_without_blocks(&disk, state.path(), &flags, true);
        assert!(set(&agent, "first", "1"));

        fault.resume();

        keys.iter().for_each(|key| assert!(delete(&agent, key), "{key} of {count}"));
    }
}

#[test]
fn an_agent_without_configured_keys_keeps_no_free_pages() {
    let state = crate::short_folder();
    let agent = start(state.path(), &[]);
    assert!(set(&agent, "large", &"x".repeat(20_000)));
    stop(agent);

    let database = Connection::open(state.path().join("state.db")).expect("a database");
    assert_eq!(database.pragma_query_value(None, "freelist_count", |row| row.get(0)), Ok(0));
}

#[test]
fn free_pages_are_not_added_one_by_one() {
    let state = crate::short_folder();
    let agent = start(state.path(), &CONFIGURED);

    let lens = BTreeSet::from_iter((0..30).map(|number| {
        assert!(set(&agent, &format!("k{number}"), &"x".repeat(4_000)));
        state.path().join("state.db").metadata().expect("a file").len()
    }));

    assert!(lens.len() < 5, "{lens:?}");
}

#[test]
fn the_log_frees_its_blocks_for_a_deletion_if_they_cannot_be_overwritten() {
    let Some(disk) = FaultyDisk::new() else { return };
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let (mut command, fault) = disk.agent(folder.path(), state.path(), "copy-on-write", 0);
    fault.suspend();
    let agent = Agent::start_command(&mut command, folder);
    assert!(set(&agent, "drain", "yes"));
    block_until("the log is emptied", || has_empty_log(state.path()));

    fault.resume();

    assert!(delete(&agent, "drain"));
}

#[test]
fn the_log_takes_the_place_of_a_reserve_file() {
    let state = copy_of("0.3.0/state");
    let [reserve, log] = ["state.db.reserve", "state.db-wal"].map(|name| state.path().join(name));
    fs::write(&reserve, vec![1; 128 << 10]).expect("written");

    let agent = start(state.path(), &CONFIGURED);
    assert!(set_all(&agent, &["a", "b", "c", "d"], &"x".repeat(60_000)));
    stop(agent);

    assert!(!reserve.exists());
    assert_eq!(log.metadata().expect("a file").len(), 128 << 10);
}

#[test]
fn on_a_full_disk_large_values_with_a_time_to_live_do_not_hold_back_small_ones() {
    let Some(volume) = Volume::mount() else { return };
    let mut agent = volume.start();
    agent.run(&["set", "kept", "1"]).success();
    volume.fill();

    let [a, b] = ["a", "b"].map(|key| format!("{key}={}", "x".repeat(60_000)));
    agent.run(&["set", a.as_str(), b.as_str(), "drain=yes", "--ttl=1h"]).success();
    agent.process.log_line("may not survive the restart");
    drop(agent);

    assert_eq!(volume.start().keys_of("a")["drain"], "yes");
}

#[test]
fn steady_writes_do_not_fill_a_small_disk() {
    let Some(volume) = Volume::mount() else { return };
    let agent = volume.start();

    for number in 0..100 {
        assert!(set(&agent, "k", &number.to_string().repeat(10_000)), "{number}");
    }
}

fn is_in_database(state: &Path, text: &str) -> bool {
    String::from_utf8_lossy(&fs::read(state.join("state.db")).expect("a file")).contains(text)
}

#[test]
fn the_log_is_emptied_under_steady_writes() {
    let state = crate::short_folder();
    let agent = start(state.path(), &[]);
    agent.run(&["set", "early", "needle"]).success();

    let mut count = 0;
    block_until("the value is in the database", || {
        count += 1;
        // SQLite itself would only empty the log after 1,000 pages.
        assert!(count < 300 && set(&agent, "counter", &count.to_string()));
        std::thread::sleep(std::time::Duration::from_millis(200));
        is_in_database(state.path(), "needle")
    });
}

#[test]
fn a_backup_can_be_made_beside_the_agent_and_restored() {
    let [state, restored] = [(); 2].map(|()| crate::short_folder());
    let agent = start(state.path(), &[]);
    agent.run(&["set", "drain", "yes"]).success();

    let file = state.path().join("state.db");
    let reader = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY);
    let backup = restored.path().join("state.db");
    reader.expect("a database").execute("VACUUM INTO ?1", [backup.to_str()]).expect("a backup");

    start(restored.path(), &[]).run(&["set", "later", "1"]).success();
    assert_eq!(start(restored.path(), &[]).keys_of("a"), json!({"drain": "yes", "later": "1"}));
}

#[test]
fn a_checkpoint_that_a_reader_has_blocked_is_repeated() {
    let state = crate::short_folder();
    let agent = start(state.path(), &[]);
    agent.run(&["set", "early", &"needle".repeat(2_000)]).success();
    let reader = Connection::open(state.path().join("state.db")).expect("a database");
    reader.execute_batch("BEGIN; PRAGMA user_version").expect("a snapshot");
    let had_checkpoint = is_in_database(state.path(), "needle");

    agent.run(&["set", "later", "1"]).success();
    // A checkpoint copies the pages that have not changed since the snapshot.
    block_until("a checkpoint", || had_checkpoint || is_in_database(state.path(), "needle"));
    drop(reader);

    block_until("the log is emptied", || has_empty_log(state.path()));
}

#[test]
fn keys_are_stored_on_a_share_without_memory_maps() {
    let Some(disk) = FaultyDisk::new() else { return };
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let (mut command, fault) = disk.agent(folder.path(), state.path(), "no-maps", 0);
    let agent = Agent::start_command(&mut command, folder);

    agent.run(&["set", "drain", "yes"]).success();

    assert!(fault.first_failure().is_some());
    drop(agent);
    assert_eq!(start(state.path(), &CONFIGURED).keys_of("a")["drain"], "yes");
}
