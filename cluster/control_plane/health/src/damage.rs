//! What the scrubbers have found, what a new primary may lack, and clocks that must not erase.

use std::{collections::BTreeMap, time::Duration};

use proto::meridian::{doctor::v1::Finding, verification::v1::Damage};
use replicator_types::command_line::CommandLine;
use reports::text::plural;

use crate::observations::{Observations, critical, warning};

/// One finding for each cluster and namespace with damaged runs, and one for those that were repaired lately.
pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    let is_recent = |it: &Damage| it.time.is_some_and(|time| seen.now.since(time.into()) < REPAIR_SHOWN_FOR);
    let is_member = |it: &&Damage| seen.cluster_names().any(|name| name.as_str() == it.cluster);
    let mut groups = BTreeMap::<_, Vec<&Damage>>::new();
    for entry in seen.scrubs.damage.iter().filter(is_member).filter(|it| !it.obstacle.is_empty() || is_recent(it)) {
        groups.entry((entry.obstacle.is_empty(), &entry.cluster, &entry.namespace)).or_default().push(entry);
    }
    groups
        .values()
        .map(|group| finding(seen, group[0], group.len()))
        .chain(switchover(seen))
        .chain(clocks(seen))
        .collect()
}

fn finding(seen: &Observations, first: &Damage, count: usize) -> Finding {
    let Damage { cluster, namespace, workflow_id, run_id, fault, obstacle, .. } = first;
    if namespace.is_empty() {
        let text = match obstacle.as_str() {
            "" => format!("In cluster {cluster}, {fault}, and was deleted."),
            _ => format!("In cluster {cluster}, {fault}. It is not deleted, because {obstacle}."),
        };
        return warning("damage", cluster, Vec::new(), text, FIND_CAUSE);
    }
    let (runs, namespaces) = (plural(count, "damaged run"), vec![namespace.clone()]);
    let example = format!("run {run_id} of workflow {workflow_id:?}: {fault}");
    if obstacle.is_empty() {
        let text =
            format!("Cluster {cluster} had {runs} in namespace {namespace}, and has none now. One was {example}.");
        return warning("damage", cluster, namespaces, text, FIND_CAUSE);
    }
    let text = format!(
        "Cluster {cluster} has {runs} in namespace {namespace}. One is {example}. It is not repaired, because {obstacle}."
    );
    let command = CommandLine::new("replication repair")
        .operand(namespace)
        .option("--workflow-id", workflow_id)
        .option("--run-id", run_id);
    let command = command.optional("--address", seen.peers.get(&cluster.as_str().into()).map(|it| &it.address)).into();
    let advice = "The repair is tried again every minute. If it cannot succeed, add --accept to take the best copy that there is, \
                  or --discard to remove the run from that cluster.";
    Finding { command, ..critical("damage", cluster, namespaces, text, advice) }
}

/// Only the writes that no other cluster had seen can be lost in a switchover that was no restore.
fn switchover(seen: &Observations) -> Option<Finding> {
    seen.last_switchover.filter(|time| seen.now.since(*time) < SWITCHOVER_SHOWN_FOR)?;
    let here = &seen.here;
    let exposed = seen.all_namespaces().filter(|it| !it.share_of(here).is_empty() && it.sync_replica.is_none());
    let names = Vec::from_iter(exposed.map(|it| it.name.clone()));
    let text = format!(
        "The database of cluster {here} has a new primary. Whether that has the last writes of {} without a synchronous replica is unknown.",
        plural(names.len(), "namespace")
    );
    let advice = "Nothing is missing if the old primary was stopped cleanly, or replicated synchronously.";
    (!names.is_empty()).then(|| warning("damage", &seen.here, names, text, advice))
}

fn clocks(seen: &Observations) -> impl Iterator<Item = Finding> {
    let peers = seen.peers.iter().filter_map(|(name, contact)| Some((name, contact.report()?)));
    peers.chain([(&seen.here, &seen.own)]).filter(|(_, report)| !report.clock_doubt.is_empty()).map(|(name, report)| {
        let text =
            format!("The clock of cluster {name} {}, so that cluster hides and erases no runs.", report.clock_doubt);
        warning("clocks", name, Vec::new(), text, "Synchronize the clocks with NTP. Retention then resumes by itself.")
    })
}

const FIND_CAUSE: &str = "Find out what has changed its database. The log names every run.";
pub(crate) const REPAIR_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);
const SWITCHOVER_SHOWN_FOR: Duration = Duration::from_secs(3600);
