//! Authorization of calls.
//!
//! Authorization precedes every other check of the namespace, so a caller cannot find out which namespaces exist.

use authorization::{Caller as Known, Decision, DecisionRequest, Refusal, Role};
use bytes::Bytes;
use prost::Message as _;
use proto::temporal::api::workflowservice::v1::RespondWorkflowTaskCompletedRequest;
use replicator::{io::Failure, namespace::Namespace};
use tonic::metadata::MetadataMap;

use crate::{
    access_control::{AuditEntry, Origin},
    batch_calls::{self, BATCH_HEADER},
    caller::Caller,
    claim::undecodable,
    commands::target_namespace,
    errors::Error,
    frontend::Frontend,
    routing::target_workflow_id,
    rpc::Rpc,
    rpcs::{self, WORKFLOW},
    scheduled_drills::{self, DRILL_HEADER},
};

/// The caller's identity, from its token or certificate. A request that changes state carries it as an extension once it has
/// passed a [`crate::AuthMiddleware`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Subject(pub String);

/// The header of a forwarded command that names who gave the command. A [`crate::AuthMiddleware`] removes it, unless the caller
/// has proved to be a peer.
pub const AUTHOR_HEADER: &str = "meridian-author-bin";

/// Asks what else the caller of a request may do. A request that names a namespace carries it as an extension once it has passed a
/// [`crate::AuthMiddleware`], unless authorization is off or the caller is a peer.
#[derive(Clone)]
pub struct Rights {
    pub(crate) frontend: Frontend,
    pub(crate) headers: MetadataMap,
    pub(crate) origin: Origin,
}

impl Rights {
    /// Whether the caller may start workflows in a namespace; `None`: in every namespace.
    ///
    /// # Errors
    ///
    /// If the external authorizer is unavailable.
    pub async fn may_write(&self, namespace: Option<&str>) -> Result<bool, tonic::Status> {
        let rpc = WORKFLOW.find("StartWorkflowExecution").expect("the method is implemented");
        let call = AuthRequest { rpc, headers: &self.headers, origin: &self.origin, request: &Bytes::new() };
        match self.frontend.decide(&call, Role::WRITER, namespace).await.1 {
            Ok(()) => Ok(true),
            Err(Error::Denied(_)) => Ok(false),
            Err(other) => Err(other.into()),
        }
    }
}

/// The parts of a call that authorization needs.
pub(crate) struct AuthRequest<'a> {
    pub(crate) rpc: &'static Rpc,
    pub(crate) headers: &'a MetadataMap,
    pub(crate) origin: &'a Origin,
    pub(crate) request: &'a Bytes,
}

impl Frontend {
    /// Authorizes an application's call. A call that another host of this cluster forwarded was authorized there.
    pub(crate) async fn authorize_caller(&self, caller: &Caller, namespace: Option<&str>) -> Result<(), Error> {
        if caller.is_internal {
            return Ok(());
        }
        let Caller { rpc, headers, origin, request, .. } = caller;
        self.authorize(&AuthRequest { rpc, headers, origin, request }, namespace).await
    }

    /// Authorizes a workflow's commands that target other namespaces, as if its worker made the equivalent calls there.
    pub(crate) async fn authorize_commands(&self, caller: &Caller, own: Option<&Namespace>) -> Result<(), Error> {
        if caller.rpc.name != "RespondWorkflowTaskCompleted"
            || self.access_control.guard.is_none()
            || caller.is_internal
        {
            return Ok(());
        }
        let completion = RespondWorkflowTaskCompletedRequest::decode(caller.request.clone()).map_err(undecodable)?;
        let is_own = |namespace: &str| own.is_some_and(|own| own.name == namespace);
        for (method, namespace) in
            completion.commands.iter().filter_map(target_namespace).filter(|(_, name)| !is_own(name))
        {
            let rpc = WORKFLOW.find(method).expect("the method is implemented");
            let Caller { headers, origin, .. } = caller;
            self.authorize(&AuthRequest { rpc, headers, origin, request: &Bytes::new() }, Some(namespace)).await?;
        }
        Ok(())
    }

    /// The caller's identity, from its verified token, or else from its certificate; `None` if it has neither.
    pub(crate) fn subject(&self, headers: &MetadataMap, origin: &Origin) -> Option<Subject> {
        let header = headers.get(HEADER).and_then(|value| value.to_str().ok());
        let guard = self.access_control.guard.as_ref();
        let principal = guard.and_then(|guard| guard.caller(header, &origin.certificate, self.now().seconds()).ok());
        principal.map(|it| it.subject().to_owned()).or_else(|| origin.certificate.first().cloned()).map(Subject)
    }

    /// Whether the caller has authenticated itself, and is nothing but an application.
    pub(crate) fn is_only_application(&self, headers: &MetadataMap, origin: &Origin) -> bool {
        let header = headers.get(HEADER).and_then(|value| value.to_str().ok());
        let principal =
            self.access_control.guard.as_ref().map(|it| it.caller(header, &origin.certificate, self.now().seconds()));
        principal.is_some_and(|principal| principal.is_ok_and(|it| it.is_only_application()))
    }

    /// Authorizes a call and records it in the audit log.
    pub(crate) async fn authorize(&self, call: &AuthRequest<'_>, namespace: Option<&str>) -> Result<(), Error> {
        let Some(role) = call.rpc.role.filter(|_| self.access_control.is_enabled()) else { return Ok(()) };
        let (principal, outcome) = self.decide(call, role, namespace).await;
        if let Err(refusal) = &outcome {
            self.meter.refuse(call.rpc.name, matches!(refusal, Error::Denied(_)));
        }
        if let Some(audit) = &self.access_control.audit
            && (outcome.is_err() || call.rpc.is_mutation() || audit.logs_all_calls())
        {
            audit.record(&AuditEntry {
                time: self.now(),
                subject: principal.subject(),
                origin: call.origin,
                method: rpcs::path(call.rpc),
                namespace,
                workflow: target_workflow_id(call.rpc, call.request),
                refusal: outcome.as_ref().err().map(|refusal| match refusal {
                    Error::Denied(reason) => reason.clone(),
                    other => tonic::Status::from(other.clone()).message().to_owned(),
                }),
            });
        }
        outcome
    }

    async fn decide(&self, call: &AuthRequest<'_>, role: Role, namespace: Option<&str>) -> (Known, Result<(), Error>) {
        let is_of_peer = || self.is_scheduled_drill(call, namespace) || self.is_batch_job(call, namespace);
        let guard = self.access_control.guard.as_ref().filter(|_| !is_of_peer());
        let Some(guard) = guard else { return (Known::default(), Ok(())) };
        let header = call.headers.get(HEADER).and_then(|value| value.to_str().ok());
        let principal = match guard.caller(header, &call.origin.certificate, self.now().seconds()) {
            Ok(principal) => principal,
            Err(refusal @ Refusal::KeyIsAwaited) => {
                return (Known::default(), Err(Failure::Unavailable(refusal.to_string()).into()));
            }
            Err(refusal) => return (Known::default(), Err(Error::Denied(refusal.to_string()))),
        };
        // The table is searched only for a caller whose other roles do not suffice.
        let allowed_by_roles =
            principal.may(role, namespace) || principal.may_call(rpcs::api_of(call.rpc), role, namespace);
        let outcome = match &self.access_control.authorizer {
            None if allowed_by_roles => Ok(()),
            None => {
                let whole = || "the whole cluster".to_owned();
                let scope = namespace.map_or_else(whole, |namespace| format!("namespace {namespace:?}"));
                Err(Error::Denied(format!("{} requires the role {role} in {scope}", call.rpc.name)))
            }
            Some(authorizer) => {
                let request = DecisionRequest {
                    subject: principal.subject().to_owned(),
                    certificate: call.origin.certificate.to_vec(),
                    address: call.origin.address.map(|address| address.ip().to_string()).unwrap_or_default(),
                    method: rpcs::path(call.rpc),
                    namespace: namespace.map(str::to_owned),
                    role: role.to_string(),
                    allowed_by_roles,
                    claims: principal.token_claims(),
                };
                match authorizer.decide(request).await {
                    Ok(Decision::Allowed) => Ok(()),
                    Ok(Decision::Denied(reason)) => Err(Error::Denied(reason)),
                    Err(error) => {
                        let text = format!("the external authorizer is unavailable: {error}");
                        Err(Failure::Unavailable(text).into())
                    }
                }
            }
        };
        (principal, outcome)
    }

    fn is_scheduled_drill(&self, call: &AuthRequest<'_>, namespace: Option<&str>) -> bool {
        call.origin.is_peer
            && call.headers.contains_key(DRILL_HEADER)
            && namespace.and_then(|name| self.namespaces.by_name(name)).is_some_and(|it| it.is_replicated())
            && scheduled_drills::is_step(call.rpc, call.request)
    }

    fn is_batch_job(&self, call: &AuthRequest<'_>, namespace: Option<&str>) -> bool {
        call.origin.is_peer
            && call.headers.contains_key(BATCH_HEADER)
            && namespace.and_then(|name| self.namespaces.by_name(name)).is_some_and(|it| it.placement.is_split())
            && batch_calls::is_step(call.rpc)
    }
}

const HEADER: &str = "authorization";

#[cfg(test)]
mod tests {
    use proto::{
        google::rpc,
        temporal::api::{errordetails::v1::PermissionDeniedFailure, workflowservice::v1 as api},
    };
    use tonic::{Code, Status};

    use std::sync::{Arc, Mutex};

    use futures_util::{FutureExt as _, future::BoxFuture};

    use super::*;
    use crate::{
        access_control::{AccessControl, Audit, Authorizer},
        caller::tests::caller,
        fake::guarded,
    };

    #[tokio::test]
    async fn without_a_token_nobody_learns_which_namespaces_exist() {
        let frontend = guarded();
        let refusal = async |namespace: &str| {
            let mut call = caller("DescribeWorkflowExecution", &[]);
            let request = api::DescribeWorkflowExecutionRequest { namespace: namespace.into(), ..Default::default() };
            call.request = request.encode_to_vec().into();
            let status = frontend.serve(&call).await.unwrap_err();
            (status.code(), status.message().replace(namespace, "NAME"))
        };
        let existing = refusal("orders").await;
        assert_eq!(existing.0, Code::PermissionDenied);
        assert_eq!(existing, refusal("nothing").await);
    }

    #[tokio::test]
    async fn every_method_but_one_asks_for_a_token() {
        let frontend = guarded();
        for rpc in WORKFLOW.rpcs() {
            let outcome = frontend.serve(&caller(rpc.name, &[])).await;
            let code = outcome.as_ref().err().map(Status::code);
            assert_eq!(code == Some(Code::PermissionDenied), rpc.name != "GetSystemInfo", "{}: {outcome:?}", rpc.name);
        }
    }

    #[tokio::test]
    async fn a_refusal_says_why() {
        let status = guarded().serve(&caller("ListNamespaces", &[("authorization", "Bearer x")])).await.unwrap_err();
        assert_eq!(status.message(), "Request unauthorized: the token is not a signed JWT.");
        let detail = rpc::Status::decode(status.details()).unwrap().details.remove(0);
        let detail = PermissionDeniedFailure::decode(&*detail.value).unwrap();
        assert_eq!(detail.reason, "the token is not a signed JWT");
    }

    #[tokio::test]
    async fn a_certificate_with_permissions_is_enough() {
        let mut call = caller("ListNamespaces", &[]);
        call.origin.certificate = ["ops.example".to_owned()].into();
        guarded().serve(&call).await.unwrap();
        call.origin.certificate = ["other.example".to_owned()].into();
        assert_eq!(guarded().serve(&call).await.unwrap_err().code(), Code::PermissionDenied);
    }

    #[tokio::test]
    async fn commands_into_another_namespace_require_a_permission_there() {
        use proto::temporal::api::command::v1::{
            Command, StartChildWorkflowExecutionCommandAttributes as Child, command::Attributes,
        };
        let frontend = guarded();
        let ask = async |certificate: &str, namespace: &str| {
            #[allow(deprecated, reason = "commands still name their namespace so")]
            let child = Attributes::StartChildWorkflowExecutionCommandAttributes(Child {
                namespace: namespace.into(),
                ..Child::default()
            });
            let commands = vec![Command { attributes: Some(child), ..Command::default() }];
            let mut call = caller("RespondWorkflowTaskCompleted", &[]);
            call.request =
                RespondWorkflowTaskCompletedRequest { commands, ..Default::default() }.encode_to_vec().into();
            call.origin.certificate = [certificate.to_owned()].into();
            let own = crate::fake::namespace("orders");
            frontend
                .authorize_commands(&call, Some(&own))
                .await
                .map_err(|error| Status::from(error).message().to_owned())
        };
        for namespace in ["", "orders"] {
            assert_eq!(ask("orders.example", namespace).await, Ok(()));
        }
        assert_eq!(ask("ops.example", "bills").await, Ok(()));
        let refusal = "Request unauthorized: StartWorkflowExecution requires the role write in namespace \"bills\".";
        assert_eq!(ask("orders.example", "bills").await, Err(refusal.to_owned()));
    }

    /// An authorizer that decides by the namespace's name, and records its requests.
    #[derive(Default)]
    struct FakeAuthorizer(Mutex<Vec<DecisionRequest>>);

    impl Authorizer for FakeAuthorizer {
        fn decide(&self, request: DecisionRequest) -> BoxFuture<'_, Result<Decision, String>> {
            let decision = match request.namespace.as_deref() {
                Some("orders") => Ok(Decision::Allowed),
                Some("gone") => Err("no answer".to_owned()),
                _ => Ok(Decision::Denied("not at night".to_owned())),
            };
            self.0.lock().unwrap().push(request);
            std::future::ready(decision).boxed()
        }
    }

    /// An audit log that records its entries as text.
    #[derive(Default)]
    struct FakeAudit(Mutex<Vec<String>>);

    impl Audit for FakeAudit {
        fn logs_all_calls(&self) -> bool {
            false
        }

        fn record(&self, entry: &AuditEntry<'_>) {
            let (_, method) = entry.method.split_once('/').unwrap();
            let (namespace, workflow) = (entry.namespace.unwrap_or("-"), entry.workflow.as_deref().unwrap_or("-"));
            let outcome = entry.refusal.as_deref().unwrap_or("allowed");
            self.0.lock().unwrap().push(format!("{} {method} {namespace} {workflow}: {outcome}", entry.subject));
        }
    }

    #[tokio::test]
    async fn the_external_authorizer_decides_and_mutations_are_audited() {
        let (rules, lines) = (Arc::new(FakeAuthorizer::default()), Arc::new(FakeAudit::default()));
        let frontend = guarded();
        let access_control = AccessControl {
            authorizer: Some(rules.clone()),
            audit: Some(lines.clone()),
            ..frontend.access_control.clone()
        };
        let frontend = frontend.with_access_control(access_control);
        let call_error = async |method: &str, namespace: &str| {
            let mut call = caller(method, &[]);
            call.origin.certificate = ["ops.example".to_owned()].into();
            let execution = Some(proto::temporal::api::common::v1::WorkflowExecution {
                workflow_id: "w".into(),
                run_id: "no id".into(),
            });
            let request = api::TerminateWorkflowExecutionRequest {
                namespace: namespace.into(),
                workflow_execution: execution,
                ..Default::default()
            };
            call.request = request.encode_to_vec().into();
            frontend.serve(&call).await.map(drop).unwrap_err()
        };
        let terminate = "TerminateWorkflowExecution";
        assert_eq!(call_error(terminate, "orders").await.code(), Code::InvalidArgument);
        assert_eq!(call_error(terminate, "bills").await.message(), "Request unauthorized: not at night.");
        assert_eq!(call_error(terminate, "gone").await.code(), Code::Unavailable);
        assert_eq!(call_error("DescribeWorkflowExecution", "orders").await.code(), Code::InvalidArgument);
        let recorded = rules.0.lock().unwrap()[1].clone();
        let method = "temporal.api.workflowservice.v1.WorkflowService/TerminateWorkflowExecution";
        assert_eq!(
            (recorded.method.as_str(), recorded.role.as_str(), recorded.allowed_by_roles),
            (method, "write", true)
        );
        let error = "the external authorizer is unavailable: no answer";
        let expected = [
            "ops.example TerminateWorkflowExecution orders w: allowed".to_owned(),
            "ops.example TerminateWorkflowExecution bills w: not at night".to_owned(),
            format!("ops.example TerminateWorkflowExecution gone w: {error}"),
        ];
        assert_eq!(*lines.0.lock().unwrap(), expected, "looks are left out");
    }

    #[tokio::test]
    async fn other_hosts_have_checked_what_they_forward() {
        let mut call = caller("DescribeTaskQueue", &[]);
        call.is_internal = true;
        let status = guarded().serve_internal(&call).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
}
