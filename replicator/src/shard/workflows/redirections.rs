//! Redispatches the tasks that wait in matching when their run's priority or worker version changes.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

use crate::{
    ids::RunId,
    io::Dispatch,
    routing::Directions,
    workflow::{tasks::dispatch, transaction::draft::Run},
};

type Runs = BTreeMap<RunId, Box<Run>>;

/// The dispatch directives that matching has for a workflow's runs. Most runs have none, and are omitted. `None` means
/// that the directive is unknown.
pub(super) struct Told(BTreeMap<RunId, Option<Directions>>);

impl Told {
    /// Captures the directives before a turn.
    pub(super) fn of(runs: &Runs) -> Self {
        let all = runs.iter().map(|(id, run)| (*id, Some(run.state.directions())));
        Self(all.filter(|(_, directions)| *directions != Some(Directions::default())).collect())
    }

    /// Marks the directives of misdirected runs as unknown. Called before the draft is closed.
    pub(super) fn doubt(&mut self, runs: &Runs) {
        self.0.extend(runs.iter().filter(|(_, run)| run.changes.is_misdirected).map(|(id, _)| (*id, None)));
    }

    /// After the turn, redispatches all pending tasks of the runs whose directive has changed.
    pub(super) fn correct(mut self, runs: &Runs, offers: &mut Vec<Dispatch>) {
        for (id, run) in runs {
            if self.0.remove(id).unwrap_or(Some(Directions::default())) != Some(run.state.directions()) {
                offers.retain(|offer| offer.run.run != *id);
                offers.extend(dispatch::waiting(&run.state));
            }
        }
    }
}
