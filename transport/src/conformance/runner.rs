//! Runs a check as a test, and reports its result.

use std::fmt::Display;
use std::io::{self, Write as _};

use super::factory::ConformanceFactory;
use crate::addr::AddressFamily;

/// The result of a successful check.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The transport passed.
    Passed,
    /// The check does not apply to this transport or host, for this reason.
    Skipped(&'static str),
}

/// A violation of the transport contract, as found by a check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
#[non_exhaustive]
pub struct ConformanceFailure {
    /// The observed and the expected behaviour, and how to fix it.
    pub what: String,
}

impl ConformanceFailure {
    pub(super) fn new(what: impl Display) -> Self {
        Self { what: what.to_string() }
    }
}

/// Returns a reason to skip all checks if the host lacks the factory's address family.
#[must_use]
pub fn cannot_run(factory: &impl ConformanceFactory) -> Option<&'static str> {
    let family = factory.family();
    factory.listen_addr(family).is_none().then_some(match family {
        AddressFamily::V4 => "no IPv4 on this host",
        AddressFamily::V6 => "no IPv6 on this host",
    })
}

/// Runs one check in its own runtime. Used by [`conformance_suite!`](crate::conformance_suite).
///
/// # Panics
///
/// Panics if the check fails, or the runtime cannot be created.
#[allow(clippy::panic, reason = "this is the body of a test")]
pub fn run_check(name: &str, check: impl Future<Output = Result<Outcome, ConformanceFailure>>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => panic!("cannot start a runtime for {name}: {error}"),
    };
    match runtime.block_on(check) {
        Ok(Outcome::Passed) => {}
        Ok(Outcome::Skipped(reason)) => {
            // The test harness would hide the output of `eprintln`. A single write keeps the line
            // whole among those of other tests.
            let _ = io::stderr().write_all(format!("SKIPPED {name}: {reason}\n").as_bytes());
        }
        Err(failure) => panic!("the transport fails {name}: {failure}"),
    }
}
