//! One drill from its start to its end, in the command or in a server.

use std::{collections::BTreeSet, future::pending, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use proto::{
    meridian::drill::v1::{DrillPlan, GetDrillRequest, State as KeptState, drill_service_client::DrillServiceClient},
    temporal::api::enums::v1::NamespaceState,
};
use replicator_types::{
    namespace::{GroupMembership, Holds, Namespace},
    placement::BUCKETS,
    time::Timestamp,
};
use reports::time::format_timestamp;
use tokio::{
    select,
    time::{Instant, sleep},
};
use tonic::{Code, Status};

use crate::drills::{
    evacuations,
    evidence::{Evidence, State, Trial},
    failovers::fail_back,
    progress::{ActiveDrill, Liveness},
    sites::Sites,
};

/// Run a drill. Returns why it did not start or pass; empty if it has passed.
pub fn run_unattended<'a>(sites: &'a Sites, plan: &'a DrillPlan, id: String, by: String) -> BoxFuture<'a, String> {
    Box::pin(async move {
        match ActiveDrill::start(sites, plan, id, by).await {
            Ok(drill) => finding(&drill.run(pending()).await.0),
            Err(status) => format!("it could not start: {}", status.message()),
        }
    })
}

/// Wait for the end of a drill that another process has started, and end it if that process is gone. Returns as
/// [`run_unattended`] does, or an error if no cluster responds.
pub fn recover<'a>(sites: &'a Sites, id: &'a str) -> BoxFuture<'a, Result<String, Status>> {
    Box::pin(async move {
        let mut liveness = Liveness::default();
        loop {
            let kept = match DrillServiceClient::new(sites.first()).get_drill(GetDrillRequest { id: id.into() }).await {
                Err(status) if status.code() == Code::NotFound => None,
                response => response?.into_inner().drill,
            };
            let is_gone = liveness.is_gone(kept.as_ref(), Instant::now());
            match kept {
                Some(kept) if kept.state() != KeptState::Running => return Ok(kept.finding),
                Some(kept) if is_gone => {
                    let Ok(evidence) = serde_json::from_slice(&kept.evidence) else {
                        return Ok("a different release has started it".into());
                    };
                    return Ok(finding(&clean_up(sites, evidence, PROCESS_LOST).await));
                }
                None if is_gone => return Ok("the process that was to run it was lost".into()),
                _ => sleep(Duration::from_secs(1)).await,
            }
        }
    })
}

/// Abort a drill whose process is gone.
pub async fn clean_up(sites: &Sites, evidence: Evidence, why: &str) -> Evidence {
    let began = evidence.began.parse::<prost_types::Timestamp>().map(Timestamp::from).unwrap_or_default();
    ActiveDrill::new(sites, &DrillPlan::default(), began, evidence).end(State::Aborted, Some(why.into())).await.0
}

/// A drill proves its failover with a workflow, which could not run in a namespace that an operator has stopped.
async fn require_running(sites: &Sites, namespace: &str) -> Result<(), Status> {
    let info = sites.describe(namespace).await?.namespace_info.unwrap_or_default();
    if info.state() == NamespaceState::SoftDeleted {
        return Err(Status::failed_precondition(format!("namespace {namespace} is soft-deleted")));
    }
    if Holds(&info.data).in_force(sites.now()).any(|hold| hold.task_queue.is_none()) {
        return Err(Status::failed_precondition(format!("the tasks of namespace {namespace} are held")));
    }
    Ok(())
}

fn finding(evidence: &Evidence) -> String {
    evidence.finding.as_ref().map(|finding| finding.as_str().to_owned()).unwrap_or_default()
}

impl<'a> ActiveDrill<'a> {
    /// Find the namespaces, and record the drill. Nothing moves yet.
    pub async fn start(sites: &'a Sites, plan: &'a DrillPlan, id: String, by: String) -> Result<Self, Status> {
        let (began, namespaces) = (sites.now(), trials(sites, plan).await?);
        for trial in &namespaces {
            require_running(sites, trial.namespace.as_str()).await?;
        }
        let targets = Vec::from_iter(BTreeSet::from_iter(namespaces.iter().map(|trial| trial.to.as_str())));
        let evidence = Evidence {
            id,
            state: State::Running,
            began: format_timestamp(began),
            ended: None,
            approved_by: if plan.approved_by.is_empty() { &by } else { &plan.approved_by }.as_str().into(),
            by: by.into(),
            reason: plan.reason.as_str().into(),
            to: targets.join(", ").into(),
            evacuated: (!plan.evacuated_cluster.is_empty()).then(|| plan.evacuated_cluster.as_str().into()),
            forced: plan.is_forced,
            finding: None,
            namespaces,
        };
        let drill = Self::new(sites, plan, began, evidence);
        drill.report().await?;
        Ok(drill)
    }

    /// Run the drill until it ends, is aborted, or is `interrupted`. Also returns whether a cluster has stored the evidence.
    pub async fn run(&self, interrupted: impl Future<Output = ()>) -> (Evidence, Result<bool, Status>) {
        let (state, finding) = select! {
            biased;
            finding = self.run_waves() => (if finding.is_some() { State::Failed } else { State::Passed }, finding),
            () = self.until_aborted() => (State::Aborted, Some("an operator aborted it".to_owned())),
            () = interrupted => (State::Aborted, Some(INTERRUPTED.to_owned())),
        };
        self.end(state, finding).await
    }

    /// Run the waves in order until one fails. Returns the finding of the failed wave.
    async fn run_waves(&self) -> Option<String> {
        let waves = self.with_evidence(|evidence| Vec::from_iter(evidence.namespaces.iter().map(|trial| trial.wave)));
        let groups =
            self.with_evidence(|evidence| Vec::from_iter(evidence.namespaces.iter().map(|trial| trial.group.clone())));
        let indices = Vec::from_iter(0..waves.len());
        for wave in indices.chunk_by(|one, other| waves[*one] == waves[*other]) {
            let are_together = |one: &usize, other: &usize| {
                !self.plan.evacuated_cluster.is_empty() || groups[*one].is_some() && groups[*one] == groups[*other]
            };
            join_all(Vec::from_iter(wave.chunk_by(are_together).map(|indices| self.run_trials(indices)))).await;
            if let found @ Some(_) = self.first_finding(wave) {
                return found;
            }
        }
        None
    }

    /// Fail back, and record the result. The reports go on meanwhile, or another process would end the drill too.
    async fn end(&self, state: State, finding: Option<String>) -> (Evidence, Result<bool, Status>) {
        let reporting = async {
            loop {
                self.until_aborted().await;
            }
        };
        let failure = select! { biased; failure = self.restore() => failure, never = reporting => never };
        self.with_evidence(|evidence| {
            evidence.state = if failure.is_some() { State::Failed } else { state };
            evidence.finding = [finding, failure]
                .into_iter()
                .flatten()
                .reduce(|first, then| format!("{first}; {then}"))
                .map(Into::into);
            evidence.ended = Some(format_timestamp(self.sites.now()));
        });
        let stored = self.report().await;
        (self.with_evidence(|evidence| evidence.clone()), stored)
    }

    /// Fail back any namespace that is not in its original cluster. Returns why that has failed.
    async fn restore(&self) -> Option<String> {
        let (count, evacuated) = self.with_evidence(|evidence| (evidence.namespaces.len(), evidence.evacuated.clone()));
        let routes = Vec::from_iter((0..count).map(|index| self.route(index)));
        if let Some(cluster) = evacuated {
            let names = routes.iter().map(|route| route.namespace.clone()).collect();
            return evacuations::undo(self.sites, cluster.as_str(), &self.id, names)
                .await
                .err()
                .map(|why| format!("the failback has failed: {why}"));
        }
        let returns = join_all(Vec::from_iter(routes.iter().map(|route| fail_back(self.sites, route)))).await;
        let mut failure = None;
        for (index, returned) in returns.into_iter().enumerate() {
            match returned {
                Ok(None) => {}
                Ok(Some(failover)) => self.update_trial(index, |trial| trial.back = Some(failover)),
                Err(why) => {
                    failure = Some(format!("namespace {}: {why}", routes[index].namespace));
                    self.update_trial(index, |trial| {
                        let earlier = trial.finding.as_ref().map(|it| format!("{}; ", it.as_str())).unwrap_or_default();
                        trial.finding = Some(format!("{earlier}{why}").into());
                    });
                }
            }
        }
        failure
    }
}

async fn trials(sites: &Sites, plan: &DrillPlan) -> Result<Vec<Trial>, Status> {
    let trial = |namespace: &str, home: &str, to: &str, wave| Trial {
        namespace: namespace.into(),
        home: home.into(),
        to: to.into(),
        percent: Some(plan.percent).filter(|percent| *percent != 0),
        wave,
        ..Trial::default()
    };
    check_percent(plan)?;
    if !plan.evacuated_cluster.is_empty() {
        let moves = evacuations::plan(sites, plan).await?.moves;
        if MAX_NAMESPACES < moves.len() {
            return Err(Status::invalid_argument(format!(
                "a drill has at most {MAX_NAMESPACES} namespaces; select some by a pattern"
            )));
        }
        if let Some(partial) = moves.iter().find(|it| !it.ids.is_empty()) {
            return Err(refuse_split(&partial.namespace));
        }
        return Ok(moves.iter().map(|it| trial(&it.namespace, &it.from_cluster, &it.to_cluster, 1)).collect());
    }
    let (to, per_wave) = (&plan.to_cluster, plan.namespaces.len().div_ceil(plan.waves.max(1) as usize).max(1));
    let mut trials = Vec::<Trial>::new();
    for (place, namespace) in plan.namespaces.iter().enumerate() {
        if trials.iter().any(|it| it.namespace.as_str() == namespace) {
            continue;
        }
        let described = sites.describe(namespace).await?;
        if described.namespace_info.as_ref().is_some_and(|info| info.data.contains_key(Namespace::SHARES_KEY)) {
            return Err(refuse_split(namespace));
        }
        let replication = described.replication_config.unwrap_or_default();
        let original = replication.active_cluster_name;
        if !replication.clusters.iter().any(|cluster| cluster.cluster_name == *to) || original == *to {
            let text =
                format!("namespace {namespace} is active in {original}; a drill needs {to} to be a standby cluster");
            return Err(Status::failed_precondition(text));
        }
        let group = described.namespace_info.and_then(|info| GroupMembership::of(&info.data)).map(|it| it.group);
        let members = match &group {
            Some(group) if plan.percent != 0 => {
                let text = format!("namespace {namespace} belongs to group {group}, which moves as a whole");
                return Err(Status::failed_precondition(text));
            }
            Some(group) => evacuations::members(sites, group, namespace, [&original, to]).await?,
            None => vec![namespace.clone()],
        };
        let group = group.map(Into::into);
        trials.extend(
            members.iter().map(|it| Trial { group: group.clone(), ..trial(it, &original, to, place / per_wave + 1) }),
        );
    }
    Ok(trials)
}

/// Validates the share of a plan.
///
/// # Errors
///
/// If it is no percentage, or the drill is an evacuation.
pub fn check_percent(plan: &DrillPlan) -> Result<(), Status> {
    if BUCKETS <= plan.percent || plan.percent != 0 && !plan.evacuated_cluster.is_empty() {
        return Err(Status::invalid_argument("plan.percent must be below 100, and cannot be set for an evacuation"));
    }
    Ok(())
}

fn refuse_split(namespace: &str) -> Status {
    Status::failed_precondition(format!("namespace {namespace} is split; a drill needs all of it in one cluster"))
}

/// A unique drill ID that sorts by time.
pub fn new_id(began: Timestamp) -> String {
    let digits: String = format_timestamp(began).chars().filter(char::is_ascii_digit).collect();
    let (day, time) = digits.split_at(8.min(digits.len()));
    format!("{day}-{time}-{:03}", began.0.div_euclid(1_000_000).rem_euclid(1_000))
}

/// The finding of a drill that a signal has stopped.
pub const INTERRUPTED: &str = "it was interrupted";

/// The finding of a drill whose process has died.
pub const PROCESS_LOST: &str = "the process that ran it was lost";

/// The evidence of more would exceed what a cluster stores.
const MAX_NAMESPACES: usize = 1_000;
