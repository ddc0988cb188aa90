//! The switch that changes the seeds of all tests in this repository.
//!
//! The crates of test tools include this file by its path, because they cannot depend on this
//! version of this crate. It therefore uses only the standard library.

use std::sync::LazyLock;
use std::{env, panic};

const VARIABLE: &str = "CHITCHAT_SALT";

static SALT: LazyLock<u32> = LazyLock::new(|| {
    let Some(text) = env::var_os(VARIABLE) else { return 0 };
    let salt = text.to_str().and_then(|text| text.parse().ok());
    let salt = salt.unwrap_or_else(|| panic!("{VARIABLE} is {text:?}; set it to a 32-bit number"));
    print_after_each_panic(salt);
    salt
});

/// Returns another seed for each value of `CHITCHAT_SALT`, and the same one if that is unset or 0.
///
/// # Panics
///
/// Panics if the environment variable is not a 32-bit number.
#[must_use]
pub fn salted(seed: u64) -> u64 {
    // Unlike XOR, an addition is not undone if two layers apply it.
    seed.wrapping_add(u64::from(*SALT) << 32)
}

#[expect(clippy::print_stderr, reason = "it explains a failed test")]
fn print_after_each_panic(salt: u32) {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        previous(panic);
        eprintln!("note: to reproduce this, set {VARIABLE}={salt}");
    }));
}
