//! The time window in which drills may start: a range of hours on selected weekdays, in UTC.

use std::time::Duration;

use replicator_types::time::Timestamp;

/// A range of hours on selected weekdays.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Window {
    /// Indexed from Monday.
    days: [bool; 7],
    /// Seconds after midnight.
    opens: i64,
    /// Length of the window in seconds. It may extend past midnight.
    length: i64,
}

impl Window {
    /// Parse a window: `02:00-04:00`, or `Sat,Sun/22:00-02:00`.
    ///
    /// # Errors
    ///
    /// A message that says what is expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        let read = || {
            let (days, hours) = text.split_once('/').map_or((None, text), |(days, hours)| (Some(days), hours));
            let mut allowed = [days.is_none(); 7];
            for name in days.into_iter().flat_map(|days| days.split(',')) {
                allowed[DAYS.iter().position(|day| day.eq_ignore_ascii_case(name))?] = true;
            }
            let (opens, closes) = hours.split_once('-')?;
            let (opens, closes) = (clock(opens)?, clock(closes)?);
            let length = (closes - opens).rem_euclid(DAY);
            Some(Self { days: allowed, opens, length: if length == 0 { DAY } else { length } })
        };
        read().ok_or_else(|| "expected a UTC window such as 02:00-04:00 or Sat,Sun/22:00-02:00".to_owned())
    }

    /// Time until the window opens; zero if it is open.
    pub fn opens_in(&self, now: Timestamp) -> Duration {
        let now = now.seconds();
        let today = now.div_euclid(DAY);
        // Yesterday's window may still be open.
        let next = (today - 1..=today + 7).filter(|day| {
            // The first day of the epoch was a Thursday.
            let weekday = usize::try_from((day + 3).rem_euclid(7)).unwrap_or(0);
            self.days[weekday] && now < day * DAY + self.opens + self.length
        });
        let wait = next.map(|day| day * DAY + self.opens - now).next().unwrap_or(DAY);
        Duration::from_secs(u64::try_from(wait).unwrap_or(0))
    }
}

/// Parse `HH:MM` as seconds after midnight.
fn clock(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':')?;
    let number = |text: &str, end: i64| -> Option<i64> {
        let is_short = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|number| is_short && *number < end)
    };
    Some(number(hours, 24)? * 3_600 + number(minutes, 60)? * 60)
}

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const DAY: i64 = 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    /// Monday, 21 December 2026, at this time.
    fn monday(time: &str) -> Timestamp {
        Timestamp::from_millis(1_797_811_200_000) + Duration::from_secs(u64::try_from(clock(time).unwrap()).unwrap())
    }

    #[test]
    fn when_it_opens() {
        let check = |window: &str, at: &str, hours: f64| {
            let waits = Window::parse(window).unwrap().opens_in(monday(at)).as_secs_f64() / 3_600.0;
            assert!((waits - hours).abs() < 1e-9, "{window} at {at}: {waits}");
        };
        check("02:00-04:00", "01:30", 0.5);
        check("02:00-04:00", "02:00", 0.0);
        check("02:00-04:00", "04:00", 22.0);
        check("22:00-02:00", "01:00", 0.0);
        check("Sun/22:00-02:00", "01:00", 0.0);
        check("Mon/22:00-02:00", "01:00", 21.0);
        check("tue,Wed/00:00-00:00", "12:00", 12.0);
    }

    #[test]
    fn invalid_windows_are_rejected() {
        for text in ["", "night", "02:00", "2:00-4:00", "24:00-25:00", "Someday/02:00-04:00", "/02:00-04:00"] {
            assert!(Window::parse(text).is_err(), "{text}");
        }
    }
}
