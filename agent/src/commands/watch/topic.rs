//! `watch --topic`: handles each broadcast at most once.
//!
//! It reads on while a handler runs, into a backlog. The agent would disconnect a client that does
//! not read, and what waited there would be lost, as it would in a restart of the agent.

use std::cell::RefCell;
use std::path::Path;

use chitchat::__internal::run_blocking;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::WatchArgs;
use super::backlog::Backlog;
use super::handled::{Handled, default_name};
use crate::client::{Client, View};
use crate::commands::broadcast::topic_path;
use crate::commands::follow::{Handler, RETRY_INTERVAL, reconnect};
use crate::config::OFF;
use crate::exit::Failure;
use crate::output;

pub(super) async fn follow(
    args: &WatchArgs,
    topic: &str,
    handler: Option<&mut Handler<'_>>,
) -> Result<!, Failure> {
    let path = topic_path(topic)?;
    let client = Client::new(&args.target);
    let backlog = RefCell::new(open_backlog(args, topic, &client).await?);
    let added = Notify::new();
    tokio::select! {
        biased;
        failure = read(args, &client, &path, &backlog, &added) => failure,
        failure = handle(handler, &backlog, &added) => failure,
    }
}

async fn open_backlog(args: &WatchArgs, topic: &str, client: &Client) -> Result<Backlog, Failure> {
    let uses_default_file = args.remember.is_none() && !args.new && !args.exec.is_empty();
    if uses_default_file {
        // This only needs the ids, so it asks for a list that is almost always empty.
        let agent = client.get_members("/v1/nodes?status=duplicate", View::Partial).await?;
        let handled = Handled::open_default(default_name(&agent, topic, &args.exec));
        let is_new_only = !handled.has_file();
        return Ok(Backlog::new(handled, is_new_only));
    }

    let path = args.remember.as_deref().filter(|path| *path != Path::new(OFF));
    let handled = path.map(Handled::open).transpose()?.unwrap_or_default();
    // A `watch` that continues a file must get what was sent while it restarted.
    let is_new_only = args.new && handled.is_first_use();
    Ok(Backlog::new(handled, is_new_only))
}

async fn read(
    args: &WatchArgs,
    client: &Client,
    path: &str,
    backlog: &RefCell<Backlog>,
    added: &Notify,
) -> Result<!, Failure> {
    let query = if backlog.borrow().needs_old_broadcasts() { "" } else { "?new=true" };
    // If the first attempt fails, the command ends.
    let mut lines = client.stream(&format!("{path}{query}")).await?;
    backlog.borrow_mut().handled.begin()?;
    loop {
        match lines.next().await {
            // Blank lines keep the connection alive.
            Ok(line) if line.is_empty() => {}
            Ok(line) => {
                let broadcast = serde_json::from_str(&line).map_err(|_| args.target.foreign())?;
                backlog.borrow_mut().push(broadcast)?;
                added.notify_one();
            }
            // Also with --new, ask for all: some may have been sent meanwhile.
            Err(gone) => {
                lines = reconnect(client, path, &gone).await;
                backlog.borrow_mut().record_reconnect();
            }
        }
    }
}

async fn handle(
    mut handler: Option<&mut Handler<'_>>,
    backlog: &RefCell<Backlog>,
    added: &Notify,
) -> Result<!, Failure> {
    loop {
        if !backlog.borrow_mut().note_oldest()? {
            added.notified().await;
            continue;
        }
        let started = handler.as_mut().map_or(Ok(true), |handler| handler.start());
        if !matches!(started, Ok(true)) {
            backlog.borrow_mut().handled.remove_last()?;
            started?;
            sleep(RETRY_INTERVAL).await;
            continue;
        }
        let Some(broadcast) = backlog.borrow_mut().pop() else { continue };
        if broadcast.missed > 0 {
            let missed = broadcast.missed;
            output::notice(&format!("missed {missed} broadcasts; use a faster handler"));
        }
        let line = serde_json::to_string(&broadcast).map_err(Failure::failed)?;
        match &mut handler {
            Some(handler) => {
                handler.name_input(format!(
                    "broadcast {} from node {:?}",
                    broadcast.id, broadcast.node_id
                ));
                handler.finish(line + "\n").await;
            }
            None => print(line).await?,
        }
    }
}

/// The reader of the output may be slow too, so this uses another thread if it gets one.
async fn print(line: String) -> Result<(), Failure> {
    let copy = line.clone();
    let printed = run_blocking(move || output::json_text(&copy)).await;
    printed.unwrap_or_else(|_| output::json_text(&line))
}
