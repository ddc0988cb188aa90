//! Deterministic simulation testing for applications.
//!
//! This module runs a cluster in one process, in virtual time, on a simulated network.
//!
//! The nodes and their [`ChitchatHandle`](crate::ChitchatHandle)s run the same code as in
//! production. Only the network, the clock and the source of randomness are simulated. An hour of
//! virtual time takes a fraction of a second, and any run can be reproduced from its random seed.
//!
//! ```
//! use chitchat::testing::{ClusterBuilder, for_each_seed};
//!
//! // In your code, this is a #[test].
//! for_each_seed(5, async |seed| {
//!     let mut cluster = ClusterBuilder::new(seed, 5).start().await;
//!     cluster.until_converged().await;
//!
//!     cluster.partition(&[0, 1], &[2, 3, 4]);
//!     cluster.until_live(0, &[0, 1]).await;
//!     cluster.crash(4);
//!     cluster.heal();
//!     cluster.until_converged().await; // without node 4
//!     cluster.restart(4).await;
//!     cluster.until_converged().await; // with it
//! });
//! ```
//!
//! `docs/testing.md` in the repository is a guide to testing an application.
//!
//! | Task | API |
//! | --- | --- |
//! | run many seeds, or replay one | [`for_each_seed`], `CHITCHAT_TEST_SEED=n` |
//! | start a cluster | [`ClusterBuilder`] |
//! | start your application with each node | [`ClusterBuilder::start_with`], [`TestNode`] |
//! | inspect a node or your application | [`Cluster::node`], [`Cluster::live`], [`Cluster::app`] |
//! | wait | [`Cluster::until`], [`until_converged`](Cluster::until_converged), [`until_live`](Cluster::until_live), [`run_for`](Cluster::run_for), [`run_rounds`](Cluster::run_rounds) |
//! | check an invariant | [`Cluster::always`] |
//! | stop and start nodes | [`Cluster::crash`], [`leave`](Cluster::leave), [`restart`](Cluster::restart), [`restart_as`](Cluster::restart_as), [`pause`](Cluster::pause), [`add_node`](Cluster::add_node) |
//! | inject network faults | [`Cluster::set_conditions`], [`set_conditions_between`](Cluster::set_conditions_between), [`partition`](Cluster::partition), [`isolate`](Cluster::isolate), [`block`](Cluster::block), [`heal`](Cluster::heal) |
//! | see what happened | [`Cluster::history`], [`Cluster::report`] |
//! | check that a test can fail | [`find_failure`] |
//! | test code that only reads snapshots | [`NodeStateBuilder`], [`snapshot`] |
//!
//! # Other simulators
//!
//! To use a simulator such as turmoil, build a custom transport on its sockets. Runs are
//! reproducible if you:
//!
//! - Call `tokio_clock()` on each node's configuration builder, so that it follows simulated time.
//! - Set `random_seed` and `generation_id`, which otherwise come from the operating system and the
//!   wall clock. Use a different seed for each node and each restart, and increase the generation.
//! - Write to a node only from inside its simulated host.
//!
//! # Determinism
//!
//! All randomness in the nodes and the network is derived from the seed, tokio runs one task at a
//! time in a fixed order, and time advances only when all tasks are idle. A run is therefore
//! reproducible event by event, unless your application introduces nondeterminism of its own:
//!
//! - **`tokio::select!`** polls a random branch first. Add `biased;` as its first line, or make
//!   sure that the order does not matter. (tokio can only seed this with `--cfg tokio_unstable`.)
//! - **`HashMap` and `HashSet`** iterate in a different order in each process. If the order
//!   matters, use a `BTreeMap`.
//! - **Random numbers** from `rand::rng()` or `getrandom` differ between runs. Seed your generator
//!   with [`TestNode::seed`] instead.
//! - **`std::time` and `SystemTime`** ignore virtual time. Use `tokio::time`.
//! - **Tasks that wait on the same `tokio::sync::watch` channel** are woken in random order. A
//!   node's own streams and watchers wake their readers in a fixed order.
//! - **Threads, `spawn_blocking`, files, sockets and DNS lookups of seeds** run outside the
//!   simulation. Virtual time may not wait for them, and they may complete in any order.
//! - **Calling [`pause`](tokio::time::pause) after the runtime has started** makes the run depend
//!   on the exact time of the call. Start with time paused, as [`for_each_seed`] does.
//! - A different version of tokio or of this crate may produce a different run from the same seed.
//!
//! If two runs with the same seed differ, compare their [histories](Cluster::history). The first
//! difference is close to the cause.

#![allow(clippy::panic, clippy::missing_panics_doc, reason = "a test fails by a panic")]

mod builder;
mod cluster;
mod history;
mod network;
mod node;
mod process;
mod report;
mod runtime;
mod seeds;
mod state;
mod wait;

pub use builder::ClusterBuilder;
pub use cluster::{Cluster, Generation};
pub use history::{HistoryEntry, Occurrence};
pub use node::TestNode;
pub use seeds::{SeedFailure, find_failure, for_each_seed};
pub use state::{NodeStateBuilder, snapshot};
pub use wait::Verdict;
