//! Retires the standby with the calls of `meridian cluster retire`, and checks that nothing of it stays behind.

use std::time::Duration;

use prost::Message as _;
use proto::{
    meridian::{
        lifecycle::v1::{RetireClusterRequest, lifecycle_service_client::LifecycleServiceClient},
        persistence::v1::ShardRecord,
    },
    temporal::api::{
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::UpdateNamespaceRequest,
    },
};
use replicator::{ids::NamespaceId, task::Category};
use simulations::program::{Instruction, Program};

use super::Operator;
use crate::{
    client::{self, NAMESPACE},
    host::Host,
    operator::{name, retry},
    plan::{ClientPlan, Plan, Retirement},
    quiescence,
    store::Tables,
};

impl Operator {
    pub(crate) async fn retire_standby(&self, retirement: Retirement, namespace: NamespaceId, plan: &Plan) {
        let (callers, hosts) = (&self.callers, &self.machines.hosts);
        let active = usize::from(quiescence::active(callers).await[0] == name(1));
        let standby = 1 - active;
        callers.ledger.note(format!("{} is retired: {retirement:?}", name(standby)));
        if retirement.is_lost {
            hosts[standby].iter().for_each(Host::crash);
        }
        let program = Program(vec![Instruction::Activities(2)]);
        let last = ClientPlan { at: Duration::ZERO, region: active, program, signals: Vec::new(), query: None };
        client::run(callers.clone(), namespace, plan.clients.len(), last, client::Queries::AsPlanned).await;

        let clusters = vec![ClusterReplicationConfig { cluster_name: name(active).into(), ..Default::default() }];
        let replication_config = Some(NamespaceReplicationConfig { clusters, ..Default::default() });
        let request = UpdateNamespaceRequest { namespace: NAMESPACE.into(), replication_config, ..Default::default() };
        let update = || {
            let (mut client, request) = (callers.client(active, active), request.clone());
            async move { client.update_namespace(request).await }
        };
        retry("UpdateNamespace", callers, update).await;
        let retire = || {
            let mut client = LifecycleServiceClient::new(callers.channel(active, active));
            async move { client.retire_cluster(RetireClusterRequest { cluster_name: name(standby).into() }).await }
        };
        retry("RetireCluster", callers, retire).await;
        if retirement.is_interrupted {
            hosts[active].iter().for_each(Host::crash);
            hosts[active].iter().for_each(Host::start);
        }
        let pending = async || remains_of_peers(&self.machines.disks[active].tables());
        self.expect("a retired cluster leaves nothing behind", pending).await;
        callers.ledger.count("operator: retired");
    }
}

/// Something that a cluster without peers still stores about one.
fn remains_of_peers(tables: &Tables) -> Option<String> {
    let of_peers = [Category::Replication, Category::Quarantine];
    if let Some((shard, task)) = tables.rows.tasks().find(|(_, task)| of_peers.contains(&task.kind.category())) {
        return Some(format!("shard {shard} has {task:?}"));
    }
    if let Some(reader) = tables.namespace_queue_readers().first() {
        return Some(format!("the namespace replication queue is retained for {reader}"));
    }
    tables.rows.shards().find_map(|(shard, (_, record))| {
        let record = ShardRecord::decode(record).unwrap_or_default();
        let rows = [
            record.readers.len(),
            record.seeding.len(),
            record.memberships.len(),
            record.acknowledged.len(),
            record.source_frontiers.len(),
            record.peer_losses.len(),
            record.peer_shard_counts.len(),
        ];
        rows.iter().any(|count| 0 < *count).then(|| format!("shard {shard} has {record:?}"))
    })
}
