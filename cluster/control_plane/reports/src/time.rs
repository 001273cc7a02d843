//! Parsing and formatting of durations and timestamps.

use std::time::Duration;

use replicator_types::time::Timestamp;

pub use replicator_types::durations::parse_flag as parse;

/// Format a duration in the syntax that options accept.
pub fn format_option(time: Duration) -> String {
    let milliseconds = time.as_millis();
    let units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
    let (unit, length) =
        units.into_iter().find(|(_, length)| milliseconds.is_multiple_of(*length)).unwrap_or(("ms", 1));
    format!("{}{unit}", milliseconds / length)
}

/// Parse a timestamp in RFC 3339.
///
/// # Errors
///
/// What was expected.
pub fn parse_timestamp(text: &str) -> Result<Timestamp, &'static str> {
    let parsed = text.parse::<prost_types::Timestamp>();
    parsed.map(Timestamp::from).map_err(|_| "expected a time such as 2027-01-05T03:00:00Z")
}

/// Format a timestamp as RFC 3339, truncated to seconds.
pub fn format_timestamp(at: Timestamp) -> String {
    prost_types::Timestamp { nanos: 0, ..at.into() }.to_string()
}

/// Format a duration for a message or a table.
pub fn format_duration(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else if time < Duration::from_secs(120) {
        format!("{:.1} s", time.as_secs_f64())
    } else if time < Duration::from_secs(3 * 3_600) {
        format!("{} min", time.as_secs() / 60)
    } else if time < Duration::from_secs(3 * 86_400) {
        format!("{} h", time.as_secs() / 3_600)
    } else {
        format!("{} days", time.as_secs() / 86_400)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_they_are_read() {
        for text in ["250ms", "1500ms", "10s", "90m", "72h"] {
            assert_eq!(parse(text).map(format_option).as_deref(), Ok(text));
        }
    }

    #[test]
    fn times_are_written() {
        for (millis, expected) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_000, "1.0 s"),
            (119_000, "119.0 s"),
            (600_000, "10 min"),
            (36_000_000, "10 h"),
            (864_000_000, "10 days"),
        ] {
            assert_eq!(format_duration(Duration::from_millis(millis)), expected);
        }
    }
}
