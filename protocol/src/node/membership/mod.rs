//! Membership: what messages say about members, and the status of each until it is removed.
//! [`crate::liveness`] decides who is alive.

pub(super) mod compare;
pub(super) mod deaths;
pub(super) mod forget;
pub(super) mod heartbeats;
pub(super) mod lifecycle;
mod refusals;
