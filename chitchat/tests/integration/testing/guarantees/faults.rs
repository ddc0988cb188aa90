//! What the test has done to the network and to the processes, and when.

use std::ops::Range;
use std::time::Duration;

/// Pairs of hosts that could not talk for a while. A pause is a fault of all pairs with its host.
struct Fault {
    one: Vec<usize>,
    /// `None` for a pause.
    other: Option<Vec<usize>>,
    time: Range<Duration>,
}

impl Fault {
    fn separates(&self, from: usize, to: usize) -> bool {
        self.one.contains(&from) && self.other.as_ref().is_none_or(|other| other.contains(&to))
    }
}

#[derive(Default)]
pub(super) struct Faults(Vec<Fault>);

impl Faults {
    pub(super) fn cut(&mut self, one: Vec<usize>, other: Vec<usize>, now: Duration) {
        self.0.push(Fault { one, other: Some(other), time: now..Duration::MAX });
    }

    pub(super) fn pause(&mut self, host: usize, time: Range<Duration>) {
        self.0.push(Fault { one: vec![host], other: None, time });
    }

    /// Ends all cuts.
    pub(super) fn heal(&mut self, now: Duration) {
        for cut in self.0.iter_mut().filter(|fault| fault.other.is_some()) {
            cut.time.end = cut.time.end.min(now);
        }
    }

    /// Whether two hosts could talk during all of this time.
    pub(super) fn is_clear(&self, one: usize, other: usize, time: &Range<Duration>) -> bool {
        !self.during(time).any(|it| it.separates(one, other) || it.separates(other, one))
    }

    /// Whether all hosts could talk during all of this time.
    pub(super) fn is_calm(&self, time: &Range<Duration>) -> bool {
        self.during(time).next().is_none()
    }

    pub(super) fn has_cut(&self, time: &Range<Duration>) -> bool {
        self.during(time).any(|fault| fault.other.is_some())
    }

    /// The lengths of a host's pauses that overlap this time.
    pub(super) fn pauses(&self, host: usize, time: Range<Duration>) -> Vec<Duration> {
        let pauses =
            self.during(&time).filter(|fault| fault.other.is_none() && fault.one == [host]);
        pauses.map(|pause| pause.time.end - pause.time.start).collect()
    }

    /// The total length of the faults between two hosts until the end of this time.
    pub(super) fn time_apart(&self, one: usize, other: usize, time: Range<Duration>) -> Duration {
        self.during(&time)
            .filter(|fault| fault.separates(one, other) || fault.separates(other, one))
            .map(|fault| fault.time.end.min(time.end) - fault.time.start)
            .sum()
    }

    fn during(&self, time: &Range<Duration>) -> impl Iterator<Item = &Fault> {
        let overlaps =
            |fault: &&Fault| fault.time.start <= time.end && time.start <= fault.time.end;
        self.0.iter().filter(overlaps)
    }
}
