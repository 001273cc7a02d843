//! `meridian evacuate` and `meridian failback`: the servers move the namespaces, and the command shows their progress.

use std::{process::ExitCode, time::Duration};

use os::Failed;
use proto::meridian::evacuation::v1::{
    AbortEvacuationRequest, Evacuation, EvacuationRequest, ListEvacuationsRequest, Selector,
    evacuation_service_client::EvacuationServiceClient,
};
use replicator_types::command_line::CommandLine;
use replicator_types::time::proto_duration;
use reports::{
    evacuation::{Progress, Report, is_running, label, total_loss},
    text::plural,
};
use tokio::time::{Instant, sleep};

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    failover::HandoverLimits,
    output::confirm,
    progress::{Bar, note},
    terminal::Signals,
};

/// Move all namespaces that are active in a cluster to other clusters, without data loss. The quorum gives the cluster none
/// again until `meridian failback`.
///
/// Any cluster can be asked. The servers carry it out, so Ctrl-C only stops watching. Exits with 1 if a namespace has not moved.
#[derive(Debug, clap::Args)]
pub struct Evacuate {
    /// Target of all namespaces. By default, each goes to the first cluster that is ready, in the order of its policy.
    #[arg(long, value_name = "CLUSTER", conflicts_with_all = ["watch", "abort"])]
    to: Option<String>,
    /// Also give the cluster's workers no more tasks, in all its namespaces. Attempts that are running finish.
    #[arg(long, conflicts_with_all = ["watch", "abort"])]
    workers: bool,
    /// Recognise those workers by their identities, wherever they are connected; `*` stands for any text. May be repeated.
    #[arg(long = "worker-identity", value_name = "PATTERN", requires = "workers")]
    worker_identities: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// Bring back the namespaces that an evacuation, or a failover during an outage, has taken from a cluster, and give its workers
/// tasks again.
///
/// Any cluster can be asked. The servers carry it out, so Ctrl-C only stops watching. Exits with 1 if a namespace has not moved.
#[derive(Debug, clap::Args)]
pub struct Failback {
    #[command(flatten)]
    options: Options,
}

/// Selects namespaces, each with the rest of its group.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Selection {
    /// Only the namespaces whose name matches; `*` stands for any text. May be repeated.
    #[arg(short = 'n', long = "namespace", value_name = "PATTERN")]
    patterns: Vec<String>,
    /// Only the namespaces whose data has this entry. May be repeated; all must match.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
}

#[derive(Debug, clap::Args)]
struct Options {
    /// The cluster.
    cluster: String,
    #[command(flatten)]
    selection: Selection,
    /// Only show where each namespace would go, and what would be lost. Exits with 3 if something is in the way.
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// Do not coordinate with the active cluster. First shows what would be lost, and asks for confirmation.
    #[arg(long, visible_alias = "forced")]
    force: bool,
    /// Skip the confirmation prompt.
    #[arg(long, requires = "force")]
    yes: bool,
    /// Only follow the cluster's latest evacuation or failback.
    #[arg(long, conflicts_with_all = ["plan", "force", "patterns", "labels", "abort"])]
    watch: bool,
    /// Abort the one in progress. Namespaces that have moved stay where they are.
    #[arg(long, conflicts_with_all = ["plan", "force", "patterns", "labels"])]
    abort: bool,
    /// Number of namespaces that move to a cluster at a time. [default: 16, or 64 by force]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: Option<u16>,
    #[command(flatten)]
    limits: HandoverLimits,
    /// A third cluster that is lost: do not wait for its last writes. May be repeated.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "force")]
    without: Vec<String>,
    #[command(flatten)]
    address: Address,
}

type Client = EvacuationServiceClient<Connection>;

impl Selection {
    pub(crate) fn selector(&self) -> Selector {
        Selector { patterns: self.patterns.clone(), labels: self.labels.iter().cloned().collect() }
    }
}

impl Evacuate {
    /// Plan, start, watch or abort an evacuation.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let request = EvacuationRequest {
            to_cluster: self.to.clone().unwrap_or_default(),
            excludes_workers: self.workers,
            worker_identities: self.worker_identities.clone(),
            ..self.options.request()
        };
        self.options.run("evacuate", request, output).await
    }
}

impl Failback {
    /// Plan, start, watch or abort a failback.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        self.options.run("failback", EvacuationRequest { is_failback: true, ..self.options.request() }, output).await
    }
}

impl Options {
    fn request(&self) -> EvacuationRequest {
        EvacuationRequest {
            cluster: self.cluster.clone(),
            is_forced: self.force,
            selector: Some(self.selection.selector()),
            parallel: self.parallel.unwrap_or(0).into(),
            max_pause: Some(proto_duration(self.limits.max_pause)),
            catch_up: Some(proto_duration(self.limits.catch_up)),
            without_clusters: self.without.clone(),
            ..EvacuationRequest::default()
        }
    }

    async fn run(&self, command: &'static str, request: EvacuationRequest, output: Output) -> Result<ExitCode, Failed> {
        let (mut client, cluster) = (Client::new(self.address.connect().await?), &self.cluster);
        let doing = format!("{} cluster {cluster}", if request.is_failback { "fail back to" } else { "evacuate" });
        let failed = |status| self.address.failed(&doing, &status);
        if self.plan {
            let plan = client.plan_evacuation(request).await.map_err(failed)?.into_inner();
            Report::of(&plan).write(output)?;
            let is_clear = plan.moves.iter().all(|it| it.reason.is_empty()) && plan.orphaned_queues.is_empty();
            return Ok(ExitCode::from(if is_clear { 0 } else { EXIT_BLOCKED }));
        }
        if self.force && !self.yes {
            self.confirm_loss(&client.plan_evacuation(request.clone()).await.map_err(failed)?.into_inner(), output)?;
        }
        let started = if self.watch {
            self.latest(&mut client).await?
        } else if self.abort {
            let response = client.abort_evacuation(AbortEvacuationRequest { cluster: cluster.clone() }).await;
            response.map_err(|status| self.address.failed("abort", &status))?.into_inner()
        } else {
            client.start_evacuation(request).await.map_err(failed)?.into_inner()
        };
        if self.yes {
            note(&total_loss(&started));
        }
        let again = CommandLine::new(command).operand(cluster);
        let [watch, abort] = ["--watch", "--abort"].map(|flag| again.clone().flag(flag));
        let going_on = |why: &str| Failed(format!("{why}; the servers go on. Use `{watch}`, or `{abort}`"));
        let mut signals = Signals::listen();
        let ended = tokio::select! {
            ended = self.follow(client, started) => ended.map_err(|failed| going_on(&failed.0))?,
            () = signals.stop_requested() => return Err(going_on("interrupted")),
        };
        Report::of(&ended).write(output)?;
        let Progress { total, moved, .. } = Progress::of(&ended);
        match total - moved {
            left if left == 0 || self.abort => Ok(ExitCode::SUCCESS),
            left => Err(Failed(format!("{} not moved; `{again}` tries again", plural(left, "namespace")))),
        }
    }

    fn confirm_loss(&self, plan: &Evacuation, output: Output) -> Result<(), Failed> {
        note(&total_loss(plan));
        if let Some(blocked) = plan.moves.iter().find(|it| !it.reason.is_empty()) {
            note(&format!("warning: namespace {}: {}; --plan shows all", blocked.namespace, blocked.reason));
        }
        if output == Output::Json {
            return Err(Failed("cannot prompt with --output json: use --yes".into()));
        }
        match confirm(&format!("Force a failover of {}?", plural(plan.moves.len(), "namespace"))) {
            true => Ok(()),
            false => {
                Err(Failed(format!("nothing was changed in cluster {} (use --yes to skip the prompt)", self.cluster)))
            }
        }
    }

    async fn latest(&self, client: &mut Client) -> Result<Evacuation, Failed> {
        let all = client
            .list_evacuations(ListEvacuationsRequest {})
            .await
            .map_err(|status| self.address.failed("watch", &status))?;
        all.into_inner()
            .by_cluster
            .remove(&self.cluster)
            .ok_or_else(|| Failed(format!("cluster {} was never evacuated", self.cluster)))
    }

    /// Returns the evacuation once it has ended. The process that is asked may restart meanwhile.
    async fn follow(&self, mut client: Client, mut known: Evacuation) -> Result<Evacuation, Failed> {
        let (mut bar, mut heard) = (Bar::new("moving".into(), "namespaces"), Instant::now());
        while is_running(&known) {
            let Progress { total, moved, failed } = Progress::of(&known);
            bar.show(i64::try_from(moved + failed).unwrap_or(0), i64::try_from(total).unwrap_or(0));
            sleep(POLL_INTERVAL).await;
            match self.latest(&mut client).await {
                Ok(latest) if known.number < latest.number => {
                    return Err(Failed("a later evacuation or failback has replaced this one".into()));
                }
                Ok(latest) if known.number == latest.number => (known, heard) = (latest, Instant::now()),
                Err(failed) if PATIENCE < heard.elapsed() => return Err(failed),
                // Another process of the cluster may not know of it yet.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(known)
    }
}

/// Exit code of `--plan` if something is in the way.
const EXIT_BLOCKED: u8 = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

const PATIENCE: Duration = Duration::from_secs(15);
