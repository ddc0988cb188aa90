//! Passes figures between processes, and prints them as tables in Markdown.

use std::fmt;
use std::io::{self, Write};
use std::str::FromStr;

use super::meter::Cost;

/// The subjects whose times are divided.
const RATIOS: [(&str, &str); 3] =
    [("tcp-tls", "plain TLS"), ("quic", "iroh"), ("quic", "iroh, stream per call")];

#[derive(Debug, PartialEq)]
pub(super) struct Figure {
    pub(super) row: String,
    pub(super) subject: String,
    pub(super) cost: Cost,
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}\t{}\t{}", self.row, self.subject, self.cost.time, self.cost.cpu)
    }
}

impl FromStr for Figure {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Figure> {
        let [row, subject, time, cpu] = line.split('\t').collect::<Vec<_>>()[..] else {
            anyhow::bail!("no figure: {line:?}");
        };
        let cost = Cost { time: time.parse()?, cpu: cpu.parse()? };
        Ok(Figure { row: row.to_owned(), subject: subject.to_owned(), cost })
    }
}

pub(super) fn print(figures: &[Figure], out: &mut impl Write) -> io::Result<()> {
    print_table("time (ms)", figures, |cost| cost.time, out)?;
    print_table("CPU time (ms)", figures, |cost| cost.cpu, out)
}

fn print_table(
    title: &str,
    figures: &[Figure],
    select: fn(Cost) -> f64,
    out: &mut impl Write,
) -> io::Result<()> {
    let subjects = distinct(figures.iter().map(|figure| &*figure.subject));
    let ratios =
        RATIOS.iter().filter(|(one, other)| subjects.contains(one) && subjects.contains(other));

    let mut heads: Vec<String> = subjects.iter().map(|name| name.to_string()).collect();
    heads.extend(ratios.clone().map(|(one, other)| format!("{one} / {other}")));
    writeln!(
        out,
        "\n| {title} | {} |\n| --- |{}",
        heads.join(" | "),
        " ---: |".repeat(heads.len())
    )?;

    for row in distinct(figures.iter().map(|figure| &*figure.row)) {
        let value = |subject: &str| {
            let figure = figures.iter().find(|it| it.row == row && it.subject == subject)?;
            Some(select(figure.cost))
        };
        let values = subjects.iter().map(|subject| value(subject));
        let ratios = ratios.clone().map(|(one, other)| Some(value(one)? / value(other)?));
        let cells: Vec<_> =
            values.chain(ratios).map(|it| it.map(cell).unwrap_or_default()).collect();
        writeln!(out, "| {row} | {} |", cells.join(" | "))?;
    }
    Ok(())
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut distinct = Vec::new();
    for name in names {
        if !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    distinct
}

fn cell(value: f64) -> String {
    let decimals = match value {
        100.0.. => 0,
        10.0.. => 1,
        0.1.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[test]
fn the_table_has_a_ratio_for_each_pair_that_was_measured() {
    let lines = ["a\ttcp-tls\t0.06\t1", "a\tplain TLS\t0.05\t1", "b\ttcp-tls\t150\t1"];
    let figures = lines.map(|line| line.parse::<Figure>().unwrap());
    assert_eq!(figures.each_ref().map(Figure::to_string), lines);

    let mut text = Vec::new();
    print_table("ms", &figures, |cost| cost.time, &mut text).unwrap();
    let expected = "\n| ms | tcp-tls | plain TLS | tcp-tls / plain TLS |\n\
                    | --- | ---: | ---: | ---: |\n\
                    | a | 0.060 | 0.050 | 1.20 |\n\
                    | b | 150 |  |  |\n";
    assert_eq!(String::from_utf8(text).unwrap(), expected);
}
