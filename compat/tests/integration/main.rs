//! Tests of the API of 0.13, and of the bridge.

mod bridge;
mod common;
mod lifecycle;
mod migration;
mod state;
