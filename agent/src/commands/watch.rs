//! `chitchat watch`: prints changes or broadcasts as JSON, or runs a command for them.

use std::convert::Infallible;
use std::process::Stdio;
use std::time::Duration;

use chitchat_admin::api::{NodeCondition, WatchEvent};
use clap::Args;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::broadcast::{Handled, topic_path};
use crate::client::{Client, Lines, Target, encoded};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;

/// Changes within this time after the first are passed to the command together.
const COLLECTION_TIME: Duration = Duration::from_millis(100);
/// Time between attempts to reconnect.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Print the current state and then every change, as lines of JSON.
///
/// The state is printed when the node has caught up with its cluster. If the node restarts, its new
/// state follows.
#[derive(Args)]
pub(crate) struct WatchArgs {
    /// Only keys with this prefix.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Follow the broadcasts of this topic instead: those that have not expired, then new ones.
    ///
    /// With --exec, the command runs once for each broadcast, and gets it as a line of JSON.
    #[arg(long, conflicts_with_all = ["prefix", "no_wait"])]
    topic: Option<String>,
    /// Run this command, without a shell, for the current state and then for changes. It gets them
    /// on its standard input.
    ///
    /// Only one instance runs at a time. Changes that happen meanwhile are passed to the next one
    /// together. Keys and values come from other nodes: do not trust them.
    #[arg(long, num_args = 1.., allow_hyphen_values = true, value_names = ["COMMAND", "ARGS"])]
    exec: Vec<String>,
    /// Kill the command after this time.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30s")]
    exec_timeout: Duration,
    /// Begin at once, although a node that has just started may lack running members.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn watch(args: &WatchArgs) -> Result<(), Failure> {
    let client = Client::new(&args.target);
    let wait = if args.no_wait { "&wait=false" } else { "" };
    let path = match &args.topic {
        Some(topic) => topic_path(topic)?,
        None => format!("/v1/watch?prefix={}{wait}", encoded(&args.prefix)),
    };
    let mut handled = Handled::default();
    // If the first attempt fails, the command ends. After that, it reconnects.
    let mut lines = client.stream(&path).await?;
    loop {
        let follow = async {
            match &args.topic {
                Some(_) => follow_topic(args, lines, &mut handled).await,
                None if args.exec.is_empty() => print(lines).await,
                None => run(args, lines).await,
            }
        };
        let gone = tokio::select! {
            gone = follow => gone?,
            never = explain_wait(&client), if !args.no_wait && args.topic.is_none() => match never {},
        };
        output::notice(&format!("{gone}; waiting for it to return"));
        lines = loop {
            sleep(RETRY_INTERVAL).await;
            if let Ok(lines) = client.stream(&path).await {
                break lines;
            }
        };
    }
}

/// Says what keeps the node from sending its state, for as long as something does.
async fn explain_wait(client: &Client) -> Infallible {
    let mut explained = None;
    loop {
        sleep(RETRY_INTERVAL).await;
        let condition = client.get::<NodeCondition>("/v1/condition").await.ok();
        let Some(NodeCondition { caught_up: false, problems, .. }) = condition else {
            return std::future::pending().await;
        };
        if let Some(problem) = problems.first()
            && explained.replace(problem.kind) != Some(problem.kind)
        {
            output::notice(&format!("waiting, unless you add --no-wait: {problem}"));
        }
    }
}

/// Prints events until the node is gone, and returns the reason.
async fn print(mut lines: Lines<'_>) -> Result<Failure, Failure> {
    loop {
        match lines.next().await {
            // Blank lines keep the connection alive.
            Ok(line) if line.is_empty() => {}
            Ok(line) => output::json_text(&line)?,
            Err(gone) => return Ok(gone),
        }
    }
}

/// Prints each new broadcast, or runs the command for it, until the node is gone. Returns the reason.
async fn follow_topic(
    args: &WatchArgs,
    mut lines: Lines<'_>,
    handled: &mut Handled,
) -> Result<Failure, Failure> {
    loop {
        let line = match lines.next().await {
            Ok(line) if line.is_empty() => continue,
            Ok(line) => line,
            Err(gone) => return Ok(gone),
        };
        if !handled.insert(&serde_json::from_str(&line).map_err(|_| args.target.foreign())?) {
            continue;
        }
        if args.exec.is_empty() {
            output::json_text(&line)?;
        } else {
            execute(args, line + "\n").await?;
        }
    }
}

/// Runs the command for events until the node is gone, and returns the reason.
///
/// Reads nothing while the command runs, so the node skips intermediate changes.
async fn run(args: &WatchArgs, mut lines: Lines<'_>) -> Result<Failure, Failure> {
    // The first run gets the whole state, however long that takes to arrive.
    let mut is_in_snapshot = true;
    loop {
        let mut changes = String::new();
        let mut deadline = Instant::now();
        let gone = loop {
            let next = if changes.is_empty() {
                let first = lines.next().await;
                deadline = Instant::now() + COLLECTION_TIME;
                Some(first)
            } else if is_in_snapshot {
                Some(lines.next().await)
            } else {
                timeout_at(deadline, lines.next()).await.ok()
            };
            match next {
                Some(Ok(line)) if line.is_empty() => {}
                Some(Ok(line)) => {
                    is_in_snapshot = is_in_snapshot
                        && !matches!(serde_json::from_str(&line), Ok(WatchEvent::SnapshotEnd));
                    changes.extend([&*line, "\n"]);
                }
                Some(Err(gone)) => break Some(gone),
                None => break None,
            }
        };
        // Half a snapshot would look like a smaller cluster.
        if !changes.is_empty() && !is_in_snapshot {
            execute(args, changes).await?;
        }
        if let Some(gone) = gone {
            return Ok(gone);
        }
    }
}

/// Runs the command once. If it fails, prints that and continues.
async fn execute(args: &WatchArgs, changes: String) -> Result<(), Failure> {
    let Some((program, arguments)) = args.exec.split_first() else { return Ok(()) };
    let mut command = super::child::command(program, arguments);
    command.stdin(Stdio::piped()).kill_on_drop(true);
    let mut child = command
        .spawn()
        .map_err(|error| Failure::usage(format!("cannot run {program}: {error}; check --exec")))?;
    let mut input = child.stdin.take();
    let done = timeout(args.exec_timeout, async {
        if let Some(input) = &mut input {
            // The command may exit without reading everything.
            let _ = input.write_all(changes.as_bytes()).await;
        }
        drop(input.take());
        child.wait().await
    });
    match done.await {
        Ok(Ok(status)) if status.success() => {}
        Ok(Ok(status)) => output::notice(&format!("{program} failed: {status}")),
        Ok(Err(error)) => output::notice(&format!("{program}: {error}")),
        Err(_) => {
            let limit = humantime::format_duration(args.exec_timeout);
            output::notice(&format!("killed {program} after {limit}"));
            // Wait until the process has ended before the next one starts.
            let _ = child.kill().await;
        }
    }
    Ok(())
}
