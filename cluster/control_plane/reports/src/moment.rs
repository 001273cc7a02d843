//! The time that a rewind goes back to: a date and time, a time of day, or a duration ago.

use std::{str::FromStr, time::Duration};

use replicator_types::{durations, time::Timestamp};

/// A time in the past, as the operator has given it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Moment {
    /// A date and a time.
    At(Timestamp),
    /// The time of day, on any day.
    Daily(Timestamp),
    /// So long before now.
    Ago(Duration),
}

impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ago = durations::parse_key(text.strip_suffix(" ago").unwrap_or(text)).map(Self::Ago);
        ago.or_else(|| time_of_day(text).map(Self::Daily)).or_else(|| timestamp(text).map(Self::At)).ok_or(
            "expected a time such as 2027-01-05T14:05:00Z, a time of day such as 14:05 (UTC) or 14:05:30+01:00, or a duration \
             ago such as 90m",
        )
    }
}

impl Moment {
    /// The time that is meant.
    ///
    /// # Errors
    ///
    /// Why it cannot be meant, as the rest of a sentence that begins with the name of the option or field.
    pub fn resolve(self, now: Timestamp) -> Result<Timestamp, String> {
        match self {
            Self::At(time) if now < time => Err(format!("{} is in the future", time.to_rfc3339())),
            Self::At(time) => Ok(time),
            Self::Ago(duration) => Ok(now - duration),
            Self::Daily(time) => {
                let ago = Duration::from_nanos(now.0.saturating_sub(time.0).rem_euclid(DAY_NANOS).unsigned_abs());
                if MAX_AGE_OF_TIME_OF_DAY < ago {
                    let now = crate::time::format_timestamp(now);
                    return Err(format!(
                        "is not within the last 12 hours. A time of day is in UTC, and it is now {now}. Add your offset, as \
                         in 14:05+01:00, or give the date too"
                    ));
                }
                Ok(now - ago)
            }
        }
    }
}

fn time_of_day(text: &str) -> Option<Timestamp> {
    let (clock, offset) = text.split_at(text.find(['Z', 'z', '+', '-']).unwrap_or(text.len()));
    let (hours, rest) = clock.split_once(':')?;
    let seconds = if rest.contains(':') { "" } else { ":00" };
    timestamp(&format!("2000-01-02T{hours:0>2}:{rest}{seconds}{offset}")).filter(|_| !hours.is_empty())
}

fn timestamp(text: &str) -> Option<Timestamp> {
    text.parse::<prost_types::Timestamp>().ok().map(Timestamp::from)
}

const DAY_NANOS: i64 = 86_400_000_000_000;

/// East of Greenwich, a local time that is taken for UTC is still to come. It must not be taken for yesterday's.
const MAX_AGE_OF_TIME_OF_DAY: Duration = Duration::from_secs(12 * 3_600);

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str) -> Result<String, String> {
        let now = timestamp("2027-01-05T01:30:00Z").unwrap();
        text.parse::<Moment>()?.resolve(now).map(Timestamp::to_rfc3339)
    }

    #[test]
    fn the_three_forms() {
        for (text, expected) in [
            ("2027-01-04T14:05:00.250+01:00", "2027-01-04T13:05:00.250Z"),
            ("1:05", "2027-01-05T01:05:00Z"),
            ("23:59:30", "2027-01-04T23:59:30Z"),
            ("02:05+01:00", "2027-01-05T01:05:00Z"),
            ("17:05-08:00", "2027-01-05T01:05:00Z"),
            ("90m", "2027-01-05T00:00:00Z"),
            ("1d ago", "2027-01-04T01:30:00Z"),
        ] {
            assert_eq!(resolve(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_refused() {
        for text in ["", "1405", "25:00", "14:65", ":05", "14:05 pm", "-5m", "yesterday", "1é:05", "14:05+"] {
            assert!(resolve(text).unwrap_err().starts_with("expected a time"), "{text}");
        }
        assert!(resolve("02:05").unwrap_err().starts_with("is not within the last 12 hours"));
        assert_eq!(resolve("2027-01-06T00:00:00Z").unwrap_err(), "2027-01-06T00:00:00Z is in the future");
    }
}
