//! Guards the delay and the cost of writes under ordinary loads. Each line of `table.txt` is a case
//! (`case.rs`), with the figures that were last recorded for it.

mod case;
mod fast_networks;
mod recovery;
mod run;
mod table;

use std::path::Path;

use chitchat_simulation::{is_full_run, worker_thread};

use table::Row;

/// If this is set, the test rewrites the table.
const WRITE: &str = "CHITCHAT_WRITE_LOADS";

/// If this is set, only the cases that contain one of its texts run. Commas separate these.
const FILTER: &str = "CHITCHAT_LOADS";

/// The cases of the quick run: a cheap one for each kind of transport and network.
const QUICK_CASES: [&str; 9] = [
    "conn nodes=5 rate=25 size=3000",
    "conn nodes=12 rate=2 hubs=1",
    "conn quic nodes=12 rate=2 rtt=50 size=30000 warm=12",
    "conn nodes=18 rate=2 regions=3 size=8000",
    "nodes=8 writers=1 rate=1 writer_kbit=256 size=6000 secs=10",
    "conn quic first nodes=8 rtt=50 size=100000",
    "conn quic first nodes=8 rtt=50 writer_kbit=256 queue=12000 size=30000",
    "conn first nodes=8 rtt=50 writer_kbit=256 queue=12000 size=30000",
    "conn rate=2 share=100",
];

/// Returns the rows to measure. Unless there is a filter, rewriting the table measures all of them.
fn choose(table: &str) -> Vec<Row> {
    let mut rows: Vec<Row> = table.lines().filter_map(Row::parse).collect();
    if let Ok(filter) = std::env::var(FILTER) {
        rows.retain(|row| filter.split(',').any(|text| row.case.contains(text)));
        assert!(!rows.is_empty(), "no case contains {filter:?}");
        return rows;
    }

    let is_quick = |row: &Row| QUICK_CASES.contains(&row.case.as_str());
    let quick_rows = rows.iter().filter(|row| is_quick(row)).count();
    assert_eq!(quick_rows, QUICK_CASES.len(), "the table lacks a case of the quick run");

    let measures_all = is_full_run() || std::env::var_os(WRITE).is_some();
    if !measures_all {
        rows.retain(is_quick);
    }
    rows
}

/// Measures the cases, half of them on a second thread.
fn measure(rows: &[Row]) -> Vec<Row> {
    let every_second = |first| -> Vec<Row> {
        rows.iter().skip(first).step_by(2).map(|row| run::measure(&row.case, &run::SEEDS)).collect()
    };
    std::thread::scope(|scope| {
        let threads = [0, 1].map(|first| {
            worker_thread().spawn_scoped(scope, move || every_second(first)).expect("a thread")
        });
        threads.into_iter().flat_map(|thread| thread.join().expect("the cases run")).collect()
    })
}

#[test]
fn no_load_is_clearly_worse_than_recorded() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/loads/table.txt");
    let table = std::fs::read_to_string(&path).expect("the table");
    let chosen = choose(&table);
    let measured = measure(&chosen);
    let measured = |recorded: &Row| measured.iter().find(|row| row.case == recorded.case);

    if std::env::var_os(WRITE).is_some() {
        let update = |line: &str| match Row::parse(line).as_ref().and_then(measured) {
            Some(row) => format!("{row}\n"),
            None => format!("{line}\n"),
        };
        std::fs::write(path, table.lines().map(update).collect::<String>()).expect("it is written");
        return;
    }
    let mut complaints = String::new();
    for recorded in &chosen {
        let row = measured(recorded).expect("a result");
        let worse = row.worse_than(recorded).join(", ");
        if !worse.is_empty() {
            complaints += &format!("\n{recorded}\n{row}  worse: {worse}\n");
        }
    }
    assert!(
        complaints.is_empty(),
        "{complaints}\nIf that is a good trade, run again with {WRITE}=1."
    );
}
