//! Rounds: when this node gossips, and how it finds and joins its cluster.

pub(super) mod gossip;
mod join;
