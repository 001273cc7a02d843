//! `meridian cluster retire`: removes a cluster from everything that names it.

use std::{fmt, time::Duration};

use os::Failed;
use proto::meridian::{
    lifecycle::v1::{RetireClusterRequest, lifecycle_service_client::LifecycleServiceClient},
    quorum::v1::{RemoveMemberRequest, quorum_service_client::QuorumServiceClient},
};
use reports::text::Text;
use serde::Serialize;

use crate::replacement::{operator::Address, survey::Survey};

/// Options for retiring a cluster.
pub struct Retire {
    /// The cluster to retire. Send the command to another one.
    pub cluster: String,
    /// Do not contact the cluster, because it is lost. What it has not replicated is lost with it.
    pub force: bool,
    /// Give up after this time without progress.
    pub patience: Duration,
    /// The queried cluster.
    pub address: Address,
}

/// The result of [`Retire`].
#[derive(Debug, Serialize)]
pub struct Retired {
    cluster: Text,
    /// The clusters that have removed it.
    removed_from: Vec<Text>,
}

impl Retire {
    /// Runs the step.
    pub async fn run(&self) -> Result<Retired, Failed> {
        let name = &self.cluster;
        let here = Survey::take(&self.address).await?;
        if here.address_of(name).map(|_| *name == here.name)? {
            return Err(Failed(format!(
                "{} is cluster {name} itself: send the command to another one",
                self.address.address
            )));
        }
        // The queried cluster comes last: as long as it knows the cluster, the command can be run again.
        let mut remaining = Vec::new();
        for other in here.clusters.keys().filter(|other| *other != name && **other != here.name) {
            remaining.push(here.of(other).await?);
        }
        remaining.push(here.of(&here.name).await?);
        remaining.retain(|other| other.clusters.contains_key(name));
        remaining.iter().try_for_each(|other| self.check(other))?;
        let own = if self.force { None } else { Some(self.contact(&here).await?) };
        self.ask(own.as_ref())?;
        if let Some(own) = &own {
            self.address.wait_for(self.patience, async || unreplicated(own, &remaining).await).await?;
        }
        self.leave_quorum(&remaining).await?;
        for other in &remaining {
            for namespace in other.namespaces.iter().filter(|it| it.active == other.name && it.is_on(name)) {
                other.set_clusters(namespace, without(&namespace.clusters, name)).await?;
            }
        }
        // The cluster must learn that it has left while it is still connected, or it would keep serving reads.
        for other in own.iter().chain(&remaining) {
            self.address.wait_for(self.patience, async || other.still_shared_with(name).await).await?;
        }
        for other in &remaining {
            let (channel, cluster_name) = (other.channel.clone(), name.clone());
            if other.is_temporal {
                self.address.note(&format!(
                    "{} is Temporal, and keeps its record of {name}, whose versions its histories have",
                    other.name
                ));
                continue;
            }
            let retired =
                LifecycleServiceClient::new(channel).retire_cluster(RetireClusterRequest { cluster_name }).await;
            retired.map_err(|status| other.address.failed(&format!("retire {name} in {}", other.name), &status))?;
            self.address.note(&format!("{} has removed {name}", other.name));
        }
        let removed_from =
            remaining.iter().filter(|other| !other.is_temporal).map(|other| other.name.as_str().into()).collect();
        Ok(Retired { cluster: name.as_str().into(), removed_from })
    }

    /// Checks that nothing depends on the cluster, as far as one cluster knows.
    fn check(&self, survey: &Survey) -> Result<(), Failed> {
        let name = &self.cluster;
        survey.namespaces.iter().try_for_each(|namespace| namespace.require_unsplit(name))?;
        if let Some(active) = survey.namespaces.iter().find(|namespace| namespace.active == *name) {
            return Err(Failed(format!(
                "namespace {} is active in {name}: run `meridian cluster move` first",
                active.name
            )));
        }
        if let Some((namespace, _)) = survey.policies().find(|(_, it)| it.order.contains(name) && it.order.len() < 3) {
            return Err(Failed(format!(
                "the failover policy of namespace {namespace} would have only one cluster: add another, or set its mode to manual"
            )));
        }
        if survey.is_in_quorum(name) && survey.quorum.members.len() <= 3 && survey.policies().next().is_some() {
            return Err(Failed(format!(
                "the quorum would have fewer than three members without {name}: add one first"
            )));
        }
        Ok(())
    }

    async fn contact(&self, here: &Survey) -> Result<Survey, Failed> {
        let own =
            here.of(&self.cluster).await.map_err(|failed| Failed(format!("{failed}; use --force if it is lost")))?;
        own.require_meridian("finish")?;
        self.check(&own).map(|()| own)
    }

    fn ask(&self, own: Option<&Survey>) -> Result<(), Failed> {
        let name = &self.cluster;
        if let Some(local) = own.map(|own| &own.local_namespaces).filter(|local| !local.is_empty()) {
            self.address.note(&format!("warning: these namespaces exist only in {name}: {}", local.join(", ")));
        }
        if self.address.operator.confirm(&format!("Retire cluster {name}? It can never be connected again.")) {
            return Ok(());
        }
        Err(Failed(format!("cluster {name} was not retired (use --yes to skip the prompt)")))
    }

    async fn leave_quorum(&self, remaining: &[Survey]) -> Result<(), Failed> {
        let name = &self.cluster;
        let Some(member) = remaining.iter().rfind(|other| other.is_in_quorum(&other.name)) else { return Ok(()) };
        for (namespace, policy) in member.policies().filter(|(_, policy)| policy.order.contains(name)) {
            member
                .set_order(namespace, policy, without(&policy.order, name), &format!("cluster {name} is retired"))
                .await?;
        }
        // The quorum chooses another synchronous replica by itself.
        let is_confirming = async || {
            let governed = member
                .of(&member.name)
                .await?
                .quorum
                .namespaces
                .into_iter()
                .find(|it| it.partner == *name || it.shares.iter().any(|share| share.sync_replica == *name));
            Ok(governed.map(|it| format!("{name} is the synchronous replica of namespace {}", it.name)))
        };
        self.address.wait_for(self.patience, is_confirming).await?;
        if member.is_in_quorum(name) {
            let request = RemoveMemberRequest { name: name.clone() };
            let removed = QuorumServiceClient::new(member.channel.clone()).remove_member(request).await;
            removed.map_err(|status| member.address.failed(&format!("remove {name} from the quorum"), &status))?;
            self.address.note(&format!("{name} has left the quorum"));
        }
        Ok(())
    }
}

/// What the retiring cluster has not replicated. Each cluster sends only its own writes, so no other would.
async fn unreplicated(own: &Survey, remaining: &[Survey]) -> Result<Option<String>, Failed> {
    let now = Survey::take(&own.address).await?;
    let is_sharing = |peer: &str| {
        remaining.iter().any(|other| other.name == peer)
            && now.namespaces.iter().any(|it| it.is_on(peer) && it.is_on(&own.name))
    };
    let mut peers = now.peers.iter().filter(|peer| is_sharing(&peer.cluster_name));
    let behind =
        peers.find(|peer| !peer.connected || peer.has_gap || 0 < peer.seeding_namespaces || peer.lag_tasks != Some(0));
    Ok(behind.map(|peer| {
        let (to, events, runs) = (&peer.cluster_name, peer.lag_events, peer.resynced_runs);
        format!("{to} has not received everything from {}: {events} events behind, {runs} runs resynced", own.name)
    }))
}

fn without(clusters: &[String], cluster: &str) -> Vec<String> {
    clusters.iter().filter(|name| *name != cluster).cloned().collect()
}

impl fmt::Display for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Cluster {} is retired. Stop it, and remove it from the configuration files of {}.",
            self.cluster,
            Text::cells(&self.removed_from, ", ")
        )
    }
}
