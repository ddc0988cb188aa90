//! Arguments of the commands `readers` and `index`.

use clap::{Args, value_parser};

#[derive(Clone, Debug, Args)]
pub(crate) struct Readers {
    /// Number of nodes.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(2..=1_000))]
    pub(crate) nodes: u16,

    /// Number of watched keys per node.
    #[arg(long, default_value_t = 100)]
    pub(crate) keys: usize,

    /// Number of writes per case, of which the median counts.
    #[arg(long, default_value_t = 21, value_parser = value_parser!(u32).range(1..))]
    pub(crate) writes: u32,

    /// Print one line of JSON for each case.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Index {
    /// Number of nodes.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(2..=1_000))]
    pub(crate) nodes: u16,

    /// Number of keys per node.
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..))]
    pub(crate) keys: u32,

    /// Number of keys that change per second, in the whole cluster.
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u32).range(50..))]
    pub(crate) changes: u32,

    /// Seconds of virtual time for each reader, of which the median counts.
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u32).range(1..))]
    pub(crate) seconds: u32,

    /// Print one line of JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
