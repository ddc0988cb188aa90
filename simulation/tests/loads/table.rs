//! The rows of `table.txt`, and when one is clearly worse than another.

use std::fmt;

struct Column {
    name: &'static str,
    decimals: usize,
    /// A figure may grow by this factor, and then by `slack`. Any change of the protocol changes the
    /// random choices of a run, and so every figure a little.
    factor: f64,
    slack: f64,
}

const COLUMNS: [Column; 7] = [
    Column { name: "median", decimals: 0, factor: 1.25, slack: 3.0 },
    Column { name: "90th percentile", decimals: 0, factor: 1.4, slack: 10.0 },
    Column { name: "bytes", decimals: 1, factor: 1.15, slack: 0.2 },
    Column { name: "messages", decimals: 0, factor: 1.15, slack: 1.0 },
    Column { name: "copies", decimals: 2, factor: 1.15, slack: 0.02 },
    Column { name: "copies per region", decimals: 2, factor: 1.25, slack: 0.1 },
    Column { name: "false deaths", decimals: 0, factor: 1.0, slack: 0.0 },
];

pub(crate) struct Row {
    pub(crate) case: String,
    pub(crate) figures: [f64; COLUMNS.len()],
}

impl Row {
    pub(crate) fn figure(&self, name: &str) -> f64 {
        self.figures[COLUMNS.iter().position(|column| column.name == name).expect(name)]
    }

    /// `None` for a comment or an empty line. The figures of a new case are 0.
    pub(crate) fn parse(line: &str) -> Option<Row> {
        if line.is_empty() || line.starts_with('#') {
            return None;
        }
        let (case, figures) = line.split_once('|').unwrap_or((line, ""));
        let mut figures = figures.split_whitespace().map(|figure| figure.parse().expect(line));
        let figures = std::array::from_fn(|_| figures.next().unwrap_or_default());
        Some(Row { case: case.trim().to_owned(), figures })
    }

    /// The names of the figures that are clearly worse than the recorded ones.
    pub(crate) fn worse_than(&self, recorded: &Row) -> Vec<&'static str> {
        let columns = COLUMNS.iter().zip(self.figures.into_iter().zip(recorded.figures));
        columns
            .filter(|(column, (now, before))| *now > before * column.factor + column.slack)
            .map(|(column, _)| column.name)
            .collect()
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<80}|", self.case)?;
        for (column, figure) in COLUMNS.iter().zip(self.figures) {
            write!(f, " {figure:>6.*}", column.decimals)?;
        }
        Ok(())
    }
}

#[test]
fn each_figure_is_noticed_when_it_grows_by_half() {
    let recorded = Row::parse("rate=1 | 100 200 30.5 40 1.5 2 1").expect("a row");
    for (index, column) in COLUMNS.iter().enumerate() {
        let mut measured = Row::parse(&recorded.to_string()).expect("a row");
        measured.figures[index] *= 1.5;
        assert_eq!(measured.worse_than(&recorded), [column.name]);
        assert!(recorded.worse_than(&measured).is_empty());
    }
}
