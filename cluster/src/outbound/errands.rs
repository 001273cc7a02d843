//! External requests from one workflow to another that is not on this host: it is on another host of the cluster, or in
//! a namespace that is active in another cluster.

use std::{sync::Arc, time::Duration};

use history::{CallElsewhere, History};
use hosts::{Hosts, Owner, Trouble};
use metadata::{Metadata, Peer};
use proto::meridian::{
    errand::v1::{errand_service_client::ErrandServiceClient, errand_service_server::ErrandService},
    internal::v1::{DeliverRequest, DeliverResponse, Refusal, deliver_response::Outcome},
};
use replicator::{
    ids::{NamespaceId, RunId, WorkflowKey},
    io::{Answer, Call, Failure, Reply, Request, Why},
};
use tokio::time::timeout;
use tonic::Status;

/// Returns the callback that forwards external requests to the target workflow's host or cluster.
pub(crate) fn call_elsewhere(hosts: Option<Hosts>, metadata: Metadata) -> CallElsewhere {
    Arc::new(move |request| {
        let (hosts, metadata) = (hosts.clone(), metadata.clone());
        Box::pin(async move {
            match abroad(&metadata, &request) {
                Some(peer) => to_cluster(peer, request).await,
                None => to_host(&hosts?, request).await,
            }
        })
    })
}

/// The peer in which the target workflow's namespace is active, if that namespace is not the caller's and is not active
/// here.
fn abroad(metadata: &Metadata, request: &Request) -> Option<Peer> {
    let Call::Errand(errand) = &request.call else { return None };
    let namespace = request.workflow.namespace;
    let caller = NamespaceId::parse(&errand.from.as_ref()?.namespace_id).ok()?;
    let active = metadata.namespaces().get_by_id(namespace).filter(|_| caller != namespace)?.active.clone();
    metadata.clusters().view().peers.get(&active).cloned()
}

async fn to_cluster(peer: Peer, request: Request) -> Option<Answer> {
    let mut client = ErrandServiceClient::new(peer.channel.clone());
    match timeout(PATIENCE, client.deliver(message(request)?)).await.ok()? {
        Ok(response) => read(response.into_inner()),
        Err(status) => {
            tracing::debug!(%status, cluster = %peer.name, "another cluster rejected an external request");
            None
        }
    }
}

async fn to_host(hosts: &Hosts, request: Request) -> Option<Answer> {
    let Owner::There(host) = hosts.of_workflow(&request.workflow) else { return None };
    let message = message(request)?;
    let answer = host.call(PATIENCE, message, async |mut client, request| client.deliver(request).await).await;
    match answer {
        Ok(response) => read(response),
        Err(trouble) => {
            if let Trouble::Refused(status) = &trouble {
                tracing::debug!(%status, "another host rejected an external request");
            }
            None
        }
    }
}

fn message(request: Request) -> Option<DeliverRequest> {
    let Call::Errand(errand) = request.call else { return None };
    Some(DeliverRequest {
        namespace_id: request.workflow.namespace.to_string(),
        workflow_id: request.workflow.workflow.to_string(),
        run_id: request.run.map_or_else(String::new, |run| run.to_string()),
        errand: Some(*errand),
    })
}

/// Serves external requests from other clusters.
#[derive(Clone)]
pub(crate) struct Errands {
    pub(crate) history: History,
    pub(crate) hosts: Option<Hosts>,
}

#[tonic::async_trait]
impl ErrandService for Errands {
    async fn deliver(
        &self,
        request: tonic::Request<DeliverRequest>,
    ) -> Result<tonic::Response<DeliverResponse>, Status> {
        let request = named(request.into_inner())?;
        let spare = self.hosts.as_ref().map(|hosts| (hosts, request.clone()));
        let answer = match (self.history.call(request).await, spare) {
            (Err(Failure::Moved), Some((hosts, request))) => to_host(hosts, request).await,
            (reply, _) => Answer::of(&reply),
        };
        Ok(tonic::Response::new(DeliverResponse { outcome: Some(write(answer)) }))
    }
}

/// Serves an external request that another host forwards to a workflow on this host.
///
/// # Errors
///
/// `InvalidArgument`, naming the invalid field.
pub(crate) async fn deliver(history: &History, request: DeliverRequest) -> Result<DeliverResponse, Status> {
    let reply: Reply = history.call(named(request)?).await;
    Ok(DeliverResponse { outcome: Some(write(Answer::of(&reply))) })
}

/// Decodes a message into a request.
fn named(request: DeliverRequest) -> Result<Request, Status> {
    let invalid = |field: &str| Status::invalid_argument(format!("{field} is missing or invalid"));
    let namespace = NamespaceId::parse(&request.namespace_id).map_err(|_| invalid("namespace_id"))?;
    let run = match request.run_id.as_str() {
        "" => None,
        run => Some(RunId::parse(run).map_err(|_| invalid("run_id"))?),
    };
    let errand = request.errand.ok_or_else(|| invalid("errand"))?;
    if request.workflow_id.is_empty() {
        return Err(invalid("workflow_id"));
    }
    let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
    Ok(Request { workflow, run, call: Call::Errand(Box::new(errand)) })
}

fn write(answer: Option<Answer>) -> Outcome {
    match answer {
        None => Outcome::IsLater(true),
        Some(Answer::Done(run)) => Outcome::DoneRunId(run.map_or_else(String::new, |run| run.to_string())),
        Some(Answer::Refused(Why::NotFound)) => Outcome::Refused(Refusal::NotFound.into()),
        Some(Answer::Refused(Why::AlreadyExists)) => Outcome::Refused(Refusal::AlreadyExists.into()),
        Some(Answer::Refused(Why::Limit)) => Outcome::Refused(Refusal::Limit.into()),
    }
}

fn read(response: DeliverResponse) -> Option<Answer> {
    Some(match response.outcome? {
        Outcome::DoneRunId(run) => Answer::Done(RunId::parse(&run).ok()),
        Outcome::Refused(refusal) => Answer::Refused(match Refusal::try_from(refusal).ok()? {
            Refusal::NotFound => Why::NotFound,
            Refusal::AlreadyExists => Why::AlreadyExists,
            Refusal::Limit => Why::Limit,
            Refusal::Unspecified => return None,
        }),
        Outcome::IsLater(_) => return None,
    })
}

/// How long another host or cluster may take. The call is then retried.
const PATIENCE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_answer_gets_there() {
        let run = RunId::from_bytes([7; 16]);
        let refused = [Why::NotFound, Why::AlreadyExists, Why::Limit].map(|why| Some(Answer::Refused(why)));
        let done = [None, Some(Answer::Done(None)), Some(Answer::Done(Some(run)))];
        for answer in done.into_iter().chain(refused) {
            assert_eq!(read(DeliverResponse { outcome: Some(write(answer)) }), answer);
        }
    }
}
