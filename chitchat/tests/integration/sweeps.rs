//! Sweeps of seeds, which run in full only with `CHITCHAT_ALL_SEEDS=1`, as in `.ci/run`.

/// How many of `count` seeds to run: all, or a quarter.
pub(crate) fn seeds_to_run(count: u64) -> u64 {
    let runs_all = std::env::var("CHITCHAT_ALL_SEEDS").is_ok_and(|value| value == "1");
    if runs_all { count } else { count.div_ceil(4) }
}
