//! The attempts to connect that are in progress: how many there may be, and how long each may take.
//!
//! No attempt waits for another, because nothing tells in advance which ones are hopeless. Instead,
//! an attempt whose address stays silent ends early, and is the first to go if there are too many.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

/// For the first sign of life: a round trip of up to 2 s, and a lost packet, which costs a second.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// For the whole handshake, which takes up to four such round trips.
const FINISH_WITHIN: Duration = Duration::from_secs(10);
/// These times pass in steps. An overloaded process is late for each step, so it waits longer,
/// instead of adding repeated handshakes to its load.
const STEP: Duration = Duration::from_millis(250);
/// A node may dial this many addresses at once, however few clients it admits.
const LEAST_LIMIT: usize = 64;

/// How likely an attempt is to succeed, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Prospect {
    FailedBefore,
    Unknown,
    Answered,
}

/// The address, and a number that grows with each attempt.
type Key = (SocketAddr, u64);

/// The dial of a known node, at one or more addresses.
#[derive(Debug)]
pub(crate) struct NodeDial {
    pub(crate) node_id: Arc<str>,
    /// One of the addresses seems to refuse, so the next need not wait.
    pub(crate) refused: Notify,
}

#[derive(Debug)]
struct Entry {
    prospect: Prospect,
    dial: Option<Arc<NodeDial>>,
    /// Dropped when the attempt has to make room.
    _holds: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    next: u64,
}

/// All attempts of a transport.
#[derive(Debug)]
pub(crate) struct Attempts {
    limit: usize,
    state: Mutex<State>,
}

/// One attempt. It counts until it is dropped.
pub(super) struct Attempt<'a> {
    attempts: &'a Attempts,
    key: Key,
    held: oneshot::Receiver<()>,
}

impl Attempts {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit: limit.max(LEAST_LIMIT), state: Mutex::default() }
    }

    /// Adds an attempt. Above the limit, the oldest of those with the worst prospect expires.
    pub(super) fn begin(
        &self,
        addr: SocketAddr,
        prospect: Prospect,
        dial: Option<Arc<NodeDial>>,
    ) -> Attempt<'_> {
        let (holds, held) = oneshot::channel();
        let mut state = self.lock();
        let key = (addr, state.next);
        state.next += 1;
        state.entries.insert(key, Entry { prospect, dial, _holds: holds });
        if state.entries.len() > self.limit
            && let Some((&worst, _)) =
                state.entries.iter().min_by_key(|((_, number), entry)| (entry.prospect, *number))
        {
            state.entries.remove(&worst);
        }
        Attempt { attempts: self, key, held }
    }

    /// Something has arrived from this address.
    pub(crate) fn answered(&self, addr: SocketAddr) {
        for (_, entry) in self.lock().entries.range_mut((addr, 0)..=(addr, u64::MAX)) {
            entry.prospect = Prospect::Answered;
        }
    }

    /// The dials of nodes that wait for the first sign of life from this address.
    pub(crate) fn waiting_for(&self, addr: SocketAddr) -> Vec<Arc<NodeDial>> {
        let state = self.lock();
        let entries = state.entries.range((addr, 0)..=(addr, u64::MAX)).map(|(_, entry)| entry);
        let waiting = entries.filter(|entry| entry.prospect != Prospect::Answered);
        waiting.filter_map(|entry| entry.dial.clone()).collect()
    }

    /// Nothing that happens under this lock can panic half-way.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt<'_> {
    /// Returns when the attempt has to be given up.
    pub(super) async fn expired(&mut self) {
        let mut waited = Duration::ZERO;
        while waited < self.patience() {
            tokio::select! {
                () = sleep(STEP) => waited += STEP,
                _ = &mut self.held => return,
            }
        }
    }

    fn patience(&self) -> Duration {
        match self.attempts.lock().entries.get(&self.key).map(|entry| entry.prospect) {
            Some(Prospect::Answered) => FINISH_WITHIN,
            _ => ANSWER_WITHIN,
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.attempts.lock().entries.remove(&self.key);
    }
}
