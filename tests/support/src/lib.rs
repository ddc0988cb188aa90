//! What the tests of all crates share.

pub mod clock;
pub mod log;
pub mod process;
pub mod wait;
