//! Isolated networks for tests.

mod network;

pub(crate) use network::{Host, Network};
