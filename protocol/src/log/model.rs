//! A test model of one log and its replicas (*copies*), connected by an unreliable network.
//!
//! It checks rule K1: a copy is always a state that the log's owner has signed, even if messages
//! are lost, duplicated, delayed or forged. The owner signs a state by creating its [`Head`], and a
//! copy collects the parts of its next state in a [`Fetch`].
//!
//! A *schedule* is a sequence of [`Choices`]. Tests draw them at random, enumerate all short ones,
//! or take them from the fuzzer. Changing the order or range of the choices changes the meaning of
//! the recorded fuzz inputs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::limits::Limits;
use crate::log::OwnLimits;
use crate::log::{Applied, DropReason, Fetch, Head, LogCopy, LogDelta, OwnLog, SLICE_ENTRIES};
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, Planned};

/// How long the owner keeps tombstones.
const GRACE: Duration = Duration::from_millis(40);

/// Chooses what happens next.
pub(crate) trait Choices {
    /// Returns a number below `count`.
    fn choose(&mut self, count: usize) -> usize;
}

/// The size of a schedule, and the faults that it may inject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Number of copies, besides the owner.
    pub(crate) copies: usize,
    /// Number of different keys.
    pub(crate) keys: usize,
    /// Number of steps.
    pub(crate) steps: usize,
    /// The size limits from which a sender chooses for its deltas, in bytes.
    pub(crate) rooms: &'static [usize],
    /// Whether messages may be tampered with in transit.
    pub(crate) forgeries: bool,
    /// Whether the owner may begin a second history of its log, as a machine does that is restored
    /// from an image.
    pub(crate) forks: bool,
    /// Whether a part may use up the work budget of a step, so that buffered parts stay unmerged.
    pub(crate) backlogs: bool,
}

/// An owner, and copies that update from the owner and from each other.
struct World<'c, C> {
    choices: &'c mut C,
    size: Size,
    now: Timestamp,
    node_id: NodeId,
    owner: OwnLog,
    /// All heads that the owner has signed, by version.
    heads: BTreeMap<u64, Vec<Head>>,
    /// A second history of the log, which has diverged from that of `owner`.
    fork: Option<OwnLog>,
    /// The copies, each with its fetch in progress. Nodes are identified by their index in this
    /// list, and the owner by its length.
    copies: Vec<(LogCopy, Option<Box<Fetch>>)>,
    in_flight: Vec<SentDelta>,
}

/// A delta that has been sent, but not delivered yet.
#[derive(Clone)]
struct SentDelta {
    to: usize,
    delta: LogDelta<'static>,
    kind: DeltaKind,
}

/// Why a delta was sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeltaKind {
    /// The recipient has asked for it, and reported what it already has.
    Requested,
    /// It is unsolicited.
    Pushed,
}

/// What happens in one step of a schedule.
#[derive(Clone, Copy)]
enum Action {
    Write,
    CollectGarbage,
    Send,
    /// Delivers a delta, and leaves a duplicate in flight.
    Duplicate,
    Lose,
    Deliver,
    /// Merges buffered parts whose predecessors have arrived.
    MergeBacklog,
}

/// Runs a schedule.
///
/// # Errors
///
/// Returns a description of the first violated invariant.
pub(crate) fn run(size: Size, choices: &mut impl Choices) -> Result<(), String> {
    let mut world = World {
        choices,
        size,
        now: Timestamp::ZERO,
        node_id: "owner".into(),
        owner: OwnLog::new(OwnLimits::for_test(Limits::default(), 1 << 20), [], Timestamp::ZERO),
        heads: BTreeMap::new(),
        fork: None,
        copies: vec![(LogCopy::new(), None); size.copies],
        in_flight: Vec::new(),
    };

    world.write();
    for _ in 0..size.steps {
        world.step()?;
    }

    world.write();
    world.settle()
}

impl<C: Choices> World<'_, C> {
    fn choose_action(&mut self) -> Action {
        match self.choices.choose(8 + usize::from(self.size.backlogs)) {
            0 => Action::Write,
            1 => Action::CollectGarbage,
            2 | 3 => Action::Send,
            4 => Action::Duplicate,
            5 => Action::Lose,
            8 => Action::MergeBacklog,
            _ => Action::Deliver,
        }
    }

    fn step(&mut self) -> Result<(), String> {
        // Let the minimum time between two garbage collections pass.
        self.now = self.now + Duration::from_millis(10);

        match self.choose_action() {
            Action::Write => self.write(),
            Action::CollectGarbage => {
                self.owner.collect_garbage(self.now + GRACE, GRACE);
                self.seal();
            }
            Action::Send => {
                let to = self.choices.choose(self.size.copies);
                let from = self.choices.choose(self.size.copies + 1);
                if from != to {
                    self.send(from, to)?;
                }
            }
            Action::Duplicate => {
                if let Some(message) = self.remove_any_in_flight() {
                    self.in_flight.push(message.clone());
                    self.deliver(message)?;
                }
            }
            Action::Lose => drop(self.remove_any_in_flight()),
            Action::Deliver => {
                if let Some(message) = self.remove_any_in_flight() {
                    self.deliver(message)?;
                }
            }
            Action::MergeBacklog => {
                let to = self.choices.choose(self.size.copies);
                let now = self.now;
                self.change(to, |copy, fetch| copy.apply_backlog(fetch, &Limits::default(), now))?;
            }
        }
        Ok(())
    }

    fn remove_any_in_flight(&mut self) -> Option<SentDelta> {
        if self.in_flight.is_empty() {
            return None;
        }

        let index = self.choices.choose(self.in_flight.len());
        Some(self.in_flight.remove(index))
    }

    /// Sets or deletes a key. Before that, the owner may fork, or switch to its other history.
    fn write(&mut self) {
        if self.size.forks {
            match &mut self.fork {
                None if self.choices.choose(8) == 0 => self.fork = Some(self.owner.clone()),
                Some(other) if self.choices.choose(2) == 0 => {
                    std::mem::swap(other, &mut self.owner)
                }
                _ => {}
            }
        }

        let key = format!("key-{}", self.choices.choose(self.size.keys));
        let written = match self.choices.choose(3) {
            0 => self.owner.delete(&key, self.now),
            value => self.owner.set(&key, &value.to_string(), None, self.now),
        };
        assert!(written.is_ok(), "{written:?}");
        self.seal();
    }

    /// Creates the head of the owner's current state, and records it as signed.
    fn seal(&mut self) {
        let head = self.owner.seal(|_| None).head();
        self.heads.entry(head.version).or_default().push(head.clone());
    }

    /// Returns the log as node `from` holds it, for sending to `peer`.
    fn log<'a>(&'a self, from: usize, peer: PeerView) -> LogToSend<'a> {
        LogToSend {
            node_id: &self.node_id,
            incarnation: Incarnation::default(),
            copy: self.copies.get(from).map_or(self.owner.state(), |(copy, _)| copy),
            credential: None,
            heartbeat: 0,
            age: None,
            peer,
            urgent: false,
        }
    }

    /// Returns what a copy would report about itself in a request.
    fn view(&self, of: usize) -> PeerView {
        let Some((copy, fetch)) = self.copies.get(of) else { return PeerView::default() };
        let starts_over = fetch.as_ref().is_some_and(|fetch| fetch.starts_over());
        let progress = fetch.as_ref().map(|fetch| fetch.progress());
        PeerView { version: if starts_over { 0 } else { copy.version() }, progress }
    }

    /// Sends a push or a reply from one node to another.
    fn send(&mut self, from: usize, to: usize) -> Result<(), String> {
        let kind = match self.choices.choose(3) {
            0 => DeltaKind::Pushed,
            _ => DeltaKind::Requested,
        };
        let room = self.size.rooms[self.choices.choose(self.size.rooms.len())];
        self.send_parts(room, from, to, kind)
    }

    /// Sends what the recipient is missing, in deltas of at most `room` bytes.
    fn send_parts(
        &mut self,
        room: usize,
        from: usize,
        to: usize,
        kind: DeltaKind,
    ) -> Result<(), String> {
        let mut peer = self.view(to);
        if kind == DeltaKind::Pushed {
            // The sender of a push can only guess what the peer has.
            let guessed = self.log(from, peer).copy.version().saturating_sub(1);
            peer = PeerView::at(guessed);
        }

        let mut sent = Vec::new();
        let mut log = self.log(from, peer);
        while let Planned::Delta { delta, len } = log.plan(room, self.now) {
            if len > room || !delta.is_valid() {
                return Err(format!("{len} bytes in a room of {room}: {delta:?}"));
            }
            sent.push(SentDelta { to, delta: delta.into_owned(), kind });
        }

        self.in_flight.extend(sent);
        Ok(())
    }

    /// Applies a delta to its recipient's copy, possibly after tampering with it.
    fn deliver(&mut self, message: SentDelta) -> Result<(), String> {
        let SentDelta { to, mut delta, kind } = message;
        if self.size.forgeries && self.choices.choose(4) == 0 {
            match self.choices.choose(3) {
                0 => drop(delta.entries.pop()),
                1 => drop(delta.kept.pop()),
                _ => delta.entries.iter_mut().for_each(|entry| entry.key = "lie".into()),
            }
        }

        let limits = Limits::default();
        let now = self.now;
        let fills_step = self.size.backlogs && self.choices.choose(2) == 0;
        let changed = self.change(to, |copy, fetch| {
            if kind == DeltaKind::Pushed {
                copy.apply_push(fetch, &delta, &limits, now)
            } else if fills_step && delta.head.version > copy.version() {
                let added = copy.stage(fetch, &delta, &limits, now);
                copy.advance(fetch, added.map(|_| SLICE_ENTRIES), &limits, now)
            } else {
                copy.apply_part(fetch, &delta, &limits, now)
            }
        });
        changed.map_err(|error| format!("{error}: {delta:?}"))
    }

    /// Changes a copy or its fetch, and checks the result.
    fn change(
        &mut self,
        to: usize,
        change: impl FnOnce(&mut LogCopy, &mut Option<Box<Fetch>>) -> Result<Applied, DropReason>,
    ) -> Result<(), String> {
        let Some((copy, fetch)) = self.copies.get_mut(to) else { return Ok(()) };
        let before = copy.version();
        let result = change(copy, fetch);

        let advanced = result == Ok(Applied::Advanced);
        if result == Err(DropReason::Mismatch) && !self.size.forgeries && self.fork.is_none() {
            return Err(format!("{result:?} between honest nodes"));
        }
        if advanced != (copy.version() > before) {
            return Err(format!("{result:?}, from {before} to {}", copy.version()));
        }

        copy.check_state()?;
        let signed = self.heads.get(&copy.version());
        if copy.version() > 0 && !signed.is_some_and(|heads| heads.contains(copy.head())) {
            return Err(format!("nobody has signed {:?}", copy.head()));
        }
        Ok(())
    }

    /// Stops injecting faults, and checks that every copy converges to the owner's state.
    fn settle(&mut self) -> Result<(), String> {
        self.size.forgeries = false;
        self.size.backlogs = false;
        self.size.forks = false;

        // The remaining history must overtake any copies of the other one.
        let newest = self.copies.iter().map(|(copy, _)| copy.version()).max().unwrap_or_default();
        while self.owner.version() <= newest {
            let value = self.owner.version().to_string();
            self.owner.set("last", &value, None, self.now).map_err(|error| error.to_string())?;
            self.seal();
        }

        for to in 0..self.copies.len() {
            self.catch_up(to)?;
            self.check_converged(to)?;
        }
        Ok(())
    }

    /// Lets a copy request what it is missing from the owner.
    fn catch_up(&mut self, to: usize) -> Result<(), String> {
        // The running fetch may hold forged parts. After a fork, the copy itself may be wrong too.
        if let Some((copy, fetch)) = self.copies.get_mut(to) {
            let starts_over = self.fork.is_some() && copy.version() > 0;
            *fetch = starts_over.then(|| Box::new(Fetch::start_over()));
        }
        self.in_flight.clear();

        let owner = self.copies.len();
        for _ in 0..3 {
            self.send_parts(400, owner, to, DeltaKind::Requested)?;
            for message in std::mem::take(&mut self.in_flight) {
                self.deliver(message)?;
            }
        }
        Ok(())
    }

    fn check_converged(&self, index: usize) -> Result<(), String> {
        let Some((copy, _)) = self.copies.get(index) else { return Ok(()) };
        let own = self.owner.state();

        let mut pairs = copy.entries().zip(own.entries());
        let has_same_entries = pairs.all(|((key, entry), (own_key, own_entry))| {
            key == own_key
                && entry.value() == own_entry.value()
                && entry.version() == own_entry.version()
        });

        if copy.head() != own.head() || !has_same_entries {
            return Err(format!("copy {index} is not what the owner has"));
        }
        Ok(())
    }
}
