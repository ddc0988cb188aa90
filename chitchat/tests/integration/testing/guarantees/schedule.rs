//! What happens in a run. A step that is impossible, such as a write on a node that is down, does
//! nothing, so any part of a schedule is a schedule.

use std::time::Duration;

use chitchat::transport::memory::Conditions;
use proptest::prelude::*;

const MOST_NODES: usize = 8;
/// Clocks that differ by more than a day keep nodes apart.
const MAX_SKEW_MS: i64 = 11 * 3_600_000;
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

#[derive(Clone, Debug)]
pub(super) struct Schedule {
    pub(super) nodes: usize,
    /// No node joins beyond this number.
    pub(super) most_nodes: usize,
    /// How far the wall clock of each host is ahead.
    pub(super) clock_skews_ms: [i64; MOST_NODES],
    pub(super) has_connections: bool,
    pub(super) links: Links,
    /// Whether one message in twenty is lost.
    pub(super) is_lossy: bool,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Links {
    Local,
    /// A round trip of 400 to 600 ms.
    Long,
    /// 50 KB/s to each node.
    Slow,
    /// Even and odd hosts are two sites, with a round trip of about 150 ms between them.
    Sites,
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
    Broadcast(Nodes, Ttl),
    /// The first of the nodes sends a burst of broadcasts on another topic, so that stamps run ahead.
    Burst(Nodes),
    /// Sets wall clocks ahead or back. A restart undoes that.
    JumpClock {
        nodes: Nodes,
        ms: i64,
    },
    /// Each crashes, starts again, and broadcasts before it has joined.
    RestartAndBroadcast(Nodes, Ttl),
    /// Each writes, leaves and shuts down.
    Leave(Nodes, Write, Port),
    Crash(Nodes, Port),
    Pause {
        nodes: Nodes,
        ms: u64,
    },
    /// The first nodes forget the second ones.
    Forget(Nodes, Nodes),
    /// Starts those that are down.
    Restart(Nodes),
    Join,
    /// Separates these nodes from the others.
    Cut(Nodes),
    Heal,
}

/// The time to live of a broadcast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ttl {
    /// It outlasts the test.
    Longest,
    Seconds(u64),
}

/// What a host does with messages once its process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Closed,
    Silent,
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
    /// A batch of so many bytes, in values of at most `value_len`. A long one must be pulled.
    Sized {
        bytes: usize,
        value_len: usize,
    },
    Leases {
        count: usize,
        seconds: u64,
    },
}

impl Schedule {
    pub(super) fn any() -> impl Strategy<Value = Schedule> {
        let links = prop::sample::select(&[Links::Local, Links::Long, Links::Slow, Links::Sites]);
        // Most promises about leaves hold only without crashes and cuts.
        let steps = prop_oneof![
            2 => steps(1),
            2 => steps(30),
            1 => racing_broadcasts(),
            1 => wrong_stamps(),
        ];
        // In a cluster that stays at two or three nodes, a verdict may have no second witness.
        let size =
            prop_oneof![1 => Just((2, 2)), 1 => Just((3, 3)), 6 => (2..=6_usize, Just(MOST_NODES))];
        let skew = prop_oneof![Just(0), -2_000..2_000_i64, -MAX_SKEW_MS..MAX_SKEW_MS];
        let skews = prop_oneof![Just([0; MOST_NODES]), prop::array::uniform(skew)];
        (size, skews, any::<bool>(), links, prop::bool::weighted(0.3), steps).prop_map(
            |((nodes, most_nodes), clock_skews_ms, has_connections, links, is_lossy, steps)| {
                Schedule {
                    nodes,
                    most_nodes,
                    clock_skews_ms,
                    has_connections,
                    links,
                    is_lossy,
                    steps,
                }
            },
        )
    }

    pub(super) fn conditions(&self) -> Conditions {
        self.conditions_of(self.links)
    }

    pub(super) fn conditions_of(&self, links: Links) -> Conditions {
        links.conditions().with_loss(if self.is_lossy { 0.05 } else { 0.0 })
    }

    /// Without connections, a value must fit a datagram.
    pub(super) fn within_limits(&self, write: Write) -> Write {
        match write {
            Write::Sized { bytes, value_len } if !self.has_connections => {
                Write::Sized { bytes, value_len: value_len.min(64_000) }
            }
            _ => write,
        }
    }

    /// How long the links may take to bring so many bytes to a node: the round trips of a transfer
    /// and its repairs, and twice the time of the bytes themselves.
    pub(super) fn time_for(&self, bytes: usize) -> Duration {
        let transfer = match self.links {
            Links::Local => Duration::from_secs(1),
            Links::Long => Duration::from_secs(6) + Duration::from_millis(bytes as u64 / 100),
            Links::Sites => Duration::from_secs(3) + Duration::from_millis(bytes as u64 / 300),
            Links::Slow => Duration::from_secs(1) + Duration::from_millis(bytes as u64 * 2 / 50),
        };
        transfer * if self.is_lossy { 2 } else { 1 }
    }
}

fn steps(weight_of_faults: u32) -> impl Strategy<Value = Vec<Step>> {
    let port = || prop_oneof![2 => Just(Port::Closed), 1 => Just(Port::Silent)];
    let pause = (nodes(), prop_oneof![1..1_000_u64, 1..8_000_u64]);
    let action = prop_oneof![
        40 => (nodes(), write()).prop_map(|(nodes, write)| Action::Write(nodes, write)),
        15 => broadcast(),
        3 => jump_clock(),
        25 => (nodes(), write(), port())
            .prop_map(|(nodes, write, port)| Action::Leave(nodes, write, port)),
        10 => (nodes(), nodes()).prop_map(|(nodes, others)| Action::Forget(nodes, others)),
        20 => nodes().prop_map(Action::Restart),
        10 => Just(Action::Restart(Nodes::SEEDS)),
        25 => Just(Action::Join),
        10 => short_pause(),
        weight_of_faults => (nodes(), port()).prop_map(|(nodes, port)| Action::Crash(nodes, port)),
        weight_of_faults => pause.prop_map(|(nodes, ms)| Action::Pause { nodes, ms }),
        weight_of_faults => nodes().prop_map(Action::Cut),
        weight_of_faults => Just(Action::Heal),
    ];
    let pause = prop_oneof![3 => Just(0), 2 => 0..20_u64, 3 => 0..3_000_u64, 1 => 0..20_000_u64];
    let step = (action, pause).prop_map(|(action, then_ms)| Step { action, then_ms });
    prop::collection::vec(step, 1..14)
}

/// Broadcasts that cross each other, wait in paused nodes, and are relayed.
fn racing_broadcasts() -> impl Strategy<Value = Vec<Step>> {
    let action = prop_oneof![
        6 => broadcast(),
        1 => jump_clock(),
        3 => short_pause(),
        1 => nodes().prop_map(|nodes| Action::Crash(nodes, Port::Silent)),
        1 => nodes().prop_map(Action::Restart),
        1 => Just(Action::Join),
    ];
    let gap = prop_oneof![0..20_u64, 0..500_u64];
    let step = (action, gap).prop_map(|(action, then_ms)| Step { action, then_ms });
    prop::collection::vec(step, 1..14)
}

/// Broadcasts whose stamps run ahead or are forgotten, some close together and some far apart.
fn wrong_stamps() -> impl Strategy<Value = Vec<Step>> {
    let action = prop_oneof![
        6 => broadcast(),
        3 => jump_clock(),
        1 => nodes().prop_map(Action::Burst),
        4 => (nodes(), ttl()).prop_map(|(nodes, ttl)| Action::RestartAndBroadcast(nodes, ttl)),
        1 => short_pause(),
        1 => Just(Action::Join),
    ];
    let gap = prop_oneof![2 => 0..500_u64, 1 => 0..4_000_u64, 2 => 3_000..9_000_u64];
    let step = (action, gap).prop_map(|(action, then_ms)| Step { action, then_ms });
    prop::collection::vec(step, 4..14)
}

fn broadcast() -> impl Strategy<Value = Action> {
    (nodes(), ttl()).prop_map(|(nodes, ttl)| Action::Broadcast(nodes, ttl))
}

fn ttl() -> impl Strategy<Value = Ttl> {
    prop_oneof![3 => Just(Ttl::Longest), 1 => (1..8_u64).prop_map(Ttl::Seconds)]
}

fn jump_clock() -> impl Strategy<Value = Action> {
    let ms = prop_oneof![-10_000..10_000_i64, -600_000..600_000_i64, -YEAR_MS..YEAR_MS];
    (nodes(), ms).prop_map(|(nodes, ms)| Action::JumpClock { nodes, ms })
}

/// A pause below the timeout, as a healthy host has them.
fn short_pause() -> impl Strategy<Value = Action> {
    (nodes(), prop_oneof![50..800_u64, 800..2_000_u64])
        .prop_map(|(nodes, ms)| Action::Pause { nodes, ms })
}

fn nodes() -> impl Strategy<Value = Nodes> {
    prop_oneof![(0..8_u8).prop_map(|node| 1 << node), Just(Nodes::SEEDS.0), any::<u8>()]
        .prop_map(Nodes)
}

fn write() -> impl Strategy<Value = Write> {
    let bytes = prop_oneof![
        10 => 100..4_000_usize,
        10 => 4_000..20_000_usize,
        10 => 20_000..=100_000_usize,
        1 => Just(1_000_000),
    ];
    let value_len = prop::sample::select(&[50, 1_000, 3_000, 8_000, 30_000, 50_000, 1_000_000]);
    prop_oneof![
        4 => (0..4_u8).prop_map(|key| Write::Set { key }),
        2 => (0..4_u8).prop_map(|key| Write::Delete { key }),
        2 => (0..4_u8).prop_map(|key| Write::Batch { key }),
        6 => (bytes, value_len).prop_map(|(bytes, value_len)| {
            Write::Sized { bytes, value_len: value_len.max(bytes / 100) }
        }),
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
    fn conditions(self) -> Conditions {
        let latency = |from, to| {
            Conditions::default()
                .with_latency(Duration::from_millis(from)..=Duration::from_millis(to))
        };
        match self {
            Links::Local => latency(1, 3),
            Links::Long => latency(200, 300),
            Links::Slow => latency(5, 10).with_rate(50_000),
            Links::Sites => latency(70, 80),
        }
    }

    /// How much later than its owner a copy may hide a key. The time on the way is not subtracted
    /// from a time to live, at any of the hops.
    pub(super) fn expiry_lag(self) -> Duration {
        Duration::from_secs(if self == Links::Local { 1 } else { 5 })
    }
}
