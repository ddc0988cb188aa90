//! Rounds: with whom this node gossips and when, and how it finds and joins its cluster.

pub(super) mod active_set;
pub(super) mod catch_up;
pub(super) mod contacts;
pub(super) mod gossip;
pub(super) mod partners;
pub(super) mod seeds;
