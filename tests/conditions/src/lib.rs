//! An in-memory network on which whole nodes run with real TLS and QUIC, in virtual time.
//!
//! On a runtime with one thread and a paused clock, a seed reproduces a run exactly. `README.md`
//! says what the network models, and describes the table that is measured on it.

mod codel;
mod host;
mod identity;
mod link;
mod network;
// By its path, because `explore` builds this crate with older versions of the library.
#[path = "../../../transport/src/salt.rs"]
mod salt;

pub use host::{CLUSTER, Host};
pub use identity::identity;
pub use link::{Lane, LinkProfile};
pub use network::{Network, Socket};
pub use salt::salted;
