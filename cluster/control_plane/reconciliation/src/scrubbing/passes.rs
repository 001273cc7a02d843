//! The scrubber's background work: passes over all stored data, and the repair of what any reader has found.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::{BoxFuture, join5};
use integrity::{Pass, Step, Suspect};
use multi_host::operator_calls::failure_status;
use proto::meridian::verification::v1::{self as wire, CheckRunsResponse, Damage, RepairRunRequest, RunName, Scrubs};
use replicator::{
    ids::{RunKey, ShardId},
    namespace::Namespace,
    task::{Category, TaskKey},
};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Status;
use tracing::{info, warn};

use super::{
    copies::name_of,
    planning::{describe, unavailable},
    repairing::{REPAIR_IS_OFF, repair_run},
};
use crate::Reconciler;

/// Scrubs for as long as the process runs.
pub fn scrub(here: Reconciler) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let scrubber = Scrubber { here, needs_pass: Notify::new() };
        let (sacrifices, quarantine) = (scrubber.here.settle_sacrifices(), scrubber.here.follow_quarantine());
        join5(scrubber.follow_suspects(), scrubber.make_passes(), scrubber.retry_findings(), sacrifices, quarantine)
            .await;
    })
}

struct Scrubber {
    here: Reconciler,
    /// Damage seldom comes alone, and only a pass finds the run whose task was damaged.
    needs_pass: Notify,
}

impl Scrubber {
    async fn follow_suspects(&self) {
        // A reader meets the same damage again and again while it cannot be repaired.
        let mut followed = BTreeMap::<Suspect, Instant>::new();
        // Tasks that wait for the repair to be turned back on. A reader that has passed them does not report them again.
        let mut kept = BTreeSet::<Suspect>::new();
        loop {
            let arrivals = self.here.scrubbing.store.suspects.take();
            let mut suspects = if kept.is_empty() {
                arrivals.await
            } else {
                timeout(SUSPECT_INTERVAL, arrivals).await.unwrap_or_default()
            };
            if self.here.history.repairs_automatically() {
                suspects.append(&mut kept);
            }
            followed.retain(|_, at| at.elapsed() < SUSPECT_INTERVAL);
            for suspect in suspects {
                if followed.contains_key(&suspect) || kept.contains(&suspect) {
                    continue;
                }
                match self.follow(&suspect).await {
                    Ok(Followed::Intact) => {}
                    Ok(Followed::Repaired) => {
                        self.needs_pass.notify_one();
                        continue;
                    }
                    Ok(Followed::Kept) => {
                        self.needs_pass.notify_one();
                        kept.insert(suspect);
                        continue;
                    }
                    Ok(Followed::Damaged) => self.needs_pass.notify_one(),
                    Err(status) => info!(status = status.message(), "cannot inspect what may be damaged"),
                }
                followed.insert(suspect, Instant::now());
            }
        }
    }

    async fn follow(&self, suspect: &Suspect) -> Result<Followed, Status> {
        let run = match suspect {
            Suspect::Run(run) => run.clone(),
            Suspect::Current(workflow) => {
                let current = self.here.scrubbing.store.current(self.here.history.shard_of(workflow), workflow).await;
                let Some(current) = current.map_err(unavailable)? else { return Ok(Followed::Intact) };
                current.run
            }
            Suspect::Task(shard, category, key) => return self.follow_task(*shard, *category, *key).await,
        };
        Ok(match self.repair(run.workflow.namespace.to_string(), name_of(&run), false).await? {
            None => Followed::Intact,
            Some(damage) if damage.obstacle.is_empty() => Followed::Repaired,
            Some(_) => Followed::Damaged,
        })
    }

    /// The row is of no use, except as evidence. A pass gives its run new tasks, and a comparison makes up for a lost replication task.
    async fn follow_task(&self, shard: ShardId, category: Category, key: TaskKey) -> Result<Followed, Status> {
        let (followed, obstacle) = if self.here.history.repairs_automatically() {
            self.here.history.delete_unreadable_task(shard, category, key).await.map_err(failure_status)?;
            (Followed::Repaired, "")
        } else {
            (Followed::Kept, REPAIR_IS_OFF)
        };
        self.here.scrubbing.needs_comparison.store(true, Relaxed);
        let damage = Damage {
            cluster: self.here.metadata.clusters().own().name.to_string(),
            fault: format!("task {} in the {category:?} queue of shard {} cannot be read", key.id, shard.0),
            obstacle: obstacle.into(),
            time: Some((self.here.now)().into()),
            ..Damage::default()
        };
        self.here.record(damage).await.map(|()| followed)
    }

    async fn repair(&self, namespace: String, run: RunName, compare: bool) -> Result<Option<Damage>, Status> {
        let request = RepairRunRequest { namespace, run: Some(run), compare, ..RepairRunRequest::default() };
        Ok(Box::pin(repair_run(&self.here, request)).await?.damage)
    }

    /// Each start makes a pass, because a store is most often damaged while its cluster is down.
    async fn make_passes(&self) {
        sleep(FIRST_PASS_DELAY).await;
        let mut is_requested = false;
        loop {
            let started = Instant::now();
            let interval = match self.pass(is_requested).await {
                Ok(()) => INTERVAL,
                Err(status) => {
                    warn!(status = status.message(), "a pass of the scrubber did not finish");
                    RETRY_INTERVAL
                }
            };
            is_requested = timeout(interval, self.needs_pass.notified()).await.is_ok();
            sleep_until(started + MIN_INTERVAL).await;
        }
    }

    /// Every host reads the queues of its shards. One host reads the runs, unless another has found damage.
    async fn pass(&self, is_requested: bool) -> Result<(), Status> {
        let Reconciler { history, metadata, scrubbing, .. } = &self.here;
        for shard in history.held() {
            let pace = || sleep(self.here.time_for(QUEUE_PAGE_COST, 1));
            scrubbing.store.read_queues(shard, pace).await.map_err(unavailable)?;
        }
        if !is_requested && !scrubbing.results.is_owner() {
            return Ok(());
        }
        let (own, mut runs) = (metadata.clusters().own().name.clone(), 0);
        let namespaces = metadata.namespaces().list().into_iter().filter(|it| !it.is_removed());
        let mut passes = Vec::from_iter(namespaces.map(|it| self.here.begin_pass(&it)));
        for stops_after_open_runs in [true, false] {
            for pass in &mut passes {
                while !(stops_after_open_runs && pass.has_passed_open_runs())
                    && let Some(step) = self.here.paced_step(pass, 1).await?
                {
                    runs += i64::from(step.run.is_some());
                    if let Some(run) = step.run.as_ref().filter(|_| !step.faults.is_empty()) {
                        self.repair_found(run, &step).await?;
                    }
                }
            }
        }
        let pass = wire::Pass { cluster: own.to_string(), end_time: Some((self.here.now)().into()), runs };
        scrubbing.results.merge(Scrubs { passes: vec![pass], ..Scrubs::default() }).await
    }

    /// One run must not end the pass. If its repair fails, it is a finding, and is tried again like any other.
    async fn repair_found(&self, run: &RunKey, step: &Step) -> Result<(), Status> {
        let is_missing = step.faults == [integrity::Fault::Missing];
        match self.repair(run.workflow.namespace.to_string(), name_of(run), is_missing).await {
            // The repair itself cannot tell a lost record from a run that has not arrived yet. The pass has found what refers to it.
            Ok(Some(damage)) if is_missing && damage.obstacle.is_empty() => self.here.record(damage).await,
            Ok(_) => Ok(()),
            Err(status) => {
                self.here.record(Damage { obstacle: status.message().into(), ..self.here.damage(run, step) }).await
            }
        }
    }

    /// A peer that was away may be back, or an operator may have deleted the run.
    async fn retry_findings(&self) {
        let (results, own) = (&self.here.scrubbing.results, self.here.metadata.clusters().own().name.to_string());
        let (mut changes, mut delay) = (results.subscribe(), FIRST_RETRY_DELAY);
        loop {
            let all = changes.borrow_and_update().clone();
            let open = Vec::from_iter(all.damage.iter().filter(|it| it.cluster == own && !it.obstacle.is_empty()));
            if open.is_empty() {
                delay = FIRST_RETRY_DELAY;
                // The sender lives as long as `self`.
                _ = changes.changed().await;
                continue;
            }
            sleep(delay).await;
            delay = RETRY_INTERVAL.min(delay * 2);
            for finding in open.into_iter().filter(|_| results.is_owner()) {
                let is_kept_task = finding.namespace.is_empty() && !self.here.history.repairs_automatically();
                if is_kept_task {
                    continue;
                }
                let run = RunName { workflow_id: finding.workflow_id.clone(), run_id: finding.run_id.clone() };
                let result = match self.here.metadata.namespaces().get(&finding.namespace) {
                    Some(_) => self.repair(finding.namespace.clone(), run, true).await.map(drop),
                    None => self.here.record(Damage { obstacle: String::new(), ..finding.clone() }).await,
                };
                if let Err(status) = result {
                    info!(status = status.message(), "cannot inspect a damaged run");
                }
            }
        }
    }
}

enum Followed {
    Intact,
    Repaired,
    Damaged,
    /// A damaged task is left as it is, because the repair is turned off.
    Kept,
}

impl Reconciler {
    fn begin_pass(&self, namespace: &Namespace) -> Pass<'_> {
        Pass::new(&self.scrubbing.store, namespace.id, self.history.shard_count(), self.scrubbing.has_visibility)
    }

    /// One step of a pass, at `speed` times the scrubber's rate. A store that fails briefly does not end the pass.
    async fn paced_step(&self, pass: &mut Pass<'_>, speed: u32) -> Result<Option<Step>, Status> {
        let (started, mut attempts) = (Instant::now(), 0);
        let step = loop {
            attempts += 1;
            match pass.step().await {
                Err(_) if attempts < MAX_ATTEMPTS => sleep(Duration::from_secs(1)).await,
                step => break step.map_err(unavailable)?,
            }
        };
        let bytes = step.as_ref().map_or(0, |step| step.bytes);
        let time = self.time_for(u32::try_from(1 + bytes / BYTES_PER_RUN).unwrap_or(u32::MAX), speed);
        // A timer has a resolution of a millisecond, which would cap the rate. A step takes about as long anyway.
        if started.elapsed() + Duration::from_millis(1) < time {
            sleep_until(started + time).await;
        }
        Ok(step)
    }

    fn time_for(&self, runs: u32, speed: u32) -> Duration {
        Duration::from_secs(runs.into()) / self.history.scrub_rate().saturating_mul(speed)
    }

    fn damage(&self, run: &RunKey, step: &Step) -> Damage {
        let RunName { workflow_id, run_id } = name_of(run);
        Damage {
            cluster: self.metadata.clusters().own().name.to_string(),
            namespace: self.metadata.namespace_name(run.workflow.namespace),
            workflow_id,
            run_id,
            fault: describe(&step.faults),
            time: Some((self.now)().into()),
            ..Damage::default()
        }
    }
}

/// Serves `CheckRuns`, until the pass is complete or the caller has gone.
pub(crate) async fn check_runs(
    here: Reconciler,
    namespace: Arc<Namespace>,
    responses: mpsc::Sender<Result<CheckRunsResponse, Status>>,
) {
    let (mut pass, mut runs, mut reported_at) = (here.begin_pass(&namespace), 0, Instant::now());
    loop {
        let step = match here.paced_step(&mut pass, ON_DEMAND_SPEED).await {
            Ok(Some(step)) => step,
            Ok(None) => return drop(responses.send(Ok(CheckRunsResponse { runs, damaged: Vec::new() })).await),
            Err(status) => return drop(responses.send(Err(status)).await),
        };
        runs += i64::from(step.run.is_some());
        let run = step.run.as_ref().filter(|_| !step.faults.is_empty());
        run.into_iter().for_each(|run| here.scrubbing.store.suspects.add(Suspect::Run(run.clone())));
        if run.is_some() || PROGRESS_INTERVAL <= reported_at.elapsed() {
            reported_at = Instant::now();
            let damaged = Vec::from_iter(run.map(|run| here.damage(run, &step)));
            if responses.send(Ok(CheckRunsResponse { runs, damaged })).await.is_err() {
                return;
            }
        }
    }
}

/// The shards have been acquired by then, and the streams to the peers are open.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(10);
/// From the end of one pass to the beginning of the next.
const INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Between the beginnings of two passes, however much damage is found.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const SUSPECT_INTERVAL: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: u32 = 10;
/// So many bytes of history count as another run.
const BYTES_PER_RUN: u64 = 64 << 10;
/// A full page of tasks counts as so many runs.
const QUEUE_PAGE_COST: u32 = 4;
const ON_DEMAND_SPEED: u32 = 20;
