//! The one parser of durations: `10s`, `1h30m`, `1.5s`, `7d`.
//!
//! The notation is Go's, which Temporal's users know: numbers with units, which add up. Most places also accept days.

use core::time::Duration;

/// The units that a duration may have.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Units {
    /// From nanoseconds to hours. For the values of Temporal's API in which Temporal refuses days.
    Go,
    /// Also `d`, which is 24 hours.
    WithDays,
}

/// Parses the value of a key in a file. No key has a use for a negative duration.
///
/// A number needs its unit. Otherwise `retention: 30` would mean 30 seconds to the server, and 30 days to its author.
#[must_use]
pub fn parse_key(text: &str) -> Option<Duration> {
    if text.starts_with('-') { None } else { parse_or_zero(text, Units::WithDays) }
}

/// Parses the value of a flag: what [`parse_key`] accepts, or a number of seconds.
///
/// # Errors
///
/// A message that says what is expected.
pub fn parse_flag(text: &str) -> Result<Duration, &'static str> {
    let is_bare_number = text.bytes().all(is_in_number);
    let parsed = if is_bare_number { amount(text, SECOND).and_then(to_duration) } else { parse_key(text) };
    parsed.ok_or("expected a duration such as 250ms, 1.5s, 1h30m or 7d; a bare number means seconds")
}

/// Parses a value of the API in which a negative duration counts as zero.
#[must_use]
pub fn parse_or_zero(text: &str, units: Units) -> Option<Duration> {
    to_duration(parse_nanoseconds(text, units)?.max(0))
}

/// Parses a duration that may have a sign. As in Go, it must fit into 63 bits of nanoseconds, which are 292 years.
#[must_use]
pub fn parse_nanoseconds(text: &str, units: Units) -> Option<i64> {
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total: i64 = 0;
    loop {
        let (number, after_number) = rest.split_at(rest.bytes().position(|byte| !is_in_number(byte))?);
        let unit_length = after_number.bytes().position(is_in_number).unwrap_or(after_number.len());
        let (unit, after_unit) = after_number.split_at(unit_length);
        total = total.checked_add(amount(number, nanoseconds_of(unit, units)?)?)?;
        if after_unit.is_empty() {
            return Some(sign * total);
        }
        rest = after_unit;
    }
}

/// The nanoseconds in a number of units, such as `1.5`, `.5` or `1.`.
fn amount(number: &str, unit: i64) -> Option<i64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return None;
    }
    let whole: i64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut numerator: i128 = 0;
    let mut denominator: i128 = 1;
    for digit in fraction.bytes().take(MAX_FRACTION_DIGITS) {
        numerator = numerator * 10 + i128::from(digit - b'0');
        denominator *= 10;
    }
    let fraction = i64::try_from(numerator * i128::from(unit) / denominator).ok()?;
    whole.checked_mul(unit)?.checked_add(fraction)
}

fn nanoseconds_of(unit: &str, units: Units) -> Option<i64> {
    Some(match unit {
        "ns" => 1,
        // The micro sign, and the Greek letter.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => SECOND,
        "m" => 60 * SECOND,
        "h" => 3_600 * SECOND,
        "d" if units == Units::WithDays => 86_400 * SECOND,
        _ => return None,
    })
}

fn is_in_number(byte: u8) -> bool {
    byte.is_ascii_digit() || byte == b'.'
}

fn to_duration(nanoseconds: i64) -> Option<Duration> {
    u64::try_from(nanoseconds).ok().map(Duration::from_nanos)
}

const SECOND: i64 = 1_000_000_000;

/// Further digits amount to less than a nanosecond, even of a day.
const MAX_FRACTION_DIGITS: usize = 19;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_keys_accept_the_same_durations() {
        for (text, milliseconds) in [
            ("0", 0),
            ("0s", 0),
            ("+10s", 10_000),
            ("500ms", 500),
            ("1h30m", 5_400_000),
            ("1.5s", 1_500),
            ("7d", 604_800_000),
            ("1.5d12h", 172_800_000),
            (".5s", 500),
            ("1.s", 1_000),
            ("1m1m", 120_000),
            ("1000us", 1),
            ("1000\u{b5}s", 1),
            ("1000\u{3bc}s", 1),
            ("0.33333333333333333333333333333s", 333),
            ("2562047h", 9_223_369_200_000),
        ] {
            assert_eq!(parse_key(text).map(|it| it.as_millis()), Some(milliseconds), "{text}");
            assert_eq!(parse_flag(text).map(|it| it.as_millis()), Ok(milliseconds), "{text}");
        }
    }

    #[test]
    fn flags_and_keys_refuse_the_same_texts() {
        let too_long = ["2562048h", "99999999999999999999999s", "18446744073709551615h"];
        let malformed = ["", "+", ".", "s", ".s", "-10s", "-1", "10 s", "10x", "1h30", "1.2.3s", "10S", "1e3s", "soon"];
        for text in too_long.into_iter().chain(malformed) {
            assert_eq!(parse_key(text), None, "{text}");
            assert!(parse_flag(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_flag_may_omit_its_unit() {
        assert_eq!(parse_flag("10"), Ok(Duration::from_secs(10)));
        assert_eq!(parse_flag("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_key("10"), None);
    }

    #[test]
    fn values_of_the_api_may_be_negative() {
        assert_eq!(parse_nanoseconds("-1m30s", Units::Go), Some(-90 * SECOND));
        assert_eq!(parse_or_zero("-1m30s", Units::Go), Some(Duration::ZERO));
        assert_eq!(parse_nanoseconds("1d", Units::Go), None);
    }
}
