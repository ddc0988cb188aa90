//! Values of `phi_threshold` for nodes that run in real time.
//!
//! With the short gossip intervals of tests, the default marks a process dead after a stall of less
//! than a second. The detection of closed ports does not depend on the threshold.

use std::time::Duration;

/// The longest stall of a process that tests in real time should survive.
pub const MAX_STALL: Duration = Duration::from_secs(10);

/// For tests that are not about failure detection. It tolerates about 750 intervals of silence.
pub const TOLERANT_PHI: f64 = 1_000.0;

/// For tests that wait for a node to be marked dead. It tolerates about [`MAX_STALL`] of silence.
#[must_use]
pub fn detecting_phi(gossip_interval: Duration) -> f64 {
    // The default of 8 corresponds to about six intervals.
    8.0 * MAX_STALL.div_duration_f64(gossip_interval * 6)
}
