//! Joining, restarting, leaving, and the removal of members.

mod dead;
mod forget;
mod identity;
mod incarnations;
mod last_push;
mod leave;
mod membership;
mod stale_seeds;
mod syncing;
