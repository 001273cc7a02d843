//! The last backup of a cluster, as `meridian doctor` reports it.

use std::{fmt, time::Duration};

use proto::meridian::doctor::v1::{ClusterBackup, Finding, Severity};
use replicator_types::time::duration;
use serde::Serialize;

use crate::{
    text::Text,
    time::{format_duration, format_option, format_timestamp},
};

/// What is known of a cluster's last backup.
#[derive(Debug, Serialize)]
pub struct LastBackup {
    cluster: Text,
    /// Whether the cluster has told. If it has, and there is no time, no backup is recorded.
    is_known: bool,
    time: Option<String>,
    age_seconds: Option<u64>,
    tool: Option<Text>,
}

impl From<ClusterBackup> for LastBackup {
    fn from(ClusterBackup { cluster, last, age }: ClusterBackup) -> Self {
        let is_known = last.is_some();
        let (time, tool) = last.and_then(|it| Some((format_timestamp(it.time?.into()), it.tool.into()))).unzip();
        Self { cluster: cluster.into(), is_known, time, age_seconds: age.map(|it| duration(Some(&it)).as_secs()), tool }
    }
}

impl LastBackup {
    /// A warning, unless the backup is known to be at most this old.
    pub fn check(&self, max_age: Duration) -> Option<Finding> {
        if self.age_seconds.is_some_and(|age| Duration::from_secs(age) <= max_age) {
            return None;
        }
        let (cluster, max_age) = (self.cluster.as_str(), format_option(max_age));
        let advice = match self.is_known {
            true => {
                "Check the job that backs it up. After another tool, the job must run `meridian store record-backup`."
            }
            false => "The cluster does not respond, or cannot read its database.",
        };
        Some(Finding {
            severity: Severity::Warning.into(),
            check: "backups".into(),
            text: format!("No backup of cluster {cluster} is known from the last {max_age}."),
            advice: advice.into(),
            cluster: cluster.into(),
            ..Finding::default()
        })
    }
}

impl fmt::Display for LastBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Last backup of {}: ", self.cluster)?;
        match self {
            Self { time: Some(time), age_seconds: Some(age), tool: Some(tool), .. } => {
                write!(f, "{time}, {} ago, by {tool}.", format_duration(Duration::from_secs(*age)))
            }
            Self { is_known: true, .. } => f.write_str("none is recorded."),
            Self { is_known: false, .. } => f.write_str("unknown."),
        }
    }
}
