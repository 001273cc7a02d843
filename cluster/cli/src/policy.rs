//! `meridian policy`: shows and sets the policies for automatic failover.

use std::{fmt, time::Duration};

use proto::meridian::quorum::v1::{
    Durability as Kept, Governed, Mode, Policy, SetPolicyRequest, quorum_service_client::QuorumServiceClient,
};
use replicator_types::time::{duration, proto_duration};
use serde::Serialize;

use super::{
    CommandResult, Failed, Output, connection::Address, output::write_note, quorum, table::Table, text::Text, time,
};

/// Show failover policies, or set the policy of one namespace. Omitted options keep their current values.
#[derive(Debug, clap::Args)]
pub struct SetPolicy {
    /// Namespace whose policy to show or set.
    #[arg(required_if_eq_any = [("mode", "manual"), ("mode", "recommend"), ("mode", "automatic")])]
    namespace: Option<String>,
    /// Who initiates failovers: operators, operators acting on a recommendation, or the quorum.
    #[arg(long, value_enum)]
    mode: Option<FailoverMode>,
    /// Clusters that may be active, in order of preference. For a new policy: the active cluster, then the others.
    #[arg(long, value_delimiter = ',', value_name = "CLUSTERS", requires = "mode")]
    order: Vec<String>,
    /// Failure detection speed. `fast` fails over within five seconds, sometimes unnecessarily. For a new policy:
    /// [default: normal]
    #[arg(long, value_enum, requires = "mode")]
    detection: Option<Detection>,
    /// Minimum time before the namespace leaves a cluster that is still serving, such as a slow one. For a new policy:
    /// [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "mode")]
    minimum_stay: Option<Duration>,
    /// Fail back automatically to the first cluster in the order once it is healthy again.
    #[arg(long, requires = "mode")]
    returns: bool,
    /// Disable automatic failback.
    #[arg(long, requires = "mode", conflicts_with = "returns")]
    no_returns: bool,
    /// Where a write must be durable before it is acknowledged: in the active cluster only, or also in a synchronous
    /// replica. If no replica confirms writes, `remote` continues without one and records that in the journal;
    /// `remote-or-wait` waits. For a new policy: [default: local]
    #[arg(long, value_enum, requires = "mode")]
    durability: Option<Durability>,
    /// Reason to record in the quorum's journal.
    #[arg(long, default_value = "", requires = "mode")]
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
        let known = match self.mode.zip(self.namespace.as_ref()) {
            Some((mode, namespace)) => self.set(namespace, mode).await?,
            None => self.all().await?,
        };
        let mut policies = Policies { policies: Vec::new() };
        for governed in known {
            if self.namespace.as_ref().is_none_or(|only| *only == governed.name) {
                let policy = governed.policy.unwrap_or_default();
                policies.policies.push(PolicyRow {
                    namespace: governed.name.into(),
                    mode: name(policy.mode()),
                    active: governed.holder.into(),
                    order: policy.order.iter().map(|name| name.as_str().into()).collect(),
                    detection: if policy.is_fast { "fast" } else { "normal" },
                    minimum_stay_seconds: duration(policy.minimum_stay.as_ref()).as_secs(),
                    returns: policy.returns,
                    durability: match policy.durability() {
                        Kept::Unspecified => "local",
                        Kept::Remote => "remote",
                        Kept::RemoteOrWait => "remote-or-wait",
                    },
                    confirmed_by: (!governed.partner.is_empty()).then(|| governed.partner.into()),
                    paused: governed.is_paused,
                });
            }
        }
        policies.write(output)
    }

    async fn all(&self) -> Result<Vec<Governed>, Failed> {
        Ok(quorum::fetch_state(&self.address, "show policies").await?.decisions.unwrap_or_default().namespaces)
    }

    /// Set the policy. Returns the resulting policies.
    async fn set(&self, namespace: &str, mode: FailoverMode) -> Result<Vec<Governed>, Failed> {
        let is_kept = [
            ("order", self.order.is_empty()),
            ("is_fast", self.detection.is_none()),
            ("minimum_stay", self.minimum_stay.is_none()),
            ("returns", !self.returns && !self.no_returns),
            ("durability", self.durability.is_none()),
        ];
        let request = SetPolicyRequest {
            namespace: namespace.to_owned(),
            policy: Some(self.policy(mode)),
            reason: self.reason.clone(),
            keep: is_kept.into_iter().filter(|(_, is_kept)| *is_kept).map(|(field, _)| field.to_owned()).collect(),
        };
        let response = QuorumServiceClient::new(self.address.connect().await?).set_policy(request).await;
        let response = response.map_err(|status| self.address.failed("set the policy", &status))?.into_inner();
        if !response.notice.is_empty() {
            write_note(&format!("meridian: namespace {namespace}: {}", response.notice));
        }
        match response.governed {
            Some(governed) => Ok(vec![governed]),
            None if mode == FailoverMode::Manual => Ok(self.all().await.unwrap_or_default()),
            None => self.all().await,
        }
    }

    fn policy(&self, mode: FailoverMode) -> Policy {
        let mode = match mode {
            FailoverMode::Manual => Mode::Unspecified,
            FailoverMode::Recommend => Mode::Recommend,
            FailoverMode::Automatic => Mode::Automatic,
        };
        Policy {
            mode: mode.into(),
            order: self.order.clone(),
            is_fast: self.detection == Some(Detection::Fast),
            minimum_stay: Some(proto_duration(self.minimum_stay.unwrap_or(config::Policy::MINIMUM_STAY))),
            returns: self.returns,
            durability: match self.durability.unwrap_or(Durability::Local) {
                Durability::Local => Kept::Unspecified,
                Durability::Remote => Kept::Remote,
                Durability::RemoteOrWait => Kept::RemoteOrWait,
            }
            .into(),
        }
    }
}

/// The name of a mode, as accepted by `--mode`.
pub fn name(mode: Mode) -> &'static str {
    match mode {
        Mode::Unspecified => "manual",
        Mode::Recommend => "recommend",
        Mode::Automatic => "automatic",
    }
}

/// The policies that are not `manual`, or once were not.
#[derive(Debug, Serialize)]
struct Policies {
    policies: Vec<PolicyRow>,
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
    paused: bool,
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
            let mode = if shown.paused { format!("{} (paused)", shown.mode) } else { shown.mode.to_owned() };
            table.row([
                shown.namespace.cell(),
                mode,
                shown.active.cell(),
                Text::cells(&shown.order, " "),
                shown.detection.to_owned(),
                time::format_option(Duration::from_secs(shown.minimum_stay_seconds)),
                if shown.returns { "yes" } else { "no" }.to_owned(),
                match (&shown.confirmed_by, shown.durability) {
                    (Some(by), durability) => format!("{durability} (replica: {})", by.cell()),
                    (None, "local") => "local".to_owned(),
                    (None, durability) => format!("{durability} (no synchronous replica)"),
                },
            ]);
        }
        table.fmt(f)
    }
}
