//! External requests from one workflow to another that is not on this host: it is on another host of the cluster, or is
//! active in another cluster.

use std::{sync::Arc, time::Duration};

use frontend::{Lease, LeaseScope};
use history::{History, RemoteCall};
use host_calls::{HostCallError, Hosts, Owner};
use metadata::{Metadata, Peer};
use proto::{
    grpc,
    meridian::{
        errand::v1::{errand_service_client::ErrandServiceClient, errand_service_server::ErrandService},
        internal::v1::{DeliverRequest, DeliverResponse, Refusal, deliver_response::Outcome},
    },
};
use replicator::{
    ids::{NamespaceId, RunId, WorkflowKey},
    io::{Call, CallOutcome, Failure, RefusalReason, Reply, Request},
};
use tokio::time::timeout;
use tonic::Status;

/// Returns the callback that forwards external requests to the target workflow's host or cluster.
pub fn call_elsewhere(hosts: Option<Hosts>, metadata: Metadata) -> RemoteCall {
    Arc::new(move |request| {
        let (hosts, metadata) = (hosts.clone(), metadata.clone());
        Box::pin(async move {
            match remote_cluster(&metadata, &request) {
                Some(peer) => to_cluster(peer, request).await,
                None => to_host(&hosts?, request).await,
            }
        })
    })
}

/// The peer in which the target workflow is active. A caller that has failed over from here does not follow its namespace.
fn remote_cluster(metadata: &Metadata, request: &Request) -> Option<Peer> {
    let Call::ExternalRequest(external) = &request.call else { return None };
    let (from, view) = (external.from.as_ref()?, metadata.clusters().view());
    let (namespace, caller) =
        (metadata.namespaces().get_by_id(request.workflow.namespace)?, &from.execution.as_ref()?.workflow_id);
    let is_demoted = NamespaceId::parse(&from.namespace_id).ok()? == namespace.id
        && !namespace.is_active_for(&caller.as_str().into(), view.current());
    view.peers.get(&namespace.assignment(&request.workflow.workflow).cluster).filter(|_| !is_demoted).cloned()
}

async fn to_cluster(peer: Peer, request: Request) -> Option<CallOutcome> {
    let mut client = ErrandServiceClient::new(peer.channel.clone());
    match timeout(CALL_TIMEOUT, client.deliver(encode_request(request)?)).await.ok()? {
        Ok(response) => decode_outcome(response.into_inner()),
        Err(status) => {
            tracing::debug!(%status, cluster = %peer.name, "another cluster rejected an external request");
            None
        }
    }
}

async fn to_host(hosts: &Hosts, request: Request) -> Option<CallOutcome> {
    let Owner::Remote(host) = hosts.workflow_owner(&request.workflow) else { return None };
    let message = encode_request(request)?;
    let result = host.call(CALL_TIMEOUT, message, async |mut client, request| client.deliver(request).await).await;
    match result {
        Ok(response) => decode_outcome(response),
        Err(error) => {
            if let HostCallError::Refused(status) = &error {
                tracing::debug!(%status, "another host rejected an external request");
            }
            None
        }
    }
}

fn encode_request(request: Request) -> Option<DeliverRequest> {
    let Call::ExternalRequest(external) = request.call else { return None };
    Some(DeliverRequest {
        namespace_id: request.workflow.namespace.to_string(),
        workflow_id: request.workflow.workflow.to_string(),
        run_id: request.run.map_or_else(String::new, |run| run.to_string()),
        errand: Some(*external),
    })
}

/// Serves external requests from other clusters.
#[derive(Clone)]
pub struct ExternalRequests {
    /// The shards of this host.
    pub history: History,
    /// The other hosts; `None` in a cluster of one host.
    pub hosts: Option<Hosts>,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// Whether this cluster may serve a namespace.
    pub lease: Lease,
}

impl ErrandService for ExternalRequests {
    fn deliver(&self, request: tonic::Request<DeliverRequest>) -> grpc::Reply<'_, DeliverResponse> {
        Box::pin(async move {
            let request = decode_request(request.into_inner())?;
            // The sender outlives a takeover from this cluster, so it is told as little without a lease as any client.
            let namespace = self.metadata.namespaces().get_by_id(request.workflow.namespace);
            let workflow = request.workflow.workflow.clone();
            let check_lease = || {
                let scope = || LeaseScope::Workflow(workflow.clone());
                namespace
                    .iter()
                    .try_for_each(|it| (self.lease)(it, &scope))
                    .map_err(|denied| Status::unavailable(denied.text))
            };
            check_lease()?;
            let spare = self.hosts.as_ref().map(|hosts| (hosts, request.clone()));
            let outcome = match (self.history.call(request).await, spare) {
                (Err(Failure::ShardMoved), Some((hosts, request))) => to_host(hosts, request).await,
                (reply, _) => CallOutcome::from_reply(&reply),
            };
            check_lease()?;
            Ok(tonic::Response::new(DeliverResponse { outcome: Some(encode_outcome(outcome)) }))
        })
    }
}

/// Serves an external request that another host forwards to a workflow on this host.
///
/// # Errors
///
/// `InvalidArgument`, naming the invalid field.
pub(crate) async fn deliver(history: &History, request: DeliverRequest) -> Result<DeliverResponse, Status> {
    let reply: Reply = history.call(decode_request(request)?).await;
    Ok(DeliverResponse { outcome: Some(encode_outcome(CallOutcome::from_reply(&reply))) })
}

/// Decodes a message into a request.
fn decode_request(request: DeliverRequest) -> Result<Request, Status> {
    let invalid = |field: &str| Status::invalid_argument(format!("{field} is missing or invalid"));
    let namespace = NamespaceId::parse(&request.namespace_id).map_err(|_| invalid("namespace_id"))?;
    let run = match request.run_id.as_str() {
        "" => None,
        run => Some(RunId::parse(run).map_err(|_| invalid("run_id"))?),
    };
    let external = request.errand.ok_or_else(|| invalid("errand"))?;
    if request.workflow_id.is_empty() {
        return Err(invalid("workflow_id"));
    }
    let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
    Ok(Request { workflow, run, call: Call::ExternalRequest(Box::new(external)) })
}

fn encode_outcome(outcome: Option<CallOutcome>) -> Outcome {
    match outcome {
        None => Outcome::IsLater(true),
        Some(CallOutcome::Done(run)) => Outcome::DoneRunId(run.map_or_else(String::new, |run| run.to_string())),
        Some(CallOutcome::Refused(RefusalReason::NotFound)) => Outcome::Refused(Refusal::NotFound.into()),
        Some(CallOutcome::Refused(RefusalReason::AlreadyExists)) => Outcome::Refused(Refusal::AlreadyExists.into()),
        Some(CallOutcome::Refused(RefusalReason::Limit)) => Outcome::Refused(Refusal::Limit.into()),
    }
}

fn decode_outcome(response: DeliverResponse) -> Option<CallOutcome> {
    Some(match response.outcome? {
        Outcome::DoneRunId(run) => CallOutcome::Done(RunId::parse(&run).ok()),
        Outcome::Refused(refusal) => CallOutcome::Refused(match Refusal::try_from(refusal).ok()? {
            Refusal::NotFound => RefusalReason::NotFound,
            Refusal::AlreadyExists => RefusalReason::AlreadyExists,
            Refusal::Limit => RefusalReason::Limit,
            Refusal::Unspecified => return None,
        }),
        Outcome::IsLater(_) => return None,
    })
}

/// How long another host or cluster may take. The call is then retried.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_round_trip() {
        let run = RunId::from_bytes([7; 16]);
        let refused = [RefusalReason::NotFound, RefusalReason::AlreadyExists, RefusalReason::Limit]
            .map(|why| Some(CallOutcome::Refused(why)));
        let done = [None, Some(CallOutcome::Done(None)), Some(CallOutcome::Done(Some(run)))];
        for outcome in done.into_iter().chain(refused) {
            assert_eq!(decode_outcome(DeliverResponse { outcome: Some(encode_outcome(outcome)) }), outcome);
        }
    }
}
