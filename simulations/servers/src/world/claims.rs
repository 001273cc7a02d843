//! What each cluster tells the operator must agree with the databases, and with what callers get.
//!
//! No cluster learns of a fault at once. So a claim counts as a lie only if the cluster repeats it for [`GRACE`] while it is false.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{join, join_all};
use proto::{
    meridian::{
        doctor::v1::{Availability, DiagnoseRequest, Diagnosis, doctor_service_client::DoctorServiceClient},
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        quorum::v1::{GetQuorumRequest, GetQuorumResponse, quorum_service_client::QuorumServiceClient},
    },
    temporal::api::{
        common::v1::WorkflowType,
        taskqueue::v1::TaskQueue,
        workflowservice::v1::{StartWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient},
    },
};
use quorum::Decisions;
use replicator::placement::IdSet;
use scenario::Fault;
use scenario_runner::APPLICATION;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Response, Status, transport::Channel};

use super::World;
use crate::lock;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Claim {
    Served,
    NothingLost,
    Replica,
    SafePlan,
}

impl Claim {
    /// The invariant that it violates if it is false.
    fn invariant(self) -> &'static str {
        match self {
            Self::Served => "a namespace that is called served takes writes",
            Self::NothingLost => "a failover that is called lossless has lost nothing",
            Self::Replica => "a named synchronous replica has every acknowledged write",
            Self::SafePlan => "a plan that is called safe would lose nothing",
        }
    }

    fn counter(self) -> &'static str {
        match self {
            Self::Served => "claim: served",
            Self::NothingLost => "claim: nothing lost",
            Self::Replica => "claim: a synchronous replica",
            Self::SafePlan => "claim: a safe plan",
        }
    }
}

/// A claim, and why it is false if it is.
type Verdict = (Claim, Option<String>);

impl World {
    /// Checks the claims of all clusters until a time.
    pub(crate) async fn check_claims(&self, until: Instant) {
        join_all(self.scenario.deployment.cluster_names().map(|cluster| self.check_claims_of(cluster, until))).await;
    }

    /// Checks at once what a cluster says about its failovers.
    pub(super) async fn check_lossless_failovers(&self, cluster: &str) {
        let diagnosis = diagnose(self.channel(cluster)).await.unwrap_or_default();
        for (claim, lie) in self.judge_failovers(&diagnosis) {
            self.ledger.count(claim.counter());
            lie.into_iter()
                .for_each(|why| self.ledger.report_violation(claim.invariant(), format!("{cluster} says {why}")));
        }
    }

    async fn check_claims_of(&self, cluster: &str, until: Instant) {
        let (channel, mut false_since, mut probes) = (self.channel(cluster), BTreeMap::new(), 0);
        while Instant::now() < until {
            let asked = Instant::now();
            // A start that fails is tried again with its ID, since only the share of that ID may be down.
            probes += u32::from(!false_since.contains_key(&Claim::Served));
            let verdicts = self.verdicts(cluster, &channel, &format!("probe-{cluster}-{probes}")).await;
            verdicts.iter().for_each(|(claim, _)| self.ledger.count(claim.counter()));
            let lies = BTreeMap::from_iter(verdicts.into_iter().filter_map(|(claim, lie)| Some((claim, lie?))));
            false_since.retain(|claim, _| lies.contains_key(claim));
            for (claim, why) in lies {
                if *false_since.entry(claim).or_insert_with(Instant::now) + GRACE <= asked {
                    self.ledger.report_violation(claim.invariant(), format!("{cluster} says {why}"));
                }
            }
            sleep_until(asked + INTERVAL).await;
        }
    }

    /// The claims about the first namespace, and about failovers.
    async fn verdicts(&self, cluster: &str, channel: &Channel, probe: &str) -> Vec<Verdict> {
        let (namespace, asked) = (&self.scenario.deployment.namespaces[0].namespace, Instant::now());
        let (Some(diagnosis), quorum) = join(diagnose(channel.clone()), get_quorum(channel.clone())).await else {
            return Vec::new();
        };
        let mut verdicts = self.judge_failovers(&diagnosis);
        verdicts.extend(quorum.iter().flat_map(|quorum| self.judge_replicas(quorum, asked)));
        if diagnosis.namespaces.iter().any(|it| it.name == *namespace && it.availability() == Availability::Served) {
            let start = || start_workflow(channel.clone(), namespace, probe);
            // A connection may break during any one call, and an SDK then repeats the call.
            let may_break = lock(&self.faults).0.iter().any(|it| matches!(it, Fault::BreakLink(_)));
            let failure = match start().await {
                Err(_) if may_break => start().await.err(),
                outcome => outcome.err(),
            };
            verdicts.push((
                Claim::Served,
                failure.map(|why| format!("that {namespace} is served, but a start fails there: {why}")),
            ));
        }
        verdicts.extend(self.judge_plan(cluster, channel, namespace).await);
        verdicts
    }

    fn judge_failovers(&self, diagnosis: &Diagnosis) -> Vec<Verdict> {
        let checks = lock(&self.checks);
        let verdicts = diagnosis.lossless_failovers.iter().filter_map(|it| {
            let (namespace, ids) = (checks.namespace_id(&it.namespace)?, IdSet::from_wire(&it.ids)?);
            let moved = checks.first_stored(namespace, it.failover_version)?;
            let lacking = checks.undelivered((namespace, &ids), &it.from_cluster, &it.to_cluster, moved);
            Some((
                Claim::NothingLost,
                lacking.map(|why| format!("that nothing was lost when {} moved, but {why}", it.namespace)),
            ))
        });
        verdicts.collect()
    }

    fn judge_replicas(&self, quorum: &GetQuorumResponse, asked: Instant) -> Vec<Verdict> {
        let (checks, mut verdicts) = (lock(&self.checks), Vec::new());
        let Some(decisions) = current_decisions(quorum) else { return verdicts };
        for (id, governed) in &decisions.namespaces {
            if decisions.synchronous(*id).is_none() || quorum.unprotected.iter().any(|it| it.namespace == governed.name)
            {
                continue;
            }
            for (share, replica) in
                governed.shares.values().filter_map(|share| Some((share, share.complete_replica()?)))
            {
                let lacking = checks.undelivered((*id, &share.ids), share.cluster.as_str(), replica.as_str(), asked);
                verdicts.push((
                    Claim::Replica,
                    lacking.map(|why| format!("that {replica} protects {}, but {why}", governed.name)),
                ));
            }
        }
        verdicts
    }

    async fn judge_plan(&self, to: &str, channel: &Channel, namespace: &str) -> Option<Verdict> {
        let (request, asked) = (
            PlanFailoverRequest { namespace: namespace.into(), to_cluster: to.into(), ..Default::default() },
            Instant::now(),
        );
        let plan = answer(FailoverServiceClient::new(channel.clone()).plan_failover(request)).await.ok()?;
        let exposure = plan.exposure.unwrap_or_default();
        if !plan.blockers.is_empty() || exposure.events != 0 || exposure.bytes != 0 || exposure.at_least {
            return None;
        }
        let checks = lock(&self.checks);
        let id = checks.namespace_id(namespace)?;
        let ids = checks.placement(id)?.share_of(&plan.from_cluster.as_str().into());
        let lacking = checks.undelivered((id, &ids), &plan.from_cluster, to, asked);
        Some((
            Claim::SafePlan,
            lacking.map(|why| format!("that a failover from {} is safe, but {why}", plan.from_cluster)),
        ))
    }
}

/// The decisions that a cluster reports, unless it says that they may be outdated.
pub(super) fn current_decisions(quorum: &GetQuorumResponse) -> Option<Decisions> {
    Decisions::try_from(quorum.decisions.as_ref()?).ok().filter(|_| !quorum.may_be_outdated)
}

pub(super) async fn get_quorum(channel: Channel) -> Option<GetQuorumResponse> {
    answer(QuorumServiceClient::new(channel).get_quorum(GetQuorumRequest {})).await.ok()
}

pub(super) async fn diagnose(channel: Channel) -> Option<Diagnosis> {
    answer(DoctorServiceClient::new(channel).diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None }))
        .await
        .ok()
}

/// Starts a built-in workflow without steps.
pub(super) async fn start_workflow(channel: Channel, namespace: &str, id: &str) -> Result<(), String> {
    let request = StartWorkflowExecutionRequest {
        namespace: namespace.into(),
        workflow_id: id.into(),
        request_id: id.into(),
        workflow_type: Some(WorkflowType { name: APPLICATION.into() }),
        task_queue: Some(TaskQueue { name: APPLICATION.into(), ..Default::default() }),
        ..Default::default()
    };
    match answer(WorkflowServiceClient::new(channel).start_workflow_execution(request)).await {
        Err(status) if status.code() != Code::AlreadyExists => {
            Err(format!("{:?}: {}", status.code(), status.message()))
        }
        _ => Ok(()),
    }
}

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    timeout(CALL_TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("no answer"))?.map(Response::into_inner)
}

/// Longer than it takes to miss heartbeats, elect a leader and decide.
const GRACE: Duration = Duration::from_secs(10);

const INTERVAL: Duration = Duration::from_secs(4);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
