//! The *seeds*, which are the addresses through which a node joins its cluster.
//!
//! The protocol decides how long a starting node waits for them. This module only passes on what
//! lookups and the transport have found.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{Notice, SeedFacts};
use chitchat_transport::{AddressFamily, Report, UnreachableReason};
use tokio::time::Instant;

use super::{Core, Publication, Shared};
use crate::system::host::NamedZone;
use crate::types::error::CloseReason;
use crate::types::notice::OperatorNotice;

/// How long the lookups of a name must keep failing before that is reported. Resolvers fail now and
/// then, and containers that start together get their names one after the other.
pub(crate) const FAILURE_GRACE: Duration = Duration::from_secs(10);

/// A node's seeds, indexed by `host:port`, and the results of resolving them.
#[derive(Debug, Default)]
pub(crate) struct Seeds {
    pub(crate) by_name: BTreeMap<Arc<str>, Seed>,
    /// The seeds that were stored as peers before a restart.
    pub(crate) stored: BTreeSet<String>,
    /// Those of them that are not also configured.
    pub(crate) only_stored: BTreeSet<String>,
    /// The addresses that have a closed port or no route.
    unreachable: BTreeSet<SocketAddr>,
    /// The addresses whose port was closed according to the latest report about them.
    closed: BTreeSet<SocketAddr>,
    /// Whether a peer is running, but it and this node do not accept each other.
    has_met_rejection: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Seed {
    /// Empty until it is resolved. A seed that no longer resolves keeps its last addresses.
    pub(crate) addrs: BTreeSet<SocketAddr>,
    /// The start of the first lookup that has failed since the last success, and the latest error.
    pub(crate) failure: Option<(Instant, Arc<str>)>,
    /// Whether those failures have been reported.
    pub(crate) is_failure_reported: bool,
    /// Whether a slow lookup has been reported, and no quick one has followed.
    pub(crate) is_slow: bool,
    /// The start of the lookup that returned `addrs`. Results of earlier lookups are ignored.
    pub(crate) asked_at: Option<Instant>,
}

impl Seed {
    pub(crate) fn is_failing(&self) -> bool {
        self.failure.is_some()
    }
}

impl Seeds {
    /// Replaces the list of seeds.
    ///
    /// IP addresses are usable immediately, and names that remain keep their resolved addresses.
    pub(crate) fn replace(&mut self, names: &[String]) {
        let kept: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        self.by_name.retain(|name, _| kept.contains(&**name));
        for name in kept {
            let addr = name.parse().ok().map(chitchat_transport::canonical);
            self.by_name.entry(name.into()).or_default().addrs.extend(addr);
        }
    }

    /// Returns the addresses of all seeds, sorted and without duplicates.
    pub(crate) fn addrs(&self) -> Vec<SocketAddr> {
        let addrs: BTreeSet<_> = self.by_name.values().flat_map(|seed| &seed.addrs).collect();
        addrs.into_iter().copied().collect()
    }

    /// Returns the seeds that were not merely stored.
    fn configured(&self) -> impl Iterator<Item = (&Arc<str>, &Seed)> {
        self.by_name.iter().filter(|(name, _)| !self.only_stored.contains(&***name))
    }

    /// Returns whether the configuration lists this address itself, rather than a name that has it.
    pub(crate) fn lists(&self, addr: &SocketAddr) -> bool {
        let is_address =
            |name: &str| name.parse::<SocketAddr>().is_ok() || NamedZone::parse(name).is_some();
        self.configured().any(|(name, seed)| seed.addrs.contains(addr) && is_address(name))
    }

    /// Returns whether a configured seed has this address.
    pub(crate) fn is_configured(&self, addr: &SocketAddr) -> bool {
        self.configured().any(|(_, seed)| seed.addrs.contains(addr))
    }

    /// Returns whether this address is a seed only because a peer had it before a restart.
    pub(crate) fn is_only_stored(&self, addr: &SocketAddr) -> bool {
        self.by_name.values().any(|seed| seed.addrs.contains(addr)) && !self.is_configured(addr)
    }

    fn facts(&self) -> SeedFacts {
        let configured: BTreeSet<_> = self.configured().flat_map(|(_, seed)| &seed.addrs).collect();
        let stored = self.addrs().into_iter().filter(|addr| !configured.contains(addr));

        let mut facts = SeedFacts::default();
        facts.has_unresolved_name = !self.are_resolved();
        facts.closed.clone_from(&self.closed);
        facts.stored_peers = stored.collect();
        facts.has_met_rejection = self.has_met_rejection;
        facts
    }

    pub(crate) fn are_resolved(&self) -> bool {
        self.by_name.values().all(|seed| !seed.addrs.is_empty())
    }

    pub(crate) fn has_failing_name(&self) -> bool {
        self.by_name.values().any(|seed| seed.is_failing() || seed.addrs.is_empty())
    }

    /// Returns the first time after `after` at which a failing name's [`FAILURE_GRACE`] ends.
    pub(crate) fn next_end_of_grace(&self, after: Instant) -> Option<Instant> {
        let ends =
            self.by_name.values().filter_map(|seed| Some(seed.failure.as_ref()?.0 + FAILURE_GRACE));
        ends.filter(|end| *end > after).min()
    }

    fn families(&self) -> impl Iterator<Item = AddressFamily> {
        self.by_name.values().flat_map(|seed| &seed.addrs).map(|addr| AddressFamily::of(*addr))
    }

    /// Returns the address family that some seeds have, but none of `locals`.
    pub(crate) fn skipped_family(&self, locals: &[SocketAddr]) -> Option<AddressFamily> {
        self.families().find(|family| !has_socket(locals, *family))
    }

    /// Returns the seeds' address family, if they all have the same and none of `locals` has it.
    pub(crate) fn missing_family(&self, locals: &[SocketAddr]) -> Option<AddressFamily> {
        self.skipped_family(locals)
            .filter(|skipped| self.families().all(|family| family == *skipped))
    }

    pub(crate) fn dns_names(&self) -> Vec<Arc<str>> {
        self.by_name.keys().filter(|name| name.parse::<SocketAddr>().is_err()).cloned().collect()
    }
}

/// Replaces the seeds of a node.
pub(crate) fn set(shared: &Shared, names: Vec<String>) -> Result<(), CloseReason> {
    shared.with_core(|core, _| {
        if core.node.config().seeds == names {
            return ((), Publication::default());
        }

        core.seeds.replace(&names);
        core.node.set_seed_names(names);
        pass_addrs(core, shared);
        shared.seeds_changed.notify_one();

        // A node that counted as joined only because it had no seeds now has some to wait for.
        core.node.publish();
        let stage = core.node.join_stage();
        let snapshot = Arc::new(core.node.snapshot().clone());
        let publication = core.replace(shared, snapshot);
        shared.progress.send_modify(|progress| progress.stage = stage);
        ((), publication)
    })
}

/// Records a notice which shows that the stored seeds are not gone.
pub(crate) fn observe_notice(core: &mut Core, notice: &OperatorNotice) {
    let seeds = &mut core.seeds;
    let is_rejection = match notice {
        OperatorNotice::Transport(
            Report::IdentityRejected { addr, .. } | Report::RejectedByPeer { addr, .. },
        ) => seeds.is_only_stored(addr),
        OperatorNotice::Node(Notice::NodeRejected { .. }) => true,
        _ => false,
    };

    if is_rejection && !seeds.has_met_rejection {
        seeds.has_met_rejection = true;
        pass_facts(core);
    }
}

/// Returns whether a report about a seed describes a normal situation, which is not logged.
pub(crate) fn is_routine(core: &Core, report: &Report, locals: &[SocketAddr]) -> bool {
    is_about_former_address(core, report) || may_other_family_work(core, report, locals)
}

/// Returns whether a report only says that a stored address is unreachable, although the node has
/// found a peer. That is normal after a restart with new addresses, and needs no warning.
fn is_about_former_address(core: &Core, report: &Report) -> bool {
    let Report::Unreachable { node_id: None, addr, .. } = report else { return false };
    // `live_nodes` includes this node.
    core.seeds.is_only_stored(addr) && core.node.snapshot().live_nodes().nth(1).is_some()
}

/// Returns whether a report only says that one address family fails, while a starting node may still
/// reach its seed over the other. That is normal if either host lacks a family, and needs no warning.
fn may_other_family_work(core: &Core, report: &Report, locals: &[SocketAddr]) -> bool {
    let Report::Unreachable { node_id: None, addr, reason } = report else { return false };
    if !is_conclusive(reason) || core.node.is_synced() {
        return false;
    }

    let is_alternative = |other: &SocketAddr| {
        let family = AddressFamily::of(*other);
        family != AddressFamily::of(*addr)
            && has_socket(locals, family)
            && !core.seeds.unreachable.contains(other)
    };
    // A missing route says nothing about one particular seed, so any other seed can replace it.
    let has_no_route = *reason == UnreachableReason::NetworkUnreachable;
    let seeds = core.seeds.configured().map(|(_, seed)| &seed.addrs);
    seeds.filter(|addrs| has_no_route || addrs.contains(addr)).flatten().any(is_alternative)
}

/// Returns whether this is a response of the network, which waiting would not change.
fn is_conclusive(reason: &UnreachableReason) -> bool {
    use UnreachableReason::{HostUnreachable, NetworkUnreachable, PortClosed, Prohibited};

    matches!(reason, PortClosed | HostUnreachable | NetworkUnreachable | Prohibited)
}

fn has_socket(locals: &[SocketAddr], family: AddressFamily) -> bool {
    locals.is_empty() || locals.iter().any(|local| AddressFamily::of(*local) == family)
}

/// Records whether a seed is unreachable, and whether its port is closed. It is still contacted.
pub(crate) fn observe_report(core: &mut Core, report: &Report) {
    let (addr, reason) = match report {
        Report::Unreachable { addr, reason, .. } => (addr, Some(reason)),
        Report::RejectedByPeer { addr, .. } | Report::IdentityRejected { addr, .. } => (addr, None),
        _ => return,
    };
    let Core { node, seeds, .. } = core;
    if node.is_synced() || !seeds.by_name.values().any(|seed| seed.addrs.contains(addr)) {
        return;
    }

    if reason.is_some_and(is_conclusive) {
        seeds.unreachable.insert(*addr);
    }
    if reason == Some(&UnreachableReason::PortClosed) {
        seeds.closed.insert(*addr);
    } else {
        seeds.closed.remove(addr);
    }
    pass_facts(core);
}

/// Tells the protocol what is known about the seeds, apart from their addresses.
pub(crate) fn pass_facts(core: &mut Core) {
    core.node.set_optional_seed_addrs(core.seeds.unreachable.iter().copied().collect());
    core.node.set_seed_facts(core.seeds.facts());
}

/// Passes the known addresses to the protocol.
pub(crate) fn pass_addrs(core: &mut Core, shared: &Shared) {
    let addrs = core.seeds.addrs();
    shared.tallies.seed_addresses.set(addrs.len() as u64);
    core.seeds.unreachable.retain(|addr| addrs.binary_search(addr).is_ok());
    core.seeds.closed.retain(|addr| addrs.binary_search(addr).is_ok());
    core.node.set_seed_addrs(addrs);
    pass_facts(core);
    shared.wake.notify_one();
}
