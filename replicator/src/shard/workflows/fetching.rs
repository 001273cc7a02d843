//! Fetches from a peer the events that must precede its task.
//!
//! A task waits for one of two things. Events of **its own run** fill a gap, and the task cannot be applied without them. Events
//! of **another run** only show whether that run has closed, and the task can do without them. A peer's NotFound alone deletes
//! nothing (invariant 16), because the peer may have removed the run while it served the fetch.

use alloc::{boxed::Box, collections::VecDeque, vec::Vec};

use proto::{
    meridian::replication::v1::HistoryExtension,
    temporal::server::api::adminservice::v1::GetWorkflowExecutionRawHistoryV2Response,
};

use super::{
    Workflows,
    rejecting::{Cause, Rejection},
    slot::{Fetch, Slot},
};
use crate::{
    ids::{ClusterId, RunId, RunKey, TaskId, WorkflowKey},
    io::{Load, Loaded},
    namespace::Namespace,
    shard::{
        metadata::Metadata,
        quarantine::Quarantine,
        work::{FetchPeers, InboundOrigin, InboundTask, Work},
    },
    stream::{
        Incoming, incoming,
        incoming::{IncomingHistory, IncomingKind},
    },
    task::{HistoryTask, Removal},
    time::Timestamp,
    version::Gap,
    workflow::conflicts::reapplied::is_input,
};

impl Slot {
    /// Returns the read that fetches events of `run` from the sender of a task. Later tasks of the run wait meanwhile, and the
    /// workflow's other work proceeds.
    pub(super) fn begin_fetch(&mut self, inbound: InboundTask, run: RunId, gap: Gap) -> Load {
        let from = inbound.stream.cluster;
        let workflow = inbound.incoming.run.workflow.clone();
        let (after, before) = gap;
        let earlier = self.fetching.insert(run, Fetch { gap, waiting: [inbound].into(), reapplications: Vec::new() });
        assert!(earlier.is_none(), "the tasks of a run wait behind its fetch");
        // For a run that does not exist here, the winning branch must come first. The task may belong to another branch.
        Load::PeerHistory { from, run: RunKey { workflow, run }, after, before: after.and(before) }
    }

    /// The sender of the first task that waits for a fetch.
    pub(crate) fn fetch_source(&self, run: RunId) -> Option<ClusterId> {
        Some(self.fetching.get(&run)?.waiting.front()?.stream.cluster)
    }

    /// Whether the first of the tasks that waited for the end of an older run can wait longer, in quarantine. The peer may
    /// respond later. But if it does not, the newer run matters more.
    fn can_wait(&self, workflow: &WorkflowKey, waiting: &VecDeque<InboundTask>, quarantine: &Quarantine) -> bool {
        let Some(first) = waiting.front() else { return false };
        let run = first.incoming.run.run;
        let is_streamed = |task: &InboundTask| matches!(task.origin, InboundOrigin::Streamed(_));
        // The task for which `first` was fetched may still be parked behind a read.
        let is_parked =
            |work: &Work| matches!(work, Work::Incoming(task) if is_streamed(task) && task.incoming.run.run == run);
        let has_streamed = waiting.iter().any(is_streamed) || self.parked.iter().any(is_parked);
        let is_retried = is_streamed(first)
            || has_streamed && !quarantine.contains_workflow(workflow)
            || quarantine.recent_runs(workflow).contains(&run);
        // A removal does not wait for that.
        is_retried && !first.incoming.is_deletion()
    }

    /// Whether a run is old enough for another cluster to have closed and removed it. Half the retention period allows
    /// for clock skew.
    fn may_have_expired(&self, now: Timestamp, run: RunId, namespace: Option<&Namespace>) -> bool {
        self.runs
            .get(&run)
            .zip(namespace)
            .is_none_or(|(run, it)| now.since(run.state.execution.start.time) >= it.retention / 2)
    }
}

impl Workflows {
    /// Handles the result of a fetch, successful or not, and parks the tasks that waited for it. Returns what becomes of the
    /// first if it still cannot be applied, and the reapplications that waited.
    pub(crate) fn on_fetched(
        &mut self,
        now: Timestamp,
        (workflow, run): (&WorkflowKey, RunId),
        loaded: Loaded,
        peers: FetchPeers,
        quarantine: &Quarantine,
        meta: &Metadata,
    ) -> Option<(Option<Rejection>, Vec<HistoryTask>)> {
        let slot = self.get_mut(workflow)?;
        let Fetch { gap, mut waiting, reapplications } = slot.fetching.remove(&run)?;
        slot.forget_unapplied_fetches();
        slot.fetched.insert(run, gap);
        let fetch = CompletedFetch { now, run, gap, task: waiting.front()?, slot, peers, meta };
        let is_of_other_run = fetch.task.incoming.run.run != run;
        let verdict = if is_of_other_run {
            let can_wait = slot.can_wait(workflow, &waiting, quarantine) && !peers.is_source_recovering;
            fetch.judge_other_run(loaded, can_wait)
        } else {
            fetch.judge_own_run(loaded)
        };
        let mut rejected = None;
        match verdict {
            Verdict::Proceed => {}
            Verdict::Apply(history) => {
                let fetched = fetched_task(&waiting[0], run, *history);
                // Fetched events do not include activity attempts, so the states may legitimately differ.
                waiting.iter_mut().for_each(|inbound| inbound.incoming.clear_digests());
                waiting.push_front(fetched);
            }
            Verdict::Remove(removal) => waiting.push_front(*removal),
            Verdict::GiveUp(failure) => {
                slot.fetched.remove(&run);
                rejected = waiting.pop_front().map(|inbound| (inbound, failure));
            }
        }
        for inbound in waiting.into_iter().rev() {
            slot.parked.push_front(Work::Incoming(Box::new(inbound)));
        }
        // A failed write may have put the older run's close back behind the task that asked for it.
        let has_asked_for_close = is_of_other_run && gap.0.is_some();
        if has_asked_for_close {
            prioritize(slot.parked.make_contiguous(), run);
        }
        let rejection = rejected.and_then(|(inbound, failure)| match failure {
            FetchFailure::BranchDropped => Some(Rejection::Skip(inbound)),
            FetchFailure::Rejected(cause) => self.reject(now, inbound, cause, &meta.topology),
        });
        Some((rejection, reapplications))
    }
}

/// What the result of a fetch means for the task that has asked for it.
enum Verdict {
    /// The task is decided again, without further events.
    Proceed,
    /// These events are applied before the task.
    Apply(Box<IncomingHistory>),
    /// This removal of the run is applied before the task.
    Remove(Box<InboundTask>),
    /// The task cannot be applied now.
    GiveUp(FetchFailure),
}

enum FetchFailure {
    /// The task belongs to a branch that no cluster has any more, and that holds nothing of interest.
    BranchDropped,
    /// The task is retried or quarantined.
    Rejected(Cause),
}

impl Verdict {
    fn reject(cause: Cause) -> Self {
        Self::GiveUp(FetchFailure::Rejected(cause))
    }

    /// The verdict for a task that needs the events.
    fn of_required_events(loaded: Loaded) -> Self {
        match loaded {
            Loaded::PeerHistory(history) if !history.history_batches.is_empty() => {
                match parse_fetched_history(&history) {
                    Ok(history) => Self::Apply(Box::new(history)),
                    Err(malformed) => Self::reject(Cause::Refused(malformed.0.into())),
                }
            }
            Loaded::PeerHistory(_) | Loaded::PeerNotFound => Self::reject(Cause::RunRemovedAtPeer),
            Loaded::Failed(problem) => Self::reject(Cause::FetchFailed(problem)),
            _ => Self::reject(Cause::Refused("an answer to another question".into())),
        }
    }
}

/// A fetch that has ended.
struct CompletedFetch<'a> {
    now: Timestamp,
    /// The run that was fetched.
    run: RunId,
    gap: Gap,
    /// The task that has asked for the fetch.
    task: &'a InboundTask,
    slot: &'a Slot,
    peers: FetchPeers,
    meta: &'a Metadata,
}

impl CompletedFetch<'_> {
    fn judge_own_run(&self, loaded: Loaded) -> Verdict {
        match loaded {
            Loaded::PeerNotFound if self.has_run_arrived() => Verdict::Proceed,
            Loaded::PeerNotFound => {
                match implied_removal(self.now, self.task, self.was_run_unknown(), self.peers.has_restored, self.meta) {
                    Some(removal) => Verdict::Remove(Box::new(removal)),
                    None => Verdict::reject(Cause::RunRemovedAtPeer),
                }
            }
            _ if !self.was_run_unknown() && is_on_dropped_branch(&self.task.incoming, self.gap, &loaded) => {
                Verdict::GiveUp(FetchFailure::BranchDropped)
            }
            _ => Verdict::of_required_events(loaded),
        }
    }

    /// `can_wait`: the task can be quarantined and retried, instead of going on without the other run's events.
    fn judge_other_run(&self, loaded: Loaded, can_wait: bool) -> Verdict {
        // The successor that Temporal's state names may have no task of its own.
        let is_required = self.task.incoming.peer_state().is_some_and(|state| state.successor == Some(self.run));
        match loaded {
            Loaded::PeerNotFound if !self.has_run_arrived() && can_wait && self.may_close_still_arrive() => {
                Verdict::reject(Cause::CloseAwaited)
            }
            // If the peer has removed the run, it has written that removal, which follows on its stream.
            Loaded::PeerNotFound => Verdict::Proceed,
            Loaded::PeerHistory(history) if history.history_batches.is_empty() => Verdict::Proceed,
            Loaded::Failed(_) if !can_wait && !is_required => Verdict::Proceed,
            _ => Verdict::of_required_events(loaded),
        }
    }

    /// Whether this cluster had no event of the run when it asked.
    fn was_run_unknown(&self) -> bool {
        let (last_stored_event, _) = self.gap;
        last_stored_event.is_none()
    }

    /// Whether the close of its predecessor has created the run during the fetch.
    fn has_run_arrived(&self) -> bool {
        self.was_run_unknown() && self.slot.runs.contains_key(&self.run)
    }

    /// Whether a third cluster may have closed the run, and the peer has removed the run since.
    fn may_close_still_arrive(&self) -> bool {
        let namespace = self.meta.namespaces.get(&self.task.incoming.run.workflow.namespace);
        self.peers.has_unquiesced_third && self.slot.may_have_expired(self.now, self.run, namespace)
    }
}

/// The task that applies the events of `run` which were fetched for a waiting task.
fn fetched_task(waiting: &InboundTask, run: RunId, mut history: IncomingHistory) -> InboundTask {
    let RunKey { workflow, run: waiting_run } = waiting.incoming.run.clone();
    if waiting_run == run
        && let Some(state) = waiting.incoming.peer_state()
    {
        history.start_request_id.clone_from(&state.start_request_id);
    }
    let kind = IncomingKind::History(Box::new(history));
    let incoming = Incoming { task: TaskId(0), run: RunKey { workflow, run }, kind, ..waiting.incoming.clone() };
    InboundTask { stream: waiting.stream, incoming, origin: InboundOrigin::Fetched(waiting_run) }
}

/// The removal that a task implies if its source lacks the run. There is one in three cases:
///
/// - The task is itself the deletion of the run.
/// - The run `is_unknown` here too, and the task is older than the retention period.
/// - The source is an active Temporal, which does not replicate every removal.
///
/// Dropping the task is not enough: without a tombstone, an earlier task that is retried later would create the run.
/// In the last two cases there is no removal while a peer is restored from a backup, because that peer may still get the run back.
fn implied_removal(
    now: Timestamp,
    task: &InboundTask,
    is_unknown: bool,
    has_restored_peer: bool,
    meta: &Metadata,
) -> Option<InboundTask> {
    let incoming = &task.incoming;
    let namespace = meta.namespaces.get(&incoming.run.workflow.namespace)?;
    let is_of_temporal = meta.topology.is_temporal(task.stream.cluster)
        && meta.topology.follows_removals_of_temporal(
            namespace.assignment(&incoming.run.workflow.workflow).version,
            incoming.version(),
        );
    let is_expired = is_unknown && namespace.retention <= now.since(incoming.written_at);
    let is_gone_for_good = (is_of_temporal || is_expired) && !has_restored_peer;
    if !incoming.hides_run && !is_gone_for_good {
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

/// Moves the replication tasks of `run` to the front, in their order.
fn prioritize(parked: &mut [Work], run: RunId) {
    parked.sort_by_key(|work| !matches!(work, Work::Incoming(it) if it.incoming.run.run == run));
}
