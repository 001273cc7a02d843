//! What the background comparisons of clusters have found.

use std::{collections::BTreeMap, time::Duration};

use proto::meridian::{doctor::v1::Finding, verification::v1::Verification};
use replicator_types::command_line::CommandLine;
use replicator_types::time::Timestamp;
use replicator_types::version::ClusterName;
use reports::text::plural;

use crate::observations::{Observations, warning};

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Verification { namespace, cluster, peer, different, last_repair, .. } in &seen.verifications.entries {
        let repair = last_repair
            .as_ref()
            .filter(|it| it.time.is_some_and(|time| seen.now.since(time.into()) < REPAIR_SHOWN_FOR));
        let (cluster, peer) = (&ClusterName::from(cluster.as_str()), &ClusterName::from(peer.as_str()));
        if *different == 0 && repair.is_none() || !seen.shared_by(&[cluster, peer]).contains(namespace) {
            continue;
        }
        let runs = |count: i64| plural(usize::try_from(count).unwrap_or(0), "run");
        if 0 < *different {
            let text =
                format!("Clusters {cluster} and {peer} differ in {} of namespace {namespace}.", runs(*different));
            let other = if *peer == seen.here { cluster } else { peer };
            let command = CommandLine::new("replication verify").operand(namespace).option("--to", other).into();
            let advice = "A cluster copies back what it lacks. If this lasts, look at the runs before a failover.";
            findings.push(Finding { command, ..warning("verification", "", vec![namespace.clone()], text, advice) });
        }
        findings.extend(repair.map(|it| {
            let text = format!("Cluster {} lacked events of {} in namespace {namespace}, such as workflow {:?}, and has copied them back.", it.cluster, runs(it.runs), it.workflow_id);
            warning("verification", &it.cluster, vec![namespace.clone()], text, "Check whether its database has lost rows.")
        }));
    }
    findings
}

/// For the namespaces in which this cluster was found equal to every other one: the earliest of those times.
pub(crate) fn times(seen: &Observations) -> BTreeMap<&str, Timestamp> {
    let equal = seen.verifications.entries.iter().filter(|it| it.different == 0);
    let by_pair = equal.flat_map(|it| {
        [[&it.cluster, &it.peer], [&it.peer, &it.cluster]].map(|[one, other]| ([&*it.namespace, one, other], it.time))
    });
    let by_pair = BTreeMap::from_iter(by_pair);
    let times = seen.namespaces.iter().filter_map(|it| {
        let peers = it.members().filter(|peer| **peer != seen.here);
        let times =
            peers.map(|peer| by_pair.get(&[&*it.name, seen.here.as_str(), peer.as_str()])?.map(Timestamp::from));
        Some((it.name.as_str(), times.min()??))
    });
    times.collect()
}

const REPAIR_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);
