//! What happens in a run. A step that is impossible, such as a write on a node that is down, does
//! nothing, so any part of a schedule is a schedule.

use std::time::Duration;

use chitchat::transport::memory::Conditions;
use proptest::prelude::*;

#[derive(Clone, Debug)]
pub(super) struct Schedule {
    pub(super) nodes: usize,
    pub(super) has_connections: bool,
    pub(super) links: Links,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Links {
    Local,
    /// A round trip of 400 to 600 ms.
    Long,
    /// 50 KB/s to each node.
    Slow,
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    /// The time until the next step. Mostly none.
    pub(super) then_ms: u64,
}

/// Some of the nodes, with one bit for each.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nodes(u8);

#[derive(Clone, Debug)]
pub(super) enum Action {
    Write(Nodes, Write),
    /// Each writes, leaves and shuts down.
    Leave(Nodes, Write),
    Crash(Nodes),
    /// Starts those that are down.
    Restart(Nodes),
    Join,
    /// Separates these nodes from the others.
    Cut(Nodes),
    Heal,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Set {
        key: u8,
    },
    Delete {
        key: u8,
    },
    /// Sets two keys and deletes one.
    Batch {
        key: u8,
    },
    /// A batch that is too long for gossip, and must be pulled.
    Large {
        kilobytes: usize,
    },
    Leases {
        count: usize,
        seconds: u64,
    },
}

impl Schedule {
    pub(super) fn any() -> impl Strategy<Value = Schedule> {
        let links = prop_oneof![Just(Links::Local), Just(Links::Long), Just(Links::Slow)];
        // Most promises about leaves hold only without crashes and cuts.
        let steps = prop_oneof![steps(1), steps(30)];
        (2..=6_usize, any::<bool>(), links, steps).prop_map(
            |(nodes, has_connections, links, steps)| Schedule {
                nodes,
                has_connections,
                links,
                steps,
            },
        )
    }
}

fn steps(weight_of_faults: u32) -> impl Strategy<Value = Vec<Step>> {
    let action = prop_oneof![
        40 => (nodes(), write()).prop_map(|(nodes, write)| Action::Write(nodes, write)),
        20 => (nodes(), write()).prop_map(|(nodes, write)| Action::Leave(nodes, write)),
        20 => nodes().prop_map(Action::Restart),
        10 => Just(Action::Restart(Nodes::SEEDS)),
        25 => Just(Action::Join),
        weight_of_faults => nodes().prop_map(Action::Crash),
        weight_of_faults => nodes().prop_map(Action::Cut),
        weight_of_faults => Just(Action::Heal),
    ];
    let pause = prop_oneof![3 => Just(0), 2 => 0..20_u64, 3 => 0..3_000_u64, 1 => 0..20_000_u64];
    let step = (action, pause).prop_map(|(action, then_ms)| Step { action, then_ms });
    prop::collection::vec(step, 1..14)
}

fn nodes() -> impl Strategy<Value = Nodes> {
    prop_oneof![(0..8_u8).prop_map(|node| 1 << node), Just(Nodes::SEEDS.0), any::<u8>()]
        .prop_map(Nodes)
}

fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        4 => (0..4_u8).prop_map(|key| Write::Set { key }),
        2 => (0..4_u8).prop_map(|key| Write::Delete { key }),
        2 => (0..4_u8).prop_map(|key| Write::Batch { key }),
        3 => (5..150_usize).prop_map(|kilobytes| Write::Large { kilobytes }),
        2 => (1..8_u64).prop_map(|seconds| Write::Leases { count: 2, seconds }),
        // More than a node hides in one step.
        1 => (1..4_u64).prop_map(|seconds| Write::Leases { count: 1_100, seconds }),
    ]
}

impl Nodes {
    pub(super) const FIRST: Nodes = Nodes(1);
    /// The two seeds.
    const SEEDS: Nodes = Nodes(0b11);

    pub(super) fn contains(self, node: usize) -> bool {
        self.0 >> (node % 8) & 1 == 1
    }
}

impl Links {
    pub(super) fn conditions(self) -> Conditions {
        let latency = |from, to| {
            Conditions::default()
                .with_latency(Duration::from_millis(from)..=Duration::from_millis(to))
        };
        match self {
            Links::Local => latency(1, 3),
            Links::Long => latency(200, 300),
            Links::Slow => latency(5, 10).with_rate(50_000),
        }
    }

    /// How much later than its owner a copy may hide a key. The time on the way is not subtracted
    /// from a time to live, at any of the hops.
    pub(super) fn expiry_lag(self) -> Duration {
        Duration::from_secs(if self == Links::Local { 1 } else { 5 })
    }
}
