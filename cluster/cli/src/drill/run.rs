//! `meridian drill run`: runs one or more drills and reports their progress.

use std::{
    env,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use proto::meridian::drill::v1::{
    Drill as Kept, State as KeptState, TellDrillRequest, drill_service_client::DrillServiceClient,
};
use replicator_types::time::Timestamp;
use system::{Signals, wall_clock};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{
    evidence::{Evidence, State, Trial},
    failovers::fail_back,
    sites::Sites,
    window::Window,
};
use crate::{
    CommandResult, Failed, Output,
    connection::Address,
    output::write_note,
    time::{self, format_duration, format_timestamp},
};

/// Scope and schedule of a drill.
#[derive(Debug, clap::Args)]
pub struct Run {
    /// Namespaces to fail over.
    #[arg(required = true)]
    namespaces: Vec<String>,
    /// Cluster to fail over to.
    #[arg(long, value_name = "CLUSTER")]
    pub(super) to: String,
    /// Use a forced failover, which does not coordinate with the active cluster. Failback is always graceful.
    #[arg(long)]
    pub(super) forced: bool,
    /// Number of groups to split the namespaces into. Groups fail over one after another.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    waves: u16,
    /// Time that the namespaces stay in the target cluster before failback.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    pub(super) stay: Duration,
    /// Maximum time that writes may be paused.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    pub(super) max_pause: Duration,
    /// Task queue whose workers must pick up a task after each failover. May be repeated. The task belongs to a
    /// workflow of type `meridian-drill`, which the workers do not need to register.
    #[arg(long, value_name = "TASK-QUEUE")]
    pub(super) workers: Vec<String>,
    /// Repeat the drill at this interval, measured from the start of the previous drill.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    every: Option<Duration>,
    /// Stop after this many drills.
    #[arg(long, requires = "every")]
    times: Option<usize>,
    /// Start drills only within this UTC window: `02:00-04:00`, or `Sat,Sun/02:00-04:00`. Waits for the window to open.
    #[arg(long, value_name = "HOURS", value_parser = Window::parse)]
    window: Option<Window>,
    /// Reason to record in the evidence.
    #[arg(long, default_value = "")]
    reason: String,
    /// Approver to record in the evidence. Defaults to the user who runs the drill.
    #[arg(long, value_name = "NAME")]
    approved_by: Option<String>,
    #[command(flatten)]
    address: Address,
}

/// A drill in progress.
pub(super) struct ActiveDrill<'a> {
    pub(super) id: String,
    pub(super) plan: &'a Run,
    pub(super) sites: &'a Sites,
    evidence: Mutex<Evidence>,
}

impl Run {
    /// Run the drills.
    ///
    /// # Errors
    ///
    /// [`Failed`], including when a drill does not pass.
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let mut signals = Signals::listen();
        let (mut drills, mut failed) = (0, 0);
        loop {
            if let Some(wait) =
                self.window.as_ref().map(|window| window.opens_in(wall_clock())).filter(|wait| !wait.is_zero())
            {
                write_note(&format!("meridian: the next drill starts in {}", format_duration(wait)));
                tokio::select! {
                    () = sleep(wait) => continue,
                    () = signals.stop_requested() => break,
                }
            }
            let began = Instant::now();
            let evidence = match self.once(&mut signals).await {
                Ok(evidence) => Some(evidence),
                // The next scheduled drill may still succeed.
                Err(problem) if self.every.is_some() => {
                    write_note(&format!("meridian: {problem}"));
                    None
                }
                Err(problem) => return Err(problem),
            };
            evidence.iter().try_for_each(|evidence| evidence.write(output))?;
            drills += 1;
            failed += usize::from(evidence.as_ref().is_none_or(|evidence| evidence.state != State::Passed));
            let Some(every) = self.every.filter(|_| self.times.is_none_or(|times| drills < times)) else { break };
            // An interrupt also cancels the remaining drills.
            if evidence.and_then(|evidence| evidence.finding).is_some_and(|finding| finding.as_str() == INTERRUPTED) {
                break;
            }
            tokio::select! {
                () = tokio::time::sleep_until(began + every) => {}
                () = signals.stop_requested() => break,
            }
        }
        match failed {
            0 => Ok(()),
            1 if drills == 1 => Err(Failed("the drill did not pass".into())),
            failed => Err(Failed(format!("{failed} of {drills} drills did not pass"))),
        }
    }

    async fn once(&self, signals: &mut Signals) -> Result<Evidence, Failed> {
        let sites = Sites::connect(&self.address).await?;
        let began = wall_clock();
        let id = new_id(began);
        let per_wave = self.namespaces.len().div_ceil(usize::from(self.waves)).max(1);
        let mut trials = Vec::new();
        for (place, namespace) in self.namespaces.iter().enumerate() {
            let known = sites.describe(namespace).await;
            let known = known.map_err(|status| self.address.failed("start the drill", &status))?;
            let replication = known.replication_config.unwrap_or_default();
            let original = replication.active_cluster_name;
            if !replication.clusters.iter().any(|cluster| cluster.cluster_name == self.to) || original == self.to {
                let text = format!(
                    "namespace {namespace} is active in {original}; a drill needs {} to be a standby cluster",
                    self.to
                );
                return Err(Failed(text));
            }
            let wave = place / per_wave + 1;
            trials.push(Trial {
                namespace: namespace.as_str().into(),
                home: original.into(),
                wave,
                ..Trial::default()
            });
        }
        let by = env::var("USER").or_else(|_| env::var("LOGNAME")).unwrap_or_else(|_| "unknown".to_owned());
        let evidence = Evidence {
            id: id.clone(),
            state: State::Running,
            began: format_timestamp(began),
            ended: None,
            approved_by: self.approved_by.clone().unwrap_or_else(|| by.clone()).into(),
            by: by.into(),
            reason: self.reason.as_str().into(),
            to: self.to.as_str().into(),
            forced: self.forced,
            finding: None,
            namespaces: trials,
        };
        let active_drill = ActiveDrill { id, plan: self, sites: &sites, evidence: Mutex::new(evidence) };
        active_drill.report_progress(began).await.map_err(|status| self.address.failed("start the drill", &status))?;
        write_note(&format!("meridian: drill {} started; abort it with `meridian drill abort {0}`", active_drill.id));
        let ended = tokio::select! {
            finding = active_drill.run_waves() => finding.map(|finding| (State::Failed, finding)),
            () = active_drill.until_aborted(began) => Some((State::Aborted, "an operator aborted it".to_owned())),
            () = signals.stop_requested() => Some((State::Aborted, INTERRUPTED.to_owned())),
        };
        let (state, finding) = ended.map_or((State::Passed, None), |(state, finding)| (state, Some(finding)));
        Ok(active_drill.end(began, state, finding).await)
    }
}

impl ActiveDrill<'_> {
    /// Read or modify the evidence.
    pub(super) fn with_evidence<T>(&self, access: impl FnOnce(&mut Evidence) -> T) -> T {
        access(&mut self.evidence.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn update_trial(&self, index: usize, note: impl FnOnce(&mut Trial)) {
        self.with_evidence(|evidence| note(&mut evidence.namespaces[index]));
    }

    /// Run the waves in order until one fails. Returns the finding of the failed wave.
    async fn run_waves(&self) -> Option<String> {
        let waves =
            self.with_evidence(|evidence| evidence.namespaces.iter().map(|trial| trial.wave).max().unwrap_or(0));
        for wave in 1..=waves {
            let of_wave = self.with_evidence(|evidence| {
                let all = evidence.namespaces.iter().enumerate().filter(|(_, trial)| trial.wave == wave);
                all.map(|(index, _)| index).collect::<Vec<_>>()
            });
            join_all(of_wave.iter().map(|index| self.run_trial(*index))).await;
            let found = self.with_evidence(|evidence| {
                let mut all =
                    evidence.namespaces.iter().filter_map(|trial| Some((&trial.namespace, trial.finding.as_ref()?)));
                all.next().map(|(namespace, finding)| format!("namespace {}: {}", namespace.as_str(), finding.as_str()))
            });
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Report the drill's progress periodically until an abort is requested.
    async fn until_aborted(&self, began: Timestamp) {
        loop {
            sleep(REPORT_INTERVAL).await;
            // A report may fail during a failover.
            if matches!(self.report_progress(began).await, Ok(true)) {
                return;
            }
        }
    }

    /// Fail back any namespace that is not in its original cluster, and record the result.
    async fn end(&self, began: Timestamp, state: State, finding: Option<String>) -> Evidence {
        let originals = self.with_evidence(|evidence| {
            let all = evidence.namespaces.iter();
            all.map(|trial| (trial.namespace.as_str().to_owned(), trial.home.as_str().to_owned())).collect::<Vec<_>>()
        });
        let returns = originals.iter().map(|(namespace, original)| fail_back(self.sites, namespace, original));
        let returns = join_all(returns).await;
        let (mut state, mut finding) = (state, finding);
        for (index, returned) in returns.into_iter().enumerate() {
            match returned {
                Ok(None) => {}
                Ok(Some(failover)) => self.update_trial(index, |trial| trial.back = Some(failover)),
                Err(why) => {
                    let text = format!("namespace {}: {why}", originals[index].0);
                    (state, finding) = (State::Failed, Some(text.clone()));
                    self.update_trial(index, |trial| trial.finding = Some(text.into()));
                }
            }
        }
        self.with_evidence(|evidence| {
            (evidence.state, evidence.finding) = (state, finding.map(Into::into));
            evidence.ended = Some(format_timestamp(wall_clock()));
        });
        if let Err(status) = self.report_progress(began).await {
            write_note(&format!(
                "meridian: cannot store the evidence in any cluster, so it is only printed here: {}",
                status.message()
            ));
        }
        self.with_evidence(|evidence| evidence.clone())
    }

    /// Store the drill's progress in a cluster. Returns whether an abort has been requested.
    async fn report_progress(&self, began: Timestamp) -> Result<bool, Status> {
        let drill = self.with_evidence(|evidence| Kept {
            id: evidence.id.clone(),
            state: match evidence.state {
                State::Running => KeptState::Running,
                State::Passed => KeptState::Passed,
                State::Failed => KeptState::Failed,
                State::Aborted => KeptState::Aborted,
            }
            .into(),
            began: Some(began.into()),
            told: Some(wall_clock().into()),
            namespaces: evidence.namespaces.iter().map(|trial| trial.namespace.as_str().to_owned()).collect(),
            finding: evidence.finding.as_ref().map(|finding| finding.as_str().to_owned()).unwrap_or_default(),
            is_to_abort: false,
            evidence: serde_json::to_vec(evidence).expect("evidence is serializable").into(),
        });
        let recorded = self.sites.call_any(REPORT_TIMEOUT, async |channel| {
            let request = TellDrillRequest { drill: Some(drill.clone()) };
            Ok(DrillServiceClient::new(channel).tell_drill(request).await?.into_inner().is_to_abort)
        });
        recorded.await
    }
}

/// Abort a drill whose process is gone.
pub(super) async fn clean_up(address: &Address, evidence: Evidence) -> Result<(), Failed> {
    let sites = Sites::connect(address).await?;
    let plan = Run {
        namespaces: Vec::new(),
        to: evidence.to.as_str().to_owned(),
        forced: evidence.forced,
        waves: 1,
        stay: Duration::ZERO,
        max_pause: Duration::ZERO,
        workers: Vec::new(),
        every: None,
        times: None,
        window: None,
        reason: String::new(),
        approved_by: None,
        address: address.clone(),
    };
    let began =
        evidence.began.parse::<prost_types::Timestamp>().map(|began| Timestamp::from(&began)).unwrap_or_default();
    let active_drill =
        ActiveDrill { id: evidence.id.clone(), plan: &plan, sites: &sites, evidence: Mutex::new(evidence) };
    let finding = "whoever carried it out was gone, and an operator aborted it".to_owned();
    let ended = active_drill.end(began, State::Aborted, Some(finding)).await;
    match ended.state {
        State::Aborted => Ok(()),
        _ => Err(Failed(ended.finding.map(|finding| finding.to_string()).unwrap_or_default())),
    }
}

/// A unique drill ID that sorts by time.
fn new_id(began: Timestamp) -> String {
    let digits: String = format_timestamp(began).chars().filter(char::is_ascii_digit).collect();
    let (day, time) = digits.split_at(8.min(digits.len()));
    format!("{day}-{time}-{:03}", began.0.div_euclid(1_000_000).rem_euclid(1_000))
}

const INTERRUPTED: &str = "it was interrupted";

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a progress report is retried.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The process that runs a drill is considered gone if it does not report for this long.
pub(super) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);
