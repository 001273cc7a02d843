//! Batch jobs begin, and say how far they have come.

use alloc::format;

use prost::Message;
use proto::{
    meridian::batch::v1::Progress,
    temporal::api::{
        common::v1::{Memo, WorkflowType},
        history::v1::{WorkflowExecutionCompletedEventAttributes, WorkflowPropertiesModifiedEventAttributes},
        workflowservice::v1::{StartBatchOperationRequest, StartWorkflowExecutionRequest},
    },
};

use crate::{
    batch,
    defects::{Defect, planted},
    history::event::Attributes,
    io::{Failure, Request, Response},
    workflow::{
        ExecutionKind, MutableState,
        api_values::normal_queue,
        kinds::schedules::payload,
        request::{find, start},
        transaction::draft::Draft,
    },
};

pub(in crate::workflow) fn begin(
    draft: &mut Draft<'_>,
    wanted: &StartBatchOperationRequest,
    progress: &Progress,
) -> Result<Response, Failure> {
    if let Some(run) = draft.resolve(None) {
        let start = &draft.runs[&run].state.execution.start;
        return Err(Failure::AlreadyStarted {
            message: format!("batch operation \"{}\" already exists", wanted.job_id),
            start_request_id: start.own_request_id(),
            run,
            first_run: start.first_run,
        });
    }
    let entries = [(batch::REQUEST.into(), payload(wanted)), (batch::PROGRESS.into(), payload(progress))];
    let request = StartWorkflowExecutionRequest {
        workflow_id: batch::workflow_id(&wanted.job_id),
        workflow_type: Some(WorkflowType { name: batch::TYPE.into() }),
        task_queue: Some(normal_queue(batch::QUEUE)),
        memo: Some(Memo { fields: entries.into() }),
        ..StartWorkflowExecutionRequest::default()
    };
    let run = start::create(draft, &request, None);
    draft.transition(run).expect("it was just created").schedule_workflow_task();
    Ok(Response::Done)
}

/// A job has come so far, or has come to its end.
pub(in crate::workflow) fn go_on(
    draft: &mut Draft<'_>,
    request: &Request,
    progress: &Progress,
    is_over: bool,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    // Another host may have gone on with the job, and come further.
    let before = draft.runs[&run].state.batch_progress().unwrap_or_default();
    if progress.complete + progress.failed < before.complete + before.failed {
        return Ok(Response::Done);
    }
    let progress = if planted(Defect::BatchBeginsAnew)
        && draft.runs[&run].state.last_write_version() < draft.namespace.failover_version
    {
        &Progress { total: progress.total, ..Progress::default() }
    } else {
        progress
    };
    let mut transition = draft.transition(run).expect("the run is loaded");
    let upserted_memo = Some(Memo { fields: [(batch::PROGRESS.into(), payload(progress))].into() });
    let modified = WorkflowPropertiesModifiedEventAttributes { upserted_memo, ..Default::default() };
    transition.record(Attributes::WorkflowPropertiesModifiedEventAttributes(modified));
    if is_over {
        let completed = WorkflowExecutionCompletedEventAttributes::default();
        transition.record(Attributes::WorkflowExecutionCompletedEventAttributes(completed));
    }
    Ok(Response::Done)
}

impl MutableState {
    /// How far a batch job has come; `None`: the run is none.
    #[must_use]
    pub fn batch_progress(&self) -> Option<Progress> {
        let is_job = self.kind() == ExecutionKind::BatchJob;
        let payload = self.execution.memo.get(batch::PROGRESS).filter(|_| is_job)?;
        Progress::decode(payload.data.clone()).ok()
    }
}
