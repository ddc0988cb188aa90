//! The command line.

use clap::Parser;

/// Starts a node with a large state in this process, lets other nodes copy it, then measures how
/// long another one needs to join. Exits with 0 when that node has everything, otherwise with 1.
#[derive(Clone, Debug, Parser)]
#[command(name = "large_state")]
pub(crate) struct Args {
    /// Size of the state in megabytes of random values.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=900))]
    pub(crate) megabytes: u32,

    /// Length of each value.
    #[arg(long, value_name = "BYTES", default_value_t = 100,
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) value_bytes: u32,

    /// Set the keys in random order, so that keys and versions have different orders.
    #[arg(long)]
    pub(crate) shuffled: bool,

    /// The transport. Those with TLS get a temporary CA.
    #[arg(long, default_value = "quic", value_parser = ["memory", "quic", "tcp-tls", "tcp", "udp"])]
    pub(crate) transport: String,

    /// Total number of nodes: the owner of the state, the joiner, and others that already have a
    /// copy.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=8))]
    pub(crate) nodes: u8,

    /// Gossip interval in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 500,
          value_parser = clap::value_parser!(u64).range(10..=10_000))]
    pub(crate) interval: u64,

    /// Maximum message delay in milliseconds. The minimum is half of it. Only in memory.
    #[arg(long, value_name = "MS", default_value_t = 0,
          value_parser = clap::value_parser!(u64).range(0..=1_000))]
    pub(crate) latency: u64,

    /// Percentage of messages that arrive out of order. Only in memory.
    #[arg(long, value_name = "PERCENT", default_value_t = 0,
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) reordering: u8,

    /// Measure only the speed, without concurrent reads and writes.
    #[arg(long)]
    pub(crate) quiet: bool,

    /// Print the figures as one line of JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
