//! Maintains the member list: records heartbeats, applies changes of status, and removes members.
//!
//! The decision whether a member is alive is made by [`crate::liveness`].

pub(super) mod compare;
pub(super) mod deaths;
pub(super) mod forget;
pub(super) mod heartbeats;
pub(super) mod lifecycle;
mod refusals;
