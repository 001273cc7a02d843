//! Canary failovers: a namespace moves in steps, and returns unless the target proves itself at each.
//!
//! One host of the source carries a canary out. It keeps nothing but the record: after a restart, it observes the
//! present step again.

use std::{collections::BTreeSet, time::Duration};

use documents::{canaries::next_to_expire, temporary_moves::CANARY_LEASE};
use futures_util::{StreamExt as _, future::join, stream::FuturesUnordered};
use proto::meridian::{
    failover::v1::HandOverRequest,
    placement::v1::Purpose,
    shares::v1::{
        Canaries, Canary, CanaryState, CanaryStep, MovedPart, StartCanaryRequest, TemporaryMove, TemporaryMoveState,
        Workload,
    },
};
use quorum_driver::Author;
use replicator::{
    placement::{BUCKETS, IdSet},
    time::{Timestamp, duration, proto_duration},
    version::ClusterName,
};
use tokio::{
    select,
    time::{Instant, sleep},
};
use tonic::Status;

use super::{
    Shares,
    verdict::{self, Verdict},
    workload::without_workers,
};
use crate::{DEFAULT_CATCH_UP, DEFAULT_MAX_PAUSE, bounded};

impl Shares {
    pub(super) async fn begin_canary(&self, author: Author, request: StartCanaryRequest) -> Result<Canary, Status> {
        let request = validated(request)?;
        let (name, namespace) = (&request.namespace, self.failovers.resolve(&request.namespace)?);
        let source = namespace.placement.highest();
        if namespace.placement.is_split() || source.cluster.as_str() == request.to_cluster {
            return Err(Status::failed_precondition(format!(
                "a canary needs all of namespace {name} to be active in one cluster other than {}",
                request.to_cluster
            )));
        }
        self.failovers.check_split(name, &IdSet::select("", request.steps[0]), &request.to_cluster).await?;
        self.documents.canaries.synchronize().await;
        let start = |all: &mut Canaries| {
            let displaced = next_to_expire(all).filter(|_| !all.by_namespace.contains_key(name));
            if let Some((other, _)) = displaced.filter(|(_, it)| is_running(it)) {
                return Err(Status::resource_exhausted(format!(
                    "too many canaries: that of namespace {other} must end first"
                )));
            }
            let last = all.by_namespace.entry(name.clone()).or_default();
            if last.request.is_some() && is_running(last) && last.from_cluster == source.cluster.as_str() {
                return Err(Status::failed_precondition(format!("a canary of namespace {name} is in progress")));
            }
            *last = Canary {
                request: Some(request.clone()),
                from_cluster: source.cluster.to_string(),
                start_time: Some((self.failovers.driver.clock)().into()),
                author: author.as_str().into(),
                // The name may have belonged to a namespace that was removed.
                failover_version: source.version.0.max(last.failover_version),
                ..Canary::default()
            };
            Ok(last.clone())
        };
        self.documents.canaries.change(start).await
    }

    pub(super) async fn abort(&self, name: &str) -> Result<Canary, Status> {
        let running = self.canary(name).filter(is_running);
        let running = running
            .ok_or_else(|| Status::failed_precondition(format!("namespace {name} has no canary in progress")))?;
        let mut aborted = with_state(&running, CanaryState::HandingBack, "an operator aborted it");
        // The record must show that it was the canary which moved all IDs.
        let next_step = running.request.as_ref().and_then(|request| request.steps.get(running.steps.len()));
        if next_step == Some(&BUCKETS) && running.state() == CanaryState::Unspecified {
            aborted.steps.push(CanaryStep { percent: BUCKETS, ..CanaryStep::default() });
        }
        self.store(name, aborted.clone()).await.map(|()| aborted)
    }

    /// Runs for as long as the process does.
    pub(super) async fn run_canaries(self) {
        let here = self.failovers.driver.metadata.clusters().own().name.to_string();
        let (mut changes, mut running, mut work) =
            (self.documents.canaries.subscribe(), BTreeSet::new(), FuturesUnordered::new());
        loop {
            let all = changes.borrow_and_update().clone();
            for (name, canary) in &all.by_namespace {
                if canary.from_cluster == here && is_running(canary) && running.insert(name.clone()) {
                    work.push(self.advance(name.clone(), canary.clone()));
                }
            }
            select! {
                biased;
                Some(name) = work.next() => {
                    running.remove(&name);
                }
                _ = changes.changed() => {}
            }
        }
    }

    /// Takes a canary one step further, or waits before another attempt. Returns its namespace.
    async fn advance(&self, name: String, canary: Canary) -> String {
        let next = if self.documents.canaries.is_owner() { self.next_record_in_time(&canary).await } else { None };
        match next {
            Some(next) if self.finish_move(&next).await.is_ok() && self.store(&name, next.clone()).await.is_ok() => {
                tracing::info!(namespace = name, state = ?next.state(), steps = next.steps.len(), reason = next.reason, "a canary has advanced");
            }
            _ => sleep(INTERVAL).await,
        }
        name
    }

    /// Like `next_record`, while the deadline of the canary's move is postponed. One that hands back lets the deadline pass, so
    /// that a delay becomes a finding.
    async fn next_record_in_time(&self, canary: &Canary) -> Option<Canary> {
        if canary.state() == CanaryState::HandingBack {
            return self.next_record(canary).await;
        }
        if !self.renew_move(canary).await.ok()? {
            let is_kept =
                self.documents.temporary_moves.get().by_owner.get(&owner(canary))?.state() == TemporaryMoveState::Kept;
            return Some(match is_kept {
                true => with_state(canary, CanaryState::Passed, ""),
                false => with_state(canary, CanaryState::HandingBack, "its source was away for too long"),
            });
        }
        let renewing = async {
            loop {
                sleep(CANARY_LEASE / 6).await;
                // A failure is made up for by the next attempt, or ends the canary after its present step.
                let _failed = self.renew_move(canary).await;
            }
        };
        select! { biased; next = self.next_record(canary) => next, never = renewing => never }
    }

    /// Records the IDs of the present step as a temporary move. Returns whether the canary may go on.
    async fn renew_move(&self, canary: &Canary) -> Result<bool, Status> {
        let request = canary.request.clone().unwrap_or_default();
        // The step to 100 % is permanent.
        let percent = request.steps.iter().take(canary.steps.len() + 1).rfind(|percent| **percent < BUCKETS);
        let part = MovedPart {
            namespace: request.namespace,
            ids: IdSet::select("", percent.copied().unwrap_or(0)).to_wire(),
            from_cluster: canary.from_cluster.clone(),
            to_cluster: request.to_cluster,
            failover_version: canary.failover_version,
        };
        let (moved, now) =
            (TemporaryMove { parts: vec![part], ..TemporaryMove::default() }, (self.failovers.driver.clock)());
        self.documents.temporary_moves.renew(&self.failovers.monitor.renewals, &owner(canary), moved, now).await
    }

    /// Says what becomes of the IDs of a canary that ends.
    async fn finish_move(&self, canary: &Canary) -> Result<(), Status> {
        let moves = &self.documents.temporary_moves;
        match canary.state() {
            CanaryState::Unspecified | CanaryState::HandingBack => Ok(()),
            CanaryState::Passed => moves.finish(&owner(canary), TemporaryMoveState::Kept).await,
            CanaryState::HandedBack | CanaryState::Superseded => {
                moves.finish(&owner(canary), TemporaryMoveState::Returning).await
            }
        }
    }

    async fn next_record(&self, canary: &Canary) -> Option<Canary> {
        let request = canary.request.as_ref()?;
        let ids_of = |step: Option<&u32>| IdSet::select("", step.copied().unwrap_or(0));
        let passed = ids_of(canary.steps.last().map(|it| &it.percent));
        let next = ids_of(request.steps.get(canary.steps.len())).union(&passed);
        let is_returning = canary.state() == CanaryState::HandingBack;
        let is_expected = |moved: &IdSet| {
            // An operator who fails all of it over while the canary hands back a part has the last word.
            let is_overruled = is_returning && moved.is_all() && !passed.is_all();
            next.covers(moved) && !is_overruled && (is_returning || moved.covers(&passed))
        };
        let Some(moved) = self.moved_ids(canary).filter(is_expected) else { return Some(superseded(canary)) };
        if is_returning {
            if moved.is_empty() {
                return Some(with_state(canary, CanaryState::HandedBack, &canary.reason));
            }
            let Err(why) = self.hand_over(canary, &moved, &canary.from_cluster).await else { return None };
            tracing::warn!(namespace = request.namespace, why, "a canary cannot hand back yet");
            return None;
        }
        if moved != next
            && let Err(why) = self.hand_over(canary, &next, &request.to_cluster).await
        {
            return Some(with_state(canary, CanaryState::HandingBack, &why));
        }
        match request.steps.get(canary.steps.len()) {
            None => Some(with_state(canary, CanaryState::Passed, "")),
            Some(percent) => self.observe(canary, *percent).await,
        }
    }

    /// Compares the two sides until there is a verdict. `None` if the record has changed meanwhile.
    async fn observe(&self, canary: &Canary, percent: u32) -> Option<Canary> {
        let (request, began) = (canary.request.as_ref()?, Instant::now());
        let (name, [from, to]) =
            (&request.namespace, [&canary.from_cluster, &request.to_cluster].map(|it| ClusterName::from(it.as_str())));
        let (mut first, mut step) = (None, CanaryStep { percent, ..CanaryStep::default() });
        let mut judged = loop {
            self.canary(name).filter(|it| it == canary && self.documents.canaries.is_owner())?;
            if self.moved_ids(canary) != Some(IdSet::select("", percent)) {
                return Some(superseded(canary));
            }
            let verdict = match join(self.workload(name, &from), self.workload(name, &to)).await {
                (Some(ours), Some(theirs)) => judge_step(canary, &mut step, &mut first, [ours, theirs]),
                _ => Verdict::Unknown(format!("cluster {to} does not respond")),
            };
            let has_lasted = |time: Option<_>| duration(time.as_ref()) <= began.elapsed();
            match verdict {
                Verdict::Pass if has_lasted(request.observe) => break canary.clone(),
                Verdict::Worse(why) => break with_state(canary, CanaryState::HandingBack, &why),
                Verdict::Unknown(why) if has_lasted(request.max_observe) => {
                    break with_state(canary, CanaryState::HandingBack, &why);
                }
                Verdict::Pass | Verdict::Unknown(_) => sleep(INTERVAL).await,
            }
        };
        judged.steps.push(step);
        Some(judged)
    }

    /// The target's share, if the source has all the rest.
    fn moved_ids(&self, canary: &Canary) -> Option<IdSet> {
        let request = canary.request.as_ref()?;
        let namespace = self.failovers.resolve(&request.namespace).ok()?;
        let [kept, moved] =
            [&canary.from_cluster, &request.to_cluster].map(|it| namespace.share_of(&it.as_str().into()));
        kept.union(&moved).is_all().then_some(moved)
    }

    async fn hand_over(&self, canary: &Canary, ids: &IdSet, to: &str) -> Result<(), String> {
        let StartCanaryRequest { namespace, max_pause, catch_up, without_clusters, .. } =
            canary.request.clone().unwrap_or_default();
        let request = HandOverRequest {
            namespace,
            to_cluster: to.into(),
            max_pause,
            catch_up,
            without_clusters,
            ids: ids.to_wire(),
            purpose: match to == canary.from_cluster {
                // The step to 100 % has made the target the place of all IDs, so the way back is a failover like any other.
                _ if ids.is_all() => Purpose::Unspecified,
                true => Purpose::Return,
                false => Purpose::Temporary,
            }
            .into(),
        };
        self.run_handover(Author::named(Some(canary.author.clone())), request).await
    }

    async fn store(&self, name: &str, canary: Canary) -> Result<(), Status> {
        self.documents.canaries.merge(Canaries { by_namespace: [(name.into(), canary)].into() }).await
    }
}

/// Judges the workloads of the source and the target, and notes in `step` what they have done since the `first` workloads of the step.
fn judge_step(
    canary: &Canary,
    step: &mut CanaryStep,
    first: &mut Option<[Workload; 2]>,
    now: [Workload; 2],
) -> Verdict {
    if let Some(host) = now.iter().flat_map(|workload| &workload.unreachable_hosts).next() {
        return Verdict::Unknown(format!("the process at {host} does not report its tasks"));
    }
    let request = canary.request.clone().unwrap_or_default();
    let [first_of_source, first_of_target] = first.get_or_insert_with(|| now.clone());
    let [of_source, of_target] = &now;
    let is_last = step.percent == BUCKETS;
    let source = if is_last { verdict::baseline(&canary.steps) } else { verdict::between(first_of_source, of_source) };
    let target = verdict::between(first_of_target, of_target);
    (step.source, step.target) = (Some(source), Some(target));
    // Once the namespace is in one cluster, the source's workers poll there too.
    let unpolled = without_workers(of_target).find(|queue| !is_last && of_source.polled.contains(queue));
    match (verdict::judge(&source, &target, request.min_tasks), unpolled) {
        (verdict @ Verdict::Worse(_), _) | (verdict, None) => verdict,
        (_, Some(queue)) => {
            Verdict::Unknown(format!("no worker of {} polls task queue {:?}", request.to_cluster, queue.name))
        }
    }
}

/// The request with its defaults.
fn validated(request: StartCanaryRequest) -> Result<StartCanaryRequest, Status> {
    let steps = &request.steps;
    if !steps.first().is_some_and(|first| (1..BUCKETS).contains(first))
        || !steps.is_sorted_by(|one, next| one < next && *next <= BUCKETS)
    {
        return Err(Status::invalid_argument("steps must be rising percentages, the first from 1 to 99"));
    }
    bounded("catch_up", request.catch_up.as_ref(), DEFAULT_CATCH_UP)?;
    bounded("max_pause", request.max_pause.as_ref(), DEFAULT_MAX_PAUSE)?;
    let observe = bounded("observe", request.observe.as_ref(), DEFAULT_OBSERVE)?;
    let max_observe = bounded("max_observe", request.max_observe.as_ref(), 5 * observe)?;
    if max_observe < observe {
        return Err(Status::invalid_argument("max_observe must not be shorter than observe"));
    }
    let min_tasks = if request.min_tasks == 0 { DEFAULT_MIN_TASKS } else { request.min_tasks };
    Ok(StartCanaryRequest {
        observe: Some(proto_duration(observe)),
        max_observe: Some(proto_duration(max_observe)),
        min_tasks,
        ..request
    })
}

/// The name under which a canary owns its move.
fn owner(canary: &Canary) -> String {
    let (namespace, start) =
        (canary.request.as_ref().map_or("", |it| &it.namespace), canary.start_time.map(Timestamp::from));
    format!("canary of {namespace} from {}", prost_types::Timestamp::from(start.unwrap_or_default()))
}

fn is_running(canary: &Canary) -> bool {
    canary.state() <= CanaryState::HandingBack
}

fn superseded(canary: &Canary) -> Canary {
    with_state(canary, CanaryState::Superseded, "another failover happened in the meantime")
}

fn with_state(canary: &Canary, state: CanaryState, reason: &str) -> Canary {
    Canary { state: state.into(), reason: reason.into(), ..canary.clone() }
}

const INTERVAL: Duration = Duration::from_millis(500);
const DEFAULT_OBSERVE: Duration = Duration::from_secs(60);
const DEFAULT_MIN_TASKS: u32 = 20;
