//! Replication: how copies of logs follow their owners.
//!
//! Gossip carries short changes, and only offers long ones. A node that gets an offer pulls the log
//! from one source, train by train, and tells all other peers not to send it.
//!
//! ```text
//! reader                                        source
//!   │  gossip: "I hold C up to 43"                │
//!   ├────────────────────────────────────────────►│
//!   │◄──────────────── offer: the head of C at 90 ┤
//!   │  pull: "8 KiB of C after 43"                │
//!   ├────────────────────────────────────────────►│  has a seat free, or says that it is busy
//!   │◄──────────── entries 44–50, a piece of 51 ──┤
//!   │  pull: "24 KiB after that piece" …          │
//! ```

pub(super) mod apply;
mod collect;
pub(super) mod compare;
pub(super) mod ledger;
pub(super) mod pull;
mod seats;
pub(super) mod serve;
pub(super) mod verify;
