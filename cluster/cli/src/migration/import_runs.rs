//! One pass of an import: copies the runs that have changed since the last.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::{
    meridian::migration::v1::{ImportRunRequest, ListImportedRunsRequest, import_run_request::Events},
    temporal::api::{
        common::v1::WorkflowExecution,
        history::v1::{History, history_event::Attributes},
        workflow::v1::WorkflowExecutionInfo,
        workflowservice::v1::DescribeWorkflowExecutionRequest,
    },
};
use replicator_types::{
    schedule::decide::format_time,
    search::{builtin, value},
    time::Timestamp,
};
use temporal_client::with_retries;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

use super::{
    settings::call,
    side::{Side, Source},
};
use crate::{Failed, progress::Bar};

/// A pass over the runs of a namespace.
pub(super) struct Pass<'a> {
    pub(super) temporal: &'a Side,
    pub(super) meridian: &'a Side,
    pub(super) namespace: &'a str,
    pub(super) tally: RefCell<Tally>,
}

/// What a pass has found.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) copied: i64,
    pub(super) unchanged: i64,
    /// The runs that cannot be stored: their number, and a sentence about each of the first few.
    pub(super) refused: (i64, Vec<String>),
    /// The task queues that the runs use.
    pub(super) queues: BTreeSet<String>,
    /// Their custom search attributes, with the types. Temporal limits the number.
    pub(super) search_attributes: BTreeMap<String, i32>,
}

impl Pass<'_> {
    /// Copies the open runs, and those that have closed since a time.
    pub(super) async fn run(self, source: &Source, closed_since: Option<Timestamp>) -> Result<Tally, Failed> {
        let query = closed_since
            .map(|time| format!("CloseTime IS NULL OR CloseTime >= '{}'", format_time(time)))
            .unwrap_or_default();
        let (client, failed) = (&self.temporal.client, self.temporal.failed("list the runs"));
        let total = client.count_runs(self.namespace, &query).await.map_err(&failed)?;
        let (mut bar, mut token, mut done) =
            (Bar::new(format!("importing {}", self.namespace), "runs"), Bytes::new(), 0);
        loop {
            let started = Instant::now();
            let page = client.list_runs(self.namespace, &query, source.page_size(), token).await.map_err(&failed)?;
            let request = ListImportedRunsRequest { namespace: self.namespace.into(), runs: page.executions() };
            let known =
                with_retries(|| async { self.meridian.migrations().list_imported_runs(request.clone()).await }).await;
            let known = known.map_err(self.meridian.failed("look the runs up"))?.events;
            let copies = stream::iter(page.runs.iter().zip(known)).map(|(run, events)| self.copy(run, events));
            let calls: Vec<bool> = copies.buffer_unordered(CONCURRENT_COPIES).try_collect().await?;
            done += calls.len() as i64;
            bar.show(done, total);
            token = page.next_page_token;
            if token.is_empty() {
                return Ok(self.tally.take());
            }
            sleep_until(started + source.time_for(calls.into_iter().filter(|has_called| *has_called).count())).await;
        }
    }

    /// Copies a run of which Meridian has this many events. Returns whether Temporal was called.
    async fn copy(&self, listed: &WorkflowExecutionInfo, known: i64) -> Result<bool, Failed> {
        let run = listed.execution.clone().unwrap_or_default();
        self.note_queue(&listed.task_queue);
        let attributes = listed.search_attributes.iter().flat_map(value::each);
        let custom = attributes.filter(|(name, ..)| !builtin::is_reserved(name));
        self.tally
            .borrow_mut()
            .search_attributes
            .extend(custom.map(|(name, kind, _)| (name.into(), kind.to_wire().into())));
        if listed.close_time.is_some() && 0 < known && listed.history_length == known {
            self.tally.borrow_mut().unchanged += 1;
            return Ok(false);
        }
        let request = match self.read(&run, known).await {
            Ok(Some(request)) => request,
            Ok(None) => {
                self.tally.borrow_mut().unchanged += 1;
                return Ok(true);
            }
            // It was removed meanwhile.
            Err(status) if status.code() == Code::NotFound => return Ok(true),
            Err(status) => return Err(self.temporal.failed(&format!("read workflow {}", run.workflow_id))(status)),
        };
        let stored = with_retries(|| async { self.meridian.migrations().import_run(request.clone()).await }).await;
        let mut tally = self.tally.borrow_mut();
        match stored {
            Ok(_) => tally.copied += 1,
            Err(status) if matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition) => {
                tally.refused.0 += 1;
                tally.refused.1.push(format!("workflow {}, run {}: {}", run.workflow_id, run.run_id, status.message()));
                tally.refused.1.truncate(MAX_NAMED_RUNS);
            }
            Err(status) => return Err(self.meridian.failed(&format!("store workflow {}", run.workflow_id))(status)),
        }
        Ok(true)
    }

    /// Reads a run from Temporal, unless nothing of it can have changed.
    async fn read(&self, run: &WorkflowExecution, known: i64) -> Result<Option<ImportRunRequest>, Status> {
        let request =
            DescribeWorkflowExecutionRequest { namespace: self.namespace.into(), execution: Some(run.clone()) };
        let described = call!(self.temporal, workflows.describe_workflow_execution(request))?;
        let length = described.workflow_execution_info.map_or(0, |info| info.history_length);
        if length == known && described.pending_activities.is_empty() {
            return Ok(None);
        }
        let mut events = self.temporal.client.history(self.namespace, run).await?;
        // What follows may not be stored there: a retried workflow task has no events until it ends.
        events.retain(|event| event.event_id <= length);
        for event in &events {
            if let Some(Attributes::ActivityTaskScheduledEventAttributes(activity)) = &event.attributes {
                activity.task_queue.iter().for_each(|queue| self.note_queue(&queue.name));
            }
        }
        Ok(Some(ImportRunRequest {
            namespace: self.namespace.into(),
            execution: Some(run.clone()),
            events: Some(Events::History(History { events })),
            pending_activities: described.pending_activities,
        }))
    }

    fn note_queue(&self, name: &str) {
        let queues = &mut self.tally.borrow_mut().queues;
        if !name.is_empty() && queues.len() < MAX_QUEUES {
            queues.insert(name.into());
        }
    }
}

const CONCURRENT_COPIES: usize = 16;
const MAX_NAMED_RUNS: usize = 100;
/// The settings of so many task queues are copied. An application with more makes one for each worker.
pub(super) const MAX_QUEUES: usize = 1000;
