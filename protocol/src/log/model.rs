//! A model of an owner and several copies, to test rule K1: a copy is always a state that its owner
//! signed, despite loss, duplicates, delays and lies.
//!
//! It serves random schedules, all short schedules, and the fuzzer.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::limits::Limits;
use crate::log::{
    DropReason, Fetch, Head, LogCopy, LogDelta, OwnLog, SLICE_ENTRIES, Taken, VersionedValue,
};
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, Planned};

const GRACE: Duration = Duration::from_millis(40);

/// Chooses what happens next.
pub(crate) trait Choices {
    /// A number below `count`.
    fn choose(&mut self, count: usize) -> usize;
}

/// The size of a schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Number of copies, besides the owner.
    pub(crate) copies: usize,
    /// Number of different keys.
    pub(crate) keys: usize,
    /// Number of steps.
    pub(crate) steps: usize,
    /// Possible lengths of a part, in bytes.
    pub(crate) rooms: &'static [usize],
    /// Whether messages may be falsified on the way.
    pub(crate) lies: bool,
    /// Whether the owner may begin a second history of its log, as a machine does that is restored
    /// from an image.
    pub(crate) forks: bool,
    /// Whether a part may count as a whole step, so that it leaves a backlog.
    pub(crate) backlogs: bool,
}

/// An owner, and copies that update from the owner and from each other.
struct World<'c, C> {
    choices: &'c mut C,
    size: Size,
    now: Timestamp,
    node_id: NodeId,
    owner: OwnLog,
    /// All heads that the owner has signed.
    heads: BTreeMap<u64, Vec<Head>>,
    /// Another history of the log, which begins like that of `owner`.
    other: Option<OwnLog>,
    copies: Vec<(LogCopy, Option<Box<Fetch>>)>,
    /// Deltas on their way: the receiving copy, and whether it requested them.
    in_flight: Vec<(usize, LogDelta<'static>, bool)>,
}

/// Runs a schedule.
///
/// # Errors
///
/// What went wrong.
pub(crate) fn run(size: Size, choices: &mut impl Choices) -> Result<(), String> {
    let mut world = World {
        choices,
        size,
        now: Timestamp::ZERO,
        node_id: "owner".into(),
        owner: OwnLog::new(Limits::default(), 1 << 20, [], Timestamp::ZERO),
        heads: BTreeMap::new(),
        other: None,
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
    fn step(&mut self) -> Result<(), String> {
        // Lets enough time pass for the watermark to move.
        self.now = self.now + Duration::from_millis(10);
        match self.choices.choose(8 + usize::from(self.size.backlogs)) {
            0 => self.write(),
            1 => {
                self.owner.collect_garbage(self.now + GRACE, GRACE);
                self.seal();
            }
            2 | 3 => {
                let to = self.choices.choose(self.size.copies);
                let from = self.choices.choose(self.size.copies + 1);
                if from != to {
                    self.send(from, to)?;
                }
            }
            8 => {
                let (to, now) = (self.choices.choose(self.size.copies), self.now);
                self.change(to, |copy, fetch| copy.take_backlog(fetch, &Limits::default(), now))?;
            }
            _ if self.in_flight.is_empty() => {}
            how => {
                let at = self.choices.choose(self.in_flight.len());
                let (to, delta, requested) = self.in_flight.remove(at);
                if how == 4 {
                    // Duplicated.
                    self.in_flight.push((to, delta.clone(), requested));
                }
                if how != 5 {
                    self.take(to, delta, requested)?;
                }
            }
        }
        Ok(())
    }

    /// Writes to one of the histories, if there are two.
    fn write(&mut self) {
        if self.size.forks {
            match &mut self.other {
                None if self.choices.choose(8) == 0 => self.other = Some(self.owner.clone()),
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

    fn seal(&mut self) {
        let head = self.owner.seal(|_| None).head();
        self.heads.entry(head.version).or_default().push(head.clone());
    }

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

    fn view(&self, of: usize) -> PeerView {
        let Some((copy, fetch)) = self.copies.get(of) else { return PeerView::default() };
        let starts_over = fetch.as_ref().is_some_and(|fetch| fetch.starts_over());
        let progress = fetch.as_ref().map(|fetch| fetch.progress());
        PeerView { version: if starts_over { 0 } else { copy.version() }, progress }
    }

    /// Sends parts from one node to another. The owner has the number after the last copy.
    fn send(&mut self, from: usize, to: usize) -> Result<(), String> {
        let requested = self.choices.choose(3) > 0;
        let room = self.size.rooms[self.choices.choose(self.size.rooms.len())];
        self.send_in(room, from, to, requested)
    }

    fn send_in(
        &mut self,
        room: usize,
        from: usize,
        to: usize,
        requested: bool,
    ) -> Result<(), String> {
        let mut peer = self.view(to);
        if !requested {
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
            sent.push((to, delta.into_owned(), requested));
        }
        self.in_flight.extend(sent);
        Ok(())
    }

    fn take(&mut self, to: usize, mut delta: LogDelta<'_>, requested: bool) -> Result<(), String> {
        if self.size.lies && self.choices.choose(4) == 0 {
            match self.choices.choose(3) {
                0 => drop(delta.entries.pop()),
                1 => drop(delta.kept.pop()),
                _ => delta.entries.iter_mut().for_each(|entry| entry.key = "lie".into()),
            }
        }
        let (limits, now) = (Limits::default(), self.now);
        let fills_step = self.size.backlogs && self.choices.choose(2) == 0;
        let changed = self.change(to, |copy, fetch| {
            if !requested {
                copy.take_pushed(fetch, &delta, &limits, now)
            } else if fills_step && delta.head.version > copy.version() {
                let added = copy.stage(fetch, &delta, &limits, now);
                copy.advance(fetch, added.map(|_| SLICE_ENTRIES), &limits, now)
            } else {
                copy.take(fetch, &delta, &limits, now)
            }
        });
        changed.map_err(|error| format!("{error}: {delta:?}"))
    }

    /// Changes a copy or its fetch, and checks the result.
    fn change(
        &mut self,
        to: usize,
        change: impl FnOnce(&mut LogCopy, &mut Option<Box<Fetch>>) -> Result<Taken, DropReason>,
    ) -> Result<(), String> {
        let Some((copy, fetch)) = self.copies.get_mut(to) else { return Ok(()) };
        let before = copy.version();
        let taken = change(copy, fetch);
        let advanced = taken == Ok(Taken::Advanced);
        if taken == Err(DropReason::Mismatch) && !self.size.lies && self.other.is_none() {
            return Err(format!("{taken:?} between honest nodes"));
        }
        if advanced != (copy.version() > before) {
            return Err(format!("{taken:?}, from {before} to {}", copy.version()));
        }
        copy.check_state()?;
        let signed = self.heads.get(&copy.version());
        if copy.version() > 0 && !signed.is_some_and(|heads| heads.contains(copy.head())) {
            return Err(format!("nobody has signed {:?}", copy.head()));
        }
        Ok(())
    }

    /// All copies ask the owner until nothing is missing. Nobody lies any more.
    fn settle(&mut self) -> Result<(), String> {
        (self.size.lies, self.size.backlogs) = (false, false);
        // One history goes on.
        self.size.forks = false;
        let newest = self.copies.iter().map(|(copy, _)| copy.version()).max().unwrap_or_default();
        while self.owner.version() <= newest {
            let value = self.owner.version().to_string();
            self.owner.set("last", &value, None, self.now).map_err(|error| error.to_string())?;
            self.seal();
        }
        for to in 0..self.copies.len() {
            // First give up what was fetched from a liar.
            let is_forked = self.other.is_some();
            if let Some((copy, fetch)) = self.copies.get_mut(to) {
                let starts_over = is_forked && copy.version() > 0;
                *fetch = starts_over.then(|| Box::new(Fetch::start_over()));
            }
            self.in_flight.clear();
            for _ in 0..3 {
                self.send_in(400, self.copies.len(), to, true)?;
                for (to, delta, _) in std::mem::take(&mut self.in_flight) {
                    self.take(to, delta, true)?;
                }
            }
            let (Some((copy, _)), own) = (self.copies.get(to), self.owner.state()) else {
                continue;
            };
            let is_same = |(ours, theirs): ((&str, &VersionedValue), (&str, &VersionedValue))| {
                ours.0 == theirs.0
                    && ours.1.value() == theirs.1.value()
                    && ours.1.version() == theirs.1.version()
            };
            if copy.head() != own.head() || !copy.entries().zip(own.entries()).all(is_same) {
                return Err(format!("copy {to} is not what the owner has"));
            }
        }
        Ok(())
    }
}
