//! Turns a snapshot into counts, by workflow type and activity type.

use std::collections::{BTreeMap, BTreeSet};

use proto::meridian::divergence::v1::Conflict;
use scenario::Counter;

use super::{snapshot::Snapshot, surviving::Surviving};
use crate::{
    application::workflow,
    outcome::{Failure, Outcome},
    timeline::seconds,
    traffic::{Execution, Seen, WorkflowKey},
};

/// Adds the counts to an outcome.
pub(crate) fn add(snapshot: &Snapshot, outcome: &mut Outcome) {
    Counter::ALL.iter().for_each(|counter| _ = outcome.counts.entry(counter.key().into()).or_default());
    for (key, seen) in &snapshot.seen {
        let (surviving, report) =
            (&snapshot.surviving[key], outcome.workflow_types.entry(seen.workflow_type.clone()).or_default());
        report.workflows += 1;
        report.longest_pause_seconds =
            report.longest_pause_seconds.max(seconds(surviving.longest_pause.max(seen.longest_call)));
        for counter in Counter::ALL.into_iter().filter(|it| *it != Counter::Failovers) {
            let count = count(snapshot, key, counter);
            report.counts.entry(counter.key().into()).or_default().add(count, &key.id);
            *outcome.counts.entry(counter.key().into()).or_default() += count;
        }
        for (activity_type, executions) in by_type(seen) {
            let report = outcome.activity_types.entry(activity_type.into()).or_default();
            report.executions += executions.len() as u64;
            report.repeated.add(repeated(&executions, surviving), &key.id);
        }
    }
}

/// Checks a snapshot of clusters that have converged. A restore loses the writes that no peer has, without a report.
pub(crate) fn violations(snapshot: &Snapshot) -> Vec<Failure> {
    let mut violations =
        Vec::from_iter(snapshot.unsettled().map(|found| Failure::invariant("no workflow is stranded", found)));
    for (key, seen) in &snapshot.seen {
        let [lost, discarded, zombies] =
            [Counter::Lost, Counter::Discarded, Counter::Zombies].map(|it| count(snapshot, key, it));
        if discarded + zombies < lost && !snapshot.destroyed.contains(key) {
            violations.push(Failure::invariant(
                "an acknowledged input survives, or the conflict report has it",
                format!("{} lacks {lost}", key.id),
            ));
        }
        // An application may use one update ID in several runs on purpose.
        let doubled = snapshot.surviving[key].inputs.iter().find(|(_, count)| 1 < **count);
        if let Some((input, _)) = doubled.filter(|_| seen.workflow_type == workflow::NAME) {
            violations.push(Failure::invariant("no input is applied twice", format!("{} has {input:?} twice", key.id)));
        }
    }
    violations
}

fn count(snapshot: &Snapshot, key: &WorkflowKey, counter: Counter) -> u64 {
    let (seen, surviving) = (&snapshot.seen[key], &snapshot.surviving[key]);
    let sum = |of: fn(&Conflict) -> i64| {
        snapshot.conflicts.get(key).into_iter().flatten().map(|it| of(it).unsigned_abs()).sum()
    };
    match counter {
        Counter::Lost => surviving.missing(seen),
        Counter::Doubled => surviving.inputs.values().filter(|count| 1 < **count).count() as u64,
        Counter::Reapplied => sum(|it| it.reapplied),
        Counter::Discarded => sum(|it| it.discarded_inputs),
        Counter::RepeatedActivities => by_type(seen).values().map(|executions| repeated(executions, surviving)).sum(),
        Counter::Conflicts => sum(|it| it.lost_run.is_none().into()),
        Counter::Zombies => sum(|it| it.lost_run.is_some().into()),
        Counter::Nondeterminism => surviving.is_nondeterministic.into(),
        Counter::Open => surviving.is_open.into(),
        Counter::Failovers => 0,
    }
}

fn by_type(seen: &Seen) -> BTreeMap<&str, Vec<&Execution>> {
    let mut by_type = BTreeMap::<_, Vec<_>>::new();
    seen.executions.iter().for_each(|it| by_type.entry(it.activity_type.as_str()).or_default().push(it));
    by_type
}

/// The executions of one type beyond one for each activity of the surviving history. IDs alone would miss some: the Go
/// SDK derives them from event IDs, which differ between branches.
fn repeated(executions: &[&Execution], surviving: &Surviving) -> u64 {
    let effective = Vec::from_iter(
        executions.iter().filter(|it| !it.has_failed).map(|it| (it.run.clone(), it.activity_id.clone())),
    );
    let intended = BTreeSet::from_iter(effective.iter().filter(|it| surviving.activities.contains(it))).len();
    effective.len().saturating_sub(intended.max(1)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::{Input, Timing};

    #[test]
    fn an_activity_is_repeated_if_it_ran_more_often_than_the_history_asks() {
        // Activities as `run/id`; `!` marks a failure.
        for (executed, history, expected) in [
            ("r/1 r/2", "r/1 r/2", 0),
            ("r/1 s/1", "r/1 s/1", 0),
            ("!r/1 r/1", "r/1", 0),
            ("r/1", "", 0),
            ("r/1 r/1", "r/1", 1),
            ("r/5 r/8", "r/8", 1),
            ("zombie/1 r/1", "r/1", 1),
            ("r/1 r/1", "r/1 r/2", 1),
        ] {
            let id = |text: &str| {
                text.trim_start_matches('!').split_once('/').map(|(run, id)| (run.to_owned(), id.to_owned())).unwrap()
            };
            let execution = |it| Execution {
                run: id(it).0,
                activity_id: id(it).1,
                activity_type: "charge".into(),
                has_failed: it.starts_with('!'),
            };
            let executions = Vec::from_iter(executed.split_whitespace().map(execution));
            let surviving =
                Surviving { activities: history.split_whitespace().map(id).collect(), ..Surviving::default() };
            assert_eq!(repeated(&Vec::from_iter(&executions), &surviving), expected, "{executed} for {history}");
        }
    }

    #[test]
    fn a_lost_doubled_or_stranded_workflow_violates_an_invariant() {
        let violated = |times: Option<u64>, is_busy, discarded_inputs| {
            let (key, input) =
                (WorkflowKey { namespace: "shop".into(), id: "one".into() }, Input::Signal("pay".into()));
            let mut snapshot = Snapshot::default();
            snapshot.seen.insert(
                key.clone(),
                Seen {
                    workflow_type: workflow::NAME.into(),
                    inputs: [(input.clone(), Timing::default())].into(),
                    ..Seen::default()
                },
            );
            snapshot.surviving.insert(
                key.clone(),
                Surviving {
                    inputs: Some(input).zip(times).into_iter().collect(),
                    is_busy,
                    last_events: "5 TimerStarted".into(),
                    ..Surviving::default()
                },
            );
            snapshot.conflicts.insert(key, vec![Conflict { discarded_inputs, ..Conflict::default() }]);
            Vec::from_iter(violations(&snapshot).into_iter().map(|it| it.found)).concat()
        };
        assert_eq!(violated(Some(1), false, 0), "");
        assert_eq!(violated(None, false, 1), "");
        assert_eq!(violated(None, false, 0), "one lacks 1");
        assert_eq!(violated(Some(2), false, 0), "one has Signal(\"pay\") twice");
        assert_eq!(violated(Some(1), true, 0), "one does not go on after 5 TimerStarted");
    }
}
