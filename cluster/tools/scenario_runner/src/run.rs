//! One run of a scenario: the steps and the load, then the measurements, and last the invariants without any fault.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, join},
};
use scenario::{Action, Check, Counter, Fault, Scenario, Step};
use tokio::{
    select,
    time::{Instant, sleep, sleep_until},
};
use tonic::Status;

use crate::{
    application::{load::Clients, nexus, worker, workflow},
    audit::{
        convergence,
        failovers::{self, Failovers},
        rewinds::{self, Clocks},
        snapshot::Snapshot,
        tally,
    },
    balancer::Balancer,
    context::Context,
    gateway::Gateway,
    injector::Injector,
    namespaces::active_clusters,
    operator,
    outcome::{Failure, FailureKind, Outcome},
    readiness::until_ready,
    shared::{Shared, ensure, eventually},
    steps,
    testbed::Testbed,
    timeline::{Kind, Timeline, seconds},
    verdict, way_back,
};

/// A scenario that has begun.
pub struct Run {
    context: Context,
    injector: Injector,
    clients: Clients,
    failovers: Shared<Failovers>,
    drawn_faults: Vec<Step>,
}

impl Run {
    /// Waits until the deployment is ready, and starts the scenario's clock and its load.
    ///
    /// # Errors
    ///
    /// Why the deployment does not become ready.
    pub fn begin(
        scenario: &Scenario,
        seed: u64,
        testbed: Arc<dyn Testbed>,
    ) -> LocalBoxFuture<'_, Result<Self, String>> {
        Box::pin(async move {
            let balancer = Balancer::start(&testbed);
            until_ready(&balancer, &scenario.deployment).await?;
            nexus::create_endpoints(scenario, &balancer).await.map_err(|status| status.message().to_owned())?;
            let timeline = Timeline::start();
            let injector = Injector::new(testbed.clone()).with_timeline(timeline.clone());
            let (namespaces, failures, has_accepted_loss, discarded, rewinds, ended, finished) = Default::default();
            let context = Context {
                scenario: Arc::new(scenario.draw(seed)),
                gateway: Gateway::new(balancer, timeline.clone()),
                testbed,
                timeline,
                namespaces,
                failures,
                has_accepted_loss,
                discarded,
                rewinds,
                ended,
                finished,
            };
            for cluster in scenario.deployment.cluster_names() {
                context
                    .namespaces
                    .refresh(&context.gateway, cluster)
                    .await
                    .map_err(|status| status.message().to_owned())?;
                context.spawn(follow_namespaces(context.clone(), cluster.into()).boxed());
            }
            context.spawn(follow_balancer(context.clone()).boxed());
            worker::start(&context);
            Ok(Self {
                drawn_faults: scenario.drawn_faults(seed),
                failovers: failovers::watch(&context),
                clients: Clients::start(&context),
                injector,
                context,
            })
        })
    }

    /// Where the user's application sends its calls.
    #[must_use]
    pub fn gateway(&self) -> Gateway {
        self.context.gateway.clone()
    }

    /// When the scenario's clock has started.
    #[must_use]
    pub fn began(&self) -> Instant {
        self.context.timeline.begin
    }

    /// Carries the scenario out. It lasts as long as `command`, or else for its `duration`. `abort` ends the run at any time.
    pub fn finish<'a>(
        self,
        command: Option<LocalBoxFuture<'a, Result<(), Failure>>>,
        abort: LocalBoxFuture<'a, Failure>,
    ) -> LocalBoxFuture<'a, Outcome> {
        Box::pin(async move {
            let (context, mut outcome) = (&self.context, Outcome::default());
            let end = async {
                match command {
                    Some(command) => command.await.unwrap_or_else(|failure| context.fail(failure)),
                    None => sleep_until(context.timeline.begin + context.scenario.duration).await,
                }
                context.timeline.note("the scenario ends");
                context.ended.cancel();
            };
            let carry_out = async {
                join(steps::fire_all(context, &self.injector), end).await;
                self.evaluate(&mut outcome).await.map_err(Failure::aborted)
            };
            let ended = select! {
                biased;
                failure = abort => Err(failure),
                ended = carry_out => ended,
            };
            ended.unwrap_or_else(|failure| context.fail(failure));
            context.finished.cancel();
            self.complete(outcome)
        })
    }

    /// A fault without a duration is permanent as far as the measurements go: what only a killed cluster has is lost.
    async fn evaluate(&self, outcome: &mut Outcome) -> Result<(), String> {
        let context = &self.context;
        self.injector.until_expired().await?;
        let has_permanent_faults = !self.injector.faults().0.is_empty();
        if has_permanent_faults {
            self.measure(&self.settle(SETTLE_TIMEOUT).await, outcome);
            context.timeline.note("measured; the remaining faults are repaired to check the invariants");
            self.injector.perform(&Action::Repair(None)).await?;
        }
        steps::finish(context).await;
        if context.scenario.expects(&Check::InOrder) {
            outcome.disorder = way_back::find(context).await.err().map(|status| status.message().into());
        } else if context.scenario.loses_database() {
            self.follow_advice().await;
        }
        let repaired = Instant::now();
        let (mut converged, mut snapshot) = self.recover().await;
        // The scrubber or the comparison may have found damage only now.
        let may_have_damage = context.scenario.has_damage() && context.scenario.expects(&Check::InOrder);
        for _ in (0..DAMAGE_ROUNDS).filter(|_| may_have_damage) {
            if converged.is_ok()
                && snapshot.is_ok()
                && eventually(COMPARISON_TIME, || convergence::check(context)).await.is_ok()
            {
                break;
            }
            outcome.disorder = way_back::find(context).await.err().map(|status| status.message().into());
            (converged, snapshot) = self.recover().await;
        }
        if !has_permanent_faults {
            self.measure(&snapshot, outcome);
        }
        if context.scenario.has_restore() && operator::accept_erased_copies(context).await {
            outcome.exemptions.insert("restore-erased-the-only-copy".into(), 1);
            (converged, snapshot) = self.recover().await;
        }
        match converged.and_then(|time| snapshot.map(|it| (time, it))) {
            Ok((time, snapshot)) => {
                // The workflows have written more meanwhile.
                match eventually(RECOVERY_TIMEOUT, || convergence::check(context)).await {
                    Ok(()) => outcome.converged_seconds = Some(seconds(time - repaired)),
                    Err(status) => self.fail_to_converge(&status),
                }
                self.check_invariants(&snapshot, outcome);
            }
            Err(status) => self.fail_to_converge(&status),
        }
        context.timeline.note("the checks are done");
        outcome.pictures = crate::pictures::take(context, outcome).await;
        context
            .scenario
            .expect
            .iter()
            .filter_map(|it| verdict::judge(it, outcome))
            .for_each(|failure| context.fail(failure));
        Ok(())
    }

    /// No cluster replaces a lost database by itself. If the advice does not lead back, the checks that follow fail.
    async fn follow_advice(&self) {
        if let Err(status) = way_back::follow_all_advice(&self.context).await {
            self.context
                .timeline
                .note(format!("the advised commands have not put the deployment in order {}", status.message()));
        }
    }

    /// Without faults: when the clusters have converged, and what they have once the workflows have settled.
    async fn recover(&self) -> (Result<Instant, Status>, Result<Snapshot, Status>) {
        let converged =
            eventually(RECOVERY_TIMEOUT, || convergence::check(&self.context)).await.map(|()| Instant::now());
        // A timer that was set by a clock that was ahead is late by that much.
        let skew = |step: &Step| match step.action {
            Action::Fault(Fault::SkewClock(_, by), _) => Duration::from_nanos(by.max(0).unsigned_abs()),
            _ => Duration::ZERO,
        };
        (converged, self.settle(RECOVERY_TIMEOUT + self.context.scenario.steps.iter().map(skew).sum()).await)
    }

    /// Waits for the clients, and then for the workflows, but for each no longer than `grace` beyond what they need.
    async fn settle(&self, grace: Duration) -> Result<Snapshot, Status> {
        let within = grace
            + self.context.scenario.workflows().map(|(_, steps)| workflow::length(steps)).max().unwrap_or_default();
        _ = eventually(within, || async { ensure(self.clients.are_done(), String::new) }).await;
        let snapshot = Snapshot::take(&self.context, within).await?;
        _ = eventually(grace, || async { ensure(self.failovers.lock().unmeasured == 0, String::new) }).await;
        Ok(snapshot)
    }

    fn measure(&self, snapshot: &Result<Snapshot, Status>, outcome: &mut Outcome) {
        let (waits, failovers) = (self.clients.waits(), self.failovers.lock());
        (outcome.rto_seconds, outcome.unanswered) =
            (waits.longest.filter(|_| waits.unanswered == 0).map(seconds), waits.unanswered);
        outcome.counts.insert(Counter::Failovers.key().into(), failovers.count);
        outcome.missing_after_failover = failovers.missing.len() as u64;
        let names = self.context.scenario.deployment.namespace_names();
        outcome.active = names
            .map(|name| (name.into(), active_clusters(&self.context.namespaces.placement(name)).join(", ")))
            .collect();
        match snapshot {
            Ok(snapshot) => {
                outcome.rpo_seconds = (failovers.unmeasured == 0).then(|| seconds(failovers.rpo));
                tally::add(snapshot, outcome);
            }
            Err(status) => {
                outcome.unreadable = Some(format!("an active cluster cannot be read ({})", status.message()))
            }
        }
    }

    fn fail_to_converge(&self, status: &Status) {
        self.context.fail(Failure::invariant("the clusters converge when the faults end", status.message()));
    }

    fn check_invariants(&self, snapshot: &Snapshot, outcome: &mut Outcome) {
        let context = &self.context;
        let destroyed = Some(snapshot.destroyed_count()).filter(|count| 0 < *count);
        outcome.exemptions.extend(destroyed.map(|count| ("every-copy-may-be-lost".into(), count)));
        let clocks = if context.scenario.has_clock_fault() { Clocks::Faulty } else { Clocks::Steady };
        let of_rewinds = rewinds::violations(snapshot, &context.rewinds.lock(), clocks);
        tally::violations(snapshot).into_iter().chain(of_rewinds).for_each(|failure| context.fail(failure));
        if !self.clients.are_done() {
            let found = format!("the load still waits ({})", self.clients.last_retry());
            self.context.fail(Failure::invariant("calls are served when the faults end", found));
        }
    }

    fn complete(&self, mut outcome: Outcome) -> Outcome {
        let context = &self.context;
        outcome.acknowledged_per_second = vec![0; context.timeline.now().as_secs() as usize + 1];
        for timing in context.gateway.traffic.lock().workflows.values().flat_map(|seen| seen.inputs.values()) {
            outcome
                .acknowledged_per_second
                .get_mut(timing.acknowledged.as_secs() as usize)
                .into_iter()
                .for_each(|count| *count += 1);
        }
        (outcome.seed, outcome.timeline, outcome.failures) =
            (context.scenario.first_seed, context.timeline.entries(), context.failures.lock().clone());
        let deployment = &context.scenario.deployment;
        let used = BTreeSet::from_iter(context.gateway.traffic.lock().workflows.keys().map(|it| it.namespace.clone()));
        outcome.namespaces_without_load =
            deployment.namespace_names().filter(|it| !used.contains(*it)).map(String::from).collect();
        let has_all = |cluster: &&str| {
            deployment.namespace_names().all(|it| context.namespaces.clusters(it).iter().any(|it| it == cluster))
        };
        outcome.full_replicas = deployment.cluster_names().filter(has_all).map(String::from).collect();
        outcome.drawn_faults = self.drawn_faults.iter().map(|step| format!("{{{step}}}")).collect();
        outcome.first_events = context.gateway.events.lock().first.clone();
        // A command that has failed before its first workflow is the reason why no step has fired.
        let is_first_cause = |it: &Failure| {
            it.kind == FailureKind::Command
                && (outcome.first_events.is_empty() || it.found.starts_with(Failure::NOT_STARTED))
        };
        outcome.failures.sort_by_key(|failure| (!is_first_cause(failure), failure.kind));
        for entry in outcome.timeline.iter().filter(|it| matches!(it.kind, Kind::Fault | Kind::Step)) {
            let without_amount = entry.text.split(", by: ").next().unwrap_or_default();
            *outcome.coverage.entry(without_amount.into()).or_default() += 1;
        }
        outcome
    }
}

async fn follow_namespaces(context: Context, cluster: String) {
    loop {
        sleep(REFRESH_INTERVAL).await;
        _ = context.namespaces.refresh(&context.gateway, &cluster).await;
        *context.gateway.balancer.unlisted.lock() = context.namespaces.outsiders(&context.scenario.deployment);
    }
}

async fn follow_balancer(context: Context) {
    let balancer = &context.gateway.balancer;
    let (mut changes, mut known) = (balancer.health.subscribe(), balancer.preferred(None));
    while changes.changed().await.is_ok() {
        if std::mem::replace(&mut known, balancer.preferred(None)) != known {
            context.timeline.note(format!("the load balancer prefers {known}"));
        }
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// While permanent faults are in effect: time for a failover, and for the timeouts of lost tasks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Without faults: longer than the longest backoff of an activity.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// How often the operator returns to damage. One repair lets a resync finish, after which the comparison finds the next difference.
const DAMAGE_ROUNDS: u32 = 3;

/// A repair is followed by a comparison within this time.
const COMPARISON_TIME: Duration = Duration::from_secs(25);
