//! Arguments of the commands that need no cluster.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct Steps {
    /// Keys of the first node; separate several numbers with commas.
    #[arg(long, value_delimiter = ',', default_value = "10,1000,10000")]
    pub(crate) keys: Vec<usize>,

    /// For how many milliseconds to repeat each step.
    #[arg(long, value_name = "MS", default_value_t = 1_000)]
    pub(crate) time: u64,

    /// Print one line of JSON for each number of keys.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct States {
    /// Entries that are changed at once; separate several numbers with commas. 0: no changes.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    pub(crate) entries: Vec<usize>,

    /// Size of the state that a node joins. 0: no joins.
    #[arg(long, default_value_t = 100)]
    pub(crate) megabytes: usize,

    /// Bytes of its entries; separate several numbers with commas.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,500000")]
    pub(crate) entry_bytes: Vec<usize>,

    /// Number of joins, of which the median counts.
    #[arg(long, default_value_t = 3)]
    pub(crate) repeats: usize,

    /// Print one line of JSON for each measurement.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Turnover {
    /// Over QUIC and in real time, instead of in memory and in virtual time.
    #[arg(long)]
    pub(crate) quic: bool,

    /// Number of periods with guests. A rest follows each.
    #[arg(long, default_value_t = 3)]
    pub(crate) periods: usize,

    /// Nodes that come and go in a period. [default: 864, which take a day; over QUIC 30]
    #[arg(long)]
    pub(crate) guests: Option<u32>,

    /// The shortest rest, in seconds. It lasts at least twice the grace periods.
    #[arg(long, default_value_t = 20)]
    pub(crate) rest: u64,

    /// Print a line of JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Streams {
    /// Multiplies the duration of each measurement.
    #[arg(default_value_t = 1.0)]
    pub(crate) scale: f64,

    /// Selects a link, then a case, then a subject, each by the start of its name. [default: all]
    #[arg(num_args = 0..=3)]
    pub(crate) only: Vec<String>,
}
