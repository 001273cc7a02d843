//! Redispatches the tasks that wait in matching when their run's priority or worker version changes.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

use crate::{
    ids::RunId,
    io::Dispatch,
    routing::DispatchDirective,
    workflow::{tasks::dispatch, transaction::draft::Run},
};

type Runs = BTreeMap<RunId, Box<Run>>;

/// The dispatch directives that matching has for a workflow's runs. Most runs have none, and are omitted. `None` means
/// that the directive is unknown.
pub(super) struct DirectiveSnapshot(BTreeMap<RunId, Option<DispatchDirective>>);

impl DirectiveSnapshot {
    /// Captures the directives before a turn.
    pub(super) fn capture(runs: &Runs) -> Self {
        let all = runs.iter().map(|(id, run)| (*id, Some(run.state.directive())));
        Self(all.filter(|(_, directive)| *directive != Some(DispatchDirective::default())).collect())
    }

    /// Marks the directives of misdirected runs as unknown. Called before the draft is closed.
    pub(super) fn invalidate_misdirected(&mut self, runs: &Runs) {
        self.0.extend(runs.iter().filter(|(_, run)| run.changes.needs_redispatch).map(|(id, _)| (*id, None)));
    }

    /// After the turn, redispatches all pending tasks of the runs whose directive has changed.
    pub(super) fn redispatch_changed(mut self, runs: &Runs, dispatches: &mut Vec<Dispatch>) {
        for (id, run) in runs {
            if self.0.remove(id).unwrap_or(Some(DispatchDirective::default())) != Some(run.state.directive()) {
                dispatches.retain(|dispatched| dispatched.run.run != *id);
                dispatches.extend(dispatch::pending_offers(&run.state));
            }
        }
    }
}
