//! Generates a cluster and its faults from a seed.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::SECOND;
use super::network::{Endpoint, FAMILIES, Path};
use super::port::Port;
use super::salt::salted;
use crate::connections::Carrier;

const STEPS: usize = 30;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Carriers {
    PreferredOnly,
    Both,
}

impl Carriers {
    pub(super) fn list(self) -> &'static [Carrier] {
        match self {
            Self::PreferredOnly => &[Carrier::Preferred],
            Self::Both => &[Carrier::Preferred, Carrier::Fallback],
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// Changes a port at one address.
    SetPort(Endpoint, Carrier, Port),
    /// Changes a port at all addresses of a node.
    SetPorts(usize, Carrier, Port),
    /// Drops the datagrams between a node's listening port and those of its peers.
    StickFlows(usize),
    /// Makes all nodes advertise only this family.
    MoveTo(usize),
    /// Opens all ports of a node, and repairs its flows.
    Repair(usize),
    Crash(usize),
    /// Starts the nodes that have crashed.
    Restart,
    /// Sends a message to a bare address.
    ContactSeed {
        from: usize,
        seed: Endpoint,
        is_fresh: bool,
    },
    /// Sends more than a queue holds.
    Flood {
        from: usize,
        to: usize,
    },
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) change: Change,
    /// The factor of all randomized delays from this step on. With a sequence of random numbers,
    /// the order of simultaneous draws would change the rest of the run.
    pub(super) jitter: f64,
    /// The time until the next step.
    pub(super) pause: Duration,
    /// If set, the pause is followed by a period in which all requests must succeed over such paths.
    pub(super) expected: Option<Expected>,
}

/// A kind of path.
#[derive(Debug, Clone, Copy)]
pub(super) enum Expected {
    Family(usize),
    TemporaryPort,
    ListeningPort,
}

impl Expected {
    pub(super) fn includes(self, path: Path) -> bool {
        match self {
            Self::Family(family) => path.to.family == family,
            Self::TemporaryPort => path.has_temporary_port,
            Self::ListeningPort => !path.has_temporary_port,
        }
    }
}

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) carriers: Carriers,
    pub(super) nodes: usize,
    /// The one-way latency of each address family.
    pub(super) latencies: [Duration; FAMILIES],
    /// The time between the rounds of two nodes. If it is zero, they dial each other simultaneously.
    pub(super) stagger: Duration,
    pub(super) steps: Vec<Step>,
}

impl Schedule {
    pub(super) fn random(seed: u64, carriers: Carriers) -> Self {
        let rng = &mut StdRng::seed_from_u64(salted(seed));
        let nodes = pick(rng, &[2, 2, 2, 3]);
        let latencies = std::array::from_fn(|_| millis(rng, &[1..5, 5..50, 5..50, 50..300]));
        let stagger = millis(rng, &[0..1, 1..250]);

        let step = |_| Step {
            change: random_change(rng, nodes, carriers),
            jitter: rng.random_range(0.5..1.0),
            pause: millis(rng, &[0..20, 20..500, 500..2_000, 2_000..6_000]),
            expected: None,
        };
        Self { carriers, nodes, latencies, stagger, steps: (0..STEPS).map(step).collect() }
    }
}

fn random_change(rng: &mut StdRng, nodes: usize, carriers: Carriers) -> Change {
    use Port::{Busy, Closed, Late, Open, Proxy, Resets, Silent, Slow, Stalls};

    let node = rng.random_range(0..nodes);
    let other = (node + rng.random_range(1..nodes)) % nodes;
    let endpoint = Endpoint { node, family: rng.random_range(0..FAMILIES) };
    let carrier = pick(rng, carriers.list());
    let rare = pick(rng, &[Slow, Late, Stalls, Resets, Busy, Proxy(SECOND / 100), Proxy(SECOND)]);
    let port = pick(rng, &[Open, Silent, Closed, rare, rare]);

    match rng.random_range(0..20) {
        0..4 => Change::SetPort(endpoint, carrier, port),
        4..11 => Change::SetPorts(node, carrier, port),
        11..13 => Change::Repair(node),
        13 => Change::Crash(node),
        14..18 => Change::Restart,
        18 => Change::ContactSeed { from: other, seed: endpoint, is_fresh: rng.random() },
        _ => Change::Flood { from: other, to: node },
    }
}

pub(super) fn pick<T: Clone>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

pub(super) fn millis(rng: &mut StdRng, ranges: &[Range<u64>]) -> Duration {
    let range = pick(rng, ranges);
    Duration::from_millis(rng.random_range(range))
}
