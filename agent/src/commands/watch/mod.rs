//! `chitchat watch`: prints changes or broadcasts as JSON, or runs a command for them.

mod backlog;
mod batches;
mod events;
mod handled;
mod topic;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;

use self::batches::Batches;
use self::events::Events;
use super::follow::{
    Backoff, Handler, exec_timeout, explain_wait, reconnect, report_misplaced_flags, until_stopped,
    wait_to_retry,
};
use crate::client::{Client, Target, encoded};
use crate::exit::Failure;
use crate::output;

const WAITING: &str = "waiting to catch up (skip with --no-wait)";

/// Print the current state and then stream every change, as JSON lines.
///
/// Output starts once the node has caught up with its cluster. If the node restarts, `watch`
/// reconnects and prints the new state.
#[derive(Args)]
pub(crate) struct WatchArgs {
    /// Watch only keys with this prefix.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Watch broadcasts on this topic instead of keys, starting with the unexpired ones.
    ///
    /// With --exec, the command runs once per broadcast and receives it as a line of JSON. See
    /// --remember for how that holds across restarts, so that the command can even reboot the host.
    #[arg(long, conflicts_with_all = ["prefix", "no_wait", "skip_renewals"])]
    topic: Option<String>,
    /// Skip broadcasts sent before now, or with --remember, before the file was first used.
    #[arg(long, requires = "topic")]
    new: bool,
    /// Record each broadcast in this file before handling it, and skip those already recorded.
    ///
    /// Each `watch` needs its own file. With --exec and without --new, the default is one in
    /// ~/.local/state/chitchat for this agent, topic and command. /dev/null turns that off.
    #[arg(long, value_name = "FILE", requires = "topic")]
    remember: Option<PathBuf>,
    /// Run this command, without a shell, for the current state and then for changes, which it
    /// receives on standard input. All remaining arguments go to the command, so put --exec last.
    ///
    /// Only one instance runs at a time, including its child processes. Changes that arrive in the
    /// meantime are batched for the next run, and an atomic update is never split between runs. If a
    /// run fails or times out, the next one receives the whole state, after a pause that doubles from
    /// 1s to at most 30s, or sooner after a change. Keys and values come from other nodes, so treat
    /// them as untrusted input.
    #[arg(long, num_args = 1.., allow_hyphen_values = true, value_names = ["COMMAND", "ARGS"])]
    exec: Vec<String>,
    /// Send SIGTERM to the command and its child processes after this time, and SIGKILL 5s later.
    #[arg(long, value_name = "TIME", value_parser = exec_timeout, default_value = "30s")]
    exec_timeout: Duration,
    /// Retry a command that fails or times out. This is the default, except with --topic, which
    /// handles each broadcast at most once.
    #[arg(long, requires = "exec", conflicts_with = "topic", overrides_with = "no_retry")]
    retry: bool,
    /// Do not retry a command that fails or times out, so the changes of that run are lost.
    #[arg(long, requires = "exec")]
    no_retry: bool,
    /// Do not wait for the node to catch up. The initial state may be missing live members.
    #[arg(long)]
    no_wait: bool,
    /// Skip writes that do not change the value, such as renewals by `hold`.
    #[arg(long)]
    skip_renewals: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn watch(args: &WatchArgs) -> Result<(), Failure> {
    report_misplaced_flags::<WatchArgs>("watch", &args.exec);

    until_stopped(&args.exec, args.exec_timeout, async |handler| match &args.topic {
        Some(topic) => topic::follow(args, topic, handler).await,
        None => follow_keys(args, handler).await,
    })
    .await
}

/// Why a stream of changes is no longer read.
enum Interruption {
    NodeIsGone(Failure),
    /// The command has failed, and needs a new snapshot.
    Retry,
}

async fn follow_keys(
    args: &WatchArgs,
    mut handler: Option<&mut Handler<'_>>,
) -> Result<!, Failure> {
    let client = Client::new(&args.target);
    let wait = if args.no_wait { "&wait=false" } else { "" };
    let batches = if args.exec.is_empty() { "" } else { "&batches=true" };
    let path = format!("/v1/watch?prefix={}{wait}{batches}", encoded(&args.prefix));

    // If the first attempt fails, the command ends. After that, it reconnects.
    let mut lines = client.stream(&path).await?;
    // The stream does not reveal whether keys with this prefix are hidden, now or later.
    if args.target.is_http() {
        output::notice(
            &"note: keys are hidden over HTTP unless the server's `show` lists them; to watch all \
              keys, run this on the node's host, without --url or CHITCHAT_URL",
        );
    }

    let mut backoff = (!args.no_retry).then(Backoff::default);
    loop {
        let events = Events::new(lines, args.skip_renewals);
        let follow = async {
            match &mut handler {
                Some(handler) => run(handler, events, &mut backoff).await,
                None => print(events).await.map(Interruption::NodeIsGone),
            }
        };
        let interruption = tokio::select! {
            interruption = follow => interruption?,
            never = explain_wait(&client, WAITING), if !args.no_wait => never,
        };

        let connected = match interruption {
            Interruption::NodeIsGone(gone) => Err(gone),
            Interruption::Retry => client.stream(&path).await,
        };
        lines = match connected {
            Ok(lines) => lines,
            Err(gone) => reconnect(&client, &path, &gone).await,
        };
    }
}

/// Prints events until the node is gone, and returns the reason.
async fn print(mut events: Events<'_>) -> Result<Failure, Failure> {
    loop {
        match events.next().await {
            Ok(line) => output::json_text(&line)?,
            Err(gone) => return Ok(gone),
        }
    }
}

/// Runs the command for events until the node is gone or, with a `backoff`, until a run fails.
///
/// Reads nothing while the command runs, so the node skips intermediate changes.
async fn run(
    handler: &mut Handler<'_>,
    mut events: Events<'_>,
    backoff: &mut Option<Backoff>,
) -> Result<Interruption, Failure> {
    let mut batches = Batches::new(async || events.next().await);
    let mut last_run = None;
    loop {
        let mut input = String::new();
        let collected = batches.collect(&mut input, last_run).await;
        if !input.is_empty() {
            let start = Instant::now();
            let has_succeeded = handler.handle(input).await?;
            last_run = Some(start.elapsed());

            let pause = backoff.as_mut().and_then(|backoff| backoff.record(has_succeeded));
            if let Some(pause) = pause {
                output::notice(&format!("retrying with the whole state in {pause:?}"));
                // The next snapshot will include the change that ends the pause.
                wait_to_retry(pause, batches.next()).await;
                return Ok(Interruption::Retry);
            }
        }
        if let Err(gone) = collected {
            return Ok(Interruption::NodeIsGone(gone));
        }
    }
}
