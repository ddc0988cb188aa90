//! What the agent and its API read and record about a node's seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chitchat_protocol::__internal::Inspector;

use crate::handle::ChitchatHandle;
use crate::shared::seeds::{Seed, pass_facts};
use crate::types::error::Error;

/// A problem with the DNS lookups of a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupTrouble {
    /// The last lookup failed.
    Failing {
        /// Its error.
        error: Arc<str>,
        /// Whether lookups have failed for long enough to be logged.
        is_lasting: bool,
    },
    /// The last lookup was slow, or is still running.
    Slow {
        /// Whether any lookup has succeeded.
        has_addrs: bool,
    },
}

impl LookupTrouble {
    fn of(seed: &Seed) -> Option<LookupTrouble> {
        match seed.failure.clone() {
            Some((_, error)) => Some(Self::Failing { error, is_lasting: seed.is_failure_reported }),
            None => seed.is_slow.then_some(Self::Slow { has_addrs: !seed.addrs.is_empty() }),
        }
    }
}

/// Returns the seeds whose lookups are failing or slow.
#[must_use]
pub fn lookup_troubles(node: &ChitchatHandle) -> BTreeMap<Arc<str>, LookupTrouble> {
    let core = node.shared().core_even_if_closed();
    let seeds = core.seeds.by_name.iter();
    seeds.filter_map(|(name, seed)| Some((Arc::clone(name), LookupTrouble::of(seed)?))).collect()
}

/// Makes the node look up its seeds now, instead of after its current pause.
pub fn repeat_lookups(node: &ChitchatHandle) {
    node.shared().seeds_changed.notify_one();
}

/// Marks the seeds that were `stored` as peers before a restart. They are optional, unless they are
/// also `configured`.
pub fn mark_stored_peers(node: &ChitchatHandle, stored: &[String], configured: &[String]) {
    let shared = node.shared();
    let mut core = shared.core_even_if_closed();
    core.seeds.stored = stored.iter().cloned().collect();
    core.seeds.only_stored = stored.iter().filter(|it| !configured.contains(it)).cloned().collect();
    pass_facts(&mut core);
    shared.wake.notify_one();
}

/// Returns the seeds that were [only stored as peers](mark_stored_peers).
#[must_use]
pub fn stored_seeds(node: &ChitchatHandle) -> BTreeSet<String> {
    node.shared().core_even_if_closed().seeds.only_stored.clone()
}

/// Returns the addresses of the stored peers, unless the node has [`rejoined`].
///
/// While there are any, the node's cluster may be running without it, even if it counts as synced.
#[must_use]
pub fn missing_stored_peers(node: &ChitchatHandle) -> BTreeSet<String> {
    let shared = node.shared();
    if shared.progress.borrow().has_cluster_state {
        return BTreeSet::new();
    }
    shared.core_even_if_closed().seeds.stored.clone()
}

/// Waits until the node has caught up with peers, and not merely as its own only seed.
///
/// # Errors
///
/// Returns [`Error::Closed`] if the node stops first.
pub async fn rejoined(node: &ChitchatHandle) -> Result<(), Error> {
    node.wait_for(|progress| progress.has_cluster_state.then_some(())).await
}

/// Returns the seeds from which the node is still waiting for a reply, as they were given to it.
#[must_use]
pub fn silent_seeds(node: &ChitchatHandle) -> Vec<String> {
    let core = node.shared().core_even_if_closed();
    let silent = BTreeSet::from_iter(Inspector::new(&core.node).silent_seeds());

    let is_silent = |seed: &Seed| seed.addrs.is_empty() || !seed.addrs.is_disjoint(&silent);
    let seeds = core.seeds.by_name.iter().filter(|(_, seed)| is_silent(seed));
    seeds.map(|(name, _)| name.to_string()).collect()
}
