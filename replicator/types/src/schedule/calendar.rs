//! Parses the calendar formats of schedules into the canonical form in which they are stored.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use proto::temporal::api::schedule::v1::{CalendarSpec, Range, StructuredCalendarSpec};

/// A field of a calendar.
#[derive(Clone, Copy, Debug)]
struct Field {
    name: &'static str,
    min: i32,
    max: i32,
    /// Names of the values, starting at the minimum.
    words: &'static [&'static str],
}

const MONTHS: &[&str] = &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: &[&str] = &["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

const SECOND: Field = Field { name: "Second", min: 0, max: 59, words: &[] };
const MINUTE: Field = Field { name: "Minute", min: 0, max: 59, words: &[] };
const HOUR: Field = Field { name: "Hour", min: 0, max: 23, words: &[] };
const DAY: Field = Field { name: "DayOfMonth", min: 1, max: 31, words: &[] };
const MONTH: Field = Field { name: "Month", min: 1, max: 12, words: MONTHS };
const YEAR: Field = Field { name: "Year", min: 2000, max: 2100, words: &[] };
const WEEKDAY: Field = Field { name: "DayOfWeek", min: 0, max: 6, words: WEEKDAYS };

/// The last year in which a schedule acts.
pub const LAST_YEAR: i16 = 2100;

/// Converts a calendar with text fields to canonical form. Omitted time-of-day fields default to 0, and other omitted
/// fields to every value.
///
/// # Errors
///
/// A description of why the calendar is invalid.
pub fn structured(calendar: &CalendarSpec) -> Result<StructuredCalendarSpec, String> {
    check_comment(&calendar.comment)?;
    let or = |text: &'static str| move |given: &'_ str| if given.is_empty() { text.to_string() } else { given.into() };
    let (zero, all) = (or("0"), or("*"));
    Ok(StructuredCalendarSpec {
        second: read(SECOND, &zero(&calendar.second))?,
        minute: read(MINUTE, &zero(&calendar.minute))?,
        hour: read(HOUR, &zero(&calendar.hour))?,
        day_of_month: read(DAY, &all(&calendar.day_of_month))?,
        month: read(MONTH, &all(&calendar.month))?,
        year: if matches!(calendar.year.as_str(), "" | "*") { Vec::new() } else { read(YEAR, &calendar.year)? },
        day_of_week: read(WEEKDAY, &all(&calendar.day_of_week))?,
        comment: calendar.comment.clone(),
    })
}

/// Converts a cron string of five to seven fields to canonical form.
///
/// # Errors
///
/// A description of why the string is invalid.
pub fn from_cron(text: &str, comment: &str) -> Result<StructuredCalendarSpec, String> {
    let text = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        text => text,
    };
    let fields: Vec<&str> = text.split_whitespace().collect();
    let (second, minute, rest, year) = match fields[..] {
        [minute, hour, day, month, weekday] => ("0", minute, [hour, day, month, weekday], "*"),
        [minute, hour, day, month, weekday, year] => ("0", minute, [hour, day, month, weekday], year),
        [second, minute, hour, day, month, weekday, year] => (second, minute, [hour, day, month, weekday], year),
        _ => return Err("CronString does not have 5-7 fields".into()),
    };
    let [hour, day_of_month, month, day_of_week] = rest.map(ToString::to_string);
    structured(&CalendarSpec {
        second: second.into(),
        minute: minute.into(),
        hour,
        day_of_month,
        month,
        year: year.into(),
        day_of_week,
        comment: comment.into(),
    })
}

/// Validates a structured calendar, and fills in the ends and steps of its ranges.
///
/// # Errors
///
/// A description of why the calendar is invalid.
pub fn checked(mut calendar: StructuredCalendarSpec) -> Result<StructuredCalendarSpec, String> {
    check_comment(&calendar.comment)?;
    for (field, ranges) in fields(&mut calendar) {
        for range in ranges {
            let problem = |what: &str| Err(format!("invalid calendar spec: {} {what}", field.name));
            let bounds = format!("[{}-{}]", field.min, field.max);
            if !(field.min..=field.max).contains(&range.start) {
                return problem(&format!("Start is not in range {bounds}"));
            }
            if range.end != 0 && !(range.start..=field.max).contains(&range.end) {
                return problem(&format!("End is before Start or not in range {bounds}"));
            }
            if range.step < 0 {
                return problem("has invalid Step");
            }
        }
    }
    Ok(filled_in(calendar))
}

/// Fill in ends and steps of ranges that lack them.
#[must_use]
pub fn filled_in(mut calendar: StructuredCalendarSpec) -> StructuredCalendarSpec {
    for range in fields(&mut calendar).into_iter().flat_map(|(_, ranges)| ranges) {
        range.end = range.end.max(range.start);
        range.step = range.step.max(1);
    }
    calendar
}

fn fields(calendar: &mut StructuredCalendarSpec) -> [(Field, &mut Vec<Range>); 7] {
    [
        (SECOND, &mut calendar.second),
        (MINUTE, &mut calendar.minute),
        (HOUR, &mut calendar.hour),
        (DAY, &mut calendar.day_of_month),
        (MONTH, &mut calendar.month),
        (YEAR, &mut calendar.year),
        (WEEKDAY, &mut calendar.day_of_week),
    ]
}

fn check_comment(comment: &str) -> Result<(), String> {
    if comment.len() <= MAX_COMMENT_LENGTH { Ok(()) } else { Err("invalid calendar spec: comment is too long".into()) }
}

/// Parses a list of ranges.
fn read(field: Field, text: &str) -> Result<Vec<Range>, String> {
    let bounds = || format!("[{}-{}]", field.min, field.max);
    // Sunday may also be written as 7.
    let max = if field.name == WEEKDAY.name { 7 } else { field.max };
    let value = |text: &str| {
        let word = text.get(..3).map(str::to_ascii_lowercase);
        let named = field.words.iter().zip(field.min..).find(|(known, _)| word.as_deref() == Some(**known));
        let number = || text.parse().ok().filter(|number| (field.min..=max).contains(number));
        named.map(|(_, value)| value).or_else(number)
    };
    let mut ranges = Vec::new();
    for part in text.split(',') {
        let (span, step) = part.split_once('/').map_or((part, None), |(span, step)| (span, Some(step)));
        let step = match step.map(str::parse::<i32>) {
            None => 1,
            Some(Ok(step)) if step > 0 => step,
            Some(_) => return Err(format!("{} has invalid Step", field.name)),
        };
        let (first, last) = match span.split_once('-') {
            _ if span == "*" => (field.min, field.max),
            Some((first, last)) => {
                let first = value(first).ok_or_else(|| format!("{} is not in range {}", field.name, bounds()))?;
                let last = value(last).filter(|last| first <= *last);
                (first, last.ok_or_else(|| format!("{} End is before Start or not in range {}", field.name, bounds()))?)
            }
            None => {
                let first = value(span).ok_or_else(|| format!("{} is not in range {}", field.name, bounds()))?;
                // With a step, a single value is the start of an open-ended range.
                (first, if part == span { first } else { field.max })
            }
        };
        if max > field.max && last == max {
            // Day 7 is Sunday, unless the step skips it.
            if (last - first) % step == 0 {
                ranges.push(Range { start: 0, end: 0, step: 1 });
            }
            if first < last {
                ranges.push(Range { start: first, end: last - 1, step });
            }
        } else {
            ranges.push(Range { start: first, end: last, step });
        }
    }
    Ok(ranges)
}

/// In bytes.
const MAX_COMMENT_LENGTH: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_weekdays_has_sunday_only_if_its_step_reaches_day_7() {
        let days = |text: &str| -> Vec<i32> {
            let ranges = from_cron(&format!("0 0 * * {text}"), "").unwrap().day_of_week;
            ranges.iter().flat_map(|range| (range.start..=range.end).step_by(range.step as usize)).collect()
        };
        assert_eq!(days("7"), [0]);
        assert_eq!(days("5-7"), [0, 5, 6]);
        assert_eq!(days("1-7/2"), [0, 1, 3, 5]);
        assert_eq!(days("2-7/2"), [2, 4, 6]);
    }
}
