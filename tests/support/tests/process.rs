//! No process outlives its test.

#![cfg(unix)]

use std::io::{BufRead as _, BufReader, read_to_string};
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdout, Command, Stdio};

use chitchat_test_support::process::Process;

/// Starts an orphan, which reports if it is still running after a minute.
const ORPHAN: &str = "((echo started; sleep 60; echo survived) &)";

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

fn helper(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", name]);
    command
}

/// The output closes only when every process that has inherited it has exited.
fn assert_stopped_by(out: ChildStdout, stop: impl FnOnce()) {
    let mut out = BufReader::new(out);
    assert!((&mut out).lines().any(|line| line.unwrap().ends_with("started")));
    stop();
    assert!(!read_to_string(out).unwrap().contains("survived"));
}

#[test]
#[ignore = "started by other tests"]
fn parent_of_another_group() {
    shell(&format!("{ORPHAN}; sleep 60")).process_group(0).status().unwrap();
}

#[test]
#[ignore = "started by other tests"]
fn test_with_a_process() {
    Process::spawn(&mut helper("parent_of_another_group")).unwrap().wait();
}

#[test]
fn a_drop_stops_descendants_in_other_groups() {
    let (process, out, _err) = Process::start(&mut helper("parent_of_another_group"));
    assert_stopped_by(out, || drop(process));
}

#[test]
fn a_drop_stops_what_an_exited_process_has_left() {
    let (mut process, out, _err) = Process::start(&mut shell(ORPHAN));
    assert_eq!(process.wait(), Some(0));
    assert_stopped_by(out, || drop(process));
}

#[test]
fn a_killed_test_binary_leaves_no_process() {
    let mut test = helper("test_with_a_process").stdout(Stdio::piped()).spawn().unwrap();
    assert_stopped_by(test.stdout.take().unwrap(), || test.kill().unwrap());
    test.wait().unwrap();
}
