//! What the tests of all crates share.

pub mod clock;
pub mod cores;
pub mod detector;
pub mod figure;
pub mod log;
pub mod ports;
pub mod process;
#[path = "../../../transport/src/salt.rs"]
pub mod salt;
pub mod size;
pub mod text;
pub mod wait;
