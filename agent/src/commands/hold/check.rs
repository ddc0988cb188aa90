//! Runs the health check of the command.

mod endpoint;
mod log;
mod script;
mod write_first;

use std::fmt::Display;
use std::future::pending;
use std::time::Duration;

use chitchat_admin::__internal::format_duration;
use clap::Args;
use tokio::time::{Instant, sleep};

use self::endpoint::{Endpoint, EndpointParser};
use self::log::Log;
use super::lease::HeldKey;
use super::state::{Event, FailureKind};
use crate::commands::child::Reaper;
use crate::config::parse::duration;
use crate::output;

/// A check waits in the same queue as other requests. Unlisting a server that is merely busy would
/// overload the rest.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
#[group(skip)]
pub(super) struct CheckArgs {
    /// Set the key only while this address responds: http://… with status 2xx, or tcp://HOST:PORT.
    ///
    /// One success sets the key. One timeout, or two other failures in a row, delete it until three
    /// checks in a row pass. USER:PASSWORD@ in the URL is sent as basic authentication. Redirects
    /// are not followed, and no proxy is used.
    #[arg(long, value_name = "URL", value_parser = EndpointParser, group = "any_check")]
    check: Option<Endpoint>,
    /// Set the key only while this shell command exits with code 0.
    ///
    /// If it fails, the first and last lines of its standard error are logged.
    #[arg(long, value_name = "SCRIPT", value_parser = script, group = "any_check")]
    check_command: Option<String>,
    /// Time between checks.
    ///
    /// Until the first success, checks run every 100ms while the port is closed. Otherwise that time
    /// doubles, up to this interval.
    #[arg(long, value_name = "TIME", value_parser = nonzero, default_value = "1s")]
    #[arg(requires = "any_check")]
    check_interval: Duration,
    /// How long a check may take [default: 5s or the interval, whichever is longer]
    #[arg(long, value_name = "TIME", value_parser = nonzero, requires = "any_check")]
    check_timeout: Option<Duration>,
}

/// An unset environment variable would otherwise give a check that always passes.
fn script(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() {
        Err("the command is empty; pass one that fails while the service is unhealthy")
    } else {
        Ok(text.to_owned())
    }
}

fn nonzero(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("the time is zero; use a duration such as 1s".into()),
        time => Ok(time),
    }
}

impl CheckArgs {
    pub(super) fn is_given(&self) -> bool {
        self.check.is_some() || self.check_command.is_some()
    }

    /// Repeats the check, if there is one, and applies its results to the key.
    pub(super) async fn run(&self, key: &HeldKey<'_>, reaper: &Reaper) -> ! {
        let timeout = self.timeout();
        let mut log = Log::new(key.name);
        loop {
            let started = Instant::now();
            let result = match (&self.check, &self.check_command) {
                (Some(endpoint), _) => endpoint.check(timeout, self.check_interval).await,
                (None, Some(script)) => script::check(script, timeout, reaper).await,
                (None, None) => pending().await,
            };

            let (event, reason) = match result {
                Ok(()) => (Event::CheckPassed, None),
                Err(Failed { kind, reason }) => (Event::CheckFailed(kind), Some(reason)),
            };
            let before = key.state();
            key.apply(event);
            let after = key.state();
            if let Some(line) = log.line(before, after, reason, Instant::now()) {
                output::notice_in_background(&line);
            }

            sleep(after.check_period(self.check_interval).saturating_sub(started.elapsed())).await;
        }
    }

    fn timeout(&self) -> Duration {
        self.check_timeout.unwrap_or(self.check_interval.max(MIN_DEFAULT_TIMEOUT))
    }
}

/// The result of a check that has not passed.
#[derive(Debug)]
struct Failed {
    kind: FailureKind,
    reason: String,
}

impl Failed {
    fn other(reason: impl Display) -> Failed {
        Failed { kind: FailureKind::Other, reason: reason.to_string() }
    }

    fn timeout(limit: Duration) -> Failed {
        let reason = format!("timed out after {}", format_duration(limit));
        Failed { kind: FailureKind::Timeout, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_timeout_is_five_seconds_or_the_interval() {
        for (interval, given, expected) in [(1, None, 5), (20, None, 20), (20, Some(2), 2)] {
            let args = CheckArgs {
                check: None,
                check_command: None,
                check_interval: Duration::from_secs(interval),
                check_timeout: given.map(Duration::from_secs),
            };
            assert_eq!(args.timeout(), Duration::from_secs(expected));
        }
    }
}
