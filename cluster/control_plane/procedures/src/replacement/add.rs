//! `meridian cluster add`: gives a new cluster everything that the queried one has.

use std::{fmt, time::Duration};

use os::Failed;
use proto::{
    meridian::{
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        quorum::v1::{AddMemberRequest, quorum_service_client::QuorumServiceClient},
    },
    temporal::api::operatorservice::v1::{
        AddOrUpdateRemoteClusterRequest, operator_service_client::OperatorServiceClient,
    },
};
use replicator_types::command_line::CommandLine;
use reports::text::Text;
use serde::Serialize;

use crate::replacement::{
    operator::Address,
    survey::{GlobalNamespace, Survey},
};

/// Options for adding a cluster.
pub struct Add {
    /// The gRPC address of the new cluster, as the other clusters and this command reach it.
    pub new: String,
    /// Give up after this time without progress. The copy goes on.
    pub patience: Duration,
    /// The queried cluster.
    pub address: Address,
}

/// The result of [`Add`].
#[derive(Debug, Serialize)]
pub struct Added {
    cluster: Text,
    /// The namespaces that it has a complete copy of.
    namespaces: Vec<Text>,
    /// The namespaces of the queried cluster that are not replicated.
    local_namespaces: Vec<Text>,
    is_in_quorum: bool,
}

impl Add {
    /// Runs the step.
    pub async fn run(&self) -> Result<Added, Failed> {
        let here = Survey::take(&self.address).await?;
        let new = Survey::take(&Address { address: self.new.clone(), ..self.address.clone() }).await?;
        [&here, &new].iter().try_for_each(|cluster| cluster.require_meridian("copy"))?;
        if new.name == here.name {
            return Err(Failed(format!("{} is the queried cluster {}, or has its name", self.new, here.name)));
        }
        here.require_known_database().await?;
        for namespace in here.namespaces.iter().filter(|it| it.is_on(&here.name) && !it.is_on(&new.name)) {
            if here.has_several_versions(namespace).await? {
                return Err(Failed(format!(
                    "the workflow IDs of namespace {} have different failover versions: move them to one cluster, and run \
                     `{}`",
                    namespace.name,
                    CommandLine::new("placement").operand(&namespace.name).flag("--coalesce")
                )));
            }
        }
        connect(&here, &new).await?;
        let (here, name) = (Survey::take(&self.address).await?, &new.name);
        let namespaces: Vec<_> = here.namespaces.iter().filter(|namespace| namespace.is_on(&here.name)).collect();
        for namespace in namespaces.iter().filter(|namespace| !namespace.is_on(name)) {
            here.set_clusters(namespace, namespace.clusters.iter().chain([name]).cloned().collect()).await?;
        }
        for (namespace, number) in namespaces.iter().zip(1..) {
            self.address.wait_for(self.patience, async || what_is_missing(&here, namespace, name).await).await?;
            self.address.note(&format!(
                "{name} has caught up on namespace {} ({number} of {})",
                namespace.name,
                namespaces.len()
            ));
        }
        let is_in_quorum = here.is_in_quorum(&here.name);
        if is_in_quorum {
            join_quorum(&here, name).await?;
        }
        Ok(Added {
            cluster: name.as_str().into(),
            namespaces: namespaces.iter().map(|namespace| namespace.name.as_str().into()).collect(),
            local_namespaces: here.local_namespaces.iter().map(|name| name.as_str().into()).collect(),
            is_in_quorum,
        })
    }
}

/// Connects the new cluster with each other one, in both directions. Nothing is changed unless all are reachable.
pub(crate) async fn connect(here: &Survey, new: &Survey) -> Result<(), Failed> {
    let mut others = Vec::new();
    for (name, address) in here.clusters.iter().filter(|(name, _)| **name != new.name) {
        others.push((here.of(name).await?, address));
    }
    if let Some((Survey { name, .. }, _)) = others.iter().find(|(other, _)| here.knows_old(other)) {
        return Err(Failed(format!("cluster {name} has another database: start it on its own, or replace it, first")));
    }
    for (other, address) in &others {
        for (from, to, address) in [(new, other, *address), (other, new, &new.address.address)] {
            let request = AddOrUpdateRemoteClusterRequest {
                frontend_address: address.clone(),
                enable_remote_cluster_connection: true,
                enable_replication: true,
                ..Default::default()
            };
            let added = OperatorServiceClient::new(from.channel.clone()).add_or_update_remote_cluster(request).await;
            added.map_err(|status| from.address.failed(&format!("connect {} to {}", from.name, to.name), &status))?;
        }
        here.address.note(&format!("{} is connected with {}", new.name, other.name));
    }
    Ok(())
}

/// What keeps a namespace from failing over to the new cluster.
pub(crate) async fn what_is_missing(
    here: &Survey,
    namespace: &GlobalNamespace,
    new: &str,
) -> Result<Option<String>, Failed> {
    let name = &namespace.name;
    if namespace.active == new {
        return Ok(None);
    }
    let request =
        PlanFailoverRequest { namespace: name.clone(), to_cluster: new.into(), ..PlanFailoverRequest::default() };
    let plan = FailoverServiceClient::new(here.channel.clone()).plan_failover(request).await;
    let plan = plan.map_err(|status| here.address.failed(&format!("check namespace {name}"), &status))?.into_inner();
    // A policy may have returned the namespace to the new cluster meanwhile.
    if plan.blockers.is_empty() || plan.from_cluster == new {
        return Ok(None);
    }
    // Every cluster sends its copy, and one may finish long before another.
    let mut runs = 0;
    for cluster in namespace.clusters.iter().filter(|cluster| *cluster != new) {
        let peers = here.of(cluster).await?.peers;
        runs += peers.iter().filter(|peer| peer.cluster_name == new).map(|peer| peer.resynced_runs).sum::<i64>();
    }
    Ok(Some(format!("{runs} runs sent to {new}; namespace {name}: {}", plan.blockers.join("; "))))
}

/// Makes the new cluster a member, and the last choice of each policy that has the queried cluster.
async fn join_quorum(here: &Survey, new: &String) -> Result<(), Failed> {
    if !here.is_in_quorum(new) {
        let request = AddMemberRequest { cluster: new.clone(), address: String::new() };
        let added = QuorumServiceClient::new(here.channel.clone()).add_member(request).await;
        added.map_err(|status| here.address.failed(&format!("add {new} to the quorum"), &status))?;
        here.address.note(&format!("{new} is a member of the quorum"));
    }
    for (namespace, policy) in
        here.policies().filter(|(_, it)| it.order.contains(&here.name) && !it.order.contains(new))
    {
        let order = policy.order.iter().chain([new]).cloned().collect();
        here.set_order(namespace, policy, order, &format!("cluster {new} was added")).await?;
    }
    Ok(())
}

impl fmt::Display for Added {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, namespaces, local_namespaces, .. } = self;
        writeln!(f, "Cluster {cluster} was added, and has caught up. Namespaces: {}.", namespaces.len())?;
        if !local_namespaces.is_empty() {
            let names = Text::cells(local_namespaces, ", ");
            writeln!(f, "Not copied, because they are local: {names}. Promote them, and run this command again.")?;
        }
        Ok(())
    }
}
