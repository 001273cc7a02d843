//! Lists and describes runs.

use bytes::Bytes;
use channel::with_retries;
use prost::Message;
use proto::temporal::{
    api::{
        common::v1::WorkflowExecution,
        history::v1::{History, HistoryEvent},
        workflow::v1::WorkflowExecutionInfo,
        workflowservice::v1::{
            CountWorkflowExecutionsRequest, GetWorkflowExecutionHistoryRequest, ListWorkflowExecutionsRequest,
        },
    },
    server::api::{adminservice::v1::DescribeMutableStateRequest, persistence::v1::WorkflowMutableState},
};
use replicator_types::{schedule::decide::format_time, time::Timestamp};
use tonic::Status;

use crate::client::{Client, is_missing_run};

/// Selects the runs that are open. Temporal's own, such as schedules, are listed only if a query names their division.
pub const OPEN_RUNS: &str =
    "(TemporalNamespaceDivision IS NULL OR TemporalNamespaceDivision IS NOT NULL) AND CloseTime IS NULL";

/// Selects all runs, except those that closed before a time.
#[must_use]
pub fn runs_query(closed_since: Option<Timestamp>) -> String {
    let all = "(TemporalNamespaceDivision IS NULL OR TemporalNamespaceDivision IS NOT NULL)";
    match closed_since {
        None => all.into(),
        Some(time) => format!("{all} AND (CloseTime IS NULL OR CloseTime >= '{}')", format_time(time)),
    }
}

/// A page of a list of runs.
#[derive(Clone, Debug, Default)]
pub struct RunPage {
    /// Its runs.
    pub runs: Vec<WorkflowExecutionInfo>,
    /// Empty after the last page.
    pub next_page_token: Bytes,
}

impl RunPage {
    /// The ids of its runs.
    #[must_use]
    pub fn executions(&self) -> Vec<WorkflowExecution> {
        self.runs.iter().filter_map(|run| run.execution.clone()).collect()
    }
}

impl Client {
    /// A page of the runs that a visibility query selects.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn list_runs(&self, namespace: &str, query: &str, size: i32, token: Bytes) -> Result<RunPage, Status> {
        let request = ListWorkflowExecutionsRequest {
            namespace: namespace.into(),
            query: query.into(),
            page_size: size,
            next_page_token: token,
        };
        let page = with_retries(|| async { self.workflows().list_workflow_executions(request.clone()).await }).await?;
        Ok(RunPage { runs: page.executions, next_page_token: page.next_page_token })
    }

    /// How many runs a visibility query selects.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn count_runs(&self, namespace: &str, query: &str) -> Result<i64, Status> {
        let request = CountWorkflowExecutionsRequest { namespace: namespace.into(), query: query.into() };
        Ok(with_retries(|| async { self.workflows().count_workflow_executions(request.clone()).await }).await?.count)
    }

    /// The stored state of a run; `None` if there is no such run, or if it is an execution without events.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn run_state(
        &self,
        namespace: &str,
        run: &WorkflowExecution,
    ) -> Result<Option<WorkflowMutableState>, Status> {
        let request = DescribeMutableStateRequest {
            namespace: namespace.into(),
            execution: Some(run.clone()),
            skip_force_reload: true,
            ..DescribeMutableStateRequest::default()
        };
        match with_retries(|| async { self.admin().describe_mutable_state(request.clone()).await }).await {
            Ok(response) => Ok(response.database_mutable_state.filter(|state| 1 < state.next_event_id)),
            Err(status) if is_missing_run(&status) => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// All events of a run's current branch.
    ///
    /// # Errors
    ///
    /// Those of the calls.
    pub async fn history(&self, namespace: &str, run: &WorkflowExecution) -> Result<Vec<HistoryEvent>, Status> {
        let mut request = GetWorkflowExecutionHistoryRequest {
            namespace: namespace.into(),
            execution: Some(run.clone()),
            ..Default::default()
        };
        let mut events = Vec::new();
        loop {
            let page =
                with_retries(|| async { self.workflows().get_workflow_execution_history(request.clone()).await })
                    .await?;
            events.extend(page.history.into_iter().flat_map(|history| history.events));
            for blob in page.raw_history {
                let batch = History::decode(blob.data);
                events.extend(batch.map_err(|error| Status::data_loss(error.to_string()))?.events);
            }
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(events);
            }
        }
    }
}
