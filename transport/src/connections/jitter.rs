//! Randomizes delays, so that nodes that have failed together do not dial together.
//!
//! This is the only randomness in dialling, so a test that fixes it is reproducible.

use std::time::Duration;

use rand::{Rng, RngExt};

#[cfg(test)]
thread_local! {
    /// Replaces the random factor on this thread.
    pub(super) static FIXED: std::cell::Cell<Option<f64>> = const { std::cell::Cell::new(None) };
}

/// Returns a random duration between half of `delay` and all of it.
pub(super) fn jittered(delay: Duration, rng: &mut impl Rng) -> Duration {
    let factor = rng.random_range(0.5..1.0);
    #[cfg(test)]
    let factor = FIXED.get().unwrap_or(factor);
    delay.mul_f64(factor)
}
