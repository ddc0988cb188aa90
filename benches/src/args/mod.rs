//! The command line.

mod alone;
mod broadcasts;
mod each;
mod readers;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::map::SharedMap;
use crate::subject::{MAX_DATAGRAM, MAX_VALUE_IN_DATAGRAM, TransportKind};
pub(crate) use alone::{States, Steps, Streams, Turnover};
pub(crate) use broadcasts::Broadcasts;
pub(crate) use each::{
    Churn, Condition, Converge, Detect, FalseDeaths, Join, Memory, MemoryOf, Peers, ScaleKeys,
    SlowLink, Steady,
};
pub(crate) use readers::{Index, Readers};

/// Compares the costs of chitchat with those of the original, chitchat 0.13 from crates.io.
///
/// Each measurement runs in its own process, one at a time, so that none is affected by the memory
/// of others. The result is a table or, with --json, one line per measurement. Results in virtual
/// time are exact and do not depend on the machine. CPU time does, so compare it only within one
/// run.
#[derive(Clone, Debug, Parser)]
#[command(name = "chitchat-benches", version, args_override_self = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Bench(Bench),
    /// Single steps between two nodes, such as encoding a message: the median time of each.
    Steps(Steps),
    /// Large states over QUIC, with keys in random order: for how long a change holds a node's
    /// thread, and a join beside a plain QUIC stream.
    States(States),
    /// Nodes come and go for days: the heap after the grace periods.
    Turnover(Turnover),
    /// Writes and broadcasts alternate: the time until all nodes have each.
    Broadcast(Broadcasts),
    /// A node reads JSON values: the CPU time per update with `watch_prefix` and with `watch`.
    Readers(Readers),
    /// A node indexes the keys of all others: the CPU time of the guide's index and of `subscribe`.
    Index(Index),
    /// The shared map: a write compared with a node's own key, and the costs of a full map.
    Map(SharedMap),
    /// Streams between two nodes: opening, calls and bulk, compared with plain mutual TLS.
    Streams(Streams),
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Bench {
    /// An idle cluster: bytes, CPU time, allocations and memory per node.
    Steady(Steady),
    /// An idle cluster with different numbers of keys. The cost of a round should not depend on
    /// them.
    ScaleKeys(ScaleKeys),
    /// All nodes write constantly: the cost, and the time until all others have a write.
    Churn(Churn),
    /// A node joins a cluster with a large state: the time until it has everything.
    Join(Join),
    /// A node reads a large state through a link with a limited rate: time, copies and memory.
    ///
    /// Always in memory. The original is left out if a value does not fit into a datagram.
    SlowLink(SlowLink),
    /// A node dies: the time until the others mark it dead.
    Detect(Detect),
    /// Messages are lost or nodes pause: how often running nodes are marked dead.
    ///
    /// Always in virtual time and in memory.
    FalseDeaths(FalseDeaths),
    /// All nodes start within one interval: the time and CPU time until all see each other.
    Converge(Converge),
    /// Memory per known peer and key.
    Memory(Memory),
    /// Compares libraries for cluster membership on sockets, all with the same interval:
    /// start, idle costs, writes, detection of deaths, and a process that is paused.
    Peers(Peers),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// What is measured; several with commas. [default: chitchat,original; peers: all but
    /// chitchat-no-pushes]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) subject: Vec<Which>,

    /// Whose clock counts. [default: virtual in memory, real on sockets]
    #[arg(long, value_enum)]
    pub(crate) time: Option<Time>,

    /// What the nodes talk over; several with commas. A subject is measured over those that it has.
    /// [default: memory; peers: all but memory]
    #[arg(long, value_enum, value_delimiter = ',', alias = "network")]
    pub(crate) transport: Vec<TransportKind>,

    /// Time between two rounds of gossip, in milliseconds; for memberlist and foca, between two
    /// probes. [default: 1000; detect: 300; false-deaths, slow-link and peers: 500]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub(crate) interval: Option<u64>,

    /// The setting `push_fanout`. With 0, writes spread only by gossip rounds. Does not apply
    /// to the original, which has no pushes. [default: the library's]
    #[arg(long, value_name = "PEERS", value_parser = clap::value_parser!(u8).range(0..=16))]
    pub(crate) push_fanout: Option<u8>,

    /// The setting `push_bytes_per_second`; 4194304 declares a fast network. Does not apply to
    /// other libraries. [default: the library's]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1_024..))]
    pub(crate) push_bytes_per_second: Option<u64>,

    /// Secure QUIC and TLS with a shared secret, instead of a CA.
    #[arg(long)]
    pub(crate) secret: bool,

    /// Seed for ids, values and start times.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,

    /// Print one line of JSON per measurement, and nothing else on standard output.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Which {
    /// The library in this workspace.
    Chitchat,
    /// The same with --push-fanout 0: writes spread only by gossip rounds.
    ChitchatNoPushes,
    /// chitchat 0.13.0.
    Original,
    /// chitchat 0.13.0 with its compressed wire format: less traffic, and more CPU time.
    OriginalV1,
    /// memberlist 0.8, for `peers` only: it has no key-values.
    #[cfg(feature = "memberlist")]
    Memberlist,
    /// foca 2.0, for `peers` only: it has no key-values.
    Foca,
}

impl Which {
    /// Whether it can use a transport.
    fn has(self, transport: TransportKind) -> bool {
        match self {
            Which::Chitchat | Which::ChitchatNoPushes => true,
            Which::Original | Which::OriginalV1 => {
                matches!(transport, TransportKind::Memory | TransportKind::Udp)
            }
            #[cfg(feature = "memberlist")]
            Which::Memberlist => transport == TransportKind::Udp,
            Which::Foca => transport == TransportKind::Udp,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Time {
    /// One thread, and a clock that jumps to the next timer when all tasks are idle.
    Virtual,
    /// The system clock and two threads.
    Real,
}

/// One measurement, for its own process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) subject: Which,
    pub(crate) transport: TransportKind,
    /// Arguments that limit the command line to this measurement. The last value of each counts.
    pub(crate) args: Vec<String>,
}

impl Run {
    fn new(subject: Which, transport: TransportKind, case: &str) -> Run {
        let args = vec![
            format!("--subject={}", name(subject)),
            format!("--transport={}", name(transport)),
            case.to_owned(),
        ];
        Run { subject, transport, args }
    }
}

/// The value's name on the command line.
pub(crate) fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn names(values: &[impl ValueEnum + Copy]) -> Vec<String> {
    values.iter().map(|value| name(*value)).collect()
}

/// Implements access to the arguments that all measurements share.
macro_rules! common {
    ($bench:expr) => {
        match $bench {
            Bench::Steady(Steady { common, .. })
            | Bench::ScaleKeys(ScaleKeys { common, .. })
            | Bench::Churn(Churn { common, .. })
            | Bench::Join(Join { common, .. })
            | Bench::SlowLink(SlowLink { common, .. })
            | Bench::Detect(Detect { common, .. })
            | Bench::FalseDeaths(FalseDeaths { common, .. })
            | Bench::Converge(Converge { common, .. })
            | Bench::Memory(Memory { common, .. })
            | Bench::Peers(Peers { common, .. }) => common,
        }
    };
}

impl Bench {
    pub(crate) fn common(&self) -> &Common {
        common!(self)
    }

    /// The same measurement with pushes switched off.
    pub(crate) fn without_pushes(&self) -> Bench {
        let mut bench = self.clone();
        common!(&mut bench).push_fanout = Some(0);
        bench
    }

    /// Whether a subject can carry the values of this measurement over a transport.
    fn suits(&self, subject: Which, transport: TransportKind) -> bool {
        match (self, subject) {
            (Bench::SlowLink(args), Which::Original | Which::OriginalV1) => {
                (args.value_bytes as usize) < MAX_DATAGRAM
            }
            (Bench::Churn(args), _) if args.value_bytes > MAX_VALUE_IN_DATAGRAM => {
                matches!(
                    transport,
                    TransportKind::Quic
                        | TransportKind::TcpTls
                        | TransportKind::Auto
                        | TransportKind::Tunnel
                )
            }
            _ => true,
        }
    }

    /// Fills in defaults that depend on the measurement.
    pub(crate) fn complete(&mut self) {
        let interval = match self {
            Bench::Detect(_) => 300,
            Bench::FalseDeaths(_) | Bench::SlowLink(_) | Bench::Peers(_) => 500,
            _ => 1_000,
        };
        let mut subjects = vec![Which::Chitchat, Which::Original];
        let transports = match self {
            Bench::Peers(_) => {
                subjects.push(Which::OriginalV1);
                #[cfg(feature = "memberlist")]
                subjects.push(Which::Memberlist);
                subjects.push(Which::Foca);
                vec![TransportKind::Udp, TransportKind::Quic, TransportKind::TcpTls]
            }
            _ => vec![TransportKind::Memory],
        };
        let common = common!(self);
        common.interval.get_or_insert(interval);
        if common.subject.is_empty() {
            common.subject = subjects;
        }
        if common.transport.is_empty() {
            common.transport = transports;
        }
        let memory = common.transport.contains(&TransportKind::Memory);
        common.time.get_or_insert(if memory { Time::Virtual } else { Time::Real });
    }

    /// Keeps only the last case.
    pub(crate) fn keep_last(&mut self) {
        fn last<T>(list: &mut Vec<T>) {
            list.drain(..list.len().saturating_sub(1));
        }
        let common = common!(self);
        last(&mut common.subject);
        last(&mut common.transport);
        match self {
            Bench::Steady(args) => last(&mut args.nodes),
            Bench::ScaleKeys(args) => last(&mut args.keys),
            Bench::Churn(args) => last(&mut args.nodes),
            Bench::Join(args) => last(&mut args.megabytes),
            Bench::SlowLink(args) => last(&mut args.kbits),
            Bench::Detect(args) => last(&mut args.nodes),
            Bench::FalseDeaths(args) => last(&mut args.condition),
            Bench::Converge(args) => last(&mut args.nodes),
            Bench::Memory(args) => last(&mut args.of),
            Bench::Peers(args) => last(&mut args.nodes),
        }
    }

    /// Arguments for each case of this measurement.
    fn cases(&self) -> Vec<String> {
        fn each<T: ToString>(name: &str, values: &[T]) -> Vec<String> {
            values.iter().map(|value| format!("--{name}={}", value.to_string())).collect()
        }
        match self {
            Bench::Steady(args) => each("nodes", &args.nodes),
            Bench::ScaleKeys(args) => each("keys", &args.keys),
            Bench::Churn(args) => each("nodes", &args.nodes),
            Bench::Join(args) => each("megabytes", &args.megabytes),
            Bench::SlowLink(args) => each("kbits", &args.kbits),
            Bench::Detect(args) => each("nodes", &args.nodes),
            Bench::FalseDeaths(args) => each("condition", &names(&args.condition)),
            Bench::Converge(args) => each("nodes", &args.nodes),
            Bench::Memory(args) => each("of", &names(&args.of)),
            Bench::Peers(args) => each("nodes", &args.nodes),
        }
    }

    /// All measurements, in order.
    pub(crate) fn runs(&self) -> Vec<Run> {
        let common = self.common();
        let mut runs = Vec::new();
        for case in self.cases() {
            for subject in &common.subject {
                let transports = common.transport.iter().filter(|it| subject.has(**it));
                let transports = transports.filter(|it| self.suits(*subject, **it));
                runs.extend(transports.map(|it| Run::new(*subject, *it, &case)));
            }
        }
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    fn parse(line: &str) -> Result<Bench, clap::Error> {
        match Cli::try_parse_from(line.split(' '))?.command {
            Command::Bench(mut bench) => {
                bench.complete();
                Ok(bench)
            }
            other => panic!("no cluster runs for {other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_process_that_measures_has_one_case_whatever_was_asked_for() {
        let asked = "chitchat-benches steady --nodes 10,20 --subject chitchat,original --json";
        let runs = parse(asked).unwrap().runs();
        assert_eq!(runs.len(), 4);
        for run in runs {
            let mut bench = parse(&format!("{asked} --json {}", run.args.join(" "))).unwrap();
            bench.keep_last();
            assert_eq!(bench.runs(), [run]);
        }
    }

    #[test]
    fn lists_of_names_narrow_down_as_well() {
        let mut bench = parse("chitchat-benches memory --of=key").unwrap();
        assert_eq!(bench.runs().len(), 2);
        assert!(bench.runs().iter().all(|run| run.args.contains(&"--of=key".to_owned())));
        bench.keep_last();
        let Bench::Memory(memory) = bench else { panic!("another bench") };
        assert_eq!(memory.of, [MemoryOf::Key]);
    }

    #[test]
    fn the_interval_that_is_not_given_depends_on_what_is_measured() {
        let interval = |line: &str| parse(line).unwrap().common().interval;
        assert_eq!(interval("chitchat-benches steady"), Some(1_000));
        assert_eq!(interval("chitchat-benches detect"), Some(300));
        assert_eq!(interval("chitchat-benches detect --interval 500"), Some(500));
    }

    #[test]
    fn time_is_virtual_in_memory_and_real_on_sockets() {
        let time = |line: &str| parse(line).unwrap().common().time;
        assert_eq!(time("chitchat-benches steady"), Some(Time::Virtual));
        assert_eq!(time("chitchat-benches steady --time real"), Some(Time::Real));
        assert_eq!(time("chitchat-benches steady --transport udp"), Some(Time::Real));
        assert_eq!(time("chitchat-benches peers"), Some(Time::Real));
    }

    #[test]
    fn a_subject_is_measured_over_the_transports_that_it_has() {
        let runs = |line: &str| {
            let runs = parse(line).unwrap().runs();
            runs.iter().map(|run| (run.subject, run.transport)).collect::<Vec<_>>()
        };
        let (quic, udp, tls) = (TransportKind::Quic, TransportKind::Udp, TransportKind::TcpTls);
        let ours = [quic, udp].map(|it| (Which::Chitchat, it));
        let original = (Which::Original, udp);
        assert_eq!(
            runs("chitchat-benches steady --transport quic,udp"),
            [ours[0], ours[1], original]
        );
        assert_eq!(runs("chitchat-benches steady --transport quic"), [ours[0]]);
        let all = runs("chitchat-benches peers");
        assert_eq!(all[..4], [ours[1], ours[0], (Which::Chitchat, tls), original]);
        assert_eq!(all[4], (Which::OriginalV1, udp));
    }

    #[test]
    fn the_original_is_left_out_if_it_cannot_carry_the_values() {
        for (len, runs) in [(10_000, 2), (900_000, 1)] {
            let line = format!("chitchat-benches slow-link --kbits 1000 --value-bytes {len}");
            assert_eq!(parse(&line).unwrap().runs().len(), runs);
        }
    }

    #[test]
    fn datagrams_are_left_out_if_they_cannot_carry_a_write() {
        for (len, runs) in [(64_000, 3), (64_001, 1)] {
            let line = format!("chitchat-benches churn --transport udp,quic --value-bytes {len}");
            assert_eq!(parse(&line).unwrap().runs().len(), runs);
        }
    }

    #[test]
    fn mistakes_are_rejected() {
        for wrong in [
            "steady --nodes 1",
            "steady --subject nobody",
            "steady --transport pigeon",
            "peers --deaths 0",
            "steady --rounds 0",
            "steady --interval 0",
            "detect --loss 1",
            "detect --loss -0.1",
            "false-deaths --condition rain",
            "join --megabytes 0",
            "churn --writes 0",
            "churn --writes NaN",
            "churn --value-bytes 19",
            "churn --batch 0",
            "churn --push-bytes-per-second 1023",
            "churn --warm-up 2 --no-warm-up",
            "churn --round-trip 2001",
            "churn --loss 1",
            "slow-link --kbits 0",
            "memory --of nothing",
            "steps --keys many",
        ] {
            assert!(parse(&format!("chitchat-benches {wrong}")).is_err(), "{wrong}");
        }
    }
}
