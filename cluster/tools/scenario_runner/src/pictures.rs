//! The lanes of the workflows that had a conflict or a repeated activity, for the timeline page.

use std::{collections::BTreeSet, time::Duration};

use proto::meridian::divergence::v1::{
    DescribeDivergenceRequest, DescribeDivergenceResponse, divergence_service_client::DivergenceServiceClient,
};
use reports::lanes::Lanes;
use scenario::Counter;
use tokio::time::timeout;
use tonic::Request;

use crate::{
    client::CALL_TIMEOUT,
    context::Context,
    outcome::Outcome,
    timeline::{Entry, Kind, Picture},
    traffic::WorkflowKey,
};

/// Reads the first few of those workflows. The faults have been repaired, so the losing branches have arrived.
pub(crate) async fn take(context: &Context, outcome: &Outcome) -> Vec<Picture> {
    let examples = |counter: Counter| {
        let counts = outcome.workflow_types.values().filter_map(move |it| it.counts.get(counter.key()));
        counts.flat_map(|count| &count.examples)
    };
    let counters = [Counter::RepeatedActivities, Counter::Conflicts, Counter::Zombies, Counter::Lost];
    let (mut pictures, mut tried) = (Vec::new(), BTreeSet::new());
    for id in counters.into_iter().flat_map(examples) {
        for namespace in context.scenario.deployment.namespace_names() {
            let key = WorkflowKey { namespace: namespace.into(), id: id.clone() };
            let seen = context.gateway.traffic.lock().workflows.get(&key).map(|seen| seen.runs.clone());
            if let Some(runs) = seen.filter(|_| tried.len() < MAX_PICTURES && tried.insert(key.clone()))
                && let Ok(Some(lanes)) = timeout(PICTURE_TIMEOUT, lanes(context, &key, &runs)).await
            {
                pictures.push(Picture { namespace: key.namespace, workflow_id: key.id, lanes });
            }
        }
    }
    pictures
}

async fn lanes(context: &Context, key: &WorkflowKey, run_ids: &[String]) -> Option<Lanes> {
    // Of a long chain: the runs with a conflict or an attempt in two clusters, and then the latest.
    let mut runs = Vec::new();
    for run_id in &run_ids[run_ids.len().saturating_sub(MAX_READ_RUNS)..] {
        runs.push((run_id, describe(context, key, run_id).await));
    }
    let (attempts, start) = {
        let traffic = context.gateway.traffic.lock();
        (
            traffic.attempts.of(&key.namespace, &key.id, &context.scenario.deployment),
            traffic.attempts.start_of_scenario(),
        )
    };
    runs.reverse();
    runs.sort_by_key(|(id, described)| {
        let versions = BTreeSet::from_iter(attempts.iter().filter(|it| it.run == **id).map(|it| it.writer.version));
        let mut conflicts = described.iter().flat_map(|it| &it.run).flat_map(|run| &run.conflicts);
        conflicts.next().is_none() && versions.len() < 2
    });
    runs.truncate(MAX_DRAWN_RUNS);
    let attempts = Vec::from_iter(attempts.into_iter().filter(|it| runs.iter().any(|(id, _)| it.run == **id)));
    let mut lanes = Lanes::of(&Vec::from_iter(runs.into_iter().filter_map(|(_, described)| described)), &attempts)?;
    if let Some(start) = start {
        add_timeline(&mut lanes, &key.namespace, start, &context.timeline.entries(), context.timeline.now());
    }
    Some(lanes)
}

async fn describe(context: &Context, key: &WorkflowKey, run_id: &str) -> Option<DescribeDivergenceResponse> {
    let cluster = context.namespaces.placement(&key.namespace).get(&key.id.as_str().into()).cluster.to_string();
    let mut request = Request::new(DescribeDivergenceRequest {
        namespace: key.namespace.clone(),
        workflow_id: key.id.clone(),
        run_id: run_id.into(),
        with_outline: true,
    });
    request.set_timeout(CALL_TIMEOUT);
    let mut client = DivergenceServiceClient::new(context.gateway.balancer.channel(&cluster));
    Some(client.describe_divergence(request).await.ok()?.into_inner())
}

/// Counts from the start of the scenario, dates the failovers, and adds the faults.
fn add_timeline(lanes: &mut Lanes, namespace: &str, start: f64, entries: &[Entry], now: Duration) {
    lanes.origin = start;
    let first = lanes.span().0;
    for failover in &mut lanes.failovers {
        let mut moves = entries.iter().filter(|it| it.kind == Kind::Active && it.text == namespace);
        // The runner may notice a failover after the first write.
        let latest = moves.rfind(|it| start + it.seconds <= failover.time);
        let noticed = latest.filter(|it| it.members == [failover.to.as_str()] && first < start + it.seconds);
        failover.time = noticed.map_or(failover.time, |it| start + it.seconds);
    }
    for (index, fault) in entries.iter().enumerate().filter(|(_, it)| it.kind == Kind::Fault) {
        let repair = entries[index..].iter().find(|it| it.kind == Kind::Repair && it.text == fault.text);
        let end = repair.map_or(now.as_secs_f64(), |it| it.seconds);
        fault.members.iter().for_each(|it| lanes.add_fault(it, &fault.text, start + fault.seconds, start + end));
    }
}

const MAX_PICTURES: usize = 5;
/// A cluster that does not respond must not hold up the report.
const PICTURE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_READ_RUNS: usize = 20;
const MAX_DRAWN_RUNS: usize = 3;
