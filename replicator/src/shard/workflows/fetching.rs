//! Fetches from a peer the events that are missing before its task.

use alloc::{
    boxed::Box,
    collections::VecDeque,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::replication::v1::HistoryExtension,
    temporal::server::api::adminservice::v1::GetWorkflowExecutionRawHistoryV2Response,
};

use super::{
    Workflows,
    rejecting::{CLOSE_AWAITED, FETCH_FAILED, RUN_REMOVED_AT_PEER, Rejection},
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
        let (from, workflow, (after, before)) = (inbound.stream.cluster, inbound.incoming.run.workflow.clone(), gap);
        let earlier = self.fetching.insert(run, Fetch { gap, waiting: [inbound].into(), reapplications: Vec::new() });
        assert!(earlier.is_none(), "the tasks of a run wait behind its fetch");
        // For a run that does not exist here, the winning branch must come first. The task may belong to another branch.
        Load::PeerHistory { from, run: RunKey { workflow, run }, after, before: before.filter(|_| after.is_some()) }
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
        let first = waiting.front()?;
        let is_other_run = first.incoming.run.run != run;
        let can_wait = slot.can_wait(workflow, &waiting, quarantine) && !peers.is_source_recovering;
        // The successor that Temporal's state names must be fetched: it may have no task of its own.
        let is_required = first.incoming.peer_state().is_some_and(|state| state.successor == Some(run));
        let may_lack_close =
            peers.has_unquiesced_third && slot.may_have_expired(now, run, meta.namespaces.get(&workflow.namespace));
        let is_obsolete = !is_other_run && gap.0.is_some() && is_on_dropped_branch(&first.incoming, gap, &loaded);
        let has_arrived = gap.0.is_none() && slot.runs.contains_key(&run);
        let is_gone = !has_arrived && !is_other_run && matches!(loaded, Loaded::PeerNotFound);
        let removal = is_gone.then(|| implied_removal(now, first, gap.0.is_none(), peers.has_restored, meta)).flatten();
        let missing = match loaded {
            _ if is_obsolete => Err(String::new()),
            _ if removal.is_some() => Ok(None),
            // The close of its predecessor has created the run meanwhile.
            Loaded::PeerNotFound if has_arrived => Ok(None),
            // The peer has no later events of the run, or has been unreachable for a while.
            Loaded::PeerHistory(history) if is_other_run && history.history_batches.is_empty() => Ok(None),
            // If the peer has removed the run, it has written that removal, which follows on its stream.
            Loaded::PeerNotFound if is_other_run && can_wait && may_lack_close => Err(CLOSE_AWAITED.to_string()),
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
        let mut rejected = None;
        match missing {
            Ok(None) => {}
            Ok(Some(history)) => {
                let fetched = fetched_task(first, run, history);
                // Fetched events do not include activity attempts, so the states may legitimately differ.
                waiting.iter_mut().for_each(|inbound| inbound.incoming.clear_digests());
                waiting.push_front(fetched);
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
        let rejection = rejected.and_then(|(inbound, reason)| match is_obsolete {
            true => Some(Rejection::Skip(inbound)),
            false => self.reject(now, inbound, reason, &meta.topology),
        });
        Some((rejection, reapplications))
    }
}

/// The task that applies the events of `run` which were fetched for a waiting task.
fn fetched_task(waiting: &InboundTask, run: RunId, mut history: IncomingHistory) -> InboundTask {
    let RunKey { workflow, run: waiting_run } = waiting.incoming.run.clone();
    if let Some(state) = waiting.incoming.peer_state().filter(|_| waiting_run == run) {
        history.start_request_id.clone_from(&state.start_request_id);
    }
    let kind = IncomingKind::History(Box::new(history));
    let incoming = Incoming { task: TaskId(0), run: RunKey { workflow, run }, kind, ..waiting.incoming.clone() };
    InboundTask { stream: waiting.stream, incoming, origin: InboundOrigin::Fetched(waiting_run) }
}

/// The removal that a task implies if its source lacks the run. That is so if the run `is_unknown` here, too, and the task
/// is older than the retention period; or if the source is an active Temporal, which does not replicate every removal.
/// Dropping the task is not enough: without a tombstone, an earlier task that is retried later would create the run.
/// `None` while a peer is restored from a backup, because it may still get the run back.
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
    if !incoming.hides_run && (!is_of_temporal && !is_expired || has_restored_peer) {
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
