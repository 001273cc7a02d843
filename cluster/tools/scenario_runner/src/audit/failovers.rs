//! Counts the failovers, and measures the RPO of each while the former active cluster may still be away.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use config::Durability;
use futures_util::FutureExt;
use replicator_types::placement::Placement;
use reports::text::plural;
use scenario::{Request, Scenario};
use tokio::time::sleep;

use super::surviving;
use crate::{
    context::Context,
    namespaces::active_clusters,
    outcome::Failure,
    shared::Shared,
    timeline::Kind,
    traffic::{Input, Seen, WorkflowKey},
};

#[derive(Default)]
pub(crate) struct Failovers {
    pub(crate) count: u64,
    /// How many measurements have not ended.
    pub(crate) unmeasured: u64,
    /// The largest.
    pub(crate) rpo: Duration,
    /// The acknowledged inputs and results that a new active cluster has lacked.
    pub(crate) missing: BTreeSet<(WorkflowKey, Input)>,
}

/// Follows the failover version of every namespace. It also rises when the active cluster is restored.
pub(crate) fn watch(context: &Context) -> Shared<Failovers> {
    let failovers = Shared::default();
    for namespace in context.scenario.deployment.namespace_names() {
        context.spawn(follow(context.clone(), namespace.into(), failovers.clone()).boxed());
    }
    failovers
}

async fn follow(context: Context, namespace: String, failovers: Shared<Failovers>) {
    let record =
        |placement: &Placement| context.timeline.record(Kind::Active, &active_clusters(placement), namespace.clone());
    let mut known = context.namespaces.placement(&namespace);
    record(&known);
    loop {
        let active = context.namespaces.wait_for(&namespace, |it| *it != known).await;
        if !active.zip(&known, |now, before| now.cluster != before.cluster).is_empty() {
            record(&active);
            failovers.lock().count += 1;
        }
        failovers.lock().unmeasured += 1;
        context.spawn(measure(context.clone(), namespace.clone(), failovers.clone()).boxed());
        known = active;
    }
}

/// The RPO is the time from the sending of the first missing write to the acknowledgement of the last.
async fn measure(context: Context, namespace: String, failovers: Shared<Failovers>) {
    let mut acknowledged = context.gateway.traffic.lock().workflows.clone();
    acknowledged.values_mut().for_each(|seen| seen.inputs.extend(seen.results.clone()));
    acknowledged.retain(|key, seen| key.namespace == namespace && !seen.inputs.is_empty());
    let mut missing = find_missing(&context, acknowledged).await;
    let mut failovers = failovers.lock();
    failovers.unmeasured -= 1;
    // What an earlier failover has lost is not this one's.
    missing.retain(|key, seen| {
        seen.inputs.retain(|input, _| failovers.missing.insert((key.clone(), input.clone())));
        !seen.inputs.is_empty()
    });
    let timings = || missing.values().flat_map(|seen| seen.inputs.values());
    let Some((first, last)) = timings().map(|it| it.last_sent).min().zip(timings().map(|it| it.acknowledged).max())
    else {
        return;
    };
    failovers.rpo = failovers.rpo.max(last - first);

    let workflows = reports::text::some_names(&Vec::from_iter(missing.keys().map(|key| key.id.clone())));
    let found = format!(
        "{namespace} lacks {} after its failover, of {workflows}",
        plural(timings().count(), "acknowledged write")
    );
    // The final check still expects these writes, unless every copy is gone.
    let is_by_damage = missing.keys().all(|key| context.testbed.has_lost_rows(&key.namespace, &key.id));
    if promises_zero_rpo(&context.scenario, &namespace) && !is_by_damage && !*context.has_accepted_loss.lock() {
        context.fail(Failure::invariant("a failover with a synchronous replica loses nothing", found));
    } else {
        context.timeline.note(found);
    }
}

/// Keeps the writes that two reads do not find, between which no workflow task has kept events buffered.
async fn find_missing(context: &Context, mut suspects: BTreeMap<WorkflowKey, Seen>) -> BTreeMap<WorkflowKey, Seen> {
    let (mut missing, mut started_tasks) = (BTreeMap::new(), BTreeMap::new());
    loop {
        let latest = context.gateway.traffic.lock().workflows.clone();
        // The application may have deleted some. One that could not be read may have been discarded.
        suspects.retain(|key, _| latest.contains_key(key) && !context.discarded.lock().contains(key));
        for (key, found) in surviving::read_all(context, &suspects).await.unwrap_or_default() {
            let Some(mut seen) = suspects.remove(&key) else { continue };
            context.forget_expired(&mut seen);
            seen.inputs.retain(|input, _| !found.has(input, &latest[&key]));
            let before = started_tasks.insert(key.clone(), found.started_task);
            let is_final = before.is_some_and(|before| before.is_none() || before != found.started_task);
            if !seen.inputs.is_empty() {
                if is_final { &mut missing } else { &mut suspects }.insert(key, seen);
            }
        }
        if suspects.is_empty() {
            return missing;
        }
        sleep(READ_INTERVAL).await;
    }
}

fn promises_zero_rpo(scenario: &Scenario, namespace: &str) -> bool {
    let mut policies = scenario.deployment.namespaces.iter();
    policies.any(|it| it.namespace == namespace && it.durability != Durability::Local && !it.allows_data_loss)
        && !scenario.has_restore()
        && !scenario.requests().any(Request::is_forced)
        && !scenario.commands().any(|(_, line)| line.accepts_loss())
}

/// Longer than a promoted cluster waits for the writes that are on their way.
const READ_INTERVAL: Duration = Duration::from_secs(1);
