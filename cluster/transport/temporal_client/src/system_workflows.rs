//! Starts and follows the workflows with which Temporal administers replication.

use std::time::Duration;

use channel::with_retries;
use proto::temporal::api::{
    common::v1::{Payload, Payloads, WorkflowExecution, WorkflowType},
    enums::v1::{ReplicationState, WorkflowIdConflictPolicy},
    history::v1::{HistoryEvent, history_event::Attributes},
    replication::v1::NamespaceReplicationConfig,
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        DescribeNamespaceRequest, DescribeWorkflowExecutionRequest, StartWorkflowExecutionRequest,
        TerminateWorkflowExecutionRequest, UpdateNamespaceRequest,
    },
};
use replicator_types::time::Timestamp;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::client::Client;

/// The parameters of a handover by Temporal.
#[derive(Clone, Copy, Debug)]
pub struct HandoverTerms<'a> {
    /// The namespace.
    pub namespace: &'a str,
    /// The cluster that is to become active.
    pub to: &'a str,
    /// How long writes may pause. Temporal allows 30 seconds at most.
    pub max_pause: Duration,
}

/// How far a handover by Temporal is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HandoverState {
    /// Temporal waits for the target to catch up, and serves all calls.
    CatchingUp,
    /// Writes are paused.
    Paused,
    /// The workflow has closed.
    Ended {
        /// How long writes were paused.
        paused: Duration,
        /// Why it has failed.
        failure: Option<String>,
    },
}

impl Client {
    /// Starts the handover of a namespace, unless one is running.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn start_handover(&self, terms: HandoverTerms<'_>) -> Result<(), Status> {
        let input = json!({
            "Namespace": terms.namespace,
            "RemoteCluster": terms.to,
            "AllowedLaggingSeconds": 5,
            "AllowedLaggingTasks": 1000,
            "HandoverTimeoutSeconds": terms.max_pause.as_secs().max(1),
        });
        self.start_system_workflow("namespace-handover", &handover_id(terms.namespace), &input).await
    }

    /// The state of the latest handover of a namespace.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn handover_state(&self, namespace: &str) -> Result<HandoverState, Status> {
        Ok(handover_state(&self.system_history(&handover_id(namespace)).await?))
    }

    /// Ends the handover of a namespace, unless it has paused writes. Returns whether it did.
    ///
    /// # Errors
    ///
    /// Those of the calls.
    pub async fn abort_handover(&self, namespace: &str, reason: &str) -> Result<bool, Status> {
        if self.handover_state(namespace).await? != HandoverState::CatchingUp {
            return Ok(false);
        }
        let request = TerminateWorkflowExecutionRequest {
            namespace: SYSTEM_NAMESPACE.into(),
            workflow_execution: Some(execution(&handover_id(namespace))),
            reason: reason.into(),
            identity: IDENTITY.into(),
            ..Default::default()
        };
        match with_retries(|| async { self.workflows().terminate_workflow_execution(request.clone()).await }).await {
            Err(status) if status.code() == Code::NotFound => return Ok(false),
            terminated => terminated?,
        };
        // It may have paused writes at the last moment, and would never resume them.
        if matches!(self.handover_state(namespace).await?, HandoverState::Ended { paused, .. } if !paused.is_zero()) {
            tokio::time::sleep(ACTIVITY_TIME).await;
            self.resume_writes(namespace).await?;
        }
        Ok(true)
    }

    /// The error for a handover that does not end. Its workflow is left running, because only that knows whether it has switched.
    pub async fn stalled_handover(&self, namespace: &str) -> Status {
        self.stalled(&handover_id(namespace)).await
    }

    /// The error for a system workflow that does not end, with what it waits for.
    async fn stalled(&self, id: &str) -> Status {
        let request =
            DescribeWorkflowExecutionRequest { namespace: SYSTEM_NAMESPACE.into(), execution: Some(execution(id)) };
        let described =
            with_retries(|| async { self.workflows().describe_workflow_execution(request.clone()).await }).await;
        let reason = match described.map(|described| described.pending_activities.into_iter().next()) {
            Ok(Some(activity)) => {
                let name = activity.activity_type.unwrap_or_default().name;
                activity
                    .last_failure
                    .map_or(format!("it waits for {name}"), |it| format!("it retries {name}: {}", it.message))
            }
            Ok(None) => "no activity is pending, so check that Temporal's worker service runs".into(),
            Err(status) => format!("it cannot be described: {}", status.message()),
        };
        Status::failed_precondition(format!("workflow {id} in {SYSTEM_NAMESPACE} is still running; {reason}"))
    }

    async fn resume_writes(&self, namespace: &str) -> Result<(), Status> {
        let request = DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
        let described = with_retries(|| async { self.workflows().describe_namespace(request.clone()).await }).await?;
        if described.replication_config.is_none_or(|config| config.state() != ReplicationState::Handover) {
            return Ok(());
        }
        let config = NamespaceReplicationConfig { state: ReplicationState::Normal.into(), ..Default::default() };
        let request = UpdateNamespaceRequest {
            namespace: namespace.into(),
            replication_config: Some(config),
            ..Default::default()
        };
        with_retries(|| async { self.workflows().update_namespace(request.clone()).await }).await.map(drop)
    }

    /// Has the settings of all task queues of a namespace published to its clusters, and waits for that.
    ///
    /// # Errors
    ///
    /// Those of the calls, or the workflow's failure.
    pub async fn publish_task_queue_settings(&self, namespace: &str) -> Result<(), Status> {
        let id = format!("meridian-task-queue-settings-{namespace}");
        // The workflow also replicates the runs that its query selects: none.
        let input =
            json!({"Namespace": namespace, "Query": "WorkflowId = ''", "OverallRps": 10, "ConcurrentActivityCount": 1});
        self.start_system_workflow("force-replication", &id, &input).await?;
        let deadline = tokio::time::Instant::now() + PUBLISH_TIMEOUT;
        loop {
            match self.system_history(&id).await?.last().and_then(outcome) {
                None if deadline < tokio::time::Instant::now() => return Err(self.stalled(&id).await),
                None => tokio::time::sleep(POLL_INTERVAL).await,
                Some(Ok(())) => return Ok(()),
                Some(Err(reason)) => return Err(Status::failed_precondition(format!("workflow {id}: {reason}"))),
            }
        }
    }

    async fn start_system_workflow(&self, kind: &str, id: &str, input: &Value) -> Result<(), Status> {
        let metadata = [("encoding".to_owned(), "json/plain".into())].into();
        let payload = Payload { metadata, data: input.to_string().into(), ..Payload::default() };
        let request = StartWorkflowExecutionRequest {
            namespace: SYSTEM_NAMESPACE.into(),
            workflow_id: id.into(),
            workflow_type: Some(WorkflowType { name: kind.into() }),
            task_queue: Some(TaskQueue { name: "default-worker-tq".into(), ..TaskQueue::default() }),
            input: Some(Payloads { payloads: vec![payload] }),
            identity: IDENTITY.into(),
            workflow_id_conflict_policy: WorkflowIdConflictPolicy::UseExisting.into(),
            ..Default::default()
        };
        with_retries(|| async { self.workflows().start_workflow_execution(request.clone()).await }).await.map(drop)
    }

    /// The events of a system workflow's current run.
    async fn system_history(&self, id: &str) -> Result<Vec<HistoryEvent>, Status> {
        self.history(SYSTEM_NAMESPACE, &execution(id)).await
    }
}

fn handover_id(namespace: &str) -> String {
    format!("meridian-handover-{namespace}")
}

fn execution(id: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: id.into(), run_id: String::new() }
}

fn handover_state(events: &[HistoryEvent]) -> HandoverState {
    let time = |event: &HistoryEvent| event.event_time.map_or(Timestamp::ZERO, Timestamp::from);
    let pause = events.iter().find(|event| {
        matches!(&event.attributes, Some(Attributes::ActivityTaskScheduledEventAttributes(activity))
            if activity.activity_type.as_ref().is_some_and(|kind| kind.name == "UpdateNamespaceState"))
    });
    match (events.last().and_then(|last| Some((time(last), outcome(last)?))), pause) {
        (Some((end, outcome)), _) => {
            let paused = pause.map_or(Duration::ZERO, |pause| end.since(time(pause)));
            HandoverState::Ended { paused, failure: outcome.err() }
        }
        (None, Some(_)) => HandoverState::Paused,
        (None, None) => HandoverState::CatchingUp,
    }
}

/// How a workflow has ended, if this event closes it.
fn outcome(event: &HistoryEvent) -> Option<Result<(), String>> {
    Some(match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionCompletedEventAttributes(_) => Ok(()),
        Attributes::WorkflowExecutionFailedEventAttributes(failed) => {
            let causes = std::iter::successors(failed.failure.as_ref(), |failure| failure.cause.as_deref());
            Err(causes.map(|failure| failure.message.as_str()).collect::<Vec<_>>().join(": "))
        }
        Attributes::WorkflowExecutionTerminatedEventAttributes(terminated) => Err(terminated.reason.clone()),
        Attributes::WorkflowExecutionTimedOutEventAttributes(_) => Err("it has timed out".into()),
        Attributes::WorkflowExecutionCanceledEventAttributes(_) => Err("it was cancelled".into()),
        _ => return None,
    })
}

const SYSTEM_NAMESPACE: &str = "temporal-system";
const IDENTITY: &str = "meridian";
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long an activity that updates a namespace may still be running after its workflow was terminated.
const ACTIVITY_TIME: Duration = Duration::from_secs(2);
