//! The expected results are those of Temporal's server for the same specs.

use std::{borrow::ToOwned, format, string::String, vec::Vec};

use proto::temporal::api::schedule::v1::CalendarSpec;

use super::*;

#[test]
fn cron_strings_become_calendars_and_intervals() {
    cron("0 9 * * *", "0-0/1 0-0/1 9-9/1 1-31/1 1-12/1 0-6/1 _");
    cron("0 9 * * 7", "0-0/1 0-0/1 9-9/1 1-31/1 1-12/1 0-0/1 _");
    cron("0 9 * * 5-7", "0-0/1 0-0/1 9-9/1 1-31/1 1-12/1 0-0/1,5-6/1 _");
    cron("0 9 * * SUN,sat", "0-0/1 0-0/1 9-9/1 1-31/1 1-12/1 0-0/1,6-6/1 _");
    cron("0 5/10 * * *", "0-0/1 0-0/1 5-23/10 1-31/1 1-12/1 0-6/1 _");
    cron("* * * * * *", "0-0/1 0-59/1 0-23/1 1-31/1 1-12/1 0-6/1 _");
    cron("* * * * * * *", "0-59/1 0-59/1 0-23/1 1-31/1 1-12/1 0-6/1 _");
    cron("0 0 * * * 2026", "0-0/1 0-0/1 0-0/1 1-31/1 1-12/1 0-6/1 2026-2026/1");
    cron("*/20 5,6 10 1 * * 2026-2030/2", "0-59/20 5-5/1,6-6/1 10-10/1 1-1/1 1-12/1 0-6/1 2026-2030/2");
    cron("@daily # hi ", "0-0/1 0-0/1 0-0/1 1-31/1 1-12/1 0-6/1 _ #hi");
    cron("@yearly", "0-0/1 0-0/1 0-0/1 1-1/1 1-1/1 0-6/1 _");
    cron("@every 1d", "every 86400 s from 0 s");
    cron("@every 1h30m/5m # c", "every 5400 s from 300 s");
    cron("TZ=America/New_York 0 9 * * *", "0-0/1 0-0/1 9-9/1 1-31/1 1-12/1 0-6/1 _ in America/New_York");
}

#[test]
fn cron_strings_that_make_no_sense() {
    refused("* * * *", "CronString does not have 5-7 fields");
    refused("@nonsense", "CronString does not have 5-7 fields");
    refused("# only", "CronString does not have 5-7 fields");
    refused("60 * * * *", "Minute is not in range [0-59]");
    refused("1,,2 * * * *", "Minute is not in range [0-59]");
    refused("0 9 ? * *", "DayOfMonth is not in range [1-31]");
    refused("20-5 * * * *", "Minute End is before Start or not in range [0-59]");
    refused("5-/2 * * * *", "Minute End is before Start or not in range [0-59]");
    refused("5-20/0 * * * *", "Minute has invalid Step");
    refused("@every", "CronString does not have interval after @every");
    refused("@every x", "time: invalid duration \"x\"");
    refused("@every 500ms", "interval is too small");
    refused("@every 5s/7s", "phase cannot be greater than Interval");
    refused("TZ=No/Where 0 9 * * *", "unknown time zone No/Where");
}

#[test]
fn zones_of_cron_strings_agree() {
    let of = |strings: &[&str], zone: &str| {
        let cron_string = strings.iter().map(|text| (*text).to_owned()).collect();
        canonical(&ScheduleSpec { cron_string, timezone_name: zone.into(), ..ScheduleSpec::default() })
    };
    let (here, there) = ("0 9 * * *", "TZ=America/New_York 0 9 * * *");
    assert!(of(&[here, there], "").is_err());
    assert!(of(&[there], "UTC").is_err());
    assert!(of(&[there, there], "America/New_York").is_ok());
    assert!(of(&[here], "America/New_York").is_ok());
}

#[test]
fn calendars_are_completed() {
    let calendar =
        CalendarSpec { minute: "*/5".into(), month: "feb-APR".into(), year: "*".into(), ..Default::default() };
    let spec = ScheduleSpec { calendar: [calendar].into(), ..ScheduleSpec::default() };
    assert_eq!(shown(&canonical(&spec).unwrap()), "0-0/1 0-59/5 0-0/1 1-31/1 2-4/1 0-6/1 _");
    let of = |start, end, step| {
        let hour = [Range { start, end, step }].into();
        let calendar = StructuredCalendarSpec { hour, ..StructuredCalendarSpec::default() };
        canonical(&ScheduleSpec { structured_calendar: [calendar].into(), ..ScheduleSpec::default() })
            .map(|spec| shown(&spec))
    };
    assert_eq!(of(5, 0, 0).as_deref(), Ok("_ _ 5-5/1 _ _ _ _"));
    let refused = |text: &str| Err(format!("invalid calendar spec: Hour {text}"));
    assert_eq!(of(25, 0, 0), refused("Start is not in range [0-23]"));
    assert_eq!(of(5, 3, 0), refused("End is before Start or not in range [0-23]"));
    assert_eq!(of(5, 9, -1), refused("has invalid Step"));
}

#[test]
fn times_of_calendars() {
    times("", "0 0 31 * *", "2026-01-01T00:00:00Z", "2026-01-31T00:00:00Z 2026-03-31T00:00:00Z");
    // Both the day of the month and the day of the week must match.
    times("", "0 0 13 * FRI", "2026-01-01T00:00:00Z", "2026-02-13T00:00:00Z 2026-03-13T00:00:00Z 2026-11-13T00:00:00Z");
    times("", "0 0 * * * 2027", "2026-01-01T00:00:00Z", "2027-01-01T00:00:00Z 2027-01-02T00:00:00Z");
    times("", "0 0 31 2 *", "2026-01-01T00:00:00Z", "");
    times("", "@every 90s/10s", "2026-12-21T16:24:30Z", "2026-12-21T16:25:40Z 2026-12-21T16:27:10Z");
}

#[test]
fn daylight_saving_time_changes() {
    let zone = "America/New_York";
    // In autumn an hour is repeated, and in spring one is skipped.
    times(zone, "30 1 * * *", "2026-11-01T00:30:00Z", "2026-11-01T05:30:00Z 2026-11-01T06:30:00Z 2026-11-02T06:30:00Z");
    times(zone, "30 2 * * *", "2026-03-08T00:00:00Z", "2026-03-09T06:30:00Z");
}

#[test]
fn bounds_exclusions_and_jitter() {
    let spec = |text: &str| ScheduleSpec { cron_string: [text.into()].into(), ..ScheduleSpec::default() };
    let bounded = ScheduleSpec {
        start_time: Some(time("2026-01-03T00:00:00Z").into()),
        end_time: Some(time("2026-01-06T00:00:00Z").into()),
        exclude_structured_calendar: canonical(&spec("0 0 4 * *")).unwrap().structured_calendar,
        ..canonical(&spec("@daily")).unwrap()
    };
    let found = times_of(&bounded, "2026-01-01T00:00:00Z", 10);
    assert_eq!(found, "2026-01-03T00:00:00Z 2026-01-05T00:00:00Z 2026-01-06T00:00:00Z");
    let everything = canonical(&spec("* * * * * * *")).unwrap().structured_calendar;
    let nothing = ScheduleSpec { exclude_structured_calendar: everything, ..canonical(&spec("@daily")).unwrap() };
    assert_eq!(times_of(&nothing, "2026-01-01T00:00:00Z", 1), "");

    let jitter = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let spread = Times::new(&ScheduleSpec { jitter: jitter(50), ..canonical(&spec("@every 10s")).unwrap() }, 7);
    let late = |time: Time| time.due.since(time.nominal).as_millis();
    let lates: Vec<_> = spread.between(Timestamp::ZERO, Timestamp::from_millis(200_000)).map(late).collect();
    assert!(lates.iter().all(|late| *late < 10_000), "no action comes after the next one: {lates:?}");
    assert!(lates.iter().any(|late| *late > 5_000) && lates.iter().any(|late| *late < 5_000), "{lates:?}");
}

#[track_caller]
fn cron(text: &str, expected: &str) {
    let spec = ScheduleSpec { cron_string: [text.into()].into(), ..ScheduleSpec::default() };
    assert_eq!(canonical(&spec).map(|spec| shown(&spec)).as_deref(), Ok(expected), "{text}");
}

#[track_caller]
fn refused(text: &str, expected: &str) {
    let spec = ScheduleSpec { cron_string: [text.into()].into(), ..ScheduleSpec::default() };
    assert_eq!(canonical(&spec).unwrap_err(), expected, "{text}");
}

/// Checks the first times after `after`.
#[track_caller]
fn times(zone: &str, text: &str, after: &str, expected: &str) {
    let spec =
        ScheduleSpec { cron_string: [text.into()].into(), timezone_name: zone.into(), ..ScheduleSpec::default() };
    let count = expected.split_whitespace().count().max(1);
    assert_eq!(times_of(&canonical(&spec).unwrap(), after, count), expected, "{text}");
}

fn times_of(spec: &ScheduleSpec, after: &str, count: usize) -> String {
    let times = Times::new(spec, 0);
    let found = times.between(time(after), Timestamp::MAX).take(count);
    found.map(|time| super::super::decide::format_time(time.nominal)).collect::<Vec<_>>().join(" ")
}

fn time(text: &str) -> Timestamp {
    Timestamp(i64::try_from(text.parse::<jiff::Timestamp>().unwrap().as_nanosecond()).unwrap())
}

/// A specification in one line.
fn shown(spec: &ScheduleSpec) -> String {
    let seconds = |time: &Option<prost_types::Duration>| duration(time.as_ref()).as_secs();
    let intervals = spec.interval.iter();
    let intervals = intervals
        .map(|interval| format!("every {} s from {} s", seconds(&interval.interval), seconds(&interval.phase)));
    let ranges = |ranges: &Vec<Range>| match &ranges[..] {
        [] => "_".to_owned(),
        ranges => {
            let range = |range: &Range| format!("{}-{}/{}", range.start, range.end, range.step);
            ranges.iter().map(range).collect::<Vec<_>>().join(",")
        }
    };
    let calendars = spec.structured_calendar.iter().map(|calendar| {
        let StructuredCalendarSpec { second, minute, hour, day_of_month, month, day_of_week, year, comment } = calendar;
        let fields = [second, minute, hour, day_of_month, month, day_of_week, year].map(ranges).join(" ");
        if comment.is_empty() { fields } else { format!("{fields} #{comment}") }
    });
    let all = intervals.chain(calendars).collect::<Vec<_>>().join(" | ");
    if spec.timezone_name.is_empty() { all } else { format!("{all} in {}", spec.timezone_name) }
}

#[test]
fn a_long_exclusion_is_skipped() {
    let spec =
        |text: &str| canonical(&ScheduleSpec { cron_string: [text.into()].into(), ..Default::default() }).unwrap();
    for (times, excluded) in [
        ("@every 1s", "* * * * * * 2026-2029"),
        ("@every 1m", "0 * * * * * 2026-2029"),
        ("* * * * *", "0 * * * * * 2026-2029"),
    ] {
        let spec = ScheduleSpec { exclude_structured_calendar: spec(excluded).structured_calendar, ..spec(times) };
        assert_eq!(times_of(&spec, "2026-01-01T00:00:00Z", 1), "2030-01-01T00:00:00Z", "{times}");
    }
}
