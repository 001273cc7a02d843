//! What happens in the demo, and the sentences that say so.

use std::{fmt, time::Duration};

/// One line of the demo's output.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A fault was caused or repaired, or that has failed.
    Switched(String),
    /// The writes go to another region, and the earlier writes have been looked up there.
    Failover(Failover),
}

/// A failover, as the workload has measured it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    /// What was wrong with `from`. A failback has no cause.
    pub(crate) cause: Option<Outage>,
    /// From the last write that `from` acknowledged to the first write that `to` acknowledged.
    pub(crate) pause: Duration,
    /// The writes that were acknowledged before the failover.
    pub(crate) writes: u64,
    /// How many of those writes were looked up in `to`.
    pub(crate) checked: u64,
    /// How many of those writes `to` does not have.
    pub(crate) lost: u64,
}

/// Why a member takes no part.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Outage {
    Down,
    CutOff,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switched(text) => text.fmt(f),
            Self::Failover(failover) => failover.fmt(f),
        }
    }
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, cause, pause, writes, checked, lost } = *self;
        match cause {
            Some(outage) => write!(f, "{from} is {outage}; {to} took over after {}", seconds(pause))?,
            None => write!(f, "{to} took over from {from} after a pause of {}", seconds(pause))?,
        }
        write!(f, "; {} of {} writes lost", grouped(lost), grouped(checked))?;
        if checked < writes {
            write!(f, "; {} older writes not checked", grouped(writes - checked))?;
        }
        Ok(())
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Down => "down",
            Self::CutOff => "cut off",
        })
    }
}

/// `4.9 s`.
pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// `1,240`.
pub(crate) fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const KILLED: Failover = Failover {
        from: "a",
        to: "b",
        cause: Some(Outage::Down),
        pause: Duration::from_millis(4_870),
        writes: 1_240,
        checked: 1_240,
        lost: 0,
    };

    #[test]
    fn a_failover_names_its_cause_its_pause_and_its_loss() {
        assert_eq!(KILLED.to_string(), "a is down; b took over after 4.9 s; 0 of 1,240 writes lost");
        let cut_off = Failover { cause: Some(Outage::CutOff), lost: 2, ..KILLED };
        assert_eq!(cut_off.to_string(), "a is cut off; b took over after 4.9 s; 2 of 1,240 writes lost");
        let failback = Failover { from: "b", to: "a", cause: None, ..KILLED };
        assert_eq!(failback.to_string(), "a took over from b after a pause of 4.9 s; 0 of 1,240 writes lost");
    }

    #[test]
    fn nothing_is_claimed_about_writes_that_were_not_looked_up() {
        let text = Failover { writes: 1_001_245, ..KILLED }.to_string();
        assert!(text.ends_with("0 of 1,240 writes lost; 1,000,005 older writes not checked"), "{text}");
    }
}
