//! Tasks that wait in matching follow when their run gets another priority or another version of workers.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

use crate::{
    ids::RunId,
    io::Dispatch,
    routing::Directions,
    workflow::{tasks::dispatch, transaction::draft::Run},
};

type Runs = BTreeMap<RunId, Box<Run>>;

/// The directions that matching has of the runs of a workflow. Most runs have none, and are not in it. `None`: they are
/// not known.
pub(super) struct Told(BTreeMap<RunId, Option<Directions>>);

impl Told {
    /// Before a turn.
    pub(super) fn of(runs: &Runs) -> Self {
        let all = runs.iter().map(|(id, run)| (*id, Some(run.state.directions())));
        Self(all.filter(|(_, directions)| *directions != Some(Directions::default())).collect())
    }

    /// Before its draft is closed.
    pub(super) fn doubt(&mut self, runs: &Runs) {
        self.0.extend(runs.iter().filter(|(_, run)| run.changes.is_misdirected).map(|(id, _)| (*id, None)));
    }

    /// After it: offer all waiting tasks of the runs whose directions are others now.
    pub(super) fn correct(mut self, runs: &Runs, offers: &mut Vec<Dispatch>) {
        for (id, run) in runs {
            if self.0.remove(id).unwrap_or(Some(Directions::default())) != Some(run.state.directions()) {
                offers.retain(|offer| offer.run.run != *id);
                offers.extend(dispatch::waiting(&run.state));
            }
        }
    }
}
