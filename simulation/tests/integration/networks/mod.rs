//! Addresses, topologies, and what transports provide.

mod addresses;
mod capacity;
mod families;
mod moving;
mod packets;
pub(crate) mod topologies;
