//! Fetches from a peer the events that are missing before its task, and rejects tasks that cannot be applied.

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
    /// Fetches missing events from the peer that sent the events after them. Later tasks of the run wait meanwhile, and
    /// the workflow's other work proceeds.
    pub(super) fn fetch(&mut self, now: Timestamp, workflow: &WorkflowKey, arrival: Arrival, gap: Gap) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let run = arrival.incoming.run.run;
        if slot.fetched.remove(&run) == Some(gap) {
            return self.give_up(now, arrival, "the peer does not have the events before it".into());
        }
        self.ask_peer(workflow, arrival, run, gap);
    }

    /// Fetches the end of a run that is open here, because a peer's run is newer and that end has not arrived yet.
    /// Later tasks of the workflow wait meanwhile.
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
        // For a run that does not exist here, the winning branch must come first. The task may belong to another
        // branch.
        let before = before.filter(|_| after.is_some());
        self.storage.read(wanted, Load::PeerHistory { from, run, after, before });
    }

    /// Handles the result of a fetch, successful or not, and resumes the work that waited for it.
    pub(in crate::shard) fn on_fetched(&mut self, now: Timestamp, workflow: &WorkflowKey, run: RunId, loaded: Loaded) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let Some(Fetch { gap, mut waiting, reapplications }) = slot.fetching.remove(&run) else { return };
        slot.fetched.insert(run, gap);
        let Some(first) = waiting.front() else { return };
        let waits = first.incoming.run.run;
        let is_other = waits != run;
        // The peer may respond later. But if it does not, the newer run matters more than the end of the older one.
        let is_patient = matches!(first.how, How::Streamed(_)) || self.quarantine.recent(workflow).contains(&waits);
        // A restored peer responds only after its resync, which is waiting for this task.
        let is_patient = is_patient && !self.sender.is_awaited_by_restored(first.stream.cluster, workflow.namespace);
        let is_void = !is_other && gap.0.is_some() && is_of_forgotten_branch(&first.incoming, gap, &loaded);
        let missing = match loaded {
            _ if is_void => Err(String::new()),
            // The peer has no later events of the run, or has been unreachable for a while.
            Loaded::PeerHistory(history) if is_other && history.history_batches.is_empty() => Ok(None),
            Loaded::PeerNotFound if is_other => Ok(None),
            Loaded::Failed(_) if is_other && !is_patient => Ok(None),
            // Never delete anything because the peer does not have it. It may have removed the run while serving the
            // fetch.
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
                // Fetched events do not include activity attempts, so the states may legitimately differ.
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

    /// Treats a task as done without applying it.
    fn pass_over(&mut self, now: Timestamp, arrival: &Arrival) {
        match &arrival.how {
            How::Streamed(_) => self.on_applied(now, &[(arrival.stream, arrival.incoming.task)]),
            How::Quarantined(key) => self.drop_quarantined(*key),
            How::Ahead | How::Fetched(_) => {}
        }
    }

    /// Rejects a task that cannot currently be applied, and quarantines it. An activity's state is not worth
    /// quarantining: events record how the activity ends, and the active cluster sends its state again.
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
            // The task stays in quarantine and is retried.
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, How::Quarantined(key)) => {
                self.quarantine.note(*key, reason)
            }
            // A resync of the namespace delivers it again if it is needed.
            (_, How::Ahead) => {}
            // The task that waits for the fetched events cannot be applied either.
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

    /// Quarantines a task from a stream that cannot be applied, or is blocked behind one that cannot.
    pub(super) fn quarantine_arrival(&mut self, now: Timestamp, arrival: Arrival, reason: String) {
        if let How::Streamed(task) = arrival.how {
            let (stream, source, run) = (arrival.stream, arrival.incoming.task, arrival.incoming.run);
            self.quarantine(now, Refused { stream, source, run, task, reason });
        }
    }
}

/// Whether a task belongs to a losing branch that its sender no longer has: the sender deleted the run and got it back
/// without that branch, so it cannot fill the gap. Tasks with inputs or a new run are excluded, because operators
/// should see them.
fn is_of_forgotten_branch(task: &Incoming, (_, before): Gap, answer: &Loaded) -> bool {
    let (IncomingKind::History(history), Loaded::PeerHistory(answer)) = (&task.kind, answer) else { return false };
    let theirs = answer.version_history.as_ref().and_then(|theirs| incoming::versions(&theirs.items).ok());
    let is_forgotten = theirs.zip(before).is_some_and(|(theirs, before)| {
        !theirs.contains(before) && history.versions.last().version < theirs.last().version
    });
    let mut events = history.batches.iter().flat_map(|batch| batch.events());
    is_forgotten && history.new_run.is_none() && !events.any(|event| event.attributes.as_ref().is_some_and(is_input))
}

/// Parses the events that a peer returned.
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

/// The quarantine reason of a task that needs events of a run which the peer has removed.
const GONE: &str = "the peer no longer has the run";
