//! Forwards calls on a namespace that is active in another cluster.
//!
//! A forwarded call sends the same bytes to the same method, with the caller's remaining timeout. A header marks it,
//! and the receiving cluster does not forward it again. So no call loops while clusters disagree about which one is
//! active.

use std::{fmt, iter::successors, sync::Arc, time::Duration};

use bytes::Bytes;
use config::Setting;
use host_calls::calls;
use http::uri::PathAndQuery;
use proto::grpc::BytesCodec;
use replicator::{
    ids::NamespaceId,
    io::{Consistency, Failure},
    namespace::Namespace,
    version::ClusterName,
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    metadata::{MetadataMap, MetadataValue},
};
use tracing::Instrument;

use crate::{
    batch_calls::BATCH_HEADER,
    caller::{
        Caller, FORWARDED, FORWARDED_BY, FORWARDED_NAMESPACE, FORWARDED_VERSION, PROPAGATED_HEADERS, select_headers,
    },
    errors::Error,
    frontend::Frontend,
    redirection_policy::Policy,
    rpc::ClusterRouting,
    rpcs,
    scheduled_drills::DRILL_HEADER,
};

impl Frontend {
    /// Whether calls like this one may be forwarded at all.
    pub(crate) fn may_forward(&self, caller: &Caller, namespace: &Namespace) -> bool {
        let is_covered = self.policy_of(namespace).covers(caller.rpc.cluster_routing);
        is_covered && !caller.was_forwarded() && !caller.disables_forwarding()
    }

    /// What a read must reflect. A caller whose read is forwarded, or may be, relies on the active cluster's answer.
    pub(crate) fn consistency_for(&self, caller: &Caller, namespace: &Namespace) -> Consistency {
        let is_routed = !matches!(caller.rpc.cluster_routing, ClusterRouting::Local | ClusterRouting::Both);
        match is_routed && (caller.was_forwarded() || self.may_forward(caller, namespace)) {
            true => Consistency::Latest,
            false => Consistency::Local,
        }
    }

    /// The refusal of a call that belongs to another cluster.
    pub(crate) fn not_active(&self, caller: &Caller, namespace: &Namespace) -> Error {
        let (current, active) =
            (self.cluster_info.cluster.to_string(), caller.assignment(namespace).cluster.to_string());
        Failure::NotActive { namespace: namespace.name.clone(), current, active }.into()
    }

    /// The forwarding policy currently in effect for a namespace.
    #[must_use]
    pub fn policy_of(&self, namespace: &Namespace) -> Policy {
        let is_off = self.policy != Policy::Noop && (self.limits)(Setting::Forwarding, &namespace.name) == Some(0);
        if is_off { Policy::Noop } else { self.policy }
    }

    /// Whether this cluster is the active one for a call.
    pub(crate) fn is_active_for(&self, caller: &Caller, namespace: &Namespace) -> bool {
        let here = &self.cluster_info.cluster;
        namespace.may_write(caller.assignment(namespace), here)
            || namespace.has_share_in(here) && caller.rpc.is_for_any_share()
    }

    /// The cluster to which a call on this namespace is forwarded, if any.
    pub(crate) fn forwarding_target(&self, caller: &Caller, namespace: &Namespace) -> Option<ClusterName> {
        let is_standby = !self.is_active_for(caller, namespace);
        (is_standby && self.may_forward(caller, namespace)).then(|| caller.assignment(namespace).cluster.clone())
    }

    /// Calls another method of a cluster on behalf of a caller.
    pub(crate) async fn call_for(
        &self,
        caller: &Caller,
        (method, request): (&str, Bytes),
        cluster: &ClusterName,
        namespace: NamespaceId,
    ) -> Result<Bytes, Error> {
        let rpc = rpcs::WORKFLOW.find(method).ok_or_else(|| Error::Internal(format!("{method} is not implemented")))?;
        Ok(self.forward(&Caller { rpc, request, ..caller.clone() }, cluster, namespace).await?)
    }

    /// Like [`Self::forward`]. Returns `None` if there is no connection, so that the call has had no effect.
    pub(crate) async fn forward_if_connected(
        &self,
        caller: &Caller,
        cluster: &ClusterName,
        namespace: NamespaceId,
    ) -> Result<Option<Bytes>, Status> {
        match self.forward(caller, cluster, namespace).await {
            Err(status) if Undelivered::of(&status) == Some(Undelivered::NotSent) => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Forwards a call and waits for the response.
    pub(crate) async fn forward(
        &self,
        caller: &Caller,
        cluster: &ClusterName,
        namespace: NamespaceId,
    ) -> Result<Bytes, Status> {
        let Some(channel) = (self.peers)(cluster) else {
            return Err(Status::unavailable(format!(
                "no connection to cluster {cluster}, where the namespace is active"
            )));
        };
        let mut request = Request::new(caller.request.clone());
        *request.metadata_mut() = headers(&caller.headers, &self.cluster_info.cluster);
        // Anybody can set these headers, and the other cluster trusts this one.
        for name in [DRILL_HEADER, BATCH_HEADER] {
            if let Some(mark) = caller.headers.get(name).filter(|_| caller.origin.is_peer) {
                request.metadata_mut().insert(name, mark.clone());
            }
        }
        caller.origin.forward_certificate(request.metadata_mut());
        if let Some(known) = self
            .namespaces
            .by_id(namespace)
            .map(|it| caller.assignment(&it).clone())
            .filter(|known| known.cluster == *cluster)
        {
            request.metadata_mut().insert(FORWARDED_VERSION, known.version.0.into());
        }
        if let Ok(id) = namespace.to_string().parse() {
            request.metadata_mut().insert(FORWARDED_NAMESPACE, id);
        }
        if let Some(deadline) = caller.deadline {
            request.set_timeout(deadline.since(self.now()).min(MAX_TIMEOUT));
        }
        let path = PathAndQuery::try_from(format!("/{}", rpcs::path(caller.rpc))).expect("names are letters");
        let span = calls::hop(caller.rpc.name, cluster.as_str(), request.metadata_mut());
        let mut client = Grpc::new(channel).max_decoding_message_size(usize::MAX);
        let call = async {
            if let Err(cause) = client.ready().await {
                return Err(unreachable(cluster, &cause));
            }
            match client.unary(request, path, BytesCodec).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) => Err(relay_status(cluster, status)),
            }
        };
        call.instrument(span).await
    }
}

/// Rejects a call that another cluster forwarded for a different namespace with the same name.
pub(crate) fn check_namespace_id(caller: &Caller, namespace: &Namespace) -> Result<(), Error> {
    let (forwarded_id, local_id, name) =
        (caller.header(FORWARDED_NAMESPACE), namespace.id.to_string(), &namespace.name);
    if forwarded_id.is_empty() || forwarded_id == local_id {
        return Ok(());
    }
    let by = caller.header(FORWARDED_BY);
    Err(Status::failed_precondition(format!(
        "namespace {name:?} of cluster {by} has id {forwarded_id}, but is a different namespace here, id {local_id}"
    ))
    .into())
}

/// The error for a call that may be forwarded while clusters disagree about which one is active.
///
/// The caller's SDK should retry. It does so after this error, but not after a failed precondition.
pub(crate) fn failover_in_progress(namespace: &str) -> Error {
    Status::unavailable(format!("namespace {namespace} is failing over to another cluster, try again")).into()
}

/// The headers that are forwarded, and those that mark the call.
fn headers(given: &MetadataMap, current: &ClusterName) -> MetadataMap {
    let mut kept = select_headers(given, &PROPAGATED_HEADERS);
    kept.insert(FORWARDED, MetadataValue::from_static("true"));
    if let Ok(current) = current.as_str().parse() {
        kept.insert(FORWARDED_BY, current);
    }
    kept
}

/// Relays the other cluster's error, or reports that the cluster is unreachable.
fn relay_status(cluster: &ClusterName, status: Status) -> Status {
    let is_transport_error = std::error::Error::source(&status).is_some();
    if is_transport_error && status.code() != Code::DeadlineExceeded {
        return unreachable(cluster, &status);
    }
    let mut relayed = Status::with_details(status.code(), status.message(), Bytes::copy_from_slice(status.details()));
    for name in ["x-resource-exhausted-cause", "x-resource-exhausted-scope"] {
        if let Some(value) = status.metadata().get(name) {
            relayed.metadata_mut().insert(name, value.clone());
        }
    }
    relayed
}

fn unreachable(cluster: &ClusterName, cause: &Status) -> Status {
    tracing::warn!(%cluster, cause = cause.message(), "failed to forward a call");
    let mut causes = successors(std::error::Error::source(cause), |it| it.source());
    let how =
        if causes.any(|it| it.is::<tonic::ConnectError>()) { Undelivered::NotSent } else { Undelivered::NoResponse };
    how.status(format!("cluster {cluster}, where the namespace is active, is unreachable"))
}

/// Why a forwarded call has no response of the other cluster. It is the source of the call's status.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Undelivered {
    /// There was no connection, so the call had no effect.
    NotSent,
    NoResponse,
}

impl Undelivered {
    pub(crate) fn status(self, text: String) -> Status {
        let mut status = Status::unavailable(text);
        status.set_source(Arc::new(self));
        status
    }

    pub(crate) fn of(status: &Status) -> Option<Self> {
        std::error::Error::source(status)?.downcast_ref().copied()
    }
}

impl fmt::Display for Undelivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::NotSent { "not sent" } else { "no response" })
    }
}

impl std::error::Error for Undelivered {}

/// The largest timeout, in seconds, that fits into the header.
const MAX_TIMEOUT: Duration = Duration::from_secs(99_999_999);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_call_keeps_the_headers_that_identify_the_caller() {
        let mut given = MetadataMap::new();
        for (name, value) in [
            ("client-name", "temporal-go"),
            ("authorization", "secret"),
            ("xdc-redirection", "true"),
            ("traceparent", "00-1-2-01"),
        ] {
            given.insert(name, MetadataValue::from_static(value));
        }
        let kept = headers(&given, &"a".into());
        let text = |name: &str| kept.get(name).map(|value| value.to_str().unwrap());
        assert_eq!(text("client-name"), Some("temporal-go"));
        assert_eq!(text("traceparent"), Some("00-1-2-01"));
        assert_eq!(text("authorization"), Some("secret"), "the other cluster asks again");
        assert_eq!(text("xdc-redirection"), None);
        assert_eq!((text(FORWARDED), text(FORWARDED_BY)), (Some("true"), Some("a")));
    }

    #[test]
    fn a_status_is_relayed_and_a_transport_error_becomes_unavailable() {
        let refused = Status::with_details(Code::NotFound, "gone", Bytes::from_static(b"detail"));
        let relayed = relay_status(&"b".into(), refused);
        assert_eq!((relayed.code(), relayed.message(), relayed.details()), (Code::NotFound, "gone", &b"detail"[..]));
        let broken = Status::from_error(Box::new(std::io::Error::other("connection reset")));
        assert_eq!(relay_status(&"b".into(), broken).code(), Code::Unavailable);
    }
}
