//! Chooses between the quick default run and the full run, which `.ci/run full` uses.
//!
//! The quick run may use fewer seeds, nodes, repetitions or bytes. It must keep every kind of test,
//! every transport and every attack.
//!
//! The protocol and the simulation read the same environment variable themselves. Depending on this
//! unoptimized crate would slow their tests down, as the profiles in `Cargo.toml` explain.

/// Returns whether this is the full run, which `CHITCHAT_ALL_SEEDS=1` selects.
#[must_use]
pub fn is_full_run() -> bool {
    std::env::var("CHITCHAT_ALL_SEEDS").is_ok_and(|value| value == "1")
}

/// Returns `full` in the full run, and `quick` otherwise.
#[must_use]
pub fn quick_or_full<T>(quick: T, full: T) -> T {
    if is_full_run() { full } else { quick }
}

/// Returns `count` in the full run, and a tenth of it, rounded up, otherwise.
#[must_use]
pub fn seeds_to_run(count: u64) -> u64 {
    quick_or_full(count.div_ceil(10), count)
}

/// Returns whether this is the quick run, and if so, reports the calling test as skipped.
///
/// Use it only for an expensive variant of a test that the quick run includes.
#[must_use]
#[allow(clippy::print_stdout, reason = "it says what is skipped")]
pub fn skips_in_quick_run() -> bool {
    if is_full_run() {
        return false;
    }
    println!("skipped: this test only runs with CHITCHAT_ALL_SEEDS=1");
    true
}
