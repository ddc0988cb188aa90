//! `chitchat values`: prints the live nodes' values as one list, or runs a command for it.

use std::time::Duration;

use chitchat_admin::__internal::{Follower, Update};
use chitchat_admin::api::Values;
use clap::Args;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::{Instant, sleep_until};

use super::follow::{
    Backoff, Handler, RUN_SPACING, exec_timeout, explain_wait, reconnect, report_misplaced_flags,
    until_stopped, wait_to_retry,
};
use super::members::key_value;
use crate::client::{Client, Target, encoded};
use crate::exit::Failure;
use crate::output::{self, Style, Table};

/// List the keys of the live nodes, such as the servers of a service.
///
/// With --watch or --exec, the list survives the isolation of this node: if all other nodes in it,
/// and at least two, fall silent together, their entries stay, and the list is marked as stale.
#[derive(Args)]
pub(crate) struct ValuesArgs {
    /// List only keys with this prefix.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// List only nodes that have this key-value pair, or with KEY!=VALUE, those that do not. If
    /// repeated, nodes must match every filter.
    #[arg(long = "where", value_name = "KEY=VALUE", value_parser = key_value)]
    key_values: Vec<String>,
    /// Print the list again whenever it changes.
    #[arg(long)]
    watch: bool,
    /// Run this command, without a shell, for the current list and whenever it changes. It receives
    /// the whole list as a line of JSON on standard input. All remaining arguments go to the
    /// command, so put --exec last. A first list that is stale and empty is skipped.
    ///
    /// Only one instance runs at a time, including its child processes. If a run fails or times
    /// out, it is repeated after a pause that doubles from 1s to at most 30s, or sooner if the list
    /// changes. Keys and values come from other nodes, so treat them as untrusted input.
    #[arg(long, num_args = 1.., allow_hyphen_values = true, value_names = ["COMMAND", "ARGS"])]
    exec: Vec<String>,
    /// Send SIGTERM to the command and its child processes after this time, and SIGKILL 5s later.
    #[arg(long, value_name = "TIME", value_parser = exec_timeout, default_value = "30s")]
    exec_timeout: Duration,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn values(args: &ValuesArgs) -> Result<(), Failure> {
    report_misplaced_flags::<ValuesArgs>("values", &args.exec);

    let client = Client::new(&args.target);
    let conditions = args.key_values.iter().map(|it| format!("&where={}", encoded(it)));
    let path =
        format!("/v1/values?prefix={}{}", encoded(&args.prefix), String::from_iter(conditions));
    if !args.watch && args.exec.is_empty() {
        let list = client.get(&path).await?;
        note_hidden_keys(&client);
        return print(&list, args.json);
    }

    let path = format!("{path}&watch=true");
    until_stopped(&args.exec, args.exec_timeout, async |handler| {
        let Some(handler) = handler else {
            return follow(args, &client, &path, |list| print(list, args.json)).await;
        };

        // The agent remembers entries for as long as the stream lasts, so it stays open during runs
        // and their pauses.
        let (latest, lists) = channel(String::new());
        tokio::select! {
            biased;
            failure = follow(args, &client, &path, |list| publish(list, &latest)) => failure,
            failure = run(handler, lists) => failure,
        }
    })
    .await
}

/// Calls `changed` with the first list, and with each that differs from the previous one.
async fn follow(
    args: &ValuesArgs,
    client: &Client,
    path: &str,
    mut changed: impl FnMut(&Values) -> Result<(), Failure>,
) -> Result<!, Failure> {
    // If the first attempt fails, the command ends. After that, it reconnects.
    let mut lines = client.stream(path).await?;
    note_hidden_keys(client);

    let mut follower = Follower::new(!args.exec.is_empty());
    loop {
        let read = async {
            loop {
                let line = match lines.next().await {
                    // Blank lines keep the connection alive.
                    Ok(line) if line.is_empty() => continue,
                    Ok(line) => line,
                    Err(gone) => return Ok::<_, Failure>(gone),
                };
                let list = serde_json::from_str(&line).map_err(|_| args.target.foreign())?;

                match follower.receive(list) {
                    Update::Changed(list) => changed(list)?,
                    Update::Unchanged => {}
                    Update::Skipped => output::notice(
                        &"not running the command for an empty list, because this node is cut off \
                          from its cluster; if its peers are gone for good, run `chitchat forget` \
                          with each one that `chitchat doctor` names",
                    ),
                }
            }
        };
        let gone = tokio::select! {
            gone = read => gone?,
            never = explain_wait(client, "waiting to catch up") => never,
        };
        lines = reconnect(client, path, &gone).await;
        follower.reconnected();
    }
}

fn publish(list: &Values, latest: &Sender<String>) -> Result<(), Failure> {
    latest.send_replace(serde_json::to_string(list).map_err(Failure::failed)? + "\n");
    Ok(())
}

/// Runs the command for the latest list, unless the previous run has succeeded with the same.
async fn run(handler: &mut Handler<'_>, mut lists: Receiver<String>) -> Result<!, Failure> {
    let mut backoff = Backoff::default();
    let mut handled = String::new();
    loop {
        let list = lists.wait_for(|list| *list != handled).await.map_err(Failure::failed)?.clone();
        let started_at = Instant::now();
        let has_succeeded = handler.handle(list.clone()).await?;

        let Some(pause) = backoff.record(has_succeeded) else {
            handled = list;
            sleep_until(started_at + RUN_SPACING).await;
            continue;
        };

        // The failed run may have undone the last successful one.
        handled.clear();
        output::notice(&format!("retrying in {pause:?}"));
        wait_to_retry(pause, lists.wait_for(|latest| *latest != list)).await;
    }
}

/// The response does not reveal whether keys with this prefix are hidden.
fn note_hidden_keys(client: &Client) {
    if client.is_http() {
        output::notice(
            &"note: keys are hidden over HTTP unless the server's `show` lists them; to list all \
              keys, run this on the node's host, without --url or CHITCHAT_URL",
        );
    }
}

fn print(list: &Values, json: bool) -> Result<(), Failure> {
    if json {
        return output::json(list);
    }

    if list.stale {
        output::notice(&"note: this node is cut off from the others, so the list may be outdated");
    }
    let mut table = Table::new(&["NODE", "KEY", "VALUE"]);
    for entry in &list.values {
        table.row([
            (Style::Bold, entry.node_id.clone()),
            (Style::Plain, entry.key.clone()),
            (Style::Plain, entry.value.clone()),
        ]);
    }
    table.print()
}
