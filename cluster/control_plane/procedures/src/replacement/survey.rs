//! What one cluster knows of all clusters, namespaces and policies, and the changes that the steps make to them.

use std::collections::BTreeMap;

use channel::Transport;
use os::Failed;
use proto::{
    meridian::{
        doctor::v1::{ClusterState, DiagnoseRequest, doctor_service_client::DoctorServiceClient},
        evacuation::v1::{EvacuationRequest, evacuation_service_client::EvacuationServiceClient},
        quorum::v1::{
            Decisions, GetQuorumRequest, Policy, SetPolicyRequest, quorum_service_client::QuorumServiceClient,
        },
        shares::v1::{CoalesceRequest, GetPlacementRequest, share_service_client::ShareServiceClient},
        status::v1::{
            GetReplicationStatusRequest, GetReplicationStatusResponse, PeerStatus,
            status_service_client::StatusServiceClient,
        },
    },
    temporal::api::{
        enums::v1::NamespaceState,
        namespace::v1::{NamespaceFilter, NamespaceInfo},
        operatorservice::v1::{ListClustersRequest, operator_service_client::OperatorServiceClient},
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::{
            GetClusterInfoRequest, ListNamespacesRequest, UpdateNamespaceRequest,
            workflow_service_client::WorkflowServiceClient,
        },
    },
};
use replicator_types::namespace::{Namespace, Restorable};
use tonic::Code;

use crate::replacement::operator::Address;

/// The state of a deployment according to the queried cluster.
pub(crate) struct Survey {
    pub(crate) address: Address,
    pub(crate) channel: Transport,
    /// The name of the queried cluster.
    pub(crate) name: String,
    /// The address at which each cluster is known, including the queried one.
    pub(crate) clusters: BTreeMap<String, String>,
    /// The id of each one's database.
    pub(crate) ids: BTreeMap<String, String>,
    pub(crate) peers: Vec<PeerStatus>,
    /// The global namespaces.
    pub(crate) namespaces: Vec<GlobalNamespace>,
    /// The names of the queried cluster's local namespaces.
    pub(crate) local_namespaces: Vec<String>,
    /// Whether the queried cluster is Temporal, which tells nothing of its peers.
    pub(crate) is_temporal: bool,
    /// Empty if the queried cluster is in no quorum.
    pub(crate) quorum: Decisions,
}

pub(crate) struct GlobalNamespace {
    pub(crate) name: String,
    pub(crate) active: String,
    pub(crate) clusters: Vec<String>,
    pub(crate) data: BTreeMap<String, String>,
}

impl GlobalNamespace {
    /// Fails if the namespace is split and a cluster is among its members. `active` is then only its home.
    pub(crate) fn require_unsplit(&self, cluster: &str) -> Result<(), Failed> {
        match self.data.get(Namespace::SHARES_KEY).filter(|_| self.is_on(cluster)) {
            Some(shares) => {
                Err(Failed(format!("namespace {} is split ({shares}): fail it over to one cluster first", self.name)))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn is_on(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|member| member == cluster)
    }
}

impl Survey {
    /// Whether this cluster knows another one with a database that the other no longer has.
    pub(crate) fn knows_old(&self, other: &Self) -> bool {
        self.ids.get(&other.name).is_some_and(|known| Some(known) != other.ids.get(&other.name))
    }

    /// Fails if the cluster has lost its database. It then knows no peer and no namespace, and would pass for a whole deployment.
    pub(crate) async fn require_known_database(&self) -> Result<(), Failed> {
        let diagnosis = DoctorServiceClient::new(self.channel.clone())
            .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
            .await;
        let clusters =
            diagnosis.map_err(|status| self.address.failed("make a diagnosis", &status))?.into_inner().clusters;
        if clusters.iter().any(|it| it.name == self.name && it.state() == ClusterState::OtherDatabase) {
            let name = &self.name;
            return Err(Failed(format!("cluster {name} has another database than the one that its peers know")));
        }
        Ok(())
    }

    pub(crate) async fn take(address: &Address) -> Result<Self, Failed> {
        let channel = address.connect().await?;
        let failed = |status| address.failed("list the clusters and namespaces", &status);
        let mut workflows = WorkflowServiceClient::new(channel.clone());
        let name =
            workflows.get_cluster_info(GetClusterInfoRequest {}).await.map_err(failed)?.into_inner().cluster_name;
        let status =
            StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await;
        let is_temporal = status.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
        let (status, quorum) = if is_temporal {
            let request = ListClustersRequest { page_size: PAGE_SIZE, ..Default::default() };
            let listed = OperatorServiceClient::new(channel.clone()).list_clusters(request).await.map_err(failed)?;
            (GetReplicationStatusResponse { clusters: listed.into_inner().clusters, ..Default::default() }, None)
        } else {
            let quorum = QuorumServiceClient::new(channel.clone()).get_quorum(GetQuorumRequest {}).await;
            (status.map_err(failed)?.into_inner(), quorum.map_err(failed)?.into_inner().decisions)
        };
        let mut survey = Self {
            address: address.clone(),
            channel,
            name,
            ids: status.clusters.iter().map(|it| (it.cluster_name.clone(), it.cluster_id.clone())).collect(),
            clusters: status.clusters.into_iter().map(|cluster| (cluster.cluster_name, cluster.address)).collect(),
            peers: status.peers,
            namespaces: Vec::new(),
            local_namespaces: Vec::new(),
            is_temporal,
            quorum: quorum.unwrap_or_default(),
        };
        // A deleted namespace that can be restored needs its clusters like any other.
        let namespace_filter = Some(NamespaceFilter { include_deleted: true });
        let mut request = ListNamespacesRequest { page_size: PAGE_SIZE, namespace_filter, ..Default::default() };
        loop {
            let page = workflows.list_namespaces(request.clone()).await.map_err(failed)?.into_inner();
            for namespace in page.namespaces {
                let info = namespace.namespace_info.unwrap_or_default();
                if info.state() == NamespaceState::Deleted && !info.data.contains_key(Restorable::KEY) {
                    continue;
                }
                let NamespaceInfo { name, data, .. } = info;
                let config = namespace.replication_config.unwrap_or_default();
                let clusters = config.clusters.into_iter().map(|cluster| cluster.cluster_name).collect();
                match namespace.is_global_namespace {
                    true => survey.namespaces.push(GlobalNamespace {
                        name,
                        active: config.active_cluster_name,
                        clusters,
                        data,
                    }),
                    false => survey.local_namespaces.push(name),
                }
            }
            if page.next_page_token.is_empty() {
                return Ok(survey);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    /// How to reach a cluster, with the credentials of the command line.
    pub(crate) fn address_of(&self, cluster: &str) -> Result<Address, Failed> {
        match self.clusters.get(cluster) {
            _ if cluster == self.name => Ok(self.address.clone()),
            Some(address) => Ok(Address { address: address.clone(), ..self.address.clone() }),
            None => Err(Failed(format!("cluster {} does not know a cluster {cluster}", self.name))),
        }
    }

    /// The survey of another cluster.
    pub(crate) async fn of(&self, cluster: &str) -> Result<Self, Failed> {
        let survey = Self::take(&self.address_of(cluster)?).await;
        let is_temporal = self.peers.iter().any(|peer| peer.cluster_name == cluster && peer.temporal.is_some());
        survey.map_err(|failed| match is_temporal {
            true => Failed(format!(
                "{failed}; {cluster} is Temporal: use credentials that it accepts too, or finish the migration first"
            )),
            false => failed,
        })
    }

    /// Fails for a Temporal cluster, which joins and leaves by a step of `meridian migrate`.
    pub(crate) fn require_meridian(&self, step: &str) -> Result<(), Failed> {
        match self.is_temporal {
            true => Err(Failed(format!("cluster {} is Temporal: use `meridian migrate {step}`", self.name))),
            false => Ok(()),
        }
    }

    /// Says so if this cluster still has another one in a namespace.
    pub(crate) async fn still_shared_with(&self, name: &str) -> Result<Option<String>, Failed> {
        let now = Self::take(&self.address).await?;
        let shared =
            now.namespaces.iter().filter(|namespace| namespace.is_on(name) && namespace.is_on(&now.name)).count();
        Ok((0 < shared).then(|| format!("{} still has {name} in {shared} namespaces", now.name)))
    }

    pub(crate) fn is_in_quorum(&self, cluster: &str) -> bool {
        self.quorum.members.iter().any(|member| member.name == cluster)
    }

    /// The failover policies, by namespace.
    pub(crate) fn policies(&self) -> impl Iterator<Item = (&str, &Policy)> {
        self.quorum.namespaces.iter().filter_map(|governed| Some((governed.name.as_str(), governed.policy.as_ref()?)))
    }

    /// The namespaces in the order in which an evacuation of this cluster would move them.
    pub(crate) async fn evacuation_order(&self) -> Result<Vec<String>, Failed> {
        let request = EvacuationRequest { cluster: self.name.clone(), ..Default::default() };
        let plan = EvacuationServiceClient::new(self.channel.clone()).plan_evacuation(request).await;
        let plan = plan.map_err(|status| self.address.failed("plan the moves", &status))?.into_inner();
        Ok(plan.moves.into_iter().map(|planned| planned.namespace).collect())
    }

    /// Sets the order of a namespace's policy.
    pub(crate) async fn set_order(
        &self,
        namespace: &str,
        policy: &Policy,
        order: Vec<String>,
        reason: &str,
    ) -> Result<(), Failed> {
        self.address.note(&format!("the policy of namespace {namespace} gets the order {}", order.join(", ")));
        let policy = Some(Policy { order, ..policy.clone() });
        let request = SetPolicyRequest { namespace: namespace.into(), policy, reason: reason.into(), keep: Vec::new() };
        let set = QuorumServiceClient::new(self.channel.clone()).set_policy(request).await;
        set.map(drop)
            .map_err(|status| self.address.failed(&format!("set the policy of namespace {namespace}"), &status))
    }

    /// Whether the IDs of a namespace have different failover versions, as they do after a split. No cluster can join
    /// such a namespace.
    pub(crate) async fn has_several_versions(&self, namespace: &GlobalNamespace) -> Result<bool, Failed> {
        if self.is_temporal {
            return Ok(false);
        }
        let request = GetPlacementRequest { namespace: namespace.name.clone() };
        match ShareServiceClient::new(self.channel.clone()).get_placement(request).await {
            Ok(placement) => Ok(1 < placement.into_inner().entries.len()),
            Err(status) => Err(self.address.failed(&format!("read the placement of {}", namespace.name), &status)),
        }
    }

    /// Gives all IDs of a namespace that is active here one failover version.
    pub(crate) async fn coalesce(&self, namespace: &GlobalNamespace) -> Result<(), Failed> {
        let name = &namespace.name;
        self.address.note(&format!("all IDs of namespace {name} get one failover version"));
        let request = CoalesceRequest { namespace: name.clone() };
        let coalesced = ShareServiceClient::new(self.channel.clone()).coalesce(request).await;
        coalesced.map(drop).map_err(|status| self.address.failed(&format!("coalesce namespace {name}"), &status))
    }

    /// Sets the clusters of a namespace, in its active cluster.
    pub(crate) async fn set_clusters(&self, namespace: &GlobalNamespace, clusters: Vec<String>) -> Result<(), Failed> {
        let name = &namespace.name;
        self.address.note(&format!("namespace {name} gets the clusters {}", clusters.join(", ")));
        let clusters =
            clusters.into_iter().map(|cluster_name| ClusterReplicationConfig { cluster_name, ..Default::default() });
        let config = NamespaceReplicationConfig { clusters: clusters.collect(), ..Default::default() };
        let request =
            UpdateNamespaceRequest { namespace: name.clone(), replication_config: Some(config), ..Default::default() };
        self.update(namespace, request).await
    }

    /// Updates a namespace in its active cluster.
    pub(crate) async fn update(
        &self,
        namespace: &GlobalNamespace,
        request: UpdateNamespaceRequest,
    ) -> Result<(), Failed> {
        let (name, address) = (&namespace.name, self.address_of(&namespace.active)?);
        let updated = WorkflowServiceClient::new(address.connect().await?).update_namespace(request).await;
        updated.map(drop).map_err(|status| address.failed(&format!("update namespace {name}"), &status))
    }
}

const PAGE_SIZE: i32 = 100;
