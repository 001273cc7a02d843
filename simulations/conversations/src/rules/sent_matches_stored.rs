//! What a cluster replicates of a run matches what it has stored, with all fields that peers of any release read. It
//! skips no task.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use prost::Message;
use proto::temporal::server::api::{
    enums::v1::ReplicationTaskType as Type,
    replication::v1::{
        self as wire, HistoryTaskAttributes, SyncActivityTaskAttributes, WorkflowReplicationMessages,
        replication_task::Attributes,
    },
};
use replicator::{
    ids::{ClusterId, EventId, NamespaceId, RunKey, TaskId},
    io::{Frame, HandoverProgress, Output, Transaction},
    task::{HistoryReplicationTask, HistoryTask, ReplicationTask, TaskKind, WrittenBatch},
    version::VersionHistory,
    workflow::{MutableState, activities::activity::Activity},
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::{name, number},
};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::{id_of, number_of};

#[derive(Default)]
pub(super) struct SentMatchesStored {
    /// The tasks that each cluster has written for its peers.
    rows: BTreeMap<(usize, TaskId), HistoryTask>,
    /// The tasks that have yet to be sent to a peer for the first time.
    unsent: BTreeSet<(usize, ClusterId, TaskId)>,
}

impl Rule for SentMatchesStored {
    fn invariant(&self) -> &'static str {
        "peers are sent what is stored"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Committed(transaction, before) => {
                transaction.tasks.iter().for_each(|task| self.note(context, task));
                check_resync(context, transaction)?;
                context
                    .written(transaction, before)
                    .try_for_each(|(old, run)| check_rows(context, transaction, old, run))
            }
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Tasks(frame) => self.check_frame(context, key.cluster, frame),
                Frame::Ack(_) => Ok(()),
            },
            ClusterEvent::Emitted(Output::Handover(_, HandoverProgress::NearlyCaughtUp))
                if context.is_free_of(&[Disturbance::Write], 40) =>
            {
                let lacks =
                    |peer: &usize| self.unsent.iter().any(|(at, to, _)| (*at, *to) == (context.at, id_of(*peer)));
                require(
                    !context.testbed.peers(context.at).iter().all(lacks),
                    "a peer has nearly caught up only when it was sent everything",
                )
            }
            ClusterEvent::Restored => {
                self.unsent.retain(|(at, ..)| *at != context.at);
                Ok(())
            }
            ClusterEvent::NamespaceChanged => {
                let rows = &self.rows;
                self.unsent.retain(|(at, to, id)| *at != context.at || is_shared(context, *to, &rows[&(*at, *id)].run));
                Ok(())
            }
            ClusterEvent::Idle
                if context.is_healthy()
                    && !context.past.had(&[Disturbance::ChannelFault, Disturbance::ConfigChange]) =>
            {
                self.check_urgent(context)
            }
            _ => Ok(()),
        }
    }
}

impl SentMatchesStored {
    fn note(&mut self, context: Context<'_>, task: &HistoryTask) {
        if !matches!(task.kind, TaskKind::Replication(_)) {
            return;
        }
        let peers = (0..context.testbed.clusters.len()).filter(|peer| *peer != context.at).map(id_of);
        let peers = peers.filter(|peer| task.is_for(*peer) && is_shared(context, *peer, &task.run));
        self.unsent.extend(peers.map(|peer| (context.at, peer, task.key.id)));
        self.rows.insert((context.at, task.key.id), task.clone());
    }

    fn check_frame(&mut self, context: Context<'_>, to: ClusterId, frame: &WorkflowReplicationMessages) -> Verdict {
        let (at, more) = (context.at, frame.meridian.clone().unwrap_or_default());
        let has_announcements = more.gap
            || more.frontier.is_some()
            || more.terms.is_some()
            || 0 < more.barrier_requests.len() + more.barrier_responses.len()
            || 0 < more.settled.len() + more.seeded.len() + more.rejoined_namespace_ids.len() + more.features.len();
        require(has_announcements || !frame.replication_tasks.is_empty(), "a frame is not empty")?;
        for task in &frame.replication_tasks {
            let id = TaskId(task.source_task_id);
            self.unsent.remove(&(at, to, id));
            let row = self.rows.get(&(at, id)).ok_or("it sends a task that it has not written")?;
            require(row.is_for(to), "a task goes only to the cluster that it is for")?;
            let may_have_left = context.past.had(&[Disturbance::ChannelFault])
                || !context.is_free_of(&[Disturbance::NamespaceChange], 1);
            require(
                is_shared(context, to, &row.run) || may_have_left,
                "it goes only to clusters that have its namespace",
            )?;
            check_task(row, task)?;
        }
        let passed = (at, to, TaskId(0))..(at, to, TaskId(frame.exclusive_high_watermark));
        let skipped = self.unsent.extract_if(passed, |_| true).last().filter(|_| !more.gap);
        same("a task that it skips", skipped.map(|(.., id)| &self.rows[&(at, id)].kind), None)?;
        // A frame that waits for capacity in the stream may be stale when it is sent.
        let may_be_late =
            context.past.intercepted(&["acks", "backlog", "frames"]) || context.past.had(&[Disturbance::ConfigChange]);
        let mut quiesced = more.settled.iter().filter_map(|it| NamespaceId::parse(&it.namespace_id).ok());
        require(
            may_be_late || !quiesced.any(|id| context.is_active(id)),
            "only a standby announces that it has quiesced",
        )
    }

    /// While a handover waits for a peer, no task waits for the next send interval.
    fn check_urgent(&self, context: Context<'_>) -> Verdict {
        let is_awaited = |(at, to, id): &&(usize, ClusterId, TaskId)| {
            let namespace = self.rows[&(*at, *id)].run.workflow.namespace;
            let target = context.pause(namespace).and_then(|pause| number(pause.to.as_ref()?.as_str()));
            *at == context.at && target == Some(number_of(*to)) && context.testbed.are_linked(*at, number_of(*to))
        };
        same("an unsent task that the target cluster waits for", self.unsent.iter().find(is_awaited), None)
    }
}

fn is_shared(context: Context<'_>, peer: ClusterId, run: &RunKey) -> bool {
    let record = context.here().records.get(&run.workflow.namespace);
    record.is_some_and(|record| record.is_on(&name(number_of(peer)).into()))
}

/// Checks the tasks that replicate a write to all peers.
fn check_rows(
    context: Context<'_>,
    transaction: &Transaction,
    old: Option<&MutableState>,
    run: &MutableState,
) -> Verdict {
    let (mut history_tasks, mut attempts) = (Vec::new(), BTreeMap::new());
    for task in transaction.tasks.iter().filter(|task| task.run == run.run) {
        match &task.kind {
            TaskKind::Replication(ReplicationTask::History(it)) if it.to.is_none() => history_tasks.push(it),
            TaskKind::Replication(ReplicationTask::SyncActivity { scheduled, attributes, to: None, .. }) => {
                let on_wire = SyncActivityTaskAttributes::decode(attributes.clone()).map_err(|it| it.to_string())?;
                if !on_wire.meridian_signals.is_empty() {
                    let is_new = |signal| {
                        run.local.buffered.contains(signal)
                            && old.is_none_or(|old| !old.local.buffered.contains(signal))
                    };
                    require(on_wire.meridian_signals.iter().all(is_new), "a signal is buffered, and is sent once")?;
                    continue;
                }
                // After a failover, a cluster resends what others may lack.
                let old = old.filter(|_| !context.past.had(&[Disturbance::NamespaceChange, Disturbance::ChannelFault]));
                let Some(activity) = run.activities.table.get(scheduled) else {
                    let ended = super::nexus_requests::ended_callbacks;
                    require(old.is_none_or(|old| ended(old) < ended(run)), "a callback has ended")?;
                    continue;
                };
                require(
                    old.is_none_or(|old| old.activities.table.get(scheduled) != Some(activity)),
                    "an attempt has changed",
                )?;
                check_attempt(activity, &on_wire)?;
                attempts.insert(*scheduled, on_wire);
            }
            _ => {}
        }
    }
    history_tasks.iter().try_for_each(|history_task| check_history_task(context, run, history_task))?;
    let Some(last) = history_tasks.last() else { return Ok(()) };
    let (activities, version) = (&run.activities.table, run.last_write_version());
    check_digest(run, last.batch.digest)?;
    let is_taken_over = old.is_some_and(|old| old.last_write_version() < version && old.histories.all().len() == 1);
    let mut begun = activities.iter().filter(|(_, activity)| 1 < activity.attempt || activity.started.is_some());
    require(
        !is_taken_over || begun.all(|(scheduled, _)| attempts.contains_key(scheduled)),
        "its first write under a version replicates all attempts",
    )
}

/// A resync sends each event of each branch once, and ends the current branch with a digest if a peer can compare it.
fn check_resync(context: Context<'_>, transaction: &Transaction) -> Verdict {
    let mut resynced: BTreeMap<_, Vec<&WrittenBatch>> = BTreeMap::new();
    for task in &transaction.tasks {
        if let TaskKind::Replication(ReplicationTask::History(it)) = &task.kind
            && it.to.is_some()
            && transaction.runs.iter().all(|write| write.run != task.run)
        {
            resynced.entry((&task.run, it.to)).or_default().push(&it.batch);
        }
    }
    for ((run, _), batches) in resynced {
        let Some(run) = context.here().state(run) else { continue };
        let of = |versions: &VersionHistory, ids: Range<i64>| {
            Vec::from_iter(ids.map(|id| (id, versions.version_of(EventId(id)))))
        };
        let sent = Vec::from_iter(batches.iter().flat_map(|it| of(&it.versions, it.first.0..it.next.0)));
        let branches = run.histories.all().iter().map(|it| &it.versions);
        let all = BTreeSet::from_iter(branches.flat_map(|it| of(it, 1..it.last().event_id.0 + 1)));
        // A peer may have requested the resync twice.
        let rounds = batches.iter().filter(|it| it.first == EventId::FIRST && it.branch == batches[0].branch).count();
        same("the events of a resync", (sent.len(), BTreeSet::from_iter(sent)), (rounds * all.len(), all))?;
        for batch in batches {
            match batch.versions == run.histories.current().versions {
                true => check_digest(run, batch.digest)?,
                false => same("the digest of an earlier or losing batch", batch.digest, None)?,
            }
        }
    }
    Ok(())
}

/// Attempts have no events, so a run with pending activities may be sent without a digest.
fn check_digest(run: &MutableState, sent: Option<u64>) -> Verdict {
    let may_be_omitted = !run.activities.table.is_empty();
    require(sent.map_or(may_be_omitted, |sent| sent == run.digest()), "peers get the digest of the run")
}

fn check_history_task(context: Context<'_>, run: &MutableState, history_task: &HistoryReplicationTask) -> Verdict {
    let begins = history_task.batch.first == EventId::FIRST || history_task.base.is_some();
    let request = if begins { &run.execution.start.request_id } else { "" };
    same("the request of its start", &*history_task.batch.start_request_id, request)?;
    let record = if begins { run.chain.encode() } else { Default::default() };
    same("its chain record", &history_task.batch.chain_record, &record)?;
    if let Some(base) = &history_task.base {
        same(
            "its reset",
            (base.last.event_id.next(), &base.request_id),
            (history_task.batch.first, &run.reset_request_id),
        )?;
    }
    let Some((next, batch)) = &history_task.new_run else { return Ok(()) };
    let Some(next) = context.here().run(&run.run.workflow, Some(*next)) else { return Ok(()) };
    same("the request of the next run", &batch.start_request_id, &next.execution.start.request_id)?;
    same("the chain record of the next run", &batch.chain_record, &next.chain.encode())?;
    same("the digest of the next run", batch.digest, (batch.next == next.next_event_id()).then(|| next.digest()))
}

fn check_attempt(activity: &Activity, on_wire: &SyncActivityTaskAttributes) -> Verdict {
    let (start, heartbeat) = (activity.started.as_ref(), activity.heartbeat.as_ref());
    same("its attempt", (on_wire.attempt, on_wire.version), (activity.attempt, activity.version.0))?;
    same(
        "its times",
        [
            on_wire.first_scheduled_time,
            on_wire.scheduled_time,
            on_wire.started_time,
            on_wire.last_attempt_complete_time,
        ],
        [
            Some(activity.first_scheduled_time),
            Some(activity.scheduled_time),
            start.map(|start| start.time),
            activity.last_attempt_complete_time,
        ]
        .map(|time| time.map(Into::into)),
    )?;
    same(
        "its start",
        (on_wire.started_event_id < 0, on_wire.start_version, &on_wire.last_worker_identity),
        (start.is_some(), start.map_or(0, |start| start.version.0), &activity.last_worker_identity),
    )?;
    same(
        "its heartbeat and last failure",
        (on_wire.last_heartbeat_time, on_wire.details.as_ref(), on_wire.last_failure.as_ref()),
        (
            heartbeat.map(|it| it.time.into()),
            heartbeat.and_then(|it| it.details.as_ref()),
            activity.last_failure.as_deref(),
        ),
    )?;
    same(
        "its stamp and pause state",
        (on_wire.stamp, on_wire.paused),
        (activity.control.changes, activity.control.pause.is_some()),
    )?;
    let retry = activity.attributes.retry_policy.clone().unwrap_or_default();
    same(
        "its retry policy",
        (on_wire.retry_initial_interval, on_wire.retry_maximum_interval, on_wire.retry_maximum_attempts),
        (retry.initial_interval, retry.maximum_interval, retry.maximum_attempts),
    )?;
    same("its backoff coefficient", on_wire.retry_backoff_coefficient, retry.backoff_coefficient)
}

/// Compares a task on the wire with its row.
fn check_task(row: &HistoryTask, task: &wire::ReplicationTask) -> Verdict {
    let TaskKind::Replication(kind) = &row.kind else { return Ok(()) };
    let removed = task.meridian.as_ref().and_then(|more| more.removed.as_ref());
    require(removed.is_none_or(|it| it.run_id == row.run.run.to_string()), "a removal names its run")?;
    let kind = match (kind, &task.attributes) {
        (ReplicationTask::History(history_task), Some(Attributes::HistoryTaskAttributes(on_wire))) => {
            match history_task.new_run.as_ref().filter(|_| removed.is_some()) {
                Some((next, _)) => same("the run that follows a removed one", &on_wire.run_id, &next.to_string())?,
                None => check_history(history_task, task, on_wire)?,
            }
            Type::HistoryV2Task
        }
        (ReplicationTask::SyncActivity { .. }, Some(Attributes::SyncActivityTaskAttributes(_))) => {
            Type::SyncActivityTask
        }
        (ReplicationTask::History(_) | ReplicationTask::Deletion { .. }, None) => Type::DeleteExecutionTask,
        _ => return Err("a task is sent as one of another kind".into()),
    };
    same("its type", task.task_type(), kind)
}

fn check_history(
    history_task: &HistoryReplicationTask,
    task: &wire::ReplicationTask,
    on_wire: &HistoryTaskAttributes,
) -> Verdict {
    let (more, batch) = (task.meridian.clone().unwrap_or_default(), &history_task.batch);
    let digest = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    same("when it was written", [task.visibility_time, more.written_time], [Some(history_task.written.into()); 2])?;
    same(
        "its request and digest",
        (&more.start_request_id, digest(&more.state_digest)),
        (&batch.start_request_id, batch.digest),
    )?;
    same("its chain record", &more.chain_record, &batch.chain_record)?;
    same(
        "its base",
        on_wire.base_execution_info.as_ref().map(|it| {
            let last = (it.lowest_common_ancestor_event_id, it.lowest_common_ancestor_event_version);
            (it.run_id.clone(), last, &more.reset_request_id)
        }),
        history_task
            .base
            .as_ref()
            .map(|it| (it.run.to_string(), (it.last.event_id.0, it.last.version.0), &it.request_id)),
    )?;
    // The next run may be removed first.
    let next = history_task.new_run.as_ref().filter(|_| on_wire.new_run_events.is_some());
    let record = next.map(|(_, batch)| batch.chain_record.clone()).unwrap_or_default();
    same("the chain record of the next run", &more.new_run_chain_record, &record)?;
    same(
        "the next run",
        (&*on_wire.new_run_id, &*more.new_run_start_request_id, digest(&more.new_run_state_digest)),
        (
            &next.map(|(run, _)| run.to_string()).unwrap_or_default(),
            next.map_or("", |(_, batch)| &batch.start_request_id),
            next.and_then(|(_, batch)| batch.digest),
        ),
    )
}
