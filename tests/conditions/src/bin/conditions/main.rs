//! Measures whole QUIC nodes under the network conditions of `table.txt`. See `README.md`.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this is a command")]

mod case;
mod cluster;
mod explore;
mod figures;
mod parallel;
mod run;
mod table;

use std::process::ExitCode;

use crate::figures::Figures;
use crate::table::{Row, heading, is_row};

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/table.txt");
const USAGE: &str = "\
usage: conditions check [WORD...]    compare the rows that have all these words with the table
       conditions record [WORD...]   measure those rows, and write them to the table
       conditions run WORD...        measure one case, such as: rtt=150 loss=1 bytes=5000
       conditions explore [--against COMMIT|PROGRAM] [--seed N] [--count N] [WORD...]
                                     compare random cases with the last release; words restrict
                                     the cases, such as: fast=all mbit=100..1000 no-drop
CHITCHAT_SALT=N selects other seeds.";

/// The distance between two sets of seeds, which is more than any case uses.
const SEEDS_PER_SET: u64 = 1_000_000;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.split_first() {
        Some((command, words)) if command == "check" => check(words),
        Some((command, words)) if command == "record" => record(words),
        Some((command, words)) if command == "run" && !words.is_empty() => run_one(words),
        Some((command, arguments)) if command == "explore" => explore::explore(arguments),
        _ => Err(USAGE.to_owned()),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn check(words: &[String]) -> Result<(), String> {
    let recorded = select(&read_table()?, words)?;
    let measured = measure(&recorded, seed_set()?);

    let worse = print_changes(&recorded, &measured);
    print_imprecise(&measured);
    let identical = recorded.iter().zip(&measured).filter(|(old, new)| old.figures == new.figures);
    println!("{} rows: {} identical, {worse} worse", recorded.len(), identical.count());
    if worse > 0 {
        return Err("if that is intended, record the table, and list it in CHANGELOG.md".to_owned());
    }
    Ok(())
}

fn record(words: &[String]) -> Result<(), String> {
    let table = read_table()?;
    let recorded = select(&table, words)?;
    let measured = measure(&recorded, 0);
    print_changes(&recorded, &measured);
    print_imprecise(&measured);

    let rewrite = |line: &str| {
        let words = line.split('|').next().unwrap_or_default().trim();
        let row = measured.iter().find(|row| row.words == words);
        row.map_or_else(|| format!("{line}\n"), |row| format!("{row}\n"))
    };
    let table: String = table.lines().map(rewrite).collect();
    std::fs::write(TABLE, table).map_err(|error| format!("cannot write {TABLE}: {error}"))
}

fn run_one(words: &[String]) -> Result<(), String> {
    let measured = measure(&[Row::parse(&words.join(" "))?], seed_set()?);
    println!("{}\n{}", heading(), measured[0]);
    Ok(())
}

fn seed_set() -> Result<u64, String> {
    let Ok(text) = std::env::var("CHITCHAT_SEED_SET") else { return Ok(0) };
    let set = text.parse::<u32>().map_err(|_| "CHITCHAT_SEED_SET must be a whole number")?;
    Ok(set.into())
}

fn read_table() -> Result<String, String> {
    std::fs::read_to_string(TABLE).map_err(|error| format!("cannot read {TABLE}: {error}"))
}

/// Returns the rows that have all of `words`.
fn select(table: &str, words: &[String]) -> Result<Vec<Row>, String> {
    let wanted = words.join(" ");
    let mut rows: Vec<_> =
        table.lines().filter(|line| is_row(line)).map(Row::parse).collect::<Result<_, _>>()?;
    rows.retain(|row| {
        wanted.split_whitespace().all(|word| row.words.split_whitespace().any(|own| own == word))
    });

    if rows.is_empty() {
        return Err(format!("no row has the words '{wanted}'; use `run` for a new case"));
    }
    Ok(rows)
}

/// Runs each case with each of its seeds, on all cores.
fn measure(rows: &[Row], seed_set: u64) -> Vec<Row> {
    let first_seed = seed_set * SEEDS_PER_SET;
    let jobs: Vec<_> = rows
        .iter()
        .flat_map(|row| (0..row.case.seeds).map(move |index| (&row.case, first_seed + index)))
        .collect();
    let mut outcomes = parallel::map(&jobs, |(case, seed)| run::run(case, *seed)).into_iter();

    let summarize = |row: &Row| {
        let outcomes: Vec<_> = outcomes.by_ref().take(row.case.seeds as usize).collect();
        Row {
            words: row.words.clone(),
            case: row.case.clone(),
            figures: Some(Figures::of(&outcomes)),
        }
    };
    rows.iter().map(summarize).collect()
}

/// Prints the rows that have moved beyond their tolerance, and returns how many are worse.
fn print_changes(recorded: &[Row], measured: &[Row]) -> usize {
    println!("{}", heading());

    let mut worse_rows = 0;
    for (old, new) in recorded.iter().zip(measured) {
        let (Some(before), Some(now)) = (&old.figures, &new.figures) else {
            println!("NOT RECORDED\n{new}");
            worse_rows += 1;
            continue;
        };

        let worse = now.above(before, new.case.is_rare());
        let better = before.above(now, new.case.is_rare());
        if !worse.is_empty() {
            println!("WORSE: {}\n{old}\n{new}", worse.join(", "));
            worse_rows += 1;
        } else if !better.is_empty() {
            println!("better: {}\n{old}\n{new}", better.join(", "));
        }
    }
    worse_rows
}

fn print_imprecise(rows: &[Row]) {
    for row in rows.iter().filter(|row| row.figures.as_ref().is_some_and(Figures::is_imprecise)) {
        println!("would pass a slowdown of half, and needs more seeds or writes:\n{row}");
    }
}
