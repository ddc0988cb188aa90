//! Checks the tokio runtime of a test.

use std::time::Instant as RealInstant;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

const ADVICE: &str = "write a plain #[test] with chitchat::testing::for_each_seed, or \
                      #[tokio::test(start_paused = true)]";

/// Panics unless this is a single-threaded runtime with paused time.
#[track_caller]
pub(super) fn require_virtual_time() {
    let Ok(runtime) = Handle::try_current() else {
        panic!("a test cluster needs a tokio runtime; {ADVICE}");
    };
    assert!(
        runtime.runtime_flavor() == RuntimeFlavor::CurrentThread,
        "a test cluster needs a single-threaded tokio runtime, because runs with several threads \
         are not repeatable; {ADVICE}"
    );
    assert!(is_paused(), "a test cluster needs a tokio runtime with paused time; {ADVICE}");
}

/// Returns whether tokio's clock is paused.
///
/// Tokio has no function for this, but paused time does not advance while a task is running.
fn is_paused() -> bool {
    let before = Instant::now();
    let real = RealInstant::now();
    while real.elapsed().is_zero() {
        std::hint::spin_loop();
    }
    // By now the real clock has advanced, and so has tokio's unless it is paused.
    Instant::now() == before
}
