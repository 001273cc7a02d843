//! A shard that has reported the end of its writes for a namespace writes nothing more for it, whether the namespace is
//! being handed over or is active elsewhere. The new side continues from there.

use std::collections::BTreeMap;

use proto::temporal::api::enums::v1::WorkflowTaskFailedCause;
use replicator::{
    history::{HistoryBatch, event::Attributes},
    ids::NamespaceId,
    io::{Frame, Transaction},
    placement::VersionMap,
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
    workflow::conflicts::{reapplied, reapplied::CLOSED_REMOTELY_REASON},
};

use super::{World, shards::NodeId};
use crate::{checkers::Finding, damage::Damage, exemption::Exemption};

/// The writes that a shard has guaranteed not to make.
#[derive(Clone)]
pub(super) struct WriteBan {
    until: Timestamp,
    below: VersionMap,
}

impl World {
    /// A shard reports that a namespace is drained to the new side, while its writes are paused.
    pub(super) fn on_drained(&mut self, id: NodeId, namespace: NamespaceId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let pause = self.clusters[node.cluster].records[&namespace].replication_state.pause();
        if let Some(pause) = pause {
            node.write_bans.insert(
                namespace,
                WriteBan { until: pause.until, below: VersionMap::uniform(FailoverVersion(i64::MAX)).only(&pause.ids) },
            );
        }
    }

    /// A shard announces to a peer that it has stopped writing under earlier versions of the namespaces that are active
    /// elsewhere.
    pub(super) fn on_frame_sent(&mut self, id: NodeId, frame: &Frame) {
        let Frame::Tasks(messages) = frame else { return };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        for quiesced in messages.meridian.iter().flat_map(|extension| &extension.settled) {
            if let Ok(namespace) = NamespaceId::parse(&quiesced.namespace_id) {
                let ban = WriteBan {
                    until: Timestamp::MAX,
                    below: VersionMap::from_wire(quiesced.failover_version, &quiesced.version_map),
                };
                node.write_bans.insert(namespace, ban);
            }
        }
    }

    /// Checks a shard's write. The shard may still close a losing run of its own. After a restore, peers send its
    /// earlier writes back to it.
    pub(super) fn check_write_ban(&mut self, id: NodeId, transaction: &Transaction) {
        let Some((node, run)) = self.nodes.get(&id).zip(transaction.runs.first()) else { return };
        let Some(ban) = node.write_bans.get(&run.run.workflow.namespace) else { return };
        let topology = &self.clusters[node.cluster].topology;
        // The same write may replicate a peer's run, which may begin with old events of this cluster.
        let is_replicated = |branch| {
            transaction.tasks.iter().any(|task| match &task.kind {
                TaskKind::Replication(ReplicationTask::History(event_range)) => {
                    event_range.to.is_none() && event_range.batch.branch.id == branch
                }
                _ => false,
            })
        };
        let own = transaction.history.iter().filter(|write| is_replicated(write.branch));
        // Only the last batch of each run counts. A losing run's speculative task is written in a batch before its
        // close.
        let last: BTreeMap<_, _> = own.map(|write| (write.branch, &write.events)).collect();
        let batches = last.into_values().filter_map(|events| HistoryBatch::from_bytes(events.clone()).ok());
        let is_in_force = self.local_time(node.cluster) < ban.until;
        let banned = batches.filter(|batch| {
            is_in_force
                && topology.is_mine(batch.version())
                && batch.version() < *ban.below.get(&run.run.workflow.workflow)
        });
        let (closes, others): (Vec<_>, Vec<_>) = banned.partition(ends_a_run);
        self.coverage.exemptions.hit_if(!closes.is_empty(), Exemption::CloseAfterEndOfWrites);
        let has_lost_task = self.clusters[node.cluster].store.damage.ever.get(&run.run) == Some(&Damage::DropTask);
        let (flushes, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| has_lost_task && is_flush(it));
        self.coverage.exemptions.hit_if(!flushes.is_empty(), Exemption::FlushAfterLostTask);
        if let Some(version) = others.first().map(HistoryBatch::version) {
            let writer = format!("shard {} of {}", node.shard.0, crate::trace::name(node.cluster));
            let finding = Finding::of(&run.run, format!("{writer} writes under {version}"));
            self.report_violation(
                "a shard does not write to a namespace after reporting the end of its writes",
                finding,
            );
        }
    }
}

/// Whether the events end a workflow task because of a failover.
fn is_flush(batch: &HistoryBatch) -> bool {
    batch.events().iter().any(|event| {
        matches!(&event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(failed))
            if failed.cause() == WorkflowTaskFailedCause::FailoverCloseCommand)
    })
}

/// Whether the events terminate a run that has lost. Its buffered inputs are written with its close.
fn ends_a_run(batch: &HistoryBatch) -> bool {
    matches!(batch.events().last().and_then(|event| event.attributes.as_ref()),
        Some(Attributes::WorkflowExecutionTerminatedEventAttributes(end))
            if [reapplied::LOST_REASON, reapplied::CONTINUED_REMOTELY_REASON, CLOSED_REMOTELY_REASON].contains(&&*end.reason))
}
