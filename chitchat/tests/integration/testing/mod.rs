//! Tests of the test cluster for applications.

mod determinism;
mod guarantees;
mod joining;
mod leaving;
mod life;
mod mistakes;
mod network;
mod only_seed;
mod paused_leases;
mod peer_streams;
mod rough_starts;
mod seeds;
mod states;
mod stopping;
mod stopping_streams;
mod tasks;
