//! The command line, and the settings of iroh-gossip that follow from it.

use std::time::Duration;

use anyhow::Context as _;
use iroh_gossip::proto::PlumtreeConfig;

pub(crate) const USAGE: &str = "usage: NODES WRITES_PER_NODE_AND_SECOND SECONDS \
    [--value-bytes BYTES] [--round-trip MS] [--loss SHARE] [--graft-timeout MS] [--no-warm-up]";

/// A message stands for a key of this length, and its value.
pub(crate) const KEY_LEN: usize = 20;

pub(crate) struct Args {
    pub(crate) nodes: usize,
    /// Writes per node and second.
    pub(crate) rate: f64,
    pub(crate) length: Duration,
    pub(crate) value_len: usize,
    pub(crate) round_trip: Duration,
    /// The share of all packets that are lost.
    pub(crate) loss: f64,
    pub(crate) warms_up: bool,
    graft_timeout: Option<Duration>,
}

impl Args {
    pub(crate) fn parse() -> anyhow::Result<Args> {
        let mut words = std::env::args().skip(1);
        let mut args = Args {
            nodes: words.next().context("NODES is missing")?.parse()?,
            rate: words.next().context("the rate is missing")?.parse()?,
            length: Duration::from_secs(words.next().context("SECONDS is missing")?.parse()?),
            value_len: 20,
            round_trip: Duration::ZERO,
            loss: 0.0,
            warms_up: true,
            graft_timeout: None,
        };
        while let Some(flag) = words.next() {
            let mut value = || words.next().with_context(|| format!("{flag} needs a value"));
            match flag.as_str() {
                "--value-bytes" => args.value_len = value()?.parse()?,
                "--round-trip" => args.round_trip = Duration::from_millis(value()?.parse()?),
                "--loss" => args.loss = value()?.parse()?,
                "--graft-timeout" => {
                    args.graft_timeout = Some(Duration::from_millis(value()?.parse()?));
                }
                "--no-warm-up" => args.warms_up = false,
                _ => anyhow::bail!("there is no flag {flag}"),
            }
        }
        anyhow::ensure!((0.0..=1_000.0).contains(&args.rate), "the rate must be 0 to 1000");
        anyhow::ensure!(args.value_len <= 1 << 20, "a value has at most 1 MiB");
        anyhow::ensure!((0.0..=0.9).contains(&args.loss), "the loss must be 0 to 0.9");
        Ok(args)
    }

    /// A node that has heard of a message requests another copy after the graft timeout. The
    /// default of 80 ms would end while a long message, or one on a long link, is still on its way.
    pub(crate) fn plumtree(&self) -> PlumtreeConfig {
        let mut config = PlumtreeConfig::default();
        let transfer = self.round_trip * 4 + Duration::from_micros(self.value_len as u64);
        config.graft_timeout_1 = self.graft_timeout.unwrap_or(transfer.max(config.graft_timeout_1));
        config.graft_timeout_2 = config.graft_timeout_1 / 2;
        config
    }
}
