//! Tests what the `chitchat` command does on every platform, above all the demo.

#![allow(clippy::print_stdout, reason = "it says what is skipped")]

mod actions;
mod commands;
mod demo;
mod fallback;
mod page;
mod pictures;
mod truth;
mod visit;

#[allow(dead_code, reason = "shared with other tests")]
#[path = "../../../admin/tests/integration/browser/chromium.rs"]
mod chromium;
#[allow(dead_code, reason = "shared with other tests")]
#[path = "../cli/process.rs"]
mod process;
#[allow(dead_code, reason = "shared with other tests")]
#[path = "../../../admin/tests/integration/browser/webdriver.rs"]
mod webdriver;

#[cfg(not(unix))]
#[test]
#[ignore = "needs Unix"]
fn the_agent_and_its_commands() {
    unreachable!("stands for tests that compile only on Unix");
}
