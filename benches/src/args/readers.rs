//! Arguments of the command `readers`.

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
