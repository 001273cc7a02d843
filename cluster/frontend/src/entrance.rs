//! Access control for the public port: authentication, authorization and auditing.

use std::{net::SocketAddr, sync::Arc};

use authorization::{ClusterTokens, Decision, Guard, Question, Role};
use futures_util::future::BoxFuture;
use http::Extensions;
use replicator::time::Timestamp;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::rpc::{Rpc, Scope};

/// The configured authorization and auditing. By default every caller may do everything.
#[derive(Clone, Default)]
pub struct Entrance {
    /// Authenticates callers by their tokens and certificates.
    pub guard: Option<Guard>,
    /// If set, makes the authorization decision instead of the roles.
    pub decider: Option<Arc<dyn Decider>>,
    /// Records calls.
    pub audit: Option<Arc<dyn Audit>>,
    /// Authenticates other clusters by the secrets that they present.
    pub clusters: ClusterTokens,
}

impl Entrance {
    /// Whether calls have to be authorized or audited.
    pub(crate) fn is_closed(&self) -> bool {
        self.guard.is_some() || self.audit.is_some()
    }
}

/// An external authorization service, provided by the operator.
pub trait Decider: Send + Sync {
    /// Requests an authorization decision.
    fn decide(&self, question: Question) -> BoxFuture<'_, Result<Decision, String>>;
}

/// An audit log.
pub trait Audit: Send + Sync {
    /// Whether read-only calls and workers' calls about their tasks are recorded too.
    fn has_all(&self) -> bool;

    /// Records a call that was allowed or denied.
    fn note(&self, deed: &Deed<'_>);
}

/// A call in the audit log. It contains nothing of the request except the names of the call's targets.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Deed<'a> {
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
pub type Origins = Arc<dyn Fn(&Extensions) -> Origin + Send + Sync>;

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

impl Origin {
    /// Takes the original caller's certificate from the headers of a forwarded call, if a peer cluster or another host
    /// of this cluster (`is_inside`) forwarded it.
    pub(crate) fn behind(self, headers: &MetadataMap, is_inside: bool) -> Self {
        let told = headers.get_bin(CERTIFICATE).filter(|_| is_inside || self.is_peer);
        let Some(names) = told.and_then(|value| value.to_bytes().ok()) else { return self };
        let names = String::from_utf8_lossy(&names);
        Self { certificate: names.split('\n').map(str::to_owned).collect(), ..self }
    }

    /// Adds the names in the caller's certificate to the headers of a call that is being forwarded.
    pub(crate) fn tell(&self, headers: &mut MetadataMap) {
        if !self.certificate.is_empty() {
            headers.insert_bin(CERTIFICATE, MetadataValue::from_bytes(self.certificate.join("\n").as_bytes()));
        }
    }
}

impl Rpc {
    /// Whether the method changes state. Workers' reports on their tasks do not count.
    pub(crate) fn is_deed(&self) -> bool {
        let looks = ["Count", "Deliver", "Describe", "Get", "Greet", "List", "Poll", "Query", "Scan", "Stream", "Tell"];
        let is_look = looks.iter().any(|verb| self.name.starts_with(verb));
        let is_of_task = matches!(self.scope, Scope::Token(_))
            || ["Heartbeat", "RespondNexus"].iter().any(|part| self.name.contains(part));
        Some(Role::WRITER) <= self.role && !is_look && !is_of_task
    }
}

/// Header of a forwarded call: the names in the original caller's certificate, one per line.
const CERTIFICATE: &str = "meridian-caller-certificate-bin";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpcs::{OTHERS, WORKFLOW, path};

    #[test]
    fn the_certificate_of_a_forwarded_caller_is_believed_when_a_cluster_tells_it() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Arc<[String]>>();
        let caller = Origin { certificate: names(&["ops", "Ops, Größe 1"]), ..Origin::default() };
        let mut headers = MetadataMap::new();
        caller.tell(&mut headers);
        let peer = Origin { certificate: names(&["a"]), is_peer: true, address: None };
        assert_eq!(peer.clone().behind(&headers, false).certificate, caller.certificate);
        let stranger = Origin { is_peer: false, ..peer.clone() };
        assert_eq!(stranger.clone().behind(&headers, false), stranger);
        assert_eq!(stranger.behind(&headers, true).certificate, caller.certificate, "between hosts");
        assert_eq!(peer.clone().behind(&MetadataMap::new(), false), peer);
    }

    #[test]
    fn what_counts_as_a_deed() {
        let deeds: Vec<_> = OTHERS.iter().flat_map(|service| service.rpcs()).filter(|rpc| rpc.is_deed()).collect();
        let names: Vec<_> = deeds.iter().map(|rpc| rpc.name).collect();
        let expected = [
            "AddOrUpdateRemoteCluster",
            "RemoveRemoteCluster",
            "DeleteNamespace",
            "AddSearchAttributes",
            "RemoveSearchAttributes",
            "CreateNexusEndpoint",
            "UpdateNexusEndpoint",
            "DeleteNexusEndpoint",
            "DispatchNexusTask",
            "CompleteNexusOperation",
            "AddOrUpdateRemoteCluster",
            "RemoveRemoteCluster",
            "SetDraining",
            "RetryQuarantined",
            "SkipQuarantined",
            "RebuildVisibility",
            "AddMember",
            "RemoveMember",
            "SetPolicy",
            "SetPaused",
            "TakeOver",
            "AbortDrill",
            "HandOver",
            "AbortHandover",
        ];
        assert_eq!(names, expected);
        let is_deed = |name| WORKFLOW.find(name).is_some_and(Rpc::is_deed);
        assert!(is_deed("StartWorkflowExecution") && is_deed("UpdateNamespace") && is_deed("PauseActivity"));
        for quiet in ["PollWorkflowTaskQueue", "RespondWorkflowTaskCompleted", "RecordActivityTaskHeartbeatById"] {
            assert!(!is_deed(quiet), "{quiet}");
        }
        assert_eq!(path(deeds[12]), "meridian.membership.v1.MembershipService/SetDraining");
    }
}
