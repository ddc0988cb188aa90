//! The rows of `table.txt`, and when one is clearly worse than another.

use std::fmt;

use crate::harness::Start;

pub(crate) struct Row {
    pub(crate) case: String,
    median_ms: u128,
    max_ms: u128,
    wrong_views: u128,
}

impl Row {
    pub(crate) fn of(case: &str, starts: &[Start]) -> Row {
        let mut times: Vec<u128> = starts.iter().map(|start| start.took.as_millis()).collect();
        times.sort_unstable();
        Row {
            case: case.to_owned(),
            median_ms: times[times.len() / 2],
            max_ms: times[times.len() - 1],
            wrong_views: starts.iter().map(|start| u128::from(!start.is_correct)).sum(),
        }
    }

    pub(crate) fn parse(line: &str) -> Row {
        let (case, figures) = line.split_once('|').expect(line);
        let mut figures = figures.split_whitespace().map(|figure| figure.parse().expect(line));
        let [median_ms, max_ms, wrong_views] = std::array::from_fn(|_| figures.next().expect(line));
        Row { case: case.trim().to_owned(), median_ms, max_ms, wrong_views }
    }

    /// The times have a margin, because any change of the protocol changes the random choices of a
    /// run.
    pub(crate) fn is_worse_than(&self, recorded: &Row) -> bool {
        self.median_ms > recorded.median_ms * 5 / 4 + 5
            || self.max_ms > recorded.max_ms * 7 / 5 + 20
            || self.wrong_views > recorded.wrong_views
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { case, median_ms, max_ms, wrong_views } = self;
        write!(f, "{case:<66}| {median_ms:>6} {max_ms:>6} {wrong_views:>6}")
    }
}

#[test]
fn a_time_that_grows_by_half_and_a_single_wrong_view_are_detected() {
    let recorded = Row::parse("a join | 100 400 0");
    for line in ["a join | 150 400 0", "a join | 100 600 0", "a join | 100 400 1"] {
        assert!(Row::parse(line).is_worse_than(&recorded), "{line}");
        assert!(!recorded.is_worse_than(&Row::parse(line)), "{line}");
    }
}
