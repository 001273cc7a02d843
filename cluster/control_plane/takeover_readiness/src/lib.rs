//! Collects the readiness of clusters: what each has of a namespace, beyond what the active cluster's streams show.
//! [`crate::requirements`] decides what is missing.

pub mod requirements;

use std::{sync::Arc, time::Duration};

use metadata::Metadata;
use multi_host::AllShards;
use prost::Message;
use proto::{
    meridian::failover::v1::{
        GetReadinessRequest, NamespaceMetadata, Readiness, UnmetRequirement,
        failover_service_client::FailoverServiceClient,
    },
    temporal::{
        api::nexus::v1::{EndpointSpec, endpoint_target::Variant},
        server::api::adminservice::v1::{GetNamespaceRequest, get_namespace_request::Attributes},
    },
};
use replicator::{
    history::content::content_hash,
    ids::NamespaceId,
    namespace::{Namespace, replication},
    routing::Routing,
    version::ClusterName,
};
use tonic::{Request, Status};

use crate::requirements::{Effect, Takeover, Unmet, Waivers};

/// Checks whether clusters are ready to take a namespace over.
#[derive(Clone, Copy)]
pub struct Inspector<'a> {
    /// Namespaces and clusters.
    pub metadata: &'a Metadata,
    /// The shards of all hosts.
    pub shards: &'a AllShards,
}

impl Inspector<'_> {
    /// Everything that a cluster lacks to take a namespace over, for operators.
    pub async fn report(self, namespace: &Namespace, to: &ClusterName) -> Vec<UnmetRequirement> {
        requirements::to_wire(self.unmet(namespace, to, &Waivers::default()).await, to)
    }

    /// Rejects a target cluster that lacks something that only an operator can supply. For anything else, the handover
    /// waits instead.
    ///
    /// # Errors
    ///
    /// FAILED_PRECONDITION, with what the target lacks.
    pub async fn check(self, namespace: &Namespace, to: &ClusterName, waivers: &Waivers) -> Result<(), Status> {
        let mut unmet = self.unmet(namespace, to, waivers).await;
        unmet.retain(|unmet| unmet.effect == Effect::Reject);
        if unmet.is_empty() {
            return Ok(());
        }
        let why = requirements::blockers(&unmet).join("; ");
        Err(Status::failed_precondition(format!("namespace {} cannot be handed over: {why}", namespace.name)))
    }

    /// Polls the target cluster until nothing blocks a handover, and reports the blockers in the meantime.
    pub async fn wait_until_ready(
        self,
        namespace: &Namespace,
        to: &ClusterName,
        waivers: &Waivers,
        report: impl Fn(String),
    ) {
        loop {
            let unmet = self.unmet(namespace, to, waivers).await;
            let blockers = requirements::blockers(&unmet);
            if blockers.is_empty() {
                for Unmet { text, .. } in unmet {
                    tracing::warn!(namespace = namespace.name, %to, warning = text, "the handover proceeds");
                }
                return;
            }
            report(blockers.join("; "));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The requirements that a cluster does not meet.
    pub async fn unmet(self, namespace: &Namespace, to: &ClusterName, waivers: &Waivers) -> Vec<Unmet> {
        let namespace = &*self.latest(namespace);
        let target = match self.query(namespace, to).await {
            Ok(target) => target,
            Err(status) => return vec![Unmet::no_response(to, &status)],
        };
        let active = if namespace.active_clusters().any(|it| self.is_local(it)) {
            Some(Readiness { metadata: Some(self.local_metadata(namespace)), ..Readiness::default() })
        } else {
            self.query(namespace, &namespace.home().cluster).await.ok()
        };
        Takeover { namespace, to, target: &target, active: active.as_ref(), waivers }.unmet()
    }

    /// Whether a cluster says that it has a namespace's settings, deployments, task queue settings and rules, as they
    /// were when it was asked or are now.
    pub async fn has_settings(self, id: NamespaceId, cluster: &ClusterName) -> bool {
        let ours = || self.metadata.namespaces().get_by_id(id).map(|it| self.settings(&it));
        let (before, Some(namespace)) = (ours(), self.metadata.namespaces().get_by_id(id)) else { return false };
        let Ok(Readiness { metadata: Some(theirs), .. }) = self.query(&namespace, cluster).await else { return false };
        [before, ours()].contains(&Some(settings_digests(&theirs)))
    }

    /// What this cluster has of them.
    pub fn settings(self, namespace: &Namespace) -> SettingsDigests {
        settings_digests(&self.local_metadata(namespace))
    }

    /// The readiness of this cluster.
    pub async fn local(self, namespace: &Namespace) -> Readiness {
        let namespace = &*self.latest(namespace);
        let quarantined = self.shards.quarantined().await.into_values().flatten();
        let quarantined = quarantined.filter(|quarantined| quarantined.run.workflow.namespace == namespace.id).count();
        let lacking = self.shards.lacking(namespace.id).await;
        // A shard with an older record does not look for the last writes of the cluster that was active then.
        let in_record = namespace.placement.versions();
        let in_shards = lacking.status.as_ref().map_or(&in_record, |status| &status.versions);
        let versions = in_record.zip(in_shards, |one, other| *one.min(other));
        // Temporal never announces that it has stopped writing. `migrate verify` finds what it has not sent.
        let view = self.metadata.clusters().view();
        let unheard =
            lacking.missing_writes_from.iter().filter(|name| view.federation.topology.find_temporal([*name]).is_none());
        Readiness {
            quarantined_tasks: i64::try_from(lacking.quarantined(quarantined)).unwrap_or(i64::MAX),
            failover_version: versions.lowest().0,
            version_map: versions.to_wire(),
            supports_shares: true,
            untold_shards: lacking.needs_resync.iter().map(|shard| shard.0).collect(),
            unheard_clusters: unheard.map(ToString::to_string).collect(),
            silent_shards: lacking.unresponsive.iter().map(|shard| shard.0).collect(),
            metadata: Some(self.local_metadata(namespace)),
            serving_obstacle: String::new(),
        }
    }

    /// What this cluster has of a namespace outside its shards.
    fn local_metadata(self, namespace: &Namespace) -> NamespaceMetadata {
        let (view, routings) = (self.metadata.clusters().view(), self.metadata.routings().all());
        let routing = Routing::of(&routings, namespace.id).record();
        let table = self.metadata.nexus_endpoints().table();
        let endpoints = table.names().values().filter_map(|id| Some((id, table.spec(id)?)));
        let (own, others): (Vec<_>, Vec<_>) = endpoints.partition(|(_, spec)| is_served_by(spec, namespace));
        let settings = [replication::info(namespace).encode_to_vec(), replication::config(namespace).encode_to_vec()];
        NamespaceMetadata {
            config_version: namespace.config_version,
            settings: content_hash(&settings.concat()),
            worker_deployments: digest(&routing.deployments),
            task_queues: digest(&routing.queues),
            workflow_rules: digest(&routing.rules),
            nexus_endpoints: digest(own),
            other_nexus_endpoints: digest(others),
            history_archive_schemes: view.federation.history_archival.schemes.clone(),
            visibility_archive_schemes: view.federation.visibility_archival.schemes.clone(),
        }
    }

    /// The present record. The settings may change during a handover, and a caller may have the view of one share.
    #[must_use]
    pub fn latest(self, namespace: &Namespace) -> Arc<Namespace> {
        self.metadata.namespaces().get_by_id(namespace.id).unwrap_or_else(|| Arc::new(namespace.clone()))
    }

    fn is_local(self, cluster: &ClusterName) -> bool {
        self.metadata.clusters().view().current() == cluster
    }

    /// The readiness of any cluster.
    ///
    /// # Errors
    ///
    /// If it does not respond, or leaves out its metadata.
    pub async fn query(self, namespace: &Namespace, cluster: &ClusterName) -> Result<Readiness, Status> {
        if self.is_local(cluster) {
            return Ok(self.local(namespace).await);
        }
        let view = self.metadata.clusters().view();
        let peer = view.peers.get(cluster).ok_or_else(|| Status::unavailable("it is not connected"))?;
        if let Some(temporal) = &peer.temporal {
            let response = tokio::time::timeout(QUERY_TIMEOUT, self.query_temporal(namespace, &temporal.client)).await;
            return response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        }
        let mut client = FailoverServiceClient::new(peer.channel.clone());
        let mut request = Request::new(GetReadinessRequest { namespace: namespace.name.clone() });
        request.set_timeout(QUERY_TIMEOUT);
        let response = tokio::time::timeout(QUERY_TIMEOUT, client.get_readiness(request)).await;
        let readiness = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))?.into_inner();
        if readiness.metadata.is_none() {
            return Err(Status::internal("its response does not say which settings it has"));
        }
        Ok(readiness)
    }

    /// The readiness of a Temporal cluster. It acknowledges the tasks that it gives up on, so those count as quarantined.
    /// Its routing cannot differ, because changes are refused while it has the namespace.
    async fn query_temporal(
        self,
        namespace: &Namespace,
        client: &temporal_client::Client,
    ) -> Result<Readiness, Status> {
        let request = GetNamespaceRequest { attributes: Some(Attributes::Id(namespace.id.to_string())) };
        let theirs = client.admin().get_namespace(request).await?.into_inner();
        let ours = self.local_metadata(namespace);
        let settings = if theirs.config_version == ours.config_version { ours.settings } else { !ours.settings };
        Ok(Readiness {
            quarantined_tasks: client.dead_letters(self.metadata.clusters().own().name.as_str()).await?,
            failover_version: theirs.failover_version,
            metadata: Some(NamespaceMetadata { config_version: theirs.config_version, settings, ..ours }),
            ..Readiness::default()
        })
    }
}

/// The digests of a namespace's settings, deployments, task queue settings and rules.
pub type SettingsDigests = [u64; 4];

fn settings_digests(of: &NamespaceMetadata) -> SettingsDigests {
    [of.settings, of.worker_deployments, of.task_queues, of.workflow_rules]
}

/// Whether workers of the namespace handle the requests to an endpoint.
fn is_served_by(endpoint: &EndpointSpec, namespace: &Namespace) -> bool {
    let target = endpoint.target.as_ref().and_then(|target| target.variant.as_ref());
    matches!(target, Some(Variant::Worker(worker)) if worker.namespace == namespace.name)
}

/// The digest of named entries; 0 if there are none.
fn digest<'a, M: Message + 'a>(entries: impl IntoIterator<Item = (&'a String, &'a M)>) -> u64 {
    entries.into_iter().fold(0, |sum, (name, entry)| {
        sum.wrapping_add(content_hash(&[name.as_bytes(), &entry.encode_length_delimited_to_vec()].concat()))
    })
}

/// How long a cluster may take to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
