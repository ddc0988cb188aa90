//! Reads and writes the rows of `table.txt`.

use std::fmt;

use crate::case::Case;
use crate::figures::{COLUMNS, Figure, Figures};

const CASE_WIDTH: usize = 102;

pub(crate) struct Row {
    pub(crate) words: String,
    pub(crate) case: Case,
    /// `None` for a case that has not been measured yet.
    pub(crate) figures: Option<Figures>,
}

/// Returns whether a line of the table is a row, rather than a comment or empty.
pub(crate) fn is_row(line: &str) -> bool {
    !line.trim().is_empty() && !line.starts_with('#')
}

/// Returns the comment that names the columns.
pub(crate) fn heading() -> String {
    let names: String = COLUMNS.iter().map(|column| format!(" {:>9}    ", column.name)).collect();
    format!("{:<CASE_WIDTH$}| {:>6}{names} false", "# case", "bound")
}

impl Row {
    pub(crate) fn parse(line: &str) -> Result<Row, String> {
        let (words, figures) = line.split_once('|').unwrap_or((line, ""));
        let words = words.trim().to_owned();
        let case = words.parse()?;

        let fields: Vec<_> = figures.split_whitespace().collect();
        if fields.is_empty() {
            return Ok(Row { words, case, figures: None });
        }
        let figures = parse_figures(&fields)
            .ok_or_else(|| format!("the figures of '{words}' are malformed; record them again"))?;
        Ok(Row { words, case, figures: Some(figures) })
    }
}

fn parse_figures(fields: &[&str]) -> Option<Figures> {
    let [_bound, pairs @ .., false_positives] = fields else { return None };
    let figure = |pair: &[&str]| {
        let percent: f64 = pair.get(1)?.strip_prefix('±')?.parse().ok()?;
        Some(Figure { value: pair[0].parse().ok()?, error: percent / 100.0 })
    };

    let columns: Vec<_> = pairs.chunks(2).map(figure).collect::<Option<_>>()?;
    let (false_positives, _runs) = false_positives.split_once('/')?;
    Some(Figures {
        columns: columns.try_into().ok()?,
        false_positives: false_positives.parse().ok()?,
    })
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<CASE_WIDTH$}|", self.words)?;
        let Some(figures) = &self.figures else { return Ok(()) };

        write!(f, " {:>6}", self.case.lower_bound().as_millis())?;
        for (column, figure) in COLUMNS.iter().zip(figures.columns) {
            write!(f, " {:>9.*} ±{:<2.0}", column.decimals, figure.value, figure.error * 100.0)?;
        }
        write!(f, " {:>2}/{}", figures.false_positives, self.case.seeds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_committed_row_has_figures_and_is_written_as_it_was_read() {
        let table = std::fs::read_to_string(crate::TABLE).unwrap();
        let lines: Vec<_> = table.lines().filter(|line| is_row(line)).collect();
        assert!(!lines.is_empty());

        for line in lines {
            let row = Row::parse(line).unwrap();
            assert!(row.figures.is_some(), "{line}");
            assert_eq!(row.to_string(), line);
        }
    }
}
