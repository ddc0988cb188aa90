//! Simulates complete nodes in virtual time. Runs are repeatable by seed.

mod checkers;
mod detection;
mod keys;
mod members;
mod networks;
mod pushing;
mod security;
mod transfers;
mod whole;
