//! A salt excuses the miss of a figure, and nothing else.

use std::env;
use std::process::Command;

use chitchat_simulation::{Column, Table, expect_figure, usual_figure, usually};

const MISS: &str = "CHITCHAT_TEST_MISS";

static TABLE: Table = Table {
    path: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/checkers/figures.txt"),
    write_variable: "CHITCHAT_WRITE_FIGURES",
    case_width: 6,
    columns: &[
        Column { name: "time", decimals: 0, factor: 2.0, slack: 0.0 },
        Column { name: "faults", decimals: 0, factor: 1.0, slack: 0.0 },
    ],
};

fn check_row(case: &str, figures: [f64; 2]) {
    TABLE.run(&[case], &[case], |case| TABLE.row(case, &figures));
}

#[test]
#[ignore = "run by the other tests, in a process with its own salt"]
fn misses() {
    match env::var(MISS).as_deref() {
        Ok("figure") => expect_figure(false, "took 77 ms"),
        Ok("usual figure") => usual_figure(|| 77, |time| *time < 10),
        Ok("slower row") => check_row("write", [77.0, 0.0]),
        Ok("usual outcome") => usually(|| 77, |false_positives| *false_positives == 0),
        Ok("panic in a figure") => usual_figure(|| panic!("write 77 is lost"), |()| true),
        Ok("row with a fault") => check_row("write", [77.0, 1.0]),
        Ok("unrecorded row") => check_row("other", [77.0, 0.0]),
        _ => expect_figure(true, "took 77 ms"),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Passes,
    IsListed,
    Fails,
}

/// Returns the verdicts with the fixed seeds and under a salt.
fn verdicts(miss: &str) -> [Verdict; 2] {
    ["0", "7"].map(|salt| {
        let output = Command::new(env::current_exe().expect("this program"))
            .args(["--exact", "checkers::figures::misses", "--ignored"])
            .envs([("CHITCHAT_SALT", salt), (MISS, miss)])
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains("running 1 test"), "{text}");

        let list = || text.lines().filter(|line| line.starts_with("missed figure: "));
        let lists = |part| list().any(|line| line.contains(part));
        let is_listed = lists("checkers::figures::misses") && lists("figures.rs:") && lists("77");
        match (output.status.success(), is_listed) {
            (true, false) => Verdict::Passes,
            (true, true) => Verdict::IsListed,
            (false, _) => Verdict::Fails,
        }
    })
}

#[test]
fn a_missed_figure_fails_with_the_fixed_seeds_and_is_listed_under_a_salt() {
    assert_eq!(verdicts("none"), [Verdict::Passes, Verdict::Passes]);
    for miss in ["figure", "usual figure", "slower row"] {
        assert_eq!(verdicts(miss), [Verdict::Fails, Verdict::IsListed], "{miss}");
    }
}

#[test]
fn a_broken_invariant_fails_with_any_seed() {
    for miss in ["usual outcome", "panic in a figure", "row with a fault", "unrecorded row"] {
        assert_eq!(verdicts(miss), [Verdict::Fails, Verdict::Fails], "{miss}");
    }
}
