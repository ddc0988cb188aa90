//! Simulated links between hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::TAU;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use chitchat_protocol::Timestamp;
use chitchat_protocol::message::{Content, Message};
use chitchat_protocol::wire::DecodeLimits;
use rand::RngExt;

use crate::HostId;
use crate::bottleneck::{Bottleneck, PACKET};
use crate::connections::Connections;

/// Upper limit of a message's delay, even with a heavy tail.
pub const LONGEST_DELAY: Duration = Duration::from_secs(5);

/// The distribution of delays in a real network: each is multiplied by a factor that is usually
/// near 1, but sometimes much larger.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Tail {
    /// The factor's logarithm has a normal distribution with this standard deviation, like queues
    /// on a busy path.
    LogNormal(f64),
    /// The factor exceeds `x` with probability `x^-alpha`. A lower `alpha` means a heavier tail.
    Pareto(f64),
}

impl Tail {
    fn factor(self, rng: &mut impl RngExt) -> f64 {
        // In (0, 1], so that its logarithm and inverse exist.
        let uniform = 1.0 - rng.random::<f64>();
        match self {
            // A normal deviate, by the Box–Muller method.
            Tail::LogNormal(sigma) => {
                let angle = TAU * rng.random::<f64>();
                (sigma * (-2.0 * uniform.ln()).sqrt() * angle.cos()).exp()
            }
            Tail::Pareto(alpha) => uniform.powf(-1.0 / alpha),
        }
    }
}

/// Whose address a router's "nobody listens" comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The router's own, as with an ICMP error. Transports do not pass that on, so the node meets
    /// silence.
    FromRouter,
    /// That of the destination, as with a TCP reset. No transport can tell it from the host's answer.
    AsHost,
}

/// A group of hosts whose links to all others fail periodically.
#[derive(Clone, Debug)]
struct Flap {
    group: BTreeSet<HostId>,
    /// Whether messages into the group always pass.
    one_way: bool,
    period: Duration,
    closed: Duration,
}

impl Flap {
    fn stops(&self, from: HostId, to: HostId, at: Timestamp) -> bool {
        let (ours, theirs) = (self.group.contains(&from), self.group.contains(&to));
        let crosses = if self.one_way { ours && !theirs } else { ours != theirs };
        let age = at.since(Timestamp::from_millis(0));
        crosses && age.as_micros() % self.period.as_micros() < self.closed.as_micros()
    }
}

/// The properties of all links, and which of them are cut.
#[derive(Clone, Debug)]
pub struct Links {
    /// One-way delay, drawn for each message. A wide range reorders messages.
    pub delay: Range<Duration>,
    /// Additional delay of some messages.
    pub tail: Option<Tail>,
    /// Each packet is delayed by up to this much more, so that later ones overtake it. Messages over
    /// connections then overtake each other too, as over QUIC.
    pub jitter: Duration,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message is duplicated.
    pub duplication: f64,
    /// Messages arrive once and in order, over connections. Loss only delays them.
    pub is_reliable: bool,
    /// Those connections are like QUIC's: a message that fits into a packet overtakes all others.
    pub is_multiplexed: bool,
    /// Additional one-way delay of some pairs (from, to).
    pub distances: BTreeMap<(HostId, HostId), Duration>,
    /// Slow links that all messages from a host share.
    pub uplinks: BTreeMap<HostId, Bottleneck>,
    /// Slow links that all messages to a host share.
    pub downlinks: BTreeMap<HostId, Bottleneck>,
    /// The site of each host that has one.
    pub sites: BTreeMap<HostId, usize>,
    /// Slow links that all messages from one site to another share.
    pub trunks: BTreeMap<(usize, usize), Bottleneck>,
    /// Who can dial whom, and who has.
    pub connections: Connections,
    /// Pairs (from, to) whose messages a firewall answers with "nobody listens", as if it were the host.
    pub rejected: BTreeSet<(HostId, HostId)>,
    /// Pairs (from, to) that are disconnected.
    cut: BTreeSet<(HostId, HostId)>,
    flaps: Vec<Flap>,
}

impl Default for Links {
    /// A fast local network without faults.
    fn default() -> Self {
        Links {
            delay: Duration::from_micros(200)..Duration::from_micros(800),
            tail: None,
            jitter: Duration::ZERO,
            loss: 0.0,
            duplication: 0.0,
            is_reliable: false,
            is_multiplexed: false,
            distances: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            downlinks: BTreeMap::new(),
            sites: BTreeMap::new(),
            trunks: BTreeMap::new(),
            connections: Connections::default(),
            rejected: BTreeSet::new(),
            cut: BTreeSet::new(),
            flaps: Vec::new(),
        }
    }
}

/// Traffic statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Messages sent by nodes.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The length of the longest.
    pub longest: usize,
    /// Messages for which the send queue of a connection had no room.
    pub overflowed: u64,
}

/// A message sent by a node.
#[derive(Clone, Debug)]
pub struct Captured {
    /// When it was sent.
    pub at: Timestamp,
    /// The sender's address.
    pub from: SocketAddr,
    /// The destination, even if no host has this address.
    pub to: SocketAddr,
    /// The content.
    pub bytes: Vec<u8>,
}

impl Captured {
    /// Whether it starts an exchange.
    pub fn is_request(&self) -> bool {
        Message::decode(&self.bytes, &DecodeLimits::default()).is_ok_and(
            |message| matches!(message.content, Content::Gossip(it) if it.wants > 0 && !it.is_reply),
        )
    }

    /// The decoded message. Panics if it is invalid.
    pub fn message(&self) -> Message<'static> {
        Message::decode(&self.bytes, &DecodeLimits::default()).expect("nodes send valid messages")
    }
}

impl Links {
    /// Connects two [sites](Links::sites) with this one-way delay, and a `trunk` in each direction.
    pub fn connect_sites(&mut self, a: usize, b: usize, delay: Duration, trunk: &Bottleneck) {
        for (from_site, to_site) in [(a, b), (b, a)] {
            self.trunks.insert((from_site, to_site), trunk.clone());
            let hosts = |wanted| self.sites.iter().filter(move |(_, site)| **site == wanted);
            for (from, _) in hosts(from_site) {
                self.distances.extend(hosts(to_site).map(|(to, _)| ((*from, *to), delay)));
            }
        }
    }

    /// Cuts all links between `a` and `b` in both directions.
    pub fn partition(&mut self, a: &[HostId], b: &[HostId]) {
        for &from in a {
            for &to in b {
                self.cut.insert((from, to));
                self.cut.insert((to, from));
            }
        }
    }

    /// Makes a router reject all messages between `a` and `b`, in both directions.
    pub fn reject(&mut self, a: &[HostId], b: &[HostId], rejection: Rejection) {
        self.partition(a, b);
        if rejection == Rejection::AsHost {
            for &from in a {
                self.rejected.extend(b.iter().flat_map(|&to| [(from, to), (to, from)]));
            }
        }
    }

    /// Cuts the link from `from` to `to`, but not back.
    pub fn cut(&mut self, from: HostId, to: HostId) {
        self.cut.insert((from, to));
    }

    /// Cuts all links from `a` to `b`, but not back.
    pub fn partition_one_way(&mut self, a: &[HostId], b: &[HostId]) {
        self.cut.extend(a.iter().flat_map(|from| b.iter().map(|to| (*from, *to))));
    }

    /// Cuts the links between a group and all others for the first part (`closed`) of each period.
    /// With `one_way`, cuts only those out of the group.
    pub fn flap(&mut self, group: &[HostId], period: Duration, closed: Duration, one_way: bool) {
        assert!(!period.is_zero(), "a period has a length");
        let group = group.iter().copied().collect();
        self.flaps.push(Flap { group, one_way, period, closed });
    }

    /// Restores all links, including those that fail periodically.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.rejected.clear();
        self.flaps.clear();
        self.connections.allow_all();
    }

    /// Whether a link works at this time, apart from random loss.
    pub(crate) fn is_open(&self, from: HostId, to: HostId, at: Timestamp) -> bool {
        let closed = self.cut.contains(&(from, to));
        !closed && !self.flaps.iter().any(|flap| flap.stops(from, to, at))
    }

    /// The delays of a datagram's copies: none if it is lost, two if it is duplicated.
    pub(crate) fn pass(
        &mut self,
        (from, to): (HostId, HostId),
        len: usize,
        at: Timestamp,
        rng: &mut impl RngExt,
    ) -> Vec<Duration> {
        if !self.is_open(from, to, at)
            || self.connections.is_restricted() && !self.connections.connect(from, to, at)
        {
            return Vec::new();
        }
        let mut queued = Duration::ZERO;
        for offset in (0..len).step_by(PACKET) {
            // One fragment without room is the end of the whole datagram.
            if !self.full_for(from, to, at).is_zero() {
                return Vec::new();
            }
            queued = self.enqueue(from, to, PACKET.min(len - offset), at);
        }
        if rng.random_bool(self.loss) {
            return Vec::new();
        }
        let copies = 1 + usize::from(rng.random_bool(self.duplication));
        (0..copies).map(|_| queued + self.delay_between(from, to, rng)).collect()
    }

    fn bottlenecks(&mut self, from: HostId, to: HostId) -> impl Iterator<Item = &mut Bottleneck> {
        let sites = self.sites.get(&from).copied().zip(self.sites.get(&to).copied());
        let trunk = sites.and_then(|sites| self.trunks.get_mut(&sites));
        [self.uplinks.get_mut(&from), trunk, self.downlinks.get_mut(&to)].into_iter().flatten()
    }

    /// How long it takes until all queues between two hosts have room for a packet.
    pub(crate) fn full_for(&mut self, from: HostId, to: HostId, at: Timestamp) -> Duration {
        self.bottlenecks(from, to).map(|link| link.full_for(at)).max().unwrap_or_default()
    }

    /// How long it takes until the packets that are queued between two hosts have left.
    pub(crate) fn queue_time(&mut self, from: HostId, to: HostId, at: Timestamp) -> Duration {
        self.bottlenecks(from, to).map(|link| link.queue_time(at)).max().unwrap_or_default()
    }

    /// Puts a packet into the queues between two hosts, and returns how long it stays there.
    pub(crate) fn enqueue(
        &mut self,
        from: HostId,
        to: HostId,
        len: usize,
        at: Timestamp,
    ) -> Duration {
        self.bottlenecks(from, to).map(|link| link.enqueue(len, at)).max().unwrap_or_default()
    }

    pub(crate) fn delay_between(
        &self,
        from: HostId,
        to: HostId,
        rng: &mut impl RngExt,
    ) -> Duration {
        let distance = self.distances.get(&(from, to)).copied().unwrap_or_default();
        let jitter = (!self.jitter.is_zero()).then(|| self.jitter.mul_f64(rng.random()));
        self.draw_delay(rng) + distance + jitter.unwrap_or_default()
    }

    pub(crate) fn draw_delay(&self, rng: &mut impl RngExt) -> Duration {
        let delay = rng.random_range(self.delay.clone());
        let Some(tail) = self.tail else { return delay };
        let seconds = delay.as_secs_f64() * tail.factor(rng);
        Duration::from_secs_f64(seconds.min(LONGEST_DELAY.as_secs_f64()))
    }
}
