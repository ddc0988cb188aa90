//! Liveness: from heartbeats to the status of each member, until it is removed.

pub(super) mod compare;
pub(super) mod forget;
pub(super) mod heartbeats;
pub(super) mod last_call;
pub(super) mod lifecycle;
