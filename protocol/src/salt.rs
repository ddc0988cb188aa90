//! Lets `CHITCHAT_SALT` change the seeds of the unit tests, which must build without other crates' files.

/// Returns another seed for each value of `CHITCHAT_SALT`, and the same one if that is unset or 0.
pub(crate) fn salted(seed: u64) -> u64 {
    let text = std::env::var("CHITCHAT_SALT").unwrap_or_else(|_| "0".into());
    let salt: u32 = text.parse().expect("CHITCHAT_SALT is a 32-bit number");
    seed.wrapping_add(u64::from(salt) << 32)
}
