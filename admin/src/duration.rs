//! Parses durations such as `30s`, `1.5h` or `1day 2h`, in the spellings of the command line.
//!
//! The command line uses humantime, which is unmaintained (RUSTSEC-2026-0542) and would fail the
//! audits of this library's users. The tests keep both parsers in agreement.

use std::time::Duration;

/// Units of time, in nanoseconds.
const SECOND: u128 = 1_000_000_000;
const DAY: u128 = 86_400 * SECOND;

/// Each unit's length and names. A month has 30.44 days, and a year has 365.25.
const UNITS: [(u128, &[&str]); 10] = [
    (1, &["ns", "nsec", "nanos"]),
    (1_000, &["us", "µs", "usec"]),
    (1_000_000, &["ms", "msec", "millis"]),
    (SECOND, &["s", "sec", "secs", "second", "seconds"]),
    (60 * SECOND, &["m", "min", "mins", "minute", "minutes"]),
    (3_600 * SECOND, &["h", "hr", "hrs", "hour", "hours"]),
    (DAY, &["d", "day", "days"]),
    (7 * DAY, &["w", "wk", "wks", "week", "weeks"]),
    (3_044 * DAY / 100, &["M", "month", "months"]),
    (36_525 * DAY / 100, &["y", "yr", "yrs", "year", "years"]),
];

const OUT_OF_RANGE: &str = "the number is too large or too precise";

/// Returns the sum of one or more numbers with units, or a description of the problem.
pub(crate) fn parse(text: &str) -> Result<Duration, &'static str> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }

    let mut total = Duration::ZERO;
    let mut rest = text.trim_end();
    loop {
        let (number, from_unit) = split_before(rest, char::is_alphabetic);
        let (unit, after_unit) = split_before(from_unit, |character| !character.is_alphabetic());
        total = total.checked_add(parse_term(number, unit)?).ok_or(OUT_OF_RANGE)?;

        if after_unit.is_empty() {
            return Ok(total);
        }
        rest = after_unit;
    }
}

fn split_before(text: &str, is_next: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_next).unwrap_or(text.len()))
}

fn parse_term(number: &str, unit: &str) -> Result<Duration, &'static str> {
    let number = number.replace(char::is_whitespace, "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return Err("a number is missing or invalid");
    }

    let unit = UNITS.iter().find(|(_, names)| names.contains(&unit));
    let (unit_nanos, _) = unit.ok_or("a unit is missing or unknown")?;
    multiply(whole, fraction, *unit_nanos).ok_or(OUT_OF_RANGE)
}

/// Multiplies a decimal number by a unit. Returns `None` unless the result is exact.
fn multiply(whole: &str, fraction: &str, unit_nanos: u128) -> Option<Duration> {
    let times_unit = |digits: &str| digits.parse::<u128>().ok()?.checked_mul(unit_nanos);
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let fraction = times_unit(fraction).filter(|scaled| scaled.is_multiple_of(scale))? / scale;

    let nanos = times_unit(whole)?.checked_add(fraction)?;
    Some(Duration::new((nanos / SECOND).try_into().ok()?, (nanos % SECOND).try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_same_as_command_line(text: &str) {
        assert_eq!(parse(text).ok(), humantime::parse_duration(text).ok(), "{text:?}");
    }

    #[test]
    fn units_are_those_of_the_command_line() {
        let stems = "n nano nsec u µ usec micro milli msec s sec second m min minute h hr hour d \
            day w wk week M mo month y yr year S H";
        for stem in stems.split(' ') {
            assert_same_as_command_line(&format!("7{stem}"));
            assert_same_as_command_line(&format!("1.25 {stem}s"));
            assert_same_as_command_line(&format!("1h 7{stem}s"));
        }
    }

    #[test]
    fn the_syntax_is_that_of_the_command_line() {
        let mut texts = vec![String::new()];
        for _ in 0..5 {
            let tokens = ["", "0", "15", ".", " ", "m", "s", "+", "é"];
            texts = texts
                .iter()
                .flat_map(|text| tokens.map(|token| format!("{text}{token}")))
                .collect();
        }
        texts.iter().for_each(|text| assert_same_as_command_line(text));
    }

    #[test]
    fn durations_out_of_range_are_rejected() {
        assert_eq!(parse("18446744073709551615.999999999s"), Ok(Duration::MAX));

        let digits = "9".repeat(50);
        let too_large = ["18446744073709551615s 1000ms", "999999999999y", &format!("{digits}s")];
        for text in too_large.into_iter().chain(["0.5ns", &format!("0.{digits}s")]) {
            assert_eq!(parse(text), Err(OUT_OF_RANGE), "{text}");
        }
    }
}
