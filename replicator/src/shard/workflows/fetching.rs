//! Fetches from a peer the events that are missing before its task, and rejects tasks that cannot be applied.

use alloc::{
    boxed::Box,
    collections::VecDeque,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::replication::v1::HistoryExtension,
    temporal::server::api::adminservice::v1::GetWorkflowExecutionRawHistoryV2Response,
};

use super::slot::Fetch;
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId, WorkflowKey},
    io::{Failure, Load, Loaded, Output, Response},
    shard::{
        Shard,
        storage::ReadPurpose,
        work::{InboundOrigin, InboundTask, RejectedTask, Work},
    },
    stream::{
        Incoming,
        incoming::{self, IncomingHistory, IncomingKind},
    },
    task::Removal,
    time::Timestamp,
    version::{Gap, VersionHistoryItem},
    workflow::conflicts::reapplied::is_input,
};

impl Shard {
    /// Fetches missing events from the peer that sent the events after them. Later tasks of the run wait meanwhile, and
    /// the workflow's other work proceeds.
    pub(super) fn fetch_missing_events(
        &mut self,
        now: Timestamp,
        workflow: &WorkflowKey,
        inbound: InboundTask,
        gap: Gap,
    ) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let run = inbound.incoming.run.run;
        if slot.fetched.remove(&run) == Some(gap) {
            return self.reject_inbound(now, inbound, EVENTS_MISSING_AT_PEER.into());
        }
        self.begin_fetch(workflow, inbound, run, gap);
    }

    /// Fetches the rest of another run, on which a task's effect on an open run depends. Later tasks of the workflow wait
    /// meanwhile.
    pub(super) fn fetch_run_end(
        &mut self,
        workflow: &WorkflowKey,
        inbound: InboundTask,
        run: RunId,
        after: Option<VersionHistoryItem>,
    ) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        match slot.fetching.get_mut(&run) {
            Some(fetch) => fetch.waiting.push_back(inbound),
            None => self.begin_fetch(workflow, inbound, run, (after, None)),
        }
    }

    fn begin_fetch(&mut self, workflow: &WorkflowKey, inbound: InboundTask, run: RunId, gap: Gap) {
        let from = inbound.stream.cluster;
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let earlier = slot.fetching.insert(run, Fetch { gap, waiting: [inbound].into(), reapplications: Vec::new() });
        assert!(earlier.is_none(), "the tasks of a run wait behind its fetch");
        let purpose = ReadPurpose::PeerHistory(workflow.clone(), run);
        let (run, (after, before)) = (RunKey { workflow: workflow.clone(), run }, gap);
        // For a run that does not exist here, the winning branch must come first. The task may belong to another
        // branch.
        let before = before.filter(|_| after.is_some());
        self.storage.begin_read(purpose, Load::PeerHistory { from, run, after, before });
    }

    /// Handles the result of a fetch, successful or not, and resumes the work that waited for it.
    pub(in crate::shard) fn on_fetched(&mut self, now: Timestamp, workflow: &WorkflowKey, run: RunId, loaded: Loaded) {
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let Some(Fetch { gap, mut waiting, reapplications }) = slot.fetching.remove(&run) else { return };
        slot.forget_unapplied_fetches();
        slot.fetched.insert(run, gap);
        let Some(first) = waiting.front() else { return };
        let waiting_run = first.incoming.run.run;
        let is_other_run = waiting_run != run;
        let can_wait = self.can_wait(workflow, &waiting);
        // The successor that Temporal's state names must be fetched: it may have no task of its own.
        let is_required = first.incoming.peer_state().is_some_and(|state| state.successor == Some(run));
        let may_lack_close = || {
            self.may_have_expired(now, workflow, run)
                && self.has_unquiesced_third_peer(workflow.namespace, first.stream.cluster)
        };
        let is_obsolete = !is_other_run && gap.0.is_some() && is_on_dropped_branch(&first.incoming, gap, &loaded);
        let has_arrived =
            gap.0.is_none() && self.workflows.get(workflow).is_some_and(|slot| slot.runs.contains_key(&run));
        let is_gone = !has_arrived && !is_other_run && matches!(loaded, Loaded::PeerNotFound);
        let removal = is_gone.then(|| self.implied_removal(now, first, gap.0.is_none())).flatten();
        let missing = match loaded {
            _ if is_obsolete => Err(String::new()),
            _ if removal.is_some() => Ok(None),
            // The close of its predecessor has created the run meanwhile.
            Loaded::PeerNotFound if has_arrived => Ok(None),
            // The peer has no later events of the run, or has been unreachable for a while.
            Loaded::PeerHistory(history) if is_other_run && history.history_batches.is_empty() => Ok(None),
            // If the peer has removed the run, it has written that removal, which follows on its stream.
            Loaded::PeerNotFound if is_other_run && can_wait && may_lack_close() => Err(CLOSE_AWAITED.to_string()),
            Loaded::PeerNotFound if is_other_run => Ok(None),
            Loaded::Failed(_) if is_other_run && !can_wait && !is_required => Ok(None),
            // Never delete anything because the peer does not have it. It may have removed the run while serving the
            // fetch.
            Loaded::PeerNotFound => Err(RUN_REMOVED_AT_PEER.to_string()),
            Loaded::PeerHistory(history) if history.history_batches.is_empty() => Err(RUN_REMOVED_AT_PEER.to_string()),
            Loaded::PeerHistory(history) => {
                parse_fetched_history(&history).map(Some).map_err(|malformed| malformed.0.to_string())
            }
            Loaded::Failed(problem) => Err(alloc::format!("{FETCH_FAILED}: {problem}")),
            _ => Err("an answer to another question".to_string()),
        };
        let Some(slot) = self.workflows.get_mut(workflow) else { return };
        let mut rejected = None;
        match missing {
            Ok(None) => {}
            Ok(Some(mut history)) => {
                if let Some(state) = first.incoming.peer_state().filter(|_| !is_other_run) {
                    history.start_request_id.clone_from(&state.start_request_id);
                }
                let incoming = Incoming {
                    task: TaskId(0),
                    run: RunKey { workflow: workflow.clone(), run },
                    kind: IncomingKind::History(Box::new(history)),
                    ..first.incoming.clone()
                };
                let stream = first.stream;
                // Fetched events do not include activity attempts, so the states may legitimately differ.
                waiting.iter_mut().for_each(|inbound| inbound.incoming.clear_digests());
                waiting.push_front(InboundTask { stream, incoming, origin: InboundOrigin::Fetched(waiting_run) });
            }
            Err(reason) => {
                slot.fetched.remove(&run);
                rejected = waiting.pop_front().map(|inbound| (inbound, reason));
            }
        }
        for inbound in removal.into_iter().chain(waiting).rev() {
            slot.parked.push_front(Work::Incoming(Box::new(inbound)));
        }
        // A failed write may have put the older run's close back behind the task that asked for it.
        if is_other_run && gap.0.is_some() {
            prioritize(slot.parked.make_contiguous(), run);
        }
        match rejected {
            Some((inbound, _)) if is_obsolete => self.skip_inbound(now, &inbound),
            Some((inbound, reason)) => self.reject_inbound(now, inbound, reason),
            None => {}
        }
        reapplications.into_iter().for_each(|task| self.execute_task(now, task));
        self.advance(now, workflow);
    }

    /// Whether the first of the tasks that waited for the end of an older run can wait longer, in quarantine. The peer may
    /// respond later. But if it does not, the newer run matters more.
    fn can_wait(&self, workflow: &WorkflowKey, waiting: &VecDeque<InboundTask>) -> bool {
        let (Some(first), Some(slot)) = (waiting.front(), self.workflows.get(workflow)) else { return false };
        let run = first.incoming.run.run;
        let is_streamed = |task: &InboundTask| matches!(task.origin, InboundOrigin::Streamed(_));
        // The task for which `first` was fetched may still be parked behind a read.
        let is_parked =
            |work: &Work| matches!(work, Work::Incoming(task) if is_streamed(task) && task.incoming.run.run == run);
        let has_streamed = waiting.iter().any(is_streamed) || slot.parked.iter().any(is_parked);
        let is_retried = is_streamed(first)
            || has_streamed && !self.quarantine.contains_workflow(workflow)
            || self.quarantine.recent_runs(workflow).contains(&run);
        // A removal does not wait for that. A restored peer responds only after its resync, which is waiting for this task.
        is_retried
            && !first.incoming.is_deletion()
            && !self.sender.is_restored_peer_waiting(first.stream.cluster, workflow.namespace)
    }

    /// Whether a run is old enough for another cluster to have closed and removed it. Half the retention period allows
    /// for clock skew.
    fn may_have_expired(&self, now: Timestamp, workflow: &WorkflowKey, run: RunId) -> bool {
        let run = self.workflows.get(workflow).and_then(|slot| slot.runs.get(&run));
        run.zip(self.meta.namespaces.get(&workflow.namespace))
            .is_none_or(|(run, namespace)| now.since(run.state.execution.start.time) >= namespace.retention / 2)
    }

    /// The removal that a task implies if its source lacks the run. That is so if the run `is_unknown` here, too, and the task
    /// is older than the retention period; or if the source is an active Temporal, which does not replicate every removal.
    /// Dropping the task is not enough: without a tombstone, an earlier task that is retried later would create the run.
    /// `None` while a peer is restored from a backup, because it may still get the run back.
    fn implied_removal(&self, now: Timestamp, task: &InboundTask, is_unknown: bool) -> Option<InboundTask> {
        let incoming = &task.incoming;
        let namespace = self.meta.namespaces.get(&incoming.run.workflow.namespace)?;
        let is_of_temporal = self.meta.topology.is_temporal(task.stream.cluster)
            && self.meta.topology.follows_removals_of_temporal(namespace.failover_version, incoming.version());
        let is_expired = is_unknown && namespace.retention <= now.since(incoming.written_at);
        if !incoming.hides_run && (!is_of_temporal && !is_expired || self.receiver.has_restored_peer()) {
            return None;
        }
        let versions = match &incoming.kind {
            IncomingKind::History(history) => &history.versions,
            IncomingKind::Reference { versions, .. } => versions,
            IncomingKind::Activity { versions, .. } if is_of_temporal => versions,
            IncomingKind::Activity { .. } | IncomingKind::Deletion { .. } => return None,
        };
        let removal = Some(Box::new(Removal::from_versions(versions.clone())));
        let kind = IncomingKind::Deletion { removal, events_missing: false };
        let incoming = Incoming { kind, preceding: None, ..incoming.clone() };
        Some(InboundTask { stream: task.stream, incoming, origin: InboundOrigin::Piggybacked })
    }

    /// Treats a task as done without applying it.
    fn skip_inbound(&mut self, now: Timestamp, inbound: &InboundTask) {
        match &inbound.origin {
            InboundOrigin::Streamed(_) => self.on_applied(now, &[(inbound.stream, inbound.incoming.task)]),
            InboundOrigin::Quarantined(key) => self.drop_quarantined(*key),
            InboundOrigin::Requested(id) => self.storage.emit(Output::Reply(*id, Box::new(Ok(Response::Done)))),
            InboundOrigin::Piggybacked | InboundOrigin::Fetched(_) => {}
        }
    }

    /// Rejects a task that cannot currently be applied, and quarantines it. An activity's state is dropped instead,
    /// unless a retry can succeed: events record how the activity ends. So is a removal.
    pub(super) fn reject_inbound(&mut self, now: Timestamp, mut inbound: InboundTask, reason: String) {
        // Temporal takes an acknowledgement for proof that a task is applied, and sends nothing again.
        let is_retried = match inbound.incoming.kind {
            IncomingKind::Deletion { .. } => reason.starts_with(BRANCH_UNREADABLE),
            _ => self.meta.topology.is_temporal(inbound.stream.cluster) || reason.starts_with(FETCH_FAILED),
        };
        match (&inbound.incoming.kind, &inbound.origin) {
            (_, InboundOrigin::Requested(id)) => self.storage.fail_request(*id, Failure::FailedPrecondition(reason)),
            (IncomingKind::Activity { .. } | IncomingKind::Deletion { .. }, InboundOrigin::Streamed(_))
                if is_retried =>
            {
                self.quarantine_inbound(now, inbound, reason);
            }
            (IncomingKind::Activity { .. } | IncomingKind::Deletion { .. }, InboundOrigin::Quarantined(key))
                if is_retried =>
            {
                self.quarantine.set_reason(*key, reason);
            }
            (
                IncomingKind::Activity { .. } | IncomingKind::Deletion { .. },
                InboundOrigin::Streamed(_) | InboundOrigin::Quarantined(_),
            ) => {
                self.skip_inbound(now, &inbound);
            }
            (IncomingKind::History(_), InboundOrigin::Streamed(_)) if planted(Defect::RefusedIsDropped) => {
                self.skip_inbound(now, &inbound);
            }
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, InboundOrigin::Streamed(_)) => {
                self.quarantine_inbound(now, inbound, reason)
            }
            (_, InboundOrigin::Quarantined(_))
                if [RUN_REMOVED_AT_PEER, EVENTS_MISSING_AT_PEER].contains(&&*reason)
                    && ORPHAN_AGE <= now.since(inbound.incoming.written_at) =>
            {
                inbound.incoming.is_orphaned = true;
                self.park_work(&inbound.incoming.run.workflow.clone(), Work::Incoming(Box::new(inbound)));
            }
            // The task stays in quarantine and is retried.
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, InboundOrigin::Quarantined(key)) => {
                self.quarantine.set_reason(*key, reason)
            }
            // A resync of the namespace delivers it again if it is needed.
            (_, InboundOrigin::Piggybacked) => {}
            // The task that waits for the fetched events cannot be applied either.
            (_, InboundOrigin::Fetched(waiting_run)) => {
                let Some(slot) = self.workflows.get_mut(&inbound.incoming.run.workflow) else { return };
                // Its retry must not conclude that the peer lacks the run.
                slot.fetched.retain(|run, gap| (*run, *gap) != (inbound.incoming.run.run, (None, None)));
                let is_next =
                    |work: &Work| matches!(work, Work::Incoming(next) if next.incoming.run.run == *waiting_run);
                let next = slot.parked.iter().position(is_next).and_then(|index| slot.parked.remove(index));
                if let Some(Work::Incoming(next)) = next {
                    self.reject_inbound(now, *next, reason);
                }
            }
        }
    }

    /// Quarantines a task from a stream that cannot be applied, or is blocked behind one that cannot.
    pub(in crate::shard) fn quarantine_inbound(&mut self, now: Timestamp, inbound: InboundTask, reason: String) {
        if let InboundOrigin::Streamed(task) = inbound.origin {
            let (stream, source_task_id, run) = (inbound.stream, inbound.incoming.task, inbound.incoming.run);
            self.quarantine_task(now, RejectedTask { stream, source_task_id, run, task, reason });
        }
    }
}

/// Whether a task belongs to a losing branch that its sender no longer has: the sender deleted the run and got it back
/// without that branch, so it cannot fill the gap. Tasks with inputs or a new run are excluded, because operators
/// should see them.
fn is_on_dropped_branch(task: &Incoming, (_, before): Gap, response: &Loaded) -> bool {
    let (IncomingKind::History(history), Loaded::PeerHistory(response)) = (&task.kind, response) else { return false };
    let peer_versions =
        response.version_history.as_ref().and_then(|peer_versions| incoming::parse_versions(&peer_versions.items).ok());
    let is_dropped = peer_versions.zip(before).is_some_and(|(peer_versions, before)| {
        !peer_versions.contains(before) && history.versions.last().version < peer_versions.last().version
    });
    let mut events = history.batches.iter().flat_map(|batch| batch.events());
    is_dropped && history.new_run.is_none() && !events.any(|event| event.attributes.as_ref().is_some_and(is_input))
}

/// Parses the events that a peer returned.
fn parse_fetched_history(
    history: &GetWorkflowExecutionRawHistoryV2Response,
) -> Result<IncomingHistory, incoming::Malformed> {
    let items = history.version_history.as_ref().map(|history| history.items.as_slice()).unwrap_or_default();
    let versions = incoming::parse_versions(items)?;
    let batches = incoming::parse_batches(history.history_batches.iter(), &versions)?;
    let HistoryExtension { start_request_id, reset_request_id, chain_record } =
        history.meridian.clone().unwrap_or_default();
    let chain = incoming::parse_chain(&chain_record)?;
    Ok(IncomingHistory { start_request_id, reset_request_id, chain, ..IncomingHistory::new(versions, batches) })
}

/// The quarantine reason of a task that needs events of a run which the peer has removed.
const RUN_REMOVED_AT_PEER: &str = "the peer no longer has the run";
/// The quarantine reason of a newer run's task, while the removal of the run before it may be in flight.
const CLOSE_AWAITED: &str = "it would terminate a run that a third cluster may have closed";

/// How the quarantine reason begins if the peer has not responded.
const FETCH_FAILED: &str = "the events before it cannot be fetched";

/// The same if the peer has the run, but not that branch of it.
const EVENTS_MISSING_AT_PEER: &str = "the peer does not have the events before it";

/// How the reason begins if a read of this store has failed.
pub(super) const BRANCH_UNREADABLE: &str = "the branch that it belongs to cannot be read";
/// Until a task is this old, the removal of its run or a third cluster's events may be in flight.
const ORPHAN_AGE: Duration = Duration::from_secs(60);

/// Moves the replication tasks of `run` to the front, in their order.
fn prioritize(parked: &mut [Work], run: RunId) {
    parked.sort_by_key(|work| !matches!(work, Work::Incoming(it) if it.incoming.run.run == run));
}
