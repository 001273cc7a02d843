//! The only place where an error becomes a gRPC status.
//!
//! Clients act on the code and the type of the detail, rarely on the message. A status is sent in two forms: as
//! `grpc-status` and `grpc-message`, and in `grpc-status-details-bin` as a `google.rpc.Status` with one `Any` from
//! `temporal.api.errordetails.v1`.

use prost::{Message, Name};
use proto::{
    google::rpc,
    temporal::api::{
        enums::v1::{NamespaceState, ResourceExhaustedCause, ResourceExhaustedScope},
        errordetails::v1 as detail,
        failure::v1 as failure,
    },
};
use replicator::io::{Failure, active_cluster_in};
use tonic::{Code, Status, metadata::MetadataValue};
use uuid::Uuid;

/// Why a call failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// A failure from the core, or one of the same form from the frontend.
    Refused(Failure),
    /// There is no namespace of this name or id.
    NamespaceNotFound(String),
    /// The namespace is in a state that forbids the call.
    NamespaceInvalidState {
        /// The namespace's name.
        namespace: String,
        /// The namespace's state.
        state: NamespaceState,
        /// States in which the call is allowed.
        allowed: Vec<NamespaceState>,
    },
    /// The namespace exists, but this server does not support the caller's library.
    ClientVersionNotSupported {
        /// The client's name.
        name: String,
        /// The client's version.
        version: String,
        /// The supported versions.
        supported: String,
    },
    /// The caller does not support this server's version.
    ServerVersionNotSupported {
        /// This server's version.
        version: String,
        /// The server versions that the client supports.
        client_supported: String,
    },
    /// Too many concurrent long polls of one kind.
    TooManyWaiting(String),
    /// The rate limit of a namespace or of this host is exceeded.
    TooManyCalls(String, ResourceExhaustedScope),
    /// The deadline has passed.
    DeadlineExceeded,
    /// The caller is not authorized, or not authenticated.
    Denied(String),
    /// The operation is forbidden for every caller.
    NotAllowed(&'static str),
    /// An internal error. The text is logged; the caller gets a generic message.
    Internal(String),
    /// This host has no task for the poll, but the given process has. Hosts redirect the poll; clients retry.
    PollRedirect(Uuid),
    /// A status returned by another part of the cluster, or by another cluster.
    Status(Box<Status>),
}

impl Error {
    /// The refusal of a field that asks for a behaviour which the server lacks.
    pub(crate) fn unsupported(field: &str) -> Self {
        Failure::Unimplemented(format!("{field} is not supported")).into()
    }

    /// Whether a run, or a part of one, is missing.
    pub(crate) fn is_not_found(&self) -> bool {
        match self {
            Self::Status(status) => status.code() == Code::NotFound,
            error => matches!(error, Self::Refused(Failure::NotFound(_))),
        }
    }

    /// An invalid-argument error. Retrying does not help.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Refused(Failure::InvalidArgument(message.into()))
    }

    /// Converts an "already started" error for a workflow into the one for a standalone activity.
    #[must_use]
    pub(crate) fn for_activity(self) -> Self {
        let Self::Refused(Failure::AlreadyStarted { start_request_id, run, .. }) = self else { return self };
        let detail = detail::ActivityExecutionAlreadyStartedFailure { start_request_id, run_id: run.to_string() };
        let message = "activity execution already started".to_owned();
        Self::Status(Box::new(status(Code::AlreadyExists, message, &detail)))
    }

    /// Converts an "already started" error for a workflow into the one for a standalone Nexus operation.
    #[must_use]
    pub(crate) fn for_operation(self) -> Self {
        let Self::Refused(Failure::AlreadyStarted { start_request_id, run, .. }) = self else { return self };
        let detail = detail::NexusOperationExecutionAlreadyStartedFailure { start_request_id, run_id: run.to_string() };
        status(Code::AlreadyExists, "nexus operation execution already started".into(), &detail).into()
    }

    /// The error for a worker that gets no more tasks because `build` has replaced its build.
    pub(crate) fn newer_build(build: &str) -> Self {
        let message = format!("Task queue has a newer compatible build: {build:?}");
        status(Code::OutOfRange, message, &detail::NewerBuildExistsFailure { default_build_id: build.into() }).into()
    }

    /// An already-exists error.
    pub(crate) fn already_exists(message: String) -> Self {
        plain(Code::AlreadyExists, message).into()
    }

    /// A not-found error.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::Refused(Failure::NotFound(message.into()))
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure)
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Status(Box::new(status))
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(failure) => failure_status(failure),
            Error::NamespaceNotFound(namespace) => status(
                Code::NotFound,
                format!("Namespace {namespace} is not found."),
                &detail::NamespaceNotFoundFailure { namespace },
            ),
            Error::NamespaceInvalidState { namespace, state, allowed } => {
                let names: Vec<_> = allowed.iter().map(|state| camel_case(state.as_str_name(), STATE)).collect();
                let message = format!(
                    "Namespace has invalid state: {}. Must be {}.",
                    camel_case(state.as_str_name(), STATE),
                    names.join(" or ")
                );
                let allowed_states = allowed.into_iter().map(i32::from).collect();
                let detail = detail::NamespaceInvalidStateFailure { namespace, state: state.into(), allowed_states };
                status(Code::FailedPrecondition, message, &detail)
            }
            Error::ClientVersionNotSupported { name, version, supported } => {
                let message =
                    format!("Client version {version} is not supported. Server supports {name} versions: {supported}");
                let detail = detail::ClientVersionNotSupportedFailure {
                    client_version: version,
                    client_name: name,
                    supported_versions: supported,
                };
                status(Code::FailedPrecondition, message, &detail)
            }
            Error::ServerVersionNotSupported { version, client_supported } => {
                let message = format!(
                    "Server version {version} is not supported. Client supports server versions: {client_supported}"
                );
                let detail = detail::ServerVersionNotSupportedFailure {
                    server_version: version,
                    client_supported_server_versions: client_supported,
                };
                status(Code::FailedPrecondition, message, &detail)
            }
            Error::TooManyWaiting(message) => {
                exhausted(message, ResourceExhaustedCause::ConcurrentLimit.into(), ResourceExhaustedScope::Namespace)
            }
            Error::TooManyCalls(message, scope) => exhausted(message, ResourceExhaustedCause::RpsLimit.into(), scope),
            Error::DeadlineExceeded => Self::deadline_exceeded("Deadline Exceeded"),
            Error::Denied(reason) => {
                let message = format!("Request unauthorized: {reason}.");
                status(Code::PermissionDenied, message, &detail::PermissionDeniedFailure { reason })
            }
            Error::NotAllowed(text) => {
                status(Code::PermissionDenied, text.into(), &detail::PermissionDeniedFailure::default())
            }
            Error::Internal(message) => {
                tracing::error!(message, "a call failed with an internal error");
                Self::internal("internal error; see the server log for details")
            }
            Error::PollRedirect(host) => {
                let mut status = plain(Code::Unavailable, "tasks are waiting on another host; try again".into());
                let host = host.to_string().parse().expect("a UUID is plain text");
                status.metadata_mut().insert(host_calls::POLL_REDIRECT, host);
                status
            }
            Error::Status(status) => *status,
        }
    }
}

/// Converts a failure of the core to a status.
fn failure_status(failure: Failure) -> Status {
    match failure {
        Failure::InvalidArgument(message) => plain(Code::InvalidArgument, message),
        Failure::NotFound(message) => status(Code::NotFound, message, &detail::NotFoundFailure::default()),
        Failure::AlreadyStarted { message, start_request_id, run, first_run } => {
            let detail = detail::WorkflowExecutionAlreadyStartedFailure {
                start_request_id,
                run_id: run.to_string(),
                first_execution_run_id: first_run.to_string(),
            };
            status(Code::AlreadyExists, message, &detail)
        }
        Failure::NotActive { namespace, current, active } => {
            let message = format!(
                "Namespace: {namespace} is active in cluster: {active}, while current cluster {current} is a standby \
                 cluster."
            );
            let detail =
                detail::NamespaceNotActiveFailure { namespace, current_cluster: current, active_cluster: active };
            status(Code::FailedPrecondition, message, &detail)
        }
        Failure::WorkflowNotReady(message) => {
            status(Code::FailedPrecondition, message, &detail::WorkflowNotReadyFailure {})
        }
        Failure::FailedPrecondition(message) => plain(Code::FailedPrecondition, message),
        Failure::QueryFailed { message, failure } => {
            let detail = detail::QueryFailedFailure { failure: failure.map(|failure| shortened(*failure)) };
            status(Code::InvalidArgument, message, &detail)
        }
        Failure::ResourceExhausted { message, cause } => {
            let is_host = cause == i32::from(ResourceExhaustedCause::SystemOverloaded);
            let scope = if is_host { ResourceExhaustedScope::System } else { ResourceExhaustedScope::Namespace };
            exhausted(message, cause, scope)
        }
        Failure::StartRejected(failure) => multi_operation_status([Some(failure_status(*failure)), None]),
        Failure::UpdateRejected(failure) => multi_operation_status([None, Some(failure_status(*failure))]),
        Failure::ShardMoved => moved(),
        Failure::Unavailable(message) => plain(Code::Unavailable, message),
        Failure::Damaged(message) => {
            status(Code::Unavailable, message, &proto::meridian::batch::v1::DamagedWorkflowFailure {})
        }
        Failure::Unimplemented(message) => plain(Code::Unimplemented, message),
    }
}

/// The status of a multi-operation request in which one operation failed. The others were not attempted.
pub(crate) fn multi_operation_status(operations: [Option<Status>; 2]) -> Status {
    use detail::multi_operation_execution_failure::OperationStatus;
    let code = operations.iter().flatten().map(Status::code).next().unwrap_or(Code::Unknown);
    let aborted = || {
        let detail = failure::MultiOperationExecutionAborted {};
        status(Code::Aborted, "Operation was aborted.".into(), &detail)
    };
    let statuses = operations.map(|refused| refused.unwrap_or_else(aborted)).into_iter().map(|refused| {
        let details = rpc::Status::decode(refused.details()).map(|rpc| rpc.details).unwrap_or_default();
        OperationStatus { code: refused.code().into(), message: refused.message().into(), details }
    });
    let detail = detail::MultiOperationExecutionFailure { statuses: statuses.collect() };
    status(code, "Update-with-Start could not be executed.".into(), &detail)
}

/// The status for a call whose shard or task queue this host does not own. Hosts reroute the call; clients retry.
fn moved() -> Status {
    let mut status = plain(Code::Unavailable, "the shard or task queue is moving to another host; try again".into());
    status.metadata_mut().insert(host_calls::MOVED, MetadataValue::from_static("true"));
    status
}

/// The cluster that a status names as the active one, if the status says that the call went to the wrong cluster.
#[must_use]
pub fn active_cluster(status: &Status) -> Option<String> {
    active_cluster_in(status.code().into(), status.details())
}

/// The status for a method that is not implemented.
#[must_use]
pub fn unimplemented(method: &str) -> Status {
    plain(Code::Unimplemented, format!("{method} is not implemented"))
}

/// A resource-exhausted status. The cause is repeated in headers, for proxies and metrics.
fn exhausted(message: String, cause: i32, scope: ResourceExhaustedScope) -> Status {
    let detail = detail::ResourceExhaustedFailure { cause, scope: scope.into() };
    let mut status = status(Code::ResourceExhausted, message, &detail);
    let cause = ResourceExhaustedCause::try_from(cause).unwrap_or(ResourceExhaustedCause::Unspecified);
    let headers = [
        ("x-resource-exhausted-cause", camel_case(cause.as_str_name(), "RESOURCE_EXHAUSTED_CAUSE_")),
        ("x-resource-exhausted-scope", camel_case(scope.as_str_name(), "RESOURCE_EXHAUSTED_SCOPE_")),
    ];
    for (name, value) in headers {
        let value = MetadataValue::try_from(value).expect("letters only");
        status.metadata_mut().insert(name, value);
    }
    status
}

/// Cuts a query's failure to the size of a detail. SDKs tell a failed query from a bad request by that detail, so it must not be dropped.
fn shortened(mut failure: failure::Failure) -> failure::Failure {
    // The detail's own key and length.
    const ROOM: usize = MAX_DETAIL - 4;
    if failure.encoded_len() <= ROOM {
        return failure;
    }
    let stack_trace = std::mem::take(&mut failure.stack_trace);
    if ROOM / 2 < failure.encoded_len() {
        failure.cause = None;
    }
    if ROOM / 2 < failure.encoded_len() {
        failure = failure::Failure { message: truncated(failure.message, ROOM / 4), ..failure::Failure::default() };
    }
    failure.stack_trace = truncated(stack_trace, ROOM / 2 - TRUNCATED.len() - 4);
    failure
}

/// A status without a detail.
fn plain(code: Code, message: String) -> Status {
    Status::new(code, truncated(message, MAX_MESSAGE))
}

/// A status with its detail.
fn status<D: Message + Name>(code: Code, message: String, detail: &D) -> Status {
    let detail = prost_types::Any { type_url: D::type_url(), value: detail.encode_to_vec() };
    let detail = if MAX_DETAIL < detail.value.len() { Vec::new() } else { vec![detail] };
    let message = truncated(message, MAX_MESSAGE_WITH_DETAIL);
    let rpc = rpc::Status { code: code.into(), message: message.clone(), details: detail };
    Status::with_details(code, message, rpc.encode_to_vec().into())
}

/// Truncates the text at a character boundary if it is longer than `max` bytes.
///
/// Errors echo names that callers chose. If a message exceeded a client's header size limit, the client would get a
/// completely different error. A character that is escaped in headers counts three times.
fn truncated(mut text: String, max: usize) -> String {
    let mut budget = max;
    let cut = text.char_indices().find_map(|(at, c)| {
        let cost = if c.is_ascii_graphic() || c == ' ' { 1 } else { 3 * c.len_utf8() };
        match budget.checked_sub(cost) {
            Some(left) => {
                budget = left;
                None
            }
            None => Some(at),
        }
    });
    if let Some(cut) = cut {
        text.truncate(cut);
        text.push_str(TRUNCATED);
    }
    text
}

/// Formats an enum value for messages: `NAMESPACE_STATE_DEPRECATED` becomes `Deprecated`.
pub(crate) fn camel_case(name: &str, prefix: &str) -> String {
    let words = name.strip_prefix(prefix).unwrap_or(name).split('_');
    words
        .flat_map(|word| {
            let (first, rest) = word.split_at(word.len().min(1));
            [first.to_owned(), rest.to_ascii_lowercase()]
        })
        .collect()
}

const STATE: &str = "NAMESPACE_STATE_";

/// Maximum length of a status message.
const MAX_MESSAGE: usize = 4000;

/// Maximum length of a status message that is repeated in the detail. Together they stay below 8 KiB of headers, the
/// smallest limit among clients.
const MAX_MESSAGE_WITH_DETAIL: usize = 2000;

/// Maximum size of a detail. A larger one is left out.
const MAX_DETAIL: usize = 2000;

const TRUNCATED: &str = "... <truncated>";

/// The cluster that an error names as the active one.
pub(crate) fn reported_active_cluster(error: &Error) -> Option<String> {
    match error {
        Error::Refused(Failure::NotActive { active, .. }) => Some(active.clone()),
        Error::Status(status) => active_cluster(status),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use replicator::ids::RunId;

    use super::*;

    #[test]
    fn statuses_are_those_of_a_running_temporal() {
        let run = "00000000-0000-4000-8000-000000000001";
        golden(
            Error::NamespaceNotFound(run.into()),
            include_bytes!("../../../../tests/golden/error-namespace-not-found.bin"),
        );
        golden(
            Failure::NotActive { namespace: "billing-st".into(), current: "y".into(), active: "x".into() }.into(),
            include_bytes!("../../../../tests/golden/error-not-active.bin"),
        );
        golden(
            Failure::NotFound(format!("workflow execution not found for workflow ID \"order-1\" and run ID \"{run}\""))
                .into(),
            include_bytes!("../../../../tests/golden/error-workflow-not-found.bin"),
        );
        let cause = ResourceExhaustedCause::BusyWorkflow.into();
        golden(
            Failure::ResourceExhausted { message: "Workflow is busy.".into(), cause }.into(),
            include_bytes!("../../../../tests/golden/error-busy-workflow.bin"),
        );
    }

    #[track_caller]
    fn golden(error: Error, bytes: &[u8]) {
        let status = Status::from(error);
        assert_eq!(status.details(), bytes);
        let rpc = rpc::Status::decode(bytes).unwrap();
        assert_eq!((i32::from(status.code()), status.message()), (rpc.code, rpc.message.as_str()));
    }

    #[test]
    fn code_text_and_detail() {
        let run = RunId::parse("00000000-0000-4000-8000-000000000001").unwrap();
        let check = |error: Error, code, message: &str, detail: &str| {
            let status = Status::from(error);
            assert_eq!((status.code(), status.message()), (code, message));
            let rpc = rpc::Status::decode(status.details()).unwrap();
            let types: Vec<_> = rpc.details.iter().map(|any| any.type_url.rsplit('.').next().unwrap()).collect();
            assert_eq!(types.join(" "), detail, "{message}");
        };
        check(Error::invalid("no"), Code::InvalidArgument, "no", "");
        check(Error::DeadlineExceeded, Code::DeadlineExceeded, "Deadline Exceeded", "");
        check(Failure::Unavailable("soon".into()).into(), Code::Unavailable, "soon", "");
        check(Failure::Unimplemented("x is not built".into()).into(), Code::Unimplemented, "x is not built", "");
        check(Failure::FailedPrecondition("no".into()).into(), Code::FailedPrecondition, "no", "");
        let not_ready = Failure::WorkflowNotReady("early".into());
        check(not_ready.into(), Code::FailedPrecondition, "early", "WorkflowNotReadyFailure");
        let failed = Failure::QueryFailed { message: "bad".into(), failure: None };
        check(failed.into(), Code::InvalidArgument, "bad", "QueryFailedFailure");
        let started =
            Failure::AlreadyStarted { message: "runs".into(), start_request_id: "r".into(), run, first_run: run };
        check(started.into(), Code::AlreadyExists, "runs", "WorkflowExecutionAlreadyStartedFailure");
        let state = Error::NamespaceInvalidState {
            namespace: "old".into(),
            state: NamespaceState::Deprecated,
            allowed: vec![NamespaceState::Registered],
        };
        let text = "Namespace has invalid state: Deprecated. Must be Registered.";
        check(state, Code::FailedPrecondition, text, "NamespaceInvalidStateFailure");
        let client = Error::ClientVersionNotSupported {
            name: "temporal-go".into(),
            version: "3.0.0".into(),
            supported: "<2.0.0".into(),
        };
        let text = "Client version 3.0.0 is not supported. Server supports temporal-go versions: <2.0.0";
        check(client, Code::FailedPrecondition, text, "ClientVersionNotSupportedFailure");
        let server = Error::ServerVersionNotSupported { version: "1.32.0".into(), client_supported: ">=2.0.0".into() };
        let text = "Server version 1.32.0 is not supported. Client supports server versions: >=2.0.0";
        check(server, Code::FailedPrecondition, text, "ServerVersionNotSupportedFailure");
        let waiting = Error::TooManyWaiting("too many".into());
        check(waiting, Code::ResourceExhausted, "too many", "ResourceExhaustedFailure");
    }

    #[test]
    fn exhaustion_names_its_cause_in_headers() {
        let cause = ResourceExhaustedCause::BusyWorkflow.into();
        let status = Status::from(Error::from(Failure::ResourceExhausted { message: "busy".into(), cause }));
        assert_eq!(status.metadata().get("x-resource-exhausted-cause").unwrap(), "BusyWorkflow");
        assert_eq!(status.metadata().get("x-resource-exhausted-scope").unwrap(), "Namespace");
        let cause = ResourceExhaustedCause::SystemOverloaded.into();
        let status = Status::from(Error::from(Failure::ResourceExhausted { message: "full".into(), cause }));
        assert_eq!(status.metadata().get("x-resource-exhausted-cause").unwrap(), "SystemOverloaded");
        assert_eq!(status.metadata().get("x-resource-exhausted-scope").unwrap(), "System");
    }

    #[test]
    fn internal_errors_hide_their_details() {
        let status = Status::from(Error::Internal("the password is swordfish".into()));
        assert_eq!(status.code(), Code::Internal);
        assert!(!status.message().contains("swordfish"));
    }

    #[test]
    fn echoed_input_fits_into_headers() {
        for giant in ["x".repeat(1_000_000), "ü\u{1}".repeat(500_000)] {
            for error in [Error::invalid(giant.clone()), Error::not_found(giant.clone())] {
                let status = Status::from(error);
                assert!(status.message().ends_with("<truncated>"));
                let headers = status.into_http::<()>();
                let size: usize = headers.headers().iter().map(|(k, v)| k.as_str().len() + v.len() + 32).sum();
                assert!(size < 8192, "{size}");
            }
        }
    }

    #[test]
    fn the_active_cluster_is_read_back() {
        let elsewhere = Failure::NotActive { namespace: "n".into(), current: "a".into(), active: "b".into() };
        assert_eq!(active_cluster(&Error::from(elsewhere).into()), Some("b".into()));
        assert_eq!(active_cluster(&Error::invalid("n").into()), None);
        assert_eq!(active_cluster(&Status::with_details(Code::FailedPrecondition, "", vec![0xff].into())), None);
    }
}
