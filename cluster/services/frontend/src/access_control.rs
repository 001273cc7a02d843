//! Access control for the public port: authentication, authorization and auditing.

use std::{net::SocketAddr, sync::Arc};

use authorization::{ClusterTokens, Decision, DecisionRequest, Guard, Role};
use futures_util::future::BoxFuture;
use http::Extensions;
use replicator::time::Timestamp;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::rpc::{Rpc, Scope};

/// The configured authorization and auditing. By default every caller may do everything.
#[derive(Clone, Default)]
pub struct AccessControl {
    /// Authenticates callers by their tokens and certificates.
    pub guard: Option<Guard>,
    /// If set, makes the authorization decision instead of the roles.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// Records calls.
    pub audit: Option<Arc<dyn Audit>>,
    /// Authenticates other clusters by the secrets that they present.
    pub cluster_tokens: ClusterTokens,
}

impl AccessControl {
    /// Whether calls have to be authorized or audited.
    pub(crate) fn is_enabled(&self) -> bool {
        self.guard.is_some() || self.audit.is_some()
    }
}

/// An external authorization service, provided by the operator.
pub trait Authorizer: Send + Sync {
    /// Requests an authorization decision.
    fn decide(&self, request: DecisionRequest) -> BoxFuture<'_, Result<Decision, String>>;
}

/// An audit log.
pub trait Audit: Send + Sync {
    /// Whether read-only calls and workers' calls about their tasks are recorded too.
    fn logs_all_calls(&self) -> bool;

    /// Records a call that was allowed or denied.
    fn record(&self, entry: &AuditEntry<'_>);
}

/// A call in the audit log. It contains nothing of the request except the names of the call's targets.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AuditEntry<'a> {
    /// When the call arrived.
    pub time: Timestamp,
    /// The caller's name from its token, or else from its certificate; empty if it presented neither.
    pub subject: &'a str,
    /// Where the call came from.
    pub origin: &'a Origin,
    /// The method, with its service.
    pub method: String,
    /// The namespace that the call names; `None` for a cluster-wide call.
    pub namespace: Option<&'a str>,
    /// The id of the workflow that the call names.
    pub workflow: Option<String>,
    /// The reason, if the call was rejected.
    pub refusal: Option<String>,
}

/// Determines the origin of a call from the request extensions that its connection set.
pub type OriginResolver = Arc<dyn Fn(&Extensions) -> Origin + Send + Sync>;

/// Where a call comes from.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Origin {
    /// The address of the caller, or of the cluster that forwarded the call.
    pub address: Option<SocketAddr>,
    /// The names in the caller's certificate, which is trusted.
    pub certificate: Arc<[String]>,
    /// Whether the caller presented the certificate or the secret of a connected cluster.
    pub is_peer: bool,
}

/// The request extension of a call that this process makes to its own services. It counts as a peer's.
#[derive(Clone, Copy, Debug)]
pub struct OwnCall;

impl Origin {
    /// Takes the original caller's certificate from the headers of a forwarded call, if a peer cluster or another host
    /// of this cluster (`is_internal`) forwarded it.
    pub(crate) fn with_forwarded_certificate(self, headers: &MetadataMap, is_internal: bool) -> Self {
        let forwarded = headers.get_bin(CERTIFICATE).filter(|_| is_internal || self.is_peer);
        let Some(names) = forwarded.and_then(|value| value.to_bytes().ok()) else { return self };
        let names = String::from_utf8_lossy(&names);
        Self { certificate: names.split('\n').map(str::to_owned).collect(), ..self }
    }

    /// Adds the names in the caller's certificate to the headers of a call that is being forwarded.
    pub(crate) fn forward_certificate(&self, headers: &mut MetadataMap) {
        if !self.certificate.is_empty() {
            headers.insert_bin(CERTIFICATE, MetadataValue::from_bytes(self.certificate.join("\n").as_bytes()));
        }
    }
}

impl Rpc {
    /// Whether the method changes state. Workers' reports on their tasks do not count.
    pub(crate) fn is_mutation(&self) -> bool {
        let read_verbs =
            ["Count", "Deliver", "Describe", "Get", "Greet", "List", "Poll", "Query", "Scan", "Stream", "Tell"];
        let is_read = read_verbs.iter().any(|verb| self.name.starts_with(verb));
        let is_task_report = matches!(self.scope, Scope::Token(_))
            || ["Heartbeat", "RespondNexus"].iter().any(|part| self.name.contains(part));
        Some(Role::WRITER) <= self.role && !is_read && !is_task_report
    }
}

/// Header of a forwarded call: the names in the original caller's certificate, one per line.
const CERTIFICATE: &str = "meridian-caller-certificate-bin";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpcs::{OTHERS, WORKFLOW, path};

    #[test]
    fn a_forwarded_certificate_is_trusted_only_from_a_peer_or_host() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Arc<[String]>>();
        let caller = Origin { certificate: names(&["ops", "Ops, Größe 1"]), ..Origin::default() };
        let mut headers = MetadataMap::new();
        caller.forward_certificate(&mut headers);
        let peer = Origin { certificate: names(&["a"]), is_peer: true, address: None };
        assert_eq!(peer.clone().with_forwarded_certificate(&headers, false).certificate, caller.certificate);
        let untrusted = Origin { is_peer: false, ..peer.clone() };
        assert_eq!(untrusted.clone().with_forwarded_certificate(&headers, false), untrusted);
        assert_eq!(
            untrusted.with_forwarded_certificate(&headers, true).certificate,
            caller.certificate,
            "between hosts"
        );
        assert_eq!(peer.clone().with_forwarded_certificate(&MetadataMap::new(), false), peer);
    }

    #[test]
    fn which_methods_are_mutations() {
        let mutations: Vec<_> =
            OTHERS.iter().flat_map(|service| service.rpcs()).filter(|rpc| rpc.is_mutation()).collect();
        let names: Vec<_> = mutations.iter().map(|rpc| rpc.name).collect();
        let expected = [
            "AddOrUpdateRemoteCluster",
            "RemoveRemoteCluster",
            "DeleteNamespace",
            "SoftDeleteNamespace",
            "RestoreNamespace",
            "AddSearchAttributes",
            "RemoveSearchAttributes",
            "CreateNexusEndpoint",
            "UpdateNexusEndpoint",
            "DeleteNexusEndpoint",
            "StartRewind",
            "RewindWorkflow",
            "StopRewind",
            "DispatchNexusTask",
            "CompleteNexusOperation",
            "AddOrUpdateRemoteCluster",
            "RemoveRemoteCluster",
            "ReapplyEvents",
            "SetDraining",
            "RetryQuarantined",
            "SkipQuarantined",
            "CopyBranch",
            "RepairRun",
            "ReadRun",
            "ReadEvents",
            "RebuildVisibility",
            "AddMember",
            "RemoveMember",
            "SetPolicy",
            "SetPaused",
            "TakeOver",
            "Rebuild",
            "AbortDrill",
            "ScheduleDrill",
            "DeleteDrillSchedule",
            "StartEvacuation",
            "AbortEvacuation",
            "CopyNextRuns",
            "CopyRuns",
            "ImportNamespace",
            "ImportRun",
            "RemoveImportedRun",
            "ImportSettings",
            "RecordStep",
            "FinalizeUpgrade",
            "RetireCluster",
            "ForceMove",
            "Coalesce",
            "StartCanary",
            "AbortCanary",
            "HandOver",
            "AbortHandover",
        ];
        assert_eq!(names, expected);
        let is_mutation = |name| WORKFLOW.find(name).is_some_and(Rpc::is_mutation);
        assert!(
            is_mutation("StartWorkflowExecution") && is_mutation("UpdateNamespace") && is_mutation("PauseActivity")
        );
        for quiet in ["PollWorkflowTaskQueue", "RespondWorkflowTaskCompleted", "RecordActivityTaskHeartbeatById"] {
            assert!(!is_mutation(quiet), "{quiet}");
        }
        assert!(mutations.iter().any(|rpc| path(rpc) == "meridian.membership.v1.MembershipService/SetDraining"));
    }
}
