//! What is received from peers: tasks, and the events that are missing before them.

use alloc::{boxed::Box, string::String, string::ToString, vec::Vec};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{AckExtension, HistoryExtension},
    temporal::server::api::{adminservice::v1::GetWorkflowExecutionRawHistoryV2Response, replication::v1 as wire},
};

use super::{
    Shard,
    quarantine::{Refused, unknown_run},
    seeding,
    slot::Fetch,
    storage::Wanted,
    streams::RECORD_AFTER,
    work::{Arrival, How, Work},
};
use crate::{
    defects::{Defect, planted},
    ids::{Life, NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    io::{Frame, Load, Loaded, Output, StreamKey},
    stream::{
        Incoming,
        incoming::{self, IncomingHistory, IncomingKind},
    },
    time::Timestamp,
    version::{FailoverVersion, Feature, Gap, VersionHistoryItem},
    workflow::reapplied::is_input,
};

impl Shard {
    /// Tasks arrived. All tasks of one workflow in a frame are decided together.
    pub(super) fn on_tasks(&mut self, now: Timestamp, key: StreamKey, messages: wire::WorkflowReplicationMessages) {
        let mut heard = Vec::new();
        let life = messages.meridian.as_ref().and_then(|ours| ours.life.as_ref().try_into().ok()).map(Life::from_bytes);
        if let Some(target) = self.targets.get_mut(&key).filter(|_| !messages.replication_tasks.is_empty()) {
            target.life = life;
        }
        for task in messages.replication_tasks {
            let Some(target) = self.targets.get_mut(&key) else { return };
            let id = TaskId(task.source_task_id);
            if !target.on_task(id) {
                continue;
            }
            match Incoming::parse(&task) {
                Ok(mut incoming) => {
                    target.newest = target.newest.max(Some(incoming.written));
                    // This shard may lack attempts of activities that were sent before: it dropped them, or did not
                    // know the namespace. Then the states differ, and their digests say nothing.
                    let namespace = incoming.run.workflow.namespace;
                    if self.seeds.is_wanted(namespace) || !self.namespaces.contains_key(&namespace) {
                        incoming.forget_digests();
                    }
                    // The removal of an earlier run goes first. The task itself waits behind it at the same workflow.
                    if let Some(removed) = incoming.removed.take().filter(|_| self.namespaces.contains_key(&namespace))
                    {
                        self.park_arrival(now, Arrival { stream: key, incoming: *removed, how: How::Ahead });
                    }
                    heard.extend(
                        self.park_arrival(now, Arrival { stream: key, incoming, how: How::Streamed(Box::new(task)) }),
                    );
                }
                Err(malformed) => {
                    // Tasks that came before it in the frame need not wait for it.
                    heard.drain(..).for_each(|workflow| self.advance(now, &workflow));
                    let run = incoming::run_of(&task).unwrap_or_else(unknown_run);
                    let reason = String::from(malformed.0);
                    self.quarantine(now, Refused { stream: key, source: id, run, task: Box::new(task), reason });
                }
            }
        }
        heard.drain(..).for_each(|workflow| self.advance(now, &workflow));
        let high = TaskId(messages.exclusive_high_watermark);
        let Some(target) = self.targets.get_mut(&key) else { return };
        let extension = messages.meridian.unwrap_or_default();
        if extension.gap {
            return self.on_gap(now, key, high);
        }
        target.on_watermark(high);
        let rejoined = extension.rejoined_namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok());
        let rejoined: Vec<NamespaceId> = rejoined.collect();
        for progress in extension.seeded.into_iter().filter_map(seeding::progress) {
            target.on_seeded(high, progress);
        }
        for settled in extension.settled {
            if let Ok(namespace) = NamespaceId::parse(&settled.namespace_id) {
                target.on_settled(high, namespace, FailoverVersion(settled.failover_version));
            }
        }
        rejoined.into_iter().for_each(|id| self.on_rejoined(now, key, id));
        self.on_applied(now, &[]);
    }

    /// Let a task from a peer wait at its workflow. Answers that workflow, whose turn comes next.
    pub(super) fn park_arrival(&mut self, now: Timestamp, arrival: Arrival) -> Option<WorkflowKey> {
        let (namespace, from) = (arrival.incoming.run.workflow.namespace, arrival.stream.cluster);
        let version = arrival.incoming.version();
        let workflow = arrival.incoming.run.workflow.clone();
        if !self.topology.is_way_of(&workflow, from, self.topology.current_id(), self.id) {
            // Another shard of ours has the workflow, and gets the task on its own stream.
            self.on_applied(now, arrival.acknowledges().as_slice());
            return None;
        }
        match self.namespaces.get(&namespace) {
            None => {
                self.park_until_known(now, namespace, arrival);
                None
            }
            Some(known) if !known.is_on(self.topology.current()) => {
                // This cluster no longer has the namespace.
                self.on_applied(now, arrival.acknowledges().as_slice());
                None
            }
            Some(known) => {
                if version > known.failover_version {
                    self.storage.say(Output::RefreshNamespace { namespace, from });
                }
                self.park_quietly(&workflow, Work::Incoming(Box::new(arrival)));
                Some(workflow)
            }
        }
    }

    /// Peers' tasks are durable, or nothing has to be done for them.
    pub(super) fn on_applied(&mut self, now: Timestamp, applied: &[(StreamKey, TaskId)]) {
        for (key, task) in applied {
            if let Some(target) = self.targets.get_mut(key) {
                target.on_applied(*task);
            }
        }
        let (mut settled, mut seeded) = (Vec::new(), Vec::new());
        for target in self.targets.values_mut() {
            seeded.push((target.key, target.take_seeded()));
            settled
                .extend(target.take_settled().into_iter().map(|(namespace, version)| (target.key, namespace, version)));
            if target.owes_ack() {
                self.chores.ack.get_or_insert(now + ACK_AFTER);
            }
        }
        for (key, namespace, version) in settled {
            self.on_settled(now, key, namespace, version);
        }
        for (key, pages) in seeded {
            self.on_pages_received(now, key, pages);
        }
        // A full resend to a cluster begins when everything that it sent is durable.
        self.walk_all();
    }

    /// Tell peers up to where everything that they sent is durable.
    pub(super) fn acknowledge(&mut self, now: Timestamp) {
        for target in self.targets.values_mut().filter(|target| target.is_open) {
            let (news, questions) = (target.take_ack(), Self::questions(&mut self.seeds, &self.recoveries, target.key));
            let (held, held_of) = (self.quarantine.first_of(target.key), self.quarantine.namespaces_of(target.key));
            if let (Some(below), Some(life)) = (news, target.life) {
                self.acknowledged.note(target.key, life, below);
                self.chores.acknowledged.get_or_insert(now + RECORD_AFTER);
            }
            if target.hold(held, &held_of) || news.is_some() || !questions.is_empty() {
                let state = wire::SyncReplicationState {
                    inclusive_low_watermark: news.unwrap_or_else(|| target.low()).0,
                    meridian: Some(AckExtension {
                        wanted: questions,
                        done_tasks: target.done(),
                        held_task_id: held.0,
                        held_namespace_ids: held_of.iter().map(ToString::to_string).collect(),
                        features: Feature::numbers(&Feature::ALL),
                    }),
                    ..wire::SyncReplicationState::default()
                };
                self.storage.say(Output::Frame(target.key, Box::new(Frame::Ack(state))));
            }
        }
    }

    // -----------------------------------------------------------------------------------------------------------------
    // What is missing

    /// Events are missing: fetch them from the peer that sent what follows them. Later tasks of the run wait meanwhile,
    /// and the rest of the workflow goes on.
    pub(super) fn fetch(&mut self, now: Timestamp, workflow: &WorkflowKey, arrival: Arrival, gap: Gap) {
        let Some(slot) = self.slots.get_mut(workflow) else { return };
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
        let Some(slot) = self.slots.get_mut(workflow) else { return };
        match slot.fetching.get_mut(&run) {
            Some(fetch) => fetch.waiting.push_back(arrival),
            None => self.ask_peer(workflow, arrival, run, (Some(after), None)),
        }
    }

    fn ask_peer(&mut self, workflow: &WorkflowKey, arrival: Arrival, run: RunId, gap: Gap) {
        let from = arrival.stream.cluster;
        let Some(slot) = self.slots.get_mut(workflow) else { return };
        slot.fetching.insert(run, Fetch { gap, waiting: [arrival].into() });
        let wanted = Wanted::PeerHistory(workflow.clone(), run);
        let (run, (after, before)) = (RunKey { workflow: workflow.clone(), run }, gap);
        // Of a run that is not here, the branch that won has to come first. The task may belong to another one.
        let before = before.filter(|_| after.is_some());
        self.storage.read(wanted, Load::PeerHistory { from, run, after, before });
    }

    /// A peer answered, or will not. What waited for the answer goes on.
    pub(super) fn on_fetched(&mut self, now: Timestamp, workflow: &WorkflowKey, run: RunId, loaded: Loaded) {
        let Some(slot) = self.slots.get_mut(workflow) else { return };
        let Some(Fetch { gap, mut waiting }) = slot.fetching.remove(&run) else { return };
        slot.fetched.insert(run, gap);
        let Some(first) = waiting.front() else { return };
        let waits = first.incoming.run.run;
        let is_other = waits != run;
        // It may answer later. But if it does not, the newer run is worth more than the end of the older one.
        let is_patient = matches!(first.how, How::Streamed(_)) || self.quarantine.recent(workflow).contains(&waits);
        // A restored peer answers only after its full resend, and that waits for this task.
        let is_patient = is_patient && !self.seeders.is_awaited_by_restored(first.stream.cluster, workflow.namespace);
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
                let Some(slot) = self.slots.get_mut(&arrival.incoming.run.workflow) else { return };
                let is_next = |work: &Work| matches!(work, Work::Incoming(next) if next.incoming.run.run == *waits);
                let next = slot.parked.iter().position(is_next).and_then(|index| slot.parked.remove(index));
                if let Some(Work::Incoming(next)) = next {
                    self.give_up(now, *next, reason);
                }
            }
        }
    }
}

impl Shard {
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

/// Acknowledgements only bound what a source keeps, so they wait for one another a little.
pub(super) const ACK_AFTER: Duration = Duration::from_millis(20);

/// Why a task is kept that waits for events of a run which the peer has removed.
const GONE: &str = "the peer no longer has the run";
