//! `meridian policy`: shows and sets the policies for automatic failover.

use std::{collections::BTreeMap, fmt, time::Duration};

use os::Failed;
use procedures::policies::{name, retry_activities};
use proto::{
    meridian::quorum::v1::{
        Durability as Kept, Governed, Mode, Policy, SetPolicyRequest, Share, quorum_service_client::QuorumServiceClient,
    },
    temporal::api::workflowservice::v1::{DescribeNamespaceRequest, workflow_service_client::WorkflowServiceClient},
};
use replicator_types::{
    namespace::Namespace,
    placement::Placement,
    time::{duration, proto_duration},
};
use reports::{table::Table, text::Text, time};
use serde::Serialize;

use super::{CommandResult, Output, connection::Address, group, output::write_note, quorum};

/// Show failover policies, or set the policy of one namespace. Omitted options keep their current values.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").multiple(true))]
pub struct SetPolicy {
    /// Namespace whose policy to show or set.
    namespace: Option<String>,
    /// Who initiates failovers: operators, operators acting on a recommendation, or the quorum.
    #[arg(long, value_enum, requires = "namespace", group = "change")]
    mode: Option<FailoverMode>,
    /// Clusters that may be active, in order of preference. For a new policy: the active cluster, then the others.
    #[arg(long, value_delimiter = ',', value_name = "CLUSTERS", requires = "namespace", group = "change")]
    order: Vec<String>,
    /// Failure detection speed. `fast` fails over within five seconds, sometimes unnecessarily. For a new policy:
    /// [default: normal]
    #[arg(long, value_enum, requires = "namespace", group = "change")]
    detection: Option<Detection>,
    /// Minimum time before the namespace leaves a cluster that is still serving, such as a slow one. For a new policy:
    /// [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "namespace", group = "change")]
    minimum_stay: Option<Duration>,
    /// Fail back automatically to the first cluster in the order once it is healthy again.
    #[arg(long, requires = "namespace", group = "change")]
    returns: bool,
    /// Disable automatic failback.
    #[arg(long, requires = "namespace", group = "change", conflicts_with = "returns")]
    no_returns: bool,
    /// Where a write must be durable before it is acknowledged: in the active cluster only, or also in a synchronous
    /// replica. If no replica confirms writes, `remote` continues without one and records that in the journal;
    /// `remote-or-wait` waits. When the mode becomes automatic: [default: remote]
    #[arg(long, value_enum, requires = "namespace", group = "change")]
    durability: Option<Durability>,
    /// How long a write waits before the synchronous replica counts as missing. For a new policy, and with 0s: 2s
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "namespace", group = "change")]
    replica_timeout: Option<Duration>,
    /// If every cluster with all acknowledged writes is lost, promote another one instead of waiting.
    #[arg(long, requires = "namespace", group = "change")]
    allow_data_loss: bool,
    /// Wait in that case. This is the default for a new policy.
    #[arg(long, requires = "namespace", group = "change", conflicts_with = "allow_data_loss")]
    no_allow_data_loss: bool,
    /// Promote no cluster that is not known to have been within this lag when the lost cluster's lease ended. The bound
    /// includes the 3 s of that lease. 0s removes the limit.
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "namespace", group = "change")]
    max_lag: Option<Duration>,
    /// After a forced or automatic failover, retry the activity attempts that the lost cluster had started at once, if
    /// their retry policy allows another. A worker that has survived may still be running the old attempt.
    #[arg(long, requires = "namespace")]
    retry_activities: bool,
    /// Leave those attempts to their timeouts. This is the default.
    #[arg(long, requires = "namespace", conflicts_with = "retry_activities")]
    no_retry_activities: bool,
    /// Reason to record in the quorum's journal.
    #[arg(long, default_value = "", requires = "change")]
    reason: String,
    #[command(flatten)]
    address: Address,
}

/// Who initiates the failovers of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum FailoverMode {
    /// Operators initiate failovers.
    Manual,
    /// Operators initiate failovers, and the quorum recommends when.
    Recommend,
    /// The quorum initiates failovers.
    Automatic,
}

/// Failure detection speed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Detection {
    /// Detect a failure after five seconds.
    Normal,
    /// Detect a failure within two seconds.
    Fast,
}

/// Where a write must be durable before it is acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Durability {
    /// In the active cluster only.
    Local,
    /// Also in a synchronous replica, as long as one is available.
    Remote,
    /// Also in a synchronous replica, even if writes must wait for one.
    RemoteOrWait,
}

impl SetPolicy {
    /// Show or set policies.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (mut known, may_be_outdated, unprotected) = match self.namespace.as_ref().filter(|_| self.is_change()) {
            Some(namespace) => (self.set(namespace).await?, false, Vec::new()),
            None => {
                let state = quorum::fetch_state(&self.address, "show policies").await?;
                (state.decisions.unwrap_or_default().namespaces, state.may_be_outdated, state.unprotected)
            }
        };
        if let Some(namespace) = self.namespace.as_ref().filter(|_| self.retry_activities || self.no_retry_activities) {
            set_retries(&self.address, namespace, self.retry_activities).await?;
        }
        let retrying = retrying(&self.address, self.namespace.as_deref()).await?;
        for (name, active) in &retrying {
            if known.iter().all(|it| it.name != *name) {
                known.push(Governed { name: name.clone(), holder: active.clone(), ..Governed::default() });
            }
        }
        let mut policies = Policies { policies: Vec::new(), may_be_outdated };
        for governed in known {
            if self.namespace.as_ref().is_none_or(|only| *only == governed.name) {
                let (shares, policy) = (shares_of(&governed), governed.policy.unwrap_or_default());
                policies.policies.push(PolicyRow {
                    retry_activities: retrying.contains_key(&governed.name),
                    unprotected: unprotected
                        .iter()
                        .find(|it| it.namespace == governed.name)
                        .map(|it| it.reason.as_str().into()),
                    namespace: governed.name.into(),
                    mode: name(policy.mode()),
                    active: governed.holder.into(),
                    order: policy.order.iter().map(|name| name.as_str().into()).collect(),
                    detection: if policy.is_fast { "fast" } else { "normal" },
                    minimum_stay_seconds: duration(policy.minimum_stay.as_ref()).as_secs(),
                    returns: policy.returns,
                    durability: procedures::policies::durability_name(policy.durability()),
                    confirmed_by: (!governed.partner.is_empty()
                        && governed.unconfirmed.is_empty()
                        && governed.lost.is_empty())
                    .then(|| governed.partner.into()),
                    shares,
                    paused: governed.is_paused,
                    allow_data_loss: policy.allows_data_loss,
                    replica_timeout_seconds: policy.replica_timeout.map(|time| duration(Some(&time)).as_secs_f64()),
                    max_lag_seconds: policy.max_lag.map(|time| duration(Some(&time)).as_secs_f64()),
                });
            }
        }
        policies.write(output)
    }

    async fn all(&self) -> Result<Vec<Governed>, Failed> {
        Ok(quorum::fetch_state(&self.address, "show policies").await?.decisions.unwrap_or_default().namespaces)
    }

    /// The fields that the server keeps on request, and whether their options were omitted.
    fn omitted(&self) -> [(&'static str, bool); 6] {
        [
            ("order", self.order.is_empty()),
            ("is_fast", self.detection.is_none()),
            ("minimum_stay", self.minimum_stay.is_none()),
            ("returns", !self.returns && !self.no_returns),
            ("durability", self.durability.is_none()),
            ("allows_data_loss", !self.allow_data_loss && !self.no_allow_data_loss),
        ]
    }

    fn is_change(&self) -> bool {
        self.mode.is_some()
            || self.omitted().iter().any(|(_, is_omitted)| !is_omitted)
            || self.replica_timeout.or(self.max_lag).is_some()
    }

    /// Set the policy. Returns the resulting policies.
    async fn set(&self, namespace: &str) -> Result<Vec<Governed>, Failed> {
        // The administrator of one namespace may set its policy without being allowed to read the quorum.
        let mode = match self.mode {
            None => self.current_mode(namespace).await?,
            Some(FailoverMode::Manual) => Mode::Unspecified,
            Some(FailoverMode::Recommend) => Mode::Recommend,
            Some(FailoverMode::Automatic) => Mode::Automatic,
        };
        let request = SetPolicyRequest {
            namespace: namespace.to_owned(),
            policy: Some(self.policy(mode)),
            reason: self.reason.clone(),
            keep: self
                .omitted()
                .into_iter()
                .filter(|(_, is_kept)| *is_kept)
                .map(|(field, _)| field.to_owned())
                .collect(),
        };
        let response = QuorumServiceClient::new(self.address.connect().await?).set_policy(request).await;
        let response = response.map_err(|status| self.address.failed("set the policy", &status))?.into_inner();
        if !response.notice.is_empty() {
            write_note(&format!("meridian: namespace {namespace}: {}", response.notice));
        }
        match response.governed {
            Some(governed) => Ok(vec![governed]),
            None if mode == Mode::Unspecified => Ok(self.all().await.unwrap_or_default()),
            None => self.all().await,
        }
    }

    async fn current_mode(&self, namespace: &str) -> Result<Mode, Failed> {
        let policy = self.all().await?.into_iter().find(|it| it.name == namespace).and_then(|it| it.policy);
        let missing = || Failed(format!("namespace {namespace} has no policy yet: --mode is required"));
        policy.map(|policy| policy.mode()).ok_or_else(missing)
    }

    fn policy(&self, mode: Mode) -> Policy {
        let chosen = self.durability.map(|durability| match durability {
            Durability::Local => Kept::Unspecified,
            Durability::Remote => Kept::Remote,
            Durability::RemoteOrWait => Kept::RemoteOrWait,
        });
        Policy {
            allows_data_loss: self.allow_data_loss,
            replica_timeout: self.replica_timeout.map(proto_duration),
            max_lag: self.max_lag.map(proto_duration),
            order: self.order.clone(),
            is_fast: self.detection == Some(Detection::Fast),
            minimum_stay: Some(proto_duration(self.minimum_stay.unwrap_or(config::Policy::MINIMUM_STAY))),
            returns: self.returns,
            ..procedures::policies::with_durability(mode, chosen)
        }
    }
}

pub(crate) async fn set_retries(address: &Address, namespace: &str, retries: bool) -> Result<(), Failed> {
    let updated = WorkflowServiceClient::new(address.connect().await?)
        .update_namespace(retry_activities(namespace, retries))
        .await;
    updated.map(drop).map_err(|status| address.failed(&format!("update namespace {namespace}"), &status))
}

/// The namespaces that have that option, with their active clusters. Witnesses have no namespaces.
pub(crate) async fn retrying(address: &Address, only: Option<&str>) -> Result<BTreeMap<String, String>, Failed> {
    let channel = address.connect().await?;
    let all = match only {
        None => group::namespaces(&channel).await,
        Some(name) => {
            let request = DescribeNamespaceRequest { namespace: name.into(), ..Default::default() };
            WorkflowServiceClient::new(channel).describe_namespace(request).await.map(|it| vec![it.into_inner()])
        }
    };
    let all = match all {
        Err(status) if matches!(status.code(), tonic::Code::NotFound | tonic::Code::Unimplemented) => Vec::new(),
        all => all.map_err(|status| address.failed("read the namespaces", &status))?,
    };
    let described = all.into_iter().filter_map(|it| it.namespace_info.zip(it.replication_config));
    let retrying =
        described.filter(|(info, _)| info.data.get(Namespace::RETRY_ACTIVITIES_KEY).is_some_and(|it| it == "true"));
    Ok(retrying.map(|(info, replication)| (info.name, replication.active_cluster_name)).collect())
}

/// The policies that are not `manual`, or once were not.
#[derive(Debug, Serialize)]
struct Policies {
    policies: Vec<PolicyRow>,
    /// The queried cluster may have missed decisions of the quorum, so each replica is only the last that it knows of.
    may_be_outdated: bool,
}

#[derive(Debug, Serialize)]
struct PolicyRow {
    namespace: Text,
    mode: &'static str,
    active: Text,
    order: Vec<Text>,
    detection: &'static str,
    minimum_stay_seconds: u64,
    returns: bool,
    durability: &'static str,
    /// The synchronous replica, which has every acknowledged write.
    confirmed_by: Option<Text>,
    /// Why zero RPO is not in force, if the policy asks for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    unprotected: Option<Text>,
    /// Of a split namespace. `active` and `confirmed_by` then describe the share of its home.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shares: Vec<ShareRow>,
    paused: bool,
    allow_data_loss: bool,
    retry_activities: bool,
    /// `None` for the default.
    replica_timeout_seconds: Option<f64>,
    max_lag_seconds: Option<f64>,
}

#[derive(Debug, Serialize)]
struct ShareRow {
    /// The workflow IDs; `None` if the server does not report them.
    ids: Option<Text>,
    active: Text,
    confirmed_by: Option<Text>,
}

fn shares_of(governed: &Governed) -> Vec<ShareRow> {
    let placement = Placement::from_wire(&governed.holder, governed.failover_version, &governed.version_map);
    let row = |share: &Share| ShareRow {
        ids: placement.as_ref().map(|it| it.share_of(&share.cluster.as_str().into()).to_string().into()),
        active: share.cluster.as_str().into(),
        confirmed_by: (!share.sync_replica.is_empty() && share.unconfirmed.is_empty() && share.lost.is_empty())
            .then(|| share.sync_replica.as_str().into()),
    };
    governed.shares.iter().map(row).collect()
}

impl PolicyRow {
    /// The options that differ from their defaults and have no column, each after a comma.
    fn options(&self) -> String {
        let options = [
            self.replica_timeout_seconds.map(|seconds| format!(", replica timeout {seconds}s")),
            self.max_lag_seconds.map(|seconds| format!(", max lag {seconds}s")),
            self.allow_data_loss.then(|| ", allows data loss".to_owned()),
            self.retry_activities.then(|| ", retries activities".to_owned()),
        ];
        options.into_iter().flatten().collect()
    }
}

impl Policies {
    /// The durability of a namespace or a share, with its synchronous replica.
    fn durability(&self, shown: &PolicyRow, replica: Option<&Text>) -> String {
        match (replica, shown.durability) {
            (Some(by), durability) if self.may_be_outdated => {
                format!("{durability} (last known replica: {})", by.cell())
            }
            (Some(by), durability) => format!("{durability} (replica: {})", by.cell()),
            (None, "local") => "local".to_owned(),
            (None, durability) if self.may_be_outdated => format!("{durability} (replica unknown)"),
            (None, durability) => format!("{durability} (no synchronous replica)"),
        }
    }
}

impl fmt::Display for Policies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.policies.is_empty() {
            return writeln!(f, "No policy is set: failover is manual.");
        }
        let mut table = Table::new(&[
            "NAMESPACE",
            "MODE",
            "ACTIVE",
            "ORDER",
            "DETECTION",
            "MINIMUM STAY",
            "FAILBACK",
            "DURABILITY",
        ]);
        for shown in &self.policies {
            let is_split = 1 < shown.shares.len();
            let replica = shown.shares.first().map_or(&shown.confirmed_by, |share| &share.confirmed_by).as_ref();
            let mode = if shown.paused { format!("{} (paused)", shown.mode) } else { shown.mode.to_owned() };
            table.row([
                shown.namespace.cell(),
                mode,
                if is_split { "(split)".into() } else { shown.active.cell() },
                Text::cells(&shown.order, " "),
                shown.detection.to_owned(),
                time::format_option(Duration::from_secs(shown.minimum_stay_seconds)),
                if shown.returns { "yes" } else { "no" }.to_owned(),
                if is_split { shown.durability.into() } else { self.durability(shown, replica) } + &shown.options(),
            ]);
        }
        table.fmt(f)?;
        if self.policies.iter().any(|it| 1 < it.shares.len()) {
            let mut table = Table::new(&["NAMESPACE", "SHARE", "ACTIVE", "DURABILITY"]);
            for shown in self.policies.iter().filter(|it| 1 < it.shares.len()) {
                for ShareRow { ids, active, confirmed_by } in &shown.shares {
                    let ids = ids.as_ref().map_or_else(|| "unknown".into(), Text::cell);
                    table.row([
                        shown.namespace.cell(),
                        ids,
                        active.cell(),
                        self.durability(shown, confirmed_by.as_ref()),
                    ]);
                }
            }
            write!(f, "\n{table}")?;
        }
        for PolicyRow { namespace, unprotected, .. } in &self.policies {
            unprotected
                .iter()
                .try_for_each(|reason| writeln!(f, "Zero RPO is not in force for {namespace}: {reason}."))?;
        }
        if self.may_be_outdated {
            writeln!(f, "This cluster may have missed decisions of the quorum. Ask another cluster.")?;
        }
        Ok(())
    }
}
