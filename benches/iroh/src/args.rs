//! The command line, and the settings of iroh-gossip that follow from it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use iroh::endpoint::{QuicTransportConfig, VarInt};
use iroh_gossip::proto::{HyparviewConfig, PlumtreeConfig};
use noq_proto::congestion::CubicConfig;

pub(crate) const USAGE: &str = "usage: NODES WRITES_PER_NODE_AND_SECOND SECONDS \
    [--value-bytes BYTES] [--round-trip MS] [--loss SHARE] [--seed NUMBER] \
    [--start-after SECONDS] [--warm-up SECONDS] [--no-warm-up] [--settle MS] \
    [--graft-timeout MS] [--dispatch-timeout MS] [--optimization-threshold HOPS] \
    [--active-view PEERS] [--initial-window BYTES]";

/// A message stands for a key of this length, and its value.
pub(crate) const KEY_LEN: usize = 20;

/// The minimum default length of the warm-up.
const WARM_UP: Duration = Duration::from_secs(5);

/// The flow control window in bytes. All messages of a topic share one stream, so the default of
/// 1.25 MB would delay the second of two large ones.
const STREAM_WINDOW: u32 = 8 << 20;

pub(crate) struct Args {
    pub(crate) nodes: usize,
    /// Writes per node and second.
    pub(crate) rate: f64,
    pub(crate) length: Duration,
    pub(crate) value_len: usize,
    pub(crate) round_trip: Duration,
    /// The share of all packets that are lost.
    pub(crate) loss: f64,
    /// Determines when each node writes.
    pub(crate) seed: u64,
    /// The time from the start of the first node to the first write.
    pub(crate) start_after: Option<Duration>,
    /// How long the very first write of the warm-up is left alone.
    ///
    /// A single message prunes the overlay to a spanning tree. Concurrent ones each prune another
    /// link of the same cycle, and the repairs then create new cycles.
    pub(crate) settle: Duration,
    warm_up: Option<Duration>,
    graft_timeout: Option<Duration>,
    dispatch_timeout: Option<Duration>,
    optimization_threshold: Option<u16>,
    active_view: Option<usize>,
    initial_window: Option<u64>,
}

impl Args {
    pub(crate) fn parse() -> anyhow::Result<Args> {
        let mut words = std::env::args().skip(1);
        let mut args = Args {
            nodes: words.next().context("NODES is missing")?.parse()?,
            rate: words.next().context("the rate is missing")?.parse()?,
            length: seconds(&words.next().context("SECONDS is missing")?)?,
            value_len: 20,
            round_trip: Duration::ZERO,
            loss: 0.0,
            seed: 1,
            start_after: None,
            settle: Duration::ZERO,
            warm_up: None,
            graft_timeout: None,
            dispatch_timeout: None,
            optimization_threshold: None,
            active_view: None,
            initial_window: None,
        };

        while let Some(flag) = words.next() {
            let mut value = || words.next().with_context(|| format!("{flag} needs a value"));
            match flag.as_str() {
                "--value-bytes" => args.value_len = value()?.parse()?,
                "--round-trip" => args.round_trip = millis(&value()?)?,
                "--loss" => args.loss = value()?.parse()?,
                "--seed" => args.seed = value()?.parse()?,
                "--start-after" => args.start_after = Some(seconds(&value()?)?),
                "--warm-up" => args.warm_up = Some(seconds(&value()?)?),
                "--no-warm-up" => args.warm_up = Some(Duration::ZERO),
                "--settle" => args.settle = millis(&value()?)?,
                "--graft-timeout" => args.graft_timeout = Some(millis(&value()?)?),
                "--dispatch-timeout" => args.dispatch_timeout = Some(millis(&value()?)?),
                "--optimization-threshold" => args.optimization_threshold = Some(value()?.parse()?),
                "--active-view" => args.active_view = Some(value()?.parse()?),
                "--initial-window" => args.initial_window = Some(value()?.parse()?),
                _ => anyhow::bail!("there is no flag {flag}"),
            }
        }

        anyhow::ensure!((0.0..=1_000.0).contains(&args.rate), "the rate must be 0 to 1000");
        anyhow::ensure!(args.value_len <= 1 << 20, "a value has at most 1 MiB");
        anyhow::ensure!((0.0..=0.9).contains(&args.loss), "the loss must be 0 to 0.9");
        Ok(args)
    }

    /// By default, each node writes at least once, as in `churn`. That opens its congestion windows.
    pub(crate) fn warm_up(&self) -> Duration {
        let period = Duration::try_from_secs_f64(self.rate.recip()).unwrap_or_default();
        self.warm_up.unwrap_or(WARM_UP.max(period))
    }

    pub(crate) fn plumtree(&self) -> PlumtreeConfig {
        let mut config = PlumtreeConfig::default();

        // A node that has heard of a message requests another copy after the graft timeout. The
        // default of 80 ms would end while a large message, or one on a long link, is still in flight.
        let transfer = self.round_trip * 4 + Duration::from_micros(self.value_len as u64);
        config.graft_timeout_1 = self.graft_timeout.unwrap_or(transfer.max(config.graft_timeout_1));
        config.graft_timeout_2 = config.graft_timeout_1 / 2;

        config.dispatch_timeout = self.dispatch_timeout.unwrap_or(config.dispatch_timeout);
        if let Some(hops) = self.optimization_threshold {
            config.optimization_threshold = hops.into();
        }
        config
    }

    pub(crate) fn hyparview(&self) -> HyparviewConfig {
        let mut config = HyparviewConfig::default();
        config.active_view_capacity = self.active_view.unwrap_or(config.active_view_capacity);
        config
    }

    pub(crate) fn quic(&self) -> QuicTransportConfig {
        let mut cubic = CubicConfig::default();
        if let Some(bytes) = self.initial_window {
            cubic.initial_window(bytes);
        }

        QuicTransportConfig::builder()
            .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
            .congestion_controller_factory(Arc::new(cubic))
            .build()
    }
}

fn seconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

fn millis(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::from_millis(text.parse()?))
}
