#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

// A program for 0.13 reads and writes a `Chitchat` behind a lock. Here that is a *view* of the
// *native* node, a node of `chitchat-gossip`. A task keeps the view up to date. It takes the same
// lock, so it sees all the writes that the program made under one lock, and applies them as one
// batch.
//
//   program ── set ──► Chitchat ── batch ──► native node ── own keys ──► node of 0.13 (bridge)
//           ◄── get ──          ◄── copies ──────┴──────────────────────────┘

#[cfg(feature = "bridge")]
mod bridge;
mod config;
mod copies;
mod earlier_runs;
mod handle;
mod id;
mod listeners;
mod message;
mod state;
mod task;
pub mod transport;
mod value;
mod view;
mod writes;

/// The library that this crate runs on, `chitchat-gossip`: its transports, and the API to port to.
pub use chitchat as native;
pub use config::{CatchupCallback, ChitchatConfig, FailureDetectorConfig, ProtocolVersion};
pub use handle::{ChitchatHandle, spawn_chitchat};
pub use id::ChitchatId;
pub use listeners::{KeyChangeEvent, ListenerHandle};
pub use message::{ChitchatEnvelope, ChitchatMessage, Deserializable, Serializable};
pub use state::{ClusterStateSnapshot, NodeState};
pub use value::{DeletionStatus, Heartbeat, Version, VersionedValue};
pub use view::Chitchat;

/// Sends log lines to the output of the running test, unless a subscriber is set already.
#[cfg(feature = "testsuite")]
pub fn setup_tracing_for_tests() {
    tracing_subscriber::fmt().with_test_writer().try_init().ok();
}
