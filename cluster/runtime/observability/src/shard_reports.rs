//! Turns the reports of shards into metrics and log lines.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use environment::Clock;
use metadata::Metadata;
use replicator::{
    ids::{ClusterId, NamespaceId, RunKey, ShardId},
    io::{CommitOutcome, Measure, Report},
    version::FailoverVersion,
};
use tracing::{debug, error, info, warn};

use crate::{metrics::Metrics, workflows::WorkflowMetrics};

impl Metrics {
    /// Returns a callback that counts the shards' reports, and logs those that matter to operators.
    #[must_use]
    pub fn reporter(
        &self,
        workflows: WorkflowMetrics,
        metadata: Metadata,
        now: Clock,
    ) -> Arc<dyn Fn(ShardId, Report) + Send + Sync> {
        let (metrics, promotions) = (self.clone(), Promotions::default());
        Arc::new(move |shard, report| {
            let families = metrics.families();
            let view = metadata.clusters().view();
            let name = |id: ClusterId| view.peer(id).map_or_else(|| id.to_string(), |peer| peer.name.to_string());
            let namespace = |id: NamespaceId| {
                metadata.namespaces().get_by_id(id).map_or_else(|| id.to_string(), |namespace| namespace.name.clone())
            };
            let path =
                |key: &RunKey| format!("{}/{}/{}", namespace(key.workflow.namespace), key.workflow.workflow, key.run);
            let unit = |measure| if measure == Measure::Size { "bytes" } else { "events" };
            match report {
                Report::Ready { range, tasks } => info!(%shard, %range, tasks, "shard is ready"),
                Report::OwnershipLost { outcome } => {
                    families.sharditem_acquisition_lost_count.inc();
                    warn!(%shard, is_certain = outcome == CommitOutcome::ShardOwnershipLost, "shard ownership is lost or uncertain; reacquiring");
                }
                Report::ConditionFailed { workflow } => {
                    let workflow = workflow.map(|key| format!("{}/{}", namespace(key.namespace), key.workflow));
                    warn!(%shard, workflow, "a conditional write failed; reloading the workflow");
                }
                Report::Promoted { namespace: id, version, unheard } => {
                    debug!(%shard, namespace = namespace(id), %version, unheard, "a shard serves the namespace");
                    families.namespace_promotions.inc();
                    if promotions.is_first(id, version, |id| metadata.namespaces().get_by_id(id).is_some()) {
                        info!(namespace = namespace(id), %version, "namespace is active here");
                    }
                }
                Report::Restored { namespaces } => {
                    warn!(%shard, namespaces, "the store was restored from a backup; resyncing from peers");
                }
                Report::Recovered { namespace: id } => {
                    info!(%shard, namespace = namespace(id), "namespace recovered from peers after the restore");
                }
                Report::Applied { from, written, .. } => {
                    let from = [name(from)];
                    families.replication_tasks_applied.with_label_values(&from).inc();
                    families.replication_latency.with_label_values(&from).observe(now().since(written).as_secs_f64());
                }
                Report::DigestDiffers { run, from } => {
                    let from = name(from);
                    families.replication_digest_mismatches.with_label_values(&[&from]).inc();
                    error!(%shard, run = path(&run), cluster = from, "digest mismatch: a peer's state differs after the same events");
                }
                Report::Quarantined { from, task, run, reason } => {
                    let from = name(from);
                    families.replication_tasks_failed.with_label_values(&[&from]).inc();
                    error!(%shard, cluster = from, %task, run = run.as_ref().map(path), reason, "cannot apply a peer's task; quarantined");
                }
                Report::Released { from, task, run } => {
                    info!(%shard, cluster = name(from), %task, run = path(&run), "a peer's task left quarantine");
                }
                Report::Gap { from: peer, is_new: true } | Report::GapAnnounced { to: peer, is_new: true } => {
                    info!(%shard, cluster = name(peer), "new peer; starting with a resync");
                }
                Report::Gap { from, .. } => {
                    warn!(%shard, cluster = name(from), "a peer deleted tasks that it had not sent; requesting a resync");
                }
                Report::GapAnnounced { to, .. } => {
                    warn!(%shard, cluster = name(to), "a peer was disconnected for too long and will be resynced");
                }
                Report::QueueLacksTasks { to } => {
                    error!(%shard, cluster = name(to), "the replication queue has lost tasks that a peer may lack");
                }
                Report::RolledBack { seen_by, task } => {
                    error!(%shard, %task, seen_by = seen_by.map(name), "the database has lost writes of a shard");
                }
                Report::UnknownNamespace { namespace, from } => {
                    warn!(%shard, namespace_id = %namespace, cluster = name(from), "dropping a peer's tasks of an unknown namespace");
                }
                Report::MemberEvicted { namespace: id, cluster } => {
                    warn!(%shard, namespace = namespace(id), cluster = name(cluster), "a cluster is evicted: hidden runs no longer wait for it");
                }
                Report::FormerMemberSilent { namespace: id, cluster } => {
                    warn!(%shard, namespace = namespace(id), cluster = name(cluster), "recovering without a former member: runs that only it knows as closed may run again");
                }
                // The scrubber logs what it finds, once.
                Report::Damaged { .. } => {}
                Report::UnreadableRun { run, to, reason } => {
                    error!(%shard, run = path(&run), cluster = name(to), reason, "cannot read a run; the peer's resync omits it");
                }
                Report::Conflict { run, won, lost } => {
                    families.replication_conflicts.with_label_values(&[namespace(run.workflow.namespace)]).inc();
                    info!(%shard, run = path(&run), %won, %lost, "a run's history diverged; the current branch changed");
                }
                // Only the log of failovers tells whether these are a loss, so its package counts them.
                Report::EventsLost { .. } => {}
                Report::Decided { namespace: id, task_queue, milestone } => {
                    workflows.count(&namespace(id), &task_queue, &milestone);
                }
                Report::HistoryLimitWarning { run, measure, now } => {
                    let namespace = namespace(run.workflow.namespace);
                    warn!(%shard, namespace, run = path(&run), measure = unit(measure), now, "the history of a run is large");
                }
                Report::StateLimitWarning { run, bytes } => {
                    warn!(%shard, namespace = namespace(run.workflow.namespace), run = path(&run), bytes, "the state of a run is large");
                }
                Report::HistoryLimitExceeded { run, measure, now } => {
                    let namespace = namespace(run.workflow.namespace);
                    warn!(%shard, namespace, run = path(&run), measure = unit(measure), now, "a run was terminated: its history is too large");
                }
                Report::Reapplied { from, into, given, known, lost } => {
                    for (outcome, count) in [("given", given), ("known", known), ("lost", lost)] {
                        let labels = [&namespace(from.workflow.namespace), outcome];
                        families.replication_reapplied.with_label_values(&labels).inc_by(count as u64);
                    }
                    info!(%shard, from = path(&from), into = into.map(|run| run.to_string()), given, known, lost, "processed the inputs of losing branches for reapplication");
                }
            }
        })
    }
}

/// The highest version under which each namespace has become active. Every shard reports the same promotion.
#[derive(Default)]
struct Promotions(Mutex<BTreeMap<NamespaceId, FailoverVersion>>);

impl Promotions {
    /// Whether no shard has reported this promotion yet. `exists` tells which namespaces must be remembered.
    fn is_first(&self, namespace: NamespaceId, version: FailoverVersion, exists: impl Fn(NamespaceId) -> bool) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.get(&namespace).is_some_and(|highest| version <= *highest) {
            return false;
        }
        // Pruning only at these sizes keeps an evacuation of many namespaces linear.
        if known.insert(namespace, version).is_none() && known.len().is_power_of_two() {
            known.retain(|id, _| *id == namespace || exists(*id));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_shard_announces_a_promotion() {
        let promotions = Promotions::default();
        let reports = [(1, 2), (1, 2), (2, 2), (1, 102), (1, 2), (1, 102)];
        let firsts = reports.map(|(id, version)| {
            promotions.is_first(NamespaceId::from_bytes([id; 16]), FailoverVersion(version), |_| true)
        });
        assert_eq!(firsts, [true, false, true, true, false, false]);
    }
}
