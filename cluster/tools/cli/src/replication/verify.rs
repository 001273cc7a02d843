//! `meridian replication verify`: compares a namespace in two clusters and lists the differences.

use std::{fmt, time::Duration};

use os::Failed;
use proto::meridian::verification::{
    v1 as wire,
    v1::{
        Kind, VerifyNamespaceRequest, verification_service_client::VerificationServiceClient,
        verify_namespace_response::Found,
    },
};
use replicator_types::time::{duration, proto_duration};
use reports::{
    text::{Text, plural},
    time,
};
use serde::Serialize;
use tonic::Status;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    failover::Missing,
    output::write_note,
};

/// Compare a namespace in two clusters, by the checksums in the record of every run.
///
/// Waits for replication that is in flight. A long comparison shows its progress, and resumes after a restart of either
/// cluster. Exits with 1 if runs differ. Also warns of anything else that a standby
/// lacks to take the namespace over.
#[derive(Debug, clap::Args)]
pub struct Verify {
    /// Namespace to compare.
    namespace: String,
    /// Cluster to compare with. Defaults to the namespace's other cluster, if there is only one.
    #[arg(long, value_name = "CLUSTER")]
    to: Option<String>,
    /// Maximum time to wait for replication that is in flight.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    patience: Duration,
    /// First have both clusters read all their stored events, items and tasks, and recompute their checksums.
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    address: Address,
}

/// How often, and at what interval, an interrupted comparison is resumed without progress: long enough for a restart.
const MAX_ATTEMPTS: u32 = 60;
const RETRY_DELAY: Duration = Duration::from_secs(1);

const DEEP: &str = "stored-data";

/// The result of the comparison.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Verified {
    /// Whether the two clusters have identical data.
    same: bool,
    runs_here: i64,
    runs_there: i64,
    shards: i32,
    different_shards: i32,
    /// The number of runs that differ, and how many of them were still changing.
    different: i64,
    moving: i64,
    /// Whether all earlier writes had been acknowledged at the last check.
    caught_up: bool,
    /// `stored-data` if all stored data was read, and `records` if only the checksums in the runs' records were compared.
    depth: &'static str,
    seconds: f64,
    differences: Vec<Difference>,
    /// What a standby lacks to take the namespace over.
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
struct Difference {
    workflow_id: Text,
    run_id: Text,
    moving: bool,
    /// Why one cluster is behind, if known.
    cause: Option<Text>,
    aspects: Vec<Aspect>,
}

#[derive(Debug, Serialize)]
struct Aspect {
    what: &'static str,
    here: Option<Text>,
    there: Option<Text>,
    first_event: Option<i64>,
}

impl Verify {
    /// Compare the clusters.
    ///
    /// # Errors
    ///
    /// [`Failed`], including when there is a difference that replication in flight does not explain.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let verified = self.compare_all().await?;
        verified.write(output)?;
        verified.check()
    }

    /// Compares a namespace with a peer, as a step of another command.
    pub(crate) async fn with_peer(address: &Address, namespace: &str, peer: &str) -> Result<Verified, Failed> {
        let patience = Duration::from_secs(10);
        Self { namespace: namespace.into(), to: Some(peer.into()), patience, deep: false, address: address.clone() }
            .compare_all()
            .await
    }

    async fn compare_all(&self) -> Result<Verified, Failed> {
        let mut client = VerificationServiceClient::new(self.address.connect().await?);
        let (mut verified, mut progress) = (Verified::default(), None);
        let mut attempts = 0;
        loop {
            let before = progress.clone();
            let Err(status) = self.compare(&mut client, &mut verified, &mut progress).await else { break };
            attempts = if progress == before { attempts + 1 } else { 1 };
            if progress.is_none() || !channel::is_transient(&status) || MAX_ATTEMPTS < attempts {
                return Err(self.address.failed(&format!("verify namespace {}", self.namespace), &status));
            }
            if attempts == 1 {
                write_note("The comparison was interrupted; resuming it.");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(verified)
    }

    /// Compares the runs that follow the last progress. Differences count once a progress or the summary covers them.
    async fn compare(
        &self,
        client: &mut VerificationServiceClient<Connection>,
        verified: &mut Verified,
        progress: &mut Option<wire::Progress>,
    ) -> Result<(), Status> {
        let request = VerifyNamespaceRequest {
            namespace: self.namespace.clone(),
            cluster_name: self.to.clone().unwrap_or_default(),
            patience: Some(proto_duration(self.patience)),
            resume: progress.clone(),
            deep: self.deep,
        };
        let mut stream = client.verify_namespace(request).await?.into_inner();
        let mut differences = Vec::new();
        while let Some(response) = stream.message().await? {
            match response.found {
                Some(Found::Difference(difference)) => differences.push(Difference::from(difference)),
                Some(Found::Progress(next)) => {
                    verified.differences.append(&mut differences);
                    let (runs, different) = next.summary.as_ref().map_or((0, 0), |it| (it.runs_here, it.different));
                    write_note(&format!("Compared {} so far. Different: {different}.", plural(runs, "run")));
                    *progress = Some(next);
                }
                Some(Found::Summary(summary)) => {
                    verified.differences.append(&mut differences);
                    verified.sum_up(&summary);
                    return Ok(());
                }
                None => {}
            }
        }
        Err(Status::unavailable("the server closed the stream early; try again"))
    }
}

impl Verified {
    /// Fails if there is a difference that replication in flight does not explain.
    pub(crate) fn check(&self) -> Result<(), Failed> {
        match self.different - self.moving {
            0 if self.moving == 0 || self.caught_up => Ok(()),
            0 => {
                Err(Failed("replication has not caught up, so it is unknown whether the clusters will converge".into()))
            }
            1 => Err(Failed("1 run differs".into())),
            different => Err(Failed(format!("{different} runs differ"))),
        }
    }

    /// How many runs this cluster has.
    pub(crate) fn runs(&self) -> i64 {
        self.runs_here
    }

    /// The workflow id and the run id of each run that differs.
    pub(crate) fn different_runs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.differences.iter().map(|run| (run.workflow_id.as_str(), run.run_id.as_str()))
    }

    /// Why a run differs, if that is known of any.
    pub(crate) fn first_cause(&self) -> Option<&Text> {
        self.differences.iter().find_map(|run| run.cause.as_ref())
    }

    fn sum_up(&mut self, summary: &wire::Summary) {
        *self = Self {
            same: summary.different == 0,
            runs_here: summary.runs_here,
            runs_there: summary.runs_there,
            shards: summary.shards,
            different_shards: summary.different_shards,
            different: summary.different,
            moving: summary.moving,
            caught_up: summary.caught_up,
            depth: if summary.deep { DEEP } else { "records" },
            seconds: duration(summary.took.as_ref()).as_secs_f64(),
            differences: std::mem::take(&mut self.differences),
            missing: summary.missing.iter().cloned().map(Missing::from).collect(),
        };
    }
}

impl From<wire::Difference> for Difference {
    fn from(difference: wire::Difference) -> Self {
        Self {
            workflow_id: difference.workflow_id.into(),
            run_id: difference.run_id.into(),
            moving: difference.moving,
            cause: text(difference.cause),
            aspects: difference.aspects.into_iter().map(Aspect::from).collect(),
        }
    }
}

impl From<wire::Aspect> for Aspect {
    fn from(aspect: wire::Aspect) -> Self {
        Self {
            what: match aspect.kind() {
                Kind::Missing => "missing",
                Kind::CurrentRun => "current-run",
                Kind::Status => "status",
                Kind::CurrentBranch => "current-branch",
                Kind::Branch => "branch",
                Kind::Events => "events",
                Kind::State => "state",
                Kind::Damage => "damage",
                Kind::Unspecified => "unknown",
            },
            here: text(aspect.here),
            there: text(aspect.there),
            first_event: Some(aspect.first_event_id).filter(|event| *event > 0),
        }
    }
}

fn text(text: String) -> Option<Text> {
    Some(text).filter(|text| !text.is_empty()).map(Text::from)
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for difference in &self.differences {
            write!(f, "{difference}")?;
        }
        for missing in &self.missing {
            writeln!(f, "Warning: {missing}.")?;
        }
        let Self { runs_here, runs_there, shards, different_shards, different, moving, seconds, .. } = self;
        // A comparison with Temporal is not by shards.
        let shards = match shards {
            0 => String::new(),
            _ => format!(" Shards that differed at first: {different_shards} of {shards}."),
        };
        writeln!(f, "Runs compared in {seconds:.2} s: {runs_here} here, {runs_there} there.{shards}")?;
        match self.depth {
            DEEP => writeln!(f, "Depth: both clusters have read all stored data, and recomputed its checksums.")?,
            _ => writeln!(f, "Depth: the checksums in the runs' records. With --deep, all stored data is read.")?,
        }
        if *different == 0 && self.missing.iter().any(|missing| missing.blocks_handover) {
            return writeln!(f, "The runs are consistent, but a standby is not ready to take the namespace over.");
        }
        if *different == 0 {
            return writeln!(f, "The clusters are consistent.");
        }
        writeln!(f, "Runs that differ: {different}. Still changing among them: {moving}.")?;
        if !self.caught_up {
            writeln!(f, "Replication has not caught up: try again, or increase --patience.")?;
        }
        Ok(())
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moving = if self.moving { ", still changing" } else { "" };
        writeln!(f, "Workflow {}, run {}{moving}:", self.workflow_id, self.run_id)?;
        for Aspect { what, here, there, first_event } in &self.aspects {
            let display = |side: &Option<Text>| side.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
            match first_event {
                Some(event) => writeln!(f, "  {what} of [{}] from event {event}", display(here))?,
                None => writeln!(f, "  {what}: {} here, {} there", display(here), display(there))?,
            }
        }
        match &self.cause {
            Some(cause) => writeln!(f, "  because {cause}\n"),
            None => writeln!(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_difference_is_shown() {
        let aspect = |kind: Kind, here: &str, there: &str, first_event_id| wire::Aspect {
            kind: kind.into(),
            here: here.into(),
            there: there.into(),
            first_event_id,
        };
        let difference = wire::Difference {
            workflow_id: "order-7".into(),
            run_id: "r".into(),
            aspects: vec![aspect(Kind::Status, "running", "zombie", 0), aspect(Kind::Events, "3@1", "3@1", 2)],
            moving: false,
            cause: "in quarantine in b: events are missing".into(),
            is_closed: false,
        };
        let mut verified = Verified { differences: vec![difference.into()], ..Verified::default() };
        let summary = wire::Summary { runs_here: 9, runs_there: 8, shards: 4, different: 1, ..Default::default() };
        verified.sum_up(&wire::Summary { different_shards: 1, caught_up: true, ..summary });
        let expected = "\
Workflow order-7, run r:
  status: running here, zombie there
  events of [3@1] from event 2
  because in quarantine in b: events are missing

Runs compared in 0.00 s: 9 here, 8 there. Shards that differed at first: 1 of 4.
Depth: the checksums in the runs' records. With --deep, all stored data is read.
Runs that differ: 1. Still changing among them: 0.
";
        assert_eq!(verified.render(Output::Text), expected);
        let value: serde_json::Value = serde_json::from_str(&verified.render(Output::Json)).unwrap();
        assert_eq!(value["differences"][0]["aspects"][1]["first_event"], 2);
        assert_eq!(value["same"], false);
    }
}
