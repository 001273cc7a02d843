//! `meridian upgrade`: the releases that a cluster's processes run, and the end of an upgrade.

use std::{collections::BTreeMap, fmt};

use os::Failed;
use proto::meridian::lifecycle::{
    v1 as wire,
    v1::{FinalizeUpgradeRequest, GetUpgradeRequest, lifecycle_service_client::LifecycleServiceClient},
};
use reports::{table::Table, text::Text};
use serde::Serialize;

use super::{CommandResult, Output, connection::Address};

/// Commands for an upgrade without a stop.
#[derive(Debug, clap::Subcommand)]
pub enum Upgrade {
    /// Show the release of each process, and what is pending.
    Status(UpgradeArgs),
    /// Let the cluster write the new release's format. Every process must run that release. Afterwards the earlier one
    /// can no longer use the database.
    Finalize(UpgradeArgs),
}

/// Selects the cluster.
#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    #[command(flatten)]
    address: Address,
}

/// The state of a cluster's upgrade.
#[derive(Debug, Serialize)]
pub(crate) struct UpgradeStatus {
    state: State,
    /// The format that the cluster writes.
    format: u32,
    /// The oldest release that is known to support it.
    finalized_by: Text,
    processes: Vec<Process>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    /// The cluster writes the newest format of its processes.
    Finalized,
    /// Only some processes support a newer format.
    InProgress,
    /// All of them do.
    ReadyToFinalize,
}

#[derive(Debug, Serialize)]
struct Process {
    address: Text,
    host: Text,
    release: Text,
    /// The newest format that its release supports.
    format: u32,
}

impl Upgrade {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (Self::Status(UpgradeArgs { address }) | Self::Finalize(UpgradeArgs { address })) = self;
        let mut client = LifecycleServiceClient::new(address.connect().await?);
        let (doing, response) = match self {
            Self::Status(_) => ("show the upgrade", client.get_upgrade(GetUpgradeRequest {}).await),
            Self::Finalize(_) => ("finalize the upgrade", client.finalize_upgrade(FinalizeUpgradeRequest {}).await),
        };
        UpgradeStatus::of(response.map_err(|status| address.failed(doing, &status))?.into_inner()).write(output)
    }
}

impl UpgradeStatus {
    pub(crate) fn of(status: wire::UpgradeStatus) -> Self {
        let formats = || status.processes.iter().map(|process| process.format);
        let state = match formats().max().filter(|newest| status.format < *newest) {
            None => State::Finalized,
            Some(newest) if formats().all(|format| format == newest) => State::ReadyToFinalize,
            Some(_) => State::InProgress,
        };
        let process = |it: wire::ProcessRelease| Process {
            address: it.address.into(),
            host: it.host.into(),
            release: it.release.into(),
            format: it.format,
        };
        Self {
            state,
            format: status.format,
            finalized_by: status.finalized_by.into(),
            processes: status.processes.into_iter().map(process).collect(),
        }
    }

    /// Writes the releases in one line, and then what is pending.
    pub(crate) fn summarize(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        self.processes.iter().for_each(|process| *counts.entry(process.release.cell()).or_default() += 1);
        let releases = counts.iter().map(|(release, count)| match self.processes.len() {
            1 => release.clone(),
            all => format!("{release} on {count} of {all} processes"),
        });
        writeln!(f, "Release: {}. Data format: {}.", Vec::from_iter(releases).join(", "), self.format)?;
        match self.state {
            State::Finalized => Ok(()),
            State::InProgress => writeln!(f, "Upgrade in progress: upgrade the other processes, or roll back."),
            State::ReadyToFinalize => writeln!(f, "Upgrade pending: run `meridian upgrade finalize`, or roll back."),
        }
    }
}

impl fmt::Display for UpgradeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["ADDRESS", "HOST", "RELEASE", "NEWEST FORMAT"]);
        for process in &self.processes {
            table.row([
                process.address.cell(),
                process.host.cell(),
                process.release.cell(),
                process.format.to_string(),
            ]);
        }
        writeln!(f, "{table}")?;
        self.summarize(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_is_pending() {
        let summary = |format, formats: &[u32]| {
            let process = |format: &u32| wire::ProcessRelease {
                release: format!("0.{}.0", format + 2),
                format: *format,
                ..Default::default()
            };
            let processes = formats.iter().map(process).collect();
            let text = UpgradeStatus::of(wire::UpgradeStatus { format, processes, ..Default::default() }).to_string();
            text[text.find("Release:").unwrap()..].to_owned()
        };
        assert_eq!(summary(3, &[3]), "Release: 0.5.0. Data format: 3.\n");
        assert_eq!(
            summary(3, &[3, 4, 4]),
            "Release: 0.5.0 on 1 of 3 processes, 0.6.0 on 2 of 3 processes. Data format: 3.\n\
             Upgrade in progress: upgrade the other processes, or roll back.\n"
        );
        assert!(summary(3, &[4, 4]).ends_with("run `meridian upgrade finalize`, or roll back.\n"));
    }
}
