//! Compares measurements with a table of recorded figures, or rewrites that table.
//!
//! Each row is a case, a `|`, and one figure per column. Empty lines and comments (`#`) are kept.

use std::fmt;

use crate::chance::repetitions;
use crate::figure::expect_figure;
use crate::seeds::worker_thread;

/// A figure for which lower is better.
///
/// It has a margin, because any change of the protocol changes the random choices of a run, and so
/// every figure a little.
#[derive(Debug)]
pub struct Column {
    /// The name in reports.
    pub name: &'static str,
    /// The number of decimals that are recorded.
    pub decimals: usize,
    /// The figure may grow by this factor.
    pub factor: f64,
    /// It may then grow by this amount.
    pub slack: f64,
}

impl Column {
    /// Returns whether the figure has no margin, so that chance does not excuse a higher one.
    fn counts_faults(&self) -> bool {
        self.factor <= 1.0 && self.slack <= 0.0
    }
}

/// A file of recorded figures.
#[derive(Debug)]
pub struct Table {
    /// The path of the file.
    pub path: &'static str,
    /// If this environment variable is set, the file is rewritten instead of checked.
    pub write_variable: &'static str,
    /// The width to which cases are padded.
    pub case_width: usize,
    /// The figures of each row.
    pub columns: &'static [Column],
}

impl Table {
    /// Creates a row from one figure per column.
    pub fn row(&'static self, case: &str, figures: &[f64]) -> Row {
        assert_eq!(figures.len(), self.columns.len(), "the figures of {case}");
        Row { table: self, case: case.to_owned(), figures: figures.to_vec() }
    }

    /// Returns `None` for a comment or an empty line. The figures of a new case are 0.
    pub fn parse(&'static self, line: &str) -> Option<Row> {
        if line.is_empty() || line.starts_with('#') {
            return None;
        }

        let (case, figures) = line.split_once('|').unwrap_or((line, ""));
        let mut figures: Vec<f64> =
            figures.split_whitespace().map(|figure| figure.parse().expect(line)).collect();
        figures.resize(self.columns.len(), 0.0);
        Some(self.row(case.trim(), &figures))
    }

    /// Returns the cases that the file lists.
    pub fn recorded_cases(&'static self) -> Vec<String> {
        self.read().lines().filter_map(|line| self.parse(line)).map(|row| row.case).collect()
    }

    /// Returns whether this run rewrites the file.
    pub fn is_rewritten(&self) -> bool {
        std::env::var_os(self.write_variable).is_some()
    }

    /// Measures the `chosen` cases, and panics if any is clearly worse than recorded. Under a salt,
    /// it only panics for more faults, and [lists](expect_figure) the other rows.
    ///
    /// If the file [is rewritten](Self::is_rewritten), it then lists `all` cases instead, with new
    /// figures for the chosen ones. These are the worst of several runs, so that a case that chance
    /// affects gets a wider limit.
    #[track_caller]
    pub fn run(&'static self, all: &[&str], chosen: &[&str], measure: impl Fn(&str) -> Row + Sync) {
        let text = self.read();
        if self.is_rewritten() {
            let measured = on_two_threads(chosen, |case| {
                measure(case).repeated(|| measure(case), |_| Pick::Worst)
            });
            let text = self.updated(&text, all, &measured);
            std::fs::write(self.path, text).expect("the table is written");
            return;
        }

        let measured = on_two_threads(chosen, |case| self.confirmed(&text, || measure(case)));
        let complaints = self.complaints(&text, &measured);
        let report = format!(
            "{complaints}\nIf that is a good trade, run again with {}=1, and without a salt.",
            self.write_variable
        );

        let keeps_invariants = |row: &Row| {
            self.recorded(&text, &row.case).is_some_and(|recorded| !row.has_more_faults(&recorded))
        };
        assert!(measured.iter().all(keeps_invariants), "{report}");
        expect_figure(complaints.is_empty(), report);
    }

    /// Measures a case, and repeats that only if it seems worse than in `text`.
    fn confirmed(&'static self, text: &str, measure: impl Fn() -> Row) -> Row {
        let first = measure();
        let recorded = self.recorded(text, &first.case);
        let seems_worse = recorded.is_some_and(|recorded| !first.worse_than(&recorded).is_empty());
        let pick =
            |column: &Column| if column.counts_faults() { Pick::Worst } else { Pick::Median };
        if seems_worse { first.repeated(measure, pick) } else { first }
    }

    fn read(&self) -> String {
        std::fs::read_to_string(self.path).expect("the table")
    }

    fn recorded(&'static self, text: &str, case: &str) -> Option<Row> {
        text.lines().filter_map(|line| self.parse(line)).find(|row| row.case == case)
    }

    /// Replaces the rows of `text` with those of `cases`, in order.
    fn updated(&'static self, text: &str, cases: &[&str], measured: &[Row]) -> String {
        let mut rows = cases.iter().map(|case| {
            let new = measured.iter().find(|row| row.case == *case).map(Row::to_string);
            let is_old = |line: &&str| self.parse(line).is_some_and(|row| row.case == *case);
            new.or_else(|| text.lines().find(is_old).map(str::to_owned)).expect(case)
        });

        let mut lines = Vec::new();
        for line in text.lines() {
            match self.parse(line) {
                Some(_) => lines.extend(rows.next()),
                None => lines.push(line.to_owned()),
            }
        }
        lines.extend(rows);
        lines.join("\n") + "\n"
    }

    /// Describes the rows that are clearly worse than in `text`, or missing from it.
    fn complaints(&'static self, text: &str, measured: &[Row]) -> String {
        let complaint = |row: &Row| {
            let Some(recorded) = self.recorded(text, &row.case) else {
                return Some(format!("\n{row}  not recorded\n"));
            };
            let worse = row.worse_than(&recorded).join(", ");
            (!worse.is_empty()).then(|| format!("\n{recorded}\n{row}  worse: {worse}\n"))
        };
        measured.iter().filter_map(complaint).collect()
    }
}

fn on_two_threads(cases: &[&str], measure: impl Fn(&str) -> Row + Sync) -> Vec<Row> {
    let every_second = &|first| -> Vec<Row> {
        cases.iter().skip(first).step_by(2).map(|case| measure(case)).collect()
    };
    std::thread::scope(|scope| {
        let threads = [0, 1].map(|first| {
            worker_thread().spawn_scoped(scope, move || every_second(first)).expect("a thread")
        });
        threads.into_iter().flat_map(|thread| thread.join().expect("the cases run")).collect()
    })
}

/// Which of several runs provides a figure.
enum Pick {
    Median,
    Worst,
}

/// The figures of one case.
#[derive(Debug)]
pub struct Row {
    table: &'static Table,
    /// The name or description of the case.
    pub case: String,
    /// One figure per column.
    pub figures: Vec<f64>,
}

impl Row {
    /// Returns the figure in the column with this name.
    pub fn figure(&self, name: &str) -> f64 {
        self.figures[self.table.columns.iter().position(|column| column.name == name).expect(name)]
    }

    /// Measures this row again with other seeds, and picks each column's figure from all runs.
    fn repeated(self, measure: impl Fn() -> Row, pick: impl Fn(&Column) -> Pick) -> Row {
        let others: Vec<Row> = repetitions(measure).collect();
        let figure = |(index, column): (usize, &Column)| {
            let rows = others.iter().chain([&self]);
            let mut figures: Vec<f64> = rows.map(|row| row.figures[index]).collect();
            figures.sort_by(f64::total_cmp);
            match pick(column) {
                Pick::Median => figures[figures.len() / 2],
                Pick::Worst => figures[figures.len() - 1],
            }
        };

        let figures = self.table.columns.iter().enumerate().map(figure).collect();
        Row { figures, ..self }
    }

    /// Returns the names of the figures that are clearly worse than the recorded ones.
    pub fn worse_than(&self, recorded: &Row) -> Vec<&'static str> {
        self.worse_columns(recorded).map(|column| column.name).collect()
    }

    fn has_more_faults(&self, recorded: &Row) -> bool {
        self.worse_columns(recorded).any(Column::counts_faults)
    }

    fn worse_columns(&self, recorded: &Row) -> impl Iterator<Item = &'static Column> {
        let columns = self.table.columns.iter().zip(self.figures.iter().zip(&recorded.figures));
        columns
            .filter(|(column, (now, before))| **now > **before * column.factor + column.slack)
            .map(|(column, _)| column)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<1$}|", self.case, self.table.case_width)?;
        for (column, figure) in self.table.columns.iter().zip(&self.figures) {
            write!(f, " {figure:>6.*}", column.decimals)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static TABLE: Table = Table {
        path: "",
        write_variable: "",
        case_width: 2,
        columns: &[Column { name: "time", decimals: 0, factor: 2.0, slack: 1.0 }],
    };
    const TEXT: &str = "# first\na | 10\n\n# second\nb | 20\n";

    #[test]
    fn worse_and_unrecorded_rows_are_reported() {
        let complaints = |case, time| TABLE.complaints(TEXT, &[TABLE.row(case, &[time])]);
        assert_eq!(complaints("a", 21.0), "");
        assert_eq!(complaints("a", 22.0), "\na |     10\na |     22  worse: time\n");
        assert_eq!(complaints("c", 1.0), "\nc |      1  not recorded\n");
    }

    #[test]
    fn other_seeds_can_refute_a_worse_time_but_no_fault() {
        static WITH_FAULTS: Table = Table {
            columns: &[
                Column { name: "time", decimals: 0, factor: 2.0, slack: 1.0 },
                Column { name: "faults", decimals: 0, factor: 1.0, slack: 0.0 },
            ],
            ..TABLE
        };
        let runs = [[99.0, 1.0], [12.0, 0.0], [50.0, 0.0], [11.0, 0.0], [10.0, 0.0]];
        let runs = std::cell::RefCell::new(runs.into_iter());
        let measure = || WITH_FAULTS.row("a", &runs.borrow_mut().next().unwrap());
        assert_eq!(WITH_FAULTS.confirmed(TEXT, measure).figures, [12.0, 1.0]);
    }

    #[test]
    fn rewriting_keeps_comments_and_unmeasured_rows() {
        let measured = [TABLE.row("a", &[1.0]), TABLE.row("c", &[3.0])];
        let added = TABLE.updated(TEXT, &["a", "b", "c"], &measured);
        assert_eq!(added, "# first\na |      1\n\n# second\nb | 20\nc |      3\n");
        assert_eq!(TABLE.updated(TEXT, &["b"], &[]), "# first\nb | 20\n\n# second\n");
    }
}
