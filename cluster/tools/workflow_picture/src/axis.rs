//! The time axis.

use reports::lanes::Lanes;

pub(crate) struct Axis {
    origin: f64,
    first: f64,
    length: f64,
}

impl Axis {
    pub(crate) fn of(lanes: &Lanes) -> Self {
        let (first, last) = lanes.span();
        Self { origin: lanes.origin, first, length: (last - first).clamp(MIN_SECONDS, MAX_SECONDS) }
    }

    /// The position of a time, as a percentage of the width.
    pub(crate) fn x(&self, time: f64) -> f64 {
        let share = ((time - self.first) / self.length).clamp(0.0, 1.0);
        ((MARGIN + share * (100.0 - 2.0 * MARGIN)) * 100.0).round() / 100.0
    }

    /// A few round times, with their positions.
    pub(crate) fn ticks(&self) -> Vec<(f64, String)> {
        let first = self.first - self.origin;
        let is_fitting = |(unit, _): &(f64, &str)| 3.0 * unit <= self.length || *unit == 1.0 && 1.0 <= first;
        let (unit, name) = UNITS.into_iter().find(is_fitting).unwrap_or((1e-3, "ms"));
        let least = self.length / unit / f64::from(MAX_TICKS);
        let power = 10_f64.powf(least.log10().floor());
        let step = [1.0, 2.0, 5.0].into_iter().find(|factor| least <= factor * power).unwrap_or(10.0) * power;
        let decimals = (-step.log10() - 0.01).ceil().max(0.0) as usize;
        let ticks = (0..=MAX_TICKS).map(|number| ((first / unit / step).ceil() + f64::from(number)) * step);
        let ticks = ticks.filter(|tick| tick * unit <= first + self.length);
        ticks.map(|tick| (self.x(self.origin + tick * unit), format!("{tick:.decimals$} {name}"))).collect()
    }

    /// A time with its milliseconds.
    pub(crate) fn exact(&self, time: f64) -> String {
        format!("{:.3} s", time - self.origin)
    }
}

/// The percentage of the width that stays free on each side.
const MARGIN: f64 = 4.0;
const MIN_SECONDS: f64 = 0.005;
const MAX_SECONDS: f64 = 1e10;
const MAX_TICKS: u8 = 6;
const UNITS: [(f64, &str); 4] = [(86_400.0, "d"), (3_600.0, "h"), (60.0, "min"), (1.0, "s")];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round() {
        for (first, length, expected) in [
            (0.0, 0.045, "0 ms, 10 ms, 20 ms, 30 ms, 40 ms"),
            (0.0, 5.5, "0 s, 1 s, 2 s, 3 s, 4 s, 5 s"),
            (6.52, 0.45, "6.6 s, 6.7 s, 6.8 s, 6.9 s"),
            (6.5, 19.0, "10 s, 15 s, 20 s, 25 s"),
            (0.0, 400_000.0, "0 d, 1 d, 2 d, 3 d, 4 d"),
        ] {
            let ticks = Axis { origin: 0.0, first, length }.ticks();
            assert_eq!(Vec::from_iter(ticks.into_iter().map(|(_, text)| text)).join(", "), expected);
        }
    }
}
