//! Judges what the processes read. It knows only who had seen which write, and nothing about stamps.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

pub(super) const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// A file is saved within a second of a change.
const CHECKPOINT_EVERY: Duration = Duration::from_millis(1_100);

/// Identifies a write or a deletion.
pub(super) type Write = u64;
/// The write that decides each key.
pub(super) type Reads = [Option<Write>; KEYS.len()];
pub(super) type Outcome = Result<(), String>;

/// What a process has read.
#[derive(Clone, Default)]
struct Knowledge {
    reads: Reads,
    /// For each key, the writes that came before one that it has read.
    outdated: [Rc<BTreeSet<Write>>; KEYS.len()],
}

#[derive(Default)]
pub(super) struct Process {
    pub(super) is_open: bool,
    /// It has opened on a whole network or agreed with all others since, so it has the stable writes.
    pub(super) is_rooted: bool,
    /// It is paused or hangs, and so saves nothing.
    pub(super) is_stalled: bool,
    knowledge: Knowledge,
    /// Its knowledge at the last two checkpoints. Its disk must have the earlier one.
    checkpoints: [Knowledge; 2],
    last_checkpoint: Duration,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) processes: BTreeMap<usize, Process>,
    /// Whether a map may rightly open without the stable writes, as in a partition.
    pub(super) is_troubled: bool,
    /// For each write, those of its key that its writer had seen.
    before: BTreeMap<Write, BTreeSet<Write>>,
    /// What all processes last agreed on.
    stable: Reads,
    /// What the disk of each stopped host must have.
    stored: BTreeMap<usize, Knowledge>,
    /// The keys and writes that the next agreement must not be behind.
    promised: Vec<(usize, Write)>,
}

impl Oracle {
    /// Checks what an open map reads.
    pub(super) fn observe(&mut self, host: usize, reads: Reads, now: Duration) -> Outcome {
        let process = self.processes.entry(host).or_default();
        if !process.is_open {
            (process.is_open, process.is_rooted) = (true, !self.is_troubled);
        }
        if process.is_stalled {
            process.last_checkpoint = now;
        } else if now > process.last_checkpoint + CHECKPOINT_EVERY {
            process.checkpoints = [process.checkpoints[1].clone(), process.knowledge.clone()];
            process.last_checkpoint = now;
        }

        let Knowledge { reads: earlier, outdated } = &mut process.knowledge;
        for (key, read) in reads.into_iter().enumerate() {
            let fail = |what| Err(format!("{what}: node {host}, key {}", KEYS[key]));
            let is_behind = self.stable[key].is_some_and(|it| is_older(&self.before, read, it));
            if is_behind && process.is_rooted {
                return fail("open but behind");
            }
            if read == earlier[key] {
                continue;
            }

            let Some(write) = read else { return fail("vanished") };
            let Some(before) = self.before.get(&write) else { return fail("never written") };
            if outdated[key].contains(&write) {
                return fail("went back");
            }
            Rc::make_mut(&mut outdated[key]).extend(before.iter().chain(&earlier[key]));
            earlier[key] = read;
        }
        Ok(())
    }

    /// Notes the write that a process reads right after it has written a key.
    pub(super) fn wrote(&mut self, host: usize, key: usize, write: Option<Write>) -> Outcome {
        let Knowledge { reads, outdated } = &self.processes[&host].knowledge;
        let write = write.filter(|write| reads[key] != Some(*write));
        let write = write.ok_or(format!("own write lost: node {host}, key {}", KEYS[key]))?;

        let before = self.before.entry(write).or_default();
        before.extend(outdated[key].iter().chain(&reads[key]).filter(|other| **other != write));
        Ok(())
    }

    /// Requires the next agreement to include what a process now reads for a key.
    pub(super) fn promise(&mut self, host: usize, key: usize) {
        let read = self.processes[&host].knowledge.reads[key];
        self.promised.extend(read.map(|write| (key, write)));
    }

    /// Notes that all processes are connected, and read the same.
    pub(super) fn agreed(&mut self, reads: Reads) -> Outcome {
        let stable = self.stable.iter().enumerate().filter_map(|(key, it)| Some((key, (*it)?)));
        for (key, write) in stable.chain(self.promised.drain(..)) {
            if is_older(&self.before, reads[key], write) {
                return Err(format!("write lost: key {}", KEYS[key]));
            }
        }

        (self.stable, self.is_troubled) = (reads, false);
        self.processes.values_mut().for_each(|process| process.is_rooted = process.is_open);
        Ok(())
    }

    pub(super) fn stopped(&mut self, host: usize, has_closed: bool) {
        if let Some(Process { knowledge, checkpoints: [saved, _], .. }) =
            self.processes.remove(&host)
        {
            self.stored.insert(host, if has_closed { knowledge } else { saved });
        }
    }

    pub(super) fn restarted(&mut self, host: usize, has_kept_disk: bool) {
        if let Some(knowledge) = self.stored.remove(&host).filter(|_| has_kept_disk) {
            let checkpoints = [knowledge.clone(), knowledge.clone()];
            self.processes.insert(host, Process { knowledge, checkpoints, ..Process::default() });
        }
    }

    /// Returns the processes that have the stable writes.
    pub(super) fn rooted(&self) -> impl Iterator<Item = usize> {
        self.processes.iter().filter(|(_, process)| process.is_rooted).map(|(host, _)| *host)
    }
}

fn is_older(before: &BTreeMap<Write, BTreeSet<Write>>, read: Option<Write>, than: Write) -> bool {
    read.is_none_or(|read| before[&than].contains(&read))
}

#[test]
fn the_oracle_detects_each_kind_of_wrong_read() {
    let reads = |write| [write, None, None, None, None, None];
    // Node 0 writes 1 and then 2, on which all agree.
    let after_two_writes = || {
        let mut oracle = Oracle::default();
        oracle.observe(0, reads(None), Duration::ZERO).unwrap();
        for write in [Some(1), Some(2)] {
            oracle.wrote(0, 0, write).unwrap();
            oracle.observe(0, reads(write), Duration::ZERO).unwrap();
        }
        oracle
    };
    let check = |act: &dyn Fn(&mut Oracle) -> Outcome, expected: &str| {
        let problem = act(&mut after_two_writes()).unwrap_err();
        assert!(problem.starts_with(expected), "{problem}");
    };

    check(&|oracle| oracle.observe(0, reads(Some(1)), Duration::ZERO), "went back");
    check(&|oracle| oracle.observe(0, reads(None), Duration::ZERO), "vanished");
    check(&|oracle| oracle.observe(0, reads(Some(3)), Duration::ZERO), "never written");
    check(&|oracle| oracle.wrote(0, 0, Some(2)), "own write lost");
    check(
        &|oracle| {
            oracle.agreed(reads(Some(2)))?;
            oracle.observe(1, reads(Some(1)), Duration::ZERO)
        },
        "open but behind",
    );
    check(
        &|oracle| {
            oracle.promise(0, 0);
            oracle.agreed(reads(Some(1)))
        },
        "write lost",
    );
    check(
        &|oracle| {
            oracle.stopped(0, true);
            oracle.restarted(0, true);
            oracle.observe(0, reads(Some(1)), Duration::ZERO)
        },
        "went back",
    );
}
