//! The columns of `table.txt`, and how much each figure may grow.

use chitchat_simulation::{Column, Row, Table};

use crate::harness::Start;

/// A start that misses a round takes this much longer.
const ROUND_MS: f64 = 500.0;

pub(crate) static TABLE: Table = table(&columns(0.0, 1.0));

/// The same table for the cases in [`LEFT_TO_CHANCE`].
static WIDE_TABLE: Table = table(&columns(1.0, 3.0));

/// The cases in which random choices of peers and pauses decide how long a typical start takes.
const LEFT_TO_CHANCE: [&str; 3] = [
    "join, a second seed is its own foreign address",
    "join, the only seed has just restarted",
    "load balancer, join, sent to itself first",
];

const fn table(columns: &'static [Column]) -> Table {
    Table {
        path: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/starts/table.txt"),
        write_variable: "CHITCHAT_WRITE_STARTS",
        case_width: 66,
        columns,
    }
}

/// Returns columns in which the median and the maxima have a slack of so many rounds.
const fn columns(median_rounds: f64, max_rounds: f64) -> [Column; 4] {
    let max_slack = 20.0 + max_rounds * ROUND_MS;
    [
        Column { name: "median", decimals: 0, factor: 1.25, slack: 5.0 + median_rounds * ROUND_MS },
        Column { name: "maximum", decimals: 0, factor: 1.4, slack: max_slack },
        Column { name: "wrong views", decimals: 0, factor: 1.0, slack: 0.0 },
        Column { name: "until ready", decimals: 0, factor: 1.4, slack: max_slack },
    ]
}

pub(crate) fn summarize(case: &str, starts: &[Start]) -> Row {
    let mut times_ms: Vec<u128> = starts.iter().map(|start| start.took.as_millis()).collect();
    times_ms.sort_unstable();
    let median_ms = times_ms[times_ms.len() / 2];
    let max_ms = times_ms[times_ms.len() - 1];

    let wrong_views = starts.iter().filter(|start| !start.is_correct).count();
    let ready_ms = starts.iter().map(|start| start.ready_after.as_millis()).max().unwrap_or(0);
    let table = if LEFT_TO_CHANCE.contains(&case) { &WIDE_TABLE } else { &TABLE };
    table.row(case, &[median_ms as f64, max_ms as f64, wrong_views as f64, ready_ms as f64])
}

#[test]
fn a_slower_median_two_missed_rounds_and_a_single_wrong_view_are_detected() {
    let row = |line| TABLE.parse(line).expect("a row");
    let recorded = row("a join | 100 400 0 100");
    for line in [
        "a join | 150 400 0 100",
        "a join | 100 1400 0 100",
        "a join | 100 400 1 100",
        "a join | 100 400 0 1100",
    ] {
        assert_eq!(row(line).worse_than(&recorded).len(), 1, "{line}");
        assert!(recorded.worse_than(&row(line)).is_empty(), "{line}");
    }
}
