//! Whether the target of a canary does worse than its source.

use proto::meridian::shares::v1::{CanaryStep, TaskCounts, Workload};

/// What a step's counts show so far.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    /// The target is not worse.
    Pass,
    /// It is, for this reason.
    Worse(String),
    /// There is no evidence for either, for this reason.
    Unknown(String),
}

/// The tasks between two workloads of a cluster. Those of a process that has ended in between are missing.
pub(super) fn between(before: &Workload, after: &Workload) -> TaskCounts {
    let sum = |count: fn(&TaskCounts) -> u64| {
        let added = after
            .tasks
            .iter()
            .map(|(process, now)| count(now).saturating_sub(before.tasks.get(process).map_or(0, count)));
        added.fold(0, u64::saturating_add)
    };
    TaskCounts {
        started: sum(|it| it.started),
        completed: sum(|it| it.completed),
        failed: sum(|it| it.failed),
        wait_micros: sum(|it| it.wait_micros),
        completed_runs: sum(|it| it.completed_runs),
        failed_runs: sum(|it| it.failed_runs),
    }
}

/// What the source has done in all the steps that have passed. It does nothing in the step to 100 %, so this is the measure there.
pub(super) fn baseline(steps: &[CanaryStep]) -> TaskCounts {
    let by_step = steps.iter().map(|step| (step.percent.to_string(), step.source.unwrap_or_default()));
    between(&Workload::default(), &Workload { tasks: by_step.collect(), ..Workload::default() })
}

/// Compares the two sides. A source without tasks counts as faultless.
pub(super) fn judge(source: &TaskCounts, target: &TaskCounts, min_tasks: u32) -> Verdict {
    let finished = |it: &TaskCounts| it.completed.saturating_add(it.failed);
    // This comes first, because runs can time out without any task that finishes.
    let [source_runs, target_runs] = [source, target].map(|it| [it.completed_runs, it.failed_runs]);
    if let Some([ours, theirs]) = health::fails_more(source_runs, target_runs) {
        let why = format!("{theirs} % of the target's runs failed or timed out, and {ours} % of the source's");
        let has_enough_runs = u64::from(min_tasks) <= target.completed_runs.saturating_add(target.failed_runs);
        return if has_enough_runs { Verdict::Worse(why) } else { Verdict::Unknown(why) };
    }
    if finished(target) < min_tasks.into() {
        return Verdict::Unknown(format!(
            "the target has finished {} of the {min_tasks} tasks that a verdict needs",
            finished(target)
        ));
    }
    if let Some([ours, theirs]) =
        health::fails_more([source.completed, source.failed], [target.completed, target.failed])
    {
        return Verdict::Worse(format!("{theirs} % of the target's tasks failed, and {ours} % of the source's"));
    }
    let [ours, theirs] = [source, target].map(|it| it.wait_micros / it.started.max(1) / 1_000);
    if 2 * ours + WAIT_MARGIN < theirs {
        return Verdict::Unknown(format!(
            "the target's tasks waited {theirs} ms for a worker, and the source's {ours} ms"
        ));
    }
    // No worker reports a task that times out.
    let [ours, theirs] =
        [source, target].map(|it| it.started.saturating_sub(finished(it)).saturating_mul(100) / it.started.max(1));
    if ours + UNFINISHED_MARGIN < theirs {
        return Verdict::Unknown(format!(
            "{theirs} % of the target's tasks have no result, and {ours} % of the source's"
        ));
    }
    Verdict::Pass
}

/// In percentage points.
const UNFINISHED_MARGIN: u64 = 20;
/// In milliseconds.
const WAIT_MARGIN: u64 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_that_fail_count_although_their_tasks_complete() {
        let counts = |tasks, completed_runs, failed_runs| TaskCounts {
            started: tasks,
            completed: tasks,
            completed_runs,
            failed_runs,
            ..TaskCounts::default()
        };
        let verdict = |target| judge(&counts(1_000, 90, 10), &target, 20);
        assert_eq!(verdict(counts(100, 85, 15)), Verdict::Pass);
        assert!(matches!(verdict(counts(100, 84, 16)), Verdict::Worse(_)));
        assert!(matches!(verdict(counts(0, 0, 20)), Verdict::Worse(_)), "they time out without a worker");
        assert!(matches!(verdict(counts(100, 1, 1)), Verdict::Unknown(_)));
    }

    #[test]
    fn only_enough_good_tasks_pass() {
        let counts = |[started, completed, failed, wait]: [u64; 4]| TaskCounts {
            started,
            completed,
            failed,
            wait_micros: started * wait * 1_000,
            ..TaskCounts::default()
        };
        let verdict = |target| judge(&counts([1_000, 900, 100, 100]), &counts(target), 20);
        assert_eq!(verdict([100, 85, 15, 450]), Verdict::Pass);
        assert!(matches!(verdict([100, 84, 16, 0]), Verdict::Worse(_)));
        for unproven in [[0, 0, 0, 0], [19, 19, 0, 0], [100, 100, 0, 451], [100, 79, 0, 0]] {
            assert!(matches!(verdict(unproven), Verdict::Unknown(_)), "{unproven:?}");
        }
    }
}
