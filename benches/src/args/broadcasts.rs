//! Arguments of the command `broadcast`.

use clap::{Args, value_parser};

use crate::subject::TransportKind;

#[derive(Clone, Debug, Args)]
pub(crate) struct Broadcasts {
    /// Nodes in the cluster.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(2..=1_000))]
    pub(crate) nodes: u32,

    /// Number of writes, and of broadcasts.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) messages: u32,

    /// What the nodes talk over; several with commas. In memory, time is virtual.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "quic")]
    pub(crate) transport: Vec<TransportKind>,

    /// Seed for ids, senders and pauses.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,

    /// Print one line of JSON for each transport.
    #[arg(long)]
    pub(crate) json: bool,
}
