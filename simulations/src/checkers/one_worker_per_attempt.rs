//! An attempt goes to one worker only, unless another cluster was promoted in between or the branch on which it started
//! lost.

use std::collections::BTreeMap;

use replicator::{
    ids::{BranchId, EventId, RunId, RunKey},
    version::FailoverVersion,
};

use super::{Checker, Finding, Observation};
use crate::exemption::{Exemption, Exemptions};

/// The poll request that got each attempt, per cluster.
#[derive(Default)]
pub struct OneWorkerPerAttempt {
    holders: BTreeMap<(usize, Attempt), String>,
    /// Every start of an attempt, by run, scheduled event and attempt number. Only used to count exemptions.
    starts: BTreeMap<(RunId, EventId, i32), Vec<Start>>,
}

/// The cluster, version and branch of an attempt's start.
type Start = (usize, FailoverVersion, BranchId);

/// An attempt of an activity or of a workflow task.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Attempt {
    /// The run.
    pub run: RunKey,
    /// The scheduled event.
    pub scheduled: EventId,
    /// The attempt number.
    pub attempt: i32,
    /// The version under which it was started.
    pub version: FailoverVersion,
    /// The run's branch at the time. An attempt on a losing branch counts as never started.
    pub branch: BranchId,
}

impl Checker for OneWorkerPerAttempt {
    fn invariant(&self) -> &'static str {
        "an attempt is given to one worker"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Observation::AttemptStarted { cluster, attempt, request_id } = seen else { return Ok(()) };
        let holder = self.holders.entry((*cluster, (*attempt).clone())).or_insert_with(|| {
            let earlier = self.starts.entry((attempt.run.run, attempt.scheduled, attempt.attempt)).or_default();
            let start = (*cluster, attempt.version, attempt.branch);
            if earlier.iter().any(|(by, _, branch)| by == cluster && *branch != attempt.branch) {
                exemptions.hit(Exemption::AttemptRepeatedOnOtherBranch);
            } else if !earlier.is_empty() {
                exemptions.hit(Exemption::AttemptRepeatedAfterFailover);
            }
            earlier.push(start);
            (*request_id).to_owned()
        });
        if holder == request_id {
            return Ok(());
        }
        let Attempt { run, scheduled, attempt, version, .. } = attempt;
        let text = format!(
            "attempt {attempt} of {scheduled} under {version} is given to {request_id}, but was already given \
                 to {holder}"
        );
        Err(Finding::of(run, text))
    }
}
