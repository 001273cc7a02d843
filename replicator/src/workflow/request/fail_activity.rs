//! An activity attempt failed: retry it, or close the activity.

use proto::temporal::api::{
    common::v1::Payloads, enums::v1::RetryState, failure::v1::Failure as FailureMessage,
    history::v1::ActivityTaskFailedEventAttributes,
};

use super::find;
use crate::{
    history::event::Attributes,
    io::{ActivityClaim, Failure, Request, Response},
    time::Timestamp,
    workflow::{
        activities::activity::Activity,
        retry::{Attempt, Decision},
        transaction::draft::Draft,
    },
};

/// The worker's failure report.
pub(super) struct Report<'a> {
    /// Why the attempt failed.
    pub(super) failure: Option<&'a FailureMessage>,
    /// The last heartbeat details, for the next attempt.
    pub(super) last_heartbeat: Option<&'a Payloads>,
}

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    claim: &ActivityClaim,
    report: Report<'_>,
    identity: &str,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let transition = draft.transition(run).expect("the run is loaded");
    let scheduled = find::started_activity(&transition, claim)?;
    let empty = FailureMessage::default();
    let failure = report.failure.unwrap_or(&empty);
    let decision = decide(transition.activity(scheduled).expect("a pending activity"), failure, transition.now);
    // Only a next attempt needs the details.
    if let Decision::Retry(_) = decision {
        draft.check_heartbeat(run, scheduled, report.last_heartbeat)?;
    }
    let mut transition = draft.transition(run).expect("the run is loaded");
    if let Some(details) = report.last_heartbeat {
        transition.record_heartbeat(scheduled, Some(details.clone()));
    }
    match decision {
        Decision::Retry(delay) => transition.retry_attempt(scheduled, failure, delay),
        Decision::GiveUp(retry_state) => {
            let attributes = ActivityTaskFailedEventAttributes {
                failure: report.failure.cloned(),
                scheduled_event_id: scheduled.0,
                identity: identity.into(),
                retry_state: retry_state.into(),
                ..ActivityTaskFailedEventAttributes::default()
            };
            let closing = Attributes::ActivityTaskFailedEventAttributes(attributes);
            transition.end_activity(scheduled, Some(identity), closing);
        }
    }
    Ok(Response::Done)
}

/// Decide whether to retry. An activity whose cancellation was requested is not retried.
pub(in crate::workflow) fn decide(activity: &Activity, failure: &FailureMessage, now: Timestamp) -> Decision {
    if activity.cancel_requested.is_some() {
        return Decision::GiveUp(RetryState::CancelRequested);
    }
    // An operator has reset the attempts, so retry however this one ends.
    let has_time = activity.expiration().is_none_or(|end| now < end);
    if has_time && activity.control.reset.is_some_and(|reset| reset.is_deferred) {
        return Decision::Retry(core::time::Duration::ZERO);
    }
    let attempt = Attempt {
        policy: activity.attributes.retry_policy.as_ref(),
        number: activity.attempt_number(),
        failure,
        now,
        expiration: activity.expiration(),
    };
    attempt.decide()
}
