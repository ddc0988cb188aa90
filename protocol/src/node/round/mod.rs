//! Rounds: when this node gossips, and how it finds and joins its cluster.

pub(super) mod catch_up;
pub(super) mod contacts;
pub(super) mod gossip;
pub(super) mod seeds;
