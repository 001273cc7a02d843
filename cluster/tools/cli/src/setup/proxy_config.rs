//! `meridian proxy-config`: the proxy's configuration for a deployment as it is.

use std::{fmt, time::Duration};

use config::Redirection;
use os::Failed;
use proto::meridian::{
    doctor::v1::{ClusterHealth, DiagnoseRequest, doctor_service_client::DoctorServiceClient},
    status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
};
use replicator_types::time::duration;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{
    haproxy::ProxyOptions,
    place::{Place, host_and_port},
};
use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    group, write_note,
};

/// Print the configuration of a HAProxy that gives applications one address for all clusters. The queried cluster comes
/// first, and the others by their distance from it.
#[derive(Debug, clap::Args)]
pub struct ProxyConfig {
    /// The cluster that is nearest to the application, if that is not the queried one.
    #[arg(long, value_name = "CLUSTER")]
    nearest: Option<String>,
    /// Use only the clusters of this namespace, and only its health.
    #[arg(short, long)]
    namespace: Option<String>,
    /// The port of the health paths of a cluster that advertises no httpAddress.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Query nothing, check nothing, and use these clusters in this order. The HTTP port defaults to PORT + 10.
    #[arg(long = "cluster", value_name = "NAME=HOST:PORT[,HTTP-PORT]", value_parser = Place::parse, conflicts_with = "http_port")]
    clusters: Vec<Place>,
    #[command(flatten)]
    proxy: ProxyOptions,
    #[command(flatten)]
    address: Address,
}

#[derive(Serialize)]
struct Rendered {
    clusters: Vec<String>,
    haproxy: String,
}

impl ProxyConfig {
    /// Print the configuration.
    ///
    /// # Errors
    ///
    /// [`Failed`], also if a cluster would not work behind the proxy.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let mut clusters = if self.clusters.is_empty() { self.discover().await? } else { self.clusters.clone() };
        if let Some(nearest) = &self.nearest {
            clusters.sort_by_key(|it| it.name != *nearest);
            if clusters.first().is_none_or(|it| it.name != *nearest) {
                return Err(Failed(format!("--nearest: {nearest} is not among the clusters")));
            }
        }
        let haproxy = self.proxy.render(&Vec::from_iter(&clusters), self.namespace.as_deref());
        Rendered { clusters: clusters.into_iter().map(|it| it.name).collect(), haproxy }.write(output)
    }

    async fn discover(&self) -> Result<Vec<Place>, Failed> {
        let (channel, failed) =
            (self.address.connect().await?, |status| self.address.failed("list the clusters", &status));
        let status =
            StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await;
        let status = status.map_err(failed)?.into_inner();
        let is_temporal = |name: &str| status.peers.iter().any(|it| it.cluster_name == name && it.temporal.is_some());
        let mut clusters = reported_clusters(&channel, |name| !is_temporal(name)).await.map_err(failed)?;
        clusters.sort_by_key(|it| (it.round_trip.is_none(), duration(it.round_trip.as_ref())));

        let mut is_found = self.namespace.is_none();
        let namespaces = group::namespaces(&channel).await.map_err(failed)?.into_iter();
        for (info, replication) in namespaces.filter_map(|it| it.namespace_info.zip(it.replication_config)) {
            let has = |name: &str| replication.clusters.iter().any(|it| it.cluster_name == name);
            if self.namespace.as_ref() == Some(&info.name) {
                clusters.retain(|it| has(&it.name));
                is_found = true;
            } else if let Some(without) = clusters.iter().find(|it| self.namespace.is_none() && !has(&it.name)) {
                write_note(&format!(
                    "meridian: {} lacks namespace {}; its applications need --namespace",
                    without.name, info.name
                ));
            }
        }
        if !is_found {
            return Err(Failed("--namespace: the queried cluster has no such namespace".into()));
        }
        if clusters.is_empty() {
            return Err(Failed("there is no Meridian cluster for the proxy to send calls to".into()));
        }

        let records = clusters
            .iter()
            .filter_map(|it| Some((it, status.clusters.iter().find(|known| known.cluster_name == it.name)?)));
        let places = records.map(|(health, record)| {
            let invalid = |problem: String| Failed(format!("cluster {}: {problem}", health.name));
            check_forwarding(&health.forwarding).map_err(invalid)?;
            let (host, port) = host_and_port(&record.address).map_err(invalid)?;
            let http_port = host_and_port(&record.http_address).ok().map(|(_, port)| port).or(self.http_port);
            let http_port = http_port.ok_or_else(|| invalid("it advertises no httpAddress; use --http-port".into()))?;
            Ok(Place { name: health.name.clone(), host, port, http_port, metrics_port: 0 })
        });
        places.collect()
    }
}

/// The health of the wanted clusters. A cluster that has only just started or connected reports its settings with its next
/// heartbeat, so this waits for that.
async fn reported_clusters(
    channel: &Connection,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<ClusterHealth>, Status> {
    let (mut doctor, deadline) = (DoctorServiceClient::new(channel.clone()), Instant::now() + REPORT_TIMEOUT);
    loop {
        let diagnosis = doctor.diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None }).await?;
        let clusters = Vec::from_iter(diagnosis.into_inner().clusters.into_iter().filter(|it| is_wanted(&it.name)));
        let have_all_reported = clusters.iter().all(|it| !it.forwarding.is_empty());
        if have_all_reported || deadline <= Instant::now() {
            return Ok(clusters);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The proxy sends all calls to the nearest cluster, wherever their namespace is active.
fn check_forwarding(policy: &str) -> Result<(), String> {
    match (policy, Redirection::AllApis.as_str()) {
        (policy, needed) if policy == needed => Ok(()),
        ("", _) => Err("it does not respond, so it cannot be checked; see --cluster".into()),
        (policy, needed) => Err(format!("its dcRedirectionPolicy.policy is {policy}, and the proxy needs {needed}")),
    }
}

impl fmt::Display for Rendered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.haproxy)
    }
}

/// Longer than the pause before a heartbeat and its timeout together.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
