//! A model of cron schedules. It does not compute the next time; it tests whether a given time matches.

use std::{collections::BTreeSet, time::Duration};

use jiff::tz::TimeZone;
use replicator::{
    durations::{self, Units},
    time::Timestamp,
};

use super::verdict::{Verdict, require};

pub(super) enum Cron {
    /// The interval between starts, in seconds.
    Every(i64),
    /// Minutes, hours, days, months and weekdays. The flag says that matching either the day or the weekday is enough.
    Calendar(TimeZone, Vec<BTreeSet<i8>>, bool),
}

impl Cron {
    /// Returns `None` if the text is not a valid schedule.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (zone, text) = match text.split_once(' ').and_then(|(first, rest)| Some((first.split_once('=')?, rest))) {
            Some((("TZ" | "CRON_TZ", ""), rest)) => (TimeZone::UTC, rest.trim()),
            Some((("TZ" | "CRON_TZ", name), rest)) => (TimeZone::get(name).ok()?, rest.trim()),
            _ => (TimeZone::UTC, text),
        };
        if let Some(span) = text.strip_prefix("@every ") {
            return Some(Self::Every(durations::parse_or_zero(span, Units::Go)?.as_secs().max(1).cast_signed()));
        }
        let text = NAMED.iter().find(|(name, _)| *name == text).map_or(text, |(_, fields)| fields);
        let fields: [&str; 5] = Vec::from_iter(text.split_whitespace()).try_into().ok()?;
        let sets = fields.iter().zip(FIELDS).map(|(text, field)| values(text, field)).collect::<Option<Vec<_>>>()?;
        let is_any = |field: &str| field.split(',').any(|part| matches!(part, "*" | "?" | "*/1" | "?/1"));
        let is_either = !is_any(fields[2]) && !is_any(fields[4]);
        let has_day = sets[3].iter().any(|month| sets[2].first().is_some_and(|day| *day <= DAYS[*month as usize - 1]));
        (sets.iter().all(|set| !set.is_empty()) && (is_either || has_day))
            .then_some(Self::Calendar(zone, sets, is_either))
    }

    /// Checks that a run that is started `now` waits for the schedule's next time. `last`: when the previous run began.
    pub(super) fn check(&self, last: Timestamp, now: Timestamp, delay: Duration) -> Verdict {
        // A delay is in whole seconds, so it ends within the second of the scheduled time.
        let (from, until) = (last.max(now).seconds(), (now + delay).seconds());
        let is_next = match self {
            Self::Every(step) => (until - last.seconds()) % step == 0 && from < until && until - step <= from,
            Self::Calendar(..) => {
                let mut minutes = (from / 60 + 1..until / 60).take(MAX_SEARCH_MINUTES);
                from < until
                    && until % 60 == 0
                    && self.matches(until)
                    && !minutes.any(|minute| self.matches(minute * 60))
            }
        };
        require(is_next, "it waits for the next time of its schedule")
    }

    fn matches(&self, second: i64) -> bool {
        let (Self::Calendar(zone, sets, is_either), Ok(time)) = (self, jiff::Timestamp::from_second(second)) else {
            return false;
        };
        let time = zone.to_datetime(time);
        let parts = [time.minute(), time.hour(), time.day(), time.month(), time.weekday().to_sunday_zero_offset()];
        let [minute, hour, day, month, weekday] = std::array::from_fn(|field| sets[field].contains(&parts[field]));
        minute && hour && month && if *is_either { day || weekday } else { day && weekday }
    }
}

fn values(text: &str, (min, max, names): (i8, i8, &str)) -> Option<BTreeSet<i8>> {
    let value = |word: &str| {
        let named = (min..).zip(names.split_whitespace()).find(|(_, name)| name.eq_ignore_ascii_case(word));
        named.map(|(value, _)| value).or(word.parse().ok()).filter(|value| (min..=max).contains(value))
    };
    let mut all = BTreeSet::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (range, step) = part.split_once('/').unwrap_or((part, "1"));
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (value(first)?, value(last)?),
            None if range == "*" || range == "?" => (min, max),
            None if range == part => (value(range)?, value(range)?),
            None => (value(range)?, max),
        };
        all.extend((first..=last).step_by(step.parse().ok().filter(|step| 0 < *step && first <= last)?));
    }
    Some(all)
}

const FIELDS: [(i8, i8, &str); 5] = [
    (0, 59, ""),
    (0, 23, ""),
    (1, 31, ""),
    (1, 12, "jan feb mar apr may jun jul aug sep oct nov dec"),
    (0, 6, "sun mon tue wed thu fri sat"),
];
const DAYS: [i8; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
const NAMED: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];
/// How many minutes are searched for an earlier match.
const MAX_SEARCH_MINUTES: usize = 3 * 24 * 60;
