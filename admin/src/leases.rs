//! Keys that several clients hold at once, as when a new run of a service overlaps with the old one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat::{ChitchatHandle, Error};
use tokio::time::Instant;

type ByKeyAndHolder = BTreeMap<(String, u64), Lease>;

/// The node is changed under this lock, so that no renewal comes between a check and a deletion.
#[derive(Default)]
pub(crate) struct Leases(Mutex<ByKeyAndHolder>);

/// The last write of a holder.
struct Lease {
    value: String,
    renewed_at: Instant,
    ttl: Duration,
}

impl Lease {
    /// `None` if that is too short for a time to live.
    fn time_left(&self, now: Instant) -> Option<Duration> {
        self.ttl.checked_sub(now - self.renewed_at).filter(|left| left.as_millis() > 0)
    }
}

impl Leases {
    pub(crate) fn renew(
        &self,
        node: &ChitchatHandle,
        holder: u64,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<Option<u64>, Error> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);
        let version = node.set_with_ttl(key, value, ttl)?;
        let lease = Lease { value: value.to_owned(), renewed_at: now, ttl };
        leases.insert((key.to_owned(), holder), lease);
        Ok(version)
    }

    /// Hands the key to the other holder whose lease lasts longest, or else deletes it.
    pub(crate) fn release(
        &self,
        node: &ChitchatHandle,
        holder: u64,
        key: &str,
    ) -> Result<Option<u64>, Error> {
        let now = Instant::now();
        let mut leases = self.unexpired(now);
        leases.remove(&(key.to_owned(), holder));
        let others = leases.iter().filter(|((held, _), _)| held == key);
        match others.filter_map(|(_, lease)| Some((lease.time_left(now)?, &lease.value))).max() {
            Some((time_left, value)) => node.set_with_ttl(key, value, time_left),
            None => node.delete(key),
        }
    }

    fn unexpired(&self, now: Instant) -> MutexGuard<'_, ByKeyAndHolder> {
        let mut leases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        leases.retain(|_, lease| lease.time_left(now).is_some());
        leases
    }
}
