//! A cron workflow repeats until it is explicitly ended.

use proto::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// Checks runs as they close.
pub(super) struct CronRepeats;

impl Checker for CronRepeats {
    fn invariant(&self) -> &'static str {
        "a cron workflow repeats until it is ended"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { runs, .. } = seen else { return Ok(()) };
        let scheduled = runs.iter().filter(|run| !run.execution.start.attributes.cron_schedule.is_empty());
        for (run, close) in scheduled.filter_map(|run| Some((run, run.execution.close()?))) {
            let must_repeat = matches!(close.status, Status::Completed | Status::Failed | Status::TimedOut);
            if must_repeat && close.next_run.is_none() {
                return Err(Finding::of(&run.run, format!("no run follows it, and it is {:?}", close.status)));
            }
        }
        Ok(())
    }
}
