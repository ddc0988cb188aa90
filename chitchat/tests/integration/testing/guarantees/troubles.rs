//! What the test has done to the network and to the processes, and when.

use std::ops::Range;
use std::time::Duration;

/// Pairs of hosts that could not talk for a while. A pause is a trouble of all pairs with its host.
struct Trouble {
    one: Vec<usize>,
    /// `None` for a pause.
    other: Option<Vec<usize>>,
    time: Range<Duration>,
}

impl Trouble {
    fn separates(&self, from: usize, to: usize) -> bool {
        self.one.contains(&from) && self.other.as_ref().is_none_or(|other| other.contains(&to))
    }
}

#[derive(Default)]
pub(super) struct Troubles(Vec<Trouble>);

impl Troubles {
    pub(super) fn cut(&mut self, one: Vec<usize>, other: Vec<usize>, now: Duration) {
        self.0.push(Trouble { one, other: Some(other), time: now..Duration::MAX });
    }

    pub(super) fn pause(&mut self, host: usize, time: Range<Duration>) {
        self.0.push(Trouble { one: vec![host], other: None, time });
    }

    /// Ends all cuts.
    pub(super) fn heal(&mut self, now: Duration) {
        for cut in self.0.iter_mut().filter(|trouble| trouble.other.is_some()) {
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
        self.during(time).any(|trouble| trouble.other.is_some())
    }

    /// The lengths of a host's pauses that overlap this time.
    pub(super) fn pauses(&self, host: usize, time: Range<Duration>) -> Vec<Duration> {
        let pauses =
            self.during(&time).filter(|trouble| trouble.other.is_none() && trouble.one == [host]);
        pauses.map(|pause| pause.time.end - pause.time.start).collect()
    }

    /// The total length of the troubles between two hosts until the end of this time.
    pub(super) fn time_apart(&self, one: usize, other: usize, time: Range<Duration>) -> Duration {
        self.during(&time)
            .filter(|trouble| trouble.separates(one, other) || trouble.separates(other, one))
            .map(|trouble| trouble.time.end.min(time.end) - trouble.time.start)
            .sum()
    }

    fn during(&self, time: &Range<Duration>) -> impl Iterator<Item = &Trouble> {
        let overlaps =
            |trouble: &&Trouble| trouble.time.start <= time.end && time.start <= trouble.time.end;
        self.0.iter().filter(overlaps)
    }
}
