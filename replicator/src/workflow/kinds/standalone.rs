//! What requests to standalone activities and to standalone Nexus operations have in common.

use alloc::{boxed::Box, format, string::ToString};

use proto::{
    meridian::activity::v1::Order,
    temporal::api::{
        enums::v1::WorkflowIdConflictPolicy,
        workflowservice::v1::{StartWorkflowExecutionRequest, StartWorkflowExecutionResponse},
    },
};

use crate::{
    io::{Failure, Response},
    workflow::{
        request::{
            start::{self, Plan},
            update_options::{attach, is_attached},
        },
        transaction::draft::{Draft, Transition},
    },
};

/// Start a run without a workflow, or use the one that is there. `begin` gives a new one its work.
pub(super) fn start_run(
    draft: &mut Draft<'_>,
    request: &StartWorkflowExecutionRequest,
    begin: impl FnOnce(&mut Transition<'_>),
) -> Result<Response, Failure> {
    let request = start::with_types(draft.namespace, request)?;
    let plan = match draft.resolve(None).filter(|run| is_attached(&draft.runs[run].state, &request.request_id)) {
        Some(run) => Plan::Repeated(run),
        None => start::plan(draft, &request, WorkflowIdConflictPolicy::Fail)?,
    };
    let (run, started) = match plan {
        Plan::Repeated(run) => (run, false),
        Plan::Use(run) => attach(draft, run, &request).map(|_| (run, false))?,
        Plan::Create | Plan::Replace(_) => {
            let run = start::create(draft, &request, None);
            begin(&mut draft.transition(run).expect("it was just created"));
            (run, true)
        }
    };
    let run_id = run.to_string();
    Ok(Response::Started(Box::new(StartWorkflowExecutionResponse { run_id, started, ..Default::default() })))
}

/// Whether a request to cancel or terminate repeats the earlier one. A second, different request is refused.
pub(super) fn is_repeated(earlier: Option<Order>, request_id: &str, refusal: &str) -> Result<bool, Failure> {
    match earlier {
        None => Ok(false),
        Some(earlier) if earlier.request_id == request_id => Ok(true),
        Some(earlier) => Err(Failure::FailedPrecondition(format!("{refusal} with request ID {}", earlier.request_id))),
    }
}
