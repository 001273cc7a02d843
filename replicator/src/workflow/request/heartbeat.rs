//! Record an activity heartbeat.

use proto::temporal::api::common::v1::Payloads;

use super::find;
use crate::{
    io::{ActivityClaim, Failure, Request, Response},
    workflow::transaction::draft::Draft,
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    claim: &ActivityClaim,
    details: Option<&Payloads>,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let transition = draft.transition(run).expect("the run is loaded");
    let scheduled = find::started_activity(&transition, claim)?;
    let activity = transition.activity(scheduled).expect("a pending activity");
    let response = Response::Heartbeat {
        cancel_requested: activity.cancel_requested.is_some(),
        is_paused: activity.control.pause.is_some(),
        is_reset: activity.control.reset.is_some_and(|reset| reset.notifies_worker),
    };
    draft.check_heartbeat(run, scheduled, details)?;
    draft.transition(run).expect("the run is loaded").record_heartbeat(scheduled, details.cloned());
    Ok(response)
}
