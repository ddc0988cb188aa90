//! Tests the live page in a headless Chromium, with real clusters and a simulated one of a thousand
//! nodes.
//!
//! Skipped without Chromium, unless `CHITCHAT_REQUIRE_BROWSER` is set.

#![allow(clippy::print_stdout, reason = "it says what is skipped")]

mod chromium;
mod cluster;
mod details;
mod errors;
mod harness;
mod headline;
mod history;
mod large;
mod markup;
mod process;
mod quickwit;
mod reading;
mod tabs;
mod trust;
mod webdriver;
