//! Runs the health check of the command.

use std::future::pending;
use std::mem::DropGuard;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use chitchat_admin::__internal::format_duration;
use clap::Args;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::Endpoint;
use super::lease::HeldKey;
use super::state::{Event, Health, State};
use crate::commands::child::{self, Reaper};
use crate::config::parse::duration;
use crate::output;

#[derive(Args)]
#[group(skip)]
pub(super) struct CheckArgs {
    /// Set the key only while this address responds: http://… with status 2xx, or tcp://HOST:PORT.
    ///
    /// One success sets the key. A failed check is repeated immediately, and a second failure
    /// deletes the key. Redirects are not followed, and no proxy is used.
    #[arg(long, value_name = "URL", group = "any_check")]
    check: Option<Endpoint>,
    /// Set the key only while this shell command exits with code 0. Its output is discarded.
    #[arg(long, value_name = "SCRIPT", value_parser = script, group = "any_check")]
    check_command: Option<String>,
    /// Time between checks, and the timeout of each.
    ///
    /// Until its first success, the check runs every 100ms.
    #[arg(long, value_name = "TIME", value_parser = interval, default_value = "1s")]
    #[arg(requires = "any_check")]
    check_interval: Duration,
}

/// An unset environment variable would otherwise give a check that always passes.
fn script(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() {
        Err("the command is empty; pass one that fails while the service is unhealthy")
    } else {
        Ok(text.to_owned())
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("every check would time out; use a duration such as 1s".into()),
        interval => Ok(interval),
    }
}

impl CheckArgs {
    pub(super) fn is_given(&self) -> bool {
        self.check.is_some() || self.check_command.is_some()
    }

    /// Repeats the check, if there is one, and applies its results to the key.
    pub(super) async fn run(&self, key: &HeldKey<'_>, reaper: &Reaper) -> ! {
        loop {
            let started = Instant::now();
            let result = match (&self.check, &self.check_command) {
                (Some(endpoint), _) => self.in_time(endpoint.check(self.check_interval)).await,
                (None, Some(script)) => self.in_time(run_script(script, reaper)).await,
                (None, None) => pending().await,
            };

            let before = key.state();
            key.apply(if result.is_ok() { Event::CheckPassed } else { Event::CheckFailed });
            let after = key.state();
            if let Some(change) = describe_change(key.name, before, after, result) {
                output::notice_in_background(&change);
            }

            sleep(after.check_period(self.check_interval).saturating_sub(started.elapsed())).await;
        }
    }

    async fn in_time(&self, check: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let result = timeout(self.check_interval, check).await;
        result.map_err(|_| format!("timed out after {}", format_duration(self.check_interval)))?
    }
}

fn describe_change(
    key: &str,
    before: State,
    after: State,
    result: Result<(), String>,
) -> Option<String> {
    let has_changed = before.is_listed() != after.is_listed();
    match result {
        Ok(()) if has_changed => Some(format!("setting {key:?}: the check passes")),
        Err(reason) if has_changed => Some(format!("deleting {key:?}: the check fails: {reason}")),
        Err(reason) if before.health == Health::Unknown => {
            Some(format!("not setting {key:?} until the check passes: {reason}"))
        }
        _ => None,
    }
}

async fn run_script(script: &str, reaper: &Reaper) -> Result<(), String> {
    let mut command = child::command("/bin/sh", &["-c", script]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let shell = command.spawn().map_err(|error| format!("cannot run /bin/sh: {error}"))?;
    // A check leaves no process behind, even if it is cancelled.
    let group = DropGuard::new(Pid::from_child(&shell), |group| {
        // It is usually empty by now.
        let _ = kill_process_group(group, Signal::KILL);
    });

    let status = reaper.exit_of(*group).await.map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}
