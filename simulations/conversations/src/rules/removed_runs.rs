//! A removed run stays removed. Its tombstone waits for each cluster that has the run open, and for none that never
//! had it.

use std::{collections::BTreeMap, sync::Arc};

use replicator::{
    ids::RunKey,
    io::Transaction,
    task::{TaskKind, Tombstone},
    time::Timestamp,
    workflow::MutableState,
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::name,
};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};
use crate::testbed::{id_of, number_of};

#[derive(Default)]
pub(super) struct RemovedRuns {
    /// The last state of each run that each cluster has removed.
    removed: BTreeMap<(usize, RunKey), Arc<MutableState>>,
    /// When each pair of clusters was last connected.
    last_connected: BTreeMap<(usize, usize), Timestamp>,
    /// Whether an operator has skipped a task. Its run then stays unchanged in that cluster.
    has_skipped: bool,
}

impl Rule for RemovedRuns {
    fn invariant(&self) -> &'static str {
        "what is removed stays removed, and leaves little behind"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, now) = (context.at, context.testbed.now);
        self.last_connected
            .extend(context.testbed.peers(at).into_iter().flat_map(|peer| [((at, peer), now), ((peer, at), now)]));
        match *observed {
            _ if context.past.had(&[Disturbance::Restore]) => {}
            ClusterEvent::Step("skip", _) => self.has_skipped = true,
            ClusterEvent::Committed(transaction, before) => {
                for (_, run) in context.written(transaction, before).filter(|(old, _)| old.is_none()) {
                    self.removed.remove(&(at, run.run.clone())).map_or(Ok(()), |old| check_recreated(context, &old))?;
                }
                for old in before.iter().filter(|old| context.here().state(&old.run).is_none()) {
                    self.removed.insert((at, old.run.clone()), old.clone());
                    if has_expired(context, old) {
                        self.check_tombstone(context, old, tombstone(transaction, old))?;
                    }
                }
            }
            ClusterEvent::Idle if !context.past.deleted.is_empty() && is_caught_up(context, 100) => {
                self.check_deleted(context)?
            }
            _ => {}
        }
        Ok(())
    }
}

impl RemovedRuns {
    /// Checks a run that retention has removed.
    fn check_tombstone(&self, context: Context<'_>, old: &MutableState, tombstone: Option<&Tombstone>) -> Verdict {
        let (here, awaits) = (context.here(), tombstone.map_or(&[][..], |it| &it.awaits));
        let versions = old.histories.all().iter().flat_map(|history| history.versions.items());
        let writers = Vec::from_iter(versions.filter_map(|item| here.federation.topology.owner(item.version)));
        for (peer, other) in context.testbed.clusters.iter().enumerate().filter(|(peer, _)| *peer != context.at) {
            // A peer receives a third cluster's runs from that cluster.
            let is_ours = writers.iter().all(|writer| [context.at, peer].contains(&number_of(*writer)));
            let is_open = other.state(&old.run).is_some_and(|run| run.is_open());
            let is_removed = here.federation.topology.name_of(id_of(peer)).is_none();
            if is_open && is_ours && !self.has_skipped && (is_removed || !context.past.had(&[Disturbance::StreamLoss]))
            {
                require(awaits.contains(&id_of(peer)), "a cluster that has the run open will be notified")?;
            }
            let is_later = self
                .last_connected
                .get(&(context.at, peer))
                .is_some_and(|last_connected| *last_connected < old.execution.start.time);
            if is_later
                && !context.past.had(&[
                    Disturbance::NamespaceChange,
                    Disturbance::Restart,
                    Disturbance::ChannelFault,
                    Disturbance::Forgery,
                ])
            {
                require(!awaits.contains(&id_of(peer)), "nothing is kept for a cluster that never had the run")?;
            }
        }
        Ok(())
    }

    /// A run that a caller deleted is hidden or erased everywhere, unless there was a conflict.
    fn check_deleted(&self, context: Context<'_>) -> Verdict {
        if context.past.had(&[Disturbance::NamespaceChange, Disturbance::Forgery]) {
            return Ok(());
        }
        let deleted = self.removed.iter().filter(|((at, _), old)| *at == context.at && !has_expired(context, old));
        let cluster_with =
            |run| context.testbed.clusters.iter().position(|other| other.state(run).is_some_and(|it| it.is_visible()));
        same(
            "a cluster that has a deleted run",
            deleted.filter_map(|((_, run), _)| cluster_with(run)).next().map(name),
            None,
        )
    }
}

/// Whether a run's retention has ended without the run being deleted first.
fn has_expired(context: Context<'_>, run: &MutableState) -> bool {
    let is_kept = context.here().records.get(&run.run.workflow.namespace).is_some_and(|record| !record.is_removed());
    let is_due = run.execution.close().is_some_and(|close| close.delete_after <= context.testbed.now);
    is_kept && is_due && run.is_visible()
}

fn tombstone<'a>(transaction: &'a Transaction, old: &MutableState) -> Option<&'a Tombstone> {
    transaction.tasks.iter().filter(|task| task.run == old.run).find_map(|task| match &task.kind {
        TaskKind::Tombstone(tombstone) => Some(&**tombstone),
        _ => None,
    })
}

/// Checks a removed run that has reappeared. Only a cluster that continued the run, or a resync, may cause that.
fn check_recreated(context: Context<'_>, old: &MutableState) -> Verdict {
    let position = |run: &MutableState| (run.last_write_version(), run.next_event_id());
    let others = context.testbed.clusters.iter().enumerate().filter(|(at, _)| *at != context.at);
    let was_continued = others.filter_map(|(_, other)| other.state(&old.run)).any(|run| position(old) < position(run));
    let is_resynced = has_expired(context, old) && context.here().shard.pending_resyncs().next().is_some();
    require(was_continued || is_resynced, "a late task does not recreate a removed run")
}
