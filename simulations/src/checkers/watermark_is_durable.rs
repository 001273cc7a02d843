//! A peer's task is acknowledged only once it is durable, and no cluster deletes a task that a peer lacks.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{ClusterId, NamespaceId, RunKey, ShardId, TaskId, shard_of},
    io::Report,
    task::{HistoryTask, Removal, ReplicationTask, TaskKind, WrittenBatch},
    version::{VersionHistories, VersionHistoryItem},
};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    plan::{Plan, StepKind},
    trace::name,
    world::cluster_id,
};

/// Tracks the tasks that each cluster has sent and received.
pub(super) struct WatermarkIsDurable {
    shards: Vec<u32>,
    /// Whether tasks that a peer lacks may be deleted. The peer is then resynced, and eventually has everything.
    is_bounded: bool,
    /// The replication tasks that each shard wrote.
    outgoing: BTreeMap<(usize, ShardId), BTreeMap<TaskId, Outgoing>>,
    have: BTreeMap<(usize, RunKey), VersionHistories>,
    /// The version histories of runs when a cluster removed them. A run that comes back lacks its losing branches.
    had: BTreeMap<(usize, RunKey), Vec<VersionHistories>>,
    /// Quarantined tasks: the cluster that holds them, the source cluster, the source shard, and the task id there.
    quarantined: BTreeSet<(usize, usize, ShardId, TaskId)>,
    /// Clusters that joined late. They receive earlier runs in their current state.
    late: BTreeSet<usize>,
    /// Runs that a cluster tombstoned. It drops late tasks for them.
    tombstoned: BTreeMap<(usize, RunKey), Removal>,
    /// Runs that a cluster removed. If no other cluster can have such a run open, the removal is not replicated.
    removed: BTreeSet<(usize, RunKey)>,
    /// Namespaces whose tasks a cluster dropped because it did not know them. It is resynced once it does.
    unknown_namespaces: BTreeSet<(usize, NamespaceId)>,
    /// Pairs of a cluster that announced deleted tasks and the peer that it notified. That peer requests a resync.
    gaps: BTreeSet<(usize, usize)>,
    /// The acknowledged watermarks, so that each task is checked once.
    watermarks: BTreeMap<(usize, ShardId, usize, ShardId), TaskId>,
}

/// A replication task.
struct Outgoing {
    /// The run and the successor that it started, each with its last event.
    runs: Vec<(RunKey, VersionHistoryItem)>,
    /// The only peer that the task is for; `None` means all peers.
    to: Option<ClusterId>,
}

impl Outgoing {
    fn is_for(&self, peer: usize) -> bool {
        self.to.is_none_or(|to| to == cluster_id(peer))
    }
}

impl WatermarkIsDurable {
    pub(super) fn new(plan: &Plan) -> Self {
        let (outgoing, have, quarantined, tombstoned, removed, unknown_namespaces, gaps, watermarks) =
            Default::default();
        let leaving = plan.steps.iter().filter_map(|step| match step.what {
            StepKind::Leave(cluster) => Some(cluster),
            _ => None,
        });
        Self {
            shards: plan.shards.clone(),
            is_bounded: plan.backlog.is_some(),
            outgoing,
            have,
            had: BTreeMap::new(),
            quarantined,
            late: plan.late.iter().copied().chain(leaving).collect(),
            tombstoned,
            removed,
            unknown_namespaces,
            gaps,
            watermarks,
        }
    }

    fn has(&self, cluster: usize, run: &RunKey, item: VersionHistoryItem) -> bool {
        let key = (cluster, run.clone());
        self.have
            .get(&key)
            .into_iter()
            .chain(self.had.get(&key).into_iter().flatten())
            .any(|histories| histories.containing(item).is_some())
    }

    fn check(
        &self,
        cluster: usize,
        source: (usize, ShardId),
        task: TaskId,
        outgoing: &Outgoing,
        exemptions: &mut Exemptions,
    ) -> Result<(), Finding> {
        let lacking =
            outgoing.runs.iter().find(|(run, item)| self.lacks(cluster, source, task, run, *item, exemptions));
        lacking.map_or(Ok(()), |(run, item)| {
            Err(Finding::of(
                run,
                format!("task {} extends to {item}, which is not durable in {}", task.0, name(cluster)),
            ))
        })
    }

    fn lacks(
        &self,
        cluster: usize,
        source: (usize, ShardId),
        task: TaskId,
        run: &RunKey,
        item: VersionHistoryItem,
        exemptions: &mut Exemptions,
    ) -> bool {
        if self.has(cluster, run, item) || self.quarantined.contains(&(cluster, source.0, source.1, task)) {
            return false;
        }
        let is_resynced = self.gaps.contains(&(source.0, cluster));
        let is_unknown_namespace = self.unknown_namespaces.contains(&(cluster, run.workflow.namespace));
        // The cluster that removed the run replicates the removal instead.
        let is_tombstoned = [source.0, cluster]
            .iter()
            .any(|by| self.tombstoned.get(&(*by, run.clone())).is_some_and(|removal| removal.covers(item)));
        let exemption = first_applicable([
            (is_tombstoned || self.removed.contains(&(source.0, run.clone())), Exemption::TaskOfRemovedRun),
            (is_resynced, Exemption::TaskAfterGap),
            (is_unknown_namespace, Exemption::TaskOfUnknownNamespace),
            (self.late.contains(&cluster), Exemption::TaskForLateOrRestoredCluster),
        ]);
        let Some(exemption) = exemption else { return true };
        exemptions.hit(exemption);
        false
    }
}

impl Checker for WatermarkIsDurable {
    fn invariant(&self) -> &'static str {
        "acknowledged replication tasks are durable, and tasks that a peer lacks are retained"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Reported { cluster, report: Report::UnknownNamespace { namespace, .. } } => {
                self.unknown_namespaces.insert((*cluster, *namespace));
                Ok(())
            }
            // Clusters drop the tasks of a removed namespace.
            Observation::NamespaceRemoved { namespace } => {
                self.unknown_namespaces.extend((0..self.shards.len()).map(|cluster| (cluster, *namespace)));
                Ok(())
            }
            Observation::Reported { cluster, report: Report::Recovered { .. } } => {
                self.gaps.extend((0..self.shards.len()).map(|to| (*cluster, to)));
                Ok(())
            }
            Observation::Reported { cluster, report: Report::GapAnnounced { to, .. } } => {
                let to = usize::try_from(to.0 - 1).expect("a known cluster");
                self.gaps.insert((*cluster, to));
                Ok(())
            }
            // The cluster is resynced, and continues replicating from the position in its backup.
            Observation::Restored { cluster, runs, store, .. } => {
                self.late.insert(*cluster);
                self.have.retain(|(of, _), _| of != cluster);
                self.outgoing.retain(|(of, _), _| of != cluster);
                self.watermarks.retain(|(by, _, source, _), _| by != cluster && source != cluster);
                self.have.extend(runs.iter().map(|state| ((*cluster, state.run.clone()), state.histories.clone())));
                for (shard, task) in store.tasks() {
                    self.outgoing.entry((*cluster, shard)).or_default().extend(outgoing_of(task));
                }
                Ok(())
            }
            Observation::Committed { cluster, transaction, runs, .. } => {
                for state in *runs {
                    self.have.insert((*cluster, state.run.clone()), state.histories.clone());
                }
                for key in transaction.removed().map(|run| (*cluster, run.clone())) {
                    self.had.entry(key.clone()).or_default().extend(self.have.get(&key).cloned());
                    self.removed.insert(key);
                }
                for task in &transaction.tasks {
                    match &task.kind {
                        TaskKind::Quarantined(kept) => {
                            let source = usize::try_from(kept.cluster.0 - 1).expect("a known cluster");
                            self.quarantined.insert((*cluster, source, kept.shard, kept.source));
                        }
                        TaskKind::Tombstone(tombstone) => {
                            self.tombstoned.insert((*cluster, task.run.clone()), tombstone.removal.clone());
                        }
                        _ => {}
                    }
                }
                let outgoing = self.outgoing.entry((*cluster, transaction.shard)).or_default();
                outgoing.extend(transaction.tasks.iter().filter_map(outgoing_of));
                let Some(replicated) = transaction.replicated else { return Ok(()) };
                let kept = outgoing.split_off(&replicated.next());
                let released = std::mem::replace(outgoing, kept);
                for (task, outgoing) in released {
                    for peer in (0..self.shards.len()).filter(|peer| peer != cluster && outgoing.is_for(*peer)) {
                        let result = self.check(peer, (*cluster, transaction.shard), task, &outgoing, exemptions);
                        exemptions.excuse(result, self.is_bounded, Exemption::TaskDroppedFromBoundedBacklog)?;
                    }
                }
                Ok(())
            }
            Observation::WatermarkAcked { by, by_shard, source, source_shard, low } => {
                let key = (*by, *by_shard, *source, *source_shard);
                let before = self.watermarks.get(&key).copied().unwrap_or_default();
                if *low > before {
                    self.watermarks.insert(key, *low);
                    let outgoing = self.outgoing.get(&(*source, *source_shard));
                    let tasks = outgoing.into_iter().flat_map(|outgoing| outgoing.range(before..*low));
                    for (task, outgoing) in tasks.filter(|(_, outgoing)| outgoing.is_for(*by)) {
                        let workflow = &outgoing.runs[0].0.workflow;
                        if shard_of(workflow.namespace, &workflow.workflow, self.shards[*by]) == *by_shard {
                            self.check(*by, (*source, *source_shard), *task, outgoing, exemptions)?;
                        }
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// What a task replicates, if it replicates events.
fn outgoing_of(task: &HistoryTask) -> Option<(TaskId, Outgoing)> {
    let TaskKind::Replication(ReplicationTask::History(events)) = &task.kind else { return None };
    let end = |batch: &WrittenBatch| {
        let last = batch.next.previous();
        let version = batch.versions.version_of(last).expect("it lies on its branch");
        VersionHistoryItem { event_id: last, version }
    };
    let next = events.new_run.as_ref().map(|(run, batch)| (RunKey { run: *run, ..task.run.clone() }, end(batch)));
    let runs = [(task.run.clone(), end(&events.batch))].into_iter().chain(next).collect();
    Some((task.key.id, Outgoing { runs, to: events.to }))
}
