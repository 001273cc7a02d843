//! Finds what keeps a namespace from moving between Temporal and Meridian.

use channel::with_retries;
use proto::temporal::{
    api::common::v1::WorkflowExecution,
    api::enums::v1::NamespaceState,
    api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeWorkflowExecutionRequest, ListActivityExecutionsRequest,
        ListNexusOperationExecutionsRequest, ListSchedulesRequest,
    },
    server::api::adminservice::v1::ListQueuesRequest,
};
use replicator_types::{batch, schedule};
use tonic::{Code, Status};

use crate::client::Client;

impl Client {
    /// What Meridian cannot take over by replication: one sentence for each kind, which names the first few.
    ///
    /// # Errors
    ///
    /// Those of the calls.
    pub async fn holdups(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let schedules = describe("schedules that are not workflows", self.schedules_without_events(namespace).await)?;
        let schedules =
            schedules.map(|what| format!("{what}: create them again while Temporal's CHASM scheduler is off"));
        let open = self.open_without_events(namespace).await?.into_iter();
        let request = DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
        let info =
            with_retries(|| async { self.workflows().describe_namespace(request.clone()).await }).await?.namespace_info;
        let state = info.filter(|info| info.state() == NamespaceState::Deprecated).map(|_| DEPRECATED.to_owned());
        Ok(open.map(|what| format!("{what}: wait for them, or terminate them")).chain(schedules).chain(state).collect())
    }

    /// The open executions that no history describes: one phrase for each kind, which names the first few.
    ///
    /// # Errors
    ///
    /// Those of the calls.
    pub async fn open_without_events(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let kinds = [
            describe("open standalone activities", self.open_activities(namespace).await)?,
            describe("open standalone Nexus operations", self.open_operations(namespace).await)?,
            describe("running batch jobs", self.open_batch_jobs(namespace).await)?,
        ];
        Ok(kinds.into_iter().flatten().collect())
    }

    async fn open_activities(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let (namespace, query) = (namespace.to_owned(), RUNNING.to_owned());
        let request = ListActivityExecutionsRequest { namespace, query, page_size: PAGE_SIZE, ..Default::default() };
        let page = with_retries(|| async { self.workflows().list_activity_executions(request.clone()).await }).await?;
        Ok(page.executions.into_iter().map(|activity| activity.activity_id).collect())
    }

    async fn open_operations(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let (namespace, query) = (namespace.to_owned(), RUNNING.to_owned());
        let request =
            ListNexusOperationExecutionsRequest { namespace, query, page_size: PAGE_SIZE, ..Default::default() };
        let page =
            with_retries(|| async { self.workflows().list_nexus_operation_executions(request.clone()).await }).await?;
        Ok(page.operations.into_iter().map(|operation| operation.operation_id).collect())
    }

    async fn open_batch_jobs(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let query = format!("TemporalNamespaceDivision = 'TemporalBatcher' AND {RUNNING}");
        let jobs = self.list_runs(namespace, &query, PAGE_SIZE, Default::default()).await?.executions();
        Ok(jobs.iter().map(|job| job.workflow_id.trim_start_matches(batch::PREFIX).to_owned()).collect())
    }

    async fn schedules_without_events(&self, namespace: &str) -> Result<Vec<String>, Status> {
        let query = format!("TemporalNamespaceDivision = 'TemporalScheduler' AND {RUNNING}");
        let mut request = ListSchedulesRequest { namespace: namespace.into(), ..Default::default() };
        let mut ids = Vec::new();
        loop {
            let page = with_retries(|| async { self.workflows().list_schedules(request.clone()).await }).await?;
            ids.extend(page.schedules.into_iter().map(|entry| entry.schedule_id));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                break;
            }
        }
        if usize::try_from(self.count_runs(namespace, &query).await?).is_ok_and(|workflows| ids.len() <= workflows) {
            return Ok(Vec::new());
        }
        // The lists are not consistent with each other, so each schedule is checked.
        let mut found = Vec::new();
        for id in ids {
            let execution = WorkflowExecution { workflow_id: schedule::workflow_id(&id), run_id: String::new() };
            let request = DescribeWorkflowExecutionRequest { namespace: namespace.into(), execution: Some(execution) };
            match with_retries(|| async { self.workflows().describe_workflow_execution(request.clone()).await }).await {
                Ok(run)
                    if run
                        .workflow_execution_info
                        .as_ref()
                        .and_then(|info| info.r#type.as_ref())
                        .is_some_and(|it| it.name == SCHEDULER) => {}
                Err(status) if status.code() != Code::NotFound => return Err(status),
                _ => found.push(id),
            }
        }
        Ok(found)
    }

    /// How many replication tasks of a cluster it has acknowledged without applying them.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn dead_letters(&self, from: &str) -> Result<i64, Status> {
        let mut request = ListQueuesRequest { queue_type: DEAD_LETTER_QUEUES, page_size: 100, ..Default::default() };
        let (prefix, mut count) = (format!("{REPLICATION_CATEGORY}_{from}_"), 0);
        loop {
            let page = with_retries(|| async { self.admin().list_queues(request.clone()).await }).await?;
            let queues = page.queues.iter().filter(|queue| queue.queue_name.starts_with(&prefix));
            count += queues.map(|queue| queue.message_count).sum::<i64>();
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() || page.queues.is_empty() {
                return Ok(count);
            }
        }
    }
}

/// Names the first few executions of a kind, if there are any.
fn describe(kind: &str, ids: Result<Vec<String>, Status>) -> Result<Option<String>, Status> {
    let ids = match ids {
        // This release, or this namespace, has no such executions.
        Err(status) if status.code() == Code::Unimplemented => return Ok(None),
        ids => ids?,
    };
    let more = if MAX_NAMED < ids.len() { " and more" } else { "" };
    Ok((!ids.is_empty()).then(|| format!("{kind} ({}{more})", ids[..ids.len().min(MAX_NAMED)].join(", "))))
}

const DEPRECATED: &str = "the namespace is deprecated, so Temporal refuses to hand it over: use `meridian import`";
const RUNNING: &str = "ExecutionStatus = 'Running'";
const SCHEDULER: &str = "temporal-sys-scheduler-workflow";
const MAX_NAMED: usize = 10;
const PAGE_SIZE: i32 = 11;
/// Temporal's numbers for the type of its dead letter queues, and for the category of replication tasks.
const DEAD_LETTER_QUEUES: i32 = 2;
const REPLICATION_CATEGORY: i32 = 3;
