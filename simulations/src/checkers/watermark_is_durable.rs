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
    plan::Plan,
    trace::name,
    world::cluster_id,
};

/// Tracks the tasks that each cluster has sent and received.
#[derive(Default)]
pub(super) struct WatermarkIsDurable {
    shards: Vec<u32>,
    /// Whether tasks that a peer lacks may be deleted. The peer is then resynced, and eventually has everything.
    is_bounded: bool,
    /// Whether a quarantined task may be acknowledged. Temporal takes an acknowledgement for proof that it is applied.
    may_ack_quarantined: bool,
    /// The replication tasks that each shard wrote.
    outgoing: BTreeMap<(usize, ShardId), BTreeMap<TaskId, Outgoing>>,
    /// The transaction that wrote each task. It is retained after the task's deletion, which a restore may undo.
    written_in: BTreeMap<(usize, ShardId, TaskId), u64>,
    have: BTreeMap<(usize, RunKey), VersionHistories>,
    /// The version histories of runs when a cluster removed them. A run that comes back lacks its losing branches.
    had: BTreeMap<(usize, RunKey), Vec<VersionHistories>>,
    /// Quarantined tasks: the cluster that holds them, the source cluster, the source shard, and the task id there.
    quarantined: BTreeSet<(usize, usize, ShardId, TaskId)>,
    /// Clusters that were restored. They delete their queues, and then announce a gap.
    restored: BTreeSet<usize>,
    /// The number of transactions so far.
    commits: u64,
    /// By source and peer: a resync covers the tasks of the transactions up to this one.
    resynced: BTreeMap<(usize, usize), u64>,
    /// The clusters that are members of every namespace, and have synchronized them.
    members: BTreeSet<usize>,
    /// Runs that a cluster tombstoned. It drops late tasks for them.
    tombstoned: BTreeMap<(usize, RunKey), Removal>,
    /// Runs that a cluster removed. If no other cluster can have such a run open, the removal is not replicated.
    removed: BTreeSet<(usize, RunKey)>,
    removed_namespaces: BTreeSet<NamespaceId>,
    /// The acknowledged watermarks, so that each task is checked once.
    watermarks: BTreeMap<(usize, ShardId, usize, ShardId), TaskId>,
}

/// A replication task.
struct Outgoing {
    /// The run and the successor that it started, each with its last event.
    runs: Vec<(RunKey, VersionHistoryItem)>,
    /// The only peer that the task is for; `None` means all peers.
    to: Option<ClusterId>,
    /// The number of its transaction.
    commit: u64,
}

impl Outgoing {
    fn is_for(&self, peer: usize) -> bool {
        self.to.is_none_or(|to| to == cluster_id(peer))
    }
}

impl WatermarkIsDurable {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            shards: plan.shards.clone(),
            is_bounded: plan.backlog.is_some(),
            may_ack_quarantined: plan.temporal.is_none(),
            ..Self::default()
        }
    }

    /// Records that a resync covers everything that these sources have written for these peers so far.
    fn resync(&mut self, is_selected: impl Fn(usize, usize) -> bool) {
        let pairs = (0..self.shards.len()).flat_map(|source| (0..self.shards.len()).map(move |peer| (source, peer)));
        let selected = pairs.filter(|(source, peer)| is_selected(*source, *peer));
        self.resynced.extend(selected.map(|pair| (pair, self.commits)).collect::<Vec<_>>());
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
        let lacking = outgoing
            .runs
            .iter()
            .find(|(run, item)| self.lacks(cluster, source, (task, outgoing.commit), run, *item, exemptions));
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
        (task, commit): (TaskId, u64),
        run: &RunKey,
        item: VersionHistoryItem,
        exemptions: &mut Exemptions,
    ) -> bool {
        if self.has(cluster, run, item)
            || self.may_ack_quarantined && self.quarantined.contains(&(cluster, source.0, source.1, task))
        {
            return false;
        }
        let is_resynced = !self.members.contains(&cluster)
            || self.resynced.get(&(source.0, cluster)).is_some_and(|covered| commit <= *covered);
        let is_removed = self.removed.contains(&(source.0, run.clone()))
            || self.removed_namespaces.contains(&run.workflow.namespace);
        // The cluster that removed the run replicates the removal instead.
        let is_tombstoned = [source.0, cluster]
            .iter()
            .any(|by| self.tombstoned.get(&(*by, run.clone())).is_some_and(|removal| removal.covers(item)));
        let exemption = first_applicable([
            (is_tombstoned || is_removed, Exemption::TaskOfRemovedRun),
            (is_resynced, Exemption::TaskCoveredByResync),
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
            Observation::Reported { cluster, report: Report::UnknownNamespace { .. } }
            | Observation::Membership { cluster, is_complete: false } => {
                self.members.remove(cluster);
                Ok(())
            }
            Observation::Membership { cluster, is_complete: true } => {
                if self.members.insert(*cluster) {
                    self.resync(|_, peer| peer == *cluster);
                }
                Ok(())
            }
            // Clusters drop the tasks of a removed namespace.
            Observation::NamespaceRemoved { namespace } => {
                self.removed_namespaces.insert(*namespace);
                Ok(())
            }
            Observation::Reported { cluster, report: Report::Recovered { .. } } => {
                self.restored.insert(*cluster);
                Ok(())
            }
            Observation::Reported { cluster, report: Report::GapAnnounced { to, .. } } => {
                self.resync(|source, peer| source == *cluster && cluster_id(peer) == *to);
                Ok(())
            }
            // The cluster is resynced, and continues replicating from the position in its backup.
            Observation::Restored { cluster, runs, store, .. } => {
                self.members.remove(cluster);
                self.have.retain(|(of, _), _| of != cluster);
                self.outgoing.retain(|(of, _), _| of != cluster);
                self.watermarks.retain(|(by, _, source, _), _| by != cluster && source != cluster);
                self.have.extend(runs.iter().map(|state| ((*cluster, state.run.clone()), state.histories.clone())));
                for (shard, task) in store.tasks() {
                    let commit = self.written_in.get(&(*cluster, shard, task.key.id)).unwrap_or(&self.commits);
                    self.outgoing.entry((*cluster, shard)).or_default().extend(outgoing_of(task, *commit));
                }
                Ok(())
            }
            Observation::Committed { cluster, transaction, runs, .. } => {
                self.commits += 1;
                for state in *runs {
                    self.have.insert((*cluster, state.run.clone()), state.histories.clone());
                }
                for key in transaction.removed().map(|run| (*cluster, run.clone())) {
                    self.had.entry(key.clone()).or_default().extend(self.have.get(&key).cloned());
                    self.removed.insert(key);
                }
                for task in &transaction.tasks {
                    match task.kind.unwrapped() {
                        TaskKind::Replication(_) => {
                            self.written_in.insert((*cluster, transaction.shard, task.key.id), self.commits);
                        }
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
                outgoing.extend(transaction.tasks.iter().filter_map(|task| outgoing_of(task, self.commits)));
                let Some(replicated) = transaction.replicated else { return Ok(()) };
                let kept = outgoing.split_off(&replicated.next());
                let released = std::mem::replace(outgoing, kept);
                for (task, outgoing) in released {
                    for peer in (0..self.shards.len()).filter(|peer| peer != cluster && outgoing.is_for(*peer)) {
                        let result = self.check(peer, (*cluster, transaction.shard), task, &outgoing, exemptions);
                        let may_drop = self.is_bounded || self.restored.contains(cluster);
                        exemptions.excuse(result, may_drop, Exemption::TaskDroppedFromBoundedBacklog)?;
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
fn outgoing_of(task: &HistoryTask, commit: u64) -> Option<(TaskId, Outgoing)> {
    let TaskKind::Replication(ReplicationTask::History(events)) = &task.kind else { return None };
    let end = |batch: &WrittenBatch| {
        let last = batch.next.previous();
        let version = batch.versions.version_of(last).expect("it lies on its branch");
        VersionHistoryItem { event_id: last, version }
    };
    let next = events.new_run.as_ref().map(|(run, batch)| (RunKey { run: *run, ..task.run.clone() }, end(batch)));
    let runs = [(task.run.clone(), end(&events.batch))].into_iter().chain(next).collect();
    Some((task.key.id, Outgoing { runs, to: events.to, commit }))
}
