//! Admission of a peer's task: it is applied, dropped, or made to wait.

use crate::{
    ids::{EventId, RunId, RunKey},
    shard::{
        tombstones::Tombstones,
        work::{InboundOrigin, InboundTask},
    },
    stream::{Incoming, incoming::IncomingKind},
    version::{FailoverVersion, VersionHistoryItem},
};

/// The admission decision for a peer's task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Admission {
    Apply,
    /// An operator skipped the task while it was being retried. Nothing is left to do.
    Skipped,
    /// The run was removed, and the task adds nothing to it. The task is acknowledged.
    Stale,
    /// The task waits, because the tasks of a run are applied in order.
    Wait(Blocker),
}

/// What blocks the earlier tasks of a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Blocker {
    /// A fetch of this run's events.
    Fetch(RunId),
    Quarantine,
}

/// The shard's state that is relevant to admitting a task.
pub(super) struct AdmissionFacts<'a> {
    /// The task is a retry from quarantine, and has been removed from there meanwhile.
    pub(super) was_skipped: bool,
    /// The task was already acknowledged, and the peer has sent it again.
    pub(super) is_redelivered: bool,
    /// Its sender cannot be told that a run has expired, so a higher version of that run wins, as over a deletion.
    pub(super) is_from_temporal: bool,
    /// The task's run exists here.
    pub(super) is_loaded: bool,
    /// The failover version under which this store is writing, if the task is old. The store has had every event of that
    /// version, so a run that ends with one and does not exist here has expired.
    pub(super) own_version: Option<FailoverVersion>,
    pub(super) tombstones: &'a Tombstones,
    /// Returns what blocks the earlier tasks of a run, if anything.
    pub(super) blocker: &'a dyn Fn(&RunKey) -> Option<Blocker>,
}

/// Decides whether a task is admitted. Its parts that concern removed runs are stripped: a task that closes a removed
/// run and starts the next one becomes a task of the next run.
pub(super) fn admit(inbound: &mut InboundTask, facts: &AdmissionFacts<'_>) -> Admission {
    if facts.was_skipped {
        return Admission::Skipped;
    }
    let (incoming, tombstones) = (&mut inbound.incoming, facts.tombstones);
    let workflow = incoming.run.workflow.clone();
    let extends_tombstone = tombstones.is_extended_by(incoming);
    let is_removed = |run, last: VersionHistoryItem| {
        let removal = || tombstones.removal(&RunKey { workflow: workflow.clone(), run });
        let is_continued = facts.is_from_temporal && removal().is_some_and(|it| it.last().version < last.version);
        tombstones.covers(&workflow, run, last) && !is_continued || facts.own_version == Some(last.version)
    };
    let is_stale = |run, last| facts.is_redelivered || !extends_tombstone && is_removed(run, last);
    // A deletion does not wait for quarantined tasks: it makes them obsolete.
    let keeps_order = matches!(inbound.origin, InboundOrigin::Streamed(_)) && !incoming.is_deletion();
    // An earlier task may resurrect the run. This task is then not stale, and waits behind it.
    let may_resurrect = keeps_order
        && !facts.is_redelivered
        && tombstones.removal(&incoming.run).is_some_and(|removal| !removal.is_expired)
        && (facts.blocker)(&incoming.run).is_some();
    // Fetched events bypass a tombstone only if a task of the same run has passed it. Such a task fetches the whole run,
    // so a partial fetch began before the removal.
    let is_needed =
        inbound.origin == InboundOrigin::Fetched(incoming.run.run) && !is_partial(incoming) && !facts.is_redelivered;
    if !is_needed && incoming.strip_deleted_runs(may_resurrect || facts.is_loaded, is_stale) {
        return Admission::Stale;
    }
    match (facts.blocker)(&incoming.run) {
        Some(Blocker::Quarantine) if !keeps_order => Admission::Apply,
        Some(blocker) => Admission::Wait(blocker),
        None => Admission::Apply,
    }
}

/// Whether a task has events, but not the first of its run.
fn is_partial(incoming: &Incoming) -> bool {
    let IncomingKind::History(history) = &incoming.kind else { return false };
    history.batches.first().is_some_and(|batch| EventId::FIRST < batch.first())
}

#[cfg(test)]
mod tests {
    use alloc::{boxed::Box, vec::Vec};

    use super::{Admission::*, *};
    use crate::{
        ids::{ClusterId, NamespaceId, ShardId, TaskId, WorkflowKey},
        io::{StreamKey, StreamRole},
        task::{HistoryTask, Removal, TaskKey, TaskKind, Tombstone},
        time::Timestamp,
        version::VersionHistory,
    };

    const KEY: TaskKey = TaskKey { fire_time: Timestamp::ZERO, id: TaskId(1) };

    /// Each row: the task, its last event, what is known of its run, what blocks earlier tasks, and the expected
    /// decision. A removed run had five events.
    #[test]
    fn a_task_is_applied_dropped_or_waits() {
        let fetch = Blocker::Fetch(run().run);
        let table = [
            ("streamed", 5, "", None, Apply),
            ("streamed", 5, "loaded", None, Apply),
            ("streamed", 5, "loaded", Some(fetch), Wait(fetch)),
            ("streamed", 5, "loaded", Some(Blocker::Quarantine), Wait(Blocker::Quarantine)),
            ("streamed", 5, "repeated", None, Stale),
            ("streamed", 5, "repeated loaded", None, Apply),
            ("streamed", 5, "own", None, Stale),
            ("streamed", 5, "own loaded", None, Apply),
            ("streamed", 5, "deleted", None, Stale),
            ("streamed", 6, "deleted", None, Apply),
            ("streamed", 5, "deleted loaded", None, Apply),
            ("streamed", 5, "deleted", Some(fetch), Wait(fetch)),
            ("streamed", 5, "deleted", Some(Blocker::Quarantine), Wait(Blocker::Quarantine)),
            ("streamed", 5, "deleted repeated", Some(fetch), Stale),
            ("streamed", 6, "expired", None, Stale),
            ("streamed", 5, "expired", Some(fetch), Stale),
            ("deletion", 5, "loaded", Some(Blocker::Quarantine), Apply),
            ("deletion", 5, "loaded", Some(fetch), Wait(fetch)),
            ("deletion", 5, "deleted", Some(Blocker::Quarantine), Stale),
            ("retried", 5, "loaded", Some(Blocker::Quarantine), Apply),
            ("retried", 5, "loaded skipped", None, Skipped),
            ("retried", 5, "deleted", Some(Blocker::Quarantine), Stale),
            ("fetched", 5, "deleted", None, Apply),
            ("fetched for another run", 5, "deleted", None, Stale),
            ("fetched for another run", 6, "deleted", None, Apply),
        ];
        for (task, last, known, blocker, expected) in table {
            let mut tombstones = Tombstones::default();
            if known.contains("deleted") || known.contains("expired") {
                let tombstone = Tombstone { removal: removal(5, known.contains("expired")), awaits: Vec::new() };
                let kind = TaskKind::Tombstone(Box::new(tombstone));
                tombstones.add(&HistoryTask { key: KEY, run: run(), version: FailoverVersion(1), kind });
            }
            let facts = AdmissionFacts {
                is_from_temporal: false,
                was_skipped: known.contains("skipped"),
                is_redelivered: known.contains("repeated"),
                is_loaded: known.contains("loaded"),
                own_version: known.contains("own").then_some(FailoverVersion(1)),
                tombstones: &tombstones,
                blocker: &|_| blocker,
            };
            assert_eq!(admit(&mut inbound_task(task, last), &facts), expected, "{task} {last} {known} {blocker:?}");
        }
    }

    fn inbound_task(task: &str, last: i64) -> InboundTask {
        let (versions, removal) = (VersionHistory::new(item(last)), Some(Box::new(removal(last, false))));
        let kind = match task {
            "deletion" => IncomingKind::Deletion { removal, events_missing: false },
            _ => IncomingKind::Reference { versions, last: item(last), new_run: None, state: None },
        };
        let origin = match task {
            "retried" => InboundOrigin::Quarantined(KEY),
            "fetched" => InboundOrigin::Fetched(run().run),
            "fetched for another run" => InboundOrigin::Fetched(RunId::from_bytes([2; 16])),
            _ => InboundOrigin::Streamed(Box::default()),
        };
        let stream = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Target };
        let incoming = Incoming::new(TaskId(9), Timestamp::ZERO, run(), kind);
        InboundTask { stream, incoming, origin }
    }

    fn removal(last: i64, is_expired: bool) -> Removal {
        Removal {
            versions: VersionHistory::new(item(last)),
            is_expired,
            successor: None,
            current_task_id: None,
            is_hidden: false,
        }
    }

    fn item(event: i64) -> VersionHistoryItem {
        VersionHistoryItem { event_id: EventId(event), version: FailoverVersion(1) }
    }

    fn run() -> RunKey {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "order".into() };
        RunKey { workflow, run: RunId::from_bytes([1; 16]) }
    }
}
