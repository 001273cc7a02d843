//! The application of the demo. It starts numbered workflows through the public API, and has a worker in each region that
//! completes them. After each failover it asks the new active region for every workflow whose start was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use proto::temporal::api::{
    command::v1::{Command, command::Attributes},
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::{CommandType, WorkflowIdReusePolicy},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        DescribeWorkflowExecutionRequest, PollWorkflowTaskQueueRequest, RespondWorkflowTaskCompletedRequest,
        StartWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use serde::Serialize;
use tokio::time::sleep;
use tonic::{Code, Request, Status, metadata::MetadataValue, transport::Channel};

/// Clones share all state.
#[derive(Clone)]
pub(super) struct Workload {
    regions: BTreeMap<&'static str, Channel>,
    state: Arc<Mutex<(Tally, BTreeSet<u64>)>>,
}

/// The workload's own count.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Tally {
    /// The region that acknowledged the last write.
    pub(super) active: Option<&'static str>,
    pub(super) acknowledged: u64,
    pub(super) completed: u64,
    pub(super) failovers: u64,
    /// How many writes were looked up after the last failover.
    pub(super) checked: u64,
    pub(super) lost: u64,
}

impl Workload {
    pub(super) fn new(regions: BTreeMap<&'static str, Channel>) -> Self {
        Self { regions, state: Arc::default() }
    }

    pub(super) fn start(&self) {
        tokio::spawn(self.clone().write());
        for region in self.regions.keys() {
            tokio::spawn(self.clone().work(region));
        }
    }

    pub(super) fn tally(&self) -> Tally {
        let (tally, lost) = &*self.lock();
        Tally { lost: lost.len() as u64, ..*tally }
    }

    fn lock(&self) -> MutexGuard<'_, (Tally, BTreeSet<u64>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self, region: &str) -> WorkflowServiceClient<Channel> {
        WorkflowServiceClient::new(self.regions[region].clone())
    }

    /// Each workflow is retried until a region has acknowledged it.
    async fn write(self) {
        let mut region = "a";
        loop {
            sleep(WRITE_INTERVAL).await;
            let number = self.tally().acknowledged;
            let request = StartWorkflowExecutionRequest {
                namespace: NAMESPACE.into(),
                workflow_id: id(number),
                request_id: id(number),
                workflow_id_reuse_policy: WorkflowIdReusePolicy::RejectDuplicate.into(),
                workflow_type: Some(WorkflowType { name: "Order".into() }),
                task_queue: Some(queue()),
                identity: IDENTITY.into(),
                ..Default::default()
            };
            if self
                .client(region)
                .start_workflow_execution(direct(request))
                .await
                .is_err_and(|it| it.code() != Code::AlreadyExists)
            {
                region = if region == "a" { "b" } else { "a" };
                continue;
            }
            let (tally, _) = &mut *self.lock();
            tally.acknowledged += 1;
            if tally.active.replace(region).is_some_and(|before| before != region) {
                (tally.failovers, tally.checked) = (tally.failovers + 1, 0);
                tokio::spawn(self.clone().check(region, tally.failovers, number));
            }
        }
    }

    /// Looks up the writes before a failover, the newest first, until the next failover.
    async fn check(self, region: &'static str, failover: u64, writes: u64) {
        let mut numbers = (0..writes).rev().take(MAX_CHECKED).peekable();
        while let Some(&number) = numbers.peek() {
            let execution = Some(WorkflowExecution { workflow_id: id(number), ..Default::default() });
            let request = direct(DescribeWorkflowExecutionRequest { namespace: NAMESPACE.into(), execution });
            let code = self
                .client(region)
                .describe_workflow_execution(request)
                .await
                .map_or_else(|status| status.code(), |_| Code::Ok);
            if self.tally().failovers != failover {
                return;
            }
            if matches!(code, Code::Ok | Code::NotFound) {
                let (tally, lost) = &mut *self.lock();
                tally.checked += 1;
                lost.extend(numbers.next().filter(|_| code == Code::NotFound));
            } else {
                sleep(WRITE_INTERVAL).await;
            }
        }
    }

    async fn work(self, region: &'static str) {
        loop {
            if self.complete_one(region).await.is_err() {
                sleep(WRITE_INTERVAL).await;
            }
        }
    }

    async fn complete_one(&self, region: &str) -> Result<(), Status> {
        let (namespace, identity) = (NAMESPACE.to_owned(), format!("{IDENTITY} in {region}"));
        let request = PollWorkflowTaskQueueRequest {
            namespace: namespace.clone(),
            task_queue: Some(queue()),
            identity: identity.clone(),
            ..Default::default()
        };
        let mut request = Request::new(request);
        request.set_timeout(POLL_TIMEOUT);
        let task_token = self.client(region).poll_workflow_task_queue(request).await?.into_inner().task_token;
        if task_token.is_empty() {
            return Err(Status::not_found("no task"));
        }
        let attributes = Some(Attributes::CompleteWorkflowExecutionCommandAttributes(Default::default()));
        let commands = vec![Command {
            command_type: CommandType::CompleteWorkflowExecution.into(),
            attributes,
            ..Default::default()
        }];
        let request =
            RespondWorkflowTaskCompletedRequest { namespace, identity, task_token, commands, ..Default::default() };
        self.client(region).respond_workflow_task_completed(request).await?;
        self.lock().0.completed += 1;
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { active, acknowledged, completed, failovers, checked, lost } = self;
        let active = active.unwrap_or("none yet");
        write!(
            f,
            "Last write in {active}. Acknowledged {acknowledged}, completed {completed}, failovers {failovers}, checked {checked}, lost {lost}."
        )
    }
}

/// A call that is not forwarded, so that it is known which region has answered.
fn direct<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
    request.set_timeout(CALL_TIMEOUT);
    request
}

fn id(number: u64) -> String {
    format!("order-{number}")
}

fn queue() -> TaskQueue {
    TaskQueue { name: "orders".into(), ..TaskQueue::default() }
}

pub(super) const NAMESPACE: &str = "shop";
const IDENTITY: &str = "meridian demo";
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// Hours of writes, all within the namespace's retention.
const MAX_CHECKED: usize = 100_000;
