//! A simulated network for tests.
//!
//! It supports latency, loss, duplication, reordering, partitions and an MTU.
//!
//! All randomness comes from one seed, and time from tokio. So in a single-threaded runtime with
//! paused time (`#[tokio::test(start_paused = true)]`), a test is deterministic, and hours take
//! milliseconds. Messages need no background tasks: they wait in the receiver's bounded queue until
//! they are due.
//!
//! A node follows paused time only if you call `tokio_clock()` on its `ChitchatConfigBuilder`.
//!
//! ```
//! use std::time::Duration;
//! use chitchat_transport::memory::{Conditions, MemoryNetwork};
//!
//! let mut conditions = Conditions::default();
//! conditions.latency = Duration::from_millis(5)..=Duration::from_millis(50);
//! conditions.loss = 0.1;
//! let network = MemoryNetwork::new(7);
//! network.set_conditions(conditions);
//! let transport = network.transport(); // create one for each node
//! ```
//!
//! # Addresses
//!
//! Specific listen addresses are used as they are, and port 0 gets a new port. A node that listens
//! on an unspecified address (`0.0.0.0`, `::`) gets a new address in `10.0.0.0/8` or `fd00::/8`,
//! which only its peers see, as on a real host. [`MemorySender::network_addrs`] returns that
//! address, and [`MemoryTransport::with_host_ips`] sets it.

mod conditions;
mod connections;
mod endpoint;
mod network;
mod pipes;
mod streams;
mod transport;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use conditions::{Conditions, NetworkStats};
use network::NetworkState;
pub use transport::{MemoryReceiver, MemorySender, MemoryTransport};

/// A simulated network. Clones refer to the same network.
#[derive(Debug, Clone)]
pub struct MemoryNetwork {
    state: Arc<Mutex<NetworkState>>,
}

impl MemoryNetwork {
    /// Creates a network without latency or loss.
    ///
    /// `seed` determines all randomness after [`set_conditions`](Self::set_conditions).
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { state: Arc::new(Mutex::new(NetworkState::new(seed))) }
    }

    /// Creates a transport for one node of this network.
    #[must_use]
    pub fn transport(&self) -> MemoryTransport {
        MemoryTransport::new(self.clone())
    }

    /// Changes the conditions for all messages that are sent from now on.
    pub fn set_conditions(&self, conditions: Conditions) {
        let mut state = self.lock();
        state.conditions = conditions;
        state.revive_pipes();
    }

    /// Changes the conditions for messages from addresses in `from` to addresses in `to`.
    ///
    /// The opposite direction is unaffected. `None` restores the general conditions. Use the
    /// addresses that peers see ([`MemorySender::network_addrs`]).
    ///
    /// [`heal`](Self::heal) and [`set_conditions`](Self::set_conditions) do not affect such links.
    pub fn set_conditions_between(
        &self,
        from: &[SocketAddr],
        to: &[SocketAddr],
        conditions: Option<&Conditions>,
    ) {
        let mut state = self.lock();
        for pair in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            match conditions {
                Some(conditions) => state.links.insert(pair, conditions.clone()),
                None => state.links.remove(&pair),
            };
        }
        state.revive_pipes();
    }

    /// Drops all messages from addresses in `from` to addresses in `to`.
    ///
    /// The opposite direction is unaffected. For both directions, use
    /// [`partition`](Self::partition).
    ///
    /// Messages in transit still arrive. Use the addresses that peers see
    /// ([`MemorySender::network_addrs`]).
    pub fn block(&self, from: &[SocketAddr], to: &[SocketAddr]) {
        let mut state = self.lock();
        for from in from {
            state.blocked.extend(to.iter().map(|to| (*from, *to)));
        }
    }

    /// Lets the dials of streams from `from` to `to` time out, until [`heal`](Self::heal).
    #[doc(hidden)]
    pub fn block_dials(&self, from: &[SocketAddr], to: &[SocketAddr]) {
        let mut state = self.lock();
        for from in from {
            state.blocked_dials.extend(to.iter().map(|to| (*from, *to)));
        }
    }

    /// Undoes [`block`](Self::block) for these pairs.
    pub fn unblock(&self, from: &[SocketAddr], to: &[SocketAddr]) {
        let mut state = self.lock();
        for from in from {
            for to in to {
                state.blocked.remove(&(*from, *to));
            }
        }
        state.revive_pipes();
    }

    /// Drops all messages between the two sets of addresses, in both directions.
    pub fn partition(&self, one: &[SocketAddr], other: &[SocketAddr]) {
        self.block(one, other);
        self.block(other, one);
    }

    /// Simulates a closed port at `addr`, as after the crash of a process.
    ///
    /// Senders receive [`Inbound::Refused`](crate::Inbound::Refused) until a transport is opened
    /// there. To the failure detector, any other address without a listener looks like an
    /// unresponsive host.
    pub fn refuse_at(&self, addr: SocketAddr) {
        self.lock().refusing.insert(crate::canonical(addr));
    }

    /// Reports `addr` as an unreachable host, not a closed port, until a transport is opened there.
    /// Its streams are silent until then.
    #[doc(hidden)]
    pub fn fail_host_at(&self, addr: SocketAddr) {
        self.lock().down.insert(crate::canonical(addr));
    }

    /// Stops or resumes the streams of the transport at `addr`, as if its process were paused.
    #[doc(hidden)]
    pub fn pause_streams_at(&self, addr: SocketAddr, is_paused: bool) {
        let mut state = self.lock();
        if is_paused {
            state.paused.insert(crate::canonical(addr));
        } else {
            state.paused.remove(&crate::canonical(addr));
        }
        state.revive_pipes();
    }

    /// Removes all blocks and partitions.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.blocked.clear();
        state.blocked_dials.clear();
        state.revive_pipes();
    }

    /// Returns the counters of the whole network.
    #[must_use]
    pub fn stats(&self) -> NetworkStats {
        self.lock().stats.clone()
    }

    /// Locks the state. Ignores poisoning, so that a second panic does not hide a test's own.
    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
