//! A cluster that keeps a copy of a peer's buffered signal delivers it when it takes over.
//!
//! The caller has been acknowledged for that copy, and the peer may never return. In these worlds it does return, and
//! reapplication would hide a lost copy from the other checkers.

use std::collections::BTreeMap;

use replicator::{
    ids::RunKey,
    workflow::{MutableState, conflicts::buffered_events::request_id},
};

use super::{Checker, Finding, Observation};
use crate::{exemption::Exemptions, trace::name};

/// Tracks the copies in all clusters.
#[derive(Default)]
pub(super) struct PeerSignalsDelivered {
    /// By cluster and run: the request ids, each with the failover version under which it was buffered.
    kept: BTreeMap<(usize, RunKey), Vec<(String, i64)>>,
}

impl PeerSignalsDelivered {
    /// A standby may drop a copy once the run has closed or gone on under a higher version: that is another cluster's
    /// decision, and is checked there.
    fn check_written(&mut self, cluster: usize, state: &MutableState) -> Result<(), Finding> {
        let (key, now) = ((cluster, state.run.clone()), copies(state));
        for copy @ (id, version) in &self.kept.remove(&key).unwrap_or_default() {
            let is_owed = state.execution.is_running() && state.last_write_version().0 <= *version;
            if is_owed && !now.contains(copy) && !state.has_signal_request(id) {
                return Err(Finding::of(&state.run, format!("{} has dropped its copy of signal {id}", name(cluster))));
            }
        }
        if !now.is_empty() {
            self.kept.insert(key, now);
        }
        Ok(())
    }
}

impl Checker for PeerSignalsDelivered {
    fn invariant(&self) -> &'static str {
        "a promoted replica delivers the buffered signals that it has confirmed"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Committed { cluster, transaction, runs, .. } => {
                runs.iter().try_for_each(|state| self.check_written(*cluster, state))?;
                for run in transaction.removed() {
                    self.kept.remove(&(*cluster, run.clone()));
                }
            }
            Observation::Restored { cluster, .. } => self.kept.retain(|(of, _), _| of != cluster),
            Observation::Decided { before: Some(before), after, .. } if !is_started(before) && is_started(after) => {
                if let Some((id, _)) = copies(before).iter().find(|(id, _)| !after.has_signal_request(id)) {
                    return Err(Finding::of(&after.run, format!("a workflow task has started without signal {id}")));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn copies(state: &MutableState) -> Vec<(String, i64)> {
    state.local.peer_events.iter().filter_map(|it| Some((request_id(it)?.to_owned(), it.version))).collect()
}

fn is_started(state: &MutableState) -> bool {
    state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
}
