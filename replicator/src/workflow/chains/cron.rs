//! Cron schedules as given in `StartWorkflowExecutionRequest.cron_schedule`: `30 9 * * MON-FRI`, `@hourly` or
//! `@every 90s`, in UTC or in the time zone named by a prefix (`CRON_TZ=Europe/Berlin 30 9 * * *`).

use core::{ops::RangeInclusive, time::Duration};

use jiff::{
    civil::{Date, DateTime},
    tz::TimeZone,
};

use crate::{durations, durations::Units, time::Timestamp};

/// A schedule.
#[derive(Clone, Debug)]
pub struct Cron {
    zone: TimeZone,
    rule: Rule,
}

#[derive(Clone, Debug)]
enum Rule {
    /// A fixed interval in seconds, at least one.
    Every(u64),
    /// At the start of every matching minute.
    Calendar { minutes: Field, hours: Field, days: Field, months: Field, weekdays: Field },
}

/// The values of a field.
#[derive(Clone, Copy, Debug, Default)]
struct Field {
    /// One bit per value.
    values: u64,
    /// Whether the field is a wildcard. Day of month and day of week must both match if either is a wildcard; otherwise
    /// one is enough.
    is_wildcard: bool,
}

impl Cron {
    /// Parse a schedule.
    ///
    /// # Errors
    ///
    /// The message that Temporal's server returns for the invalid schedule.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let cron = Self::parse_rule_and_zone(text).ok_or("invalid CronSchedule.")?;
        match cron.next(Timestamp::ZERO) {
            Some(_) => Ok(cron),
            None => Err("invalid CronSchedule, no time can be found to satisfy the schedule"),
        }
    }

    fn parse_rule_and_zone(text: &str) -> Option<Self> {
        let named = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="));
        let (zone, text) = match named {
            Some(named) => {
                let (name, text) = named.split_once(' ')?;
                (if name.is_empty() { TimeZone::UTC } else { TimeZone::get(name).ok()? }, text.trim())
            }
            None => (TimeZone::UTC, text),
        };
        let rule = match text {
            "@yearly" | "@annually" => parse_calendar("0 0 1 1 *"),
            "@monthly" => parse_calendar("0 0 1 * *"),
            "@weekly" => parse_calendar("0 0 * * 0"),
            "@daily" | "@midnight" => parse_calendar("0 0 * * *"),
            "@hourly" => parse_calendar("0 * * * *"),
            _ => match text.strip_prefix("@every ") {
                Some(span) => Some(Rule::Every(durations::parse_or_zero(span, Units::Go)?.as_secs().max(1))),
                None => parse_calendar(text),
            },
        };
        Some(Self { zone, rule: rule? })
    }

    /// The delay until the first scheduled time after `now`, in whole seconds. `last` is when the previous run was due;
    /// `@every` intervals are counted from it.
    #[must_use]
    pub fn backoff(&self, last: Timestamp, now: Timestamp) -> Option<Duration> {
        let next = match self.rule {
            Rule::Every(step) => {
                let first = self.next(last)?;
                let missed = if first > now { 0 } else { now.since(first).as_secs() / step + 1 };
                first + Duration::from_secs(step.saturating_mul(missed))
            }
            Rule::Calendar { .. } => self.next(last.max(now))?,
        };
        let wait = next.since(now);
        Some(Duration::from_secs(wait.as_secs() + u64::from(wait.subsec_nanos() > 0)))
    }

    /// The first scheduled time after `after`, or `None` if there is none within five years.
    fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let whole = after.0.div_euclid(SECOND);
        let second = match &self.rule {
            Rule::Every(step) => whole.checked_add_unsigned(*step)?,
            // Without this check, the search would visit every minute of those years and block the shard.
            Rule::Calendar { minutes, .. } if minutes.values == 0 => return None,
            Rule::Calendar { minutes, hours, days, months, weekdays } => {
                let mut second = whole + 1;
                let last_year = self.local(second)?.year() + MAX_SEARCH_YEARS;
                loop {
                    let time = self.local(second)?;
                    let is_day = match (days.has(time.day()), weekdays.has(time.weekday().to_sunday_zero_offset())) {
                        (day, weekday) if days.is_wildcard || weekdays.is_wildcard => day && weekday,
                        (day, weekday) => day || weekday,
                    };
                    let into_hour = i64::from(time.minute()) * 60 + i64::from(time.second());
                    let next = if time.year() > last_year {
                        return None;
                    } else if !months.has(time.month()) {
                        self.midnight_after(time.date().last_of_month())?
                    } else if !is_day {
                        self.midnight_after(time.date())?
                    } else if !hours.has(time.hour()) {
                        second + 3600 - into_hour
                    } else if !minutes.has(time.minute()) || time.second() > 0 {
                        second + 60 - i64::from(time.second())
                    } else {
                        break second;
                    };
                    // When clocks are set back, the next day may appear to start earlier.
                    second = next.max(second + 1);
                }
            }
        };
        second.checked_mul(SECOND).map(Timestamp)
    }

    fn local(&self, second: i64) -> Option<DateTime> {
        Some(self.zone.to_datetime(jiff::Timestamp::from_second(second).ok()?))
    }

    fn midnight_after(&self, date: Date) -> Option<i64> {
        let midnight = date.tomorrow().ok()?.at(0, 0, 0, 0);
        Some(self.zone.to_timestamp(midnight).ok()?.as_second())
    }
}

impl Field {
    fn has(self, value: i8) -> bool {
        self.values & 1 << value != 0
    }
}

fn parse_calendar(text: &str) -> Option<Rule> {
    let mut fields = text.split_whitespace();
    let mut next = |values, names| parse_field(fields.next()?, values, names);
    let rule = Rule::Calendar {
        minutes: next(0..=59, &[])?,
        hours: next(0..=23, &[])?,
        days: next(1..=31, &[])?,
        months: next(1..=12, &MONTHS)?,
        weekdays: next(0..=6, &WEEKDAYS)?,
    };
    fields.next().is_none().then_some(rule)
}

/// Parse a list of ranges. `names` are aliases for the values, starting at the lowest.
fn parse_field(text: &str, values: RangeInclusive<u32>, names: &[&str]) -> Option<Field> {
    let mut field = Field::default();
    for range in text.split(',').filter(|range| !range.is_empty()) {
        let (span, step) = range.split_once('/').map_or((range, None), |(span, step)| (span, Some(step)));
        let step = step.map_or(Some(1), number).filter(|step| *step > 0)?;
        let value = |text: &str| {
            let named = names.iter().zip(values.clone()).find(|(name, _)| name.eq_ignore_ascii_case(text));
            named.map(|(_, value)| value).or_else(|| number(text))
        };
        let (first, last) = match span.split_once('-') {
            Some((first, last)) => (value(first)?, value(last)?),
            None if matches!(span, "*" | "?") => {
                field.is_wildcard |= step == 1;
                (*values.start(), *values.end())
            }
            // With a step, a single value starts an open-ended range.
            None => (value(span)?, if range == span { value(span)? } else { *values.end() }),
        };
        if first > last || !values.contains(&first) || !values.contains(&last) {
            return None;
        }
        (first..=last).step_by(step as usize).for_each(|value| field.values |= 1 << value);
    }
    Some(field)
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok()
}

/// One second, in nanoseconds.
const SECOND: i64 = 1_000_000_000;
/// How many years ahead to search for a scheduled time.
const MAX_SEARCH_YEARS: i16 = 5;
const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        string::{String, ToString},
        vec::Vec,
    };

    #[test]
    fn the_next_times() {
        check("* * * * *", "2026-12-20T15:54:24.5", "2026-12-20T15:55:00 2026-12-20T15:56:00");
        check("0 9 * * MON-FRI", "2026-12-18T09:00:00", "2026-12-21T09:00:00 2026-12-22T09:00:00");
        check("1/15 * * * *", "2026-12-20T15:54:24", "2026-12-20T16:01:00 2026-12-20T16:16:00");
        check("*/20,5 0 1 jan ?", "2026-12-20T15:54:24", "2027-01-01T00:00:00 2027-01-01T00:05:00");
        check("0 0 29 2 *", "2026-01-01T00:00:00", "2028-02-29T00:00:00");
        check("@weekly", "2026-12-20T15:54:24", "2026-12-27T00:00:00");
        check("@every 1h30m10.5s", "2026-12-20T15:54:24.5", "2026-12-20T17:24:34 2026-12-20T18:54:44");
    }

    #[test]
    fn either_day_field_matches_unless_one_is_a_wildcard() {
        check("0 0 13 * 5", "2026-11-10T00:00:00", "2026-11-13T00:00:00 2026-11-20T00:00:00");
        check("0 0 13 * *", "2026-11-10T00:00:00", "2026-11-13T00:00:00 2026-12-13T00:00:00");
        check("0 0 */2 * 5", "2026-11-10T00:00:00", "2026-11-11T00:00:00 2026-11-13T00:00:00");
    }

    #[test]
    fn daylight_saving_time_changes() {
        // In this zone, 02:30 does not exist on 8 March, and 01:30 occurs twice on 1 November.
        check("CRON_TZ=America/New_York 30 2 * * *", "2026-03-07T12:00:00", "2026-03-09T06:30:00");
        check(
            "TZ=America/New_York 30 1 * * *",
            "2026-11-01T00:00:00",
            "2026-11-01T05:30:00 2026-11-01T06:30:00 2026-11-02T06:30:00",
        );
        check("CRON_TZ=Asia/Kathmandu @daily", "2026-12-20T00:00:00", "2026-12-20T18:15:00");
        // In this zone, clocks jumped from midnight to 01:00.
        check("CRON_TZ=America/Sao_Paulo 0 1 4 11 *", "2018-11-01T00:00:00", "2018-11-04T03:00:00");
    }

    #[test]
    fn invalid_schedules_are_refused() {
        for text in [
            "",
            " ",
            "abc",
            "* * * *",
            "* * * * * *",
            "60 * * * *",
            "0 24 * * *",
            "0 0 0 * *",
            "0 0 1 13 *",
            "0 0 1 1 7",
            "5-1 * * * *",
            "*/0 * * * *",
            "*/5/2 * * * *",
            "1-5-7 * * * *",
            "-1 * * * *",
            "* * * JANUARY *",
            "@nonsense",
            "@reboot",
            "@every",
            "@every x",
            "@every 5",
            "@every .s",
            "@every 1.2.3s",
            "@every 99999999999h",
            "CRON_TZ=UTC",
            "CRON_TZ=No/Where 0 9 * * *",
            "CRON_TZ=UTC ",
        ] {
            assert_eq!(Cron::parse(text).err(), Some("invalid CronSchedule."), "{text}");
        }
        for text in ["* * 31 2 *", ", * * * *"] {
            let never = "invalid CronSchedule, no time can be found to satisfy the schedule";
            assert_eq!(Cron::parse(text).err(), Some(never), "{text}");
        }
    }

    #[test]
    fn delays_are_whole_seconds_and_missed_times_are_skipped() {
        let wait = |text: &str, last, now| {
            Cron::parse(text)
                .unwrap()
                .backoff(Timestamp::from_millis(last), Timestamp::from_millis(now))
                .unwrap()
                .as_secs()
        };
        assert_eq!(wait("@every 3s", 7_855, 7_884), 3);
        assert_eq!(wait("@every 3s", 7_906, 9_909), 1);
        assert_eq!(wait("@every 3s", 1_000, 1_000_000_500), 3);
        assert_eq!(wait("@every 500ms", 1_000, 1_000), 1);
        assert_eq!(wait("* * * * *", 0, 59_001), 1);
        // The run started before its scheduled time.
        assert_eq!(wait("* * * * *", 60_000, 10_000), 110);
    }

    /// Checks the first scheduled times after `after`, all in UTC.
    #[track_caller]
    fn check(text: &str, after: &str, expected: &str) {
        let cron = Cron::parse(text).expect(text);
        let utc = |text: &str| {
            let time = text.parse::<DateTime>().expect("a time");
            Timestamp(TimeZone::UTC.to_timestamp(time).expect("a time").as_nanosecond() as i64)
        };
        let mut time = utc(after);
        let times = expected.split(' ').map(|_| {
            time = cron.next(time).expect("there is a next time");
            TimeZone::UTC.to_datetime(jiff::Timestamp::from_nanosecond(time.0.into()).expect("a time")).to_string()
        });
        let times: Vec<String> = times.collect();
        assert_eq!(times.join(" "), expected, "{text}");
    }
}
