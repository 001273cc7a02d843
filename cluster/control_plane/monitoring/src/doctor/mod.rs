//! `meridian.doctor.v1.DoctorService`: collects what the clusters know about themselves. The crate `health` judges it.

mod export;
mod monitor;
pub mod overview;
mod process;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::drills::Drills;
use crate::lags::Lags;
use adapters::Ports;
use config::Config;
use futures_util::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use health::{FORWARDING_KEY, Observations, Skew};
use host_calls::Hosts;
use metadata::PeerChannel;
use proto::{
    grpc::Reply,
    meridian::{
        doctor::v1::{
            Backup, DiagnoseRequest, Diagnosis, Facts, GetFactsRequest, GetHeartbeatRequest, Heartbeat,
            doctor_service_client::DoctorServiceClient, doctor_service_server::DoctorService,
        },
        failover::v1::UnmetRequirement,
        shares::v1::{CanaryState, Placement},
        status::v1::{GetReplicationStatusRequest, GetReplicationStatusResponse, status_service_server::StatusService},
    },
};
use quorum_driver::Transport;
use replicator::{
    namespace::Namespace,
    time::{Timestamp, duration},
    version::ClusterName,
};
use store::Store;
use takeover_readiness::Inspector;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

pub use self::{export::SlowFindings, monitor::Monitor, process::WitnessFacts};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Doctor {
    /// The replication lag of each peer.
    pub lags: Lags,
    /// The other hosts; `None` in a cluster of one host.
    pub hosts: Option<Hosts>,
    /// The observations that are at hand in any outage.
    pub monitor: Monitor,
    /// The latest findings of the checks that take long.
    pub slow_findings: SlowFindings,
    /// Reaches the witnesses.
    pub transport: Transport,
    /// The records of drills.
    pub drills: Drills,
    /// Holds the record of the last backup.
    pub store: Arc<dyn Store>,
    /// See [`static_settings`].
    pub settings: BTreeMap<String, String>,
    /// See [`Store::durability_risk`].
    pub durability_risk: Option<String>,
    /// The environment.
    pub ports: Ports,
}

/// The static configuration that should be the same in all clusters.
pub fn static_settings(config: &Config) -> BTreeMap<String, String> {
    let authorization = if config.authorization.is_some() { "enabled" } else { "disabled" };
    let all = [
        (FORWARDING_KEY, config.redirection.as_str()),
        ("global.authorization", authorization),
        ("the release", env!("CARGO_PKG_VERSION")),
    ];
    all.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}

impl Doctor {
    /// The service for the other hosts of the cluster.
    pub fn of_this_host(&self) -> Self {
        let mut here = Self { hosts: None, ..self.clone() };
        here.lags.shards.hosts = None;
        here
    }

    async fn replication(&self) -> Result<GetReplicationStatusResponse, Status> {
        Ok(self.lags.get_replication_status(Request::new(GetReplicationStatusRequest {})).await?.into_inner())
    }

    /// `None`: the store does not tell.
    async fn last_backup(&self) -> Option<Backup> {
        timeout(STORE_TIMEOUT, store_manager::backups::last(&*self.store)).await.ok()?.ok()
    }

    /// The facts of all hosts.
    async fn facts(&self, request: GetFactsRequest) -> Result<Facts, Status> {
        let mut facts = Facts {
            replication: Some(self.replication().await?),
            settings: self.settings.clone().into_iter().chain((self.ports.settings)()).collect(),
            durability_risk: self.durability_risk.clone().unwrap_or_default(),
            ..process::facts(&self.ports)
        };
        let frontend = &self.monitor.frontend;
        let unpolled =
            frontend.matching.without_workers(MAX_UNPOLLED).into_iter().map(|it| (it.namespace, it.name.to_string()));
        for (queues, by_namespace) in
            [(frontend.polled_queues(), &mut facts.polled), (unpolled.collect(), &mut facts.unpolled)]
        {
            for (namespace, queue) in queues {
                if let Some(namespace) = self.lags.metadata.namespaces().get_by_id(namespace) {
                    by_namespace.entry(namespace.name.clone()).or_default().names.push(queue);
                }
            }
        }
        for (namespace, poller) in request.with_pollers.then(|| frontend.pollers()).into_iter().flatten() {
            if let Some(namespace) = self.lags.metadata.namespaces().get_by_id(namespace) {
                facts.pollers.entry(namespace.name.clone()).or_default().all.push(poller);
            }
        }
        let others = self.hosts.iter().flat_map(Hosts::all_others).map(|host| async move {
            timeout(HOST_TIMEOUT, DoctorServiceClient::new(host.channel()).get_facts(request)).await.ok()?.ok()
        });
        let (others, last_backup) = join(join_all(others), self.last_backup()).await;
        for theirs in others.into_iter().flatten().map(Response::into_inner) {
            for (key, expiry) in theirs.certificates {
                let known = facts.certificates.entry(key).or_insert(expiry);
                known.seconds = known.seconds.min(expiry.seconds);
            }
            theirs
                .pollers
                .into_iter()
                .for_each(|(name, pollers)| facts.pollers.entry(name).or_default().all.extend(pollers.all));
            for (theirs, ours) in [(theirs.polled, &mut facts.polled), (theirs.unpolled, &mut facts.unpolled)] {
                theirs.into_iter().for_each(|(name, queues)| ours.entry(name).or_default().names.extend(queues.names));
            }
        }
        Ok(Facts { time: Some((self.ports.now)().into()), last_backup, ..facts })
    }

    async fn facts_of(&self, name: &str, channel: PeerChannel) -> Option<(ClusterName, Facts, Skew)> {
        let (sent, mut client) = ((self.ports.now)(), DoctorServiceClient::new(channel));
        let facts = timeout(PEER_TIMEOUT, client.get_facts(GetFactsRequest::default())).await.ok()?.ok()?.into_inner();
        let theirs = facts.time.map_or(sent, Timestamp::from);
        Some((name.into(), facts, Skew { ahead: theirs.since((self.ports.now)()), behind: sent.since(theirs) }))
    }

    /// What this cluster knows without calling another.
    async fn observe_locally(&self) -> Observations {
        let mut quarantined = BTreeMap::new();
        for task in self.lags.shards.quarantined().await.into_values().flatten() {
            *quarantined.entry(task.run.workflow.namespace).or_default() += 1;
        }
        let facts = Facts { replication: self.replication().await.ok(), ..Facts::default() };
        let quorum = self.monitor.quorum.describe_by_name(self.monitor.metadata.namespaces()).await.unwrap_or_default();
        let seen = self.monitor.observe_self();
        Observations { facts: [(seen.here.clone(), facts)].into(), quorum, quarantined, ..seen }
    }

    async fn observe_all(&self, seen: &mut Observations, max_drill_age: Duration) -> Result<(), Status> {
        let view = self.lags.metadata.clusters().view();
        let peers = view
            .peers
            .values()
            .filter(|it| it.temporal.is_none() && self.monitor.heartbeats.contact(it).is_answering());
        let peers = join_all(peers.map(|peer| self.facts_of(peer.name.as_str(), peer.channel.clone())));
        let witnesses =
            join_all(seen.witnesses().map(|it| self.facts_of(&it.name, self.transport.channel(&it.name, &it.address))));
        let (peers, witnesses) = join(peers, witnesses).await;
        for (responses, by_name) in [(peers, &mut seen.facts), (witnesses, &mut seen.witness_facts)] {
            for (name, facts, skew) in responses.into_iter().flatten() {
                by_name.insert(name.clone(), facts);
                seen.skews.insert(name, skew);
            }
        }
        seen.facts.insert(seen.here.clone(), self.facts(GetFactsRequest::default()).await?);
        let members =
            seen.namespaces.iter().flat_map(|namespace| namespace.members().map(move |cluster| (namespace, cluster)));
        let members = members
            .filter(|(it, cluster)| [&it.home().cluster, cluster].iter().all(|name| seen.facts.contains_key(*name)));
        let reports = Vec::from_iter(members.map(|(namespace, cluster)| self.unmet(namespace, cluster)));
        let unmet = stream::iter(reports).buffered(CONCURRENCY).concat().await;
        seen.unmet = unmet;
        seen.drilled = self.drills.passed_within(seen.now, max_drill_age).await?;
        (seen.max_drill_age, seen.has_asked_peers) = (max_drill_age, true);
        Ok(())
    }

    /// The namespaces that are split, or have a canary in progress.
    fn placements(&self) -> BTreeMap<String, Placement> {
        let canaries = self.monitor.documents.canaries.get();
        let namespaces = self.lags.metadata.namespaces().list().into_iter().filter(|it| !it.is_removed());
        let placements = namespaces.filter_map(|it| {
            let canary = canaries.by_namespace.get(&it.name).filter(|it| it.state() <= CanaryState::HandingBack);
            (it.placement.is_split() || canary.is_some())
                .then(|| (it.name.clone(), Placement { entries: it.placement.to_entries(), canary: canary.cloned() }))
        });
        placements.collect()
    }

    async fn unmet(&self, namespace: &Namespace, cluster: &ClusterName) -> Vec<(String, UnmetRequirement)> {
        let inspector = Inspector { metadata: &self.lags.metadata, shards: &self.lags.shards };
        inspector.report(namespace, cluster).await.into_iter().map(|unmet| (namespace.name.clone(), unmet)).collect()
    }
}

impl DoctorService for Doctor {
    fn diagnose(&self, request: Request<DiagnoseRequest>) -> Reply<'_, Diagnosis> {
        Box::pin(async move {
            let (request, mut seen) = (request.into_inner(), self.observe_locally().await);
            if !request.is_brief {
                let max_drill_age = request.max_drill_age.map_or(DEFAULT_DRILL_AGE, |age| duration(Some(&age)));
                self.observe_all(&mut seen, max_drill_age).await?;
            }
            Ok(Response::new(Diagnosis { placements: self.placements(), ..health::diagnose(&seen) }))
        })
    }

    fn get_heartbeat(&self, request: Request<GetHeartbeatRequest>) -> Reply<'_, Heartbeat> {
        Box::pin(async move { Ok(Response::new(self.monitor.heartbeat(request.into_inner()))) })
    }

    fn get_facts(&self, request: Request<GetFactsRequest>) -> Reply<'_, Facts> {
        Box::pin(async move { self.facts(request.into_inner()).await.map(Response::new) })
    }
}

const DEFAULT_DRILL_AGE: Duration = Duration::from_secs(90 * 86_400);
const MAX_UNPOLLED: usize = 200;
const HOST_TIMEOUT: Duration = Duration::from_secs(1);
/// Less than `HOST_TIMEOUT`, so that a host whose store is silent still reports its other facts.
const STORE_TIMEOUT: Duration = Duration::from_millis(700);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// A check takes up to two round trips between regions, and there may be thousands.
const CONCURRENCY: usize = 128;
