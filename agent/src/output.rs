//! Prints text for people, coloured on terminals, and JSON for programs.

use std::fmt::{Display, Write as _};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::time::Duration;

use chitchat::__internal::Span;
use serde::Serialize;

use crate::exit::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Bold,
    Dim,
    Good,
    Warning,
    Bad,
}

impl Style {
    fn codes(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Bold => "\x1b[1m",
            Self::Dim => "\x1b[2m",
            Self::Good => "\x1b[32m",
            Self::Warning => "\x1b[33m",
            Self::Bad => "\x1b[31m",
        }
    }

    pub(crate) fn paint(self, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            _ => format!("{}{text}\x1b[0m", self.codes()),
        }
    }
}

/// Prints a line for people. Except on a terminal, colours and other control characters are removed.
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    write_line(anstream::stdout().lock(), text)
}

/// Prints a user's value: escaped on a terminal, and otherwise exactly as it is.
pub(crate) fn value(text: &str) -> Result<(), Failure> {
    let out = io::stdout();
    if out.is_terminal() { line(&printable(text)) } else { write_line(out.lock(), text) }
}

/// If the output is closed, ends the command silently.
fn write_line(mut out: impl io::Write, text: &str) -> Result<(), Failure> {
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::output_closed()),
        written => written.map_err(|error| Failure::failed(format!("cannot write: {error}"))),
    }
}

pub(crate) fn lines(texts: &[String]) -> Result<(), Failure> {
    texts.iter().try_for_each(|text| line(text))
}

/// Prints a message to standard error. Errors often quote what other nodes have sent.
pub(crate) fn notice(text: &impl Display) {
    // There is no other place to report an error.
    let _ = writeln!(anstream::stderr(), "chitchat: {}", printable(&text.to_string()));
}

/// Like [`notice`], but never blocks. The message is lost if the process exits first.
#[cfg(unix)]
pub(crate) fn notice_in_background(text: &str) {
    let line = format!("chitchat: {}\n", printable(text));
    // Bypass the lock of standard error, so that other output does not wait for this thread.
    let write = move || rustix::io::write(io::stderr(), line.as_bytes());
    let _ = std::thread::Builder::new().spawn(write);
}

/// Prints a line of JSON, without colours.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(value)
        .map_err(|error| Failure::failed(format!("cannot write JSON: {error}")))?;
    json_text(&text)
}

/// Prints a line that is JSON already. JSON allows some control characters in strings, which a
/// terminal would obey, so they are escaped.
pub(crate) fn json_text(text: &str) -> Result<(), Failure> {
    write_line(io::stdout().lock(), &without_controls(text))
}

/// Includes the characters that reorder text or break lines, which could make it read as another.
fn is_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn without_controls(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if is_control(letter) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Escapes text from other members. Control characters could move the cursor, or worse.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_control(letter) {
            // Writing to a string cannot fail.
            let _ = write!(shown, "{}", letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// Formats a duration in a suitable unit: `3.1 s`, `12 min`, `5 h`, `40 days`.
pub(crate) fn brief(duration: Duration) -> String {
    Span(duration).to_string()
}

/// Formats a number of bytes as on the live page: `950 B`, `1.2 kB`, `3.4 MB`.
pub(crate) fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        _ => format!("{:.1} MB", bytes as f64 / 1e6),
    }
}

/// Aligned columns. The last one is not padded.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Vec<(Style, String)>>,
}

impl Table {
    pub(crate) fn new(headings: &[&str]) -> Self {
        let row = headings.iter().map(|heading| (Style::Dim, (*heading).to_owned()));
        Self { rows: vec![row.collect()] }
    }

    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = (Style, String)>) {
        let cells = cells.into_iter().map(|(style, text)| (style, printable(&text)));
        self.rows.push(cells.collect());
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|(_, text)| text.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let line = |row: &Vec<(Style, String)>| {
            let mut line = String::new();
            for (column, (style, text)) in row.iter().enumerate() {
                line.push_str(&style.paint(text));
                if column + 1 < row.len() {
                    let gap = widths[column] - text.chars().count() + 2;
                    line.extend(std::iter::repeat_n(' ', gap));
                }
            }
            line.truncate(line.trim_end().len());
            line
        };
        self.rows.iter().map(line).collect()
    }

    pub(crate) fn print(&self) -> Result<(), Failure> {
        lines(&self.lines())
    }
}
