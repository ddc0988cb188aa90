//! A minimal cluster in which a test controls every state that a node receives.

use chitchat_protocol::message::{Content, Gossip};
use chitchat_protocol::wire::EncodeOptions;
use chitchat_protocol::{Limits, LogDelta, Notice};
use chitchat_simulation::{Puppet, Sim, SimCa};

use super::{mallory, notices};

/// One real node, to which the malicious member Mallory relays the states of an absent owner.
pub(super) struct Harness {
    pub(super) sim: Sim,
    pub(super) mallory: Puppet,
    pub(super) owner: Puppet,
}

impl Harness {
    pub(super) fn new() -> Harness {
        Harness::with_limits(|_| {})
    }

    pub(super) fn with_limits(change: impl FnOnce(&mut Limits)) -> Harness {
        let ca = SimCa::new("ca");
        let mut owner = Puppet::new("owner", 2);
        owner.notary = Some(ca.notary("owner"));

        let mut sim = Sim::new(0);
        sim.ca = Some(ca);
        let mut config = Sim::config("node-0");
        change(&mut config.limits);
        let host = sim.add_host(config, &[]);
        sim.start(host);

        let mallory = mallory(&mut sim);
        Harness { sim, mallory, owner }
    }

    /// Returns a signed state of the owner with this version, whose last write sets "key".
    pub(super) fn state(&self, version: u64, value: &str) -> LogDelta<'static> {
        let keys = [("key", value)];
        let delta = Puppet::delta("owner", self.owner.incarnation, 1, version - 1, &keys);
        self.owner.signed(LogDelta { from: 0, ..delta })
    }

    /// Returns a consistent state with a false value, under the signature of `genuine`.
    pub(super) fn forged(&self, version: u64, genuine: &LogDelta<'_>) -> LogDelta<'static> {
        let mut delta = self.state(version, "fake");
        delta.head.signature = genuine.head.signature;
        delta
    }

    /// Sends deltas to the node in one message.
    pub(super) fn relay(&mut self, give: impl Into<Vec<LogDelta<'static>>>) {
        let content = Content::Gossip(Gossip { give: give.into(), ..Gossip::default() });
        let message = self
            .mallory
            .message(3, self.mallory.token, content)
            .encode_with(&EncodeOptions::plain());
        self.sim.inject_from(0, self.mallory.addr, "mallory".into(), &message);
    }

    /// Returns the node's view of the owner's "key".
    pub(super) fn value(&self) -> Option<&str> {
        self.sim.host(0).get("owner", "key")
    }

    pub(super) fn is_mallory_reported(&self) -> bool {
        let names_mallory =
            |notice: &Notice| matches!(notice, Notice::Liar { peer, .. } if **peer == *"mallory");
        notices(&self.sim, 0, names_mallory) > 0
    }
}

/// Returns a part of a state without any entries. A part from 0 to 0 is an offer.
pub(super) fn part(state: &LogDelta<'static>, from: u64, to: u64) -> LogDelta<'static> {
    LogDelta { from, to, entries: Vec::new(), ..state.clone() }
}
