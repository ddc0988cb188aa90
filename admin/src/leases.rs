//! Keys that clients keep renewing, such as `chitchat hold`.
//!
//! A key can have several *holders*, as when a new run of a service overlaps with the old one. It
//! then has the value of the newest holder that still renews it. Other clients cannot change a held
//! key, because the next renewal would undo that. A change that is accepted, because the holder has
//! stalled or this process is new, takes precedence over its renewals.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use chitchat::{ChitchatHandle, Error, VersionedValue};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::duration::format_duration;
use crate::error_response::ErrorResponse;
use crate::headers::{HELD_FOR, HOLDER, Intent, number};
use crate::key_store::KeyStore;

/// A lease is overdue after this share of its time to live. Holders renew after each third, so that
/// tolerates a late renewal, and still lets another holder take over before the key expires.
const OVERDUE_AFTER: f64 = 0.6;
/// A lease is also overdue after this time without a request. Holders send one every second.
const MAX_SILENCE: Duration = Duration::from_secs(4);
/// So many revoked leases are remembered. Most belong to killed holders, which never ask again.
const MAX_REVOKED: usize = 1_024;

type ByKeyAndHolder = BTreeMap<(String, u64), Lease>;

pub(crate) struct Leases {
    node: ChitchatHandle,
    /// The node is changed under this lock, so that no renewal comes between a check and a change.
    leases: Mutex<ByKeyAndHolder>,
    /// The overdue leases whose keys another client has deleted, oldest first. Locked after `leases`.
    revoked: Mutex<VecDeque<(String, u64)>>,
    store: Option<Arc<dyn KeyStore>>,
    /// The node's later writes are changes, as opposed to its configuration.
    initial_version: u64,
}

pub(crate) struct Holder {
    number: u64,
    /// When it says that it has started, so that the order of holders outlasts this process.
    since: Instant,
}

impl Holder {
    /// `None` if the request does not come from a holder.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Holder> {
        let held_for = Duration::from_millis(number(headers, HELD_FOR).unwrap_or(0));
        let now = Instant::now();
        let since = now.checked_sub(held_for).unwrap_or(now);
        Some(Holder { number: number(headers, HOLDER)?, since })
    }
}

/// The result of a change of one key.
pub(crate) struct Outcome {
    /// `None` if nothing has changed.
    pub(crate) version: Option<u64>,
    /// Whether the value of another client, which holds the key, takes precedence.
    pub(crate) is_held: bool,
}

/// Why a holder's request has no effect on the key, or on its stored value.
pub(crate) enum NoEffect {
    /// The holder has no lease to release.
    NotNeeded,
    /// Another client has changed the key.
    Displaced,
    Rejected(Error),
}

impl From<Error> for NoEffect {
    fn from(error: Error) -> NoEffect {
        NoEffect::Rejected(error)
    }
}

/// Why a key was not changed.
pub(crate) enum Refusal {
    /// `free_in` applies if no holder renews the key again.
    Held {
        key: String,
        free_in: Duration,
    },
    ByNode(Error),
}

impl From<Refusal> for ErrorResponse {
    fn from(refusal: Refusal) -> ErrorResponse {
        let (key, free_in) = match refusal {
            Refusal::Held { key, free_in } => (key, free_in),
            Refusal::ByNode(error) => return error.into(),
        };

        let seconds = free_in.as_secs() + u64::from(free_in.subsec_nanos() > 0);
        let error = format!(
            "the key {key:?} is held by `chitchat hold`; stop that process first, or if it was \
             killed, try again in {}",
            format_duration(Duration::from_secs(seconds))
        );
        ErrorResponse::new(StatusCode::CONFLICT, error)
    }
}

/// The last write of a holder.
struct Lease {
    value: String,
    held_since: Instant,
    renewed_at: Instant,
    confirmed_at: Instant,
    ttl: Duration,
    /// Hands the key over when the lease becomes overdue. Dropping it cancels that.
    timer: JoinSet<()>,
}

impl Lease {
    /// `None` if that is too short for a time to live.
    fn time_left(&self, now: Instant) -> Option<Duration> {
        self.ttl.checked_sub(now - self.renewed_at).filter(|left| left.as_millis() > 0)
    }

    fn overdue_in(&self, now: Instant) -> Duration {
        let renewal = self.ttl.mul_f64(OVERDUE_AFTER).saturating_sub(now - self.renewed_at);
        renewal.min(MAX_SILENCE.saturating_sub(now - self.confirmed_at))
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.overdue_in(now).is_zero()
    }

    /// The lease with the highest precedence provides the key's value.
    fn precedence(&self, now: Instant) -> (bool, Instant) {
        (!self.is_overdue(now), self.held_since)
    }
}

impl Leases {
    pub(crate) fn new(node: ChitchatHandle, store: Option<Arc<dyn KeyStore>>) -> Leases {
        let initial_version = node.snapshot().self_state().map_or(0, |own| own.max_version());
        Leases { node, leases: Mutex::default(), revoked: Mutex::default(), store, initial_version }
    }

    /// Sets the key, unless a newer holder has another value, or another client has changed it.
    pub(crate) fn renew(
        self: &Arc<Self>,
        holder: &Holder,
        intent: Intent,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<Outcome, NoEffect> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);
        let id = (key.to_owned(), holder.number);
        let previous = leases.get(&id);
        if previous.is_none() && self.is_displaced(&leases, &id, value, intent) {
            return Err(NoEffect::Displaced);
        }

        let is_current = intent == Intent::Confirm
            && self.node.get(key).is_some_and(|current| *current == *value);
        let confirmed = previous.filter(|_| is_current);
        let mut lease = Lease {
            value: value.to_owned(),
            // The first request decides, because the latency of later ones could change the order.
            held_since: previous.map_or(holder.since, |lease| lease.held_since),
            renewed_at: confirmed.map_or(now, |lease| lease.renewed_at),
            confirmed_at: now,
            ttl,
            timer: JoinSet::new(),
        };

        let is_held = leading(&leases, key, now).is_some_and(|leader| {
            leader.precedence(now) > lease.precedence(now) && leader.value != value
        });
        let writes = !is_held && confirmed.is_none();
        let version = if writes { self.node.set_with_ttl(key, value, ttl)? } else { None };

        let overdue_in = lease.overdue_in(now);
        lease.timer.spawn(hand_over_after(overdue_in, Arc::downgrade(self), key.to_owned()));
        leases.insert(id, lease);
        Ok(Outcome { version, is_held })
    }

    /// Whether a holder without a lease would undo the change of another client.
    fn is_displaced(
        &self,
        leases: &ByKeyAndHolder,
        id: &(String, u64),
        value: &str,
        intent: Intent,
    ) -> bool {
        let (key, snapshot) = (&id.0, self.node.snapshot());
        let entry = snapshot.self_state().and_then(|own| own.get_versioned(key));
        // After a pause of this process, the holder's own write can outlast its lease.
        let is_own =
            |entry: &VersionedValue| entry.value() == Some(value) && entry.deadline().is_some();
        let entry = entry.filter(|entry| entry.value().is_some() && !is_own(entry));
        // The holder's first write has removed any value that was stored before it.
        let is_stored = self.store.as_ref().is_some_and(|store| store.has_value(key));
        let is_changed =
            entry.is_some_and(|entry| is_stored || entry.version() > self.initial_version);
        let is_from_holder = of_key(leases, key).next().is_some();

        intent != Intent::Acquire
            && ((is_changed && !is_from_holder) || self.revoked().contains(id))
    }

    /// Hands the key to the next holder, or else deletes it.
    pub(crate) fn release(&self, holder: &Holder, key: &str) -> Result<Outcome, NoEffect> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);
        leases.remove(&(key.to_owned(), holder.number)).ok_or(NoEffect::NotNeeded)?;

        let version = self.follow_leader(&leases, key, now)?;
        Ok(Outcome { version, is_held: is_held(&leases, key, now) })
    }

    /// Makes a change for a client that is no holder, unless one of its keys is held.
    pub(crate) fn unless_held<'a, T>(
        &self,
        keys: impl IntoIterator<Item = &'a String>,
        change: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Refusal> {
        let keys: BTreeSet<&String> = keys.into_iter().collect();
        let mut leases = self.lock();

        check_free(&leases, keys.iter().copied())?;
        let changed = change().map_err(Refusal::ByNode)?;

        // A later holder would otherwise hand the key back to an overdue one.
        leases.retain(|id, lease| {
            let is_changed = keys.contains(&id.0);
            if is_changed {
                self.revoke(id, lease);
            }
            !is_changed
        });
        Ok(changed)
    }

    /// Keeps the holder from restoring its key, unless another value does that.
    fn revoke(&self, id: &(String, u64), lease: &Lease) {
        if self.node.get(&id.0).is_some_and(|value| *value != *lease.value) {
            return;
        }

        let mut revoked = self.revoked();
        if revoked.len() == MAX_REVOKED {
            revoked.pop_front();
        }
        revoked.push_back(id.clone());
    }

    /// Fails if one of the keys is held.
    pub(crate) fn check_free<'a>(
        &self,
        keys: impl Iterator<Item = &'a String>,
    ) -> Result<(), Refusal> {
        check_free(&self.lock(), keys)
    }

    /// Gives the key the value of its leading lease, or deletes it if it has none.
    fn follow_leader(
        &self,
        leases: &ByKeyAndHolder,
        key: &str,
        now: Instant,
    ) -> Result<Option<u64>, Error> {
        let Some(leader) = leading(leases, key, now) else { return self.node.delete(key) };

        let with_value = of_key(leases, key).filter(|lease| lease.value == leader.value);
        let time_left = with_value.filter_map(|lease| lease.time_left(now)).max();
        self.node.set_with_ttl(key, &leader.value, time_left.unwrap_or_default())
    }

    fn unexpired(&self, now: Instant) -> MutexGuard<'_, ByKeyAndHolder> {
        let mut leases = self.lock();
        leases.retain(|_, lease| lease.time_left(now).is_some());
        leases
    }

    fn revoked(&self) -> MutexGuard<'_, VecDeque<(String, u64)>> {
        self.revoked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, ByKeyAndHolder> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The next renewal of another holder could come after the key has expired, if that holder has a
/// longer time to live.
async fn hand_over_after(delay: Duration, shared: Weak<Leases>, key: String) {
    sleep(delay).await;
    let Some(shared) = shared.upgrade() else { return };

    let now = Instant::now();
    let leases = shared.unexpired(now);
    if is_held(&leases, &key, now) {
        // The holder gets the same error with its next renewal.
        let _ = shared.follow_leader(&leases, &key, now);
    }
}

fn check_free<'a>(
    leases: &ByKeyAndHolder,
    mut keys: impl Iterator<Item = &'a String>,
) -> Result<(), Refusal> {
    let now = Instant::now();
    let Some(key) = keys.find(|key| is_held(leases, key, now)) else { return Ok(()) };

    let free_in = of_key(leases, key).map(|lease| lease.overdue_in(now)).max();
    Err(Refusal::Held { key: key.clone(), free_in: free_in.unwrap_or_default() })
}

/// Whether a holder is expected to renew the key.
fn is_held(leases: &ByKeyAndHolder, key: &str, now: Instant) -> bool {
    of_key(leases, key).any(|lease| !lease.is_overdue(now))
}

fn of_key<'a>(leases: &'a ByKeyAndHolder, key: &str) -> impl Iterator<Item = &'a Lease> + use<'a> {
    leases.range((key.to_owned(), 0)..=(key.to_owned(), u64::MAX)).map(|(_, lease)| lease)
}

/// Returns the lease that provides the key's value.
fn leading<'a>(leases: &'a ByKeyAndHolder, key: &str, now: Instant) -> Option<&'a Lease> {
    of_key(leases, key).max_by_key(|lease| lease.precedence(now))
}
