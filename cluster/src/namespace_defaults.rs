//! What a declared deployment adds to the namespaces that callers register: its clusters, and a mark that the default policy is due.
//!
//! The quorum can take a policy only for a namespace that exists. The mark is written with the namespace, so no crash in between leaves
//! the namespace without its policy: [`crate::namespace_upkeep`] acts on the mark until the quorum has the policy.

use std::sync::Arc;

use config::{Deployment, Mode};
use metadata::{Clusters, service::ApplyDefaults};
use proto::temporal::api::{replication::v1::ClusterReplicationConfig, workflowservice::v1::RegisterNamespaceRequest};
use quorum_driver::Quorum;
use replicator::namespace::Namespace;
use store::Store;
use tonic::Status;

use crate::{base::Base, setup::has_connected};

/// Returns the callback that completes a registration.
pub(crate) fn hook(declared: Deployment, base: &Base, quorum: &Quorum) -> ApplyDefaults {
    let (clusters, store, quorum) = (base.metadata.clusters().clone(), base.store.clone(), quorum.clone());
    let defaults = Arc::new(Defaults { declared, clusters, store, quorum });
    Arc::new(move |request| {
        let defaults = defaults.clone();
        Box::pin(async move { defaults.apply(request).await })
    })
}

struct Defaults {
    declared: Deployment,
    clusters: Clusters,
    store: Arc<dyn Store>,
    quorum: Quorum,
}

impl Defaults {
    async fn apply(&self, mut request: RegisterNamespaceRequest) -> Result<RegisterNamespaceRequest, Status> {
        let view = self.clusters.view();
        if request.clusters.is_empty() && view.federation.global_namespaces {
            let names = self.default_clusters().await?;
            if names != [view.current().as_str()] {
                if request.active_cluster_name.is_empty() && !names.iter().any(|it| it == view.current().as_str()) {
                    request.active_cluster_name.clone_from(&names[0]);
                }
                let cluster = |cluster_name| ClusterReplicationConfig { cluster_name, ..Default::default() };
                (request.clusters, request.is_global_namespace) = (names.into_iter().map(cluster).collect(), true);
            }
        }
        let is_declared = |name: &str| self.declared.clusters.iter().any(|it| it.name == name);
        let is_voter = |name: &str| self.quorum.decisions().cluster(&name.into()).is_some();
        let names = || request.clusters.iter().map(|it| it.cluster_name.as_str());
        let is_replicated_in_deployment =
            1 < names().count() && names().all(|name| is_declared(name) || is_voter(name));
        let has_own_policy = self.declared.policies.iter().any(|it| it.namespace == request.namespace);
        if is_replicated_in_deployment && !has_own_policy && self.declared.defaults().policy.mode != Mode::Manual {
            request.data.insert(Namespace::DEFAULT_POLICY_KEY.into(), "pending".into());
        }
        Ok(request)
    }

    /// The clusters of a namespace that names none. Operators may have added and retired clusters since the configuration was written.
    async fn default_clusters(&self) -> Result<Vec<String>, Status> {
        let (view, mut names) = (self.clusters.view(), self.declared.defaults().clusters);
        if !names.is_empty() {
            return Ok(names);
        }
        let is_connected = |name: &str| view.federation.topology.is_connected(&name.into());
        names.extend(self.declared.clusters.iter().map(|it| it.name.clone()).filter(|name| is_connected(name)));
        let decisions = self.quorum.decisions();
        let added = view.peers.keys().filter(|it| decisions.cluster(it).is_some()).map(ToString::to_string);
        names.extend(Vec::from_iter(added.filter(|name| !names.contains(name))));
        let missing =
            Vec::from_iter(self.declared.clusters.iter().filter(|it| names.len() < 2 && !is_connected(&it.name)));
        for place in missing {
            if !has_connected(&*self.store, place).await? {
                return Err(Status::unavailable(format!(
                    "the namespace cannot be replicated yet, because cluster {} is not connected: try again, or name only this \
                     cluster to keep the namespace here",
                    place.name
                )));
            }
        }
        Ok(names)
    }
}
