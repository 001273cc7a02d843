//! `meridian policy`: when a namespace moves by itself.

use std::{fmt, time::Duration};

use proto::meridian::quorum::v1::{
    Durability as Kept, Governed, Mode, Policy, SetPolicyRequest, quorum_service_client::QuorumServiceClient,
};
use replicator_types::time::{duration, proto_duration};
use serde::Serialize;

use super::{Answer, Failed, Output, answer::write_note, connection::Address, quorum, table::Table, text::Text, time};

/// Show when namespaces move by themselves, or say it of one. Options that are not given stay as they are.
#[derive(Debug, clap::Args)]
pub struct SetPolicy {
    /// The namespace.
    #[arg(required_if_eq_any = [("mode", "manual"), ("mode", "recommend"), ("mode", "automatic")])]
    namespace: Option<String>,
    /// Who moves it: operators, operators who are told when they should, or the quorum.
    #[arg(long, value_enum)]
    mode: Option<Who>,
    /// Clusters that may have it, the most wanted first. For a new policy: the active one, then the others.
    #[arg(long, value_delimiter = ',', value_name = "CLUSTERS", requires = "mode")]
    order: Vec<String>,
    /// How soon trouble counts. `fast` moves within five seconds, and sometimes without need. For a new policy: [default: normal]
    #[arg(long, value_enum, requires = "mode")]
    detection: Option<Detection>,
    /// How long it stays in a cluster that still serves, whatever another one offers. For a new policy: [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "mode")]
    minimum_stay: Option<Duration>,
    /// Let it go back to the first cluster of the order when that is well again.
    #[arg(long, requires = "mode")]
    returns: bool,
    /// Let it stay where it is when that cluster is well again.
    #[arg(long, requires = "mode", conflicts_with = "returns")]
    no_returns: bool,
    /// Who has a write when its caller is told of it: the cluster that took it, or another one, too. If none confirms it,
    /// `remote` goes on alone, and the journal says so; `remote-or-wait` waits. For a new policy: [default: local]
    #[arg(long, value_enum, requires = "mode")]
    durability: Option<Durability>,
    /// Why, for the journal.
    #[arg(long, default_value = "", requires = "mode")]
    reason: String,
    #[command(flatten)]
    address: Address,
}

/// Who moves a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Who {
    /// Operators.
    Manual,
    /// Operators, who are told when they should.
    Recommend,
    /// The quorum.
    Automatic,
}

/// How soon trouble counts.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Detection {
    /// After five seconds.
    Normal,
    /// Within two.
    Fast,
}

/// Who has a write when its caller is told of it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Durability {
    /// The cluster that took it.
    Local,
    /// Another one, too, as long as one confirms it.
    Remote,
    /// Another one, too.
    RemoteOrWait,
}

impl SetPolicy {
    /// Do what was asked.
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
                policies.policies.push(Shown {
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
        Ok(quorum::ask(&self.address, "show policies").await?.decisions.unwrap_or_default().namespaces)
    }

    /// Answers what is decided afterwards.
    async fn set(&self, namespace: &str, mode: Who) -> Result<Vec<Governed>, Failed> {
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
        let answer = QuorumServiceClient::new(self.address.connect().await?).set_policy(request).await;
        let answer = answer.map_err(|status| self.address.failed("set the policy", &status))?.into_inner();
        if !answer.notice.is_empty() {
            write_note(&format!("meridian: namespace {namespace}: {}", answer.notice));
        }
        match answer.governed {
            Some(governed) => Ok(vec![governed]),
            None if mode == Who::Manual => Ok(self.all().await.unwrap_or_default()),
            None => self.all().await,
        }
    }

    fn policy(&self, mode: Who) -> Policy {
        let mode = match mode {
            Who::Manual => Mode::Unspecified,
            Who::Recommend => Mode::Recommend,
            Who::Automatic => Mode::Automatic,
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

/// A mode as `--mode` takes it.
pub fn name(mode: Mode) -> &'static str {
    match mode {
        Mode::Unspecified => "manual",
        Mode::Recommend => "recommend",
        Mode::Automatic => "automatic",
    }
}

/// Policies that are not `manual`, or once were not.
#[derive(Debug, Serialize)]
struct Policies {
    policies: Vec<Shown>,
}

#[derive(Debug, Serialize)]
struct Shown {
    namespace: Text,
    mode: &'static str,
    active: Text,
    order: Vec<Text>,
    detection: &'static str,
    minimum_stay_seconds: u64,
    returns: bool,
    durability: &'static str,
    /// The cluster that has everything that callers were promised.
    confirmed_by: Option<Text>,
    paused: bool,
}

impl fmt::Display for Policies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.policies.is_empty() {
            return writeln!(f, "Operators move it: no policy was set.");
        }
        let mut table = Table::new(&[
            "NAMESPACE",
            "MODE",
            "ACTIVE",
            "ORDER",
            "DETECTION",
            "STAYS AT LEAST",
            "RETURNS",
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
                time::option(Duration::from_secs(shown.minimum_stay_seconds)),
                if shown.returns { "yes" } else { "no" }.to_owned(),
                match (&shown.confirmed_by, shown.durability) {
                    (Some(by), durability) => format!("{durability} (in {})", by.cell()),
                    (None, "local") => "local".to_owned(),
                    (None, durability) => format!("{durability} (alone now)"),
                },
            ]);
        }
        table.fmt(f)
    }
}
