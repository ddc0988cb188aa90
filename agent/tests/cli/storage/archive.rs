//! What happens to the files of format 1 once they are imported.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::Agent;
use crate::storage::faulty_disk::FaultyDisk;
use crate::storage::injection;
use crate::storage::kills::send;
use crate::storage::state::{files, has_text, start, write_format_1};
use crate::storage::stored::{CONFIGURED, assert_is_whole, copy_of};

const ARCHIVE: &str = "format-1";
const ASIDE: &str = "format-1.aside-1";

fn file_of(folder: &Path, key: &str) -> PathBuf {
    folder.join(format!("key-{}.json", &blake3::hash(key.as_bytes()).to_hex()[..32]))
}

/// A database with the archive that 0.3.0 and 0.4.0 kept after an import.
fn with_archive() -> TempDir {
    let (state, old) = (copy_of("0.3.0/state"), copy_of("0.2.0/state"));
    let archive = state.path().join(ARCHIVE);
    fs::create_dir(&archive).expect("created");
    for (path, content) in files(old.path()) {
        if path.parent() == Some(old.path()) {
            fs::write(archive.join(path.file_name().expect("a name")), content).expect("written");
        }
    }
    state
}

/// Describes each file that was set aside by its key, or else by the end of its name.
fn set_aside(state: &Path) -> BTreeSet<String> {
    assert!(!state.join(ARCHIVE).exists());
    let describe = |(path, content): (PathBuf, Vec<u8>)| {
        let json: Value = serde_json::from_slice(&content).unwrap_or_default();
        json["data"]["key"].as_str().or(path.extension()?.to_str()).map(str::to_owned)
    };
    files(&state.join(ASIDE)).into_iter().filter_map(describe).collect()
}

/// The unfinished batch of the sample deletes a key, which therefore has no row.
fn remainder_of_sample() -> BTreeSet<String> {
    ["gone", "journal"].map(str::to_owned).into()
}

#[test]
fn a_complete_import_leaves_no_old_files() {
    for sample in ["../state-v1", "0.1.15/state", "0.1.15/interrupted"] {
        let state = copy_of(sample);
        // Without this file, the sample's batch has only its journal left to remove.
        let _ = fs::remove_file(file_of(state.path(), "gone"));

        start(state.path(), &CONFIGURED).run(&["set", "later", "1"]).success();

        let names = state.path().read_dir().expect("a directory").flatten();
        let mut names = Vec::from_iter(names.map(|it| it.file_name().display().to_string()));
        names.retain(|name| !name.starts_with("state.db") && !name.starts_with("foreign-"));
        names.sort();
        assert_eq!(names, ["lock", "owner.json"], "{sample}");
    }
}

#[test]
fn archived_files_that_may_be_the_only_copy_are_set_aside() {
    let state = with_archive();
    let archive = state.path().join(ARCHIVE);
    write_format_1(&file_of(&archive, "lost"), &json!({"key": "lost", "value": "only copy"}));
    fs::write(file_of(&archive, "zone"), "damaged").expect("written");
    fs::write(archive.join("notes.txt"), "an operator's").expect("written");

    let mut agent = start(state.path(), &CONFIGURED);
    assert_is_whole(&agent);
    agent.run(&["delete", "drain"]).success();

    let warning = agent.process.log_line("old state files set aside");
    assert!(warning.contains("WARN") && warning.contains(ASIDE), "{warning}");
    let mut expected = remainder_of_sample();
    expected.extend(["lost", "json", "txt"].map(str::to_owned));
    assert_eq!(set_aside(state.path()), expected);
}

#[test]
fn the_archive_outlasts_a_database_that_was_lost() {
    let state = with_archive();
    fs::remove_file(state.path().join("state.db")).expect("removed");

    start(state.path(), &CONFIGURED).run(&["set", "drain", "no"]).success();

    assert!(set_aside(state.path()).is_superset(&["drain", "role"].map(str::to_owned).into()));
}

#[test]
fn an_old_value_that_exceeds_a_limit_is_set_aside() {
    let state = crate::short_folder();
    let value = "x".repeat(2_000);
    write_format_1(&file_of(state.path(), "large"), &json!({"key": "large", "value": value}));

    let agent = start(state.path(), &["--limits-max-value-len=1500"]);
    agent.run(&["set", "large", "small"]).success();

    assert!(has_text(&state.path().join(ASIDE), &value));
}

#[test]
fn files_that_cannot_be_set_aside_are_not_reported_as_moved() {
    let Some(disk) = FaultyDisk::new() else { return };
    let (state, folder) = (with_archive(), crate::short_folder());
    fs::write(file_of(&state.path().join(ARCHIVE), "damaged"), "{").expect("written");
    let (mut command, _fault) = disk.agent(folder.path(), state.path(), "eio", 0);
    let aside = state.path().canonicalize().expect("a directory").join(ASIDE);

    let mut agent = Agent::start_command(command.env("FAULT_DIRECTORY", aside), folder);

    let warning = agent.process.log_line("old state files");
    assert!(warning.contains("cannot") && warning.contains("Input/output error"), "{warning}");
}

#[test]
fn a_kill_at_each_step_of_removing_the_archive_loses_nothing() {
    let Some(disk) = FaultyDisk::new() else { return };

    for prepare in [with_archive, || copy_of("0.2.0/state")] {
        for at in 0.. {
            let (state, folder) = (prepare(), crate::short_folder());
            let (mut command, fault) = disk.agent(folder.path(), state.path(), "kill", at);
            let archive = state.path().canonicalize().expect("a directory").join(ARCHIVE);
            let (mut killed, _log) = injection::start(command.env("FAULT_DIRECTORY", archive));
            // A write waits for the removal.
            let change = json!({"set": {"drain": "yes"}});
            let has_survived = send(&folder.path().join("admin.sock"), &change);
            killed.kill();

            let agent = start(state.path(), &CONFIGURED);
            assert_is_whole(&agent);
            assert!(send(&agent.socket(), &change));
            drop(agent);

            let step = fault.first_failure();
            assert_eq!(set_aside(state.path()), remainder_of_sample(), "{step:?}");
            assert_is_whole(&start(state.path(), &CONFIGURED));
            if has_survived {
                assert!(at > 10, "too few operations were intercepted");
                break;
            }
            assert!(step.is_some(), "the write has failed without a kill");
        }
    }
}
