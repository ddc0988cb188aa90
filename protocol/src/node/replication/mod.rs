//! Keeps this node's copies of other nodes' logs up to date.
//!
//! A *log* is one node's key-value pairs in the order of its writes, and a *delta* carries some of
//! its entries. Gossip carries small changes directly. Large ones are only announced, and then
//! [transferred](crate::transfers) separately.
//!
//! - [`compare`] determines from a peer's digest what each side is missing.
//! - [`apply`] checks incoming deltas, and admits their owners as members.
//! - [`verify`] checks credentials and signatures.
//! - [`ledger`] rate-limits the expensive work that peers can cause.
//! - [`staleness`] reports how far the copies are behind.
//!
//! The numbered rules that these modules cite are in `docs/internals/algorithm.md`.

pub(super) mod apply;
pub(super) mod compare;
pub(super) mod ledger;
pub(super) mod staleness;
pub(super) mod verify;
