//! Remembers which peers have been reported for their wire versions (rule W4).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

/// Number of reported addresses that are remembered. Anyone can send from any number of them.
const MAX_REPORTED: usize = 1_024;

/// Reported addresses of peers without a common wire version.
#[derive(Debug, Default)]
pub(in crate::node) struct Incompatible {
    reported: BTreeSet<SocketAddr>,
    /// Oldest first.
    order: VecDeque<SocketAddr>,
}

impl Incompatible {
    /// True if this address has not been reported, or has been forgotten since.
    pub(in crate::node) fn report(&mut self, addr: SocketAddr) -> bool {
        if !self.reported.insert(addr) {
            return false;
        }
        self.order.push_back(addr);
        if self.order.len() > MAX_REPORTED
            && let Some(oldest) = self.order.pop_front()
        {
            self.reported.remove(&oldest);
        }
        true
    }

    #[cfg(test)]
    pub(in crate::node) fn len(&self) -> usize {
        self.reported.len().max(self.order.len())
    }

    /// The peer at this address now shares a version. A later one may not.
    pub(in crate::node) fn forget(&mut self, addr: &SocketAddr) {
        if self.reported.remove(addr) {
            self.order.retain(|reported| reported != addr);
        }
    }
}
