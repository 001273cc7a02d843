//! Outcomes of activities.
//!
//! A worker whose result is too large could not act on an error, so it gets none. Instead, the activity fails with a
//! reason that its workflow can see.

use prost::Message;
use proto::temporal::api::{
    common::v1::Payloads,
    enums::v1::{ActivityIdConflictPolicy, ActivityIdReusePolicy},
    failure::v1::{Failure, ServerFailureInfo, failure::FailureInfo},
    workflowservice::v1::StartActivityExecutionRequest,
};
use replicator::{
    activity,
    ids::{NamespaceId, RunId, WorkflowKey},
};

use super::{
    Check,
    limits::{SizeLimits, blob, identity, links, request_id},
    priority::priority,
    queue::task_queue,
    refuse,
    time::timeout,
};
use crate::errors::Error;

/// Validates the ids by which a caller without a token names an activity.
pub(crate) fn by_id(
    namespace: NamespaceId,
    workflow_id: &str,
    run_id: &str,
    activity_id: &str,
    caller_identity: &str,
    sizes: SizeLimits,
) -> Result<(WorkflowKey, Option<RunId>), Error> {
    let run = match run_id {
        "" => None,
        text => Some(RunId::parse(text).map_err(|_| Error::invalid("RunId is not valid UUID."))?),
    };
    if activity_id.is_empty() {
        return Err(Error::invalid("ActivityId is not set on request."));
    }
    identity(caller_identity, sizes)?;
    // No workflow id means a standalone activity.
    let workflow = match workflow_id {
        "" => activity::workflow_id(activity_id).as_str().into(),
        id => id.into(),
    };
    Ok((WorkflowKey { namespace, workflow }, run))
}

/// Validates the start of a standalone activity. The core checks the rest.
pub(crate) fn standalone_activity(request: &StartActivityExecutionRequest, sizes: SizeLimits) -> Check {
    if request.activity_id.is_empty() {
        return refuse("activityId is not set");
    }
    if sizes.id < request.activity_id.len() {
        let (length, limit) = (request.activity_id.len(), sizes.id);
        return refuse(format!("activityId exceeds length limit. Length={length} Limit={limit}"));
    }
    if request.activity_type.as_ref().is_none_or(|kind| kind.name.is_empty()) {
        return refuse("activityType is not set");
    }
    task_queue(request.task_queue.as_ref(), sizes)?;
    timeout("StartDelay", request.start_delay.as_ref())?;
    request_id(&request.request_id, sizes)?;
    identity(&request.identity, sizes)?;
    if ActivityIdReusePolicy::try_from(request.id_reuse_policy).is_err() {
        return refuse(format!("unsupported ID reuse policy: {}", request.id_reuse_policy));
    }
    if ActivityIdConflictPolicy::try_from(request.id_conflict_policy).is_err() {
        return refuse(format!("unsupported ID conflict policy: {}", request.id_conflict_policy));
    }
    priority(request.priority.as_ref())?;
    links(&request.links, sizes)?;
    super::limits::serialization_context(request.propagated_nexus_serialization_context.as_ref(), sizes)?;
    blob(request.input.as_ref(), sizes)?;
    blob(request.header.as_ref(), sizes)
}

/// Validates the request id, identity and reason of a command on a standalone activity.
pub(crate) fn command_fields(request: &str, caller_identity: &str, reason: &str, sizes: SizeLimits) -> Check {
    request_id(request, sizes)?;
    identity(caller_identity, sizes)?;
    if sizes.id < reason.len() { refuse("reason exceeds length limit.") } else { Ok(()) }
}

/// A failure must be an application failure.
pub(crate) fn activity_failure(failure: Option<&Failure>) -> Check {
    match failure.map(|failure| &failure.failure_info) {
        None | Some(Some(FailureInfo::ApplicationFailureInfo(_))) => Ok(()),
        Some(_) => refuse("Failure must have ApplicationFailureInfo."),
    }
}

/// The failure that replaces oversized payloads; `None` if they are within the limit.
pub(crate) fn fail_too_large(text: &str, payloads: Option<&Payloads>, sizes: SizeLimits) -> Option<Failure> {
    payloads.filter(|payloads| sizes.blob < payloads.encoded_len()).map(|_| too_large(text, None))
}

/// The failure that replaces an oversized failure; `None` if it is within the limit.
pub(crate) fn shrink(failure: Option<&Failure>, sizes: SizeLimits) -> Option<Failure> {
    let failure = failure.filter(|failure| sizes.blob < failure.encoded_len())?;
    let mut message = failure.message.clone();
    message.truncate(message.floor_char_boundary(MAX_KEPT_MESSAGE));
    let cause = Failure { message, source: failure.source.clone(), ..Default::default() };
    Some(too_large("Failure exceeds size limit.", Some(cause)))
}

fn too_large(text: &str, cause: Option<Failure>) -> Failure {
    Failure {
        message: text.into(),
        cause: cause.map(Box::new),
        failure_info: Some(FailureInfo::ServerFailureInfo(ServerFailureInfo { non_retryable: true })),
        ..Default::default()
    }
}

/// Message of the failure that replaces an oversized result.
pub(crate) const RESULT_TOO_LARGE: &str = "Complete result exceeds size limit.";

/// Message of the failure that replaces oversized heartbeat details.
pub(crate) const HEARTBEAT_TOO_LARGE: &str = "Heartbeat details exceed size limit.";

/// Message of the failure that replaces oversized cancellation details.
pub(crate) const CANCEL_TOO_LARGE: &str = "Cancel details exceed size limit.";

/// How many bytes of an oversized failure's message are kept.
const MAX_KEPT_MESSAGE: usize = 4096;

#[cfg(test)]
mod tests {
    use proto::temporal::api::{
        common::v1::Payload,
        failure::v1::{ApplicationFailureInfo, TimeoutFailureInfo},
    };
    use tonic::Status;

    use super::{super::text, *};

    fn defaults() -> SizeLimits {
        SizeLimits::default()
    }

    #[test]
    fn activities_by_id() {
        let check = |workflow: &str, run: &str, activity: &str, caller_identity: &str, expected: Option<&str>| {
            let outcome = by_id(NamespaceId::from_bytes([7; 16]), workflow, run, activity, caller_identity, defaults());
            let found = outcome.err().map(|error| Status::from(error).message().to_owned());
            assert_eq!(found.as_deref(), expected);
        };
        check("w", "", "a", "", None);
        check("w", "00000000-0000-4000-8000-000000000001", "a", "", None);
        check("", "", "a", "", None);
        check("w", "not-a-uuid", "a", "", Some("RunId is not valid UUID."));
        check("w", "", "", "", Some("ActivityId is not set on request."));
        check("w", "", "a", &"x".repeat(1001), Some("Identity length exceeds limit."));
    }

    #[test]
    fn only_application_failures_are_accepted() {
        let check = |info: Option<FailureInfo>, expected: Option<&str>| {
            let failure = Failure { failure_info: info, ..Default::default() };
            assert_eq!(text(activity_failure(Some(&failure))).as_deref(), expected);
        };
        let refused = Some("Failure must have ApplicationFailureInfo.");
        assert_eq!(text(activity_failure(None)), None);
        check(None, refused);
        check(Some(FailureInfo::TimeoutFailureInfo(TimeoutFailureInfo::default())), refused);
        check(Some(FailureInfo::ApplicationFailureInfo(ApplicationFailureInfo::default())), None);
    }

    #[test]
    fn oversized_payloads_and_failures_are_replaced() {
        let payloads = |len| Payloads { payloads: vec![Payload { data: vec![0; len].into(), ..Default::default() }] };
        assert_eq!(fail_too_large(RESULT_TOO_LARGE, Some(&payloads(10)), defaults()), None);
        assert_eq!(fail_too_large(RESULT_TOO_LARGE, None, defaults()), None);
        let failure = fail_too_large(RESULT_TOO_LARGE, Some(&payloads(defaults().blob)), defaults()).unwrap();
        assert_eq!(failure.message, RESULT_TOO_LARGE);
        let info = ServerFailureInfo { non_retryable: true };
        assert_eq!(failure.failure_info, Some(FailureInfo::ServerFailureInfo(info)));

        assert_eq!(shrink(Some(&Failure { message: "small".into(), ..Default::default() }), defaults()), None);
        let large = Failure { message: "é".repeat(defaults().blob), source: "PythonSDK".into(), ..Default::default() };
        let failure = shrink(Some(&large), defaults()).unwrap();
        assert_eq!(failure.message, "Failure exceeds size limit.");
        let cause = failure.cause.unwrap();
        assert_eq!((cause.message.len(), cause.source.as_str()), (4096, "PythonSDK"));
    }
}
