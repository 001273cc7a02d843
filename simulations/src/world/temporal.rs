//! A peer that stands for Temporal. The core runs it too, but what it sends is rewritten to Temporal's form: states instead of
//! events, two lanes, and none of Meridian's fields. It cannot resync, so an operator copies its runs to a cluster that joins.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::server::api::{
    enums::v1::TaskPriority,
    persistence::v1::{ActivityInfo, WorkflowExecutionInfo, WorkflowExecutionState, WorkflowMutableState},
    replication::v1::{self as wire, replication_task::Attributes, versioned_transition_artifact::StateAttributes},
};
use replicator::{
    ids::{RecordVersion, RunId},
    io::{Frame, RequestId},
    stream::{
        incoming::{parse_batches, parse_versions, run_key_of},
        temporal::task_for,
    },
    version::{TemporalServer, Topology},
    workflow::{MutableState, activities::sync_activity},
};

use super::{Event, World, cluster_id, streams::ConnectionId};
use crate::{plan::Plan, trace::name};

/// The states that were sent on a stream. Later tasks of these states only ask to verify them.
pub(super) type SentStates = BTreeMap<RunId, RecordVersion>;

/// Makes a cluster treat its peer as Temporal. The one that stands for Temporal does so too: it then needs no resyncs.
pub(super) fn declare(plan: &Plan, cluster: usize, topology: &mut Topology) {
    if plan.temporal.is_some() {
        let server =
            TemporalServer { version: "1.32.0".into(), visibility_store: "sqlite".into(), http_address: String::new() };
        topology.set_temporal(cluster_id(1 - cluster), server);
    }
    if plan.temporal.is_some_and(|it| it.cluster == cluster) {
        topology.erase_without_barriers();
    }
}

impl World {
    /// The frames that a cluster puts on a stream for a frame of its shard.
    pub(super) fn frames_on_wire(&mut self, cluster: usize, connection: ConnectionId, frame: Frame) -> Vec<Frame> {
        let Some(temporal) = self.plan.temporal else { return vec![frame] };
        // Temporal neither sends nor reads Meridian's fields.
        let mut frame = match frame {
            Frame::Ack(state) => return vec![Frame::Ack(wire::SyncReplicationState { meridian: None, ..state })],
            Frame::Tasks(frame) => wire::WorkflowReplicationMessages { meridian: None, ..frame },
        };
        frame.replication_tasks.iter_mut().for_each(|task| task.meridian = None);
        if temporal.cluster != cluster {
            return vec![Frame::Tasks(frame)];
        }
        for task in &mut frame.replication_tasks {
            if let Some(Attributes::SyncActivityTaskAttributes(attempt)) = &mut task.attributes {
                attempt.meridian = None;
            }
        }
        if temporal.sends_states {
            frame.replication_tasks.iter_mut().for_each(|task| self.replace_by_state(cluster, connection, task));
        }
        if !temporal.has_lanes {
            return vec![Frame::Tasks(frame)];
        }
        self.coverage.hit("path: Temporal sends in two lanes");
        let (low, high) = std::mem::take(&mut frame.replication_tasks)
            .into_iter()
            .partition(|task| matches!(task.attributes, Some(Attributes::VerifyVersionedTransitionTaskAttributes(_))));
        let lane = |(priority, replication_tasks): (TaskPriority, _)| {
            Frame::Tasks(wire::WorkflowReplicationMessages {
                priority: priority.into(),
                replication_tasks,
                ..frame.clone()
            })
        };
        let mut lanes = Vec::from([(TaskPriority::High, high), (TaskPriority::Low, low)].map(lane));
        lanes.rotate_left(self.random.streams.index(2));
        lanes
    }

    /// Temporal sends the state that a run has by now, which may be several transactions after the task.
    fn replace_by_state(&mut self, cluster: usize, connection: ConnectionId, task: &mut wire::ReplicationTask) {
        let Some(state) = run_key_of(task).and_then(|run| self.clusters[cluster].states.get(&run)) else { return };
        let Some(sent) = self.connections.get_mut(&connection).map(|it| &mut it.sent_states) else { return };
        let (mut items, mut event_batches, new_run_info) = match task.attributes.clone() {
            Some(Attributes::HistoryTaskAttributes(it)) => {
                let new_run =
                    it.new_run_events.map(|batch| wire::NewRunInfo { run_id: it.new_run_id, event_batch: Some(batch) });
                (it.version_history_items, it.events.into_iter().chain(it.events_batches).collect(), new_run)
            }
            Some(Attributes::SyncActivityTaskAttributes(it)) => {
                (it.version_history.unwrap_or_default().items, Vec::new(), None)
            }
            _ => return,
        };
        let (run, record) = (&state.run, state.local.record_version);
        let (namespace_id, workflow_id, run_id) =
            (run.workflow.namespace.to_string(), run.workflow.workflow.to_string(), run.run.to_string());
        let versions = parse_versions(&items).expect("the core wrote them");
        let last = versions.last();
        task.attributes = Some(if !state.histories.current().versions.contains(last) {
            self.coverage.hit("path: Temporal backfills a branch");
            // Temporal names the branch only as far as the task goes.
            let batches = parse_batches(event_batches.iter(), &versions).unwrap_or_default();
            if let Some(batch) = batches.last() {
                items.retain(|item| item.version <= batch.version().0);
                items.last_mut().expect("the batch is on the branch").event_id = batch.last().0;
            }
            Attributes::BackfillHistoryTaskAttributes(wire::BackfillHistoryTaskAttributes {
                namespace_id,
                workflow_id,
                run_id,
                event_version_history: items,
                event_batches,
                new_run_info,
            })
        } else if sent.insert(run.run, record) == Some(record) {
            self.coverage.hit("path: Temporal asks to verify a state");
            Attributes::VerifyVersionedTransitionTaskAttributes(wire::VerifyVersionedTransitionTaskAttributes {
                namespace_id,
                workflow_id,
                run_id,
                next_event_id: last.event_id.0 + 1,
                event_version_history: items,
                new_run_id: new_run_info.map(|info| info.run_id).unwrap_or_default(),
                archetype_id: 0,
            })
        } else {
            self.coverage.hit("path: Temporal sends a state");
            // A snapshot often comes without its events.
            if self.random.streams.chance(300_000) {
                event_batches.clear();
            }
            let snapshot = wire::SyncWorkflowStateSnapshotAttributes { state: Some(snapshot(state)) };
            let artifact = wire::VersionedTransitionArtifact {
                event_batches,
                new_run_info,
                state_attributes: Some(StateAttributes::SyncWorkflowStateSnapshotAttributes(snapshot)),
                ..Default::default()
            };
            Attributes::SyncVersionedTransitionTaskAttributes(wire::SyncVersionedTransitionTaskAttributes {
                versioned_transition_artifact: Some(artifact.into()),
                namespace_id,
                workflow_id,
                run_id,
                archetype_id: 0,
            })
        });
    }

    /// Whether a cluster has yet to copy Temporal's runs. No operator makes it active before.
    pub(super) fn awaits_copy(&self, cluster: usize) -> bool {
        self.uncopied == Some(cluster)
    }

    /// One pass of `meridian migrate`: copies each run of which a cluster lacks events, until there is none.
    pub(super) fn copy_from_temporal(&mut self) {
        let Some(to) = self.uncopied else { return };
        let (temporal, here) = (&self.clusters[1 - to], &self.clusters[to]);
        let is_member = |cluster: &super::Cluster| {
            self.namespaces
                .iter()
                .all(|it| cluster.records.get(&it.id).is_some_and(|record| record.is_on(&name(to).into())))
        };
        let can_copy = [temporal, here]
            .into_iter()
            .all(|cluster| cluster.is_up && is_member(cluster) && cluster.paused_until <= self.now);
        let differs = |state: &&std::sync::Arc<MutableState>| {
            here.states.get(&state.run).is_none_or(|copy| copy.next_event_id() < state.next_event_id())
        };
        let missing = Vec::from_iter(temporal.states.values().filter(differs).filter(|_| can_copy).cloned());
        // Temporal's shards learn of the new member later, and its writes are replicated only from then on.
        let has_waited = std::mem::replace(&mut self.could_copy, can_copy);
        if can_copy && has_waited && missing.is_empty() && temporal.writing.is_empty() {
            self.uncopied = None;
            return;
        }
        for state in missing {
            let Some(node) = self.owner_of(to, &state.run.workflow) else { continue };
            self.coverage.hit("path: run copied from Temporal");
            let (id, task) = (RequestId(self.new_id()), task_for(snapshot(&state)));
            self.drive(node, |core, now| core.apply_task(now, id, cluster_id(1 - to), &task));
        }
        self.after(COPY_INTERVAL, Event::Copy);
    }
}

/// What Meridian reads of Temporal's state of a run.
fn snapshot(state: &MutableState) -> WorkflowMutableState {
    let activities =
        state.activities.table.keys().filter_map(|id| Some((id.0, activity(sync_activity::message(state, *id)?))));
    let start = &state.execution.start;
    let info = WorkflowExecutionInfo {
        namespace_id: state.run.workflow.namespace.to_string(),
        workflow_id: state.run.workflow.workflow.to_string(),
        first_execution_run_id: start.first_run.to_string(),
        parent_workflow_id: start.attributes.parent_workflow_execution.clone().unwrap_or_default().workflow_id,
        search_attributes: start.attributes.search_attributes.clone().unwrap_or_default().indexed_fields,
        new_execution_run_id: state
            .execution
            .close()
            .and_then(|close| close.next_run)
            .map(|run| run.to_string())
            .unwrap_or_default(),
        version_histories: Some(state.histories.to_wire()),
        ..Default::default()
    };
    let execution = WorkflowExecutionState {
        run_id: state.run.run.to_string(),
        create_request_id: start.request_id.clone(),
        ..Default::default()
    };
    WorkflowMutableState {
        activity_infos: activities.collect(),
        execution_info: Some(info),
        execution_state: Some(execution),
        ..Default::default()
    }
}

fn activity(it: wire::SyncActivityTaskAttributes) -> ActivityInfo {
    ActivityInfo {
        version: it.version,
        scheduled_event_id: it.scheduled_event_id,
        scheduled_time: it.scheduled_time,
        started_event_id: it.started_event_id,
        started_time: it.started_time,
        last_heartbeat_update_time: it.last_heartbeat_time,
        last_heartbeat_details: it.details,
        attempt: it.attempt,
        retry_last_failure: it.last_failure,
        started_identity: it.last_worker_identity.clone(),
        retry_last_worker_identity: it.last_worker_identity,
        first_scheduled_time: it.first_scheduled_time,
        last_attempt_complete_time: it.last_attempt_complete_time,
        stamp: it.stamp,
        paused: it.paused,
        retry_initial_interval: it.retry_initial_interval,
        retry_maximum_interval: it.retry_maximum_interval,
        retry_maximum_attempts: it.retry_maximum_attempts,
        retry_backoff_coefficient: it.retry_backoff_coefficient,
        start_version: it.start_version,
        ..Default::default()
    }
}

const COPY_INTERVAL: Duration = Duration::from_millis(300);
