//! Reads of the database that fail, or that happen while an agent uses it.

use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;

use chitchat_test_support::size::quick_or_full;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use serde_json::json;

use crate::agent::command;
use crate::diagnosis::doctor::assert_found;
use crate::process::run;
use crate::storage::faulty_disk::FaultyDisk;
use crate::storage::kills::send;
use crate::storage::state::{files, start, stop};
use crate::storage::stored::CONFIGURED;

#[test]
fn a_read_error_is_not_mistaken_for_damage() {
    let Some(disk) = FaultyDisk::new() else { return };
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let agent = start(state.path(), &CONFIGURED);
    agent.run(&["set", "drain", "yes"]).success();
    stop(agent);
    let before = files(state.path());

    for flags in [&["--check"][..], &[]] {
        let (mut agent, _fault) = disk.agent(folder.path(), state.path(), "bad-sectors", 0);
        let error = run(agent.args(flags)).failure(1);
        assert!(error.contains("state.db: Input/output error"), "{error}");
    }

    assert!(files(state.path()) == before);
}

#[test]
fn the_doctor_finds_damage_without_releasing_the_locks_of_the_database() {
    let state = crate::short_folder();
    let file = state.path().join("state.db");
    let agent = start(state.path(), &[]);
    let is_locked = || {
        let other = Connection::open(&file).expect("a database");
        other.busy_timeout(std::time::Duration::ZERO).expect("it is set");
        other.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).expect("it is set");
        other.execute_batch("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE").is_err()
    };

    agent.run(&["set", "other", "1"]).success();
    agent.run(&["doctor"]);
    assert!(is_locked());

    let other = Connection::open(&file).expect("a database");
    other.execute_batch("UPDATE entries SET value = 'flipped'").expect("changed");
    drop(other);
    assert_found(&agent.run(&["doctor"]).out, &["damaged"]);
    assert!(is_locked());
}

/// The other program stands in for a busy agent, and checkpoints far more often.
#[test]
fn the_check_invents_no_damage_while_the_database_changes() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let agent = start(state.path(), &[]);
    let many = serde_json::Map::from_iter((0..1_000).map(|it| (format!("k{it}"), json!("v"))));
    assert!(send(&agent.socket(), &json!({"set": many})));
    stop(agent);
    let is_done = AtomicBool::new(false);

    let checks = scope(|scope| {
        scope.spawn(|| {
            let other = Connection::open(state.path().join("state.db")).expect("a database");
            let shuffle = "PRAGMA synchronous = OFF; UPDATE entries SET rowid = random(); \
                           PRAGMA wal_checkpoint(TRUNCATE)";
            while !is_done.load(Ordering::Relaxed) {
                other.execute_batch(shuffle).expect("changed");
            }
        });
        let check = |_| {
            run(command(folder.path(), "a").arg("--check").arg("--state-dir").arg(state.path()))
        };
        // Otherwise a panic would wait for the other thread forever.
        let _done = DropGuard::new(&is_done, |is_done| is_done.store(true, Ordering::Relaxed));
        Vec::from_iter((0..quick_or_full(5, 30)).map(check))
    });

    for checked in checks {
        assert!(checked.code == Some(0) && !checked.err.contains("damaged"), "{checked:?}");
    }
}
