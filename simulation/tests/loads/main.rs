//! Guards the delay and the cost of writes under ordinary loads. Each line of `table.txt` is a case
//! (`case.rs`), with the figures that were last recorded for it.

mod case;
mod fast_networks;
mod recovery;
mod run;
mod table;

use chitchat_simulation::is_full_run;

use table::TABLE;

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
    "conn rate=2 share=100 secs=20",
];

/// Returns the cases to measure. Unless there is a filter, rewriting the table measures all of them.
fn choose<'a>(all: &[&'a str]) -> Vec<&'a str> {
    let mut cases = all.to_vec();
    if let Ok(filter) = std::env::var(FILTER) {
        cases.retain(|case| filter.split(',').any(|text| case.contains(text)));
        assert!(!cases.is_empty(), "no case contains {filter:?}");
        return cases;
    }

    let is_quick = |case: &&str| QUICK_CASES.contains(case);
    let quick_cases = cases.iter().copied().filter(is_quick).count();
    assert_eq!(quick_cases, QUICK_CASES.len(), "the table lacks a case of the quick run");

    let measures_all = is_full_run() || TABLE.is_rewritten();
    if !measures_all {
        cases.retain(is_quick);
    }
    cases
}

#[test]
fn no_load_is_clearly_worse_than_recorded() {
    let recorded = TABLE.recorded_cases();
    let all: Vec<&str> = recorded.iter().map(String::as_str).collect();
    TABLE.run(&all, &choose(&all), |case| run::measure(case, &run::SEEDS));
}
