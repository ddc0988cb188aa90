//! Counts a node's streams against its limits, and finds them to close them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, Weak};

use super::stream::Shared;
use crate::sync::lock;

/// The limits on a node's streams, for both directions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "made by the transports")]
pub struct StreamLimits {
    /// The number of streams.
    pub total: usize,
    /// The number of streams with one peer.
    pub per_peer: usize,
    /// The number of concurrent dials.
    pub dials: usize,
}

impl StreamLimits {
    /// The defaults.
    pub const DEFAULT: Self = Self { total: 4_096, per_peer: 256, dials: 512 };
}

/// All streams, from their dial until both the application and the connection are done with them.
pub(super) struct Registry {
    limits: StreamLimits,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In the order of their reservation. An entry is dangling until the handshake has finished.
    slots: BTreeMap<u64, Weak<Shared>>,
    next: u64,
    per_peer: HashMap<Arc<str>, usize>,
    is_closed: bool,
}

/// Counts one stream until it is dropped.
pub(super) struct Slot {
    registry: Arc<Registry>,
    number: u64,
    node_id: Arc<str>,
}

impl Registry {
    pub(super) fn new(limits: StreamLimits) -> Arc<Self> {
        Arc::new(Self { limits, state: Mutex::default() })
    }

    /// Returns a slot for a stream with this peer, unless a limit is reached.
    pub(super) fn reserve(self: &Arc<Self>, node_id: &Arc<str>) -> Option<Slot> {
        let mut state = lock(&self.state);
        let of_peer = state.per_peer.get(node_id).copied().unwrap_or(0);
        let is_full = state.slots.len() >= self.limits.total || of_peer >= self.limits.per_peer;
        if is_full || state.is_closed {
            return None;
        }

        let number = state.next;
        state.next += 1;
        state.slots.insert(number, Weak::new());
        state.per_peer.insert(Arc::clone(node_id), of_peer + 1);
        Some(Slot { registry: Arc::clone(self), number, node_id: Arc::clone(node_id) })
    }

    /// Returns the streams that have finished their handshake.
    pub(super) fn streams(&self) -> Vec<Arc<Shared>> {
        lock(&self.state).slots.values().filter_map(Weak::upgrade).collect()
    }

    /// Admits no more streams, and returns the existing ones.
    pub(super) fn close(&self) -> Vec<Arc<Shared>> {
        lock(&self.state).is_closed = true;
        self.streams()
    }
}

impl Slot {
    /// Registers the slot's stream. Returns `false` if the registry has closed in the meantime.
    pub(super) fn fill(&self, stream: &Arc<Shared>) -> bool {
        let mut state = lock(&self.registry.state);
        state.slots.insert(self.number, Arc::downgrade(stream));
        !state.is_closed
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = lock(&self.registry.state);
        state.slots.remove(&self.number);
        match state.per_peer.get_mut(&self.node_id) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = state.per_peer.remove(&self.node_id),
        }
    }
}
