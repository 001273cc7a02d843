//! Parses RFC 3339 timestamps.

/// Parses an RFC 3339 timestamp into nanoseconds since the epoch. Saturates outside the years 1678 to 2262.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let (date, rest) = text.split_once(['T', 't'])?;
    let mut parts = date.split('-');
    let (year, month, day) = (digits(parts.next()?, 4)?, digits(parts.next()?, 2)?, digits(parts.next()?, 2)?);
    if parts.next().is_some() || !(1..=12).contains(&month) || !(1..=days_in_month(year, month)).contains(&day) {
        return None;
    }
    let zone_at = rest.find(['Z', 'z', '+', '-'])?;
    let (clock, zone) = rest.split_at(zone_at);
    let offset = match zone {
        "Z" | "z" => 0,
        _ => {
            let (hours, minutes) = zone[1..].split_once(':')?;
            let (hours, minutes) = (digits(hours, 2)?, digits(minutes, 2)?);
            let offset = (hours <= 23 && minutes <= 59).then_some(hours * 3600 + minutes * 60)?;
            if zone.starts_with('-') { -offset } else { offset }
        }
    };
    let (clock, fraction) = clock.split_once('.').map_or((clock, None), |(clock, fraction)| (clock, Some(fraction)));
    let mut parts = clock.split(':');
    let (hour, minute, second) = (digits(parts.next()?, 2)?, digits(parts.next()?, 2)?, digits(parts.next()?, 2)?);
    if parts.next().is_some() || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let nanos = fraction.map_or(Some(0), nanos)?;
    let days = days_before(year, month) + day - 1;
    let seconds = days * 86_400 + hour * 3600 + minute * 60 + second - offset;
    Some(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// Converts fractional digits to nanoseconds, truncating any finer precision.
fn nanos(fraction: &str) -> Option<i64> {
    if fraction.is_empty() || fraction.len() > 30 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let known = fraction.bytes().map(|byte| i64::from(byte - b'0')).chain(core::iter::repeat(0)).take(9);
    Some(known.fold(0, |nanos, digit| nanos * 10 + digit))
}

fn digits(text: &str, count: usize) -> Option<i64> {
    (text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && year % 100 != 0 || year % 400 == 0
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(is_leap(year)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Days from the epoch to the first of a month.
fn days_before(year: i64, month: i64) -> i64 {
    let leap_days = |year: i64| year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let years = (year - 1970) * 365 + leap_days(year - 1) - leap_days(1969);
    years + (1..month).map(|month| days_in_month(year, month)).sum::<i64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        for (text, nanos) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1969-12-31T23:59:59.5Z", Some(-500_000_000)),
            ("2006-01-02T15:04:05Z", Some(1_136_214_245_000_000_000)),
            ("2006-01-02T15:04:05.123456789+07:00", Some(1_136_189_045_123_456_789)),
            ("2006-01-02T15:04:05.1234567899Z", Some(1_136_214_245_123_456_789)),
            ("2000-02-29T00:00:00Z", Some(951_782_400_000_000_000)),
            ("9999-12-31T00:00:00Z", Some(i64::MAX)),
            ("0001-01-01T00:00:00Z", Some(i64::MIN)),
            ("2100-02-29T00:00:00Z", None),
            ("2006-01-02", None),
            ("2006-01-02T15:04:05", None),
            ("2006-13-02T15:04:05Z", None),
            ("2006-01-02T24:00:00Z", None),
            ("", None),
        ] {
            assert_eq!(parse(text), nanos, "{text}");
        }
    }
}
