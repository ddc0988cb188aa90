//! Prints results.

use std::io::Write;

use serde_json::{Map, Value, json};

/// The result of a measurement: names and figures, in output order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Line(pub(crate) Map<String, Value>);

/// These fields identify the measurement. The others are its results.
const HEAD: [&str; 3] = ["bench", "subject", "case"];

impl Line {
    /// `case` distinguishes the measurements in a table, such as by number of nodes.
    pub(crate) fn new(bench: &str, subject: &str, case: String) -> Line {
        let [first, second, third] = HEAD;
        let mut map = Map::new();
        map.insert(first.to_owned(), json!(bench));
        map.insert(second.to_owned(), json!(subject));
        map.insert(third.to_owned(), json!(case));
        Line(map)
    }

    /// Adds to the name of the subject how it differs from its defaults.
    pub(crate) fn with_variant(mut self, variant: &str) -> Line {
        let subject = format!("{}, {variant}", self.text(HEAD[1]));
        self.0.insert(HEAD[1].to_owned(), json!(subject));
        self
    }

    pub(crate) fn count(&mut self, name: &str, count: u64) {
        self.0.insert(name.to_owned(), json!(count));
    }

    /// Has three decimals. Infinity and NaN become null.
    pub(crate) fn figure(&mut self, name: &str, figure: f64) {
        let rounded = (figure * 1_000.0).round() / 1_000.0;
        self.0.insert(name.to_owned(), json!(rounded));
    }

    pub(crate) fn parse(text: &str) -> Result<Line, serde_json::Error> {
        serde_json::from_str(text).map(Line)
    }

    /// As it stands in a table: numbers with three digits that count.
    fn text(&self, name: &str) -> String {
        match self.0.get(name) {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Null) | None => "–".to_owned(),
            Some(Value::Number(number)) if number.is_f64() => {
                let figure = number.as_f64().unwrap_or(f64::NAN);
                let decimals = match figure.abs() {
                    100.0.. => 0,
                    10.0.. => 1,
                    1.0.. => 2,
                    _ => 3,
                };
                format!("{figure:.decimals$}")
            }
            Some(value) => value.to_string(),
        }
    }

    pub(crate) fn print(&self, out: &mut impl Write) -> std::io::Result<()> {
        writeln!(out, "{}", Value::Object(self.0.clone()))
    }
}

/// The quantile of `sorted` at `share`, interpolated if necessary.
pub(crate) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let Some(last) = sorted.len().checked_sub(1) else { return f64::NAN };
    let at = share * last as f64;
    let (low, high) = (at.floor() as usize, at.ceil() as usize);
    sorted[low] + (sorted[high] - sorted[low]) * at.fract()
}

/// A table in Markdown for each case: a row for each figure, and a column for each subject. Beside
/// two subjects stands how much the first needs of what the second needs.
pub(crate) fn table(lines: &[Line], out: &mut impl Write) -> std::io::Result<()> {
    let mut cases: Vec<(String, String)> = Vec::new();
    for line in lines {
        let case = (line.text(HEAD[0]), line.text(HEAD[2]));
        if !cases.contains(&case) {
            cases.push(case);
        }
    }
    for (bench, case) in cases {
        let of_case: Vec<&Line> = lines
            .iter()
            .filter(|line| line.text(HEAD[0]) == bench && line.text(HEAD[2]) == case)
            .collect();
        let Some(first) = of_case.first() else { continue };
        let ratios = of_case.len() == 2;
        write!(out, "\n| {bench}, {case} |")?;
        for line in &of_case {
            write!(out, " {} |", line.text(HEAD[1]))?;
        }
        write!(out, "{}", if ratios { " ratio |" } else { "" })?;
        write!(out, "\n| --- |{}", " ---: |".repeat(of_case.len() + usize::from(ratios)))?;
        for name in first.0.keys().filter(|name| !HEAD.contains(&name.as_str())) {
            write!(out, "\n| {name} |")?;
            for line in &of_case {
                write!(out, " {} |", line.text(name))?;
            }
            if let [one, other] = of_case[..] {
                write!(out, " {} |", ratio(one, other, name))?;
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

fn ratio(one: &Line, other: &Line, name: &str) -> String {
    let number = |line: &Line| line.0.get(name)?.as_f64();
    match (number(one), number(other)) {
        (Some(one), Some(other)) if other != 0.0 => format!("{:.3}", one / other),
        _ => "–".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(subject: &str, bytes: f64) -> Line {
        let mut line = Line::new("steady", subject, "100 nodes".to_owned());
        line.figure("bytes", bytes);
        line
    }

    #[test]
    fn a_line_survives_its_way_through_a_pipe_in_its_order() {
        let mut line = line("chitchat", 1.000_4);
        line.count("apples", 3);
        line.figure("nothing", f64::NAN);
        let mut text = Vec::new();
        line.print(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(
            text,
            "{\"bench\":\"steady\",\"subject\":\"chitchat\",\"case\":\"100 nodes\",\"bytes\":1.0,\
             \"apples\":3,\"nothing\":null}\n"
        );
        assert_eq!(Line::parse(&text).unwrap(), line);
    }

    #[test]
    fn subjects_stand_side_by_side_and_two_have_their_ratio() {
        let mut text = Vec::new();
        table(&[line("chitchat", 50.0), line("original", 200.0)], &mut text).unwrap();
        let expected = "\n| steady, 100 nodes | chitchat | original | ratio |\n\
                        | --- | ---: | ---: | ---: |\n\
                        | bytes | 50.0 | 200 | 0.250 |\n";
        assert_eq!(String::from_utf8(text).unwrap(), expected);

        let mut text = Vec::new();
        let three = [line("a", 1.0), line("b", 0.125), line("c", f64::NAN)];
        table(&three, &mut text).unwrap();
        let expected = "\n| steady, 100 nodes | a | b | c |\n\
                        | --- | ---: | ---: | ---: |\n\
                        | bytes | 1.00 | 0.125 | – |\n";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }

    #[test]
    fn quantiles_lie_between_neighbours() {
        let sorted = [1.0, 2.0, 4.0];
        assert_eq!([0.0, 0.25, 0.5, 1.0].map(|it| quantile(&sorted, it)), [1.0, 1.5, 2.0, 4.0]);
        assert!(quantile(&[], 0.5).is_nan());
    }
}
