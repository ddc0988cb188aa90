//! Tests of the public API.

mod addresses;
mod batch;
#[cfg(feature = "testing")]
mod broadcast;
mod common;
mod config;
mod discovery;
#[cfg(feature = "testing")]
mod guide;
mod large_changes;
mod layers;
mod lifecycle;
mod live_values;
mod log;
mod membership;
#[cfg(feature = "metrics")]
mod metrics;
mod mirror;
mod multiplexed;
mod placement;
mod staleness;
mod streams;
#[cfg(feature = "testing")]
mod testing;
mod threads;
#[cfg(feature = "udp")]
mod udp;
mod unreachable;
mod value_limit;
mod value_watcher;
