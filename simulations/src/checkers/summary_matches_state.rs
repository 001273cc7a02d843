//! The summary by which clusters compare a run describes that run, and distinguishes its branches.

use std::collections::BTreeSet;

use proto::temporal::api::enums::v1::WorkflowExecutionStatus as Status;
use replicator::workflow::{MutableState, comparison::summary::Summary, state::execution::Phase};

use super::{
    Checker, Finding, Observation,
    verdict::{Verdict, same},
};
use crate::{exemption::Exemptions, store::Store};

/// Checks every write. Generated worlds check only the summaries that `clusters_converge` compares.
pub(super) struct SummaryMatchesState;

impl Checker for SummaryMatchesState {
    fn invariant(&self) -> &'static str {
        "a run's summary matches its state"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { runs, store, .. } = seen else { return Ok(()) };
        runs.iter().try_for_each(|state| check_stored(state, store).map_err(|text| Finding::of(&state.run, text)))
    }
}

fn check_stored(state: &MutableState, store: &Store) -> Verdict {
    let stored = store.run(&state.run).ok_or("a written run is not stored")?;
    check(&Summary::from_record(stored.state).map_err(|malformed| malformed.to_string())?, state)
}

pub(super) fn check(summary: &Summary, state: &MutableState) -> Verdict {
    // A paused run counts as running.
    let (phase, status) = match state.execution.phase {
        Phase::Running => (1, Status::Running),
        Phase::Zombie => (2, Status::Running),
        Phase::Closed(_) => (3, state.execution.status()),
    };
    same("its summary's phase and status", (summary.phase, summary.status), (phase, status.into()))?;
    same("its summary's digest", summary.state_digest, state.digest())?;
    let mut branches = Vec::from_iter(state.histories.all().iter().map(|history| history.versions.to_string()));
    branches.sort();
    let current = state.histories.current().versions.to_string();
    same("its summary's current branch", branches.get(summary.current), Some(&current))?;
    let (versions, contents): (Vec<_>, BTreeSet<_>) = summary.branches.iter().cloned().unzip();
    same("the number of distinct branches in its summary", contents.len(), branches.len())?;
    same("its summary's branches", versions, branches)
}
