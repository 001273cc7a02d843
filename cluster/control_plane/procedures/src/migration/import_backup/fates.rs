//! Decides what becomes of one run of a backup, and how the outcome counts it.

use std::time::Duration;

use replicator_types::time::Timestamp;
use tonic::{Code, Status};

/// What is known of a run before it is copied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence {
    /// `None`: it is open.
    pub(super) close_time: Option<Timestamp>,
    pub(super) is_schedule: bool,
    /// Whether it has yet to call another workflow.
    pub(super) has_pending_calls: bool,
    /// Whether an earlier pass has copied its events.
    pub(super) is_in_copy: bool,
}

/// What has become of a run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Fate {
    /// The copy has it since this pass.
    Copied(Liveness),
    /// The copy had it before.
    Unchanged(Liveness),
    /// It is left out, because the copy's retention would erase it at once.
    Expired,
    /// The copy lacks it, for this reason.
    NotCarried(String),
}

/// Whether a run goes on once the copy is active.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Liveness {
    Closed,
    OpenRun,
    OpenSchedule,
}

impl Evidence {
    /// The fate of a run that need not be sent to the cluster. `None`: it must be sent.
    pub(super) fn fate_unsent(&self, retention: Duration, now: Timestamp) -> Option<Fate> {
        match self.close_time {
            Some(closed) if closed + retention <= now => Some(self.expired()),
            Some(_) if self.is_in_copy => Some(self.fate_stored()),
            // An interruption may have come between the events of an open run and the rest of its state.
            Some(_) | None => None,
        }
    }

    /// The fate of a run that the copy has whole.
    pub(super) fn fate_stored(&self) -> Fate {
        let liveness = match (self.close_time, self.is_schedule) {
            (Some(_), _) => Liveness::Closed,
            (None, false) => Liveness::OpenRun,
            (None, true) => Liveness::OpenSchedule,
        };
        if self.is_in_copy { Fate::Unchanged(liveness) } else { Fate::Copied(liveness) }
    }

    /// The fate of a run that the cluster has refused, although it has the namespace.
    pub(super) fn fate_refused(&self, refusal: &Status) -> Fate {
        match (refusal.code(), self.close_time) {
            // The cluster has erased the run already.
            (Code::NotFound, Some(_)) => self.expired(),
            _ => Fate::NotCarried(refusal.message().into()),
        }
    }

    fn expired(&self) -> Fate {
        match self.has_pending_calls {
            true => Fate::NotCarried("it is past the retention period, and has yet to call another workflow".into()),
            false => Fate::Expired,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: Evidence =
        Evidence { close_time: None, is_schedule: false, has_pending_calls: false, is_in_copy: false };
    const CLOSED: Evidence = Evidence { close_time: Some(Timestamp::ZERO), ..OPEN };
    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn a_run_is_sent_unless_it_has_expired_or_the_copy_has_its_end() {
        let calling = Evidence { has_pending_calls: true, ..CLOSED };
        assert!(matches!(calling.fate_unsent(DAY, Timestamp::ZERO + DAY), Some(Fate::NotCarried(_))));
        for (run, age, expected) in [
            (OPEN, 2 * DAY, None),
            (Evidence { is_in_copy: true, ..OPEN }, DAY / 2, None),
            (CLOSED, DAY / 2, None),
            (calling, DAY / 2, None),
            (Evidence { is_in_copy: true, ..CLOSED }, DAY / 2, Some(Fate::Unchanged(Liveness::Closed))),
            (Evidence { is_in_copy: true, ..CLOSED }, DAY, Some(Fate::Expired)),
        ] {
            assert_eq!(run.fate_unsent(DAY, Timestamp::ZERO + age), expected, "{run:?} after {age:?}");
        }
    }

    #[test]
    fn a_run_that_was_sent_counts_by_the_response() {
        let schedule = Evidence { is_schedule: true, is_in_copy: true, ..OPEN };
        assert_eq!(OPEN.fate_stored(), Fate::Copied(Liveness::OpenRun));
        assert_eq!(schedule.fate_stored(), Fate::Unchanged(Liveness::OpenSchedule));
        assert_eq!(CLOSED.fate_refused(&Status::not_found("gone")), Fate::Expired);
        assert_eq!(OPEN.fate_refused(&Status::not_found("gone")), Fate::NotCarried("gone".into()));
        assert_eq!(CLOSED.fate_refused(&Status::invalid_argument("large")), Fate::NotCarried("large".into()));
    }
}
