//! Regions whose workers fail more than the others do, and workers that get no tasks.

use std::collections::BTreeMap;

use proto::meridian::doctor::v1::{Finding, WorkResults};
use replicator_types::command_line::CommandLine;
use replicator_types::namespace::WorkerSelection;
use replicator_types::version::ClusterName;

use crate::observations::{Observations, warning};

/// How many tasks have completed, and how many have failed.
type Counts = [u64; 2];

/// The percentages of failed tasks on two sides, if that of the second is higher by more than a margin. A canary is judged by this too.
#[must_use]
pub fn fails_more(usual: Counts, suspect: Counts) -> Option<[u64; 2]> {
    let percentages = [usual, suspect]
        .map(|[completed, failed]| failed.saturating_mul(100) / completed.saturating_add(failed).max(1));
    Some(percentages).filter(|[usual, suspect]| usual + FAILURE_MARGIN < *suspect)
}

/// Whether so many tasks have failed that a comparison with other clusters may show a difference.
#[must_use]
pub fn is_failing(counts: Counts) -> bool {
    MIN_FAILURES <= counts[1] && fails_more([0, 0], counts).is_some()
}

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    seen.cluster_names().flat_map(|cluster| [sickness(seen, cluster), exclusion(seen, cluster)]).flatten().collect()
}

fn sickness(seen: &Observations, cluster: &ClusterName) -> Option<Finding> {
    let is_excluded = |name: &str| {
        seen.namespaces.iter().any(|it| it.name == name && WorkerSelection(&it.data).excludes(cluster.as_str()))
    };
    let work = seen.report(cluster)?.work.iter().filter(|it| !is_excluded(&it.namespace));
    let worse = work.filter_map(|it| {
        let (usual, own) = (in_other_clusters(seen, cluster, it), [it.completed, it.failed]);
        Some((&it.namespace, (it, fails_more(usual, own).filter(|_| is_significant(usual, own))?)))
    });
    let by_namespace = BTreeMap::from_iter(worse);
    let (example, [usual, own]) = by_namespace.values().max_by_key(|(it, _)| it.failed)?;
    let text = format!(
        "The workers in {cluster} fail {own} % of the tasks of {} in namespace {}, and the other workers {usual} %.",
        example.work, example.namespace
    );
    let advice = "If the cause is in that region, take the work away from it. Nothing moves by itself for this reason.";
    let command = CommandLine::new("evacuate").operand(cluster).flag("--workers").into();
    Some(Finding {
        command,
        ..warning("failing-workers", cluster, by_namespace.into_keys().cloned().collect(), text, advice)
    })
}

fn in_other_clusters(seen: &Observations, except: &ClusterName, work: &WorkResults) -> Counts {
    let reports = seen.cluster_names().filter(|name| *name != except).filter_map(|name| seen.report(name));
    let same = reports.flat_map(|it| &it.work).filter(|it| (&it.namespace, &it.work) == (&work.namespace, &work.work));
    same.fold([0, 0], |[completed, failed], it| {
        [it.completed.saturating_add(completed), it.failed.saturating_add(failed)]
    })
}

/// A canary is judged once, but `status` looks at every kind of work all the time. So chance must be ruled out, by a z-test of the two
/// proportions. Without results from other workers there is no evidence.
fn is_significant(usual: Counts, suspect: Counts) -> bool {
    let [(usual, usual_failed), (suspect, suspect_failed)] =
        [usual, suspect].map(|[completed, failed]| (completed as f64 + failed as f64, failed as f64));
    let pooled = (usual_failed + suspect_failed) / (usual + suspect);
    let deviation = (pooled * (1.0 - pooled) * (1.0 / usual + 1.0 / suspect)).sqrt();
    0.0 < usual && MIN_DEVIATIONS * deviation < suspect_failed / suspect - usual_failed / usual
}

fn exclusion(seen: &Observations, cluster: &ClusterName) -> Option<Finding> {
    let namespaces =
        Some(seen.names(|it| WorkerSelection(&it.data).excludes(cluster.as_str()))).filter(|it| !it.is_empty())?;
    let text =
        format!("The workers of {cluster} get no tasks, so they would not take over if the other workers were lost.");
    let command = CommandLine::new("failback").operand(cluster).into();
    Some(Finding {
        command,
        ..warning("excluded-workers", cluster, namespaces, text, "Fail back once they are healthy.")
    })
}

/// In percentage points.
const FAILURE_MARGIN: u64 = 5;
const MIN_FAILURES: u64 = 10;
const MIN_DEVIATIONS: f64 = 4.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_difference_is_significant() {
        assert!(is_significant([20, 0], [0, 20]) && is_significant([990, 10], [900, 100]));
        for (usual, suspect) in [([0, 0], [0, 500]), ([0, 50], [0, 50]), ([16, 4], [10, 10]), ([0, 0], [0, 0])] {
            assert!(!is_significant(usual, suspect), "{usual:?} {suspect:?}");
        }
    }
}
