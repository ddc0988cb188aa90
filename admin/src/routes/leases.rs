//! Keys that clients keep renewing, such as `chitchat hold`.
//!
//! A key can have several *holders*, as when a new run of a service overlaps with the old one. It
//! then has the value of the newest holder that still renews it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::HeaderMap;
use chitchat::{ChitchatHandle, Error};
use tokio::time::Instant;

use crate::api::HELD_FOR_HEADER;
use crate::headers::{HOLDER, number};

/// A lease is overdue after this share of its time to live. Holders renew after each third, so that
/// tolerates a late renewal, and still lets another holder take over before the key expires.
const OVERDUE_AFTER: f64 = 0.6;

type ByKeyAndHolder = BTreeMap<(String, u64), Lease>;

/// The node is changed under this lock, so that no renewal comes between a check and a deletion.
#[derive(Default)]
pub(crate) struct Leases(Mutex<ByKeyAndHolder>);

#[derive(Clone, Copy)]
pub(crate) struct Holder {
    number: u64,
    /// When it says that it has started, so that the order of holders outlasts this process.
    since: Instant,
}

impl Holder {
    /// `None` if the request does not come from a holder.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Holder> {
        let held_for = Duration::from_millis(number(headers, HELD_FOR_HEADER).unwrap_or(0));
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

/// The last write of a holder.
struct Lease {
    value: String,
    held_since: Instant,
    renewed_at: Instant,
    ttl: Duration,
}

impl Lease {
    /// `None` if that is too short for a time to live.
    fn time_left(&self, now: Instant) -> Option<Duration> {
        self.ttl.checked_sub(now - self.renewed_at).filter(|left| left.as_millis() > 0)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        now - self.renewed_at > self.ttl.mul_f64(OVERDUE_AFTER)
    }

    /// The lease with the highest precedence provides the key's value.
    fn precedence(&self, now: Instant) -> (bool, Instant) {
        (!self.is_overdue(now), self.held_since)
    }
}

impl Leases {
    /// Sets the key, unless a newer holder has another value.
    pub(crate) fn renew(
        &self,
        node: &ChitchatHandle,
        holder: Holder,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<Outcome, Error> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);

        // The first request decides, because the latency of later ones could change the order.
        let id = (key.to_owned(), holder.number);
        let held_since = leases.get(&id).map_or(holder.since, |lease| lease.held_since);
        let lease = Lease { value: value.to_owned(), held_since, renewed_at: now, ttl };

        let is_held = leading(&leases, key, now).is_some_and(|leader| {
            leader.precedence(now) > lease.precedence(now) && leader.value != value
        });
        let version = if is_held { None } else { node.set_with_ttl(key, value, ttl)? };
        leases.insert(id, lease);
        Ok(Outcome { version, is_held })
    }

    /// Hands the key to the next holder, or else deletes it.
    pub(crate) fn release(
        &self,
        node: &ChitchatHandle,
        holder: Holder,
        key: &str,
    ) -> Result<Option<u64>, Error> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);
        leases.remove(&(key.to_owned(), holder.number));

        let Some(Lease { value, .. }) = leading(&leases, key, now) else { return node.delete(key) };
        let with_value = of_key(&leases, key).filter(|lease| lease.value == *value);
        let time_left = with_value.filter_map(|lease| lease.time_left(now)).max();
        node.set_with_ttl(key, value, time_left.unwrap_or_default())
    }

    /// Whether a holder is expected to renew the key.
    pub(crate) fn is_held(&self, key: &str) -> bool {
        let now = Instant::now();
        of_key(&self.lock(), key).any(|lease| !lease.is_overdue(now))
    }

    fn unexpired(&self, now: Instant) -> MutexGuard<'_, ByKeyAndHolder> {
        let mut leases = self.lock();
        leases.retain(|_, lease| lease.time_left(now).is_some());
        leases
    }

    fn lock(&self) -> MutexGuard<'_, ByKeyAndHolder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn of_key<'a>(leases: &'a ByKeyAndHolder, key: &str) -> impl Iterator<Item = &'a Lease> + use<'a> {
    leases.range((key.to_owned(), 0)..=(key.to_owned(), u64::MAX)).map(|(_, lease)| lease)
}

/// Returns the lease that provides the key's value.
fn leading<'a>(leases: &'a ByKeyAndHolder, key: &str, now: Instant) -> Option<&'a Lease> {
    of_key(leases, key).max_by_key(|lease| lease.precedence(now))
}
