//! The stored form of a task: its position in the queue is the row's key, and the rest is the row's value.

use alloc::{boxed::Box, vec::Vec};
use core::fmt;

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1::{self as wire, task::Kind},
    temporal::server::api::history::v1 as history,
};

use super::{
    Category, ExpiredBranch, HistoryReplicationTask, HistoryTask, Offer, OutdatedDispatch, Overflow, Quarantined,
    Removal, ReplicationTask, TaskKey, TaskKind, TimerTask, Tombstone, TransferTask, WrittenBatch,
    removal::{items, versions},
};
use crate::{
    ids::{ClusterId, EventId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    seal::{self, Opened},
    time::Timestamp,
    version::{Base, FailoverVersion, VersionHistoryItem, histories::BranchHistory},
};

impl HistoryTask {
    /// The value of the task's row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let nothing = wire::TaskNothing {};
        let attempt = |scheduled: EventId, attempt| wire::TaskAttempt { scheduled: scheduled.0, attempt };
        let kind = match self.kind.unwrapped() {
            TaskKind::Overflow(_) => unreachable!("a task is moved to the overflow queue once"),
            TaskKind::Unreadable(_) => unreachable!("a damaged task is never written"),
            TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Workflow { scheduled, attempt: n })) => {
                Kind::TransferWorkflow(attempt(*scheduled, *n))
            }
            TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Activity { scheduled, attempt: n })) => {
                Kind::TransferActivity(attempt(*scheduled, *n))
            }
            TaskKind::Transfer(TransferTask::Dispatch(offer)) => Kind::TransferDispatch(offer.to_wire()),
            TaskKind::Transfer(TransferTask::Reapply) => Kind::TransferReapply(nothing),
            TaskKind::Transfer(TransferTask::Delete) => Kind::TransferDelete(nothing),
            TaskKind::Transfer(TransferTask::Call) => Kind::TransferCall(nothing),
            TaskKind::Tombstone(tombstone) => {
                let (last, before) = last_and_before(&tombstone.removal);
                Kind::Tombstone(wire::TaskTombstone {
                    event: last.event_id.0,
                    version: last.version.0,
                    before,
                    is_over: tombstone.removal.is_expired,
                    successor: successor(&tombstone.removal),
                    current_task_id: tombstone.removal.current_task_id.map(|task| task.0),
                    awaits: tombstone.awaits.iter().map(|cluster| cluster.0).collect(),
                })
            }
            TaskKind::Replication(ReplicationTask::Deletion { written, removal, to }) => {
                let (last, before) = last_and_before(removal);
                Kind::ReplicationDeletion(wire::TaskDeletion {
                    written: written.0,
                    event: last.event_id.0,
                    version: last.version.0,
                    before,
                    is_over: removal.is_expired,
                    is_hidden: removal.is_hidden,
                    successor: successor(removal),
                    current_task_id: removal.current_task_id.map(|task| task.0),
                    to_cluster: to_cluster(*to),
                })
            }
            TaskKind::Quarantined(quarantined) => Kind::Quarantined(wire::TaskQuarantined {
                cluster_id: quarantined.cluster.0,
                shard_id: quarantined.shard.0,
                source_task_id: quarantined.source.0,
                task: quarantined.message.clone(),
                reason: quarantined.reason.clone(),
                since: quarantined.since.0,
            }),
            TaskKind::Diverged => Kind::Diverged(nothing),
            TaskKind::ExpiredBranch(branch) => Kind::ExpiredBranch(wire::TaskExpiredBranch {
                remote: items(branch.remote.items()),
                local: items(branch.local.items()),
                salvaged: branch.salvaged.clone(),
            }),
            TaskKind::Visibility(change) => Kind::Visibility(change.clone()),
            TaskKind::Timer(TimerTask::WorkflowTaskStartToClose { scheduled, attempt: n }) => {
                Kind::TimerWorkflowTaskStartToClose(attempt(*scheduled, *n))
            }
            TaskKind::Timer(TimerTask::WorkflowTaskScheduleToStart { scheduled, attempt: n }) => {
                Kind::TimerWorkflowTaskScheduleToStart(attempt(*scheduled, *n))
            }
            TaskKind::Timer(TimerTask::ActivityRetry { scheduled, attempt: n }) => {
                Kind::TimerActivityRetry(attempt(*scheduled, *n))
            }
            TaskKind::Timer(TimerTask::ActivityTimeout) => Kind::TimerActivityTimeout(nothing),
            TaskKind::Timer(TimerTask::UserTimer) => Kind::TimerUser(nothing),
            TaskKind::Timer(TimerTask::WorkflowBackoff) => Kind::TimerWorkflowBackoff(nothing),
            TaskKind::Timer(TimerTask::RunTimeout) => Kind::TimerRunTimeout(nothing),
            TaskKind::Timer(TimerTask::ExecutionTimeout) => Kind::TimerExecutionTimeout(nothing),
            TaskKind::Timer(TimerTask::Retention) => Kind::TimerRetention(nothing),
            TaskKind::Timer(TimerTask::Archive) => Kind::TimerArchive(nothing),
            TaskKind::Replication(ReplicationTask::History(history_task)) => {
                Kind::ReplicationHistory(wire::TaskHistory {
                    written: history_task.written.0,
                    batch: Some(batch_to_wire(&history_task.batch)),
                    new_run: history_task.new_run.as_ref().map(|(run, batch)| wire::TaskNewRun {
                        run: bytes_of(run.as_bytes()),
                        batch: Some(batch_to_wire(batch)),
                    }),
                    base: history_task.base.as_ref().map(|base| wire::TaskBase {
                        run: bytes_of(base.run.as_bytes()),
                        event: base.last.event_id.0,
                        version: base.last.version.0,
                        request_id: base.request_id.clone(),
                    }),
                    is_past: history_task.is_past,
                    to_cluster: to_cluster(history_task.to),
                })
            }
            TaskKind::Replication(ReplicationTask::SyncActivity { written, scheduled, attributes, to }) => {
                Kind::ReplicationActivity(wire::TaskActivity {
                    written: written.0,
                    scheduled: scheduled.0,
                    attributes: attributes.clone(),
                    to_cluster: to_cluster(*to),
                })
            }
        };
        let task = wire::Task {
            namespace: bytes_of(self.run.workflow.namespace.as_bytes()),
            workflow: self.run.workflow.workflow.as_str().into(),
            run: bytes_of(self.run.run.as_bytes()),
            version: self.version.0,
            kind: Some(kind),
            spilled_from: if let TaskKind::Overflow(it) = &self.kind { Some(it.expires_at.0) } else { None },
        };
        seal::seal_message(&task, place_of(self.key))
    }

    /// Stands for a damaged row of a queue.
    #[must_use]
    pub fn unreadable(category: Category, key: TaskKey) -> Self {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([0; 16]), workflow: "".into() };
        let run = RunKey { workflow, run: RunId::from_bytes([0; 16]) };
        Self { key, run, version: FailoverVersion::EMPTY, kind: TaskKind::Unreadable(category) }
    }

    /// Read a task's row.
    ///
    /// # Errors
    ///
    /// [`MalformedTask`], naming what is wrong with the value.
    pub fn decode(key: TaskKey, value: Bytes) -> Result<Self, MalformedTask> {
        let (Opened::Intact(value) | Opened::Unsealed(value)) = seal::open(value, place_of(key)) else {
            return Err(MalformedTask("it does not match its checksum"));
        };
        Self::from_wire(key, wire::Task::decode(value).map_err(|_| MalformedTask("no task"))?)
    }

    fn from_wire(key: TaskKey, task: wire::Task) -> Result<Self, MalformedTask> {
        let namespace = NamespaceId::from_bytes(id_bytes(&task.namespace, "namespace")?);
        let workflow = WorkflowKey { namespace, workflow: task.workflow.into() };
        let kind = match task.kind.ok_or(MalformedTask::UNKNOWN_KIND)? {
            Kind::TransferWorkflow(t) => TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Workflow {
                scheduled: EventId(t.scheduled),
                attempt: t.attempt,
            })),
            Kind::TransferActivity(t) => TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Activity {
                scheduled: EventId(t.scheduled),
                attempt: t.attempt,
            })),
            Kind::TransferDispatch(t) => TaskKind::Transfer(TransferTask::Dispatch(Box::new(Offer::from_wire(t)))),
            Kind::TransferReapply(_) => TaskKind::Transfer(TransferTask::Reapply),
            Kind::Diverged(_) => TaskKind::Diverged,
            Kind::ExpiredBranch(t) => TaskKind::ExpiredBranch(expired_branch(&t)?),
            Kind::Visibility(change) => TaskKind::Visibility(change),
            Kind::TransferDelete(_) => TaskKind::Transfer(TransferTask::Delete),
            Kind::TransferCall(_) => TaskKind::Transfer(TransferTask::Call),
            Kind::Tombstone(t) => TaskKind::Tombstone(Box::new(Tombstone {
                removal: removal(item(t.event, t.version), &t.before, t.is_over, &t.successor, t.current_task_id)?,
                awaits: t.awaits.into_iter().map(ClusterId).collect(),
            })),
            Kind::ReplicationDeletion(t) => {
                let removal = removal(item(t.event, t.version), &t.before, t.is_over, &t.successor, t.current_task_id)?;
                let removal = Removal { is_hidden: t.is_hidden, ..removal };
                let (written, to) = (Timestamp(t.written), one_cluster(t.to_cluster));
                TaskKind::Replication(ReplicationTask::Deletion { written, removal: Box::new(removal), to })
            }
            Kind::Quarantined(t) => TaskKind::Quarantined(Box::new(Quarantined {
                cluster: ClusterId(t.cluster_id),
                shard: ShardId(t.shard_id),
                source: TaskId(t.source_task_id),
                message: t.task,
                reason: t.reason,
                since: Timestamp(t.since),
            })),
            Kind::TimerWorkflowTaskStartToClose(t) => TaskKind::Timer(TimerTask::WorkflowTaskStartToClose {
                scheduled: EventId(t.scheduled),
                attempt: t.attempt,
            }),
            Kind::TimerWorkflowTaskScheduleToStart(t) => TaskKind::Timer(TimerTask::WorkflowTaskScheduleToStart {
                scheduled: EventId(t.scheduled),
                attempt: t.attempt,
            }),
            Kind::TimerActivityRetry(t) => {
                TaskKind::Timer(TimerTask::ActivityRetry { scheduled: EventId(t.scheduled), attempt: t.attempt })
            }
            Kind::TimerActivityTimeout(_) => TaskKind::Timer(TimerTask::ActivityTimeout),
            Kind::TimerUser(_) => TaskKind::Timer(TimerTask::UserTimer),
            Kind::TimerWorkflowBackoff(_) => TaskKind::Timer(TimerTask::WorkflowBackoff),
            Kind::TimerRunTimeout(_) => TaskKind::Timer(TimerTask::RunTimeout),
            Kind::TimerExecutionTimeout(_) => TaskKind::Timer(TimerTask::ExecutionTimeout),
            Kind::TimerRetention(_) => TaskKind::Timer(TimerTask::Retention),
            Kind::TimerArchive(_) => TaskKind::Timer(TimerTask::Archive),
            Kind::ReplicationHistory(t) => {
                TaskKind::Replication(ReplicationTask::History(Box::new(HistoryReplicationTask {
                    written: Timestamp(t.written),
                    batch: batch_from_wire(t.batch)?,
                    new_run: t.new_run.map(new_run).transpose()?,
                    base: t.base.map(base).transpose()?,
                    is_past: t.is_past,
                    to: one_cluster(t.to_cluster),
                })))
            }
            Kind::ReplicationActivity(t) => TaskKind::Replication(ReplicationTask::SyncActivity {
                written: Timestamp(t.written),
                scheduled: EventId(t.scheduled),
                attributes: t.attributes,
                to: one_cluster(t.to_cluster),
            }),
        };
        let run = RunKey { workflow, run: RunId::from_bytes(id_bytes(&task.run, "run")?) };
        let kind = match task.spilled_from.map(Timestamp) {
            Some(expires_at) => TaskKind::Overflow(Box::new(Overflow { expires_at, kind })),
            None => kind,
        };
        Ok(Self { key, run, version: FailoverVersion(task.version), kind })
    }
}

/// The bytes are not a valid task. The text names the invalid part.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MalformedTask(pub &'static str);

impl MalformedTask {
    /// The task may be intact, and of a later release.
    pub const UNKNOWN_KIND: Self = Self("kind");
}

impl fmt::Display for MalformedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stored task is malformed: {}", self.0)
    }
}

fn place_of(key: TaskKey) -> u64 {
    seal::place(&[&key.fire_time.0.to_le_bytes(), &key.id.0.to_le_bytes()])
}

fn to_cluster(to: Option<ClusterId>) -> i32 {
    to.map_or(0, |to| to.0)
}

fn one_cluster(to: i32) -> Option<ClusterId> {
    (to != 0).then_some(ClusterId(to))
}

fn expired_branch(stored: &wire::TaskExpiredBranch) -> Result<Box<ExpiredBranch>, MalformedTask> {
    let branch = |items| versions(items, None).ok_or(MalformedTask("expired branch"));
    Ok(Box::new(ExpiredBranch {
        remote: branch(&stored.remote)?,
        local: branch(&stored.local)?,
        salvaged: stored.salvaged.clone(),
    }))
}

fn last_and_before(removal: &Removal) -> (VersionHistoryItem, Vec<history::VersionHistoryItem>) {
    let before = removal.versions.items().split_last().map(|(_, before)| items(before));
    (removal.last(), before.unwrap_or_default())
}

fn successor(removal: &Removal) -> Bytes {
    removal.successor.map_or_else(Bytes::new, |run| Bytes::copy_from_slice(run.as_bytes()))
}

fn removal(
    last: VersionHistoryItem,
    before: &[history::VersionHistoryItem],
    is_expired: bool,
    successor: &[u8],
    current_task_id: Option<i64>,
) -> Result<Removal, MalformedTask> {
    let successor = match successor {
        [] => None,
        run => Some(RunId::from_bytes(id_bytes(run, "successor")?)),
    };
    let versions = versions(before, Some(last)).ok_or(MalformedTask("removed run"))?;
    Ok(Removal { versions, is_expired, successor, current_task_id: current_task_id.map(TaskId), is_hidden: false })
}

fn new_run(new: wire::TaskNewRun) -> Result<(RunId, WrittenBatch), MalformedTask> {
    let run = RunId::from_bytes(id_bytes(&new.run, "new run")?);
    Ok((run, batch_from_wire(new.batch)?))
}

fn base(base: wire::TaskBase) -> Result<Base, MalformedTask> {
    Ok(Base {
        run: RunId::from_bytes(id_bytes(&base.run, "base run")?),
        last: item(base.event, base.version),
        request_id: base.request_id,
    })
}

fn item(event: i64, version: i64) -> VersionHistoryItem {
    VersionHistoryItem { event_id: EventId(event), version: FailoverVersion(version) }
}

fn batch_to_wire(batch: &WrittenBatch) -> wire::WrittenBatch {
    let history = BranchHistory { branch: batch.branch.clone(), versions: batch.versions.clone() };
    wire::WrittenBatch {
        versions: Some(history.to_wire()),
        first: batch.first.0,
        next: batch.next.0,
        start_request_id: batch.start_request_id.clone(),
        reset_request_id: batch.reset_request_id.clone(),
        chain_record: batch.chain_record.clone(),
        digest: batch.digest,
    }
}

fn batch_from_wire(batch: Option<wire::WrittenBatch>) -> Result<WrittenBatch, MalformedTask> {
    let batch = batch.ok_or(MalformedTask("batch"))?;
    let history =
        BranchHistory::from_wire(&batch.versions.unwrap_or_default()).ok_or(MalformedTask("version history"))?;
    Ok(WrittenBatch {
        branch: history.branch,
        versions: history.versions,
        first: EventId(batch.first),
        next: EventId(batch.next),
        start_request_id: batch.start_request_id,
        reset_request_id: batch.reset_request_id,
        chain_record: batch.chain_record,
        digest: batch.digest,
    })
}

fn id_bytes(bytes: &[u8], part: &'static str) -> Result<[u8; 16], MalformedTask> {
    bytes.try_into().map_err(|_| MalformedTask(part))
}

fn bytes_of(id: &[u8; 16]) -> Bytes {
    Bytes::copy_from_slice(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{entropy::Entropy, history::Branch, version::VersionHistory};
    use std::vec;

    #[test]
    fn every_kind_survives_storage() {
        let mut entropy = Entropy::new(3);
        let written = Timestamp(99);
        let workflow = WorkflowKey { namespace: NamespaceId(entropy.uuid()), workflow: "order-7".into() };
        let run = RunKey { workflow, run: entropy.run_id() };
        let (scheduled, attempt) = (EventId(5), 2);
        let branch = Branch::root(run.run, &mut entropy).fork(EventId(4), &mut entropy);
        let item = VersionHistoryItem { event_id: EventId(8), version: FailoverVersion(12) };
        let batch = WrittenBatch {
            branch,
            versions: VersionHistory::new(item),
            first: EventId(4),
            next: EventId(9),
            start_request_id: "request".into(),
            reset_request_id: "first reset".into(),
            chain_record: Bytes::from_static(b"chain"),
            digest: Some(u64::MAX),
        };
        let history_task = |new_run| HistoryReplicationTask {
            written,
            batch: batch.clone(),
            new_run,
            base: None,
            is_past: false,
            to: None,
        };
        let base = Base { run: entropy.run_id(), last: item, request_id: "reset".into() };
        let shares = HistoryReplicationTask { base: Some(base), is_past: true, ..history_task(None) };
        let queue = crate::task::DispatchQueue::Activity("orders".into());
        let offer = Offer { scheduled, attempt, queue, scheduled_time: written, directive: Default::default() };
        let mut kinds: Vec<_> = [
            TransferTask::Dispatch(Box::new(offer)),
            TransferTask::Outdated(OutdatedDispatch::Workflow { scheduled, attempt }),
            TransferTask::Outdated(OutdatedDispatch::Activity { scheduled, attempt }),
            TransferTask::Reapply,
            TransferTask::Delete,
            TransferTask::Call,
        ]
        .map(TaskKind::Transfer)
        .into();
        let later = VersionHistoryItem { event_id: EventId(11), version: FailoverVersion(21) };
        let removal = Removal {
            versions: VersionHistory::from_items(vec![item, later]).unwrap(),
            is_expired: true,
            successor: Some(RunId::from_bytes([7; 16])),
            current_task_id: Some(TaskId(12)),
            is_hidden: false,
        };
        let local = crate::version::VersionHistory::new(removal.last());
        kinds.push(TaskKind::ExpiredBranch(Box::new(ExpiredBranch {
            remote: removal.versions.clone(),
            local,
            salvaged: "events".into(),
        })));
        let awaits = vec![ClusterId(2), ClusterId(3)];
        kinds.push(TaskKind::Tombstone(Box::new(Tombstone { removal: removal.clone(), awaits })));
        kinds
            .push(TaskKind::Overflow(Box::new(Overflow { expires_at: written, kind: kinds[kinds.len() - 1].clone() })));
        kinds.push(TaskKind::Quarantined(Box::new(Quarantined {
            cluster: ClusterId(2),
            shard: ShardId(3),
            source: TaskId(4),
            message: "message".into(),
            reason: "no reason".into(),
            since: written,
        })));
        kinds.extend(
            [
                TimerTask::WorkflowTaskStartToClose { scheduled, attempt },
                TimerTask::WorkflowTaskScheduleToStart { scheduled, attempt },
                TimerTask::ActivityTimeout,
                TimerTask::ActivityRetry { scheduled, attempt },
                TimerTask::UserTimer,
                TimerTask::WorkflowBackoff,
                TimerTask::RunTimeout,
                TimerTask::ExecutionTimeout,
                TimerTask::Retention,
                TimerTask::Archive,
            ]
            .map(TaskKind::Timer),
        );
        kinds.extend(
            [
                ReplicationTask::History(Box::new(history_task(Some((entropy.run_id(), batch.clone()))))),
                ReplicationTask::History(Box::new(history_task(None))),
                ReplicationTask::History(Box::new(shares)),
                ReplicationTask::Deletion { written, removal: Box::new(Removal::from_last_event(item)), to: None },
                ReplicationTask::Deletion { written, removal: Box::new(removal), to: Some(ClusterId(3)) },
                ReplicationTask::SyncActivity {
                    written,
                    scheduled,
                    attributes: "message".into(),
                    to: Some(ClusterId(3)),
                },
            ]
            .map(TaskKind::Replication),
        );
        let key = TaskKey { fire_time: Timestamp(77), id: TaskId(8) };
        for kind in kinds {
            let task = HistoryTask { key, run: run.clone(), version: FailoverVersion(12), kind };
            assert_eq!(HistoryTask::decode(key, task.encode()), Ok(task));
        }
    }

    #[test]
    fn nonsense_is_refused() {
        let key = TaskKey { fire_time: Timestamp::ZERO, id: TaskId(1) };
        let decode = |bytes: &[u8]| HistoryTask::decode(key, Bytes::copy_from_slice(bytes)).unwrap_err().0;
        assert_eq!(decode(b"\xff"), "no task");
        assert_eq!(decode(b""), "namespace");
    }
}
