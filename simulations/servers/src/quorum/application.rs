//! Clients and workers that tell the auditor of every reply, result, task and callback.
//!
//! A workflow runs one activity with a single attempt, asks another workflow to cancel, and completes. Every decision and
//! result is a new text, so one that is made again after a failover differs from what was seen.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join;
use proto::temporal::api::{
    command::v1::{
        Command, CompleteWorkflowExecutionCommandAttributes, RequestCancelExternalWorkflowExecutionCommandAttributes,
        ScheduleActivityTaskCommandAttributes, command::Attributes,
    },
    common::v1::{ActivityType, RetryPolicy},
    enums::v1::{CommandType, EventType},
    workflowservice::v1::{PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse},
};
use replicator::time::proto_duration;
use tokio::time::sleep;

use super::{
    api::{Api, POLLED_QUEUE, TASK_TIMEOUT, payloads, queue},
    auditor::{Auditor, Fact},
    parts::in_part,
};
use crate::{callbacks::Callbacks, host::Background};

/// The application beside one cluster.
#[derive(Clone)]
pub(super) struct Application {
    pub(super) api: Api,
    pub(super) auditor: Auditor,
    /// How many texts the world's applications have made up.
    pub(super) texts: Arc<AtomicU64>,
}

/// The receiver of a cluster's callbacks.
pub(super) fn callbacks(cluster: usize, auditor: Auditor) -> Callbacks {
    Callbacks::new(move |request| {
        let result = Fact::Mentions(String::from_utf8_lossy(request.body()).into_owned());
        auditor.record(cluster, &request.uri().path()[1..], result, "audit: callback received");
    })
}

impl Application {
    /// Runs a workflow in a part that asks the workflow `target` to cancel, and waits for its result.
    pub(super) async fn order(&self, target: &str, part: usize) {
        let (id, signal) = (&sequel(target, self.api.is_split.then_some(part)), self.new_text());
        let start = async {
            if self.api.start(id, POLLED_QUEUE).await.is_ok() {
                self.record(id, Fact::Exists, "audit: start acknowledged");
            }
            if self.api.signal(id, &signal).await.is_ok() {
                self.record(id, Fact::Mentions(signal), "audit: signal acknowledged");
            }
        };
        let read = async {
            self.read(id, "audit: workflow described", async {
                self.api.describe(id).await.ok().map(|()| Fact::Exists)
            })
            .await;
            self.read(id, "audit: result received", async { Some(Fact::Event(self.api.result(id).await?.into())) })
                .await;
        };
        join(start, read).await;
    }

    /// Changes the settings of the task queue that is named like a workflow, and reads them meanwhile. Home has them.
    pub(super) async fn configure(&self, id: &str) {
        let id = id.trim_start_matches(|it: char| !it.is_alphabetic());
        let change = async {
            if self.api.set_rate_limit(id).await.is_ok() {
                self.record(id, Fact::RateLimit, "audit: setting acknowledged");
            }
        };
        let read = async { self.api.has_rate_limit(id).await.ok()?.then_some(Fact::RateLimit) };
        join(change, self.read(id, "audit: setting read", read)).await;
    }

    /// Reads while a write may be waiting for the replica. A standby's reads promise nothing.
    async fn read(&self, id: &str, how: &'static str, read: impl Future<Output = Option<Fact>>) {
        sleep(READ_DELAY).await;
        let before = self.api.active_version(id).await;
        if let Some(fact) = read.await
            && before.is_some()
            && self.api.active_version(id).await == before
        {
            self.record(id, fact, how);
        }
    }

    /// Polls for both kinds of task.
    pub(super) async fn work(self, background: Background) {
        let workflows = async {
            loop {
                match self.api.poll_workflow_task().await {
                    Some(task) => background.spawn(self.clone().decide(task)),
                    None => sleep(POLL_BACKOFF).await,
                }
            }
        };
        let activities = async {
            loop {
                match self.api.poll_activity().await {
                    Some(task) => background.spawn(self.clone().execute(task)),
                    None => sleep(POLL_BACKOFF).await,
                }
            }
        };
        join(workflows, activities).await;
    }

    async fn decide(self, task: PollWorkflowTaskQueueResponse) {
        let (id, events) =
            (task.workflow_execution.unwrap_or_default().workflow_id, task.history.unwrap_or_default().events);
        let (target, text) = (target_of(&id), self.new_text());
        // The task's start may be lost. A retry has no scheduled event either.
        let last = events.iter().rev().nth(if task.attempt == 1 { 1 } else { 2 }).expect("a history has a start");
        self.record(&id, Fact::Event(last.clone().into()), "audit: workflow task received");
        let has = |kind| events.iter().any(|event| event.event_type() == kind);
        if has(EventType::ExternalWorkflowExecutionCancelRequested) {
            self.record(target, Fact::Mentions(id.clone()), "audit: cancel request delivered");
        }
        let commands = if has(EventType::ActivityTaskCompleted) || has(EventType::ActivityTaskTimedOut) {
            vec![complete(&text)]
        } else if has(EventType::ActivityTaskScheduled) {
            Vec::new()
        } else {
            vec![schedule_activity(&text), cancel(target)]
        };
        sleep(DECISION_TIME).await;
        if self.api.complete_workflow_task(task.task_token, &text, commands).await.is_ok() {
            self.record(&id, Fact::Mentions(text), "audit: decision acknowledged");
        }
    }

    async fn execute(self, task: PollActivityTaskQueueResponse) {
        let (id, result) = (task.workflow_execution.unwrap_or_default().workflow_id, self.new_text());
        self.auditor.record_execution(&id);
        self.record(&id, Fact::Mentions(task.activity_id), "audit: activity received");
        if self.api.complete_activity(task.task_token, &result).await.is_ok() {
            self.record(&id, Fact::Mentions(result), "audit: activity acknowledged");
        }
    }

    fn record(&self, id: &str, fact: Fact, how: &'static str) {
        self.auditor.record(self.api.cluster, id, fact, how);
    }

    fn new_text(&self) -> String {
        format!("<text {}>", self.texts.fetch_add(1, Ordering::Relaxed))
    }
}

/// The ID of the workflow that cancels another one. In a split namespace it may be in any part.
fn sequel(target: &str, part: Option<usize>) -> String {
    part.map_or_else(|| format!("{target}{SUFFIX}"), |part| in_part(part, &format!("of/{target}{SUFFIX}")))
}

fn target_of(sequel: &str) -> &str {
    sequel.split_once('/').map_or(sequel, |(_, rest)| rest).trim_end_matches(SUFFIX)
}

fn schedule_activity(id: &str) -> Command {
    let attributes = ScheduleActivityTaskCommandAttributes {
        activity_id: id.into(),
        activity_type: Some(ActivityType { name: "charge".into() }),
        task_queue: queue(POLLED_QUEUE),
        start_to_close_timeout: Some(proto_duration(TASK_TIMEOUT)),
        retry_policy: Some(RetryPolicy { maximum_attempts: 1, ..Default::default() }),
        ..Default::default()
    };
    command(CommandType::ScheduleActivityTask, Attributes::ScheduleActivityTaskCommandAttributes(attributes))
}

fn cancel(target: &str) -> Command {
    let attributes =
        RequestCancelExternalWorkflowExecutionCommandAttributes { workflow_id: target.into(), ..Default::default() };
    let attributes = Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(attributes);
    command(CommandType::RequestCancelExternalWorkflowExecution, attributes)
}

fn complete(result: &str) -> Command {
    let attributes = CompleteWorkflowExecutionCommandAttributes { result: payloads(result) };
    command(CommandType::CompleteWorkflowExecution, Attributes::CompleteWorkflowExecutionCommandAttributes(attributes))
}

fn command(kind: CommandType, attributes: Attributes) -> Command {
    Command { command_type: kind.into(), attributes: Some(attributes), ..Default::default() }
}

/// Turns the id of a workflow into that of the one which cancels it.
const SUFFIX: &str = "-sequel";

/// A write is usually durable in its own cluster by then.
const READ_DELAY: Duration = Duration::from_millis(20);

/// Signals and results that arrive meanwhile are buffered.
const DECISION_TIME: Duration = Duration::from_millis(300);

const POLL_BACKOFF: Duration = Duration::from_millis(500);
