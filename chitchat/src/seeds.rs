//! The seeds, and the task that resolves their names regularly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_transport::AddressFamily;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::CloseReason;
use crate::host::NamedZone;
use crate::readers::stream::OperatorNotice;
use crate::shared::{Core, Publication, Shared};

/// The first pause between lookups while a name does not resolve, or no other node is alive. It
/// doubles each time, up to the configured interval.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Maximum time for a lookup. Resolvers give up after 5 or 10 s, and trying again is better than
/// waiting.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent lookups, because each takes a thread.
const MAX_LOOKUPS: usize = 16;

/// The seeds by `host:port`.
#[derive(Debug, Default)]
pub(crate) struct Seeds(BTreeMap<Arc<str>, Seed>);

#[derive(Debug, Default)]
struct Seed {
    /// Empty until it is resolved. A seed that no longer resolves keeps its last addresses.
    addrs: BTreeSet<SocketAddr>,
    /// Whether a failure has been reported.
    is_failing: bool,
}

impl Seeds {
    /// Seeds with IP addresses need no lookup, and names that stay keep their addresses.
    fn replace(&mut self, names: &[String]) {
        let kept: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        self.0.retain(|name, _| kept.contains(&**name));
        for name in kept {
            let addr = name.parse().ok().map(chitchat_transport::canonical);
            self.0.entry(name.into()).or_default().addrs.extend(addr);
        }
    }

    /// Sorted, and each only once.
    pub(crate) fn addrs(&self) -> Vec<SocketAddr> {
        let addrs: BTreeSet<_> = self.0.values().flat_map(|seed| &seed.addrs).collect();
        addrs.into_iter().copied().collect()
    }

    pub(crate) fn are_resolved(&self) -> bool {
        self.0.values().all(|seed| !seed.addrs.is_empty())
    }

    /// The address family of the seeds, if all have the same and no address in `locals` has it.
    fn missing_family(&self, locals: &[SocketAddr]) -> Option<AddressFamily> {
        let mut families =
            self.0.values().flat_map(|seed| &seed.addrs).map(|addr| AddressFamily::of(*addr));
        let has_socket = |family| {
            locals.is_empty() || locals.iter().any(|local| AddressFamily::of(*local) == family)
        };
        families.clone().next().filter(|_| !families.any(has_socket))
    }

    fn dns_names(&self) -> Vec<Arc<str>> {
        self.0.keys().filter(|name| name.parse::<SocketAddr>().is_err()).cloned().collect()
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
        // A node that counted as joined only because it had no seeds now has some to wait for.
        shared.progress.send_modify(|progress| {
            progress.joined = core.has_joined();
            progress.synced &= progress.joined;
        });
        shared.seeds_changed.notify_one();
        let snapshot = Arc::new(core.node.snapshot().clone());
        ((), core.replace(shared, snapshot))
    })
}

/// Passes the known addresses to the protocol.
fn pass_addrs(core: &mut Core, shared: &Shared) {
    let addrs = core.seeds.addrs();
    shared.tallies.seed_addresses.set(addrs.len() as u64);
    core.node.set_seed_addrs(addrs);
    shared.wake.notify_one();
}

/// Resolves names until it is dropped.
pub(crate) struct Resolver {
    shared: Arc<Shared>,
    interval: Duration,
}

impl Resolver {
    /// Gives the node its first seeds.
    pub(crate) fn new(shared: Arc<Shared>, names: &[String], interval: Duration) -> Resolver {
        let mut core = shared.core_even_if_closed();
        core.seeds.replace(names);
        pass_addrs(&mut core, &shared);
        drop(core);
        Resolver { shared, interval }
    }

    pub(crate) async fn run(self) {
        let mut pause = FIRST_PAUSE;
        let mut reported = None;
        loop {
            let names = self.shared.core_even_if_closed().seeds.dns_names();
            let has_names = !names.is_empty();
            // A change of the seeds does not cancel running lookups. Their threads cannot be
            // stopped, and would pile up.
            let all_resolved = self.look_up_all(names).await;
            let missing =
                self.shared.core_even_if_closed().seeds.missing_family(&self.shared.local_addrs);
            if let Some(family) = missing.filter(|_| missing != reported) {
                let any = if family == AddressFamily::V4 { "0.0.0.0" } else { "[::]" };
                tracing::warn!(
                    listening = ?self.shared.local_addrs,
                    "all seeds have only {family} addresses, but this node has no {family} socket; \
                     add {any} to `listen`"
                );
            }
            reported = missing;
            // `live_nodes` includes this node.
            let is_alone = self.shared.snapshot().live_nodes().nth(1).is_none();
            let (wait, next_pause) = if all_resolved && !is_alone {
                (self.interval, FIRST_PAUSE)
            } else {
                (pause, (pause * 2).min(self.interval))
            };
            pause = tokio::select! {
                biased;
                () = self.shared.seeds_changed.notified() => FIRST_PAUSE,
                () = sleep(wait), if has_names => next_pause,
            };
        }
    }

    /// Looks up all names, and passes on each result as it arrives. True if all were found.
    async fn look_up_all(&self, names: Vec<Arc<str>>) -> bool {
        let mut all_resolved = true;
        let mut waiting = names.into_iter();
        let mut lookups = JoinSet::new();
        loop {
            while lookups.len() < MAX_LOOKUPS
                && let Some(name) = waiting.next()
            {
                lookups.spawn(async move { (look_up(&name).await, name) });
            }
            let Some(done) = lookups.join_next().await else { return all_resolved };
            self.shared.tallies.seed_lookups.add(1);
            all_resolved &= matches!(done, Ok((Ok(_), _)));
            match done {
                Ok((Ok(addrs), name)) => self.record_addrs(&name, &addrs),
                Ok((Err(error), name)) => self.record_failure(&name, &error),
                // A lookup that panicked is repeated soon.
                Err(_) => {}
            }
        }
    }

    fn record_addrs(&self, name: &str, addrs: &BTreeSet<SocketAddr>) {
        let Ok(mut core) = self.shared.core() else { return };
        let Some(seed) = core.seeds.0.get_mut(name) else { return };
        let was_failing = std::mem::take(&mut seed.is_failing);
        if seed.addrs != *addrs {
            seed.addrs.clone_from(addrs);
            pass_addrs(&mut core, &self.shared);
        }
        drop(core);
        if was_failing {
            tracing::info!(seed = %name, ?addrs, "seed resolves again");
        }
    }

    fn record_failure(&self, name: &str, error: &str) {
        self.shared.tallies.seed_failures.add(1);
        let Ok(mut core) = self.shared.core() else { return };
        let Some(seed) = core.seeds.0.get_mut(name) else { return };
        if !std::mem::replace(&mut seed.is_failing, true) {
            let notice = OperatorNotice::SeedUnresolved { seed: name.into(), error: error.into() };
            core.publish_notices(vec![notice]);
            drop(core);
            tracing::warn!(seed = %name, %error, "seed does not resolve: retrying");
        }
    }
}

/// All addresses of `host:port`.
pub(crate) async fn look_up(name: &str) -> Result<BTreeSet<SocketAddr>, String> {
    if let (Err(_), Some(zone)) = (name.parse::<SocketAddr>(), NamedZone::parse(name)) {
        let addr = zone.resolve().ok_or("its zone is no interface of this host")?;
        return Ok(BTreeSet::from([addr]));
    }
    match timeout(LOOKUP_TIMEOUT, lookup_host(name)).await {
        Ok(Ok(addrs)) => {
            let addrs: BTreeSet<SocketAddr> =
                addrs.map(chitchat_transport::canonical).filter(is_dialable).collect();
            if addrs.is_empty() { Err("the name has no addresses".to_owned()) } else { Ok(addrs) }
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {LOOKUP_TIMEOUT:?}")),
    }
}

/// Some resolvers return the unspecified address for blocked names.
fn is_dialable(addr: &SocketAddr) -> bool {
    !addr.ip().is_unspecified()
}
