//! The times of a schedule.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use jiff::{civil::Date, tz::TimeZone};
use proto::temporal::api::schedule::v1::{IntervalSpec, Range, ScheduleSpec, StructuredCalendarSpec};

use super::{calendar, calendar::LAST_YEAR};
use crate::{
    durations,
    durations::Units,
    time::{Timestamp, duration, proto_duration},
};

/// Converts a spec to the canonical form in which it is stored.
///
/// # Errors
///
/// Why the spec is invalid, in the wording of Temporal's server.
#[allow(deprecated, reason = "callers still send `exclude_calendar`")]
pub fn canonical(spec: &ScheduleSpec) -> Result<ScheduleSpec, String> {
    let mut kept = ScheduleSpec {
        cron_string: Vec::new(),
        calendar: Vec::new(),
        exclude_calendar: Vec::new(),
        structured_calendar: Vec::new(),
        exclude_structured_calendar: spec
            .exclude_structured_calendar
            .iter()
            .cloned()
            .map(calendar::filled_in)
            .collect(),
        ..spec.clone()
    };
    for calendar in &spec.structured_calendar {
        kept.structured_calendar.push(calendar::checked(calendar.clone())?);
    }
    for calendar in &spec.calendar {
        kept.structured_calendar.push(calendar::structured(calendar)?);
    }
    for calendar in &spec.exclude_calendar {
        kept.exclude_structured_calendar.push(calendar::structured(calendar)?);
    }
    let mut zone: Option<&str> = None;
    for text in &spec.cron_string {
        let (text, comment) = text.split_once('#').unwrap_or((text, ""));
        let (text, comment) = (text.trim(), comment.trim());
        let named = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="));
        let (name, text) = named.map_or(("", text), |named| named.split_once(' ').unwrap_or((named, "")));
        let is_other = !name.is_empty() && !spec.timezone_name.is_empty() && name != spec.timezone_name;
        if is_other || zone.replace(name).is_some_and(|before| before != name) {
            return Err("conflicting timezone names".into());
        }
        let text = text.trim();
        match text.strip_prefix("@every") {
            Some(every) => kept.interval.push(interval(every.trim())?),
            None => kept.structured_calendar.push(calendar::from_cron(text, comment)?),
        }
    }
    if let Some(name) = zone.filter(|name| !name.is_empty()) {
        kept.timezone_name = name.into();
    }
    for interval in &kept.interval {
        check_interval(interval)?;
    }
    find_zone(&kept)?;
    Ok(kept)
}

fn interval(text: &str) -> Result<IntervalSpec, String> {
    if text.is_empty() {
        return Err("CronString does not have interval after @every".into());
    }
    let (every, phase) = text.split_once('/').map_or((text, None), |(every, phase)| (every, Some(phase)));
    let read = |text: &str| {
        let time = durations::parse_or_zero(text, Units::WithDays)
            .ok_or_else(|| format!("time: invalid duration \"{text}\""))?;
        Ok::<_, String>(proto_duration(time))
    };
    Ok(IntervalSpec { interval: Some(read(every)?), phase: phase.map(read).transpose()? })
}

fn check_interval(interval: &IntervalSpec) -> Result<(), String> {
    let (every, phase) = (duration(interval.interval.as_ref()), duration(interval.phase.as_ref()));
    if every < Duration::from_secs(1) {
        Err("interval is too small".into())
    } else if interval.phase.as_ref().is_some_and(|phase| phase.seconds < 0 || phase.nanos < 0) {
        Err("phase is negative".into())
    } else if phase >= every {
        Err("phase cannot be greater than Interval".into())
    } else {
        Ok(())
    }
}

fn find_zone(spec: &ScheduleSpec) -> Result<TimeZone, String> {
    if !spec.timezone_data.is_empty() {
        let read = TimeZone::tzif(&spec.timezone_name, &spec.timezone_data);
        return read.map_err(|_| "malformed time zone information".to_string());
    }
    match spec.timezone_name.as_str() {
        "" | "Local" | "UTC" => Ok(TimeZone::UTC),
        name => TimeZone::get(name).map_err(|_| format!("unknown time zone {name}")),
    }
}

/// A time at which a schedule acts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Time {
    /// The time according to the spec.
    pub nominal: Timestamp,
    /// The nominal time plus jitter.
    pub due: Timestamp,
}

/// The result of a search for the next time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    /// The next time.
    At(Time),
    /// All times up to this one are excluded. The search must continue from there.
    After(Timestamp),
    /// The specification has no more times.
    Never,
}

/// The times of a canonical specification.
#[derive(Clone, Debug)]
pub struct Times {
    zone: TimeZone,
    calendars: Vec<Calendar>,
    excluded: Vec<Calendar>,
    /// The period and phase of each interval, in whole seconds.
    intervals: Vec<(i64, i64)>,
    start: Option<Timestamp>,
    end: Option<Timestamp>,
    jitter: Duration,
    seed: u64,
}

/// A calendar as bit sets, with one bit for each value.
#[derive(Clone, Copy, Debug)]
struct Calendar {
    seconds: u64,
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Bit 0 is the year 2000.
    years: u128,
}

impl Times {
    /// Creates the times of a spec. `seed` determines the jitter.
    #[must_use]
    pub fn new(spec: &ScheduleSpec, seed: u64) -> Self {
        let seconds =
            |time: Option<&prost_types::Duration>| i64::try_from(duration(time).as_secs()).unwrap_or(i64::MAX);
        let interval =
            |interval: &IntervalSpec| (seconds(interval.interval.as_ref()).max(1), seconds(interval.phase.as_ref()));
        Self {
            zone: find_zone(spec).unwrap_or(TimeZone::UTC),
            calendars: spec.structured_calendar.iter().map(Calendar::new).collect(),
            excluded: spec.exclude_structured_calendar.iter().map(Calendar::new).collect(),
            intervals: spec.interval.iter().map(interval).collect(),
            start: spec.start_time.as_ref().map(Timestamp::from),
            end: spec.end_time.as_ref().map(Timestamp::from),
            jitter: duration(spec.jitter.as_ref()),
            seed,
        }
    }

    /// The first time after `after`, if a single search finds it.
    #[must_use]
    pub fn next(&self, after: Timestamp) -> Option<Time> {
        if let Next::At(time) = self.search(after) { Some(time) } else { None }
    }

    /// Searches for the first time after `after`, with bounded effort.
    #[must_use]
    pub fn search(&self, after: Timestamp) -> Next {
        let before_start = self.start.map(|start| Timestamp(start.0.saturating_sub(SECOND)));
        let mut after = before_start.map_or(after, |start| start.max(after));
        for _ in 0..MAX_SKIPPED_EXCLUSIONS {
            let time = self.unfiltered(after).filter(|time| self.end.is_none_or(|end| *time <= end));
            let Some(time) = time else { return Next::Never };
            match self.excluded_until(time) {
                Some(end) => after = end,
                None => return Next::At(self.with_jitter(time)),
            }
        }
        Next::After(after)
    }

    fn with_jitter(&self, nominal: Timestamp) -> Time {
        let max_jitter = match self.jitter {
            Duration::ZERO => 0,
            jitter => {
                let gap = self.unfiltered(nominal).map_or(jitter, |next| next.since(nominal));
                u64::try_from(jitter.min(gap).as_millis()).unwrap_or(u64::MAX)
            }
        };
        let late = if max_jitter == 0 { 0 } else { jitter_hash(self.seed, nominal) % max_jitter };
        Time { nominal, due: nominal + Duration::from_millis(late) }
    }

    /// The times whose nominal time is after `after` and that are due by `end`.
    pub fn between(&self, after: Timestamp, end: Timestamp) -> impl Iterator<Item = Time> {
        let next = move |time: &Time| self.next(time.nominal);
        core::iter::successors(self.next(after), next).take_while(move |time| time.due <= end)
    }

    /// The last time whose nominal time is after `after` and not after `now`, if it is still waiting for its jitter.
    #[must_use]
    pub fn waiting(&self, after: Timestamp, now: Timestamp) -> Option<Time> {
        // Jitter ends before the next time, so only the last one can wait. Bisect for it.
        let mut last = self.unfiltered(after.max(now - self.jitter)).filter(|time| *time <= now)?;
        let mut end = now;
        while let Some(next) = self.unfiltered(last).filter(|next| *next <= end) {
            let middle = Timestamp(next.0.midpoint(end.0));
            match self.unfiltered(middle).filter(|later| *later <= end) {
                Some(later) => last = later,
                None => (last, end) = (next, middle),
            }
        }
        self.at(last).filter(|time| now < time.due)
    }

    /// The time with this nominal time, if the specification has it.
    #[must_use]
    pub fn at(&self, nominal: Timestamp) -> Option<Time> {
        self.next(nominal - Duration::from_nanos(1)).filter(|time| time.nominal == nominal)
    }

    /// If `time` is excluded, returns the last second of its minute, hour or day, as far as all remaining times in that
    /// period are excluded.
    fn excluded_until(&self, time: Timestamp) -> Option<Timestamp> {
        let local = self.zone.to_datetime(jiff::Timestamp::from_second(time.seconds()).ok()?);
        let (second, minute) = (i64::from(local.second()), i64::from(local.minute()));
        // An interval of whole minutes always falls on the same second of the minute.
        let interval_seconds =
            |(every, phase): &(i64, i64)| if every % 60 == 0 { 1 << (phase % 60) } else { ALL_60_BITS };
        let seconds = self.calendars.iter().map(|calendar| calendar.seconds);
        let seconds = seconds.chain(self.intervals.iter().map(interval_seconds)).fold(0, |all, bits| all | bits);
        let left = |calendar: &Calendar| match calendar {
            _ if seconds & !calendar.seconds != 0 => 0,
            _ if ALL_60_BITS & !calendar.minutes != 0 => 59 - second,
            _ if ALL_24_BITS & !calendar.hours != 0 => 3599 - 60 * minute - second,
            _ => {
                let midnight = local.date().tomorrow().and_then(|day| self.zone.to_timestamp(day.at(0, 0, 0, 0)));
                midnight.map_or(0, |midnight| (midnight.as_second() - 1 - time.seconds()).max(0))
            }
        };
        let left = self.excluded.iter().filter(|calendar| calendar.has(local)).map(left).max()?;
        Some(Timestamp(time.0.saturating_add(left * SECOND)))
    }

    /// The first time after `after`, ignoring exclusions.
    fn unfiltered(&self, after: Timestamp) -> Option<Timestamp> {
        let second = after.seconds();
        let intervals = self.intervals.iter().map(|(every, phase)| {
            let steps = (second - phase).div_euclid(*every) + 1;
            steps.saturating_mul(*every).saturating_add(*phase)
        });
        let calendars = self.calendars.iter().filter_map(|calendar| calendar.next(&self.zone, second));
        let second = intervals.chain(calendars).min()?;
        second.checked_mul(SECOND).map(Timestamp)
    }
}

impl Calendar {
    /// Converts a structured calendar. If any field but the year is empty, the calendar has no times.
    fn new(calendar: &StructuredCalendarSpec) -> Self {
        let bits = |ranges: &[Range], first: i32, default: u128| {
            if ranges.is_empty() {
                return default;
            }
            let values = ranges.iter().flat_map(|range| {
                let step = usize::try_from(range.step.max(1)).unwrap_or(1);
                (range.start..=range.end.max(range.start)).take(128).step_by(step)
            });
            let places = values.filter_map(|value| u32::try_from(value - first).ok().filter(|place| *place < 128));
            places.fold(0, |bits, place| bits | 1 << place)
        };
        let small = |ranges: &[Range]| u64::try_from(bits(ranges, 0, 0) & u128::from(u64::MAX)).unwrap_or(u64::MAX);
        Self {
            seconds: small(&calendar.second),
            minutes: small(&calendar.minute),
            hours: small(&calendar.hour),
            days: small(&calendar.day_of_month),
            months: small(&calendar.month),
            weekdays: small(&calendar.day_of_week),
            years: bits(&calendar.year, FIRST_YEAR.into(), u128::MAX),
        }
    }

    fn has_year(&self, year: i16) -> bool {
        (FIRST_YEAR..=LAST_YEAR).contains(&year) && self.years & 1 << (year - FIRST_YEAR) != 0
    }

    fn has_day(&self, date: Date) -> bool {
        has(self.days, date.day()) && has(self.weekdays, date.weekday().to_sunday_zero_offset())
    }

    fn has(&self, time: jiff::civil::DateTime) -> bool {
        self.has_year(time.year())
            && has(self.months, time.month())
            && self.has_day(time.date())
            && has(self.hours, time.hour())
            && has(self.minutes, time.minute())
            && has(self.seconds, time.second())
    }

    /// The first matching second after `after`. An hour that a clock change skips has no matches, and a repeated hour
    /// has each match twice.
    fn next(&self, zone: &TimeZone, after: i64) -> Option<i64> {
        if [self.seconds, self.minutes, self.hours, self.days, self.months, self.weekdays].contains(&0) {
            return None;
        }
        let midnight = |date: Date| Some(zone.to_timestamp(date.at(0, 0, 0, 0)).ok()?.as_second());
        let mut second = after.checked_add(1)?;
        loop {
            let time = zone.to_datetime(jiff::Timestamp::from_second(second).ok()?);
            let (minute, of_minute) = (i64::from(time.minute()), i64::from(time.second()));
            let next = if time.year() > LAST_YEAR {
                return None;
            } else if !self.has_year(time.year()) {
                midnight(Date::new(time.year().max(FIRST_YEAR - 1) + 1, 1, 1).ok()?)?
            } else if !has(self.months, time.month()) {
                midnight(time.date().last_of_month().tomorrow().ok()?)?
            } else if !self.has_day(time.date()) {
                midnight(time.date().tomorrow().ok()?)?
            } else if !has(self.hours, time.hour()) {
                second + 3600 - minute * 60 - of_minute
            } else if !has(self.minutes, time.minute()) {
                second + 60 - of_minute
            } else if !has(self.seconds, time.second()) {
                second + 1
            } else {
                return Some(second);
            };
            // Where clocks are set back, the next day may seem to begin earlier.
            second = next.max(second + 1);
        }
    }
}

fn has(bits: u64, value: i8) -> bool {
    bits & 1 << value != 0
}

/// A pseudo-random number that depends on the time and is the same in every cluster.
fn jitter_hash(seed: u64, time: Timestamp) -> u64 {
    let mixed = (seed ^ time.0.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 16
}

/// Nanoseconds.
const SECOND: i64 = 1_000_000_000;

/// Calendars match no year before this one.
const FIRST_YEAR: i16 = 2000;

/// The bits of all seconds or minutes, and of all hours.
const ALL_60_BITS: u64 = (1 << 60) - 1;
const ALL_24_BITS: u64 = (1 << 24) - 1;

/// The maximum number of excluded periods that one search skips, so that it does not block its shard.
const MAX_SKIPPED_EXCLUSIONS: usize = 100_000;

#[cfg(test)]
mod tests;
