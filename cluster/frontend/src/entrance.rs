//! What stands before the public port: who a caller is, whether it may call, and who is told of it.

use std::{net::SocketAddr, sync::Arc};

use authorization::{ClusterTokens, Decision, Guard, Question, Role};
use futures_util::future::BoxFuture;
use http::Extensions;
use replicator::time::Timestamp;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::rpc::{Rpc, Scope};

/// What an operator wants to have checked and written down. Without anything, everybody may do everything.
#[derive(Clone, Default)]
pub struct Entrance {
    /// Tells callers by their tokens and certificates.
    pub guard: Option<Guard>,
    /// Decides instead of the roles.
    pub decider: Option<Arc<dyn Decider>>,
    /// Is told what callers do.
    pub audit: Option<Arc<dyn Audit>>,
    /// Tells other clusters by the secrets that they show.
    pub clusters: ClusterTokens,
}

impl Entrance {
    /// Whether a call has to be looked at.
    pub(crate) fn is_closed(&self) -> bool {
        self.guard.is_some() || self.audit.is_some()
    }
}

/// A service of the operator's own that says who may do what.
pub trait Decider: Send + Sync {
    /// Ask it.
    fn decide(&self, question: Question) -> BoxFuture<'_, Result<Decision, String>>;
}

/// Writes down who did what.
pub trait Audit: Send + Sync {
    /// Whether it wants calls that only look, too, and those of workers on their tasks.
    fn has_all(&self) -> bool;

    /// A call was let in, or refused.
    fn note(&self, deed: &Deed<'_>);
}

/// A call in the audit log. What callers send is not in it, but for the names of what they call.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Deed<'a> {
    /// When it came.
    pub time: Timestamp,
    /// What its token calls the caller, or else its certificate; empty if it showed neither.
    pub subject: &'a str,
    /// Where it came from.
    pub origin: &'a Origin,
    /// The method, with its service.
    pub method: String,
    /// The namespace that it names; `None`: the call is about the whole cluster.
    pub namespace: Option<&'a str>,
    /// The id of the workflow that it names.
    pub workflow: Option<String>,
    /// Why it was refused, if it was.
    pub refusal: Option<String>,
}

/// Tells where a call comes from, by what its connection left with it.
pub type Origins = Arc<dyn Fn(&Extensions) -> Origin + Send + Sync>;

/// Where a call comes from.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Origin {
    /// The address of the caller, or of the cluster that forwarded the call.
    pub address: Option<SocketAddr>,
    /// The names in the caller's certificate, which is trusted.
    pub certificate: Arc<[String]>,
    /// Whether the certificate is that of a connected cluster, or the caller has shown its secret.
    pub is_peer: bool,
}

impl Origin {
    /// The same, but of a call that was forwarded: whoever forwarded it says which certificate its caller had.
    /// `is_inside`: another host of this cluster did.
    pub(crate) fn behind(self, headers: &MetadataMap, is_inside: bool) -> Self {
        let told = headers.get_bin(CERTIFICATE).filter(|_| is_inside || self.is_peer);
        let Some(names) = told.and_then(|value| value.to_bytes().ok()) else { return self };
        let names = String::from_utf8_lossy(&names);
        Self { certificate: names.split('\n').map(str::to_owned).collect(), ..self }
    }

    /// Tell whoever gets a forwarded call which certificate its caller has.
    pub(crate) fn tell(&self, headers: &mut MetadataMap) {
        if !self.certificate.is_empty() {
            headers.insert_bin(CERTIFICATE, MetadataValue::from_bytes(self.certificate.join("\n").as_bytes()));
        }
    }
}

impl Rpc {
    /// Whether somebody changes something with it. Workers that report on their tasks do not count.
    pub(crate) fn is_deed(&self) -> bool {
        let looks = ["Count", "Deliver", "Describe", "Get", "Greet", "List", "Poll", "Query", "Scan", "Stream", "Tell"];
        let is_look = looks.iter().any(|verb| self.name.starts_with(verb));
        let is_of_task = matches!(self.scope, Scope::Token(_))
            || ["Heartbeat", "RespondNexus"].iter().any(|part| self.name.contains(part));
        Some(Role::WRITER) <= self.role && !is_look && !is_of_task
    }
}

/// Header of a forwarded call: the names in the certificate of its caller, a line each.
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
