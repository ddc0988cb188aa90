//! A case, as the words at the start of a row describe it. `README.md` lists them.

use std::str::FromStr;
use std::time::Duration;

use chitchat_conditions::LinkProfile;

/// The round trips between three sites, in addition to that of the uplinks.
pub(crate) const SITE_ROUND_TRIPS: [([usize; 2], Duration); 3] = [
    ([0, 1], Duration::from_millis(80)),
    ([1, 2], Duration::from_millis(150)),
    ([0, 2], Duration::from_millis(250)),
];

/// Roughly what the protocol, QUIC and IP add to a small write, in bytes.
const HEADERS_OF_A_WRITE: usize = 200;

/// What is timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    Writes,
    /// Writes, while all other nodes restart one after the other.
    Restarts,
    /// A new node fetches everything that has been written.
    Join,
}

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) scenario: Scenario,
    pub(crate) seeds: u64,
    pub(crate) nodes: usize,
    has_sites: bool,
    /// The number of nodes, from the first, that are tuned for a fast network.
    pub(crate) fast_nodes: usize,
    /// The setting `push_delay` of all nodes, unless it is the default.
    pub(crate) push_delay: Option<Duration>,

    round_trip_ms: f64,
    mbit: f64,
    queue_ms: f64,
    burst: usize,
    jitter_ms: f64,
    loss_percent: f64,
    /// The rate of one reader's downlink.
    downlink_mbit: Option<f64>,
    /// The rate of the link that each site shares.
    shared_mbit: Option<f64>,
    has_codel: bool,

    pub(crate) bytes: usize,
    pub(crate) writes: usize,
    /// The number of writes before the measured ones.
    pub(crate) warm: usize,
    /// The mean time between two writes.
    pub(crate) gap: Duration,
    /// The number of nodes that take turns to write.
    pub(crate) writers: usize,
    /// Whether each writer has a single key, instead of one for each write.
    pub(crate) overwrites: bool,
    /// The bytes that another node writes once, just before the measured writes.
    pub(crate) bulk_bytes: usize,

    /// How long before the measured writes the last node goes silent.
    pub(crate) crash: Option<Duration>,
    /// The rate to which the first writer's uplink drops before the measured writes.
    drop_mbit: Option<f64>,
    /// The number of outages before each write.
    pub(crate) outages: usize,
    /// The size of a value that the first writer sets 50 times per second around those outages.
    pub(crate) busy_bytes: Option<usize>,
}

fn ms(value: f64) -> Duration {
    Duration::from_secs_f64(value / 1_000.0)
}

impl Case {
    /// Returns every host's uplink at the start.
    pub(crate) fn uplink(&self) -> LinkProfile {
        self.uplink_with(self.mbit)
    }

    /// Returns the first writer's uplink after its rate has dropped, if it does.
    pub(crate) fn slowed_uplink(&self) -> Option<LinkProfile> {
        self.drop_mbit.map(|mbit| self.uplink_with(mbit))
    }

    /// Returns the downlink of a node, if it is the slow reader.
    pub(crate) fn slow_downlink(&self, index: usize) -> Option<LinkProfile> {
        let is_join = self.scenario == Scenario::Join;
        let reader = if is_join { self.nodes } else { self.survivors() - 1 };
        self.downlink().filter(|_| index == reader)
    }

    fn downlink(&self) -> Option<LinkProfile> {
        self.downlink_mbit.map(|mbit| self.bottleneck(mbit))
    }

    /// Returns the link that the hosts of each site share, if they do.
    pub(crate) fn site_link(&self) -> Option<LinkProfile> {
        self.shared_mbit.map(|mbit| self.bottleneck(mbit))
    }

    /// The delay, jitter and loss of a path are those of its uplink.
    fn bottleneck(&self, mbit: f64) -> LinkProfile {
        let LinkProfile { rate, buffer, burst, has_codel, .. } = self.uplink_with(mbit);
        LinkProfile { rate, buffer, burst, has_codel, ..LinkProfile::default() }
    }

    /// Returns the number of sites, among which the nodes take turns.
    pub(crate) fn sites(&self) -> usize {
        match (self.has_sites, self.shared_mbit) {
            (true, _) => SITE_ROUND_TRIPS.len(),
            (false, Some(_)) => 2,
            (false, None) => 1,
        }
    }

    /// Returns the node that writes the bulk: the second of the first writer's site, if possible.
    pub(crate) fn bulk_writer(&self) -> usize {
        self.sites().min(self.survivors() - 1)
    }

    /// Returns the number of nodes, from the first, that do not crash.
    pub(crate) fn survivors(&self) -> usize {
        self.nodes - usize::from(self.crash.is_some())
    }

    /// Returns the number of keys that exist after this many writes.
    pub(crate) fn keys_after(&self, writes: usize) -> usize {
        if self.overwrites { writes.min(self.writers) } else { writes }
    }

    fn uplink_with(&self, mbit: f64) -> LinkProfile {
        LinkProfile {
            rate: Some((mbit * 1e6) as u64),
            delay: ms(self.round_trip_ms / 2.0),
            jitter: ms(self.jitter_ms),
            buffer: (mbit * 125.0 * self.queue_ms) as usize,
            burst: self.burst,
            loss: self.loss_percent / 100.0,
            has_codel: self.has_codel,
        }
    }

    /// Returns whether the network is so bad that some false positives are to be expected.
    pub(crate) fn is_rare(&self) -> bool {
        self.drop_mbit.is_some() || self.outages > 0
    }

    /// Returns the latency of one hop: half a round trip, plus the time to transmit one copy.
    pub(crate) fn lower_bound(&self) -> Duration {
        let uplink = self.slowed_uplink().unwrap_or(self.uplink());
        let copies = if self.scenario == Scenario::Join { self.keys_after(self.writes) } else { 1 };
        let bytes = (self.bytes * copies).saturating_sub(uplink.burst);
        let links = [Some(uplink), self.site_link(), self.downlink()];
        let transmission = links.iter().flatten().map(|link| link.transmission(bytes)).max();

        // Even the most central site is this far from another one.
        let distance = match self.sites() {
            1 => Duration::ZERO,
            2 => SITE_ROUND_TRIPS[0].1 / 2,
            _ => SITE_ROUND_TRIPS[1].1 / 2,
        };
        uplink.delay + distance + transmission.unwrap_or_default()
    }

    /// Returns the share of the busiest link that the writes need, with an ideal protocol.
    pub(crate) fn load(&self) -> f64 {
        let share = |link: LinkProfile| {
            link.transmission(self.bytes + HEADERS_OF_A_WRITE).div_duration_f64(self.gap)
        };
        let survivors = self.survivors() as f64;

        // A writer sends each of its writes once, and all nodes share the copies for the readers.
        let first_writer =
            share(self.slowed_uplink().unwrap_or(self.uplink())) / self.writers as f64;
        let each_uplink = share(self.uplink()) * (survivors - 1.0) / survivors;
        // A node that joins fetches the writes afterwards, at its own pace.
        let downlink = self.downlink().filter(|_| self.scenario != Scenario::Join);
        // Small writes leave their site once for each reader elsewhere.
        let remote_readers = survivors * (1.0 - 1.0 / self.sites() as f64);
        let site_link = self.site_link().map_or(0.0, share) * remote_readers;
        first_writer.max(each_uplink).max(downlink.map_or(0.0, share)).max(site_link)
    }

    fn apply(&mut self, word: &str) -> Result<(), String> {
        match word.split_once('=').unwrap_or((word, "")) {
            ("restarts", "") => self.scenario = Scenario::Restarts,
            ("join", "") => self.scenario = Scenario::Join,
            ("sites", "") => self.has_sites = true,
            ("overwrite", "") => self.overwrites = true,
            ("codel", "") => self.has_codel = true,
            ("seeds", value) => self.seeds = number(value, 1.0, 1_000.0)?,
            ("nodes", value) => self.nodes = number(value, 2.0, 250.0)?,
            ("fast", value) => self.fast_nodes = number(value, 0.0, 250.0)?,
            ("push_delay", value) => self.push_delay = Some(ms(number(value, 1.0, 1_000.0)?)),
            ("rtt", value) => self.round_trip_ms = number(value, 0.0, 10_000.0)?,
            ("mbit", value) => self.mbit = number(value, 0.001, 100_000.0)?,
            ("downlink", value) => self.downlink_mbit = Some(number(value, 0.001, 100_000.0)?),
            ("shared", value) => self.shared_mbit = Some(number(value, 0.001, 100_000.0)?),
            ("queue", value) => self.queue_ms = number(value, 0.0, 60_000.0)?,
            ("burst", value) => self.burst = number(value, 0.0, 1e7)?,
            ("jitter", value) => self.jitter_ms = number(value, 0.0, 10_000.0)?,
            ("loss", value) => self.loss_percent = number(value, 0.0, 50.0)?,
            ("bytes", value) => self.bytes = number(value, 0.0, 1_048_576.0)?,
            ("bulk", value) => self.bulk_bytes = number(value, 0.0, 2e7)?,
            ("writes", value) => self.writes = number(value, 1.0, 50_000.0)?,
            ("warm", value) => self.warm = number(value, 0.0, 50_000.0)?,
            ("gap", value) => self.gap = ms(number(value, 1.0, 600_000.0)?),
            ("writers", value) => self.writers = number(value, 1.0, 250.0)?,
            ("crash", value) => self.crash = Some(ms(number(value, 0.0, 600_000.0)?)),
            ("drop", value) => self.drop_mbit = Some(number(value, 0.001, 100_000.0)?),
            ("outages", value) => self.outages = number(value, 0.0, 100.0)?,
            ("busy", value) => self.busy_bytes = Some(number(value, 1.0, 16_000.0)?),
            _ => return Err("unknown word; see tests/conditions/README.md".to_owned()),
        }
        Ok(())
    }
}

fn number<T: FromStr>(text: &str, min: f64, max: f64) -> Result<T, String> {
    let is_in_range = text.parse().is_ok_and(|value: f64| (min..=max).contains(&value));
    let kind = if "0.5".parse::<T>().is_ok() { "number" } else { "whole number" };
    let value = text.parse().ok().filter(|_| is_in_range);
    value.ok_or_else(|| format!("expected a {kind} from {min} to {max}"))
}

impl FromStr for Case {
    type Err = String;

    fn from_str(words: &str) -> Result<Self, String> {
        let mut case = Case {
            scenario: Scenario::Writes,
            seeds: 4,
            nodes: 8,
            has_sites: false,
            fast_nodes: 0,
            push_delay: None,
            round_trip_ms: 50.0,
            mbit: 100.0,
            queue_ms: 100.0,
            burst: 0,
            jitter_ms: 0.0,
            loss_percent: 0.0,
            downlink_mbit: None,
            shared_mbit: None,
            has_codel: false,
            bytes: 100,
            writes: 16,
            warm: 0,
            gap: Duration::from_secs(3),
            writers: usize::MAX,
            overwrites: false,
            bulk_bytes: 0,
            crash: None,
            drop_mbit: None,
            outages: 0,
            busy_bytes: None,
        };
        for word in words.split_whitespace() {
            case.apply(word).map_err(|error| format!("'{word}': {error}"))?;
        }

        if case.survivors() < 2 {
            return Err("'crash' leaves no reader; use at least 3 nodes".to_owned());
        }

        let max_writers = if case.scenario == Scenario::Restarts { 1 } else { case.survivors() };
        case.writers = case.writers.min(max_writers);
        Ok(case)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_word_is_named() {
        for word in ["rt=5", "nodes=1", "nodes=2.5", "loss=x", "mbit=NaN", "join=1", "bytes"] {
            let error = format!("rtt=5 {word}").parse::<Case>().unwrap_err();
            assert!(error.starts_with(&format!("'{word}': ")), "{error}");
        }
    }

    #[test]
    fn the_lower_bound_is_half_a_round_trip_and_one_copy() {
        let case: Case = "rtt=150 mbit=1 bytes=20000".parse().unwrap();
        assert_eq!(case.lower_bound(), Duration::from_millis(75 + 160));

        let case: Case = "rtt=150 mbit=1 downlink=0.5 bytes=20000".parse().unwrap();
        assert_eq!(case.lower_bound(), Duration::from_millis(75 + 320));
    }

    #[test]
    fn the_load_is_that_of_the_busiest_link() {
        for (words, percent) in [
            ("writers=1", 10.0),
            ("writers=5", 8.0),
            ("writers=2 drop=0.1", 50.0),
            ("downlink=0.05", 200.0),
            ("downlink=0.05 join", 8.0),
            ("shared=0.5", 50.0),
        ] {
            // 0.1 Mbit/s.
            let case: Case =
                format!("nodes=5 mbit=1 bytes=12300 gap=1000 {words}").parse().unwrap();
            assert_eq!((case.load() * 100.0).round(), percent, "{words}");
        }
    }

    #[test]
    fn a_crash_needs_a_node_that_neither_writes_nor_is_the_only_reader() {
        assert_eq!("nodes=3 crash=0".parse::<Case>().unwrap().writers, 2);
        assert!("nodes=2 crash=0".parse::<Case>().is_err());
    }
}
