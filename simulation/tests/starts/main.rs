//! Guards the time that a node needs to start, and the correctness of its view at that moment.
//! `table.txt` has the figures that were last recorded for each case in `cases.rs`.

mod balancers;
mod cases;
mod harness;
mod rough;
mod silences;
mod stages;
mod table;

use chitchat_simulation::{Row, quick_or_full};

use harness::{Harness, Start};
use table::TABLE;

const SEEDS: u64 = 12;

fn measure(case: &str) -> Row {
    let (_, play) = cases::ALL.iter().find(|(name, _)| *name == case).expect(case);
    let run = |seed| {
        let mut harness = Harness::new(seed);
        play(&mut harness);
        harness.finish()
    };
    let seeds = if TABLE.is_rewritten() { SEEDS } else { quick_or_full(SEEDS / 2, SEEDS) };
    let starts: Vec<Start> = (0..seeds).flat_map(run).collect();
    table::summarize(case, &starts)
}

#[test]
fn no_start_is_clearly_worse_than_recorded() {
    let all: Vec<&str> = cases::ALL.iter().map(|(name, _)| *name).collect();
    let step = if TABLE.is_rewritten() { 1 } else { quick_or_full(4, 1) };
    let chosen: Vec<&str> = all.iter().copied().step_by(step).collect();
    TABLE.run(&all, &chosen, measure);
}
