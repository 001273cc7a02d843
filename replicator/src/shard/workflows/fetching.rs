//! Fetches from a peer the events that are missing before its task, and gives up on tasks that cannot be applied.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::replication::v1::HistoryExtension,
    temporal::server::api::adminservice::v1::GetWorkflowExecutionRawHistoryV2Response,
};

use super::slot::Fetch;
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId, WorkflowKey},
    io::{Load, Loaded},
    shard::{
        Shard,
        storage::Wanted,
        work::{Arrival, How, Refused, Work},
    },
    stream::{
        Incoming,
        incoming::{self, IncomingHistory, IncomingKind},
    },
    time::Timestamp,
    version::{Gap, VersionHistoryItem},
    workflow::conflicts::reapplied::is_input,
};

impl Shard {
    /// Events are missing: fetch them from the peer that sent what follows them. Later tasks of the run wait meanwhile,
    /// and the rest of the workflow goes on.
    pub(super) fn fetch(&mut self, now: Timestamp, workflow: &WorkflowKey, arrival: Arrival, gap: Gap) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let run = arrival.incoming.run.run;
        if slot.fetched.remove(&run) == Some(gap) {
            return self.give_up(now, arrival, "the peer does not have the events before it".into());
        }
        self.ask_peer(workflow, arrival, run, gap);
    }

    /// A peer's run is newer than an open one of ours, and the end of ours has not arrived yet: fetch it. Later tasks
    /// of the workflow wait meanwhile.
    pub(super) fn fetch_end(
        &mut self,
        workflow: &WorkflowKey,
        arrival: Arrival,
        run: RunId,
        after: VersionHistoryItem,
    ) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        match slot.fetching.get_mut(&run) {
            Some(fetch) => fetch.waiting.push_back(arrival),
            None => self.ask_peer(workflow, arrival, run, (Some(after), None)),
        }
    }

    fn ask_peer(&mut self, workflow: &WorkflowKey, arrival: Arrival, run: RunId, gap: Gap) {
        let from = arrival.stream.cluster;
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        slot.fetching.insert(run, Fetch { gap, waiting: [arrival].into(), reapplications: Vec::new() });
        let wanted = Wanted::PeerHistory(workflow.clone(), run);
        let (run, (after, before)) = (RunKey { workflow: workflow.clone(), run }, gap);
        // Of a run that is not here, the branch that won has to come first. The task may belong to another one.
        let before = before.filter(|_| after.is_some());
        self.storage.read(wanted, Load::PeerHistory { from, run, after, before });
    }

    /// A peer answered, or will not. What waited for the answer goes on.
    pub(in crate::shard) fn on_fetched(&mut self, now: Timestamp, workflow: &WorkflowKey, run: RunId, loaded: Loaded) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let Some(Fetch { gap, mut waiting, reapplications }) = slot.fetching.remove(&run) else { return };
        slot.fetched.insert(run, gap);
        let Some(first) = waiting.front() else { return };
        let waits = first.incoming.run.run;
        let is_other = waits != run;
        // It may answer later. But if it does not, the newer run is worth more than the end of the older one.
        let is_patient = matches!(first.how, How::Streamed(_)) || self.quarantine.recent(workflow).contains(&waits);
        // A restored peer answers only after its full resend, and that waits for this task.
        let is_patient = is_patient && !self.sender.is_awaited_by_restored(first.stream.cluster, workflow.namespace);
        let is_void = !is_other && gap.0.is_some() && is_of_forgotten_branch(&first.incoming, gap, &loaded);
        let missing = match loaded {
            _ if is_void => Err(String::new()),
            // The peer has no later events of the run, or cannot be asked for a while.
            Loaded::PeerHistory(history) if is_other && history.history_batches.is_empty() => Ok(None),
            Loaded::PeerNotFound if is_other => Ok(None),
            Loaded::Failed(_) if is_other && !is_patient => Ok(None),
            // Nothing is deleted because the peer does not have it. It may have removed the run while it answered.
            Loaded::PeerNotFound => Err(GONE.to_string()),
            Loaded::PeerHistory(history) if history.history_batches.is_empty() => Err(GONE.to_string()),
            Loaded::PeerHistory(history) => read(&history).map(Some).map_err(|malformed| malformed.0.to_string()),
            Loaded::Failed(problem) => Err(alloc::format!("the events before it cannot be fetched: {problem}")),
            _ => Err("an answer to another question".to_string()),
        };
        let mut refused = None;
        match missing {
            Ok(None) => {}
            Ok(Some(history)) => {
                let incoming = Incoming {
                    task: TaskId(0),
                    run: RunKey { workflow: workflow.clone(), run },
                    kind: IncomingKind::History(Box::new(history)),
                    ..first.incoming.clone()
                };
                let stream = first.stream;
                // Fetched events come without the attempts of activities, so the states may rightly differ.
                waiting.iter_mut().for_each(|arrival| arrival.incoming.forget_digests());
                waiting.push_front(Arrival { stream, incoming, how: How::Fetched(waits) });
            }
            Err(reason) => {
                slot.fetched.remove(&run);
                refused = waiting.pop_front().map(|arrival| (arrival, reason));
            }
        }
        for arrival in waiting.into_iter().rev() {
            slot.parked.push_front(Work::Incoming(Box::new(arrival)));
        }
        match refused {
            Some((arrival, _)) if is_void => self.pass_over(now, &arrival),
            Some((arrival, reason)) => self.give_up(now, arrival, reason),
            None => {}
        }
        reapplications.into_iter().for_each(|task| self.offer(now, task));
        self.advance(now, workflow);
    }

    /// A task counts as done, though it was not applied.
    fn pass_over(&mut self, now: Timestamp, arrival: &Arrival) {
        match &arrival.how {
            How::Streamed(_) => self.on_applied(now, &[(arrival.stream, arrival.incoming.task)]),
            How::Quarantined(key) => self.drop_quarantined(*key),
            How::Ahead | How::Fetched(_) => {}
        }
    }

    /// A task cannot be applied as things are: put it into quarantine. The state of an activity is not worth that:
    /// events report how it ends, and the active cluster sends its state again.
    pub(super) fn give_up(&mut self, now: Timestamp, arrival: Arrival, reason: String) {
        match (&arrival.incoming.kind, &arrival.how) {
            (IncomingKind::Activity { .. } | IncomingKind::Deletion { .. }, How::Streamed(_) | How::Quarantined(_)) => {
                self.pass_over(now, &arrival);
            }
            (IncomingKind::History(_), How::Streamed(_)) if planted(Defect::RefusedIsDropped) => {
                self.pass_over(now, &arrival);
            }
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, How::Streamed(_)) => {
                self.quarantine_arrival(now, arrival, reason)
            }
            // It stays where it is, and is tried again.
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, How::Quarantined(key)) => {
                self.quarantine.note(*key, reason)
            }
            // A full resend of the namespace brings it again, if it is needed.
            (_, How::Ahead) => {}
            // What waits for it cannot be applied either.
            (_, How::Fetched(waits)) => {
                let Some(slot) = self.workflows.get_mut(&arrival.incoming.run.workflow) else { return };
                let is_next = |work: &Work| matches!(work, Work::Incoming(next) if next.incoming.run.run == *waits);
                let next = slot.parked.iter().position(is_next).and_then(|index| slot.parked.remove(index));
                if let Some(Work::Incoming(next)) = next {
                    self.give_up(now, *next, reason);
                }
            }
        }
    }

    /// Put a task from a stream into quarantine: it cannot be applied, or waits behind one that cannot.
    pub(super) fn quarantine_arrival(&mut self, now: Timestamp, arrival: Arrival, reason: String) {
        if let How::Streamed(task) = arrival.how {
            let (stream, source, run) = (arrival.stream, arrival.incoming.task, arrival.incoming.run);
            self.quarantine(now, Refused { stream, source, run, task, reason });
        }
    }
}

/// Whether a task is of a branch that has lost, and that its sender has forgotten: it deleted the run, and got it back
/// without that branch. So it cannot fill the gap. A task with inputs or a next run does not count: operators should see it.
fn is_of_forgotten_branch(task: &Incoming, (_, before): Gap, answer: &Loaded) -> bool {
    let (IncomingKind::History(history), Loaded::PeerHistory(answer)) = (&task.kind, answer) else { return false };
    let theirs = answer.version_history.as_ref().and_then(|theirs| incoming::versions(&theirs.items).ok());
    let is_forgotten = theirs.zip(before).is_some_and(|(theirs, before)| {
        !theirs.contains(before) && history.versions.last().version < theirs.last().version
    });
    let mut events = history.batches.iter().flat_map(|batch| batch.events());
    is_forgotten && history.new_run.is_none() && !events.any(|event| event.attributes.as_ref().is_some_and(is_input))
}

/// Events that a peer had.
fn read(history: &GetWorkflowExecutionRawHistoryV2Response) -> Result<IncomingHistory, incoming::Malformed> {
    let items = history.version_history.as_ref().map(|history| history.items.as_slice()).unwrap_or_default();
    let versions = incoming::versions(items)?;
    let batches = incoming::batches(history.history_batches.iter(), &versions)?;
    let HistoryExtension { start_request_id, reset_request_id } = history.meridian.clone().unwrap_or_default();
    Ok(IncomingHistory {
        versions,
        batches,
        start_request_id,
        reset_request_id,
        digest: None,
        new_run: None,
        base: None,
        is_past: false,
    })
}

/// Why a task is kept that waits for events of a run which the peer has removed.
const GONE: &str = "the peer no longer has the run";
