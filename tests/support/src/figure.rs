//! Limits of figures, such as a latency, a rate or an amount of traffic.
//!
//! Unlike an invariant, such a limit only has to hold with the fixed seeds. The simulation includes
//! this file by its path, so it uses only the standard library and the salt.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::panic::Location;
use std::thread;

use crate::salt::salted;

/// Checks the limit of a figure. Under a salt, a miss is only printed, for `.ci/run` to list.
///
/// Assert separately that the measured event happens at all, because a lost write must not pass as
/// a slow one.
///
/// # Panics
///
/// Panics after a miss with the fixed seeds.
#[track_caller]
pub fn expect_figure(is_within_limit: bool, details: impl Display) {
    if is_within_limit {
        return;
    }

    let has_salt = salted(0) != 0;
    assert!(has_salt, "{details}");

    let thread = thread::current();
    let test = thread.name().unwrap_or_default();
    let details = details.to_string();
    let lines = details.lines().filter(|line| !line.is_empty());
    let indented: String = lines.map(|line| format!("missed figure:     {line}\n")).collect();

    // The test harness would hide the output of `eprintln!`, because the test passes.
    let report = format!("missed figure: {test} at {}\n{indented}", Location::caller());
    io::stderr().write_all(report.as_bytes()).expect("the miss is reported");
}
