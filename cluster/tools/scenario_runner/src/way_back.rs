//! The operator does what `status` advises, which must lead back to a deployment that is in order.

use std::{collections::BTreeMap, time::Duration};

use config::Mode;
use proto::meridian::{
    doctor::v1::{Availability, DiagnoseRequest, Diagnosis, doctor_service_client::DoctorServiceClient},
    quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient},
};
use scenario::{Check, CommandLine, Request, Selector};
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{
    context::Context,
    outcome::Failure,
    procedures::{PATIENCE, run_command},
    shared::{ensure, eventually},
    traffic::WorkflowKey,
};

/// Follows the advice of the deployment's clusters, and waits until the deployment is in order. Advice may turn up meanwhile.
pub(crate) async fn find(context: &Context) -> Result<(), Status> {
    let mut rounds = 1..=MAX_ROUNDS;
    loop {
        follow_all_advice(context).await?;
        match eventually(PATIENCE / MAX_ROUNDS, || check_in_order(context)).await {
            Err(_) if rounds.next() < Some(MAX_ROUNDS) => {}
            outcome => return outcome,
        }
    }
}

/// Follows the advice of the clusters that have a namespace.
pub(crate) async fn follow_all_advice(context: &Context) -> Result<String, Status> {
    follow_advice(context, &insiders(context)).await
}

fn insiders(context: &Context) -> Vec<&str> {
    let deployment = &context.scenario.deployment;
    let outsiders = context.namespaces.outsiders(deployment);
    deployment.cluster_names().filter(|it| !outsiders.contains(*it)).collect()
}

/// Checks that every namespace is served, replicated to every cluster and protected as its policy says, and that every member votes.
async fn check_in_order(context: &Context) -> Result<(), Status> {
    for cluster in insiders(context) {
        let request = DiagnoseRequest { is_brief: true, max_drill_age: None };
        let diagnosis =
            DoctorServiceClient::new(context.gateway.balancer.channel(cluster)).diagnose(request).await?.into_inner();
        for namespace in context.scenario.deployment.namespace_names() {
            check_namespace(context, &diagnosis, namespace).map_err(|it| in_cluster(cluster, &it))?;
        }
        if context.scenario.deployment.namespaces.iter().any(|it| it.mode != Mode::Manual) {
            check_quorum(context, cluster, &diagnosis).await.map_err(|it| in_cluster(cluster, &it))?;
        }
    }
    Ok(())
}

fn in_cluster(cluster: &str, status: &Status) -> Status {
    Status::failed_precondition(format!("{cluster}: {}, and no command is advised", status.message()))
}

fn check_namespace(context: &Context, diagnosis: &Diagnosis, namespace: &str) -> Result<(), Status> {
    let is_served =
        diagnosis.namespaces.iter().any(|it| it.name == namespace && it.availability() == Availability::Served);
    ensure(is_served, || format!("{namespace} is not served"))?;
    let replicas = context.namespaces.clusters(namespace);
    for cluster in &diagnosis.clusters {
        ensure(replicas.contains(&cluster.name), || format!("{namespace} is not replicated to {}", cluster.name))?;
    }
    let splits = |request: &Request| match request {
        Request::Failover { selector, .. } => *selector != Selector::default(),
        Request::Command { line, .. } => line.splits_namespace(),
        _ => false,
    };
    let has_placements = context.scenario.deployment.namespaces.iter().any(|it| !it.placements.is_empty());
    let may_be_split = has_placements || context.scenario.requests().any(splits);
    ensure(may_be_split || !context.namespaces.placement(namespace).is_split(), || {
        format!("a canary or a drill has left {namespace} split")
    })
}

async fn check_quorum(context: &Context, cluster: &str, diagnosis: &Diagnosis) -> Result<(), Status> {
    let mut client = QuorumServiceClient::new(context.gateway.balancer.channel(cluster));
    let quorum = client.get_quorum(GetQuorumRequest {}).await?.into_inner();
    ensure(!quorum.may_be_outdated && !quorum.leader.is_empty(), || "the quorum cannot decide".into())?;
    for member in diagnosis.clusters.iter().map(|it| &it.name).chain(&context.scenario.deployment.witnesses) {
        ensure(quorum.members.iter().any(|it| it.name == *member && it.is_voter), || format!("{member} is no voter"))?;
    }
    let decisions = quorum.decisions.unwrap_or_default();
    ensure(!decisions.is_paused, || "the quorum is paused".into())?;
    for policy in context.scenario.deployment.namespaces.iter().filter(|it| it.mode != Mode::Manual) {
        let namespace = &policy.namespace;
        ensure(decisions.namespaces.iter().any(|it| it.name == *namespace), || format!("{namespace} has no policy"))?;
        if let Some(unprotected) = quorum.unprotected.iter().find(|it| it.namespace == *namespace) {
            return Err(Status::failed_precondition(format!("{namespace} is unprotected: {}", unprotected.reason)));
        }
    }
    Ok(())
}

/// Runs the commands that `status` advises in these clusters, until none of them has a critical finding or advises a change.
pub(crate) async fn follow_advice(context: &Context, clusters: &[&str]) -> Result<String, Status> {
    let (mut commands, mut last_command) = (0, Instant::now());
    let (mut advised_since, mut followed) = (BTreeMap::new(), BTreeMap::<String, usize>::new());
    loop {
        let findings = open_findings(context, clusters).await;
        let Some((_, first)) = findings.first() else { return Ok(String::new()) };
        if commands == MAX_COMMANDS || PATIENCE < last_command.elapsed() {
            return Err(Status::failed_precondition(format!(
                "after {commands} commands: {} {}",
                first.text, first.advice
            )));
        }
        let advice = Vec::from_iter(findings.iter().filter_map(|(via, it)| Some((*via, it.change()?))));
        advised_since.retain(|known: &String, _| advice.iter().any(|(_, line)| line.to_string() == *known));
        let mut is_due = |line: &CommandLine| {
            hesitation(line) <= advised_since.entry(line.to_string()).or_insert_with(Instant::now).elapsed()
        };
        let due = Vec::from_iter(advice.iter().filter(|(_, line)| is_due(line)));
        let Some((via, line)) = due.first() else {
            sleep(STATUS_INTERVAL).await;
            continue;
        };
        context.timeline.note(format!("{via} advises {{meridian: {line}}}"));
        if line.accepts_loss() && is_loss_avoidable(context) {
            let found = format!("{via} advises `{line}`, while every cluster runs on its own database");
            context.fail(Failure::invariant("advice accepts no loss that can be avoided", found));
        }
        *context.has_accepted_loss.lock() |= line.is_forced() || line.accepts_loss();
        // A command that fails is advised again.
        let subject = line.repaired_run().map_or_else(|| line.to_string(), str::to_owned);
        let times = *followed.entry(subject).and_modify(|times| *times += 1).or_insert(1);
        if let Err(status) = run_command(context, via, &with_remedy(context, line, times), None).await {
            context.timeline.note(format!("the advised command has failed: {}", status.message()));
        }
        // The operator does not fail back while the reports still have the failures of those workers.
        if findings.iter().any(|(_, it)| it.check == "failing-workers" && it.change().as_ref() == Some(line)) {
            sleep(WORKER_REPORT_TIME).await;
        }
        advised_since.remove(&line.to_string());
        // A damaged table needs a repair and its remedies for each of its runs.
        let is_progress = line.repaired_run().is_some() && times <= 3;
        (commands, last_command) = (commands + usize::from(!is_progress), Instant::now());
    }
}

/// If the repair of a run has not helped, the operator adds the remedies of the guide to damaged data, the milder one first.
fn with_remedy(context: &Context, line: &CommandLine, attempt: usize) -> CommandLine {
    let Some((namespace, id)) = line.repaired_workflow() else { return line.clone() };
    let key = WorkflowKey { namespace: namespace.into(), id: id.into() };
    match attempt {
        1 => line.clone(),
        2 => line.clone().with("--accept"),
        _ => {
            // While a copy is left, the checks still expect the workflow's writes.
            if context.may_have_lost_every_copy(&key) {
                context.discarded.lock().insert(key);
            }
            line.clone().with("--discard")
        }
    }
}

/// If every database is intact and reachable, waiting loses nothing.
fn is_loss_avoidable(context: &Context) -> bool {
    let scenario = &context.scenario;
    let keeps_data = !scenario.has_restore() && !scenario.loses_database() && !scenario.has_damage();
    let may_doubt_data = scenario.has_switchover();
    scenario.expects(&Check::InOrder) && keeps_data && !may_doubt_data && context.testbed.faults().0.is_empty()
}

/// An operator does not act on a finding that passes by itself, least of all by force.
fn hesitation(line: &CommandLine) -> Duration {
    Duration::from_secs(if line.is_forced() { 12 } else { 1 })
}

/// The part of the JSON output of `status` that tells what to do.
#[derive(Deserialize)]
struct StatusReport {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    check: String,
    severity: String,
    text: String,
    advice: String,
    command: Option<String>,
}

impl Finding {
    fn change(&self) -> Option<CommandLine> {
        Some(CommandLine::split(self.command.as_deref()?.strip_prefix("meridian ")?)).filter(|it| !it.only_shows())
    }
}

/// The findings that are critical or advise a change, each with its cluster. That `status` fails is a critical finding.
async fn open_findings<'a>(context: &Context, clusters: &[&'a str]) -> Vec<(&'a str, Finding)> {
    let mut open = Vec::new();
    for cluster in clusters {
        let printed = run_command(context, cluster, &CommandLine::split("status -o json"), None).await;
        let report = printed.map_err(|status| status.message().to_owned()).and_then(|printed| {
            serde_json::from_str::<StatusReport>(&printed).map_err(|error| format!("its output is no JSON: {error}"))
        });
        let findings = report.map_or_else(
            |why| {
                vec![Finding {
                    check: String::new(),
                    severity: CRITICAL.into(),
                    text: format!("`status` fails in {cluster}: {why}"),
                    advice: String::new(),
                    command: None,
                }]
            },
            |report| report.findings,
        );
        let is_open = |finding: &Finding| finding.severity == CRITICAL || finding.change().is_some();
        open.extend(findings.into_iter().filter(is_open).map(|finding| (*cluster, finding)));
    }
    open
}

const CRITICAL: &str = "critical";

/// The most commands that `followAdvice` runs, besides the first three about each damaged run.
const MAX_COMMANDS: usize = 10;

/// How often the operator looks for new advice while the deployment is not in order.
const MAX_ROUNDS: u32 = 8;

const STATUS_INTERVAL: Duration = Duration::from_millis(1_500);

/// For how long the check `failing-workers` remembers a failure.
const WORKER_REPORT_TIME: Duration = Duration::from_secs(60);
