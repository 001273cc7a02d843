//! Only replication changes a run that lost to another run of its workflow, until it is closed or becomes current
//! again. It dispatches no tasks.

use std::collections::BTreeSet;

use replicator::{
    ids::RunKey,
    task::{Category, HistoryTask, ReplicationTask, TaskKind, TimerTask, TransferTask},
    workflow::state::execution::Phase,
};

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// The zombies of each cluster.
#[derive(Default)]
pub(super) struct ZombiesArePassive {
    zombies: BTreeSet<(usize, RunKey)>,
}

impl Checker for ZombiesArePassive {
    fn invariant(&self) -> &'static str {
        "only replication changes a zombie"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Restored { cluster, runs, .. } = seen {
            self.zombies.retain(|(of, _)| of != cluster);
            let zombies = runs.iter().filter(|state| state.execution.phase == Phase::Zombie);
            self.zombies.extend(zombies.map(|state| (*cluster, state.run.clone())));
        }
        let Observation::Committed { cluster, transaction, runs, .. } = seen else { return Ok(()) };
        for state in *runs {
            let key = (*cluster, state.run.clone());
            let is_zombie = state.execution.phase == Phase::Zombie;
            let was_zombie = if is_zombie { !self.zombies.insert(key) } else { self.zombies.remove(&key) };
            // Resyncing the run to a peer does not change it.
            let is_replicated = transaction.tasks.iter().any(|task| {
                let is_local_write = |kind: &TaskKind| {
                    matches!(kind, TaskKind::Replication(ReplicationTask::History(events)) if events.to.is_none())
                };
                task.run == state.run && is_local_write(&task.kind)
            });
            if was_zombie && is_zombie && is_replicated {
                return Err(Finding::of(&state.run, format!("cluster {cluster} writes to it")));
            }
            // Pending reapplications, the run's deletion and its timeout as a zombie do not count as work of its own.
            let is_exempt = |kind: &TaskKind| {
                matches!(
                    kind,
                    TaskKind::Transfer(TransferTask::Reapply | TransferTask::Delete)
                        | TaskKind::Timer(TimerTask::RunTimeout)
                )
            };
            let is_work = |task: &&HistoryTask| {
                matches!(task.kind.category(), Category::Transfer | Category::Timer) && !is_exempt(&task.kind)
            };
            let mut of_run = transaction.tasks.iter().filter(|task| task.run == state.run);
            if let Some(task) = of_run.find(is_work).filter(|_| is_zombie) {
                return Err(Finding::of(
                    &state.run,
                    format!("cluster {cluster} creates a task for it: {:?}", task.kind),
                ));
            }
        }
        Ok(())
    }
}
