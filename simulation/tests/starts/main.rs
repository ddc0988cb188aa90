//! Guards the time that a node needs to start, and the correctness of its view at that moment.
//! `table.txt` has the figures that were last recorded for each case in `cases.rs`.

mod balancers;
mod cases;
mod harness;
mod silences;
mod table;

use std::path::Path;

use chitchat_simulation::quick_or_full;

use harness::{Harness, Start};
use table::Row;

/// If this is set, the test rewrites the table.
const WRITE: &str = "CHITCHAT_WRITE_STARTS";

const SEEDS: u64 = 6;

fn measure((name, play): &cases::Case) -> Row {
    let run = |seed| {
        let mut harness = Harness::new(seed);
        play(&mut harness);
        harness.finish()
    };
    let starts: Vec<Start> = (0..SEEDS).flat_map(run).collect();
    Row::of(name, &starts)
}

#[test]
fn no_start_is_clearly_worse_than_recorded() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/starts/table.txt");
    let table = std::fs::read_to_string(&path).expect("the table");
    let (comments, rows): (Vec<_>, Vec<_>) = table.lines().partition(|line| line.starts_with('#'));

    if std::env::var_os(WRITE).is_some() {
        let rows: Vec<String> = cases::ALL.iter().map(|case| measure(case).to_string()).collect();
        let table = format!("{}\n{}\n", comments.join("\n"), rows.join("\n"));
        std::fs::write(path, table).expect("it is written");
        return;
    }
    let recorded: Vec<Row> = rows.into_iter().map(Row::parse).collect();
    let mut complaints = String::new();
    for row in cases::ALL.iter().step_by(quick_or_full(4, 1)).map(measure) {
        match recorded.iter().find(|recorded| recorded.case == row.case) {
            Some(recorded) if !row.is_worse_than(recorded) => {}
            Some(recorded) => complaints += &format!("\n{recorded}\n{row}  worse\n"),
            None => complaints += &format!("\n{row}  not recorded\n"),
        }
    }
    assert!(
        complaints.is_empty(),
        "{complaints}\nIf that is a good trade, run again with {WRITE}=1."
    );
}
