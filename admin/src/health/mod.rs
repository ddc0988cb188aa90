//! The one verdict on a node's condition.
//!
//! The readiness probe, watchers, replies to writes, the live page, and in the agent also `doctor`,
//! `members`, `trust`, the log and the service manager all read it, so that they cannot disagree. It
//! is computed when it is asked for.

mod facts;
pub(crate) mod files;
pub(crate) mod lookups;
pub(crate) mod rejections;
mod verdict;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chitchat::__internal::{
    join_stage, lookup_troubles, missing_stored_peers, reach_stage, stale_replicas,
};
use chitchat::protocol::JoinStage;
use chitchat::{ChitchatHandle, Error, NodeId, Stats};
use tokio::time::Instant;

use self::facts::Facts;
use self::files::{FileFault, Files};
use self::verdict::FileFaults;
pub(crate) use self::verdict::listed;
use crate::access::Access;
use crate::api::{NodeCondition, ProblemKind};
use crate::health::rejections::Rejections;
use crate::key_store::KeyStore;
use crate::leases::Leases;
use crate::writer::Writer;

pub(crate) struct Checkup {
    pub(crate) node: ChitchatHandle,
    pub(crate) leases: Arc<Leases>,
    pub(crate) writer: Arc<Writer>,
    store: Option<Arc<dyn KeyStore>>,
    since: Instant,
    pub(crate) rejections: Arc<Rejections>,
    caught_up: AtomicBool,
    /// Why files cannot be used, as the agent has reported it.
    file_faults: Mutex<BTreeMap<Files, FileFault>>,
}

impl fmt::Debug for Checkup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkup").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Checkup {
    pub(crate) fn new(node: ChitchatHandle, store: Option<Arc<dyn KeyStore>>) -> Checkup {
        let (since, rejections) = (Instant::now(), Rejections::follow(&node));
        let leases = Arc::new(Leases::new(node.clone(), store.clone()));
        let writer = Arc::new(Writer::new(node.clone(), Arc::clone(&leases), store.clone()));
        let caught_up = AtomicBool::new(false);
        let file_faults = Mutex::default();
        Checkup { node, leases, writer, store, since, rejections, caught_up, file_faults }
    }

    pub(crate) fn condition(&self, access: &Access) -> NodeCondition {
        let faults = FileFaults {
            storage: self.store.as_ref().and_then(|store| store.fault()),
            reported: self.file_faults.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        };
        let stale = stale_replicas(&self.node, verdict::MAX_NAMED);
        let facts = Facts { lookup_troubles: lookup_troubles(&self.node), ..Facts::gather(self) };
        facts.condition(access, &self.oversized(), &stale, faults)
    }

    pub(crate) fn set_file_fault(&self, files: Files, fault: Option<FileFault>) {
        let mut faults = self.file_faults.lock().unwrap_or_else(PoisonError::into_inner);
        match fault {
            Some(fault) => faults.insert(files, fault),
            None => faults.remove(&files),
        };
    }

    /// See [`Facts::held_back`].
    pub(crate) fn held_back(&self) -> Option<ProblemKind> {
        Facts::gather(self).held_back()
    }

    /// Whether the node has stored peers, and has not caught up with any peer since its start.
    pub(crate) fn misses_stored_peers(&self) -> bool {
        !missing_stored_peers(&self.node).is_empty()
    }

    /// The time since the start, without pauses of this process.
    fn time_awake(&self, stats: &Stats) -> Duration {
        let rounds = u32::try_from(stats.protocol.rounds).unwrap_or(u32::MAX);
        self.since.elapsed().min(self.node.gossip_interval().saturating_mul(rounds))
    }

    /// Whether the node has received the state of a cluster, or has no seed except itself.
    pub(crate) fn has_joined(&self) -> bool {
        join_stage(&self.node) >= JoinStage::Joined
    }

    /// Records whether the node has caught up by now, and returns that.
    ///
    /// It never becomes false again, so that new seeds do not take a first node out of service.
    pub(crate) fn update_caught_up(&self) -> bool {
        let caught_up = join_stage(&self.node) >= JoinStage::CaughtUp;
        self.caught_up.fetch_or(caught_up, Ordering::Relaxed) || caught_up
    }

    /// Waits until the node has caught up. Fails if it stops first.
    pub(crate) async fn caught_up(&self) -> Result<(), Error> {
        while !self.update_caught_up() {
            reach_stage(&self.node, JoinStage::CaughtUp).await?;
        }
        Ok(())
    }

    /// The nodes whose state exceeds a limit of this one, with the limit.
    fn oversized(&self) -> Vec<(NodeId, &'static str)> {
        // The health of all members of a large cluster takes milliseconds.
        if self.node.stats().protocol.deltas_frozen == 0 {
            return Vec::new();
        }
        let members = self.node.health().unwrap_or_default().into_iter();
        members.filter_map(|(node_id, health)| Some((node_id, health.exceeded_limit?))).collect()
    }
}
