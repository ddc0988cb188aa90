//! `watch --topic`: handles each broadcast once.
//!
//! It reads on while a handler runs, into a backlog. The agent would disconnect a client that does
//! not read, and what waited there would be lost, as it would in a restart of the agent.

use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::time::Instant;

use chitchat_admin::api::Broadcast;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::handled::{Handled, fingerprint};
use super::handler::Handler;
use super::{RETRY_INTERVAL, WatchArgs, reconnect};
use crate::client::Client;
use crate::commands::broadcast::topic_path;
use crate::exit::Failure;
use crate::output;

/// How many broadcasts wait at most, and the bytes of their texts: as in the library.
const MAX_COUNT: usize = 65_536;
const MAX_BYTES: usize = 64 << 20;

pub(super) async fn follow(
    args: &WatchArgs,
    topic: &str,
    handler: Option<&mut Handler<'_>>,
) -> Result<Infallible, Failure> {
    let path = topic_path(topic)?;
    let handled = args.remember.as_deref().map(Handled::open).transpose()?;
    let backlog = RefCell::new(Backlog::new(handled.unwrap_or_default()));
    let added = Notify::new();
    tokio::select! {
        biased;
        failure = read(args, &path, &backlog, &added) => failure,
        failure = handle(handler, &backlog, &added) => failure,
    }
}

async fn read(
    args: &WatchArgs,
    path: &str,
    backlog: &RefCell<Backlog>,
    added: &Notify,
) -> Result<Infallible, Failure> {
    let client = Client::new(&args.target);
    let query = if args.new { "?new=true" } else { "" };
    // If the first attempt fails, the command ends.
    let mut lines = client.stream(&format!("{path}{query}")).await?;
    loop {
        match lines.next().await {
            // Blank lines keep the connection alive.
            Ok(line) if line.is_empty() => {}
            Ok(line) => {
                let broadcast = serde_json::from_str(&line).map_err(|_| args.target.foreign())?;
                backlog.borrow_mut().push(broadcast, args.new);
                added.notify_one();
            }
            // Also with --new, ask for all: some may have been sent meanwhile.
            Err(gone) => {
                lines = reconnect(&client, path, &gone).await;
                backlog.borrow_mut().connection += 1;
            }
        }
    }
}

async fn handle(
    mut handler: Option<&mut Handler<'_>>,
    backlog: &RefCell<Backlog>,
    added: &Notify,
) -> Result<Infallible, Failure> {
    loop {
        let Some(fingerprint) = backlog.borrow().waiting.front().map(|first| first.fingerprint)
        else {
            added.notified().await;
            continue;
        };
        backlog.borrow_mut().handled.insert(fingerprint)?;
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
            output::notice(&format!("missed {missed} broadcasts; handle them faster"));
        }
        let line = serde_json::to_string(&broadcast).map_err(Failure::failed)?;
        match &mut handler {
            Some(handler) => handler.finish(&(line + "\n")).await,
            // The reader of the output may be slow too.
            None => spawn_blocking(move || output::json_text(&line))
                .await
                .map_err(Failure::failed)??,
        }
    }
}

/// Times are milliseconds since the start of `watch`.
struct Waiting {
    broadcast: Broadcast,
    fingerprint: u128,
    read_at: u64,
    sent: Sent,
}

/// When and by which node a broadcast was sent, and the connection that has said so.
#[derive(Clone)]
struct Sent {
    at: i64,
    node_id: String,
    /// `None` if it was handled before this connection.
    connection: Option<u64>,
}

impl Sent {
    /// Whether this broadcast belongs before one that was read earlier. Within a connection, the
    /// agent knows that better than ages tell, and marks it as `late`. Ages are estimates, so they
    /// do not reorder the broadcasts of one sender either.
    fn is_before(&self, other: &Sent, is_late: bool) -> bool {
        let is_comparable = self.connection != other.connection && self.node_id != other.node_id;
        self.at < other.at && (is_late || is_comparable)
    }
}

/// The broadcasts that wait for the handler, oldest first.
struct Backlog {
    start: Instant,
    connection: u64,
    handled: Handled,
    waiting: VecDeque<Waiting>,
    /// The fingerprints of `waiting`, and the bytes of its texts.
    fingerprints: HashSet<u128>,
    bytes: usize,
    /// How many were dropped since the last one that was handled, here or by the agent.
    missed: u64,
    /// The youngest one that was handled.
    youngest: Option<Sent>,
}

impl Backlog {
    fn new(handled: Handled) -> Backlog {
        let (waiting, fingerprints) = Default::default();
        let start = Instant::now();
        Backlog {
            start,
            connection: 0,
            handled,
            waiting,
            fingerprints,
            bytes: 0,
            missed: 0,
            youngest: None,
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn push(&mut self, broadcast: Broadcast, is_new_only: bool) {
        let (fingerprint, read_at) = (fingerprint(&broadcast), self.now());
        let at = 0_i64.saturating_add_unsigned(read_at).saturating_sub_unsigned(broadcast.age_ms);
        let sent =
            Sent { at, node_id: broadcast.node_id.clone(), connection: Some(self.connection) };
        self.missed = self.missed.saturating_add(broadcast.missed);
        if self.handled.contains(fingerprint) {
            return self.record_handled(Sent { connection: None, ..sent });
        }
        if is_new_only && at < 0 || !self.fingerprints.insert(fingerprint) {
            return;
        }
        let is_younger = |other: &&Waiting| sent.is_before(&other.sent, broadcast.late);
        let place = self.waiting.len() - self.waiting.iter().rev().take_while(is_younger).count();
        self.bytes += broadcast.text.len();
        self.waiting.insert(place, Waiting { broadcast, fingerprint, read_at, sent });
        while self.waiting.len() > MAX_COUNT || self.bytes > MAX_BYTES {
            self.remove_oldest();
            self.missed = self.missed.saturating_add(1);
        }
    }

    /// The oldest broadcast, with its fields as of now.
    fn pop(&mut self) -> Option<Broadcast> {
        let Waiting { mut broadcast, read_at, sent, .. } = self.remove_oldest()?;
        let waited = self.now() - read_at;
        broadcast.age_ms = broadcast.age_ms.saturating_add(waited);
        broadcast.time_left_ms = broadcast.time_left_ms.saturating_sub(waited);
        broadcast.missed = std::mem::take(&mut self.missed);
        broadcast.late =
            self.youngest.as_ref().is_some_and(|youngest| sent.is_before(youngest, broadcast.late));
        self.record_handled(sent);
        Some(broadcast)
    }

    fn remove_oldest(&mut self) -> Option<Waiting> {
        let oldest = self.waiting.pop_front()?;
        self.fingerprints.remove(&oldest.fingerprint);
        self.bytes -= oldest.broadcast.text.len();
        Some(oldest)
    }

    fn record_handled(&mut self, sent: Sent) {
        if self.youngest.as_ref().is_none_or(|youngest| youngest.at <= sent.at) {
            self.youngest = Some(sent);
        }
    }
}
