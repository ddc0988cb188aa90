//! Failure detection: when does silence mean death?
//!
//! Each node decides for itself, from the heartbeats that it receives directly or through others.
//! The detector is derived from phi-accrual (Hayashibara et al., 2004).
//! docs/algorithm.md has the rules (D1 to D12).

mod health;
mod report;
mod shared;
mod silences;
mod vitals;
mod window;

pub(crate) use health::SelfHealth;
pub(crate) use report::HeartbeatReport;
pub(crate) use shared::extra_time;
pub(crate) use vitals::{Detector, Standing, Vitals, calm_timeout};

#[cfg(test)]
mod tests;
