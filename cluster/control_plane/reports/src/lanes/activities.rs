//! The executions of activities, and which of them repeat each other.

use proto::meridian::divergence::v1::Writer;

use super::model::{Item, Kind};
use crate::writers::Writers;

/// An activity task that a worker got. A history records only the last attempt of an activity, and only once it has ended.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The run ID.
    pub run: String,
    /// The activity ID.
    pub activity_id: String,
    /// The activity type.
    pub name: String,
    /// The cluster that started the task.
    pub writer: Writer,
    /// When the task was started.
    pub from: f64,
    /// When the worker first sent its result, or else `from`.
    pub to: f64,
    /// Whether the worker has reported a failure.
    pub has_failed: bool,
}

/// An activity on one branch, or an attempt that no branch has.
pub(super) struct Execution {
    pub(super) run: String,
    /// The ID and the version of the event that scheduled it, if that event was read.
    pub(super) scheduled: Option<(i64, i64)>,
    pub(super) activity_id: String,
    pub(super) name: String,
    pub(super) attempt: i32,
    pub(super) has_started: bool,
    pub(super) version: i64,
    pub(super) from: f64,
    pub(super) to: f64,
    pub(super) is_lost: bool,
    pub(super) end: End,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    /// The branch ends before the activity does.
    Scheduled,
    Completed,
    Failed,
    TimedOut,
    Canceled,
    /// A worker got the task, and no branch has a result.
    Unrecorded,
}

/// Adds the attempts that no event records, and corrects the cluster of the others.
pub(super) fn with_attempts(mut executions: Vec<Execution>, attempts: &[Attempt]) -> Vec<Execution> {
    for attempt in attempts {
        let is_of_activity = |it: &Execution| {
            it.run == attempt.run && !it.activity_id.is_empty() && attempt.activity_id.starts_with(&it.activity_id)
        };
        let is_recorded =
            |it: &Execution| is_of_activity(it) && it.has_started && (it.from - attempt.from).abs() < 1e-3;
        if let Some(recorded) = executions.iter_mut().find(|it| is_recorded(it)) {
            recorded.version = attempt.writer.version;
            continue;
        }
        // Of the activities with this ID, the latest that was scheduled in time for the attempt.
        let candidates = executions.iter().filter(|it| it.run == attempt.run && it.activity_id == attempt.activity_id);
        let candidates =
            candidates.filter_map(|it| it.scheduled).filter(|(_, version)| *version <= attempt.writer.version);
        let scheduled = candidates.max_by_key(|(_, version)| *version);
        let waiting = |it: &Execution| {
            it.end == End::Scheduled && it.run == attempt.run && scheduled.is_some() && it.scheduled == scheduled
        };
        let is_lost = executions.iter().any(|it| waiting(it) && it.is_lost);
        executions.retain(|it| !waiting(it));
        executions.push(Execution {
            run: attempt.run.clone(),
            scheduled,
            activity_id: attempt.activity_id.clone(),
            name: attempt.name.clone(),
            attempt: 0,
            has_started: true,
            version: attempt.writer.version,
            from: attempt.from,
            to: attempt.to.max(attempt.from),
            is_lost,
            end: if attempt.has_failed { End::Failed } else { End::Unrecorded },
        });
    }
    executions
}

pub(super) fn items(executions: &[Execution], writers: &Writers) -> Vec<Item> {
    let groups = groups(executions);
    let item = |(execution, group): (&Execution, &usize)| {
        let times = groups.iter().filter(|other| *other == group).count();
        let repeated = match times {
            1 => None,
            2 => Some("ran twice".to_owned()),
            _ => Some(format!("ran {times} times")),
        };
        let end = match execution.end {
            End::Scheduled if execution.is_lost => Some("may have run"),
            End::Scheduled => Some("scheduled"),
            End::Completed => None,
            End::Failed => Some("failed"),
            End::TimedOut => Some("timed out"),
            End::Canceled => Some("canceled"),
            End::Unrecorded => Some("no result recorded"),
        };
        let attempt = (1 < execution.attempt).then(|| format!("attempt {}", execution.attempt));
        let remarks = Vec::from_iter([repeated, end.map(String::from), attempt].into_iter().flatten());
        let mut item = Item::new(Kind::Activity, writers.name(execution.version), &execution.name, execution.from);
        (item.to, item.remark) = (execution.to, remarks.join(", ").into());
        Item { is_lost: execution.is_lost, is_repeated: 1 < times, ..item }
    };
    executions.iter().zip(&groups).map(item).collect()
}

/// For each execution, a number that it shares with the other executions of the same activity.
///
/// Two executions belong together if one event has scheduled both. An activity that only a loser has scheduled belongs to
/// one of the same type that a later version has scheduled: preferably with the same ID, but some SDKs derive IDs from
/// event IDs, which differ between branches. A retry after a failure repeats nothing.
fn groups(executions: &[Execution]) -> Vec<usize> {
    let mut groups = Vec::from_iter(0..executions.len());
    let ran = Vec::from_iter(executions.iter().enumerate().filter(|(_, it)| it.has_started && it.end != End::Failed));
    for (index, one) in &ran {
        let is_same =
            |other: &Execution| one.scheduled.is_some() && (&one.run, one.scheduled) == (&other.run, other.scheduled);
        groups[*index] = ran.iter().find(|(_, other)| is_same(other)).map_or(*index, |(first, _)| *first);
    }
    let mut taken = Vec::new();
    for needs_same_id in [true, false] {
        for (index, loser) in
            ran.iter().filter(|(_, it)| it.is_lost || it.scheduled.is_none() && it.end == End::Unrecorded)
        {
            let group = groups[*index];
            let is_kept = |it: &Execution| !it.is_lost && it.end != End::Unrecorded;
            if ran.iter().any(|(other, it)| groups[*other] == group && is_kept(it)) {
                continue;
            }
            let winner = ran.iter().find(|(other, it)| {
                let is_later = it.scheduled.is_some_and(|(_, version)| loser.version < version);
                let is_alike = it.name == loser.name && (!needs_same_id || it.activity_id == loser.activity_id);
                is_kept(it) && is_later && is_alike && !taken.contains(&(*other, loser.version))
            });
            if let Some((winner, _)) = winner {
                taken.push((*winner, loser.version));
                let joined = groups[*winner];
                groups.iter_mut().filter(|it| **it == group).for_each(|it| *it = joined);
            }
        }
    }
    groups
}
