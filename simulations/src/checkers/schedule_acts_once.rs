//! A schedule acts exactly once at each of its times.

use proto::meridian::schedule::v1::State;
use replicator::{
    schedule::spec::Times,
    time::Timestamp,
    workflow::{MutableState, kinds::SchedulerState},
};

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// Compares the state of each schedule with its spec.
pub(super) struct ScheduleActsOnce;

impl Checker for ScheduleActsOnce {
    fn invariant(&self) -> &'static str {
        "a schedule acts exactly once at each of its times"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { runs, .. } = seen else { return Ok(()) };
        runs.iter().map(AsRef::as_ref).filter(|run| run.is_schedule()).try_for_each(check)
    }
}

fn check(run: &MutableState) -> Result<(), Finding> {
    let Some(SchedulerState { schedule, state }) = run.kind_state() else {
        return Err(Finding::of(&run.run, "it has no scheduler state".into()));
    };
    let State { info, looked: processed_until, starting, waiting, refused, .. } = state;
    let info = info.unwrap_or_default();
    let [begun, processed_until] =
        [info.create_time, processed_until].map(|time| time.map_or(Timestamp::ZERO, Timestamp::from));
    let times = Times::new(&schedule.spec.unwrap_or_default(), 0);
    let due = times.between(begun, processed_until).count();
    let count = |count: i64| usize::try_from(count).unwrap_or(0);
    let acted = count(info.action_count) + count(refused) + starting.len() + waiting.len();
    let skipped = count(info.overlap_skipped) + count(info.buffer_dropped) + count(info.missed_catchup_window);
    if due == acted + skipped {
        return Ok(());
    }
    Err(Finding::of(&run.run, format!("it was due {due} times, acted {acted} times, and skipped {skipped}")))
}
