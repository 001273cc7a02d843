//! `meridian status`: clusters, namespaces and replication lag.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    io::IsTerminal,
    process::ExitCode,
    time::Duration,
};

use channel::Transport;
use os::Failed;
use proto::{
    meridian::{
        doctor::v1::{Availability, ClusterState, Diagnosis},
        overview::v1::Overview,
        quorum::v1::{GetQuorumResponse, Mode, Policy},
        status::{
            v1 as wire,
            v1::{NameCollision, PeerStatus},
        },
    },
    temporal::api::{
        enums::v1::NamespaceState, operatorservice::v1::ClusterMetadata, workflowservice::v1::DescribeNamespaceResponse,
    },
};
use reports::{
    table::Table,
    text::{Text, plural},
    time::{format_duration, format_timestamp},
};
use serde::Serialize;

use super::{
    CommandResult, Output, connection::Address, doctor::Findings, quorum::QuorumStatus, upgrade::UpgradeStatus,
    write_all, write_failure,
};
use crate::terminal::Signals;

/// Show what is wrong, and the clusters, namespaces and replication lag, as seen by the queried cluster.
#[derive(Debug, clap::Args)]
pub struct Status {
    /// Show it again whenever it changes, until Ctrl-C.
    #[arg(long)]
    watch: bool,
    /// Exit with 3 if there are warnings, and with 4 if a finding is critical.
    #[arg(long, conflicts_with = "watch")]
    exit_code: bool,
    #[command(flatten)]
    address: Address,
}

/// The status as seen by one cluster.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterStatus {
    /// The queried cluster.
    cluster: Text,
    /// What has happened, in one line; `None` if the server does not say.
    headline: Option<Text>,
    /// What is wrong now.
    findings: Findings,
    clusters: Vec<Cluster>,
    namespaces: Vec<Namespace>,
    /// Names that belong to two different namespaces.
    collisions: Vec<Collision>,
    /// Namespaces that are suspended while they catch up after a restore from a backup.
    catching_up: Vec<CatchingUp>,
    /// Deleted namespaces that still have runs.
    removals: Vec<Removal>,
    /// The quorum that decides automatic failovers.
    quorum: QuorumStatus,
    /// The releases of the cluster's processes; `None` if the server does not report them.
    upgrade: Option<UpgradeStatus>,
}

/// A replicated namespace whose name belongs to a different namespace in one of its clusters.
#[derive(Debug, Serialize)]
struct Collision {
    namespace: Text,
    cluster: Text,
    id: Text,
    other_cluster: Text,
    other_id: Text,
    /// The problem and how to fix it.
    text: Text,
}

#[derive(Debug, Serialize)]
struct CatchingUp {
    namespace: Text,
    /// Clusters that have yet to send their data.
    waits_for: Vec<Text>,
}

#[derive(Debug, Serialize)]
struct Removal {
    /// The namespace's current name.
    namespace: Text,
    /// Approximate number of remaining runs.
    runs: i64,
}

#[derive(Debug, Serialize)]
struct Cluster {
    name: Text,
    address: Text,
    initial_failover_version: i64,
    /// `None` for the queried cluster itself, or if the server does not report lag.
    lag: Option<Lag>,
    link: Link,
    /// `up`, `faulty`, `other-database` or `unknown`.
    state: &'static str,
    /// Time since the last contact; zero while connected. `None` if there has been no contact since the queried cluster
    /// started, or if the server does not report it.
    last_heard_seconds: Option<f64>,
    /// The cluster does not answer with its known database, so it is unknown what it has, and what it has written.
    is_lag_unknown: bool,
    /// The runs that a resync in progress has sent to the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    resynced_runs: Option<i64>,
    /// Time since its scrubber last completed a pass; `None` if it has not.
    last_scrub_seconds: Option<f64>,
    /// Set if it is a Temporal cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    temporal: Option<Temporal>,
}

#[derive(Debug, Serialize)]
struct Temporal {
    version: Text,
    /// How far the queried cluster is behind it; `None` while it is not receiving from it.
    lag_seconds: Option<f64>,
    /// The runs whose tasks are not acknowledged to it. They hold up its handovers.
    blocked_runs: i64,
    /// The first few of them.
    blocked: Vec<BlockedRun>,
}

#[derive(Debug, Serialize)]
struct BlockedRun {
    namespace: Text,
    workflow_id: Text,
    run_id: Text,
    reason: Text,
}

impl Temporal {
    fn of(peer: wire::TemporalPeer) -> Self {
        let run = |run: wire::BlockedRun| BlockedRun {
            namespace: run.namespace.into(),
            workflow_id: run.workflow_id.into(),
            run_id: run.run_id.into(),
            reason: run.reason.into(),
        };
        Self {
            version: peer.server_version.into(),
            lag_seconds: peer.lag.map(|lag| replicator_types::time::duration(Some(&lag)).as_secs_f64()),
            blocked_runs: peer.blocked_runs,
            blocked: peer.blocked.into_iter().map(run).collect(),
        }
    }

    fn describe(&self, cluster: &Text, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cluster {cluster} is Temporal {}. ", self.version)?;
        match self.lag_seconds.and_then(|lag| Duration::try_from_secs_f64(lag).ok()) {
            Some(lag) => writeln!(f, "This cluster is {} behind it.", format_duration(lag))?,
            None => writeln!(f, "This cluster is not receiving its tasks.")?,
        }
        if 0 < self.blocked_runs {
            let runs = self.blocked_runs;
            writeln!(
                f,
                "Runs with quarantined tasks hold up its handovers: {runs}. See `meridian replication quarantine`."
            )?;
        }
        for BlockedRun { namespace, workflow_id, run_id, reason } in &self.blocked {
            writeln!(f, "  Namespace {namespace}, workflow {workflow_id}, run {run_id}: {reason}")?;
        }
        writeln!(f)
    }
}

/// The state of replication to a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Link {
    /// The queried cluster itself.
    Itself,
    /// The peer is receiving replication tasks.
    Connected,
    /// The peer is connected and is being resynced.
    Seeding,
    /// The peer should be receiving replication tasks, but is not.
    Unreachable,
    /// The peer is unreachable, and tasks that it has not received were dropped: it needs a resync.
    Gap,
    /// An operator disabled the connection.
    Disabled,
    /// The server does not report the state.
    Unknown,
}

/// The data that a peer has not yet received.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Lag {
    events: i64,
    bytes: i64,
    seconds: f64,
    /// Whether the counts are lower bounds.
    at_least: bool,
}

#[derive(Debug, Serialize)]
struct Namespace {
    name: Text,
    global: bool,
    state: &'static str,
    active: Text,
    /// Of a split namespace, whose `active` is only its home.
    #[serde(skip_serializing_if = "Option::is_none")]
    shares: Option<Text>,
    /// How far the canary in progress has come.
    #[serde(skip_serializing_if = "Option::is_none")]
    canary: Option<Text>,
    clusters: Vec<Text>,
    failover_version: i64,
    /// The mode of the failover policy, or `unknown`.
    policy: &'static str,
    /// Whether a write would succeed: `served`, `not-served` or `unknown`. And if not, why.
    availability: &'static str,
    reason: Option<Text>,
    /// When this cluster was last found equal to all others of the namespace.
    verified_at: Option<String>,
}

impl Status {
    /// Print the status.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        if self.watch {
            let mut signals = Signals::listen();
            return tokio::select! {
                failed = self.follow(output) => Err(failed),
                () = signals.stop_requested() => Ok(ExitCode::SUCCESS),
            };
        }
        let status = self.fetch().await?;
        status.write(output)?;
        Ok(if self.exit_code { status.findings.exit_code() } else { ExitCode::SUCCESS })
    }

    /// Prints the status after each change. A server that does not respond is part of what is watched.
    async fn follow(&self, output: Output) -> Failed {
        let (mut shown, clears) = (String::new(), output == Output::Text && io::stdout().is_terminal());
        loop {
            let text = self.fetch().await.map(|status| status.render(output));
            let next = text.as_ref().unwrap_or_else(|failed| &failed.0).clone();
            if next != shown {
                let separator = if clears {
                    "\x1b[H\x1b[2J"
                } else if shown.is_empty() {
                    ""
                } else {
                    "\n"
                };
                if let Err(failed) = write_all(&format!("{separator}{}", text.as_deref().unwrap_or_default())) {
                    return failed;
                }
                text.err().iter().for_each(write_failure);
                shown = next;
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    async fn fetch(&self) -> Result<ClusterStatus, Failed> {
        self.fetch_from(Transport::new(self.address.connect().await?)).await
    }

    async fn fetch_from(&self, channel: Transport) -> Result<ClusterStatus, Failed> {
        let overview = procedures::overview::fetch(channel).await;
        let overview = overview.map_err(|status| self.address.failed("show the status", &status))?;
        if self.exit_code && overview.diagnosis.is_none() {
            return Err(Failed(format!("--exit-code needs findings. {NOT_MERIDIAN}")));
        }
        Ok(ClusterStatus::of_overview(overview))
    }
}

impl Collision {
    fn of(found: NameCollision) -> Self {
        Self {
            namespace: found.namespace.into(),
            cluster: found.cluster_name.into(),
            id: found.id.into(),
            other_cluster: found.other_cluster_name.into(),
            other_id: found.other_id.into(),
            text: found.text.into(),
        }
    }
}

impl ClusterStatus {
    fn of_overview(overview: Overview) -> Self {
        let peers = overview.replication.as_ref().map(|replication| replication.peers.clone());
        let mut known = Self::of(overview.cluster_name.into(), overview.replication.unwrap_or_default());
        known.add_clusters(overview.clusters, peers.as_deref());
        known.add_namespaces(overview.namespaces);
        known.mark_unknown_lag();
        let Some(diagnosis) = overview.diagnosis else {
            return Self { headline: Some(NOT_MERIDIAN.into()), ..known };
        };
        known.add_diagnosis(diagnosis);
        match overview.upgrade {
            Some(upgrade) => known.upgrade = Some(UpgradeStatus::of(upgrade)),
            None => known.findings.add_unknown("The releases of the processes", &overview.why_upgrade_is_unknown),
        }
        match overview.quorum {
            Some(quorum) => known.add_policies(quorum),
            None => known.findings.add_unknown("The quorum and the failover policies", &overview.why_quorum_is_unknown),
        }
        known
    }

    /// Build the status from a response, except for its clusters and namespaces.
    fn of(cluster: Text, response: wire::GetReplicationStatusResponse) -> Self {
        let suspended = |suspended: wire::CatchingUp| CatchingUp {
            namespace: suspended.namespace.into(),
            waits_for: suspended.waits_for.into_iter().map(Text::from).collect(),
        };
        let removal = |left: wire::Removal| Removal { namespace: left.namespace.into(), runs: left.runs };
        Self {
            cluster,
            headline: None,
            findings: Findings::default(),
            clusters: Vec::new(),
            namespaces: Vec::new(),
            collisions: response.collisions.into_iter().map(Collision::of).collect(),
            catching_up: response.catching_up.into_iter().map(suspended).collect(),
            removals: response.removals.into_iter().map(removal).collect(),
            quorum: QuorumStatus::default(),
            upgrade: None,
        }
    }

    /// Mark the lag of unreachable clusters with active namespaces as unknown: they may have unreplicated writes.
    fn mark_unknown_lag(&mut self) {
        let active: BTreeSet<&str> = (self.namespaces.iter())
            .filter(|namespace| namespace.global && namespace.clusters.contains(&self.cluster))
            .flat_map(|it| if it.shares.is_some() { &it.clusters[..] } else { std::slice::from_ref(&it.active) })
            .map(Text::as_str)
            .collect();
        for cluster in &mut self.clusters {
            let is_unreachable = matches!(cluster.link, Link::Unreachable | Link::Gap | Link::Disabled);
            cluster.is_lag_unknown = is_unreachable && active.contains(cluster.name.as_str());
            if let Some(lag) = cluster.lag.as_mut().filter(|_| cluster.is_lag_unknown) {
                lag.at_least = true;
            }
        }
    }

    fn add_diagnosis(&mut self, diagnosis: Diagnosis) {
        let text = |text: String| (!text.is_empty()).then(|| text.into());
        (self.findings, self.headline) = (Findings::of(diagnosis.findings), text(diagnosis.headline));
        for health in diagnosis.clusters {
            let Some(cluster) = self.clusters.iter_mut().find(|it| it.name.as_str() == health.name) else { continue };
            cluster.last_scrub_seconds =
                health.since_scrub.as_ref().map(|age| replicator_types::time::duration(Some(age)).as_secs_f64());
            cluster.state = match health.state() {
                ClusterState::Unspecified => UNKNOWN,
                ClusterState::Up => "up",
                ClusterState::Faulty => "faulty",
                ClusterState::OtherDatabase => OTHER_DATABASE,
            };
            if let Some(lag) = cluster.lag.as_mut().filter(|_| [UNKNOWN, OTHER_DATABASE].contains(&cluster.state)) {
                (lag.at_least, cluster.is_lag_unknown) = (true, true);
            }
        }
        for namespace in &mut self.namespaces {
            let canary = diagnosis.placements.get(namespace.name.as_str()).and_then(|it| it.canary.as_ref());
            namespace.canary = canary.map(|it| reports::canary::summary(it).into());
        }
        for health in diagnosis.namespaces {
            let Ok(index) = self.namespaces.binary_search_by(|it| it.name.as_str().cmp(&health.name)) else { continue };
            self.namespaces[index].availability = match health.availability() {
                Availability::Unspecified => UNKNOWN,
                Availability::Served => "served",
                Availability::NotServed => "not-served",
            };
            self.namespaces[index].verified_at = health.verify_time.map(|time| format_timestamp(time.into()));
            self.namespaces[index].reason = text(health.reason);
        }
    }

    fn add_policies(&mut self, response: GetQuorumResponse) {
        self.namespaces.iter_mut().for_each(|namespace| namespace.policy = "manual");
        for governed in response.decisions.iter().flat_map(|decisions| &decisions.namespaces) {
            let policy = governed.policy.as_ref().map_or(Mode::Unspecified, Policy::mode);
            for namespace in self.namespaces.iter_mut().filter(|known| known.name.as_str() == governed.name) {
                namespace.policy = procedures::policies::name(policy);
            }
        }
        self.quorum = QuorumStatus::of(response);
    }

    fn add_clusters(&mut self, clusters: Vec<ClusterMetadata>, peers: Option<&[PeerStatus]>) {
        let peers: Option<BTreeMap<_, _>> =
            peers.map(|peers| peers.iter().map(|peer| (peer.cluster_name.as_str(), peer)).collect());
        for cluster in clusters {
            let peer = peers.as_ref().map(|peers| peers.get(cluster.cluster_name.as_str()));
            let link = match peer {
                _ if cluster.cluster_name == self.cluster.as_str() => Link::Itself,
                _ if !cluster.is_connection_enabled => Link::Disabled,
                None => Link::Unknown,
                Some(Some(peer)) if peer.seeding_namespaces > 0 => Link::Seeding,
                Some(Some(peer)) if peer.has_gap => Link::Gap,
                Some(Some(peer)) if peer.connected => Link::Connected,
                Some(_) => Link::Unreachable,
            };
            let last_heard = peer.flatten().and_then(|peer| peer.last_heard.as_ref());
            let last_heard_seconds = last_heard.map(|ago| replicator_types::time::duration(Some(ago)).as_secs_f64());
            let lag = peer.flatten().map(|peer| Lag {
                events: peer.lag_events,
                bytes: peer.lag_bytes,
                at_least: peer.lag_tasks.is_none(),
                seconds: replicator_types::time::duration(peer.lag.as_ref()).as_secs_f64(),
            });
            self.clusters.push(Cluster {
                name: cluster.cluster_name.into(),
                address: cluster.address.into(),
                initial_failover_version: cluster.initial_failover_version,
                lag,
                link,
                state: UNKNOWN,
                last_heard_seconds,
                is_lag_unknown: false,
                last_scrub_seconds: None,
                resynced_runs: peer.flatten().filter(|_| link == Link::Seeding).map(|peer| peer.resynced_runs),
                temporal: peer.flatten().and_then(|peer| peer.temporal.clone()).map(Temporal::of),
            });
        }
        self.clusters.sort_by_key(|cluster| cluster.initial_failover_version);
    }

    fn add_namespaces(&mut self, namespaces: Vec<DescribeNamespaceResponse>) {
        for namespace in namespaces {
            let info = namespace.namespace_info.unwrap_or_default();
            let replication = namespace.replication_config.unwrap_or_default();
            let state = match info.state() {
                NamespaceState::Registered => "registered",
                NamespaceState::Deprecated => "deprecated",
                NamespaceState::Deleted => "deleted",
                NamespaceState::SoftDeleted => "soft-deleted",
                NamespaceState::Unspecified => "unknown",
            };
            self.namespaces.push(Namespace {
                name: info.name.into(),
                global: namespace.is_global_namespace,
                state,
                active: replication.active_cluster_name.into(),
                shares: info.data.get(replicator_types::namespace::Namespace::SHARES_KEY).map(|it| it.as_str().into()),
                clusters: replication.clusters.into_iter().map(|cluster| cluster.cluster_name.into()).collect(),
                failover_version: namespace.failover_version,
                canary: None,
                policy: UNKNOWN,
                availability: UNKNOWN,
                verified_at: None,
                reason: None,
            });
        }
        self.namespaces.sort_by(|left, right| left.name.cmp(&right.name));
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = ["CLUSTER", "VERSION", "ADDRESS", "LINK", "LAG (EVENTS)", "LAG (BYTES)", "LAG (TIME)"];
        let mut table = Table::new(&header);
        for cluster in &self.clusters {
            table.row([
                cluster.name.cell(),
                cluster.initial_failover_version.to_string(),
                cluster.address.cell(),
                if cluster.state == OTHER_DATABASE { "other database".into() } else { cluster.link.to_string() },
                cluster.format_count(|lag| lag.events),
                cluster.format_count(|lag| lag.bytes),
                cluster.format_lag_time(),
            ]);
        }
        self.headline.iter().try_for_each(|headline| writeln!(f, "{headline}\n"))?;
        writeln!(f, "{}Status as seen by cluster {}:\n\n{table}", self.findings, self.cluster)?;
        for cluster in &self.clusters {
            cluster.temporal.iter().try_for_each(|temporal| temporal.describe(&cluster.name, f))?;
        }
        let resyncs = Vec::from_iter(self.clusters.iter().filter_map(|it| Some((&it.name, it.resynced_runs?))));
        for (cluster, runs) in &resyncs {
            writeln!(f, "Resyncing cluster {cluster}: {} sent.", plural(*runs, "run"))?;
        }
        for CatchingUp { namespace, waits_for } in &self.catching_up {
            let others = Text::cells(waits_for, ", ");
            let others = if others.is_empty() { others } else { format!(", waiting for {others}") };
            writeln!(f, "Resyncing after a restore: namespace {namespace}{others}.")?;
        }
        for Removal { namespace, runs } in &self.removals {
            writeln!(f, "Being deleted: namespace {namespace}, about {} left.", plural(*runs, "run"))?;
        }
        if !(resyncs.is_empty() && self.catching_up.is_empty() && self.removals.is_empty()) {
            writeln!(f)?;
        }
        let mut table = Table::new(&["NAMESPACE", "ACTIVE", "CLUSTERS", "VERSION", "STATE", "VERIFIED"]);
        for namespace in &self.namespaces {
            let clusters = if namespace.global { Text::cells(&namespace.clusters, " ") } else { "local".to_owned() };
            table.row([
                namespace.name.cell(),
                if namespace.shares.is_some() { "(split)".into() } else { namespace.active.cell() },
                clusters,
                namespace.failover_version.to_string(),
                namespace.state.to_owned(),
                namespace
                    .verified_at
                    .clone()
                    .unwrap_or_else(|| if 1 < namespace.clusters.len() { "no" } else { "-" }.into()),
            ]);
        }
        table.fmt(f)?;
        for (name, shares) in self.namespaces.iter().filter_map(|it| Some((&it.name, it.shares.as_ref()?))) {
            write!(f, "\nNamespace {name} is split: {shares}.")?;
        }
        for (name, canary) in self.namespaces.iter().filter_map(|it| Some((&it.name, it.canary.as_ref()?))) {
            write!(f, "\nNamespace {name} has a canary {canary}.")?;
        }
        if self.namespaces.iter().any(|it| it.shares.is_some() || it.canary.is_some()) {
            writeln!(f)?;
        }
        let scrubs =
            Vec::from_iter(self.clusters.iter().filter(|it| it.temporal.is_none()).map(
                |it| match it.last_scrub_seconds {
                    Some(age) => format!(
                        "{} {} ago",
                        it.name,
                        reports::time::format_duration(std::time::Duration::from_secs(age as u64))
                    ),
                    None => format!("{} not yet", it.name),
                },
            ));
        if self.clusters.iter().any(|it| it.last_scrub_seconds.is_some()) {
            writeln!(f, "\nLast complete check of stored data: {}.", scrubs.join(", "))?;
        }
        if self.quorum.exists() {
            write!(f, "\nQuorum: {}", self.quorum.availability())?;
            let automatic = self.namespaces.iter().filter(|namespace| namespace.policy == "automatic");
            let automatic: Vec<_> = automatic.map(|namespace| namespace.name.clone()).collect();
            if !automatic.is_empty() {
                writeln!(f, "Namespaces with automatic failover: {}.", Text::cells(&automatic, ", "))?;
            }
        }
        if let Some(upgrade) = &self.upgrade {
            writeln!(f)?;
            upgrade.summarize(f)?;
        }
        self.collisions.iter().try_for_each(|collision| write!(f, "\nName collision: {}\n", collision.text))
    }
}

impl Cluster {
    /// Format one of the lag counts.
    fn format_count(&self, count: impl Fn(Lag) -> i64) -> String {
        match self.lag {
            Some(lag) if count(lag) > 0 || !self.is_lag_unknown => lag.format_count(count(lag)),
            _ if self.is_lag_unknown => "unknown".to_owned(),
            _ => "-".to_owned(),
        }
    }

    /// Format the lag time or, if the lag is unknown, the time since the last contact.
    fn format_lag_time(&self) -> String {
        let written = |time| format_duration(Duration::try_from_secs_f64(time).unwrap_or_default());
        match (self.is_lag_unknown, self.last_heard_seconds) {
            (true, Some(ago)) => format!("unknown, last contact {} ago", written(ago)),
            (true, None) => "unknown, no contact since startup".to_owned(),
            (false, _) => self.lag.map_or_else(|| "-".to_owned(), |lag| written(lag.seconds)),
        }
    }
}

impl Lag {
    /// Format a count, with `+` if it is a lower bound.
    fn format_count(self, count: i64) -> String {
        let more = if self.at_least { "+" } else { "" };
        format!("{count}{more}")
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Itself => "itself",
            Self::Connected => "connected",
            Self::Seeding => "resyncing",
            Self::Unreachable => "unreachable",
            Self::Gap => "needs resync",
            Self::Disabled => "disabled",
            Self::Unknown => "unknown",
        })
    }
}

const UNKNOWN: &str = "unknown";
const OTHER_DATABASE: &str = "other-database";
const NOT_MERIDIAN: &str = "The server is not Meridian, so findings and failover policies are unknown.";

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use prost::Message;
    use proto::temporal::api::{
        namespace::v1::NamespaceInfo,
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::ListNamespacesResponse,
    };
    use tonic::{Code, body::Body};

    use super::*;
    use crate::output::tests::HOSTILE;

    fn cluster(name: &str, version: i64, enabled: bool) -> ClusterMetadata {
        ClusterMetadata {
            cluster_name: name.into(),
            address: format!("127.0.0.1:7{}33", version + 1),
            initial_failover_version: version,
            is_connection_enabled: enabled,
            ..Default::default()
        }
    }

    fn namespace(name: &str, clusters: &[&str], version: i64) -> DescribeNamespaceResponse {
        let clusters: Vec<_> = clusters
            .iter()
            .map(|name| ClusterReplicationConfig { cluster_name: (*name).into(), ..Default::default() })
            .collect();
        DescribeNamespaceResponse {
            namespace_info: Some(NamespaceInfo { name: name.into(), state: 1, ..Default::default() }),
            is_global_namespace: 1 < clusters.len(),
            replication_config: Some(NamespaceReplicationConfig {
                active_cluster_name: clusters[0].cluster_name.clone(),
                clusters,
                ..Default::default()
            }),
            failover_version: version,
            ..Default::default()
        }
    }

    fn known(peers: Option<&[PeerStatus]>) -> ClusterStatus {
        let mut known = ClusterStatus::of("a".into(), wire::GetReplicationStatusResponse::default());
        let clusters =
            vec![cluster("c", 3, false), cluster("b", 2, true), cluster("a", 1, true), cluster("d", 4, true)];
        known.add_clusters(clusters, peers);
        known.add_namespaces(vec![namespace("orders", &["b", "a"], 12), namespace("mine", &["a"], 0)]);
        known.mark_unknown_lag();
        known
    }

    fn peers() -> Vec<PeerStatus> {
        let lag = Some(prost_types::Duration { seconds: 1, nanos: 250_000_000 });
        let (lag_tasks, lag_events, lag_bytes) = (Some(3), 7, 900);
        let name = "b".into();
        let status = PeerStatus {
            cluster_name: name,
            connected: true,
            lag_tasks,
            lag,
            lag_events,
            lag_bytes,
            ..Default::default()
        };
        vec![status]
    }

    /// The status of a server that has one namespace, and answers the calls whose path contains `failing` with `code`.
    async fn fetched(failing: &'static str, code: Code) -> Result<ClusterStatus, Failed> {
        let serve = move |request: http::Request<Body>| {
            let answer = match request.uri().path() {
                path if path.contains(failing) => tonic::Status::new(code, "no answer").into_http(),
                path if path.ends_with("/GetOverview") => tonic::Status::unimplemented("").into_http(),
                path if path.ends_with("/ListNamespaces") => {
                    let namespaces = vec![namespace("orders", &["a", "b"], 1)];
                    response(&ListNamespacesResponse { namespaces, ..Default::default() })
                }
                _ => response(&()),
            };
            std::future::ready(Ok::<_, tonic::Status>(answer))
        };
        let command = Status { watch: false, exit_code: false, address: "a:7233".into() };
        command.fetch_from(Transport::new(tower::service_fn(serve))).await
    }

    fn response(message: &impl Message) -> http::Response<Body> {
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        let frame = [&[0][..], &length, &message.encode_to_vec()].concat();
        tonic::Status::ok("").into_http::<()>().map(|()| Body::new(Full::<prost::bytes::Bytes>::from(frame)))
    }

    #[tokio::test]
    async fn the_status_is_one_call() {
        let serve = |request: http::Request<Body>| {
            assert!(request.uri().path().ends_with("/GetOverview"), "{}", request.uri());
            std::future::ready(Ok::<_, tonic::Status>(response(&Overview {
                cluster_name: "a".into(),
                ..Overview::default()
            })))
        };
        let command = Status { watch: false, exit_code: false, address: "a:7233".into() };
        let status = command.fetch_from(Transport::new(tower::service_fn(serve))).await.unwrap();
        assert_eq!(status.cluster.as_str(), "a");
    }

    #[tokio::test]
    async fn there_is_no_status_without_a_diagnosis() {
        let failed = fetched("/Diagnose", Code::Unavailable).await.unwrap_err();
        assert_eq!(failed.0, "cannot show the status: a:7233 is unavailable (no answer); try again");
    }

    #[tokio::test]
    async fn what_cannot_be_read_is_a_warning() {
        for (method, subject, policy) in [
            ("/GetQuorum", "The quorum and the failover policies", "unknown"),
            ("/GetUpgrade", "The releases of the processes", "manual"),
        ] {
            let status = fetched(method, Code::Unavailable).await.unwrap();
            let text = status.render(Output::Text);
            assert!(text.starts_with(&format!("WARNING (status): {subject} are unknown: no answer.\n")), "{text}");
            assert_eq!(status.namespaces[0].policy, policy);
        }
    }

    #[tokio::test]
    async fn a_temporal_server_has_a_status_without_findings() {
        let text = fetched("/meridian.", Code::Unimplemented).await.unwrap().render(Output::Text);
        assert!(text.starts_with("The server is not Meridian, so findings") && text.contains("orders"), "{text}");
    }

    #[test]
    fn text() {
        let expected = "\
Status as seen by cluster a:

CLUSTER  VERSION  ADDRESS         LINK         LAG (EVENTS)  LAG (BYTES)  LAG (TIME)
a        1        127.0.0.1:7233  itself       -             -            -
b        2        127.0.0.1:7333  connected    7             900          1.2 s
c        3        127.0.0.1:7433  disabled     -             -            -
d        4        127.0.0.1:7533  unreachable  -             -            -

NAMESPACE  ACTIVE  CLUSTERS  VERSION  STATE       VERIFIED
mine       a       local     0        registered  -
orders     b       b a       12       registered  no
";
        assert_eq!(known(Some(&peers())).render(Output::Text), expected);
    }

    #[test]
    fn a_name_collision_is_shown() {
        let mut known = known(Some(&peers()));
        known.collisions.push(Collision::of(NameCollision { text: "one name, two".into(), ..Default::default() }));
        let text = known.render(Output::Text);
        assert!(text.ends_with("12       registered  no\n\nName collision: one name, two\n"), "{text}");
    }

    #[test]
    fn names_stay_in_their_lines() {
        let mut known = known(None);
        known.add_namespaces(vec![namespace(HOSTILE, &["a", "b"], 1), namespace(&"long".repeat(99), &["a", "b"], 1)]);
        crate::output::tests::check(&known, 13);
        assert!(known.render(Output::Text).lines().all(|line| line.chars().count() < 100));
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&known(Some(&peers())).render(Output::Json)).unwrap();
        assert_eq!(
            value["clusters"][1]["lag"],
            serde_json::json!({"events": 7, "bytes": 900, "seconds": 1.25, "at_least": false})
        );
        assert_eq!(value["clusters"][3]["link"], "unreachable");
        assert_eq!(value["namespaces"][1]["failover_version"], 12);
    }

    #[test]
    fn lag_of_an_unreachable_active_cluster_is_unknown() {
        let line = |connected, lag_events, last_heard: Option<i64>| {
            let last_heard = last_heard.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
            let peer = PeerStatus { connected, lag_events, last_heard, lag_tasks: Some(0), ..peers().remove(0) };
            let text = known(Some(&[PeerStatus { lag_bytes: 0, lag: None, ..peer }])).render(Output::Text);
            let line = text.lines().find(|line| line.starts_with("b ")).unwrap_or_default().to_owned();
            line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).skip(3).collect::<Vec<_>>().join("|")
        };
        assert_eq!(line(true, 0, Some(0)), "connected|0|0|0 ms");
        assert_eq!(line(false, 0, Some(42)), "unreachable|unknown|unknown|unknown, last contact 42.0 s ago");
        assert_eq!(line(false, 7, None), "unreachable|7+|unknown|unknown, no contact since startup");
    }

    #[test]
    fn peers_awaited_after_a_restore_are_shown() {
        let suspended = wire::CatchingUp { namespace: "orders".into(), waits_for: vec!["b".into(), "c".into()] };
        let response = wire::GetReplicationStatusResponse { catching_up: vec![suspended], ..Default::default() };
        let known = ClusterStatus::of("a".into(), response);
        let text = known.render(Output::Text);
        assert!(text.contains("\nResyncing after a restore: namespace orders, waiting for b, c.\n"), "{text}");
    }

    #[test]
    fn resync_states_are_shown() {
        let link = |peer: PeerStatus| known(Some(&[peer])).clusters[1].link.to_string();
        let peer = PeerStatus { cluster_name: "b".into(), has_gap: true, ..Default::default() };
        assert_eq!(link(peer.clone()), "needs resync");
        assert_eq!(link(PeerStatus { connected: true, seeding_namespaces: 2, ..peer }), "resyncing");
    }

    #[test]
    fn a_server_that_reports_no_lag_is_still_shown() {
        let known = known(None);
        assert_eq!(known.clusters[1].link, Link::Unknown);
        assert_eq!(known.clusters[1].lag, None);
    }
}
