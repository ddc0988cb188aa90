//! The parts of a command that follows a stream, and may run a handler for it.

mod backoff;
mod handler;
mod terminal;

use std::time::Duration;

use chitchat_admin::api::NodeCondition;
use clap::Args;
use tokio::time::sleep;

pub(super) use self::backoff::{Backoff, wait_to_retry};
pub(super) use self::handler::Handler;
use super::child::{self, Exits, Reaper};
use crate::client::{Client, Lines};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::{output, platform};

/// Time between attempts to reconnect, or to start the command.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Changes that follow a run within this time are collected, so that a burst causes few runs.
pub(super) const RUN_SPACING: Duration = Duration::from_millis(100);

/// Parses `--exec-timeout`.
pub(super) fn exec_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout.is_zero() {
        return Err("this would kill every run; use a longer time, such as 30s or 24h".into());
    }
    Ok(timeout)
}

/// Runs `follow` until it fails, or this process is told to stop. It gets a handler unless `exec`
/// is empty.
pub(super) async fn until_stopped(
    exec: &[String],
    exec_timeout: Duration,
    follow: impl AsyncFnOnce(Option<&mut Handler<'_>>) -> Result<!, Failure>,
) -> Result<(), Failure> {
    let reaper = Reaper::default();
    let Some(handler) = Handler::new(exec, exec_timeout, &reaper) else {
        return supervise(None, follow).await;
    };

    // An orphan that has exited stays in its group, and appears to be running, until it is reaped.
    // The first process of a container may never do that.
    let mut exits = Exits::new().map_err(Failure::failed)?;
    child::adopt_orphans();

    tokio::select! {
        biased;
        never = reaper.run(&mut exits) => never,
        ended = supervise(Some(handler), follow) => ended,
    }
}

async fn supervise(
    mut handler: Option<Handler<'_>>,
    follow: impl AsyncFnOnce(Option<&mut Handler<'_>>) -> Result<!, Failure>,
) -> Result<(), Failure> {
    let has_handler = handler.is_some();
    let stop_signal = handler::stop_signal(has_handler);
    let ended = tokio::select! {
        biased;
        signal = stop_signal => Ok(signal),
        followed = follow(handler.as_mut()) => followed.map(|never| never),
        Some(()) = platform::output_closed(), if !has_handler => Err(Failure::output_closed()),
    };
    if let Some(handler) = &mut handler {
        handler.stop().await;
    }
    Err(handler::die_by(ended?))
}

/// Points out flags of `subcommand` among the handler's arguments. It may have such flags too.
pub(super) fn report_misplaced_flags<A: Args>(subcommand: &'static str, exec: &[String]) {
    let Some((program, arguments)) = exec.split_first() else { return };
    let definition = A::augment_args(clap::Command::new(subcommand));
    for name in definition.get_arguments().filter_map(clap::Arg::get_long) {
        let flag = format!("--{name}");
        if arguments.iter().any(|argument| argument.split('=').next() == Some(&flag)) {
            output::notice(&format!(
                "{flag} is passed to {program:?}; if it is meant for `{subcommand}`, put it before \
                 --exec"
            ));
        }
    }
}

/// Opens a stream again, however long that takes.
pub(super) async fn reconnect<'a>(client: &'a Client, path: &str, gone: &Failure) -> Lines<'a> {
    output::notice(&format!("{gone}; waiting for it to return"));
    let mut has_reported_refusal = false;
    loop {
        sleep(RETRY_INTERVAL).await;
        match client.stream(path).await {
            Ok(lines) => return lines,
            Err(failure) if failure.is_unreachable() || has_reported_refusal => {}
            Err(refusal) => {
                output::notice(&format!("{refusal}; trying again"));
                has_reported_refusal = true;
            }
        }
    }
}

/// Says what keeps the node from sending its state, for as long as something does.
pub(super) async fn explain_wait(client: &Client, waiting: &str) -> ! {
    let mut explained = None;
    loop {
        sleep(RETRY_INTERVAL).await;
        let condition = client.get::<NodeCondition>("/v1/condition").await.ok();
        let Some(NodeCondition { caught_up: false, problems, .. }) = condition else {
            break;
        };
        if let Some(problem) = problems.first()
            && explained.replace(problem.kind) != Some(problem.kind)
        {
            output::notice(&format!("{waiting}: {problem}"));
        }
    }
    std::future::pending().await
}
