//! Compares this cluster's runs with a peer's, and fetches what is missing or damaged: `verification`, `anti_entropy`, the
//! scrubber (`scrubbing`), `quarantine`, and the copy of runs from Temporal (`migration`).

pub mod anti_entropy;
mod comparison;
mod digests;
pub mod migration;
mod quarantine;
mod repair;
pub mod scrubbing;
mod verification;

use std::sync::Arc;

use environment::{Clock, Spawner};
use history::History;
use metadata::Metadata;
use monitoring::lags::Lags;
use multi_host::{
    AllShards,
    operator_calls::{named_namespace, run_id},
    workflow_routes::WorkflowRoute,
};
use proto::meridian::verification::v1::RunName;
use replicator::{
    ids::{RunKey, WorkflowKey},
    namespace::Namespace,
};
use store::Store;
use tonic::Status;

/// Implements the services. Clones share all state.
#[derive(Clone)]
pub struct Reconciler {
    /// The shards of this host.
    pub history: History,
    /// The shards of all hosts.
    pub shards: AllShards,
    /// Namespaces and clusters.
    pub metadata: Metadata,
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

impl Reconciler {
    /// The run that a request names, with its namespace.
    fn run_key(&self, namespace: &str, run: Option<&RunName>) -> Result<(Arc<Namespace>, RunKey), Status> {
        let (namespace, name) = (
            named_namespace(&self.metadata, namespace)?,
            run.ok_or_else(|| Status::invalid_argument("run is missing"))?,
        );
        let run = run_id(&name.run_id)?.ok_or_else(|| Status::invalid_argument("run_id is missing"))?;
        let workflow = WorkflowKey { namespace: namespace.id, workflow: name.workflow_id.as_str().into() };
        Ok((namespace, RunKey { workflow, run }))
    }

    /// The route to a workflow.
    fn route_to<'a>(&'a self, workflow: &'a WorkflowKey) -> WorkflowRoute<'a> {
        WorkflowRoute::new(self.shards.hosts.as_ref(), workflow)
    }
}
