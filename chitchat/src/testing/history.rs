//! Records a test's actions and the nodes' events in virtual time, to explain failures.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_protocol::Event;
use tokio::time::Instant;

use crate::handle::readers::stream::EventStream;

/// Maximum number of entries. The oldest are dropped.
const MAX_ENTRIES: usize = 20_000;
/// Maximum number of characters of a value that are shown.
const MAX_VALUE_CHARS: usize = 40;

/// An entry in the history of a [`Cluster`](super::Cluster).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// Virtual time since the start of the cluster.
    pub at: Duration,
    /// The action or event.
    pub what: Occurrence,
}

/// An action or event in a cluster's history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occurrence {
    /// An action of the test, such as a crash or a partition.
    Done(String),
    /// A node saw an event.
    Seen {
        /// The node's number.
        by: usize,
        /// The event, as in the node's own [`events`](crate::ChitchatHandle::events).
        event: Event,
    },
    /// Some of a node's events were not recorded, because the event stream lagged.
    Missed {
        /// The node's number.
        by: usize,
        /// Number of missing events.
        events: u64,
    },
}

impl fmt::Display for HistoryEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9.3} s  ", self.at.as_secs_f64())?;
        match &self.what {
            Occurrence::Done(what) => write!(f, "{what}"),
            Occurrence::Seen { by, event } => {
                write!(f, "  node-{by} sees: ")?;
                write_event(f, event)
            }
            Occurrence::Missed { by, events } => write!(f, "  node-{by} sees {events} more events"),
        }
    }
}

fn write_event(f: &mut fmt::Formatter<'_>, event: &Event) -> fmt::Result {
    match event {
        Event::Joined { state } => write!(f, "{} joined", state.id()),
        Event::Left { id } => write!(f, "{id} left"),
        Event::Failed { id } => write!(f, "{id} failed"),
        Event::Recovered { id } => write!(f, "{id} recovered"),
        Event::ScheduledForDeletion { id } => write!(f, "{id} is scheduled for deletion"),
        Event::Removed { id, .. } => write!(f, "{id} is removed"),
        Event::AddressesChanged { id, addrs } => write!(f, "{id} has the addresses {addrs:?}"),
        Event::CertificateChanged { id } => {
            write!(f, "{id} has a new certificate or trusts other CAs")
        }
        Event::KeySet { id, key, value, .. } => {
            let shown: String = value.chars().take(MAX_VALUE_CHARS).collect();
            let rest = if shown.len() < value.len() { "…" } else { "" };
            write!(f, "{}: {key} = {shown}{rest}", id.node_id)
        }
        Event::KeyDeleted { id, key } => write!(f, "{}: {key} is deleted", id.node_id),
        other => write!(f, "{other:?}"),
    }
}

/// A handle to a cluster's history. Clones append to the same list.
#[derive(Clone)]
pub(super) struct History {
    start: Instant,
    entries: Arc<Mutex<VecDeque<HistoryEntry>>>,
}

impl History {
    pub(super) fn new() -> History {
        History { start: Instant::now(), entries: Arc::default() }
    }

    fn entries(&self) -> MutexGuard<'_, VecDeque<HistoryEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    fn push(&self, what: Occurrence) {
        let mut entries = self.entries();
        if entries.len() == MAX_ENTRIES {
            entries.pop_front();
        }
        entries.push_back(HistoryEntry { at: self.elapsed(), what });
    }

    /// Records an action of the test.
    pub(super) fn done(&self, what: impl Into<String>) {
        self.push(Occurrence::Done(what.into()));
    }

    /// Spawns a task that records the events of node number `by`, until that node stops.
    pub(super) fn follow(&self, by: usize, mut events: EventStream) {
        let history = self.clone();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                history.push(match event {
                    Ok(event) => Occurrence::Seen { by, event },
                    Err(lagged) => Occurrence::Missed { by, events: lagged.missed },
                });
            }
        });
    }

    pub(super) fn all(&self) -> Vec<HistoryEntry> {
        self.entries().iter().cloned().collect()
    }

    /// Returns the latest entries, oldest first.
    pub(super) fn last(&self, count: usize) -> Vec<HistoryEntry> {
        let entries = self.entries();
        entries.iter().skip(entries.len().saturating_sub(count)).cloned().collect()
    }
}
