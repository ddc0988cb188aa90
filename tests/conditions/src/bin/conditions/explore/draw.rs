//! Draws random cases that are cheap to run, and whose links have a chance to deliver the writes.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::pins::{Pin, Pins};
use crate::case::{Case, Scenario};

const MAX_ATTEMPTS: usize = 10_000;
/// The words whose values need not be whole.
const FRACTIONAL: [&str; 5] = ["mbit", "drop", "downlink", "shared", "loss"];

/// The writes of a case last this long, if they are cheap enough. A backlog takes time to build up.
const WRITING_MS: f64 = 20_000.0;
const MIN_WRITES: f64 = 4.0;
const MAX_WRITES: f64 = 600.0;
/// The bytes that all readers of a case receive together, which determine its CPU time.
const BUDGET: f64 = 8e6;
/// A write costs a reader as much CPU time as this many more bytes would.
const COST_OF_A_WRITE: f64 = 8_000.0;

/// Writes that are not overwritten must all cross the links, and may use this share of them.
const MAX_LOAD: f64 = 0.5;
const MAX_BOUND: Duration = Duration::from_secs(3);
const MAX_BOUND_OF_A_JOIN: Duration = Duration::from_secs(20);

/// Returns the words of a case, without `seeds`.
pub(super) fn draw(rng: &mut SmallRng, pins: &Pins) -> Result<String, String> {
    for _ in 0..MAX_ATTEMPTS {
        let mut draft =
            Draft { rng, pins, words: Vec::new(), decided: BTreeSet::new(), nodes: 0.0 };
        draft.nodes();
        draft.network();
        let is_cheap = draft.writes();
        draft.other_pins();

        let words = draft.words.join(" ");
        if is_cheap && words.parse().is_ok_and(|case| is_feasible(&case)) {
            return Ok(words);
        }
    }
    Err("these words leave no case that is valid, and whose links can carry it; use `run`".into())
}

fn is_feasible(case: &Case) -> bool {
    let max_bound = if case.scenario == Scenario::Join { MAX_BOUND_OF_A_JOIN } else { MAX_BOUND };
    case.lower_bound() < max_bound && (case.overwrites || case.load() < MAX_LOAD)
}

fn to_two_digits(value: f64) -> f64 {
    format!("{value:.1e}").parse().expect("a number has been formatted")
}

/// A case that is being drawn.
struct Draft<'a> {
    rng: &'a mut SmallRng,
    pins: &'a Pins,
    words: Vec<String>,
    /// The words that have been added or left out.
    decided: BTreeSet<&'a str>,
    nodes: f64,
}

impl<'a> Draft<'a> {
    fn nodes(&mut self) {
        let nodes = if self.rng.random_bool(0.03) {
            self.rng.random_range(21..=40)
        } else {
            *[2, 2, 2, 3, 3, 4, 5, 5, 8, 8, 12, 20].choose(self.rng).expect("there are choices")
        };
        self.nodes = self.word("nodes", Some(f64::from(nodes))).unwrap_or(8.0);
    }

    fn network(&mut self) {
        let round_trip = self.sometimes("rtt", 1.0, 2.0, 400.0).unwrap_or_default();
        let mbit = self.sometimes("mbit", 1.0, 0.25, 1_000.0).unwrap_or(100.0);
        self.sometimes("queue", 1.0, 10.0, 1_500.0);
        self.sometimes("burst", 0.15, 3_000.0, 128_000.0);
        self.sometimes("loss", 0.6, 0.1, 6.0);
        self.sometimes("jitter", 0.4, (round_trip / 20.0).max(1.0), (round_trip / 4.0).max(1.0));
        self.sometimes("drop", 0.12, (mbit / 2.0).min(0.25), (mbit / 2.0).min(20.0));
        self.sometimes("downlink", 0.15, (mbit / 2.0).min(0.25), (mbit / 2.0).min(20.0));
        self.sometimes("shared", 0.15, (mbit / 2.0).min(0.25), (mbit / 2.0).min(20.0));
        self.flag("codel", 0.15);
        self.flag("sites", 0.15);

        let is_tuned = mbit > 30.0 && self.rng.random_bool(0.6);
        let share = if self.rng.random_ratio(2, 3) { 1.0 } else { 0.5 };
        self.word("fast", is_tuned.then_some(self.nodes * share));
    }

    /// Returns whether the writes fit the budget, or have to be accepted because they are pinned.
    fn writes(&mut self) -> bool {
        let is_join = self.flag("join", 0.1);
        self.flag("overwrite", if is_join { 0.0 } else { 0.5 });
        let has_one_writer = self.rng.random_bool(0.5);
        self.word("writers", has_one_writer.then_some(1.0));

        let bytes = self.sometimes("bytes", 1.0, 50.0, 1e6).unwrap_or_default();
        let gap = self.sometimes("gap", 1.0, 2.0, 6_000.0).unwrap_or(3_000.0);

        // An uplink that drops is only a surprise if its old rate has been measured.
        let drops = self.words.iter().any(|word| word.starts_with("drop="));
        let warm = self.sometimes("warm", if drops { 1.0 } else { 0.2 }, 1.0, 8.0);

        let readers = self.nodes - f64::from(!is_join);
        let bulk = self.sometimes("bulk", 0.15, 1e5, 4e6).unwrap_or_default();
        let affordable =
            (BUDGET / readers - bulk) / (bytes + COST_OF_A_WRITE) - warm.unwrap_or_default();
        let writes = (WRITING_MS / gap).min(affordable).clamp(MIN_WRITES, MAX_WRITES);
        self.word("writes", Some(writes));
        affordable >= MIN_WRITES || self.pins.get("bytes").is_some()
    }

    /// Adds the pinned words that are never drawn.
    fn other_pins(&mut self) {
        for name in self.pins.names() {
            if !self.decided.contains(name) {
                self.flag(name, 0.0);
                self.word(name, None);
            }
        }
    }

    /// Adds a word without a value, with this probability unless it is pinned.
    fn flag(&mut self, name: &'a str, probability: f64) -> bool {
        self.decided.insert(name);
        let is_drawn = self.rng.random_bool(probability);
        let is_present = self.pins.get(name).map_or(is_drawn, |pin| pin == Pin::Present);

        if is_present {
            self.words.push(name.to_owned());
        }
        is_present
    }

    /// Adds a word with this probability, and with a value in this range, unless it is pinned.
    fn sometimes(&mut self, name: &'a str, probability: f64, low: f64, high: f64) -> Option<f64> {
        let drawn = self.rng.random_bool(probability).then(|| self.spread(low, high));
        self.word(name, drawn)
    }

    /// Adds a word with its pinned value, or else with the one that was drawn, and returns that.
    fn word(&mut self, name: &'a str, drawn: Option<f64>) -> Option<f64> {
        self.decided.insert(name);
        let round = if FRACTIONAL.contains(&name) { to_two_digits } else { f64::round };

        let value = match self.pins.get(name) {
            None => round(drawn?),
            Some(Pin::Range(low, high)) => round(self.spread(low, high)).clamp(low, high),
            Some(Pin::All) => self.nodes,
            Some(Pin::Absent | Pin::Present) => return None,
        };
        self.words.push(format!("{name}={value}"));
        Some(value)
    }

    /// Returns a number for which each order of magnitude is equally likely, unless `low` is zero.
    fn spread(&mut self, low: f64, high: f64) -> f64 {
        let position: f64 = self.rng.random();
        if low > 0.0 { low * (high / low).powf(position) } else { high * position }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    fn cases(seed: u64, pinned: &str) -> Result<Vec<String>, String> {
        let mut pins = Pins::default();
        pinned.split_whitespace().try_for_each(|word| pins.add(word))?;

        let mut rng = SmallRng::seed_from_u64(seed);
        (0..500).map(|_| draw(&mut rng, &pins)).collect()
    }

    /// Returns the value of a word, which is zero for one without a value.
    fn value(words: &str, name: &str) -> Option<f64> {
        let mut pairs = words.split(' ').map(|word| word.split_once('=').unwrap_or((word, "0")));
        pairs.find(|pair| pair.0 == name).map(|pair| pair.1.parse().unwrap())
    }

    #[test]
    fn a_seed_reproduces_the_cases() {
        assert_eq!(cases(1, ""), cases(1, ""));
        assert_ne!(cases(1, ""), cases(2, ""));
    }

    #[test]
    fn the_cases_cover_each_word_and_large_clusters() {
        let cases = cases(0, "").unwrap();

        let names = "overwrite downlink drop burst sites join fast loss shared codel bulk";
        for name in names.split(' ') {
            let count = cases.iter().filter(|words| value(words, name).is_some()).count();
            assert!((20..400).contains(&count), "{name}: {count}");
        }
        assert!(cases.iter().any(|words| value(words, "nodes") > Some(20.0)));
        assert!(cases.iter().any(|words| value(words, "gap") == Some(2.0)));
        assert!(cases.iter().any(|words| value(words, "bytes") > Some(500_000.0)));
    }

    #[test]
    fn only_overwrites_overload_a_link() {
        let cases = cases(0, "").unwrap().into_iter().map(|words| words.parse::<Case>().unwrap());
        let overloaded: Vec<_> = cases.filter(|case| case.load() > 1.0).collect();

        assert!(overloaded.len() >= 20, "{}", overloaded.len());
        assert!(overloaded.iter().all(|case| case.overwrites));
    }

    #[test]
    fn every_case_obeys_the_pins() {
        let pinned =
            "fast=all mbit=100..1000 no-drop no-sites overwrite rtt=7 crash=0..9000 restarts";

        for words in cases(0, pinned).unwrap() {
            let value = |name| value(&words, name);
            assert_eq!(value("fast"), value("nodes"), "{words}");
            assert!((100.0..=1_000.0).contains(&value("mbit").unwrap()), "{words}");
            assert!(value("crash").unwrap() <= 9_000.0, "{words}");
            assert_eq!(
                ["drop", "sites", "overwrite", "restarts", "rtt"].map(value),
                [None, None, Some(0.0), Some(0.0), Some(7.0)],
                "{words}"
            );
        }
    }

    #[test]
    fn pins_that_leave_no_case_are_an_error() {
        assert!(cases(0, "mbit=0.001 bytes=1000000").is_err());
        assert!(cases(0, "nodes=2 crash=0").is_err());
    }
}
