//! Streams and calls between two nodes, compared with plain mutual TLS. `benches/iroh` shares this
//! module, and adds iroh's streams.
//!
//! Each link gets a process of its own, in which the subjects take turns at each case.

mod cases;
mod meter;
pub(crate) mod server;
pub(crate) mod subjects;
mod table;

use std::io::{Write as _, stdout};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;

use crate::delay_line;
use cases::CASES;
use meter::Timing;
use subjects::Subject;
use table::Figure;

/// Names the link that a child process measures.
const LINK: &str = "CHITCHAT_BENCHES_STREAMS_LINK";

struct Link {
    name: &'static str,
    round_trip: Duration,
    loss: f64,
    timing: Timing,
}

const LONG: Duration = Duration::from_millis(50);
const LINKS: [Link; 3] = [
    Link {
        name: "loopback",
        round_trip: Duration::ZERO,
        loss: 0.0,
        timing: Timing::ms(200, 1_000),
    },
    Link { name: "50 ms", round_trip: LONG, loss: 0.0, timing: Timing::ms(1_000, 1_300) },
    Link { name: "1 % loss", round_trip: LONG, loss: 0.01, timing: Timing::ms(1_000, 3_800) },
];

/// Measures and prints the tables.
///
/// All durations are multiplied by `scale`. `only` selects a link, then a case, then a subject, by the
/// start of its name. `rivals` starts further subjects.
pub(crate) fn run(
    scale: f64,
    only: &[String],
    rivals: impl AsyncFnOnce() -> anyhow::Result<Vec<Subject>>,
) -> anyhow::Result<()> {
    anyhow::ensure!((0.01..=100.0).contains(&scale), "the scale must be 0.01 to 100");
    let is_selected =
        |level: usize, name: &str| only.get(level).is_none_or(|start| name.starts_with(start));

    let Ok(own_link) = std::env::var(LINK) else {
        let mut figures = Vec::new();
        for link in LINKS.iter().filter(|link| is_selected(0, link.name)) {
            figures.extend(measure_apart(link)?);
        }
        anyhow::ensure!(!figures.is_empty(), "no measurement matches {only:?}");
        return Ok(table::print(&figures, &mut stdout().lock())?);
    };

    let link = LINKS.iter().find(|link| link.name == own_link).context("no such link")?;
    delay_line::enter(link.round_trip, link.loss)?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).enable_all().build()?.block_on(async {
        let mut subjects = subjects::start().await?;
        subjects.extend(rivals().await?);
        subjects.retain(|subject| is_selected(2, subject.name));

        for (name, case) in CASES.iter().filter(|(name, _)| is_selected(1, name)) {
            for subject in subjects.iter().filter(|subject| case.applies_to(subject)) {
                let cost = case.measure(subject, link.timing.scaled(scale)).await;
                let cost = cost.with_context(|| format!("{name} over {}", subject.name))?;
                let row = format!("{}: {name}", link.name);
                writeln!(stdout(), "{}", Figure { row, subject: subject.name.into(), cost })?;
            }
        }
        Ok(())
    })
}

fn measure_apart(link: &Link) -> anyhow::Result<Vec<Figure>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).env(LINK, link.name).stderr(Stdio::inherit());
    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{}: {}", link.name, output.status);

    String::from_utf8(output.stdout)?.lines().map(str::parse).collect()
}
