//! Request handling shared by standalone activities and standalone Nexus operations.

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

/// Start a run without a workflow, or use the existing one. `begin` schedules the work of a new run.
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

/// Whether a cancel or terminate request is a retry of the earlier one. A second, different request is rejected.
pub(super) fn is_repeated(earlier: Option<Order>, request_id: &str, refusal: &str) -> Result<bool, Failure> {
    match earlier {
        None => Ok(false),
        Some(earlier) if earlier.request_id == request_id => Ok(true),
        Some(earlier) => Err(Failure::FailedPrecondition(format!("{refusal} with request ID {}", earlier.request_id))),
    }
}
