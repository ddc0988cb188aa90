//! The sans-I/O core of chitchat: cluster membership, phi-accrual failure detection, and versioned
//! key-values that spread by scuttlebutt anti-entropy.
//!
//! It has no sockets, clock, threads or global randomness: you pass messages and the time to a
//! [`Node`], and it returns what to send and when to wake it. Most users want the `chitchat` crate,
//! which drives a node on tokio. Use this crate to write a driver or a transport, to simulate, or
//! to read and write the wire format ([`wire`]).
//!
//! # Driving a node
//!
//! After every call that changes a node, fetch its outputs, then wait until
//! [`Node::poll_timeout`], or until a message arrives:
//!
//! 1. [`Node::poll_transmit`] until `None`: hand the messages to the transport. Never wait for it:
//!    drop a message that cannot be sent now.
//! 2. [`Node::publish`]: the state as readers see it, if it changed.
//! 3. [`Node::poll_notice`] until `None`: log them.
//!
//! A node with a notary also asks for its credential: see `Node::poll_claim`. Here is a complete
//! loop without one, with two nodes and a network that takes no time:
//!
//! ```
//! use chitchat_protocol::{Config, LinkLimits, Node, Origin, Timestamp};
//! use std::net::SocketAddr;
//!
//! let addrs: [SocketAddr; 2] = ["10.0.0.1:7280".parse()?, "10.0.0.2:7280".parse()?];
//! let mut now = Timestamp::ZERO;
//! let mut nodes = Vec::new();
//! for (name, addr) in ["alice", "bob"].into_iter().zip(addrs) {
//!     let mut config = Config::new("example", name);
//!     config.advertise_addrs = vec![addr];
//!     let mut node = Node::new(config, LinkLimits::default(), addr.port().into(), now)?;
//!     node.set_seed_addrs(vec![addrs[0]]);
//!     nodes.push(node);
//! }
//! nodes[0].set("role", "indexer", now)?;
//!
//! // Ten seconds of gossip.
//! while now < Timestamp::from_millis(10_000) {
//!     for me in 0..nodes.len() {
//!         if nodes[me].poll_timeout() <= now {
//!             nodes[me].handle_timeout(now);
//!         }
//!         while let Some(transmit) = nodes[me].poll_transmit() {
//!             let reply = transmit.target.last_path.map(|path| path.remote);
//!             let to = reply.or(transmit.target.addrs.first().copied());
//!             let Some(peer) = addrs.iter().position(|addr| Some(*addr) == to) else { continue };
//!             let origin = Origin::unverified(addrs[me], 0);
//!             nodes[peer].handle_message(&origin, &transmit.bytes, now);
//!         }
//!         nodes[me].publish();
//!     }
//!     now = now + std::time::Duration::from_millis(1);
//! }
//!
//! let seen_by_bob = nodes[1].snapshot();
//! assert_eq!(seen_by_bob.live_nodes().count(), 2);
//! assert_eq!(seen_by_bob.node("alice").and_then(|alice| alice.get("role")), Some("indexer"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//!
//! - A deleted key never comes back, and an unchanged key never disappears.
//! - At most one incarnation of a node is visible at any time.
//! - No bytes from a peer make a node panic or allocate without bound.
//!
//! `docs/algorithm.md` in the repository explains the algorithm and its terms. Its rules have
//! numbers, such as K1, which the code cites.

mod addresses;
mod catch_up;
mod certificate;
mod changes;
mod config;
pub mod digest;
mod error;
mod event;
#[cfg(feature = "__fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod id;
mod leave;
mod limits;
mod liveness;
mod log;
mod members;
pub mod message;
mod node;
mod partners;
mod path;
mod pushes;
mod snapshot;
mod time;
mod transfers;
mod tuning;
pub mod wire;

pub use addresses::{FamilyStatus, HostAddr, Routes};
pub use certificate::CertificateInfo;
#[doc(hidden)]
pub use changes::Changes;
pub use changes::{diff, diff_members, diff_prefix};
pub use chitchat_notary::{Notary, NotaryError, PublicKey, Signature};
pub use config::Config;
pub use error::{ConfigError, DecodeError, ForgetError, WriteError};
pub use event::{Event, Notice};
pub use id::{ChitchatId, Incarnation, NodeId};
pub use leave::LeaveOutcome;
pub use limits::{Limits, LinkLimits};
pub use log::{Batch, DeltaEntry, DeltaOp, Head, Lease, LogDelta, Progress, Root, VersionedValue};
#[doc(hidden)]
pub use log::{Draft, Writes};
pub use node::{Counters, Footprint, Node, NodeHealth, Transmit};
pub use path::{Origin, Path, Target};
pub use snapshot::{ClusterStateSnapshot, NodeState, NodeStatus};
pub use time::Timestamp;
pub use transfers::TransferStatus;
