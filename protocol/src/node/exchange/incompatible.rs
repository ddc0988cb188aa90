//! Ensures that a peer without a common wire version is only reported once (rule W4).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

/// The maximum number of stored addresses. An attacker can send from any number of them.
const MAX_REPORTED: usize = 1_024;

/// Reported addresses of peers without a common wire version.
#[derive(Debug, Default)]
pub(in crate::node) struct Incompatible {
    reported: BTreeSet<SocketAddr>,
    /// The same addresses as in `reported`, oldest first.
    order: VecDeque<SocketAddr>,
}

impl Incompatible {
    /// Marks an address as reported, and returns whether it was not marked already.
    pub(in crate::node) fn report(&mut self, addr: SocketAddr) -> bool {
        let is_new = self.reported.insert(addr);
        if !is_new {
            return false;
        }

        self.order.push_back(addr);
        if self.order.len() > MAX_REPORTED
            && let Some(oldest) = self.order.pop_front()
        {
            self.reported.remove(&oldest);
        }
        debug_assert_eq!(self.reported.len(), self.order.len());
        true
    }

    #[cfg(test)]
    pub(in crate::node) fn len(&self) -> usize {
        self.reported.len().max(self.order.len())
    }

    /// Unmarks an address whose peer is compatible now, so that a later mismatch is reported again.
    pub(in crate::node) fn forget(&mut self, addr: &SocketAddr) {
        if self.reported.remove(addr) {
            self.order.retain(|reported| reported != addr);
        }
    }
}
