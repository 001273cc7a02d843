//! Replication of events that are buffered behind a workflow task, so that a synchronous replica can confirm them
//! before that task ends.
//!
//! A peer keeps them apart from its own buffer, and applies nothing. If it becomes active before the flushed events
//! arrive, it delivers them before it decides anything else about the workflow.
//!
//! A signal is valid on any branch. Its request id deduplicates it against the original, which may return on a losing
//! branch; one without a request id is not replicated early. Any other event, such as an activity's result, is valid
//! only at the end of the history behind which it was buffered. The peer's copy has that position as its event id.

use alloc::{string::ToString, vec::Vec};
use core::time::Duration;

use prost::Message as _;
use proto::temporal::server::api::replication::v1::SyncActivityTaskAttributes;

use super::failover;
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{ClusterId, EventId, RunId, TaskId},
    io::Report,
    task::{ExpiredBranch, ReplicationTask},
    time::Timestamp,
    version::{FailoverVersion, VersionHistory},
    workflow::{
        EventMeta, MutableState, request,
        transaction::draft::{Draft, Run},
    },
};

impl MutableState {
    /// The buffered events that have not been handed to replication under this failover version. A peer may have
    /// dropped those of an earlier one as obsolete.
    pub fn unreplicated_events(&self, version: FailoverVersion) -> impl Iterator<Item = &HistoryEvent> {
        self.local.buffered.iter().filter(move |event| !is_replicated(event) || event.version < version.0)
    }

    /// Whether the signal with this request id is among them.
    #[must_use]
    pub fn has_unreplicated_signal(&self, id: &str, version: FailoverVersion) -> bool {
        self.unreplicated_events(version).any(|event| request_id(event) == Some(id))
    }

    /// The task, which is to get this id, that replicates the buffered events which no earlier task has.
    pub(in crate::workflow) fn replicate_new_events(&mut self, now: Timestamp, id: TaskId) -> Option<ReplicationTask> {
        let may_send_early = |event: &HistoryEvent| match event.attributes {
            Some(Attributes::WorkflowExecutionSignaledEventAttributes(_)) => request_id(event).is_some(),
            _ => true,
        };
        let mut events = Vec::new();
        for event in self.local.buffered.iter_mut().filter(|it| !is_replicated(it) && may_send_early(it)) {
            event.task_id = id.0;
            events.push(event.clone());
        }
        self.buffer_task(events, now, None)
    }

    /// The task that gives a resynced peer the replicated events that are not flushed yet, whoever buffered them.
    #[must_use]
    pub fn buffer_resync_task(&self, now: Timestamp, to: ClusterId) -> Option<ReplicationTask> {
        let own = self.local.buffered.iter().filter(|event| is_replicated(event));
        self.buffer_task(self.local.peer_events.iter().chain(own).cloned().collect(), now, Some(to))
    }

    pub(crate) fn buffer_task(
        &self,
        events: Vec<HistoryEvent>,
        now: Timestamp,
        to: Option<ClusterId>,
    ) -> Option<ReplicationTask> {
        let sync = SyncActivityTaskAttributes {
            version: events.last()?.version,
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            version_history: Some(self.histories.current().to_wire()),
            meridian_signals: events,
            ..SyncActivityTaskAttributes::default()
        };
        let attributes = sync.encode_to_vec().into();
        Some(ReplicationTask::SyncActivity { written: now, scheduled: EventId::FIRST, attributes, to })
    }

    pub(crate) fn lacks(&self, signal: &HistoryEvent) -> bool {
        request_id(signal).is_some_and(|id| !self.has_signal_request(id))
    }
}

impl Draft<'_> {
    /// Keeps the events that a peer has buffered for a loaded run, behind the branch `versions`. Returns whether any was
    /// new.
    pub(crate) fn keep_peer_events(&mut self, id: RunId, versions: &VersionHistory, events: &[HistoryEvent]) -> bool {
        let run = &self.runs[&id];
        let is_at_end = versions.last() == run.state.histories.current().versions.last();
        let event_id = if is_at_end { run.state.next_event_id() } else { EventId::NONE }.0;
        let copies = events.iter().map(|event| HistoryEvent { event_id, ..event.clone() });
        let needed = Vec::from_iter(copies.filter(|event| self.must_keep(run, event)));
        let kept = &mut self.runs.get_mut(&id).expect("the run is loaded").state.local.peer_events;
        let before = kept.len();
        for event in needed {
            let is_same = |known: &HistoryEvent| match request_id(&event) {
                None => *known == event,
                id => request_id(known) == id,
            };
            if !kept.iter().any(is_same) {
                kept.push(event);
            }
        }
        before < kept.len()
    }

    /// Drops the buffered events of peers that replicated events have made obsolete.
    pub(in crate::workflow) fn drop_obsolete_peer_events(&mut self, id: RunId) {
        let run = &self.runs[&id];
        let events = &run.state.local.peer_events;
        if !events.iter().all(|event| self.must_keep(run, event)) {
            let kept = events.iter().filter(|event| self.must_keep(run, event)).cloned().collect();
            let run = self.runs.get_mut(&id).expect("it was just read");
            run.state.local.peer_events = kept;
            run.changes.note_update();
        }
    }

    /// Whether this cluster may have to deliver a peer's event, or have its only other copy.
    fn must_keep(&self, run: &Run, event: &HistoryEvent) -> bool {
        match request_id(event) {
            Some(_) => self.must_keep_signal(run, event),
            None => run.state.is_open() && event.event_id == run.state.next_event_id().0,
        }
    }

    fn must_keep_signal(&self, run: &Run, signal: &HistoryEvent) -> bool {
        let version = FailoverVersion(signal.version);
        let is_awaited = || match version < run.state.last_write_version() {
            false => run.state.is_open(),
            // The lost store of this cluster had buffered it, and nobody will flush it. The resync after the recovery must carry it, even if
            // the run has closed: it may have a successor.
            true if self.topology.is_mine(version) && !self.may_write_under(version) => {
                run.state.is_open()
                    || self.is_recovering()
                    || self.namespace.resumed_at.is_some_and(|at| self.now.since(at) < RESYNC_PERIOD)
            }
            // Until the writer learns of the failover, it takes an acknowledgement for a confirmation. It then flushes the
            // signal to a losing branch, from which it is reapplied.
            true => {
                let mut losing = run.changes.backfill.iter().flat_map(|(_, batch)| batch.events());
                !self.has_all_writes_of(version) && losing.all(|event| request_id(event) != request_id(signal))
            }
        };
        run.state.lacks(signal) && (self.is_active() || is_awaited())
    }
}

/// The result of [`deliver`].
pub(crate) struct Delivery {
    /// For the conflict report: the signals that found their workflow closed, with the run that held them.
    pub(crate) discarded: Option<(RunId, ExpiredBranch)>,
}

/// In the active cluster, delivers the buffered events of peers to the current run. `None` if the draft is unchanged.
pub(crate) fn deliver(draft: &mut Draft<'_>) -> Option<Delivery> {
    let holders = draft.runs.iter().filter(|(_, run)| !run.state.local.peer_events.is_empty());
    let holders: Vec<RunId> = holders.map(|(id, _)| *id).collect();
    let current = *draft.current;
    if holders.is_empty() || draft.require_active_for(current.unwrap_or(holders[0])).is_err() {
        return None;
    }
    let mut events = Vec::new();
    for &holder in &holders {
        let run = draft.runs.get_mut(&holder).expect("it was just read");
        let end = (Some(holder) == current).then_some(run.state.next_event_id().0);
        // A restored store gets back the events that its backup has in the buffer.
        let local = &mut run.state.local;
        let is_buffered = |it: &HistoryEvent| {
            local.buffered.iter().any(|own| own.event_time == it.event_time && own.attributes == it.attributes)
        };
        let is_due = |it: &HistoryEvent| request_id(it).is_some() || Some(it.event_id) == end && !is_buffered(it);
        events.extend(local.peer_events.drain(..).filter(is_due));
        run.changes.note_update();
    }
    let Some(current) = current.filter(|run| draft.runs[run].state.execution.is_running()) else {
        return Some(Delivery { discarded: salvage(draft, holders[0], events).map(|record| (holders[0], record)) });
    };
    let mut transition = draft.transition(current).expect("the current run is loaded");
    for event in events {
        let (is_signal, is_lacking) = (request_id(&event).is_some(), transition.run.state.lacks(&event));
        let Some(attributes) = event.attributes.filter(|_| !is_signal || is_lacking) else { continue };
        let meta = EventMeta { user_metadata: event.user_metadata, links: event.links };
        failover::on_version_change(&mut transition);
        match is_signal {
            true => transition.record_or_buffer(attributes, meta),
            false if matches!(attributes, Attributes::WorkflowExecutionPausedEventAttributes(_)) => {
                if transition.run.state.pause().is_none() {
                    request::record_pause(&mut transition, attributes, meta);
                }
            }
            false => transition.record_if_valid(event.event_time.map(Timestamp::from), attributes, meta),
        }
    }
    request::enforce_limit(draft, current);
    request::release_callers(draft, current);
    Some(Delivery { discarded: None })
}

/// Keeps the signals that found their workflow closed, if a lost store may have buffered them. Any other store flushes them to a
/// losing branch, with which they are reported.
fn salvage(draft: &mut Draft<'_>, holder: RunId, mut events: Vec<HistoryEvent>) -> Option<ExpiredBranch> {
    let state = &draft.runs[&holder].state;
    events.retain(|event| state.lacks(event));
    if events.is_empty() || !draft.peers.is_restored() && !draft.peers.has_restored_peer() {
        return None;
    }
    draft.reports.push(Report::Reapplied {
        from: state.run.clone(),
        into: None,
        given: 0,
        known: 0,
        lost: events.len(),
    });
    Some(ExpiredBranch::of_buffered(&state.histories.current().versions, events))
}

/// The request id of a signal that has one.
#[must_use]
pub fn request_id(event: &HistoryEvent) -> Option<&str> {
    let Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) = &event.attributes else { return None };
    Some(signal.request_id.as_str()).filter(|id| !id.is_empty())
}

/// A buffered event has no task id of its own. It gets that of the replication task which carries it.
fn is_replicated(event: &HistoryEvent) -> bool {
    event.task_id != 0
}

/// How long after a recovery the peers may still have to resync a run.
const RESYNC_PERIOD: Duration = Duration::from_secs(600);
