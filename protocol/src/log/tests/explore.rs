//! Rule K1, explored exhaustively: every order in which parts of a log can reach any number of
//! copies, within bounds.
//!
//! Copies affect each other only through parts of complete states, and by K1 such a state depends
//! on nothing but the log. So it is enough to look at a single copy: it receives every part that
//! the owner or a copy can ever send, in every state that it can be in, until nothing new comes of
//! it. Parts may be lost, late and repeated, and a fetch may be given up or started over at any
//! time.

use std::collections::HashSet;
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::limits::Limits;
use crate::log::OwnLimits;
use crate::log::{Applied, Fetch, LogCopy, LogDelta, OwnLog};
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, Planned};

const GRACE: Duration = Duration::from_secs(1);

/// How far to explore.
#[derive(Clone, Copy)]
struct Bounds {
    /// Length of the log: writes, deletes and moves of the watermark.
    versions: u64,
    keys: usize,
    /// Whether parts may arrive before their predecessors.
    early: bool,
}

/// What was explored.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    logs: u64,
    states: u64,
    parts: u64,
    deliveries: u64,
}

/// A copy and what it is fetching.
#[derive(Clone)]
struct Receiver {
    copy: LogCopy,
    fetch: Option<Box<Fetch>>,
}

impl Receiver {
    /// What peers know of it.
    fn view(&self) -> PeerView {
        let starts_over = self.fetch.as_ref().is_some_and(|fetch| fetch.starts_over());
        PeerView {
            version: if starts_over { 0 } else { self.copy.version() },
            progress: self.fetch.as_ref().map(|fetch| fetch.progress()),
        }
    }
}

/// Everything that is possible with one log.
#[derive(Clone)]
struct World {
    owner: OwnLog,
    now: Timestamp,
    /// The owner's state at each version.
    signed: Vec<LogCopy>,
    receivers: Vec<Receiver>,
    views: Vec<PeerView>,
    parts: Vec<LogDelta<'static>>,
    seen: HashSet<Vec<u64>>,
}

struct Explorer {
    bounds: Bounds,
    node_id: NodeId,
    counts: Counts,
}

impl Explorer {
    fn explore(&mut self, world: &World) {
        for write in 0..2 * self.bounds.keys + 3 {
            let mut next = world.clone();
            if !self.write(&mut next, write) {
                continue;
            }
            self.close(&mut next);
            self.counts.logs += 1;
            self.counts.states += next.receivers.len() as u64;
            self.counts.parts += next.parts.len() as u64;
            if next.owner.version() < self.bounds.versions {
                self.explore(&next);
            }
        }
    }

    /// Sets or deletes a key, or moves the watermark. False if that changes nothing, or is the same
    /// as with another key.
    fn write(&self, world: &mut World, write: usize) -> bool {
        let before = world.owner.version();
        world.now = world.now + GRACE;
        let key = |index: usize| format!("{index}");
        let keys = self.bounds.keys;
        if write >= 2 * keys {
            // To the newest tombstone, or to one before it.
            let age = u32::try_from(write - 2 * keys + 1).expect("a few");
            world.owner.collect_garbage(world.now, GRACE * age);
        } else if write >= keys {
            world.owner.delete(&key(write - keys), world.now).expect("a valid write");
        } else if write == 0
            || world.signed.iter().any(|signed| signed.get(&key(write - 1)).is_some())
        {
            let value = before.to_string();
            world.owner.set(&key(write), &value, None, world.now).expect("a valid write");
        }
        let state = world.owner.seal(|_| None).clone();
        let is_new = state.version() > before;
        world.signed.push(state);
        is_new
    }

    /// Delivers everything to everybody until nothing new comes of it.
    fn close(&mut self, world: &mut World) {
        let newest = world.signed.len() - 1;
        for view in world.views.clone() {
            self.send(world, newest, view);
        }
        let (mut met, mut delivered) = (0, 0);
        loop {
            if met < world.receivers.len() {
                self.check_progress(world, met);
                for part in 0..delivered {
                    self.deliver(world, met, part);
                }
                met += 1;
            } else if delivered < world.parts.len() {
                for receiver in 0..met {
                    self.deliver(world, receiver, delivered);
                }
                delivered += 1;
            } else {
                return;
            }
        }
    }

    fn add(&self, world: &mut World, receiver: Receiver) {
        let mut key = vec![0, receiver.copy.version()];
        key.extend(receiver.fetch.iter().flat_map(|fetch| fetch.fingerprint()));
        if !world.seen.insert(key) {
            return;
        }
        let view = receiver.view();
        let copy = receiver.copy.clone();
        let (has_fetch, version) = (receiver.fetch.is_some(), copy.version());
        world.receivers.push(receiver);
        let mut key = vec![1, view.version];
        if let Some(progress) = view.progress {
            let (from, to) = progress.early.unwrap_or_default();
            key.extend([progress.to, progress.max_watermark, progress.head, from, to]);
        }
        if world.seen.insert(key) {
            world.views.push(view);
            for server in 0..world.signed.len() {
                self.send(world, server, view);
            }
        }
        if has_fetch {
            self.add(world, Receiver { copy: copy.clone(), fetch: None });
        }
        if version > 0 {
            let fetch = Some(Box::new(Fetch::start_over()));
            self.add(world, Receiver { copy, fetch });
        }
    }

    fn log<'a>(&'a self, copy: &'a LogCopy, peer: PeerView) -> LogToSend<'a> {
        LogToSend {
            node_id: &self.node_id,
            incarnation: Incarnation::default(),
            copy,
            credential: None,
            heartbeat: 0,
            age: None,
            peer,
            urgent: false,
        }
    }

    /// All parts that a copy of this state may send first, cut after each entry.
    fn send(&self, world: &mut World, server: usize, peer: PeerView) {
        let copy = world.signed[server].clone();
        let smallest = match self.log(&copy, peer).plan(0, Timestamp::ZERO) {
            Planned::TooSmall { needed, .. } => needed,
            _ => return,
        };
        for room in smallest..smallest + 8 * copy.len() + 8 {
            let mut log = self.log(&copy, peer);
            let Planned::Delta { delta, .. } = log.plan(room, Timestamp::ZERO) else { continue };
            let mut key = vec![2, delta.head.version, delta.from, delta.to];
            key.extend(&delta.kept);
            if world.seen.insert(key) {
                world.parts.push(delta.into_owned());
            }
        }
    }

    fn deliver(&mut self, world: &mut World, receiver: usize, part: usize) {
        for asked in [false, true] {
            let (Receiver { mut copy, mut fetch }, part) =
                (world.receivers[receiver].clone(), &world.parts[part]);
            let to = fetch.as_ref().map_or(copy.version(), |fetch| fetch.merged_to());
            if asked && !self.bounds.early && part.from > to {
                continue;
            }
            self.counts.deliveries += 1;
            let before = copy.version();
            let taken = if asked {
                copy.apply_part(&mut fetch, part, &Limits::default(), Timestamp::ZERO)
            } else {
                copy.apply_push(&mut fetch, part, &Limits::default(), Timestamp::ZERO)
            };
            assert_ne!(taken, Err(crate::log::DropReason::Mismatch), "{part:?}");
            if taken == Ok(Applied::Advanced) {
                assert!(copy.version() > before);
                self.check(world, &copy);
            } else {
                assert_eq!(copy.version(), before);
            }
            self.add(world, Receiver { copy, fetch });
        }
    }

    /// The copy is exactly the state that the owner had at this version.
    fn check(&self, world: &World, copy: &LogCopy) {
        copy.check_state().expect("it is sound");
        let signed =
            world.signed.iter().find(|signed| signed.head() == copy.head()).expect("a signed head");
        let same = copy
            .entries()
            .zip(signed.entries())
            .all(|(ours, theirs)| ours.0 == theirs.0 && ours.1.value() == theirs.1.value());
        assert!(same && copy.len() == signed.len(), "not what was signed: {copy:?}");
    }

    /// Whatever has happened, the owner's next answer brings the copy up to date. With early parts it
    /// can be the second one, because a later watermark makes them useless.
    fn check_progress(&self, world: &World, receiver: usize) {
        let mut receiver = world.receivers[receiver].clone();
        let view = receiver.view();
        let newest = world.signed.last().expect("one");
        for _ in 0..1 + usize::from(self.bounds.early) {
            let mut log = self.log(newest, receiver.view());
            while let Planned::Delta { delta, .. } = log.plan(10_000, Timestamp::ZERO) {
                _ = receiver.copy.apply_part(
                    &mut receiver.fetch,
                    &delta,
                    &Limits::default(),
                    Timestamp::ZERO,
                );
            }
        }
        assert_eq!(receiver.copy.head(), newest.head(), "from {view:?}");
    }
}

fn explore(bounds: Bounds) -> Counts {
    let owner = OwnLog::new(OwnLimits::for_test(Limits::default(), 1 << 20), [], Timestamp::ZERO);
    let mut world = World {
        owner,
        now: Timestamp::ZERO,
        signed: Vec::new(),
        receivers: Vec::new(),
        views: Vec::new(),
        parts: Vec::new(),
        seen: HashSet::new(),
    };
    let mut explorer = Explorer { bounds, node_id: "owner".into(), counts: Counts::default() };
    explorer.add(&mut world, Receiver { copy: LogCopy::new(), fetch: None });
    explorer.explore(&world);
    explorer.counts
}

#[test]
fn no_order_of_deliveries_to_any_number_of_copies_makes_anything_else_of_one() {
    let counts = explore(Bounds { versions: 4, keys: 3, early: false });
    assert_eq!(counts.logs, 65, "{counts:?}");
}

#[test]
fn nor_do_parts_that_arrive_before_their_predecessors() {
    let counts = explore(Bounds { versions: 3, keys: 3, early: true });
    assert_eq!(counts.logs, 15, "{counts:?}");
}

#[test]
#[ignore = "minutes"]
fn larger_any_number_of_copies() {
    explore(Bounds { versions: 5, keys: 3, early: false });
    explore(Bounds { versions: 4, keys: 2, early: true });
}
