//! Chooses between the quick default run of the unit tests and the full one of `.ci/run full`.

/// Returns `full` if `CHITCHAT_ALL_SEEDS=1` is set, and `quick` otherwise.
pub(crate) fn quick_or_full<T>(quick: T, full: T) -> T {
    let is_full_run = std::env::var("CHITCHAT_ALL_SEEDS").is_ok_and(|value| value == "1");
    if is_full_run { full } else { quick }
}
