//! Plain types: the configuration, errors, statistics, and what else needs no running node.

pub(crate) mod broadcast;
pub(crate) mod broadcast_error;
pub(crate) mod builder;
pub(crate) mod config;
pub(crate) mod error;
#[cfg(feature = "metrics")]
pub(crate) mod metrics;
pub(crate) mod notice;
pub(crate) mod placement;
pub(crate) mod stats;
#[cfg(feature = "testing")]
mod test_advice;
