//! What chitchat costs, measured beside the original and other libraries for cluster membership.
//!
//! ```text
//! cargo run --profile bench -p chitchat-benches -- --help
//! cargo run --profile bench -p chitchat-benches -- steady --nodes 10,100
//! cargo run --profile bench -p chitchat-benches -- churn --subject chitchat,original,original-v1 --json
//! cargo run --profile bench -p chitchat-benches -- steps
//! ```

mod apart;
mod args;
mod delay_line;
mod heap;
mod index;
mod machine;
mod map;
mod readers;
mod report;
mod states;
mod steps;
mod streams;
mod subject;
mod workloads;
mod world;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use args::{Bench, Cli, Command, States, Steps, Which};
use report::Line;
#[cfg(feature = "memberlist")]
use subject::memberlist::Memberlist;
use subject::{KeyValueStore, Subject, foca::Foca, original::Original, ours::Ours};

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "chitchat-benches: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Bench(mut bench) => {
            if apart::is_child() {
                // The lists of the command line are there too.
                bench.keep_last();
            }
            bench.complete();
            if apart::is_child() { measure_here(&bench) } else { measure_all(&bench) }
        }
        Command::Steps(args) => time_steps(&args),
        Command::States(args) => measure_states(&args),
        Command::Broadcast(args) => {
            let measure = |transport: &_| workloads::broadcast::broadcast(&args, *transport);
            print_each(args.transport.iter().map(measure), args.json)
        }
        Command::Readers(args) => {
            print_each(readers::measure(&args)?.into_iter().map(Ok), args.json)
        }
        Command::Map(args) => print_each(map::measure(&args)?.into_iter().map(Ok), args.json),
        Command::Index(args) => print_each([index::measure(&args)], args.json),
        Command::Streams(args) => streams::run(args.scale, &args.only, async || Ok(Vec::new())),
        Command::Turnover(args) => print_each([states::turnover::turnover(&args)], args.json),
    }
}

fn time_steps(args: &Steps) -> anyhow::Result<()> {
    let time = Duration::from_millis(args.time);
    let lines = args.keys.iter().map(|keys| steps::measure(*keys, time));
    print_each(lines.chain([steps::measure_placement(time)]), args.json)
}

fn measure_states(args: &States) -> anyhow::Result<()> {
    let changes =
        args.entries.iter().filter(|count| **count > 0).map(|count| states::changes(*count));
    let sizes = args.entry_bytes.iter().filter(|_| args.megabytes > 0);
    let joins = sizes.map(|size| states::join(args.megabytes, *size, args.repeats));
    print_each(joins.chain(changes), args.json)
}

fn print_each(
    lines: impl IntoIterator<Item = anyhow::Result<Line>>,
    json: bool,
) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    for line in lines {
        let line = line?;
        if json { line.print(&mut out)? } else { report::table(&[line], &mut out)? }
    }
    Ok(())
}

/// Runs all selected measurements. If one fails, prints the error and continues.
fn measure_all(bench: &Bench) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    let runs = bench.runs();
    anyhow::ensure!(!runs.is_empty(), "none of the subjects supports this transport and case");
    let json = bench.common().json;
    let (mut lines, mut failed) = (Vec::new(), 0);
    for run in &runs {
        match apart::measure(run) {
            Ok(line) => {
                if json {
                    line.print(&mut out)?;
                    out.flush()?;
                }
                lines.push(line);
            }
            Err(error) => {
                failed += 1;
                writeln!(std::io::stderr(), "{}: {error:#}", run.args.join(" "))?;
            }
        }
    }
    if !json {
        report::table(&lines, &mut out)?;
    }
    anyhow::ensure!(failed == 0, "{failed} of {} measurements failed", runs.len());
    Ok(())
}

/// Measures one subject in one case. Never starts another measurement.
fn measure_here(bench: &Bench) -> anyhow::Result<()> {
    let [subject] = bench.common().subject[..] else { anyhow::bail!("which of the subjects?") };
    let line = match subject {
        Which::Chitchat => measure::<Ours>(bench),
        Which::ChitchatNoPushes => {
            measure::<Ours>(&bench.without_pushes()).map(|line| line.with_variant("no pushes"))
        }
        Which::Original => measure::<Original<false>>(bench),
        Which::OriginalV1 => measure::<Original<true>>(bench),
        #[cfg(feature = "memberlist")]
        Which::Memberlist => measure_membership::<Memberlist>(bench),
        Which::Foca => measure_membership::<Foca>(bench),
    }?;
    line.print(&mut std::io::stdout().lock())?;
    Ok(())
}

fn measure<S: KeyValueStore>(bench: &Bench) -> anyhow::Result<Line> {
    match bench {
        Bench::Steady(args) => workloads::steady::steady::<S>(args),
        Bench::ScaleKeys(args) => workloads::steady::scale_keys::<S>(args),
        Bench::Churn(args) => workloads::churn::churn::<S>(args),
        Bench::Join(args) => workloads::join::join::<S>(args),
        Bench::SlowLink(args) => workloads::slow_link::slow_link::<S>(args),
        Bench::Detect(args) => workloads::detect::detect::<S>(args),
        Bench::FalseDeaths(args) => workloads::false_positives::false_deaths::<S>(args),
        Bench::Converge(args) => workloads::converge::converge::<S>(args),
        Bench::Memory(args) => workloads::memory::memory::<S>(args),
        Bench::Peers(_) => measure_membership::<S>(bench),
    }
}

fn measure_membership<S: Subject>(bench: &Bench) -> anyhow::Result<Line> {
    let Bench::Peers(args) = bench else { anyhow::bail!("{} has no key-values", S::NAME) };
    workloads::peers::peers::<S>(args)
}
