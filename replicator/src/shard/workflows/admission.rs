//! What happens to a peer's task: it is applied, dropped, or waits.

use crate::{
    ids::{RunId, RunKey},
    shard::{
        tombstones::Tombstones,
        work::{Arrival, How},
    },
};

/// What happens to a peer's task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Admission {
    Apply,
    /// An operator skipped it while it was retried. Nothing is left to do.
    Skipped,
    /// Its run was removed, and the task adds nothing to it. It is acknowledged.
    Late,
    /// Tasks of a run are applied in order.
    Wait(Earlier),
}

/// Where earlier tasks of a run wait.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Earlier {
    /// For the events of this run, which are being fetched.
    Fetch(RunId),
    Quarantine,
}

/// What the shard knows that bears on a task.
pub(super) struct Facts<'a> {
    /// It is retried from quarantine, and is no longer there.
    pub(super) was_skipped: bool,
    /// It was acknowledged before, and the peer sends it again.
    pub(super) is_repeated: bool,
    /// Its run exists here.
    pub(super) is_loaded: bool,
    pub(super) tombstones: &'a Tombstones,
    /// Where earlier tasks of a run wait, if any do.
    pub(super) earlier: &'a dyn Fn(&RunKey) -> Option<Earlier>,
}

/// Decide what happens to a task. The part of it that is about removed runs is cut off: a task that ends a removed run
/// and starts the next one becomes a task of the next one.
pub(super) fn admit(arrival: &mut Arrival, facts: &Facts<'_>) -> Admission {
    if facts.was_skipped {
        return Admission::Skipped;
    }
    let (incoming, tombstones) = (&mut arrival.incoming, facts.tombstones);
    let workflow = incoming.run.workflow.clone();
    let adds = tombstones.learns_from(incoming);
    let is_late = |run, last| facts.is_repeated || !adds && tombstones.covers(&workflow, run, last);
    // A deletion does not wait for tasks in quarantine: it makes them pointless.
    let keeps_order = matches!(arrival.how, How::Streamed(_)) && !incoming.is_deletion();
    // An earlier task may bring the run back. Then this one is not late, and waits behind it.
    let may_return = keeps_order
        && !facts.is_repeated
        && tombstones.removal(&incoming.run).is_some_and(|removal| !removal.is_over)
        && (facts.earlier)(&incoming.run).is_some();
    // Fetched events are needed for something that is not late.
    let is_fetched = matches!(arrival.how, How::Fetched(_));
    if !is_fetched && incoming.forget_deleted(may_return || facts.is_loaded, is_late) {
        return Admission::Late;
    }
    match (facts.earlier)(&incoming.run) {
        Some(Earlier::Quarantine) if !keeps_order => Admission::Apply,
        Some(earlier) => Admission::Wait(earlier),
        None => Admission::Apply,
    }
}

#[cfg(test)]
mod tests {
    use alloc::{boxed::Box, vec::Vec};

    use super::{Admission::*, *};
    use crate::{
        ids::{ClusterId, EventId, NamespaceId, ShardId, TaskId, WorkflowKey},
        io::{StreamKey, StreamRole},
        stream::{Incoming, incoming::IncomingKind},
        task::{HistoryTask, Removal, TaskKey, TaskKind, Tombstone},
        time::Timestamp,
        version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    };

    const KEY: TaskKey = TaskKey { fire_time: Timestamp::ZERO, id: TaskId(1) };

    /// Each row: the task, the last event that it has, what is known of its run, where earlier tasks wait, the result.
    /// A run that was removed had five events.
    #[test]
    fn a_task_is_applied_dropped_or_waits() {
        let fetch = Earlier::Fetch(run().run);
        let table = [
            ("streamed", 5, "", None, Apply),
            ("streamed", 5, "loaded", None, Apply),
            ("streamed", 5, "loaded", Some(fetch), Wait(fetch)),
            ("streamed", 5, "loaded", Some(Earlier::Quarantine), Wait(Earlier::Quarantine)),
            ("streamed", 5, "repeated", None, Late),
            ("streamed", 5, "repeated loaded", None, Apply),
            ("streamed", 5, "deleted", None, Late),
            ("streamed", 6, "deleted", None, Apply),
            ("streamed", 5, "deleted loaded", None, Apply),
            ("streamed", 5, "deleted", Some(fetch), Wait(fetch)),
            ("streamed", 5, "deleted", Some(Earlier::Quarantine), Wait(Earlier::Quarantine)),
            ("streamed", 5, "deleted repeated", Some(fetch), Late),
            ("streamed", 6, "expired", None, Late),
            ("streamed", 5, "expired", Some(fetch), Late),
            ("deletion", 5, "loaded", Some(Earlier::Quarantine), Apply),
            ("deletion", 5, "loaded", Some(fetch), Wait(fetch)),
            ("deletion", 5, "deleted", Some(Earlier::Quarantine), Late),
            ("retried", 5, "loaded", Some(Earlier::Quarantine), Apply),
            ("retried", 5, "loaded skipped", None, Skipped),
            ("retried", 5, "deleted", Some(Earlier::Quarantine), Late),
            ("fetched", 5, "deleted", None, Apply),
        ];
        for (task, last, known, earlier, expected) in table {
            let mut tombstones = Tombstones::default();
            if known.contains("deleted") || known.contains("expired") {
                let tombstone = Tombstone { removal: removal(5, known.contains("expired")), awaits: Vec::new() };
                let kind = TaskKind::Tombstone(Box::new(tombstone));
                tombstones.add(&HistoryTask { key: KEY, run: run(), version: FailoverVersion(1), kind });
            }
            let facts = Facts {
                was_skipped: known.contains("skipped"),
                is_repeated: known.contains("repeated"),
                is_loaded: known.contains("loaded"),
                tombstones: &tombstones,
                earlier: &|_| earlier,
            };
            assert_eq!(admit(&mut arrival(task, last), &facts), expected, "{task} {last} {known} {earlier:?}");
        }
    }

    fn arrival(task: &str, last: i64) -> Arrival {
        let (versions, removal) = (VersionHistory::new(item(last)), Some(Box::new(removal(last, false))));
        let kind = match task {
            "deletion" => IncomingKind::Deletion { removal, is_gone: false },
            _ => IncomingKind::Reference { versions, last: item(last), new_run: None },
        };
        let how = match task {
            "retried" => How::Quarantined(KEY),
            "fetched" => How::Fetched(run().run),
            _ => How::Streamed(Box::default()),
        };
        let stream = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Target };
        let incoming = Incoming { task: TaskId(9), written: Timestamp::ZERO, run: run(), kind, removed: None };
        Arrival { stream, incoming, how }
    }

    fn removal(last: i64, is_over: bool) -> Removal {
        Removal { versions: VersionHistory::new(item(last)), is_over, successor: None, current_task_id: None }
    }

    fn item(event: i64) -> VersionHistoryItem {
        VersionHistoryItem { event_id: EventId(event), version: FailoverVersion(1) }
    }

    fn run() -> RunKey {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "order".into() };
        RunKey { workflow, run: RunId::from_bytes([1; 16]) }
    }
}
