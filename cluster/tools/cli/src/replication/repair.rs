//! `meridian replication repair`: inspects one run in a cluster, and repairs or discards it.

use std::fmt;

use os::Failed;
use proto::meridian::verification::v1::{
    Remedy, RepairRunRequest, RunName, verification_service_client::VerificationServiceClient,
};
use reports::text::Text;
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address, output::confirm};

/// Inspect one run in the cluster at --address, and repair it if this cluster or a peer proves its content.
///
/// A cluster does that by itself for all damage that it finds. Use the options for a run that `meridian status` names as not
/// repaired. Exits with 1 if the run stays damaged.
#[derive(Debug, clap::Args)]
pub struct Repair {
    /// Namespace of the run.
    namespace: String,
    /// Workflow ID of the run.
    #[arg(long, value_name = "ID")]
    workflow_id: String,
    /// Run ID.
    #[arg(long, value_name = "ID")]
    run_id: String,
    /// Take the best copy that matches its checksums, although it may lack the latest writes.
    #[arg(long, conflicts_with = "discard")]
    accept: bool,
    /// Remove the damaged run from this cluster only.
    #[arg(long)]
    discard: bool,
    /// Skip the confirmation prompt of --accept and --discard.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    address: Address,
}

/// What became of the run.
#[derive(Debug, Serialize)]
struct Repaired {
    /// `intact`, `repaired`, `discarded` or `damaged`.
    outcome: &'static str,
    /// What is or was wrong.
    fault: Option<Text>,
    /// Why that is not repaired.
    obstacle: Option<Text>,
}

impl Repair {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let (remedy, question) = match (self.accept, self.discard) {
            (true, _) => (Remedy::Accept, Some("Take a copy that may lack acknowledged writes, or repeat some work?")),
            (_, true) => (Remedy::Discard, Some("Remove the run from this cluster for good?")),
            _ => (Remedy::Unspecified, None),
        };
        if question.is_some_and(|question| !self.yes && (output != Output::Text || !confirm(question))) {
            return Err(Failed("the run was not changed (use --yes to skip the prompt)".into()));
        }
        let run = Some(RunName { workflow_id: self.workflow_id.clone(), run_id: self.run_id.clone() });
        let request = RepairRunRequest { namespace: self.namespace.clone(), run, remedy: remedy.into(), compare: true };
        let response = VerificationServiceClient::new(self.address.connect().await?).repair_run(request).await;
        let damage = response.map_err(|status| self.address.failed("repair the run", &status))?.into_inner().damage;
        let obstacle = damage.as_ref().map(|it| it.obstacle.clone()).filter(|it| !it.is_empty()).map(Text::from);
        let outcome = match (&damage, &obstacle) {
            (None, _) => "intact",
            (_, Some(_)) => "damaged",
            _ if self.discard => "discarded",
            _ => "repaired",
        };
        let is_damaged = obstacle.is_some();
        Repaired { outcome, fault: damage.map(|it| it.fault.into()), obstacle }.write(output)?;
        if is_damaged { Err(Failed("the run is still damaged".into())) } else { Ok(()) }
    }
}

impl fmt::Display for Repaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.fault, &self.obstacle) {
            (None, _) => writeln!(f, "This cluster has nothing damaged of that run."),
            (Some(fault), None) => writeln!(f, "The run was damaged: {fault}. It is {} now.", self.outcome),
            (Some(fault), Some(obstacle)) => {
                writeln!(f, "The run is damaged: {fault}. It is not repaired, because {obstacle}.")
            }
        }
    }
}
