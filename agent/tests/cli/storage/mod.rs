//! The state directory.

mod archive;
mod default_state;
mod durability;
mod expiring;
mod faults;
mod faulty_disk;
mod injection;
mod kills;
mod reading;
mod space;
pub(crate) mod state;
mod stored;
