//! A small simulated cluster, which runs in virtual time and is reproducible from a random seed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::config::Config;
use crate::event::Notice;
use crate::limits::LinkLimits;
use crate::liveness::{HeartbeatReport, Reporter};
use crate::message::Content;
use crate::node::{Inspector, Node, Origin};
use crate::salt::salted;
use crate::time::Timestamp;
use crate::wire::{DecodeLimits, Envelope, Frame, Kind, VersionRange};

pub(super) const INTERVAL: Duration = Duration::from_millis(500);

/// Returns the versions `oldest` to `newest`.
///
/// Only tests have a version 3. It has the layout of version 2.
pub(super) fn range(oldest: u8, newest: u8) -> VersionRange {
    VersionRange::new(oldest, newest).unwrap()
}

/// A host that can run a node.
pub(super) struct Host {
    pub(super) node_id: String,
    pub(super) addr: SocketAddr,
    pub(super) node: Option<Node>,
    /// Notices since the node's start.
    pub(super) notices: Vec<Notice>,
    /// Keys written since the node's start. `None` means deleted.
    pub(super) written: BTreeMap<String, Option<String>>,
    /// The number of starts, which serves as the generation.
    runs: u64,
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    /// Starts an exchange.
    Request,
    Reply,
    /// Contains what the responder lacked, after its reply.
    FollowUp,
    /// Unsolicited, and needs no reply.
    Push,
    Rejected,
    Unsupported,
}

impl Sort {
    pub(super) fn of(bytes: &[u8]) -> Sort {
        let limits = DecodeLimits { versions: range(1, 3), ..DecodeLimits::default() };
        let frame = Frame::parse(bytes, &limits).unwrap();
        if frame.kind() == Kind::Unsupported {
            return Sort::Unsupported;
        }
        match frame.message().unwrap().content {
            Content::Gossip(gossip) if gossip.is_reply => Sort::Reply,
            Content::Gossip(gossip) if gossip.wants > 0 => Sort::Request,
            Content::Gossip(_) if frame.echo() == 0 => Sort::Push,
            Content::Gossip(_) => Sort::FollowUp,
            Content::Rejected { .. } => Sort::Rejected,
        }
    }
}

/// A sent message.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) envelope: Envelope,
    pub(super) sort: Sort,
    pub(super) len: usize,
}

impl Sent {
    pub(super) fn is(&self, sort: Sort) -> bool {
        self.sort == sort
    }

    /// Returns whether it was sent between these two, in either direction.
    pub(super) fn is_between(&self, a: usize, b: usize) -> bool {
        (self.from, self.to) == (a, b) || (self.from, self.to) == (b, a)
    }
}

/// The hosts, which are identified by their index, and the network between them.
pub(super) struct Net {
    pub(super) now: Timestamp,
    pub(super) hosts: Vec<Host>,
    /// Messages since this was last cleared.
    pub(super) sent: Vec<Sent>,
    /// Probability that a message is lost.
    pub(super) loss: f64,
    /// The bits of hashes that count, for nodes started from now on.
    pub(super) hash_mask: u64,
    /// The gossip interval of nodes started from now on.
    pub(super) interval: Duration,
    /// The transport verifies who sends a message.
    pub(super) verified: bool,
    rng: StdRng,
    sequence: u64,
    /// The recipient, source address and bytes of each message, by arrival time and `sequence`.
    in_flight: BTreeMap<(Timestamp, u64), (usize, SocketAddr, Vec<u8>)>,
}

impl Net {
    pub(super) fn new(seed: u64, hosts: usize) -> Net {
        let host = |index: usize| Host {
            node_id: format!("node-{index}"),
            addr: SocketAddr::from(([10, 0, 0, u8::try_from(index + 1).unwrap()], 7_280)),
            node: None,
            notices: Vec::new(),
            written: BTreeMap::new(),
            runs: 0,
        };
        Net {
            now: Timestamp::from_millis(1_000_000),
            hosts: (0..hosts).map(host).collect(),
            sent: Vec::new(),
            loss: 0.0,
            hash_mask: u64::MAX,
            interval: INTERVAL,
            verified: false,
            rng: StdRng::seed_from_u64(salted(seed)),
            sequence: 0,
            in_flight: BTreeMap::new(),
        }
    }

    /// Starts one node per range of wire versions. The first two are the seeds.
    pub(super) fn with(seed: u64, ranges: &[VersionRange]) -> Net {
        let mut net = Net::new(seed, ranges.len());
        for (host, versions) in ranges.iter().enumerate() {
            net.start(host, *versions);
        }
        net
    }

    /// Starts a node with these wire versions. Replaces a running one.
    pub(super) fn start(&mut self, host: usize, versions: VersionRange) {
        let seeds = vec![self.hosts[0].addr, self.hosts[1].addr];
        let machine = &mut self.hosts[host];
        machine.runs += 1;

        let mut config = Config::new("versions", machine.node_id.as_str());
        config.gossip_interval = self.interval;
        config.generation_id = Some(machine.runs);
        config.advertise_addrs = vec![machine.addr];
        config.wire_versions = versions;
        config.digest_hash_mask = self.hash_mask;

        let seed = self.rng.random();
        let mut node = Node::new(config, LinkLimits::default(), seed, self.now).unwrap();
        node.set_seed_addrs(seeds);

        machine.node = Some(node);
        machine.notices.clear();
        machine.written.clear();
        self.drain(host);
    }

    /// Waits until all nodes have converged.
    pub(super) fn settle(&mut self) {
        self.expect_within(40, "all see all", Net::is_converged);
        self.run_for(INTERVAL * 4);
    }

    /// Stops the node of a host, and waits until none of its messages is in transit.
    pub(super) fn stop(&mut self, host: usize) {
        self.drain(host);
        self.hosts[host].node = None;
        self.run_for(Duration::from_millis(10));
    }

    pub(super) fn node(&self, host: usize) -> &Node {
        self.hosts[host].node.as_ref().unwrap()
    }

    pub(super) fn node_mut(&mut self, host: usize) -> &mut Node {
        self.hosts[host].node.as_mut().unwrap()
    }

    /// Writes or deletes a key of a host's node.
    pub(super) fn write(&mut self, host: usize, key: &str, value: Option<&str>) {
        let now = self.now;
        let node = self.hosts[host].node.as_mut().unwrap();
        match value {
            Some(value) => node.set(key, value, now).map(drop).unwrap(),
            None => node.delete(key, now).map(drop).unwrap(),
        }
        self.hosts[host].written.insert(key.to_owned(), value.map(str::to_owned));
        self.drain(host);
    }

    /// Records a forged heartbeat of `other` at the node of `host`.
    pub(super) fn forge_heartbeat(&mut self, host: usize, other: usize, heartbeat: u64) {
        let node_id = self.hosts[other].node_id.clone();
        let incarnation = self.node(other).incarnation();
        let age = Some(Duration::ZERO);
        let node = self.hosts[host].node.as_mut().unwrap();
        node.record_heartbeat(
            &node_id,
            HeartbeatReport { incarnation, heartbeat, age },
            Reporter::Relay,
        );
    }

    /// Delivers a message to a node from any address, and returns its replies.
    pub(super) fn inject(&mut self, host: usize, from: SocketAddr, bytes: &[u8]) -> Vec<Vec<u8>> {
        let now = self.now;
        let origin = self.origin(from);
        let node = self.hosts[host].node.as_mut().unwrap();
        node.handle_message(&origin, bytes, now);
        let answers =
            std::iter::from_fn(|| node.poll_transmit()).map(|transmit| transmit.bytes).collect();
        self.drain(host);
        answers
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.step();
        }
        self.now = end;
    }

    /// Advances time while all nodes are delayed: they handle timers only every `gap`.
    pub(super) fn run_held_up_for(&mut self, duration: Duration, gap: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + gap;
            self.step();
        }
    }

    /// Advances time until a condition holds. Panics if it does not within `rounds` intervals.
    pub(super) fn expect_within(&mut self, rounds: u32, what: &str, holds: impl Fn(&Net) -> bool) {
        for _ in 0..rounds {
            if holds(self) {
                return;
            }
            self.run_for(INTERVAL);
        }
        assert!(holds(self), "not within {rounds} rounds: {what}");
    }

    fn next_due(&self) -> Option<Timestamp> {
        let message = self.in_flight.first_key_value().map(|((at, _), _)| *at);
        let timeouts = self.hosts.iter().filter_map(|host| host.node.as_ref());
        timeouts.map(Node::poll_timeout).chain(message).min()
    }

    fn origin(&self, from: SocketAddr) -> Origin {
        let sender = self.hosts.iter().find(|host| self.verified && host.addr == from);
        Origin {
            peer: sender.map(|host| host.node_id.as_str().into()),
            ..Origin::unverified(from, 0)
        }
    }

    /// Delivers the messages that have arrived, and runs the timers that are due.
    fn step(&mut self) {
        let now = self.now;
        while let Some(entry) = self.in_flight.first_entry().filter(|entry| entry.key().0 <= now) {
            let (to, from, bytes) = entry.remove();
            let origin = self.origin(from);
            if let Some(node) = &mut self.hosts[to].node {
                node.handle_message(&origin, &bytes, now);
                self.drain(to);
            }
        }

        for host in 0..self.hosts.len() {
            if let Some(node) =
                self.hosts[host].node.as_mut().filter(|node| node.poll_timeout() <= now)
            {
                node.handle_timeout(now);
                self.drain(host);
            }
        }
    }

    /// Collects a node's outputs, and puts its messages in flight.
    fn drain(&mut self, host: usize) {
        let Host { node: Some(node), notices, addr: from, .. } = &mut self.hosts[host] else {
            return;
        };
        let messages: Vec<_> = std::iter::from_fn(|| node.poll_transmit()).collect();
        notices.extend(std::iter::from_fn(|| node.poll_notice()));
        node.publish();

        let from = *from;
        for message in messages {
            let reply = message.target.last_path.map(|path| path.remote);
            let addr = reply.or(message.target.addrs.first().copied());
            let Some(to) = self.hosts.iter().position(|host| Some(host.addr) == addr) else {
                continue;
            };

            let envelope = Envelope::parse(&message.bytes).unwrap();
            let sort = Sort::of(&message.bytes);
            let len = message.bytes.len();
            self.sent.push(Sent { from: host, to, envelope, sort, len });
            if self.rng.random_bool(self.loss) {
                continue;
            }

            let delay = Duration::from_micros(self.rng.random_range(200..5_000));
            self.sequence += 1;
            self.in_flight.insert((self.now + delay, self.sequence), (to, from, message.bytes));
        }
    }

    /// Returns whether all running nodes see each other as live and have exactly the written keys.
    pub(super) fn is_converged(&self) -> bool {
        let running = || self.hosts.iter().filter(|host| host.node.is_some());
        let expected: BTreeSet<_> = running().map(|host| (&*host.node_id, host.runs)).collect();
        running().all(|observer| {
            let snapshot = observer.node.as_ref().unwrap().snapshot();
            let ids = snapshot.live_nodes().map(|node| node.id());
            let live: BTreeSet<_> = ids.map(|id| (&*id.node_id, id.generation_id)).collect();
            live == expected && running().all(|owner| sees_all(snapshot, owner))
        })
    }

    /// Rule K1: every copy must be exactly a state that its owner signed.
    pub(super) fn check_copies(&self) {
        for node in self.hosts.iter().filter_map(|host| host.node.as_ref()) {
            assert_eq!(Inspector::new(node).check_copies(), Ok(()), "at {}", node.config.node_id);
        }
    }

    /// Returns a host's notices about unsupported versions, with the peer, its address and its
    /// versions.
    pub(super) fn version_notices(
        &self,
        host: usize,
    ) -> Vec<(Option<&str>, Option<SocketAddr>, VersionRange)> {
        let versions = |notice| match notice {
            &Notice::UnsupportedVersion { ref peer, addr, theirs, ours } => {
                assert_eq!(ours, self.node(host).config().wire_versions);
                Some((peer.as_deref(), addr, theirs))
            }
            _ => None,
        };
        self.hosts[host].notices.iter().filter_map(versions).collect()
    }
}

fn sees_all(snapshot: &crate::snapshot::ClusterStateSnapshot, owner: &Host) -> bool {
    let Some(state) = snapshot.node(&owner.node_id) else { return false };
    let values = owner.written.iter().filter(|(_, value)| value.is_some()).count();
    owner.written.iter().all(|(key, value)| state.get(key) == value.as_deref())
        && state.num_key_values() == values
}
