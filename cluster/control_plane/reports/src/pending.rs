//! What a run waits for, and whether any worker polls for it.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    time::Duration,
};

use channel::Transport;
use proto::temporal::api::{
    common::v1::WorkflowExecution,
    enums::v1::{PendingActivityState, PendingWorkflowTaskState, TaskQueueType, WorkflowExecutionStatus},
    history::v1::history_event::Attributes,
    taskqueue::v1::TaskQueue,
    workflow::v1::PendingActivityInfo,
    workflowservice::v1::{
        DescribeTaskQueueRequest, DescribeWorkflowExecutionResponse, GetWorkflowExecutionHistoryReverseRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::time::{Timestamp, duration};
use serde::Serialize;
use tokio::time::timeout;
use tonic::{Request, metadata::MetadataValue};

use crate::{
    text::{Text, plural},
    time::format_timestamp,
};

/// Everything that a run waits for.
#[derive(Debug, Serialize)]
pub struct Pending {
    /// Empty if the run is closed.
    pub waits: Vec<Wait>,
}

/// One thing that a run waits for. It is displayed as sentences.
#[derive(Debug, Serialize)]
pub struct Wait {
    kind: &'static str,
    text: Text,
    /// Set if it needs a worker.
    task_queue: Option<Text>,
    /// The workers that have polled that queue in the last five minutes; `None` if that is unknown.
    pollers: Option<usize>,
    last_poll: Option<String>,
}

/// A client of the public API.
pub type Client = WorkflowServiceClient<Transport>;

impl Pending {
    /// Adds timers and pollers to the description of a run.
    pub async fn of(channel: Transport, namespace: &str, described: &DescribeWorkflowExecutionResponse) -> Self {
        let (mut client, mut waits) = (Client::new(channel).max_decoding_message_size(usize::MAX), Vec::new());
        let Some(info) = described.workflow_execution_info.as_ref().filter(|it| it.close_time.is_none()) else {
            return Self { waits };
        };
        if info.status() == WorkflowExecutionStatus::Paused {
            waits.push(Wait::new("pause", "The workflow is paused".into(), None));
        }
        let queue = described
            .execution_config
            .as_ref()
            .and_then(|it| it.task_queue.as_ref())
            .map_or(&info.task_queue, |it| &it.name);
        if let Some(task) = &described.pending_workflow_task {
            let state = match task.state() {
                PendingWorkflowTaskState::Started => format!("is with a worker since {}", at(task.started_time)),
                _ => format!("waits for a worker since {}", at(task.scheduled_time)),
            };
            waits.push(Wait::new(
                WORKFLOW_TASK,
                format!("Attempt {} of the workflow task {state}", task.attempt),
                Some(queue),
            ));
        } else if info.history_length == 1 {
            waits.push(Wait::new(
                WORKFLOW_TASK,
                format!("The first workflow task is due at {}", at(info.execution_time)),
                Some(queue),
            ));
        }
        waits.extend(described.pending_activities.iter().map(|it| activity(it, queue)));
        waits.extend(
            described
                .pending_children
                .iter()
                .map(|it| Wait::new("child", format!("Child workflow {} has not closed", it.workflow_id), None)),
        );
        for it in &described.pending_nexus_operations {
            let failure = it
                .last_attempt_failure
                .as_ref()
                .map(|it| format!(". Last failure: {}", it.message))
                .unwrap_or_default();
            waits.push(Wait::new(
                "nexus-operation",
                format!("Nexus operation {} of endpoint {} has not ended{failure}", it.operation, it.endpoint),
                None,
            ));
        }
        waits.extend(timers(&mut client, namespace, info.execution.clone()).await);
        if waits.is_empty() {
            waits.push(Wait::new(
                "input",
                "Nothing is pending, so it waits for a signal or an update".into(),
                Some(queue),
            ));
        }
        add_pollers(&mut client, namespace, &mut waits).await;
        Self { waits }
    }
}

fn activity(pending: &PendingActivityInfo, workflow_queue: &String) -> Wait {
    let state = match pending.state() {
        PendingActivityState::Paused => "is paused".into(),
        PendingActivityState::Scheduled if pending.next_attempt_schedule_time.is_some() => {
            format!("is due at {}", at(pending.next_attempt_schedule_time))
        }
        PendingActivityState::Scheduled => format!("waits for a worker since {}", at(pending.scheduled_time)),
        PendingActivityState::CancelRequested => "was asked to cancel".into(),
        _ => format!("is with worker {} since {}", pending.last_worker_identity, at(pending.last_started_time)),
    };
    let kind = pending.activity_type.as_ref().map_or("", |it| &it.name);
    let failure = pending.last_failure.as_ref().map(|it| format!(". Last failure: {}", it.message)).unwrap_or_default();
    let queue =
        pending.activity_options.as_ref().and_then(|it| it.task_queue.as_ref()).map_or(workflow_queue, |it| &it.name);
    Wait::new(
        ACTIVITY,
        format!("Attempt {} of activity {} ({kind}) {state}{failure}", pending.attempt, pending.activity_id),
        Some(queue),
    )
}

/// A description has no timers, so they are taken from the end of this cluster's copy of the history.
async fn timers(client: &mut Client, namespace: &str, execution: Option<WorkflowExecution>) -> Vec<Wait> {
    let request =
        GetWorkflowExecutionHistoryReverseRequest { namespace: namespace.into(), execution, ..Default::default() };
    let mut request = Request::new(request);
    request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
    let page = client.get_workflow_execution_history_reverse(request).await;
    let events = page.ok().and_then(|it| it.into_inner().history).unwrap_or_default().events;
    let mut timers = BTreeMap::new();
    if events.last().is_none_or(|oldest| 1 < oldest.event_id) {
        timers.insert(
            0,
            format!("Timers that were started before the last {} are not listed", plural(events.len(), "event")),
        );
    }
    for event in events.iter().rev() {
        match &event.attributes {
            Some(Attributes::TimerStartedEventAttributes(it)) => {
                let due =
                    Timestamp::from(event.event_time.unwrap_or_default()) + duration(it.start_to_fire_timeout.as_ref());
                timers.insert(event.event_id, format!("Timer {} fires at {}", it.timer_id, format_timestamp(due)))
            }
            Some(Attributes::TimerFiredEventAttributes(it)) => timers.remove(&it.started_event_id),
            Some(Attributes::TimerCanceledEventAttributes(it)) => timers.remove(&it.started_event_id),
            _ => None,
        };
    }
    timers.into_values().map(|text| Wait::new("timer", text, None)).collect()
}

async fn add_pollers(client: &mut Client, namespace: &str, waits: &mut [Wait]) {
    let mut known = BTreeMap::new();
    for wait in waits {
        let Some(name) = wait.task_queue.clone() else { continue };
        let key = (name, if wait.kind == ACTIVITY { TaskQueueType::Activity } else { TaskQueueType::Workflow });
        if known.len() < MAX_QUEUES
            && let Entry::Vacant(entry) = known.entry(key.clone())
        {
            let task_queue = Some(TaskQueue { name: key.0.as_str().into(), ..Default::default() });
            let request = DescribeTaskQueueRequest {
                namespace: namespace.into(),
                task_queue,
                task_queue_type: key.1.into(),
                ..Default::default()
            };
            let Ok(Ok(described)) = timeout(POLLERS_TIMEOUT, client.describe_task_queue(request)).await else { return };
            entry.insert(described.into_inner().pollers);
        }
        let Some(pollers) = known.get(&key) else { continue };
        wait.pollers = Some(pollers.len());
        wait.last_poll =
            pollers.iter().filter_map(|it| it.last_access_time).map(Timestamp::from).max().map(format_timestamp);
    }
}

fn at(time: Option<prost_types::Timestamp>) -> String {
    format_timestamp(time.unwrap_or_default().into())
}

impl Wait {
    fn new(kind: &'static str, text: String, queue: Option<&String>) -> Self {
        Self { kind, text: text.into(), task_queue: queue.cloned().map(Into::into), pollers: None, last_poll: None }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.", self.text)?;
        let Some(queue) = &self.task_queue else { return Ok(()) };
        match (self.pollers, &self.last_poll) {
            (Some(0), _) => write!(f, " Nobody polls task queue {queue}."),
            (Some(count), Some(last)) => {
                write!(f, " Task queue {queue} was polled by {}, last at {last}.", plural(count, "worker"))
            }
            _ => write!(f, " It is unknown whether anybody polls task queue {queue}."),
        }
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.waits.is_empty() {
            return writeln!(f, "The run is closed, and waits for nothing.");
        }
        self.waits.iter().try_for_each(|wait| writeln!(f, "{wait}"))
    }
}

const WORKFLOW_TASK: &str = "workflow-task";

const ACTIVITY: &str = "activity";

const MAX_QUEUES: usize = 20;

/// Only the active cluster knows the pollers, and it may be down.
const POLLERS_TIMEOUT: Duration = Duration::from_secs(2);
