//! A worker: it polls, replays a workflow's program or runs an activity, and responds. It randomly drops or fails
//! tasks.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use proto::temporal::api::{
    common::v1::{Payloads, WorkflowExecution},
    enums::v1::{QueryResultType, TaskQueueKind},
    history::v1::{HistoryEvent, history_event::Attributes},
    query::v1::WorkflowQueryResult,
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    workflowservice::v1::{
        GetWorkflowExecutionHistoryRequest, PollActivityTaskQueueRequest, PollActivityTaskQueueResponse,
        PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse, RecordActivityTaskHeartbeatRequest,
        RespondActivityTaskCompletedRequest, RespondActivityTaskFailedRequest, RespondQueryTaskCompletedRequest,
        RespondWorkflowTaskCompletedRequest,
    },
};
use replicator::{
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    time::{Timestamp, proto_duration},
};
use simulations::{
    checkers::Fact,
    program::{Program, QUEUE, failure, payloads, queue},
    random::{Random, Range},
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status};

use crate::{
    callers::{Callers, Tolerance, is_retried},
    client::NAMESPACE,
};

/// The query that workflows support: how many signals they have received.
pub(crate) const QUERY: &str = "signals";

/// One worker of a region. Clones are further pollers of the same worker.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) callers: Callers,
    pub(crate) namespace: NamespaceId,
    pub(crate) region: usize,
    /// Distinguishes it from the other workers of its region.
    pub(crate) number: usize,
    pub(crate) random: Random,
    /// Tasks per million that are dropped or failed.
    pub(crate) task_fault_rate: Arc<AtomicU32>,
    pub(crate) cache: Cache,
    /// Gets the start time of each activity attempt, for the checks.
    pub(crate) on_activity: Arc<dyn Fn(Timestamp) + Send + Sync>,
}

impl Worker {
    /// Polls for workflow tasks forever, on the normal queue or on this worker's sticky queue.
    pub(crate) async fn run_workflows(mut self, is_sticky: bool) {
        loop {
            let request = PollWorkflowTaskQueueRequest {
                namespace: NAMESPACE.into(),
                task_queue: Some(if is_sticky { self.sticky_queue() } else { queue() }),
                identity: self.identity(),
                ..Default::default()
            };
            let mut client = self.callers.client(self.region, self.region);
            let polled = client.poll_workflow_task_queue(long_poll(request));
            let task = self.polled("PollWorkflowTaskQueue", timeout(POLL_TIMEOUT, polled).await).await;
            match task {
                Some(task) if !task.task_token.is_empty() => self.do_workflow_task(task).await,
                _ => {}
            }
        }
    }

    /// Polls for activity tasks forever.
    pub(crate) async fn run_activities(mut self) {
        loop {
            let request = PollActivityTaskQueueRequest {
                namespace: NAMESPACE.into(),
                task_queue: Some(queue()),
                identity: self.identity(),
                ..Default::default()
            };
            let mut client = self.callers.client(self.region, self.region);
            let polled = client.poll_activity_task_queue(long_poll(request));
            let task = self.polled("PollActivityTaskQueue", timeout(POLL_TIMEOUT, polled).await).await;
            match task {
                Some(task) if !task.task_token.is_empty() => self.do_activity(task).await,
                _ => {}
            }
        }
    }

    fn identity(&self) -> String {
        format!("worker {} of {}", self.number, self.region)
    }

    /// The sticky queue, for the runs in this worker's cache.
    fn sticky_queue(&self) -> TaskQueue {
        let name = format!("{QUEUE} of {}", self.identity());
        TaskQueue { name, kind: TaskQueueKind::Sticky.into(), normal_name: QUEUE.into() }
    }

    /// The task of a poll. After an error, waits briefly and returns `None`.
    async fn polled<T>(
        &self,
        method: &'static str,
        polled: Result<Result<Response<T>, Status>, tokio::time::error::Elapsed>,
    ) -> Option<T> {
        match polled {
            Ok(Ok(task)) => return Some(task.into_inner()),
            Ok(Err(status)) if !is_retried(status.code()) => self.callers.report_unexpected(method, &status),
            _ => {}
        }
        sleep(RETRY_INTERVAL).await;
        None
    }

    async fn do_workflow_task(&mut self, task: PollWorkflowTaskQueueResponse) {
        if self.should_inject_fault() {
            return self.callers.ledger.count("worker: workflow task dropped");
        }
        let Some(events) = self.history(&task).await else { return };
        let Some(Attributes::WorkflowExecutionStartedEventAttributes(start)) =
            events.first().and_then(|event| event.attributes.clone())
        else {
            return self
                .callers
                .report_unexpected("PollWorkflowTaskQueue", &"a history that does not begin with a start");
        };
        let think = self.random.duration(Range::millis(0, 60));
        sleep(think).await;
        let mut client = self.callers.client(self.region, self.region);
        if task.query.is_some() {
            let request = RespondQueryTaskCompletedRequest {
                task_token: task.task_token,
                completed_type: QueryResultType::Answered.into(),
                query_result: Some(signals(&events)),
                namespace: NAMESPACE.into(),
                ..Default::default()
            };
            let answered = client.respond_query_task_completed(request);
            self.callers.once("RespondQueryTaskCompleted", Tolerance::UntilReplicated, answered).await;
            return self.callers.ledger.count("worker: query task answered");
        }
        let program = Program::of_input(start.input.as_ref());
        let answer = WorkflowQueryResult {
            result_type: QueryResultType::Answered.into(),
            answer: Some(signals(&events)),
            ..Default::default()
        };
        let request = RespondWorkflowTaskCompletedRequest {
            task_token: task.task_token,
            commands: program.decide(&events),
            query_results: task.queries.keys().map(|id| (id.clone(), answer.clone())).collect(),
            sticky_attributes: Some(StickyExecutionAttributes {
                worker_task_queue: Some(self.sticky_queue()),
                schedule_to_start_timeout: Some(proto_duration(STICKY_TIMEOUT)),
            }),
            identity: self.identity(),
            namespace: NAMESPACE.into(),
            ..Default::default()
        };
        let completed = self.respond("RespondWorkflowTaskCompleted", || {
            let (mut client, request) = (client.clone(), request.clone());
            async move { client.respond_workflow_task_completed(request).await }
        });
        if completed.await {
            self.callers.ledger.count("worker: workflow task completed");
            let execution = task.workflow_execution.unwrap_or_default();
            self.acknowledge(&execution, &events);
            self.cache.keep(execution.run_id, events);
        } else {
            // SDKs evict a run whose completion is refused.
            self.cache.take(&task.workflow_execution.unwrap_or_default().run_id);
        }
    }

    /// Records an acknowledged completion, which must stay in its run's history.
    fn acknowledge(&self, execution: &WorkflowExecution, events: &[HistoryEvent]) {
        let started = events.iter().rev().find_map(|event| match &event.attributes {
            Some(Attributes::WorkflowTaskStartedEventAttributes(started)) => Some(started.scheduled_event_id),
            _ => None,
        });
        let (Some(scheduled), Ok(run)) = (started, RunId::parse(&execution.run_id)) else { return };
        let workflow = WorkflowKey { namespace: self.namespace, workflow: execution.workflow_id.as_str().into() };
        let fact = Fact::WorkflowTaskCompleted { run: RunKey { workflow, run }, scheduled: EventId(scheduled) };
        self.callers.ledger.acknowledged(&fact);
    }

    /// The full history of a task: the cached events followed by those of the task, or else fetched from the server.
    async fn history(&self, task: &PollWorkflowTaskQueueResponse) -> Option<Vec<HistoryEvent>> {
        let came = task.history.clone().unwrap_or_default().events;
        let first = came.first().map_or(0, |event| event.event_id);
        let run = task.workflow_execution.clone().unwrap_or_default().run_id;
        if first == 1 {
            return self.pages(task, came, task.next_page_token.clone()).await;
        }
        if let Some(mut events) = self.cache.take(&run)
            && events.last().is_some_and(|event| event.event_id + 1 == first)
        {
            self.callers.ledger.count("worker: sticky task");
            events.extend(came);
            return self.pages(task, events, task.next_page_token.clone()).await;
        }
        self.callers.ledger.count("worker: full history fetched");
        let mut events = self.fetch(task, Vec::new(), Bytes::new()).await?;
        // Events after the task's start belong to the next task.
        if !came.is_empty() {
            events.retain(|event| event.event_id <= task.started_event_id);
        }
        Some(events)
    }

    /// Appends the remaining pages to `events`.
    async fn pages(
        &self,
        task: &PollWorkflowTaskQueueResponse,
        events: Vec<HistoryEvent>,
        token: Bytes,
    ) -> Option<Vec<HistoryEvent>> {
        if token.is_empty() { Some(events) } else { self.fetch(task, events, token).await }
    }

    async fn fetch(
        &self,
        task: &PollWorkflowTaskQueueResponse,
        mut events: Vec<HistoryEvent>,
        mut token: Bytes,
    ) -> Option<Vec<HistoryEvent>> {
        let mut client = self.callers.client(self.region, self.region);
        loop {
            let request = GetWorkflowExecutionHistoryRequest {
                namespace: NAMESPACE.into(),
                execution: task.workflow_execution.clone(),
                next_page_token: token,
                ..Default::default()
            };
            let read = client.get_workflow_execution_history(request);
            let page = self.callers.once("GetWorkflowExecutionHistory", Tolerance::UntilReplicated, read).await?;
            events.extend(page.history.unwrap_or_default().events);
            token = page.next_page_token;
            if token.is_empty() {
                return Some(events);
            }
        }
    }

    async fn do_activity(&mut self, task: PollActivityTaskQueueResponse) {
        (self.on_activity)(task.started_time.unwrap_or_default().into());
        if self.should_inject_fault() {
            return self.callers.ledger.count("worker: activity dropped");
        }
        let client = self.callers.client(self.region, self.region);
        let work = self.random.duration(Range::millis(5, 400));
        sleep(work).await;
        if self.random.chance(200_000) {
            let request = RecordActivityTaskHeartbeatRequest {
                task_token: task.task_token.clone(),
                namespace: NAMESPACE.into(),
                ..Default::default()
            };
            let mut client = client.clone();
            let beat = client.record_activity_task_heartbeat(request);
            self.callers.once("RecordActivityTaskHeartbeat", Tolerance::UntilReplicated, beat).await;
            self.callers.ledger.count("worker: heartbeat");
        }
        if self.should_inject_fault() {
            let request = RespondActivityTaskFailedRequest {
                task_token: task.task_token,
                failure: Some(failure("carelessness")),
                namespace: NAMESPACE.into(),
                ..Default::default()
            };
            let failed = self.respond("RespondActivityTaskFailed", || {
                let (mut client, request) = (client.clone(), request.clone());
                async move { client.respond_activity_task_failed(request).await }
            });
            if failed.await {
                self.callers.ledger.count("worker: activity failed");
            }
            return;
        }
        let request = RespondActivityTaskCompletedRequest {
            task_token: task.task_token,
            result: Some(payloads(b"done".to_vec())),
            identity: self.identity(),
            namespace: NAMESPACE.into(),
            ..Default::default()
        };
        let completed = self.respond("RespondActivityTaskCompleted", || {
            let (mut client, request) = (client.clone(), request.clone());
            async move { client.respond_activity_task_completed(request).await }
        });
        if completed.await {
            self.callers.ledger.count("worker: activity completed");
        }
    }

    /// Retries a response until it is acknowledged or obsolete. Returns whether it was acknowledged.
    async fn respond<T, A>(&self, method: &'static str, mut call: impl FnMut() -> A) -> bool
    where
        A: Future<Output = Result<Response<T>, Status>>,
    {
        for _ in 0..MAX_ATTEMPTS {
            match timeout(RESPOND_TIMEOUT, call()).await {
                Ok(Ok(_)) => return true,
                // The task no longer exists, or its run has received new events since.
                Ok(Err(status)) if status.code() == Code::NotFound || is_unhandled_command(&status) => return false,
                Ok(Err(status)) if self.callers.is_soft_deletion(&status) => return false,
                Ok(Err(status)) if !is_retried(status.code()) => self.callers.report_unexpected(method, &status),
                _ => {}
            }
            sleep(RETRY_INTERVAL).await;
        }
        false
    }

    fn should_inject_fault(&mut self) -> bool {
        self.random.chance(self.task_fault_rate.load(Ordering::Relaxed))
    }
}

/// A worker's cache of run histories. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct Cache(Arc<Mutex<BTreeMap<String, Vec<HistoryEvent>>>>);

impl Cache {
    fn take(&self, run: &str) -> Option<Vec<HistoryEvent>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(run)
    }

    fn keep(&self, run: String, events: Vec<HistoryEvent>) {
        let mut runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Evict the run with the lowest id, which is as good as any other.
        if runs.len() == CACHE_SIZE {
            runs.pop_first();
        }
        runs.insert(run, events);
    }
}

/// Whether new events arrived that the worker could not know of; it then gets another task.
fn is_unhandled_command(status: &Status) -> bool {
    status.code() == Code::InvalidArgument && status.message().contains("UnhandledCommand")
}

/// A request with the timeout of a long poll.
fn long_poll<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(POLL_TIMEOUT);
    request
}

/// How many signals a history has.
fn signals(events: &[HistoryEvent]) -> Payloads {
    let is_signal = |event: &&HistoryEvent| {
        matches!(event.attributes, Some(Attributes::WorkflowExecutionSignaledEventAttributes(_)))
    };
    payloads(events.iter().filter(is_signal).count().to_string().into_bytes())
}

/// The schedule-to-start timeout of the sticky queue.
const STICKY_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of runs in a worker's cache; fewer than there are.
const CACHE_SIZE: usize = 12;

const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const RESPOND_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum attempts of a response.
const MAX_ATTEMPTS: u32 = 10;
