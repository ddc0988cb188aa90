//! Simulates complete nodes in virtual time. Runs are repeatable by seed.

mod addresses;
mod binding;
mod capacity;
mod checker;
mod convergence;
mod deletion;
mod families;
mod forget;
mod hostile;
mod identity;
mod incarnations;
mod leases;
mod leave;
mod liars;
mod liveness;
mod liveness_checker;
mod membership;
mod moving;
mod network;
mod outages;
mod scale;
mod serving;
mod slow_links;
mod storm;
mod transfer;
mod watchers;
