//! A plain model of one run of a node: every state that it has had.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{Batch, ChitchatHandle, NodeState};
use tokio::time::Instant;

use super::schedule::Write;

#[derive(Clone)]
struct Entry {
    value: Arc<str>,
    expires_at: Option<Instant>,
}

type State = BTreeMap<String, Entry>;

/// The states of an owner, by the version from which each holds.
pub(super) struct Model {
    states: BTreeMap<u64, State>,
    /// See [`Links::expiry_lag`](super::schedule::Links::expiry_lag).
    expiry_lag: Duration,
}

impl Model {
    pub(super) fn new(expiry_lag: Duration) -> Model {
        Model { states: BTreeMap::from([(0, State::new())]), expiry_lag }
    }

    /// Makes a write on the node and in the model.
    pub(super) fn write(&mut self, node: &ChitchatHandle, write: Write) {
        let number = self.states.len() as u64;
        let set = |key: String, len| (key, Some(text(number, len)), None);
        let changes: Vec<(String, Option<String>, Option<Duration>)> = match write {
            Write::Set { key } => vec![set(key.to_string(), 20)],
            Write::Delete { key } => vec![(key.to_string(), None, None)],
            Write::Batch { key } => vec![
                set(key.to_string(), 20),
                ((key + 1).to_string(), None, None),
                set((key + 2).to_string(), 20),
            ],
            Write::Sized { bytes, value_len } => {
                let entry = |start: usize| {
                    let value = text(number << 32 | start as u64, value_len.min(bytes - start));
                    (format!("sized/{start}"), Some(value), None)
                };
                (0..bytes).step_by(value_len).map(entry).collect()
            }
            Write::Leases { count, seconds } => {
                let ttl = Some(Duration::from_secs(seconds));
                (0..count).map(|key| (format!("t{key}"), Some(number.to_string()), ttl)).collect()
            }
        };
        let (mut batch, mut state) = (Batch::new(), self.at(u64::MAX).clone());
        for (key, value, ttl) in changes {
            let Some(value) = value else {
                state.remove(&key);
                batch.delete(key);
                continue;
            };
            let expires_at = ttl.map(|ttl| Instant::now() + ttl);
            state.insert(key.clone(), Entry { value: value.as_str().into(), expires_at });
            match ttl {
                Some(ttl) => batch.set_with_ttl(key, value, ttl),
                None => batch.set(key, value),
            };
        }
        node.apply_batch(&batch).expect("it is within the limits");
        let version = node.snapshot().self_state().expect("itself").max_version();
        self.states.insert(version, state);
    }

    /// The version of the last write.
    pub(super) fn version(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// The bytes that its latest state takes on the wire, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.at(u64::MAX).iter().map(|(key, entry)| key.len() + entry.value.len() + 16).sum()
    }

    fn at(&self, version: u64) -> &State {
        self.states.range(..=version).next_back().expect("version 0 has a state").1
    }

    /// A copy is a state that its owner had, without what has expired.
    pub(super) fn check_copy(&self, copy: &NodeState) -> Result<(), String> {
        let (id, version) = (copy.id(), copy.max_version());
        let (state, mut lasting) = (self.at(version), 0);
        let is_lasting = |entry: &Entry| entry.expires_at.is_none_or(|at| Instant::now() < at);
        for (key, value) in copy.key_values().filter(|(key, _)| !is_broadcast(key)) {
            lasting += usize::from(is_lasting(self.entry(version, key, value)?));
        }
        if lasting < state.values().filter(|entry| is_lasting(entry)).count() {
            return Err(format!("a key is missing: of {id} at version {version}"));
        }
        Ok(())
    }

    /// The owner has made this write, and it has not expired.
    pub(super) fn check_write(&self, version: u64, key: &str, value: &str) -> Result<(), String> {
        // The entries of a batch have the versions before that of its state.
        let of_state = self.states.range(version..).next().map_or(version, |(version, _)| *version);
        self.entry(of_state, key, value).map(drop)
    }

    fn entry(&self, version: u64, key: &str, value: &str) -> Result<&Entry, String> {
        let entry = self.at(version).get(key).filter(|entry| *entry.value == *value);
        let entry = entry.ok_or_else(|| format!("never written: {key} at version {version}"))?;
        match entry.expires_at.map(|at| at.elapsed()) {
            Some(since) if since > self.expiry_lag => {
                Err(format!("an expired key is readable: {key}, {since:?} later"))
            }
            _ => Ok(entry),
        }
    }
}

/// Whether the library has written this key for a broadcast.
pub(super) fn is_broadcast(key: &str) -> bool {
    key.starts_with("chitchat:broadcast/")
}

/// Text that compression hardly shortens.
fn text(seed: u64, len: usize) -> String {
    let word = |index: u64| {
        let mixed = (seed << 16 ^ index).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        format!("{:016x}", (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9))
    };
    (0..len.div_ceil(16) as u64).map(word).collect()
}
