//! The state directory.

mod default_state;
mod durability;
mod faults;
mod kills;
pub(crate) mod state;
mod stored;
