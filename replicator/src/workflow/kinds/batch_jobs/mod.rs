//! Starting batch jobs and recording their progress.

pub(super) mod state;

use alloc::format;

use proto::{
    meridian::batch::v1::Progress,
    temporal::api::{
        common::v1::{Memo, SearchAttributes, WorkflowType},
        history::v1::WorkflowExecutionCompletedEventAttributes,
        workflowservice::v1::{StartBatchOperationRequest, StartWorkflowExecutionRequest},
    },
};

use self::state::BatchJobState;
use crate::{
    batch,
    history::event::Attributes,
    io::{Failure, Request, Response},
    search::value::keyword,
    version::Feature,
    workflow::{
        api_values::normal_queue,
        kinds::definition::KindState,
        request::{find, start},
        transaction::draft::Draft,
    },
};

pub(in crate::workflow) fn begin(
    draft: &mut Draft<'_>,
    params: &StartBatchOperationRequest,
    progress: &Progress,
) -> Result<Response, Failure> {
    if let Some(run) = draft.resolve(None) {
        let start = &draft.runs[&run].state.execution.start;
        return Err(Failure::AlreadyStarted {
            message: format!("batch operation \"{}\" already exists", params.job_id),
            start_request_id: start.public_request_id(),
            run,
            first_run: start.first_run,
        });
    }
    draft.require_no_temporal("batch jobs")?;
    if progress.rewind.is_some() {
        draft.require_feature(Feature::Rewind)?;
    }
    let progress = Progress { has_fixed_request_ids: draft.topology.is_finalized(), ..progress.clone() };
    let job = BatchJobState { request: params.clone(), progress };
    let request = StartWorkflowExecutionRequest {
        workflow_id: batch::workflow_id(&params.job_id),
        workflow_type: Some(WorkflowType { name: batch::TYPE.into() }),
        task_queue: Some(normal_queue(batch::QUEUE)),
        memo: Some(Memo { fields: job.encode() }),
        search_attributes: Some(search_attributes(&draft.namespace.name, params)),
        ..StartWorkflowExecutionRequest::default()
    };
    let run = start::create(draft, &request, None);
    draft.transition(run).expect("it was just created").schedule_workflow_task();
    Ok(Response::Done)
}

/// The attributes by which a query on batch jobs finds who has started them.
fn search_attributes(namespace: &str, params: &StartBatchOperationRequest) -> SearchAttributes {
    let attributes = [("BatcherNamespace", namespace), ("BatcherUser", batch::identity(params))];
    SearchAttributes { indexed_fields: attributes.map(|(name, value)| (name.into(), keyword(value))).into() }
}

/// Record a job's progress, and complete the job if it is done.
pub(in crate::workflow) fn record_progress(
    draft: &mut Draft<'_>,
    request: &Request,
    progress: &Progress,
    is_done: bool,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    // Another host may have continued the job and made more progress.
    let before = draft.runs[&run].state.batch_progress().unwrap_or_default();
    if is_outdated(progress, &before) {
        return Ok(Response::Done);
    }
    let mut transition = draft.transition(run).expect("the run is loaded");
    transition.upsert_memo(BatchJobState::encode_progress(progress));
    if is_done {
        let completed = WorkflowExecutionCompletedEventAttributes::default();
        transition.record(Attributes::WorkflowExecutionCompletedEventAttributes(completed));
    }
    Ok(Response::Done)
}

fn is_outdated(reported: &Progress, stored: &Progress) -> bool {
    match (&reported.rewind, &stored.rewind) {
        // A second plan of a page lacks what was done according to the first.
        (Some(reported), Some(stored)) => reported.pages <= stored.pages,
        _ => reported.complete + reported.failed < stored.complete + stored.failed,
    }
}
