//! Runs beside each node: carries out the demo's requests, and reports the node's own view.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use chitchat::{
    Broadcast, ChitchatHandle, ChitchatId, Event, EventStream, NodeState, NodeStatus, Stats,
};
use chitchat_admin::api::Status;
use tokio::sync::mpsc::UnboundedReceiver;

use super::messages::{Entry, Member, Report, Request, View, now_ms};

const TOPIC: &str = "demo";
/// No listing shows a key that starts with this.
const BROADCAST_PREFIX: &str = "chitchat:broadcast/";
/// Long enough to heal a split at leisure, and see the broadcast arrive.
const BROADCAST_TTL: Duration = Duration::from_mins(10);
/// Counters change without an event, so a node reports at least this often.
const REPORT_INTERVAL: Duration = Duration::from_millis(400);
/// Maximum number of reported keys per member, and of reported broadcasts.
const MAX_ENTRIES: usize = 8;
/// Maximum length of a reported text, in characters.
const MAX_TEXT_LEN: usize = 200;

/// Runs until the sender of `requests` is dropped.
pub(super) async fn run(
    node: ChitchatHandle,
    mut requests: UnboundedReceiver<Request>,
    report: impl Fn(Report),
) {
    let mut changes = node.watcher();
    // Unlike snapshots, events include a death that lasts only a moment.
    let (_, mut events) = node.events();
    let mut broadcasts = node.broadcasts(TOPIC).ok();
    let mut reporter = Reporter::new(node);
    loop {
        report(Report::View(reporter.view()));
        tokio::select! {
            request = requests.recv() => match request {
                Some(request) => report(Report::Reply(reporter.carry_out(request))),
                None => return,
            },
            Some(broadcast) = async { broadcasts.as_mut()?.next().await } => {
                reporter.record(&broadcast);
            }
            Some(()) = next_failure(&mut events) => reporter.failures += 1,
            Ok(_) = changes.changed() => {}
            () = tokio::time::sleep(REPORT_INTERVAL) => {}
        }
    }
}

/// Waits until the node marks a member dead. `None` if the node has stopped.
async fn next_failure(events: &mut EventStream) -> Option<()> {
    while !matches!(events.next().await?, Ok(Event::Failed { .. })) {}
    Some(())
}

struct Reporter {
    node: ChitchatHandle,
    /// The node had its keys up to this version from the start.
    initial_version: u64,
    /// When the node first had each current key, by the id of its entry.
    keys_seen_at: HashMap<String, f64>,
    /// When the node sent the broadcasts that it has not read back yet.
    broadcasts_sent_at: HashMap<String, f64>,
    broadcasts: Vec<Received>,
    failures: u64,
    rejections: u64,
    rejected_at_ms: Option<f64>,
}

/// A broadcast that has arrived.
struct Received {
    entry: Entry,
    sent_at_ms: f64,
    expires_at: Instant,
}

impl Reporter {
    fn new(node: ChitchatHandle) -> Reporter {
        Reporter {
            initial_version: node.snapshot().self_state().map_or(0, |state| state.max_version()),
            node,
            keys_seen_at: HashMap::new(),
            broadcasts_sent_at: HashMap::new(),
            broadcasts: Vec::new(),
            failures: 0,
            rejections: 0,
            rejected_at_ms: None,
        }
    }

    fn carry_out(&mut self, request: Request) -> Result<(), String> {
        // Before the write, because peers may have it before this task runs again.
        let now = now_ms();
        match request {
            Request::Write { key, .. } if key.starts_with(BROADCAST_PREFIX) => {
                return Err(format!(
                    "keys that start with {BROADCAST_PREFIX} are reserved for broadcasts; type another key"
                ));
            }
            Request::Write { key, value } => {
                let version = self.node.set(key, value).map_err(|error| error.to_string())?;
                let version = version.ok_or("the key already has this value; type another one")?;
                self.keys_seen_at.insert(key_id(&self.node.id(), version), now);
            }
            Request::Broadcast { text } => {
                let sent = self.node.broadcast(TOPIC, text, BROADCAST_TTL);
                let id = sent.map_err(|error| error.to_string())?;
                self.broadcasts_sent_at.insert(broadcast_id(&self.node.id(), &id), now);
            }
            Request::Leave => {
                let node = self.node.clone();
                // The process notices the leave, waits for its outcome, and exits.
                tokio::spawn(async move { node.leave().await });
            }
            // The thread that reads the requests has acted on these.
            Request::Pause | Request::Resume => {}
        }
        Ok(())
    }

    fn record(&mut self, broadcast: &Broadcast) {
        let id = broadcast_id(&broadcast.sender, &broadcast.id);
        let entry = Entry {
            seen_at_ms: self.broadcasts_sent_at.remove(&id).unwrap_or_else(now_ms),
            id,
            owner: broadcast.sender.node_id.to_string(),
            key: None,
            value: shorten(&broadcast.text),
            value_len: broadcast.text.len(),
            written_here: broadcast.sender == self.node.id(),
            written_at_ms: None,
            delay_ms: None,
        };
        let sent_at_ms = now_ms() - broadcast.age.as_secs_f64() * 1e3;
        let expires_at = Instant::now() + broadcast.time_left;

        // Old ones that arrive after a partition must not displace the latest, even if their age is
        // underestimated.
        let is_newer =
            |(index, other): &(usize, &Received)| *index == 0 || other.sent_at_ms > sent_at_ms;
        let newer = self.broadcasts.iter().enumerate().take_while(is_newer);
        let position = if broadcast.is_late { newer.count() } else { 0 };

        self.broadcasts.insert(position, Received { entry, sent_at_ms, expires_at });
        self.broadcasts.truncate(MAX_ENTRIES);
    }

    fn view(&mut self) -> View {
        let snapshot = self.node.snapshot();
        let stats = self.node.stats();
        let now = now_ms();
        let seen_before = std::mem::take(&mut self.keys_seen_at);
        // A node that restarts no longer receives these, so its view would differ for good.
        self.broadcasts.retain(|broadcast| broadcast.expires_at > Instant::now());
        let mut view = View {
            broadcasts: self.broadcasts.iter().map(|broadcast| broadcast.entry.clone()).collect(),
            failures: self.failures,
            ..View::default()
        };
        for state in snapshot.nodes() {
            let keys = self.keys(state, |id| seen_before.get(id).copied().unwrap_or(now));
            self.keys_seen_at.extend(keys.iter().map(|key| (key.id.clone(), key.seen_at_ms)));
            view.members.insert(state.id().node_id.to_string(), self.member(state, keys, &stats));
        }
        let rejections = stats.transport.identities_rejected.values().sum();
        if rejections > self.rejections {
            self.rejections = rejections;
            self.rejected_at_ms = Some(now);
        }
        view.rejected_at_ms = self.rejected_at_ms;
        view
    }

    /// All keys of a member, newest first.
    fn keys(&self, state: &NodeState, seen_at: impl Fn(&str) -> f64) -> Vec<Entry> {
        let is_own = *state.id() == self.node.id();
        let mut keys: Vec<_> = state.iter_prefix("").collect();
        keys.sort_by_key(|(_, value)| value.version());
        let entries = keys.into_iter().rev().filter_map(|(key, value)| {
            let id = key_id(state.id(), value.version());
            Some(Entry {
                seen_at_ms: seen_at(&id),
                id,
                owner: state.id().node_id.to_string(),
                key: Some(shorten(key)),
                value: shorten(value.value()?),
                value_len: value.value()?.len(),
                written_here: is_own && value.version() > self.initial_version,
                written_at_ms: None,
                delay_ms: None,
            })
        });
        entries.collect()
    }

    fn member(&self, state: &NodeState, mut keys: Vec<Entry>, stats: &Stats) -> Member {
        let health = self.node.node_health(&*state.id().node_id).ok().flatten();
        let transport = stats.transport.peer_transports.get(&*state.id().node_id);
        let mut checksum = DefaultHasher::new();
        for key in &keys {
            key.id.hash(&mut checksum);
        }
        keys.truncate(MAX_ENTRIES);
        Member {
            status: match state.status() {
                NodeStatus::Alive => Status::Alive,
                NodeStatus::Left => Status::Left,
                _ if health.is_some_and(|health| health.has_left) => Status::Left,
                _ => Status::Dead,
            },
            addrs: state.advertise_addrs().to_vec(),
            transport: transport.map(ToString::to_string),
            port_closed: health.is_some_and(|health| health.port_closed),
            bytes_received: health.map_or(0, |health| health.bytes_received),
            checksum: format!("{:x}", checksum.finish()),
            keys,
        }
    }
}

fn key_id(owner: &ChitchatId, version: u64) -> String {
    format!("{}/{}/{version}", owner.node_id, owner.generation_id)
}

fn broadcast_id(sender: &ChitchatId, id: &str) -> String {
    format!("{}/broadcast/{id}", sender.node_id)
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_LEN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
