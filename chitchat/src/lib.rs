//! Cluster membership, failure detection and shared key-value state for Rust services.
//!
//! Every node of a cluster runs this library. Without any server, it knows which other nodes exist
//! and which are alive, and has a copy of their key-values. Each node writes only its own. The
//! [`guide`] builds a service on it, step by step.
//!
//! Two nodes over QUIC with mutual TLS, which needs the feature `quic`:
//!
//! ```
//! # #[cfg(feature = "quic")]
//! use chitchat::{ChitchatConfig, quic::QuicTransport, tls::TlsConfig};
//!
//! # #[cfg(feature = "quic")]
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let secret = chitchat::tls::generate_secret()?; // in production, create it once for all nodes
//!     let transport = || TlsConfig::from_secret(&secret).map(QuicTransport::new);
//!
//!     let config = ChitchatConfig::builder("my-cluster", "node-1")
//!         .listen(["127.0.0.1:0"]) // in production, for example 0.0.0.0:7280 and [::]:7280
//!         .initial_key_values([("role", "seed")])
//!         .build()?;
//!     let seed = chitchat::spawn(config, transport()?).await?;
//!
//!     let config = ChitchatConfig::builder("my-cluster", "node-2")
//!         .listen(["127.0.0.1:0"])
//!         .seeds([seed.local_addrs()[0]]) // in production, for example seed.example.org:7280
//!         .build()?;
//!     let node = chitchat::spawn(config, transport()?).await?;
//!
//!     node.set("shard/42", "ready")?;
//!     let mut watcher = seed.live_nodes_watcher();
//!     let snapshot = watcher.wait_for(|snapshot| snapshot.live_nodes().count() == 2).await?;
//!     for state in snapshot.live_nodes() {
//!         println!("{} is alive, with {:?}", state.id(), state.key_values().collect::<Vec<_>>());
//!     }
//!
//!     node.leave().await?;
//!     node.shutdown().await?;
//!     seed.shutdown().await?;
//!     Ok(())
//! }
//! # #[cfg(not(feature = "quic"))]
//! # fn main() {}
//! ```
//!
//! # Transports
//!
//! All nodes of a cluster use the same transport, which you pass to [`spawn`]. Each works over IPv4
//! and IPv6.
//!
//! | Transport | Feature | For |
//! | --- | --- | --- |
//! | `quic::QuicTransport` | `quic` | untrusted networks, with mutual TLS |
//! | `tcp::TlsTcpTransport` | `tcp-tls` | the same, where only TCP gets through |
//! | `udp::PlainUdpTransport` | `udp` | trusted networks only: no authentication, no encryption |
//! | `tcp::PlainTcpTransport` | `tcp` | the same over TCP |
//! | [your own](#custom-transports) | | anything that carries bytes |
//!
//! # Secrets and certificates
//!
//! Mutual TLS needs one of two things:
//!
//! - **A shared secret**: `TlsConfig::from_secret(secret)`. Create it once, with
//!   `tls::generate_secret` or `openssl rand -base64 32`, and give it to all nodes. It keeps
//!   strangers out, but any holder can be any node.
//! - **A certificate for each node**, from your own CA. Then no member can impersonate another, or
//!   forge its keys:
//!
//! ```no_run
//! # #[cfg(feature = "quic")]
//! use chitchat::{ChitchatConfig, quic::QuicTransport, tls::TlsConfig};
//!
//! # #[cfg(feature = "quic")]
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The certificate has the URI chitchat://my-cluster/node-1 as a subject alternative name.
//!     // The files are watched, so you can replace them while the node runs.
//!     let identity = TlsConfig::from_pem_files("ca.pem", "cert.pem", "key.pem")?;
//!     let config = ChitchatConfig::builder("my-cluster", "node-1")
//!         .listen(["0.0.0.0:7280", "[::]:7280"])
//!         .seeds(["seed.example.org:7280"])
//!         .build()?;
//!     let node = chitchat::spawn(config, QuicTransport::new(identity)).await?;
//!     node.joined().await?;
//!     Ok(())
//! }
//! # #[cfg(not(feature = "quic"))]
//! # fn main() {}
//! ```
//!
//! # Custom transports
//!
//! A transport moves opaque bytes. Implement [`transport::Transport`], or wrap an existing one. For
//! connections, the module `connections` of the crate `chitchat-transport` has dialling, queues,
//! limits and certificate checks, and its module `conformance` tests any transport. The example
//! `stream_transport` gossips over WebSockets on an application's HTTP port, also behind a proxy.
//!
//! [`Packet`](protocol::wire::Packet) decodes and encodes every message without loss, and works with
//! serde.
//!
//! # Terms
//!
//! - A **node** is a member of a **cluster**. Its *node id* is stable over restarts. Each run has a
//!   higher *generation*, and a running node may raise it. Both together are its [`ChitchatId`].
//!   Its addresses may change.
//! - **Gossip**: once per *gossip interval* (a round), a node exchanges state with a few others.
//!   Changes reach all nodes within a number of rounds that grows with the logarithm of the
//!   cluster's size.
//! - A **seed** is an address at which a new node can find the cluster. Seeds are ordinary nodes.
//! - **Alive** or **dead**: whether heartbeats of a node still arrive, directly or through others.
//!   Each node decides for itself, so nodes may disagree for a moment.
//! - **Left**: the node has left on purpose. **Scheduled for deletion**: it has been dead or has
//!   left for half of the *dead node grace period*, and is no longer gossiped. After the full
//!   period it is removed.
//! - A **snapshot** is the state of the whole cluster as one node sees it. It never changes.
//! - **Events** are the changes between snapshots. **Notices** are other information for operators.
//!
//! # Finding the right method
//!
//! | You want | Use |
//! | --- | --- |
//! | configure a node | [`ChitchatConfig::builder`] |
//! | start it | [`spawn`], with a transport |
//! | supply addresses while it runs | [`set_seeds`](ChitchatHandle::set_seeds), [`contact`](ChitchatHandle::contact) |
//! | wait until it has the state of its cluster | [`synced`](ChitchatHandle::synced), [`joined`](ChitchatHandle::joined) |
//! | write keys | [`set`](ChitchatHandle::set), [`set_many`](ChitchatHandle::set_many), [`set_with_ttl`](ChitchatHandle::set_with_ttl), [`delete`](ChitchatHandle::delete), [`delete_after_ttl`](ChitchatHandle::delete_after_ttl), [`replace_prefix`](ChitchatHandle::replace_prefix) |
//! | set and delete several keys at once | [`apply_batch`](ChitchatHandle::apply_batch) |
//! | read the current state | [`snapshot`](ChitchatHandle::snapshot); own keys: [`get`](ChitchatHandle::get) |
//! | react when a value changes, such as the addresses of ready nodes | [`watch`](ChitchatHandle::watch) |
//! | assign keys or a leading role to nodes | [`rank`] |
//! | react when nodes come and go | [`live_nodes_watcher`](ChitchatHandle::live_nodes_watcher) |
//! | react to any change | [`watcher`](ChitchatHandle::watcher) |
//! | react to keys | [`subscribe`](ChitchatHandle::subscribe) to a prefix; its documentation shows how to call a function |
//! | send a message to all nodes | [`broadcast`](ChitchatHandle::broadcast), [`broadcasts`](ChitchatHandle::broadcasts) |
//! | see every change | [`events`](ChitchatHandle::events) |
//! | serialize what you read | all types implement `Serialize` and `Deserialize`; [as JSON](ClusterStateSnapshot#as-json) |
//! | measure the state | [`ClusterStateSnapshot::size_bytes`], [`NodeState::size_bytes`] |
//! | run a task beside the node | [`downgrade`](ChitchatHandle::downgrade): a handle that does not keep the node running |
//! | leave the cluster | [`leave`](ChitchatHandle::leave), then [`shutdown`](ChitchatHandle::shutdown) |
//! | monitor the node | [`closed`](ChitchatHandle::closed), [`stats`](ChitchatHandle::stats), [`notices`](ChitchatHandle::notices), [`health`](ChitchatHandle::health) |
//! | test an application | `chitchat::testing` (feature `testing`): a cluster in one process and virtual time |
//!
//! # Limitations
//!
//! - There is no consensus. Nodes may see different states for a while, and during a network
//!   partition both sides continue.
//! - It is not a database. Every node keeps the whole state in memory, and a node's keys disappear
//!   with it. Prefer kilobytes per node to megabytes.
//!
//! # Features
//!
//! Features only add items. The transport that you pass to [`spawn`] decides which one is used.
//!
//! - `udp` (default): `chitchat::udp`. Plain UDP, without authentication and encryption: only for
//!   trusted networks.
//! - `tcp`: `chitchat::tcp`. Plain TCP, likewise.
//! - `quic`: `chitchat::quic` and `chitchat::tls`. QUIC with mutual TLS, for untrusted networks.
//! - `tcp-tls`: `chitchat::tcp` and `chitchat::tls`. TCP with mutual TLS, for networks that block
//!   UDP.
//! - `dev-ca`: a certificate authority for development and tests.
//! - `aws-lc-rs` (default): the cryptography of mutual TLS, with post-quantum key exchange. Has no
//!   effect without `quic` and `tcp-tls`.
//! - `ring`: the same with ring, which builds faster but has no post-quantum key exchange. Turn off
//!   the default features to omit aws-lc-rs.
//! - `metrics`: exports metrics through the [`metrics`](https://docs.rs/metrics) crate. The module
//!   `chitchat::metrics` lists them.
//! - `full`: all of these.
//! - `testing`: `chitchat::testing`, a cluster in one process and virtual time, for tests of
//!   applications. Use it in `[dev-dependencies]` only: it enables tokio's `test-util`, and is
//!   therefore not in `full`.
//!
//! # Requirements
//!
//! A tokio runtime with time enabled, and with I/O if the transport needs it. The node's task runs
//! on the runtime on which you call [`spawn`], and ends with it.
//!
//! # Log
//!
//! Log lines go through `tracing`, in a span `chitchat` with the `node_id`. There is one line for
//! each change of state. Failures of this host and invalid messages are summarised at most once a
//! minute. Anything per message has the level `debug` or `trace`.
//!
//! # Further reading
//!
//! The repository has the rest of the manual: `docs/guarantees.md` says what is promised,
//! `docs/threat-model.md` against whom, and `docs/custom-transports.md` how to write a transport.
//! `docs/calls.md` secures your own HTTP, gRPC or QUIC calls, and `docs/compatibility.md` helps with
//! an existing lock file. The crate `chitchat-admin` adds an HTTP API and a live page.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod background;
mod broadcast;
mod builder;
mod clock;
#[doc(hidden)]
pub mod compat;
mod config;
mod discovery;
mod driver;
mod error;
// Its examples are tested with the other documents.
#[cfg(all(doc, not(doctest)))]
pub mod guide;
mod handle;
mod host;
mod link;
mod log_limit;
mod logging;
#[cfg(feature = "metrics")]
pub mod metrics;
mod placement;
mod platform;
mod readers;
mod seeds;
mod shared;
mod spawn;
mod stats;
mod synced;
mod taken_address;
#[cfg(feature = "testing")]
pub mod testing;

/// For the other crates of this workspace. Not part of the API.
#[doc(hidden)]
pub mod __internal {
    pub use crate::background::{lookup_host, restart_on_panic, run_blocking, warn_if_hung};
    pub use crate::seeds::{LookupTrouble, lookup_troubles, mark_remembered_seeds};
}

#[doc(hidden)]
pub use broadcast::__backlog;
pub use broadcast::{Broadcast, BroadcastError, BroadcastStream};
pub use builder::ChitchatConfigBuilder;
pub use config::{ChitchatConfig, FailureDetectorConfig};
pub use error::{CloseReason, ConfigError, Error, SpawnError};
pub use handle::{ChitchatHandle, JoinReport, WeakChitchatHandle};
pub use placement::{Candidate, rank};
pub use readers::ring::Lagged;
pub use readers::stream::{EventStream, NoticeStream, OperatorNotice};
pub use readers::subscribe::{KeyEvent, PrefixSubscription};
pub use readers::value_watcher::ValueWatcher;
pub use readers::watch::Watcher;
pub use spawn::spawn;
pub use stats::{BroadcastStats, ReportCounts, SeedStats, SendErrors, Stats};

pub use bytes;
pub use chitchat_protocol as protocol;
pub use chitchat_protocol::{
    Batch, CertificateInfo, ChitchatId, ClusterStateSnapshot, Counters, Event, FamilyStatus,
    ForgetError, Incarnation, LeaveOutcome, Limits, NodeHealth, NodeId, NodeState, NodeStatus,
    Notice, TransferStatus, VersionedValue, WriteError,
};
#[cfg(any(feature = "quic", feature = "tcp-tls"))]
pub use chitchat_tls as tls;
pub use chitchat_transport as transport;
#[cfg(feature = "quic")]
pub use chitchat_transport_quic as quic;
#[cfg(feature = "tcp")]
pub use chitchat_transport_tcp as tcp;
#[cfg(feature = "udp")]
pub use chitchat_transport_udp as udp;

/// The former name of `Watcher`.
#[deprecated(note = "use `Watcher`")]
pub type LiveNodesWatcher = Watcher;
