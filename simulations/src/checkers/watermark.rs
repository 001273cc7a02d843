//! A peer's task is acknowledged only once it is durable, and no cluster deletes a task that a peer lacks.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{ClusterId, NamespaceId, RunKey, ShardId, TaskId, shard_of},
    io::Report,
    task::{HistoryTask, Removal, ReplicationTask, TaskKind, WrittenBatch},
    version::{VersionHistories, VersionHistoryItem},
};

use super::{Checker, Finding, Seen};
use crate::{
    plan::{Plan, What},
    trace::name,
    world::cluster_id,
};

/// Tracks the tasks that each cluster has sent and received.
pub(super) struct Watermark {
    shards: Vec<u32>,
    /// Whether tasks that a peer lacks may be deleted. The peer is then resynced, and eventually has everything.
    is_bounded: bool,
    /// The replication tasks that each shard wrote.
    told: BTreeMap<(usize, ShardId), BTreeMap<TaskId, Told>>,
    have: BTreeMap<(usize, RunKey), VersionHistories>,
    /// The version histories of runs when a cluster removed them. A run that comes back lacks its losing branches.
    had: BTreeMap<(usize, RunKey), Vec<VersionHistories>>,
    /// Quarantined tasks: the cluster that holds them, the source cluster, the source shard, and the task id there.
    kept: BTreeSet<(usize, usize, ShardId, TaskId)>,
    /// Clusters that joined late. They receive earlier runs in their current state.
    late: BTreeSet<usize>,
    /// Runs that a cluster tombstoned. It drops late tasks for them.
    buried: BTreeMap<(usize, RunKey), Removal>,
    /// Runs that a cluster removed. If no other cluster can have such a run open, the removal is not replicated.
    removed: BTreeSet<(usize, RunKey)>,
    /// Namespaces whose tasks a cluster dropped because it did not know them. It is resynced once it does.
    forsaken: BTreeSet<(usize, NamespaceId)>,
    /// Pairs of a cluster that announced deleted tasks and the peer that it notified. That peer requests a resync.
    gaps: BTreeSet<(usize, usize)>,
    /// The acknowledged watermarks, so that each task is checked once.
    marks: BTreeMap<(usize, ShardId, usize, ShardId), TaskId>,
}

/// A replication task.
struct Told {
    /// The run and the successor that it started, each with its last event.
    runs: Vec<(RunKey, VersionHistoryItem)>,
    /// The only peer that the task is for; `None` means all peers.
    to: Option<ClusterId>,
}

impl Told {
    fn is_for(&self, peer: usize) -> bool {
        self.to.is_none_or(|to| to == cluster_id(peer))
    }
}

impl Watermark {
    pub(super) fn new(plan: &Plan) -> Self {
        let (told, have, kept, buried, removed, forsaken, gaps, marks) = Default::default();
        let leaving = plan.steps.iter().filter_map(|step| match step.what {
            What::Leave(cluster) => Some(cluster),
            _ => None,
        });
        Self {
            shards: plan.shards.clone(),
            is_bounded: plan.backlog.is_some(),
            told,
            have,
            had: BTreeMap::new(),
            kept,
            late: plan.late.iter().copied().chain(leaving).collect(),
            buried,
            removed,
            forsaken,
            gaps,
            marks,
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

    fn check(&self, cluster: usize, source: (usize, ShardId), task: TaskId, told: &Told) -> Result<(), Finding> {
        let lacking = told.runs.iter().find(|(run, item)| self.lacks(cluster, source, task, run, *item));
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
    ) -> bool {
        let is_told_anew = self.gaps.contains(&(source.0, cluster));
        let is_forsaken = self.forsaken.contains(&(cluster, run.workflow.namespace));
        // The cluster that removed the run replicates the removal instead.
        let is_buried = [source.0, cluster]
            .iter()
            .any(|by| self.buried.get(&(*by, run.clone())).is_some_and(|removal| removal.covers(item)));
        !(is_told_anew
            || is_forsaken
            || is_buried
            || self.removed.contains(&(source.0, run.clone()))
            || self.late.contains(&cluster)
            || self.has(cluster, run, item)
            || self.kept.contains(&(cluster, source.0, source.1, task)))
    }
}

impl Checker for Watermark {
    fn promise(&self) -> &'static str {
        "acknowledged replication tasks are durable, and tasks that a peer lacks are retained"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        match seen {
            Seen::Reported { cluster, report: Report::Forsaken { namespace, .. } } => {
                self.forsaken.insert((*cluster, *namespace));
                Ok(())
            }
            // Clusters drop the tasks of a removed namespace.
            Seen::Removed { namespace } => {
                self.forsaken.extend((0..self.shards.len()).map(|cluster| (cluster, *namespace)));
                Ok(())
            }
            Seen::Reported { cluster, report: Report::Recovered { .. } } => {
                self.gaps.extend((0..self.shards.len()).map(|to| (*cluster, to)));
                Ok(())
            }
            Seen::Reported { cluster, report: Report::GapTold { to, .. } } => {
                let to = usize::try_from(to.0 - 1).expect("a known cluster");
                self.gaps.insert((*cluster, to));
                Ok(())
            }
            // The cluster is resynced, and continues replicating from the position in its backup.
            Seen::Restored { cluster, runs, store, .. } => {
                self.late.insert(*cluster);
                self.have.retain(|(of, _), _| of != cluster);
                self.told.retain(|(of, _), _| of != cluster);
                self.marks.retain(|(by, _, source, _), _| by != cluster && source != cluster);
                self.have.extend(runs.iter().map(|state| ((*cluster, state.run.clone()), state.histories.clone())));
                for (shard, task) in store.tasks() {
                    self.told.entry((*cluster, shard)).or_default().extend(told_by(task));
                }
                Ok(())
            }
            Seen::Committed { cluster, transaction, runs, .. } => {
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
                            self.kept.insert((*cluster, source, kept.shard, kept.source));
                        }
                        TaskKind::Tombstone(tombstone) => {
                            self.buried.insert((*cluster, task.run.clone()), tombstone.removal.clone());
                        }
                        _ => {}
                    }
                }
                let told = self.told.entry((*cluster, transaction.shard)).or_default();
                told.extend(transaction.tasks.iter().filter_map(told_by));
                let Some(replicated) = transaction.replicated else { return Ok(()) };
                let kept = told.split_off(&replicated.next());
                let let_go = std::mem::replace(told, kept);
                if self.is_bounded {
                    return Ok(());
                }
                for (task, told) in let_go {
                    for peer in (0..self.shards.len()).filter(|peer| peer != cluster && told.is_for(*peer)) {
                        self.check(peer, (*cluster, transaction.shard), task, &told)?;
                    }
                }
                Ok(())
            }
            Seen::Acked { by, by_shard, source, source_shard, low } => {
                let key = (*by, *by_shard, *source, *source_shard);
                let before = self.marks.get(&key).copied().unwrap_or_default();
                if *low > before {
                    self.marks.insert(key, *low);
                    let told = self.told.get(&(*source, *source_shard));
                    let tasks = told.into_iter().flat_map(|told| told.range(before..*low));
                    for (task, told) in tasks.filter(|(_, told)| told.is_for(*by)) {
                        let workflow = &told.runs[0].0.workflow;
                        if shard_of(workflow.namespace, &workflow.workflow, self.shards[*by]) == *by_shard {
                            self.check(*by, (*source, *source_shard), *task, told)?;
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
fn told_by(task: &HistoryTask) -> Option<(TaskId, Told)> {
    let TaskKind::Replication(ReplicationTask::History(stretch)) = &task.kind else { return None };
    let end = |batch: &WrittenBatch| {
        let last = batch.next.previous();
        let version = batch.versions.version_of(last).expect("it lies on its branch");
        VersionHistoryItem { event_id: last, version }
    };
    let next = stretch.new_run.as_ref().map(|(run, batch)| (RunKey { run: *run, ..task.run.clone() }, end(batch)));
    let runs = [(task.run.clone(), end(&stretch.batch))].into_iter().chain(next).collect();
    Some((task.key.id, Told { runs, to: stretch.to }))
}
