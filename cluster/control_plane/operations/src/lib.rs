//! Operator services outside the public API: peers' heartbeats and lag, quarantined tasks, events that two clusters wrote
//! concurrently, the comparison of two clusters, and the scrubber.

pub mod anti_entropy;
pub mod clock_trust;
mod comparison;
mod digests;
mod divergence;
pub mod heartbeats;
pub mod members;
pub mod migration;
mod quarantine;
mod repair;
mod routing;
pub mod scrubbing;
pub mod status;
mod verification;

use std::sync::Arc;

use environment::{Clock, Spawner};
use history::History;
use hosts::Hosts;
use membership::Membership;
use metadata::Metadata;
use multi_host::AllShards;
use proto::meridian::verification::v1::RunName;
use replicator::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::Failure,
    namespace::Namespace,
};
use store::Store;
use tonic::Status;

use self::status::Lags;

/// Implements the operator services. Clones share all state.
#[derive(Clone)]
pub struct Operations {
    /// The shards of this host.
    pub history: History,
    /// The shards of all hosts.
    pub shards: AllShards,
    /// The other hosts, even if `shards` has only those of this host; `None` in a cluster of one host.
    pub hosts: Option<Hosts>,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The processes of the cluster.
    pub membership: Membership,
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// Finds and repairs damage in that store.
    pub scrubbing: scrubbing::Scrubbing,
    /// The replication lag of each peer.
    pub lags: Lags,
    /// The wall clock.
    pub now: Clock,
    /// Spawns background tasks.
    pub spawn: Spawner,
}

impl Operations {
    /// The namespace of this name or id.
    fn namespace(&self, named: &str) -> Result<Arc<Namespace>, Status> {
        if named.is_empty() {
            return Err(Status::invalid_argument("namespace is missing"));
        }
        let namespaces = self.metadata.namespaces();
        let by_id = || NamespaceId::parse(named).ok().and_then(|id| namespaces.get_by_id(id));
        namespaces.get(named).or_else(by_id).ok_or_else(|| metadata::status::namespace_not_found(named))
    }

    /// The run that a request names, with its namespace.
    fn run_key(&self, namespace: &str, run: Option<&RunName>) -> Result<(Arc<Namespace>, RunKey), Status> {
        let (namespace, name) =
            (self.namespace(namespace)?, run.ok_or_else(|| Status::invalid_argument("run is missing"))?);
        let run = run_id(&name.run_id)?.ok_or_else(|| Status::invalid_argument("run_id is missing"))?;
        let workflow = WorkflowKey { namespace: namespace.id, workflow: name.workflow_id.as_str().into() };
        Ok((namespace, RunKey { workflow, run }))
    }

    /// The name of a namespace, or its id if the name is not known.
    pub fn namespace_name(&self, id: NamespaceId) -> String {
        self.metadata.namespaces().get_by_id(id).map_or_else(|| id.to_string(), |namespace| namespace.name.clone())
    }

    /// The name of a cluster, or its number if the name is not known.
    pub fn cluster_name(&self, id: ClusterId) -> String {
        let view = self.metadata.clusters().view();
        view.federation.topology.name_of(id).map_or_else(|| id.to_string(), |name| name.as_str().to_owned())
    }
}

/// Converts a shard's failure to the status that an operator receives.
fn failure_status(failure: Failure) -> Status {
    match failure {
        Failure::NotFound(text) => Status::not_found(text),
        Failure::InvalidArgument(text) => Status::invalid_argument(text),
        Failure::ShardMoved => routing::moved(),
        Failure::Unavailable(text) => Status::unavailable(text),
        failure => Status::unavailable(format!("{failure:?}")),
    }
}

/// Parses an optional run id.
fn run_id(text: &str) -> Result<Option<RunId>, Status> {
    let run = Some(text).filter(|text| !text.is_empty()).map(RunId::parse).transpose();
    run.map_err(|_| Status::invalid_argument("run_id is not a UUID"))
}

/// The default page size.
const DEFAULT_PAGE_SIZE: usize = 100;

/// The maximum page size.
const MAX_PAGE_SIZE: usize = 1000;

/// The effective page size for a requested one.
fn page_size(requested: i32) -> usize {
    usize::try_from(requested).ok().filter(|size| *size > 0).unwrap_or(DEFAULT_PAGE_SIZE).min(MAX_PAGE_SIZE)
}
