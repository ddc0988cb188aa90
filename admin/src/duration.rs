//! Durations such as `30s`, `1.5h` or `1day 2h`, for the HTTP API, the command line and the
//! configuration.

use std::time::Duration;

use jiff::fmt::friendly::{SpanParser, SpanPrinter};

/// A day in seconds. A month has 30.44 days, and a year has 365.25.
const DAY: u32 = 86_400;
/// jiff accepts this many digits after the decimal point.
const MAX_DECIMALS: usize = 9;

/// Writes a duration such as `1h 30m`, which [`parse_duration`] reads back exactly.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&duration)
}

/// Returns the sum of one or more numbers with units, or `None` if the text is invalid.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }

    // jiff gets one term at a time, because it allows neither any order nor several fractions.
    let mut total = Duration::ZERO;
    let mut rest = text.trim_end();
    loop {
        let (number, from_unit) = rest.split_at(rest.find(char::is_alphabetic)?);
        rest = from_unit.trim_start_matches(char::is_alphabetic);
        let unit = from_unit.strip_suffix(rest)?;
        total = total.checked_add(parse_term(number, unit)?)?;

        if rest.is_empty() {
            return Some(total);
        }
    }
}

fn parse_term(number: &str, unit: &str) -> Option<Duration> {
    let mut number = number.replace(char::is_whitespace, "");
    // jiff would read `1,500s` as one and a half seconds.
    if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return None;
    }

    // jiff limits the number of digits, even of those that change nothing.
    let leading_zeros = number.bytes().take_while(|byte| *byte == b'0').count();
    number.drain(..leading_zeros.saturating_sub(1));
    if let Some(point) = number.rfind('.') {
        number.truncate(point + 1 + MAX_DECIMALS);
    }

    // To jiff, the length of these units depends on the calendar.
    let (unit, factor) = match unit {
        "d" | "day" | "days" => ("s", DAY),
        "w" | "wk" | "wks" | "week" | "weeks" => ("s", 7 * DAY),
        "M" | "month" | "months" => ("s", 3_044 * (DAY / 100)),
        "y" | "yr" | "yrs" | "year" | "years" => ("s", 36_525 * (DAY / 100)),
        _ => (unit, 1),
    };
    SpanParser::new().parse_unsigned_duration(number + unit).ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Configuration files contain these, so none may go.
    #[test]
    fn every_unit_has_its_length_under_each_of_its_names() {
        for (names, length) in [
            ("ns nsec nanos", Duration::from_nanos(1)),
            ("us µs usec", Duration::from_micros(1)),
            ("ms msec millis", Duration::from_millis(1)),
            ("s sec secs second seconds", SECOND),
            ("m min mins minute minutes", 60 * SECOND),
            ("h hr hrs hour hours", 3_600 * SECOND),
            ("d day days", 86_400 * SECOND),
            ("w wk wks week weeks", 604_800 * SECOND),
            ("M month months", 2_630_016 * SECOND),
            ("y yr yrs year years", 31_557_600 * SECOND),
        ] {
            for name in names.split(' ') {
                assert_eq!(parse_duration(&format!("500{name}")), Some(500 * length), "{name}");

                let has_fractions = length > Duration::from_nanos(1);
                let fraction = parse_duration(&format!("1.25 {name}"));
                assert_eq!(fraction, has_fractions.then_some(length * 5 / 4), "{name}");
            }
        }
    }

    #[test]
    fn terms_add_up_in_any_order_and_with_any_spacing() {
        for (text, millis) in [
            ("0", 0),
            ("1h30min", 5_400_000),
            ("30min 1h", 5_400_000),
            ("1s 1s", 2_000),
            ("1.5m 1.5s", 91_500),
            (" 1 000 . 5 s\u{a0}", 1_000_500),
            ("1.500000000000s", 1_500),
            ("0000000000000000000000007s", 7_000),
            ("1day 2h", 93_600_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text:?}");
        }
    }

    #[test]
    fn other_texts_are_rejected() {
        let malformed = "|5|s|1s 5|.5s|1.s|1.2.3s|1,500s|-1s|+1s|1s ago|1:30:00|1S|1mo|PT1S|1é";
        let too_large = ["18446744073709551615s 1000ms", "999999999999y", "99999999999999999999s"];

        for text in malformed.split('|').chain(too_large) {
            assert_eq!(parse_duration(text), None, "{text:?}");
        }
    }

    /// A command can be newer than its agent, so it must keep to these units.
    #[test]
    fn a_written_duration_is_read_back() {
        for (duration, text) in [
            (Duration::ZERO, "0s"),
            (Duration::from_millis(200), "200ms"),
            (Duration::new(90_061, 1_001_001), "25h 1m 1s 1ms 1µs 1ns"),
            (Duration::MAX, "5124095576030431h 15s 999ms 999µs 999ns"),
        ] {
            assert_eq!(format_duration(duration), text);
            assert_eq!(parse_duration(text), Some(duration));
        }
    }
}
