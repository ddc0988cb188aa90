//! Key-value state: convergence, deletion, expiry and events.

mod convergence;
mod deletion;
mod expiring_batches;
mod expiry;
mod leases;
mod stale_ttls;
mod watchers;
