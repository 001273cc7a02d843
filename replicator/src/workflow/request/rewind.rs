//! Plan or carry out the rewind of one workflow. The job that makes these calls decides about its parent and its children.

use alloc::boxed::Box;

use proto::meridian::rewind::v1::{Stop, WorkflowPlan, WorkflowRewind};

use super::{Handled, find};
use crate::{
    batch,
    io::{Failure, Request, Response},
    time::Timestamp,
    workflow::{
        ExecutionKind,
        chains::reset::{self, ResetParams},
        nexus::lost_handlers,
        resets::{
            plan::{Survey, survey},
            scan::Purpose,
        },
        transaction::draft::Draft,
    },
};

pub(super) fn plan(draft: &Draft<'_>, request: &Request, params: &WorkflowRewind) -> Result<Handled, Failure> {
    draft.require_active()?;
    match survey(draft, request.run, params, Purpose::Plan) {
        Err(until) => Ok(Handled::Postponed(until)),
        Ok(found) => Ok(reply(found.ok_or_else(|| find::missing(request))?.plan)),
    }
}

pub(super) fn handle(draft: &mut Draft<'_>, request: &Request, params: &WorkflowRewind) -> Result<Handled, Failure> {
    draft.require_feature(crate::version::Feature::Rewind)?;
    let Survey { plan, chain } = match survey(draft, request.run, params, Purpose::Use) {
        Err(until) => return Ok(Handled::Postponed(until)),
        Ok(found) => found.ok_or_else(|| find::missing(request))?,
    };
    let is_done = plan.rewind_time.is_some() && plan.rewind_time != params.repeats;
    let stays_stopped = plan.stop() == Stop::ByCaller || plan.stop() == Stop::ByParent && params.parent_cut == 0;
    if is_done || stays_stopped {
        return Ok(reply(plan));
    }
    let refused = |reason: &str| Err(Failure::FailedPrecondition(reason.into()));
    let Some(chain) = chain else { return refused(&plan.obstacle) };
    if draft.runs[&chain.base()].state.kind() != ExecutionKind::Workflow {
        return refused("it is no workflow");
    }
    if plan.is_id_reused && draft.current_run().is_some_and(|run| run.state.execution.is_running()) {
        return refused("a later workflow has its ID");
    }
    if !plan.refusal.is_empty() {
        return refused(&plan.refusal);
    }
    if plan.cut != 0 {
        let to = params.rewind.as_ref().and_then(|rewind| rewind.to).map_or(Timestamp::ZERO, Timestamp::from);
        let reason = batch::rewind_reason_prefix(to) + &params.reason;
        let request_id = batch::rewind_request_id(chain.prefix().time(), to);
        let id = reset::reset(draft, &chain, ResetParams { reason: &reason, request_id: &request_id })?;
        lost_handlers::recheck(draft, id);
        draft.transition(id).expect("it was just created").schedule_workflow_task();
    }
    Ok(reply(plan))
}

fn reply(plan: WorkflowPlan) -> Handled {
    Handled::Replied(Response::RewindPlan(Box::new(plan)))
}
