//! The calls by which an operator sets up, changes and inspects a quorum.

use std::{collections::BTreeSet, time::Duration};

use proto::{
    meridian::{
        failover::v1::{HandOverRequest, failover_service_client::FailoverServiceClient},
        quorum::v1::{
            AddMemberRequest, Durability, GetQuorumRequest, GetQuorumResponse, Mode, Policy, RemoveMemberRequest,
            SetPolicyRequest, quorum_service_client::QuorumServiceClient,
        },
        shares::v1::{ForceMoveRequest, GetPlacementRequest, share_service_client::ShareServiceClient},
    },
    temporal::api::{
        operatorservice::v1::{AddOrUpdateRemoteClusterRequest, operator_service_client::OperatorServiceClient},
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::{
            DescribeNamespaceRequest, RegisterNamespaceRequest, UpdateNamespaceRequest,
            workflow_service_client::WorkflowServiceClient,
        },
    },
};
use replicator::{
    placement::{IdSet, Placement},
    time::proto_duration,
};
use tokio::time::timeout;
use tonic::{Response, Status, transport::Channel};

use super::plan::{CLUSTERS, NAMES, Plan};
use crate::operator::forced;
use crate::{client::NAMESPACE, configuration::address};

/// A channel to each cluster, from its own region.
pub(super) struct Calls(pub(super) Vec<Channel>);

/// A response, or an error message.
pub(crate) type CallResult<T = ()> = Result<T, String>;

impl Calls {
    /// Registers a namespace in the first `count` clusters.
    pub(super) async fn register(&self, namespace: &str, count: usize) -> CallResult {
        let request = RegisterNamespaceRequest {
            namespace: namespace.into(),
            workflow_execution_retention_period: Some(proto_duration(Duration::from_secs(86_400))),
            clusters: clusters(count),
            active_cluster_name: NAMES[0].into(),
            is_global_namespace: true,
            ..Default::default()
        };
        with_timeout(self.workflows(0).register_namespace(request)).await.map(drop)
    }

    pub(super) async fn connect(&self, here: usize, there: usize) -> CallResult {
        let request = AddOrUpdateRemoteClusterRequest {
            frontend_address: address(NAMES[there]),
            enable_remote_cluster_connection: true,
            enable_replication: true,
            ..Default::default()
        };
        with_timeout(OperatorServiceClient::new(self.0[here].clone()).add_or_update_remote_cluster(request))
            .await
            .map(drop)
    }

    /// Adds all clusters to the namespace.
    pub(super) async fn share(&self) -> CallResult {
        self.update(NAMESPACE, 0, NamespaceReplicationConfig { clusters: clusters(self.0.len()), ..Default::default() })
            .await
    }

    pub(super) async fn force(&self, namespace: &str, to: usize) -> CallResult {
        self.update(
            namespace,
            to,
            NamespaceReplicationConfig { active_cluster_name: NAMES[to].into(), ..Default::default() },
        )
        .await
    }

    pub(super) async fn force_ids(&self, ids: &IdSet, to: usize) -> CallResult {
        let request = ForceMoveRequest {
            namespace: NAMESPACE.into(),
            to_cluster: NAMES[to].into(),
            ids: ids.to_wire(),
            ..Default::default()
        };
        with_timeout(ShareServiceClient::new(self.0[to].clone()).force_move(forced(request))).await.map(drop)
    }

    pub(super) async fn hand_over(&self, ids: &IdSet, to: usize) -> CallResult {
        let (to_cluster, ids) = (NAMES[to].into(), ids.to_wire());
        let request = HandOverRequest { namespace: NAMESPACE.into(), to_cluster, ids, ..Default::default() };
        let mut stages = with_timeout(FailoverServiceClient::new(self.0[to].clone()).hand_over(request)).await?;
        while let Ok(Ok(Some(_))) = timeout(CALL_TIMEOUT, stages.message()).await {}
        Ok(())
    }

    /// The active cluster and the failover version, as a cluster knows them.
    pub(super) async fn active_cluster(&self, at: usize) -> CallResult<(String, i64)> {
        let request = DescribeNamespaceRequest { namespace: NAMESPACE.into(), ..Default::default() };
        let known = with_timeout(self.workflows(at).describe_namespace(request)).await?;
        Ok((known.replication_config.unwrap_or_default().active_cluster_name, known.failover_version))
    }

    /// Where each workflow ID is active, as a cluster knows it.
    pub(super) async fn placement(&self, at: usize) -> CallResult<Placement> {
        placement(self.0[at].clone()).await
    }

    pub(super) async fn add(&self, at: usize, member: usize) -> CallResult {
        let request = match member < CLUSTERS {
            true => AddMemberRequest { cluster: NAMES[member].into(), ..Default::default() },
            false => AddMemberRequest { address: address(NAMES[member]), ..Default::default() },
        };
        with_timeout(self.quorum(at).add_member(request)).await.map(drop)
    }

    pub(super) async fn remove(&self, member: usize) -> CallResult {
        with_timeout(self.quorum(0).remove_member(RemoveMemberRequest { name: NAMES[member].into() })).await.map(drop)
    }

    /// Returns the notice that says what is not in force yet, if anything.
    pub(super) async fn set_policy(
        &self,
        namespace: &str,
        plan: &Plan,
        durability: Durability,
        minimum_stay: Duration,
    ) -> CallResult<String> {
        let policy = Policy {
            mode: Mode::Automatic.into(),
            order: NAMES[..plan.ordered].iter().map(ToString::to_string).collect(),
            is_fast: plan.is_fast,
            minimum_stay: Some(proto_duration(minimum_stay)),
            returns: plan.split.is_some_and(|split| split.fails_back),
            durability: durability.into(),
            allows_data_loss: plan.allows_data_loss,
            max_lag: plan.max_lag.map(proto_duration),
            ..Policy::default()
        };
        let request = SetPolicyRequest { namespace: namespace.into(), policy: Some(policy), ..Default::default() };
        with_timeout(self.quorum(0).set_policy(request)).await.map(|response| response.notice)
    }

    /// The first cluster's view of the quorum, if every member is a voter and no restored one awaits readmission.
    pub(super) async fn healthy_quorum(&self) -> CallResult<GetQuorumResponse> {
        let first = self.healthy_at(0).await?;
        for (cluster, name) in NAMES.iter().enumerate().take(self.0.len()).skip(1) {
            if first.members.iter().any(|member| member.name == *name) {
                self.healthy_at(cluster).await?;
            }
        }
        Ok(first)
    }

    pub(super) async fn quorum_at(&self, cluster: usize) -> CallResult<GetQuorumResponse> {
        with_timeout(self.quorum(cluster).get_quorum(GetQuorumRequest {})).await
    }

    async fn healthy_at(&self, cluster: usize) -> CallResult<GetQuorumResponse> {
        let known = self.quorum_at(cluster).await?;
        let voters: BTreeSet<_> = known.members.iter().filter(|it| it.is_voter).map(|member| &member.name).collect();
        if known.leader.is_empty() || voters.len() != known.members.len() {
            return Err(format!("{} sees the leader {:?} of {:?}", NAMES[cluster], known.leader, known.members));
        }
        Ok(known)
    }

    async fn update(&self, namespace: &str, at: usize, config: NamespaceReplicationConfig) -> CallResult {
        let request = UpdateNamespaceRequest {
            namespace: namespace.into(),
            replication_config: Some(config),
            ..Default::default()
        };
        with_timeout(self.workflows(at).update_namespace(forced(request))).await.map(drop)
    }

    fn workflows(&self, at: usize) -> WorkflowServiceClient<Channel> {
        WorkflowServiceClient::new(self.0[at].clone())
    }

    fn quorum(&self, at: usize) -> QuorumServiceClient<Channel> {
        QuorumServiceClient::new(self.0[at].clone())
    }
}

/// Where each workflow ID is active, as the cluster behind a channel knows it.
pub(crate) async fn placement(channel: Channel) -> CallResult<Placement> {
    placement_of(channel, NAMESPACE).await
}

/// The same for any namespace.
pub(super) async fn placement_of(channel: Channel, namespace: &str) -> CallResult<Placement> {
    let request = GetPlacementRequest { namespace: namespace.into() };
    let entries = with_timeout(ShareServiceClient::new(channel).get_placement(request)).await?.entries;
    Ok(Placement::from_wire(&entries[0].cluster, entries[0].version, &entries).expect("a well-formed placement"))
}

fn clusters(count: usize) -> Vec<ClusterReplicationConfig> {
    let cluster = |name: &&str| ClusterReplicationConfig { cluster_name: (*name).into(), ..Default::default() };
    NAMES[..count].iter().map(cluster).collect()
}

pub(crate) async fn with_timeout<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> CallResult<T> {
    let response = timeout(CALL_TIMEOUT, call).await.map_err(|_| "no response".to_owned())?;
    response.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
