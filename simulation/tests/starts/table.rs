//! The columns of `table.txt`, and how much each figure may grow.

use chitchat_simulation::{Column, Row, Table};

use crate::harness::Start;

pub(crate) static TABLE: Table = Table {
    path: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/starts/table.txt"),
    write_variable: "CHITCHAT_WRITE_STARTS",
    case_width: 66,
    columns: &[
        Column { name: "median", decimals: 0, factor: 1.25, slack: 5.0 },
        Column { name: "maximum", decimals: 0, factor: 1.4, slack: 20.0 },
        Column { name: "wrong views", decimals: 0, factor: 1.0, slack: 0.0 },
        Column { name: "until ready", decimals: 0, factor: 1.4, slack: 20.0 },
    ],
};

pub(crate) fn summarize(case: &str, starts: &[Start]) -> Row {
    let mut times_ms: Vec<u128> = starts.iter().map(|start| start.took.as_millis()).collect();
    times_ms.sort_unstable();
    let median_ms = times_ms[times_ms.len() / 2];
    let max_ms = times_ms[times_ms.len() - 1];

    let wrong_views = starts.iter().filter(|start| !start.is_correct).count();
    let ready_ms = starts.iter().map(|start| start.ready_after.as_millis()).max().unwrap_or(0);
    TABLE.row(case, &[median_ms as f64, max_ms as f64, wrong_views as f64, ready_ms as f64])
}

#[test]
fn a_time_that_grows_by_half_and_a_single_wrong_view_are_detected() {
    let row = |line| TABLE.parse(line).expect("a row");
    let recorded = row("a join | 100 400 0 100");
    for line in [
        "a join | 150 400 0 100",
        "a join | 100 600 0 100",
        "a join | 100 400 1 100",
        "a join | 100 400 0 200",
    ] {
        assert_eq!(row(line).worse_than(&recorded).len(), 1, "{line}");
        assert!(recorded.worse_than(&row(line)).is_empty(), "{line}");
    }
}
