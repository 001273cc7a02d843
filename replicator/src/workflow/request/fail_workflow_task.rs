//! A worker reports that a workflow task failed.

use alloc::vec::Vec;

use proto::temporal::api::{enums::v1::WorkflowTaskFailedCause, workflowservice::v1::RespondWorkflowTaskFailedRequest};

use super::{find, stale_cache, terminate};
use crate::{
    io::{Failure, Request, Response, TaskClaim},
    workflow::{identity::SERVER, transaction::draft::Draft, workflow_tasks::task_failure},
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    claim: &TaskClaim,
    failed: &RespondWorkflowTaskFailedRequest,
) -> Result<Response, Failure> {
    let run = find::run(draft, request)?;
    find::started_task(&draft.runs[&run].state, claim)?;
    let may_be_stale = stale_cache::may_explain(draft, run, failed);
    let mut transition = draft.transition(run).expect("the run is loaded");
    let cause = failed.cause();
    if cause == WorkflowTaskFailedCause::GrpcMessageTooLarge {
        // The next attempt would be too large as well.
        let termination = terminate::Termination {
            reason: "GrpcMessageTooLarge".into(),
            details: None,
            identity: SERVER.into(),
            links: Vec::new(),
        };
        terminate::terminate(&mut transition, termination);
    } else if may_be_stale {
        stale_cache::fail(&mut transition, failed);
    } else {
        task_failure::fail(&mut transition, cause, failed.failure.clone(), &failed.identity);
    }
    Ok(Response::Done)
}
