//! Decides where a node looks for its cluster, and how far it has joined (rules P2 and P14).
//!
//! - [`seeds`] tracks the configured addresses, and where each has led.
//! - [`contacts`] tracks the addresses that belong neither to members nor to seeds.
//! - [`catch_up`] decides when the cluster's state has arrived, and [`progress`] connects it to the
//!   seeds.
//! - [`stage`] combines both into the one [`JoinStage`] that is reported.
//!
//! [`Join`] is a state machine without I/O. It takes events and [`Inputs`], and returns whom to ask.

mod catch_up;
mod contacts;
mod progress;
mod seeds;
mod stage;

use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::StdRng;

use crate::addresses::Addresses;
use crate::config::Config;
use crate::id::NodeId;
use crate::limits::LinkLimits;
use crate::members::Members;
use crate::time::Timestamp;

use catch_up::CatchUp;
pub(crate) use catch_up::{RangeReply, StateAtPeer, SyncObstacle, has_just_started};
use contacts::Contacts;
pub use seeds::SeedFacts;
use seeds::Seeds;
pub use stage::JoinStage;

/// A node without live peers asks its seeds this many times per interval (rule P2). Otherwise a
/// lost request, or a seed that starts a moment later, would cost a whole interval.
const JOINS_PER_INTERVAL: u32 = 4;

/// The parts of the node's state that [`Join`] reads.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) link: LinkLimits,
    pub(crate) members: &'a Members,
    pub(crate) addresses: &'a Addresses,
    /// This node's heartbeat.
    pub(crate) heartbeat: u64,
    /// The number of rounds since the start.
    pub(crate) rounds: u64,
    pub(crate) now: Timestamp,
}

/// Whom to start exchanges with, and when to poll again.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) member: Option<NodeId>,
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) due: Option<Timestamp>,
}

/// A node's search for its cluster, and its progress in catching up with it.
#[derive(Debug)]
pub(crate) struct Join {
    pub(crate) seeds: Seeds,
    pub(crate) contacts: Contacts,
    pub(crate) catch_up: CatchUp,
    /// The highest stage so far. It stays even if a seed address stops leading back to this node.
    stage: JoinStage,
}

impl Join {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Join {
        Join {
            seeds: Seeds::default(),
            contacts: Contacts::default(),
            catch_up: CatchUp::new(interval, now),
            stage: JoinStage::Started,
        }
    }

    /// Records a peer's reply to the request that was sent to `addr` at `asked_at`.
    ///
    /// Returns when to [poll the trials](Join::poll_trials), if that address has one.
    pub(crate) fn record_reply(
        &mut self,
        addr: SocketAddr,
        peer: &str,
        asked_at: Timestamp,
        inputs: Inputs<'_>,
        rng: &mut StdRng,
    ) -> Option<Timestamp> {
        self.seeds.record_reply(addr, peer);
        self.contacts.record_reply(addr, peer, inputs.now);
        self.continue_trial(addr, asked_at, inputs, rng)
    }

    /// Returns when to [poll](Join::poll) next, if this node has seeds but no live peer.
    pub(crate) fn next_search(&self, inputs: Inputs<'_>) -> Option<Timestamp> {
        let is_searching = inputs.members.live() == 0 && !self.seeds.addrs.is_empty();
        is_searching.then(|| next_poll(inputs))
    }

    /// Chooses the seeds to ask between rounds, while this node has no live peer or is waiting to be
    /// synced.
    pub(crate) fn poll(&mut self, inputs: Inputs<'_>, rng: &mut StdRng) -> Requests {
        let Some(due) = self.next_search(inputs) else {
            return self.poll_awaited_seeds(inputs, rng);
        };

        let usable = self.seeds.usable(inputs).collect();
        let mut addrs = self.seeds.search.step(usable, inputs.config.fanout, rng);
        addrs.retain(|addr| self.seeds.try_request(*addr, inputs));
        Requests { member: None, addrs, due: Some(due) }
    }
}

fn next_poll(inputs: Inputs<'_>) -> Timestamp {
    inputs.now + inputs.config.gossip_interval / JOINS_PER_INTERVAL
}
