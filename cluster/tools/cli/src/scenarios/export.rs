//! `meridian scenario export`: describes a running deployment. What it cannot find out or express becomes a comment.

use std::{fmt, time::Duration};

use config::{Durability, Mode, Policy};
use os::Failed;
use proto::{
    meridian::{
        doctor::v1::{DiagnoseRequest, doctor_service_client::DoctorServiceClient},
        membership::v1::{ListMembersRequest, membership_service_client::MembershipServiceClient},
        quorum::v1::{self as wire, GetQuorumRequest, quorum_service_client::QuorumServiceClient},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
    },
    temporal::api::workflowservice::v1::DescribeNamespaceResponse,
};
use replicator_types::{
    namespace::{GroupMembership, Namespace},
    time::duration,
};
use reports::text::line;
use scenario::{Cluster, Deployment, manual_policy};
use serde::Serialize;

use crate::{
    connection::Address,
    group,
    output::{CommandResult, Output},
};

/// The options of the command.
#[derive(Debug, clap::Args)]
pub struct Export {
    #[command(flatten)]
    address: Address,
}

#[derive(Default)]
struct Survey {
    deployment: Deployment,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Exported {
    yaml: String,
    notes: Vec<String>,
}

impl Export {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let (channel, failed) =
            (self.address.connect().await?, |status| self.address.failed("read the deployment", &status));
        let mut status = StatusServiceClient::new(channel.clone())
            .get_replication_status(GetReplicationStatusRequest {})
            .await
            .map_err(failed)?
            .into_inner();
        let quorum = QuorumServiceClient::new(channel.clone())
            .get_quorum(GetQuorumRequest {})
            .await
            .map_err(failed)?
            .into_inner()
            .decisions
            .unwrap_or_default();
        let mut survey = Survey::default();
        status.clusters.sort_by_key(|it| it.initial_failover_version);
        survey.deployment.clusters = status
            .clusters
            .iter()
            .map(|it| Cluster { shards: it.history_shard_count.unsigned_abs(), ..Cluster::new(&it.cluster_name) })
            .collect();
        survey.deployment.witnesses = quorum.members.into_iter().filter(|it| it.is_witness).map(|it| it.name).collect();
        let asked = survey.add_cluster(&self.address).await?;
        for peer in status.clusters.into_iter().filter(|it| it.cluster_name != asked) {
            if let Err(failed) = survey.add_cluster(&Address { address: peer.address, ..self.address.clone() }).await {
                survey.notes.push(format!("The processes of {} are unknown: {failed}", peer.cluster_name));
            }
        }
        for namespace in group::namespaces(&channel).await.map_err(failed)? {
            survey.add_namespace(namespace, &quorum.namespaces);
        }
        let Survey { mut deployment, mut notes } = survey;
        deployment.rtt = deployment.links.values().copied().max().unwrap_or(Deployment::RTT);
        if 2 * deployment.links.len() < deployment.pairs().count() {
            notes.push("Only the round trips in `links` are measured. `rtt` is a guess for the others, such as those to witnesses.".into());
        }
        Exported { yaml: deployment.to_string(), notes }.write(output)
    }
}

impl Survey {
    /// Adds what a cluster knows of itself, and returns its name.
    async fn add_cluster(&mut self, address: &Address) -> Result<String, Failed> {
        let (channel, failed) = (address.connect().await?, |status| address.failed("read the cluster", &status));
        let processes = MembershipServiceClient::new(channel.clone())
            .list_members(ListMembersRequest {})
            .await
            .map_err(failed)?
            .into_inner()
            .members;
        let diagnosis = DoctorServiceClient::new(channel)
            .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
            .await
            .map_err(failed)?
            .into_inner();
        let (own, peers) =
            diagnosis.clusters.split_first().ok_or_else(|| Failed("the diagnosis names no cluster".into()))?;
        let name = &own.name;
        let count = processes.len().clamp(1, Cluster::MAX_PROCESSES);
        self.deployment.clusters.iter_mut().filter(|it| it.name == *name).for_each(|it| it.processes = count);
        if count < processes.len() || processes.iter().any(|it| it.services.len() < config::Service::ALL.len()) {
            self.notes.push(format!(
                "{name} has {} processes. The scenario has {count}, each with all services.",
                processes.len()
            ));
        }
        if own.forwarding != "all-apis-forwarding" {
            self.notes
                .push(format!("{name} has the forwarding policy {}. The scenario forwards all calls.", own.forwarding));
        }
        for peer in peers.iter().filter(|it| it.round_trip.is_some()) {
            let rtt =
                Duration::from_millis(duration(peer.round_trip.as_ref()).as_millis().try_into().unwrap_or_default());
            if self.deployment.pairs().any(|ends| ends == [name, &peer.name]) {
                let known = self
                    .deployment
                    .links
                    .entry([name.min(&peer.name).clone(), name.max(&peer.name).clone()])
                    .or_insert(rtt);
                *known = rtt.min(*known);
            }
        }
        Ok(name.clone())
    }

    fn add_namespace(&mut self, namespace: DescribeNamespaceResponse, governed: &[wire::Governed]) {
        let (info, replication) =
            (namespace.namespace_info.unwrap_or_default(), namespace.replication_config.unwrap_or_default());
        let (name, active) = (&info.name, replication.active_cluster_name);
        if replication.clusters.len() < 2 {
            return self
                .notes
                .extend((name != "temporal-system").then(|| format!("{name} is not replicated, and is left out.")));
        }
        let policy = governed
            .iter()
            .find(|it| it.name == *name)
            .and_then(|it| it.policy.as_ref())
            .filter(|it| it.mode() != wire::Mode::Unspecified);
        let policy = policy
            .map_or_else(|| Policy { order: vec![active.clone()], ..manual_policy(name) }, |it| declared(name, it));
        let differences = [
            (
                replication.clusters.len() < self.deployment.clusters.len(),
                "is in only some clusters. The scenario has it in all.",
            ),
            (
                policy.order.first() != Some(&active),
                "has left the first cluster of its order. The scenario begins there.",
            ),
            (GroupMembership::of(&info.data).is_some(), "is in a group. The scenario has no groups."),
            (info.data.contains_key(Namespace::SHARES_KEY), "is split. The scenario has all of it in one cluster."),
        ];
        self.notes.extend(differences.iter().filter(|(differs, _)| *differs).map(|(_, text)| format!("{name} {text}")));
        let retries_activities = info.data.get(Namespace::RETRY_ACTIVITIES_KEY).is_some_and(|it| it == "true");
        self.deployment.namespaces.push(Policy { retries_activities, ..policy });
    }
}

fn declared(namespace: &str, policy: &wire::Policy) -> Policy {
    Policy {
        mode: if policy.mode() == wire::Mode::Automatic { Mode::Automatic } else { Mode::Recommend },
        order: policy.order.clone(),
        is_fast: policy.is_fast,
        minimum_stay: duration(policy.minimum_stay.as_ref()),
        returns: policy.returns,
        durability: match policy.durability() {
            wire::Durability::Unspecified => Durability::Local,
            wire::Durability::Remote => Durability::Remote,
            wire::Durability::RemoteOrWait => Durability::RemoteOrWait,
        },
        allows_data_loss: policy.allows_data_loss,
        replica_timeout: duration(policy.replica_timeout.as_ref()),
        max_lag: duration(policy.max_lag.as_ref()),
        ..manual_policy(namespace)
    }
}

impl fmt::Display for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes.iter().try_for_each(|note| writeln!(f, "# {}", line(note)))?;
        f.write_str(&self.yaml)
    }
}
