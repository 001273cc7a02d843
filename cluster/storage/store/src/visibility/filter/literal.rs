//! Parses the literals of a query into attribute values.

use replicator_types::{
    durations::{self, Units},
    search::{Type, datetime, value::sortable_double},
};

use super::{
    Value,
    attribute::{Attribute, Kind},
    lexer::{Shortened, TokenKind},
};

/// The value of a literal for an attribute.
pub(super) fn value(attribute: &Attribute, literal: &TokenKind) -> Result<Value, String> {
    let name = attribute.name();
    match (attribute.kind(), literal) {
        (Kind::Plain(kind), literal) => plain(name, kind, literal),
        (Kind::Duration, TokenKind::Number(text)) => {
            integer(text).map(Value::Number).ok_or_else(|| mismatch(name, "a duration or nanoseconds", literal))
        }
        (Kind::Duration, TokenKind::Text(text)) => duration(text)
            .map(Value::Number)
            .ok_or_else(|| mismatch(name, "a duration, as \"1h30m\" or \"01:30:00\"", literal)),
        (Kind::Status, TokenKind::Text(text)) => status(text)
            .map(Value::Number)
            .ok_or_else(|| format!("invalid expression: invalid ExecutionStatus value '{}'", Shortened(text))),
        (Kind::Status, TokenKind::Number(text)) => integer(text)
            .filter(|number| (0..=8).contains(number))
            .map(Value::Number)
            .ok_or_else(|| format!("invalid expression: invalid ExecutionStatus value {}", Shortened(text))),
        (Kind::Duration, _) => Err(mismatch(name, "a duration", literal)),
        (Kind::Status, _) => Err(mismatch(name, "the name of a status in quotes, as \"Running\"", literal)),
    }
}

/// The same for an attribute whose literals follow directly from its type.
fn plain(name: &str, kind: Type, literal: &TokenKind) -> Result<Value, String> {
    let (value, expected) = match (kind, literal) {
        (Type::Keyword | Type::KeywordList | Type::Text, TokenKind::Text(text)) => {
            return Ok(Value::Text(text.clone()));
        }
        (Type::Keyword | Type::KeywordList | Type::Text, _) => (None, "text in quotes"),
        (Type::Int, TokenKind::Number(text)) => (integer(text), "an integer"),
        (Type::Int, _) => (None, "an integer"),
        (Type::Double, TokenKind::Number(text)) => (text.parse().ok().map(sortable_double), "a number"),
        (Type::Double, _) => (None, "a number"),
        (Type::Bool, TokenKind::Word(word)) => (Some(word.eq_ignore_ascii_case("TRUE").into()), "true or false"),
        (Type::Bool, _) => (None, "true or false"),
        (Type::Datetime, TokenKind::Number(text)) => {
            (integer(text), "a time in RFC 3339 or nanoseconds since the epoch")
        }
        (Type::Datetime, TokenKind::Text(text)) => {
            (datetime::parse(text), "a time in RFC 3339, as \"2006-01-02T15:04:05Z\"")
        }
        (Type::Datetime, _) => (None, "a time"),
    };
    value.map(Value::Number).ok_or_else(|| mismatch(name, expected, literal))
}

fn mismatch(name: &str, expected: &str, literal: &TokenKind) -> String {
    format!("invalid expression: invalid value for search attribute {name}: it takes {expected}, not {literal}")
}

/// Parse an integer, also in a form such as `1.0` or `1e3`, provided that a double represents it exactly.
fn integer(text: &str) -> Option<i64> {
    let is_whole = |number: &f64| number.fract() == 0.0 && number.abs() < 2_f64.powi(53);
    text.parse().ok().or_else(|| text.parse().ok().filter(is_whole).map(|number| number as i64))
}

/// Status names and their numbers.
const STATUSES: [(&str, i64); 8] = [
    ("Running", 1),
    ("Completed", 2),
    ("Failed", 3),
    ("Canceled", 4),
    ("Terminated", 5),
    ("ContinuedAsNew", 6),
    ("TimedOut", 7),
    ("Paused", 8),
];

fn status(text: &str) -> Option<i64> {
    STATUSES.iter().find(|(name, _)| *name == text).map(|(_, number)| *number)
}

fn digits(text: &str, count: usize) -> Option<i64> {
    (text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

/// Nanoseconds of a duration in Go's notation with the further unit `d`, or as `hh:mm:ss`.
pub(super) fn duration(text: &str) -> Option<i64> {
    if text.contains(':') {
        let mut parts = text.split(':').map(|part| digits(part, part.len().clamp(1, 9)));
        let (hours, minutes, seconds) = (parts.next()??, parts.next()??, parts.next()??);
        if parts.next().is_some() || minutes > 59 || seconds > 59 {
            return None;
        }
        return (hours * 3600 + minutes * 60 + seconds).checked_mul(1_000_000_000);
    }
    durations::parse_nanoseconds(text, Units::WithDays)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers() {
        let read = ["1", "1.0", "-2e3", "1.5", "1e300"].map(integer);
        assert_eq!(read, [Some(1), Some(1), Some(-2000), None, None]);
    }

    #[test]
    fn durations() {
        const SECOND: i64 = 1_000_000_000;
        for (text, nanos) in [
            ("1h30m", Some(5400 * SECOND)),
            ("1.5h", Some(5400 * SECOND)),
            ("-1.5s", Some(-3 * SECOND / 2)),
            ("10ns", Some(10)),
            ("1d12h", Some(129_600 * SECOND)),
            ("2us3µs", Some(5000)),
            (".5ms", Some(500_000)),
            ("01:30:00", Some(5400 * SECOND)),
            ("100:00:01", Some(360_001 * SECOND)),
            ("0", Some(0)),
            ("01:60:00", None),
            ("1:2", None),
            ("5", None),
            ("h", None),
            (".s", None),
            ("-", None),
            ("", None),
            ("9999999999h", None),
        ] {
            assert_eq!(duration(text), nanos, "{text}");
        }
    }
}
