//! The task that resolves the names of the [seeds](crate::shared::seeds) periodically.
//!
//! Lookups have no timeout of their own. With an unresponsive name server and a few search domains,
//! the system's resolver can take a minute, and a retry would take just as long. Each lookup
//! therefore runs to completion, concurrently with those of other names. However, glibc can wait
//! forever for an answer over TCP, so an additional lookup starts when one is overdue.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat_transport::AddressFamily;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::Instrument as _;

#[cfg(test)]
use self::tests::lookup_host;
use crate::logging::missing_socket;
use crate::shared::seeds::{FAILURE_GRACE, Seed, pass_addrs};
use crate::shared::watcher::{Scope, Watcher};
use crate::shared::{Core, Shared};
#[cfg(not(test))]
use crate::system::background::lookup_host;
use crate::system::host::NamedZone;
use crate::types::notice::OperatorNotice;

/// The first pause between lookups while a name does not resolve, or the node lacks a live seed. It
/// doubles each time, up to the configured interval.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// A lookup that takes longer is reported. Resolvers wait this long for a silent name server.
const SLOW_LOOKUP: Duration = Duration::from_secs(5);
/// Maximum number of concurrent lookups, because each takes a thread. With three names, a name server
/// can hang for months before they are used up.
const MAX_LOOKUPS: usize = 64;

/// Whether this node has live peers, and whether the live members include a seed.
///
/// Without a live seed, lookups are urgent: the names may now point to new nodes that have no
/// peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connectivity {
    Alone,
    /// No live member, including this node, has a seed's address.
    WithoutSeed,
    WithSeed,
}

/// Resolves names until it is dropped.
pub(crate) struct Resolver {
    shared: Arc<Shared>,
    /// The time between lookups while all is well.
    interval: Duration,
    /// The running lookups. Changing the seeds does not cancel them, because their threads cannot
    /// be stopped and would pile up.
    lookups: JoinSet<()>,
    /// The latest lookup of each name, while it runs.
    pending: BTreeMap<Arc<str>, Pending>,
    /// Enforces [`MAX_LOOKUPS`].
    threads: Arc<Semaphore>,
    /// The missing address family that was last logged, so that the warning is not repeated.
    reported_family: Option<AddressFamily>,
}

/// A lookup that is still running.
struct Pending {
    task: AbortHandle,
    started_at: Instant,
    /// The time after which an additional lookup starts. It doubles with each overdue lookup in a
    /// row.
    overdue_after: Duration,
}

impl Resolver {
    /// Creates the resolver, and immediately passes the seeds with IP addresses to the node.
    pub(crate) fn new(shared: Arc<Shared>, names: &[String], interval: Duration) -> Resolver {
        let mut core = shared.core_even_if_closed();
        core.seeds.replace(names);
        pass_addrs(&mut core, &shared);
        drop(core);

        Resolver {
            shared,
            interval,
            lookups: JoinSet::new(),
            pending: BTreeMap::new(),
            threads: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            reported_family: None,
        }
    }

    /// Looks up all names in rounds, with exponential backoff while lookups are urgent.
    pub(crate) async fn run(mut self) {
        let mut members = Watcher::new(&self.shared.published, Scope::Members);
        let mut connectivity = Connectivity::Alone;
        let mut pause = FIRST_PAUSE;

        loop {
            let has_names = self.start_lookups();
            let started_at = Instant::now();
            let mut looked_up_at = started_at;

            // Wait for the next round, and compute the pause after it. Each finished lookup or
            // membership change can alter the urgency, and with it the deadline.
            pause = loop {
                self.pending.retain(|_, lookup| !lookup.task.is_finished());
                if self.pending.is_empty() {
                    self.report_missing_family();
                }

                let current = self.connectivity();
                if current != connectivity {
                    connectivity = current;
                    pause = FIRST_PAUSE;
                }
                let is_urgent = connectivity != Connectivity::WithSeed
                    || self.shared.core_even_if_closed().seeds.has_failing_name();
                let wait = if is_urgent { pause } else { self.interval };
                let end_of_grace =
                    self.shared.core_even_if_closed().seeds.next_end_of_grace(looked_up_at);

                tokio::select! {
                    biased;
                    () = self.shared.seeds_changed.notified() => break FIRST_PAUSE,
                    Some(ended) = self.lookups.join_next() => {
                        if let Err(error) = ended && error.is_panic() {
                            tracing::error!(%error, "seed lookup failed: retrying");
                        }
                    }
                    () = sleep_until(started_at + wait), if has_names => {
                        break if is_urgent { (pause * 2).min(self.interval) } else { FIRST_PAUSE };
                    }
                    // Only another failure is reported, and the next round may be far off.
                    () = sleep_until(end_of_grace.unwrap_or(started_at)), if end_of_grace.is_some() => {
                        self.start_lookups();
                        looked_up_at = Instant::now();
                    }
                    Ok(_) = members.changed(), if has_names => {}
                }
            };
        }
    }

    /// Looks up each name whose last lookup has finished or is overdue.
    ///
    /// Returns whether any seed is a DNS name.
    fn start_lookups(&mut self) -> bool {
        let names = self.shared.core_even_if_closed().seeds.dns_names();
        for name in &names {
            let overdue_after = match self.pending.get(name) {
                None => SLOW_LOOKUP * 2,
                Some(last) if last.started_at.elapsed() >= last.overdue_after => {
                    last.overdue_after * 2
                }
                Some(_) => continue,
            };

            let started_at = Instant::now();
            let lookup =
                Lookup { shared: Arc::clone(&self.shared), name: Arc::clone(name), started_at };
            let task = self.lookups.spawn(lookup.run(Arc::clone(&self.threads)).in_current_span());
            self.pending.insert(Arc::clone(name), Pending { task, started_at, overdue_after });
        }

        !names.is_empty()
    }

    fn connectivity(&self) -> Connectivity {
        let seeds = self.shared.core_even_if_closed().seeds.addrs();
        let is_seed = |addr: &SocketAddr| seeds.binary_search(addr).is_ok();
        let snapshot = self.shared.snapshot();

        // `live_nodes` includes this node.
        if snapshot.live_nodes().nth(1).is_none() {
            Connectivity::Alone
        } else if snapshot.live_nodes().any(|node| node.advertise_addrs().iter().any(is_seed)) {
            Connectivity::WithSeed
        } else {
            Connectivity::WithoutSeed
        }
    }

    /// Warns if no seed can be reached, because the node has no socket of their address family.
    fn report_missing_family(&mut self) {
        let listening = &self.shared.local_addrs;
        let missing = self.shared.core_even_if_closed().seeds.missing_family(listening);
        if missing != self.reported_family
            && let Some(family) = missing
        {
            let problem = missing_socket(family);
            tracing::warn!(?listening, "all seeds have only {family} addresses, but {problem}");
        }
        self.reported_family = missing;
    }
}

/// One lookup of a seed's name.
struct Lookup {
    shared: Arc<Shared>,
    name: Arc<str>,
    started_at: Instant,
}

impl Lookup {
    /// Resolves the name, and records the result.
    async fn run(self, threads: Arc<Semaphore>) {
        let mut answer = pin!(async {
            let _thread = threads.acquire().await;
            look_up(&self.name).await
        });
        let quick_answer = timeout(SLOW_LOOKUP, &mut answer).await.ok();
        let is_slow = quick_answer.is_none();
        self.record_speed(is_slow);
        let answer = match quick_answer {
            Some(answer) => answer,
            None => answer.await,
        };

        self.shared.tallies.seed_lookups.add(1);
        match answer {
            Ok(addrs) => self.record_addrs(&addrs),
            Err(error) => self.record_failure(&error),
        }
    }

    /// Returns the seed to update, unless it was removed or a later lookup has already resolved it.
    fn seed<'a>(&self, core: &'a mut Core) -> Option<&'a mut Seed> {
        let seed = core.seeds.by_name.get_mut(&self.name)?;
        (seed.asked_at <= Some(self.started_at)).then_some(seed)
    }

    fn record_speed(&self, is_slow: bool) {
        let Ok(mut core) = self.shared.core() else { return };
        let Some(seed) = self.seed(&mut core) else { return };
        let was_slow = std::mem::replace(&mut seed.is_slow, is_slow);
        if is_slow && !was_slow && !seed.is_failure_reported {
            let error = format!("no answer within {SLOW_LOOKUP:?}; still waiting").into();
            let notice = OperatorNotice::SeedUnresolved { seed: Arc::clone(&self.name), error };
            core.publish_notices(vec![notice]);
            drop(core);
            tracing::warn!(seed = %self.name, "seed lookup is slow: waiting; check the name servers");
        }
    }

    fn record_addrs(&self, addrs: &BTreeSet<SocketAddr>) {
        let Ok(mut core) = self.shared.core() else { return };
        let Some(seed) = self.seed(&mut core) else { return };

        seed.asked_at = Some(self.started_at);
        seed.failure = None;
        let was_reported = std::mem::take(&mut seed.is_failure_reported);
        if seed.addrs != *addrs {
            seed.addrs.clone_from(addrs);
            pass_addrs(&mut core, &self.shared);
        }
        drop(core);

        if was_reported {
            tracing::info!(seed = %self.name, ?addrs, "seed resolves again");
        }
    }

    fn record_failure(&self, error: &str) {
        self.shared.tallies.seed_failures.add(1);
        tracing::debug!(seed = %self.name, %error, "seed lookup failed");

        let Ok(mut core) = self.shared.core() else { return };
        let Some(seed) = self.seed(&mut core) else { return };

        let failing_since = seed.failure.as_ref().map_or(self.started_at, |(since, _)| *since);
        seed.failure = Some((failing_since, error.into()));
        if seed.is_failure_reported || failing_since.elapsed() < FAILURE_GRACE {
            return;
        }
        seed.is_failure_reported = true;

        let notice =
            OperatorNotice::SeedUnresolved { seed: Arc::clone(&self.name), error: error.into() };
        core.publish_notices(vec![notice]);
        drop(core);
        tracing::warn!(seed = %self.name, %error, "seed does not resolve: retrying");
    }
}

/// Returns all addresses of `host:port`, waiting for as long as the system's resolver takes.
///
/// # Errors
///
/// Returns the reason if there is no address that can be dialled.
pub async fn look_up(name: &str) -> Result<BTreeSet<SocketAddr>, String> {
    if name.parse::<SocketAddr>().is_err()
        && let Some(zone) = NamedZone::parse(name)
    {
        let addr = zone.resolve().ok_or("its zone is not an interface of this host")?;
        return Ok(BTreeSet::from([addr]));
    }

    let addrs = lookup_host(name).await.map_err(|error| error.to_string())?;
    let addrs: BTreeSet<SocketAddr> =
        addrs.map(chitchat_transport::canonical).filter(is_dialable).collect();
    if addrs.is_empty() { Err("the name has no addresses".to_owned()) } else { Ok(addrs) }
}

/// Returns whether an address is specific. Some resolvers return `0.0.0.0` for blocked names.
fn is_dialable(addr: &SocketAddr) -> bool {
    !addr.ip().is_unspecified()
}
