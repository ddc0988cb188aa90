//! The state directory.

mod default_state;
mod durability;
mod faults;
mod faulty_disk;
mod kills;
mod reading;
pub(crate) mod state;
mod stored;
