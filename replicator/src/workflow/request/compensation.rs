//! Handles the requests that undo what another workflow's losing branch did to this one (`conflicts/compensations.rs`).

use alloc::{
    collections::BTreeSet,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::errand::v1::{CloseOrphan, Errand as ExternalRequest, RetractClose, Sender, StartChild},
    temporal::{
        api::history::v1::WorkflowExecutionCancelRequestedEventAttributes, server::api::history::v1 as history,
    },
};

use super::{Handled, cancel, terminate};
use crate::{
    history::{
        HistoryBatch, event,
        event::{Attributes, ExternalEvent, HistoryEvent},
    },
    ids::{EventId, NamespaceId, RunId},
    io::{Failure, Request, Response},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{
        EventMeta, MutableState,
        conflicts::{compensations::ORPHAN_REASON, rebuild},
        external::{pending::MAX_WAIT_FOR_TARGET, revocation},
        identity::SERVER,
        transaction::{
            changes::CloseStep,
            draft::Draft,
            postponed::{Need, Postponed},
        },
    },
};

/// Close the child that the sender's event initiated. It may have continued as new, or have lost to another run.
pub(super) fn close_orphan(
    draft: &mut Draft<'_>,
    message: &ExternalRequest,
    from: &Sender,
    body: CloseOrphan,
) -> Result<Response, Failure> {
    let is_orphan = |run: &RunId| is_initiated_by(&draft.runs[run].state, from);
    let Some(run) = draft.resolve(None).filter(is_orphan) else {
        return wait_for_writer(draft, message, from).and_then(|_| wait_for_rival(draft, message, from));
    };
    // A standby sends its request only when it is promoted. The orphan may have been closed and reset by then.
    let (state, due) =
        (&draft.runs[&run].state, message.wait_until.map(|until| Timestamp::from(until) - MAX_WAIT_FOR_TARGET));
    if !state.execution.is_running() {
        return wait_for_rival(draft, message, from);
    }
    if due.is_some() && due <= state.chain.reopen_time() {
        return Ok(Response::Done);
    }
    if body.asks {
        let attributes = WorkflowExecutionCancelRequestedEventAttributes {
            external_workflow_execution: from.execution.clone(),
            identity: SERVER.into(),
            ..WorkflowExecutionCancelRequestedEventAttributes::default()
        };
        return cancel::cancel(draft, run, attributes, EventMeta::default());
    }
    terminate_orphan(draft, run);
    Ok(Response::Done)
}

/// Whether the sender's event initiated the run's chain.
pub(super) fn is_initiated_by(state: &MutableState, from: &Sender) -> bool {
    let start = &state.execution.start.attributes;
    start.parent_workflow_execution == from.execution
        && (start.parent_initiated_event_id, start.parent_initiated_event_version) == (from.event_id, from.version)
}

/// The current run, if the sender initiated it on an older branch that has lost to `branch`.
pub(super) fn find_orphan(draft: &Draft<'_>, from: &Sender, branch: &[history::VersionHistoryItem]) -> Option<RunId> {
    let run = draft.resolve(None)?;
    let start = &draft.runs[&run].state.execution.start.attributes;
    let (event, version) = (start.parent_initiated_event_id, start.parent_initiated_event_version);
    let on_branch = branch.iter().find(|item| event <= item.event_id).map(|item| item.version);
    let is_older = 0 < version && version < branch.last()?.version;
    (start.parent_workflow_execution == from.execution && is_older && on_branch != Some(version)).then_some(run)
}

/// Whether the workflow id is held by an open child whose parent may be a losing run of the sender's workflow. A losing
/// run applies its parent close policy, which races with the winner's start of a child with that id.
pub(super) fn may_be_vacated(draft: &Draft<'_>, message: &ExternalRequest, from: &Sender, body: &StartChild) -> bool {
    let Some((run, sender)) = draft.resolve(None).zip(from.execution.as_ref()) else { return false };
    let execution = &draft.runs[&run].state.execution;
    let start = &execution.start.attributes;
    let is_rival = start.parent_workflow_execution.as_ref().is_some_and(|parent| {
        parent.workflow_id == sender.workflow_id
            && parent.run_id != sender.run_id
            && !body.ancestor_run_ids.contains(&parent.run_id)
    });
    is_rival
        && execution.is_running()
        && (1..from.version).contains(&start.parent_initiated_event_version)
        && message.wait_until.is_some_and(|until| draft.now < Timestamp::from(until))
}

/// Terminate a running orphan.
pub(super) fn terminate_orphan(draft: &mut Draft<'_>, run: RunId) {
    let termination = terminate::Termination {
        reason: ORPHAN_REASON.into(),
        details: None,
        identity: SERVER.into(),
        links: Vec::new(),
    };
    terminate::terminate(&mut draft.transition(run).expect("the run is loaded"), termination);
}

/// Whether an event is the termination of an orphan.
pub(super) fn is_orphan_termination(event: &HistoryEvent) -> bool {
    matches!(&event.attributes, Some(Attributes::WorkflowExecutionTerminatedEventAttributes(it))
        if it.identity == SERVER && it.reason == ORPHAN_REASON)
}

/// A child's close has lost. If this run recorded it, it forks before that event and waits for the child again. That is
/// possible only while no worker has acted on the close, and the run has no event of the present version: a version has
/// one branch. A parent that has closed applies its parent close policy again.
pub(super) fn retract_close(
    draft: &mut Draft<'_>,
    request: &Request,
    message: &ExternalRequest,
    from: &Sender,
    body: RetractClose,
) -> Result<Handled, Failure> {
    let done = Ok(Handled::Replied(Response::Done));
    let initiated = VersionHistoryItem {
        event_id: EventId(body.initiated_event_id),
        version: FailoverVersion(body.initiated_event_version),
    };
    let parent = request.run.and_then(|run| draft.resolve(Some(run)));
    if let Some(closed) = parent.filter(|run| !draft.runs[run].state.is_open()) {
        return repeat_close_policy(draft, closed, from);
    }
    // Another namespace has other versions, so this run keeps what it has recorded.
    if NamespaceId::parse(&from.namespace_id).ok() != Some(draft.key.namespace) {
        return done;
    }
    let Some(id) = parent else { return wait_for_writer(draft, message, from).map(Handled::Replied) };
    let run = &draft.runs[&id];
    let state = &run.state;
    let is_unwritten = state.newest_version() < draft.assignment.version && state.local.buffered.is_empty();
    if !state.execution.is_running() || !is_unwritten || draft.is_shared_with_temporal() {
        return done;
    }
    if !state.histories.current().versions.contains(initiated)
        || state.pending_externals.child(initiated.event_id).is_some()
    {
        return wait_for_writer(draft, message, from).map(Handled::Replied);
    }
    if run.changes.has_changed_state() || run.changes.needs(CloseStep::KeepSpeculativeTask) {
        return Ok(Handled::Postponed(Postponed::AfterWrite));
    }
    let range = run.stored_events();
    let read = draft.loaded_ranges;
    let Some(batches) = read.get(&range) else { return Ok(Need::Events(range).into()) };
    // After a split, the cluster that wrote the child's close may have recorded it here under another of its versions.
    let lost = FailoverVersion(from.version);
    let is_lost = |version| {
        version == lost
            || draft.namespace.was_split_since(lost) && draft.topology.owner(version) == draft.topology.owner(lost)
    };
    if let Some(shared) = batches_before_close(state, batches, initiated.event_id, is_lost) {
        revocation::fork(draft, id, shared)?;
    }
    done
}

/// Restore a closed parent's request to close the sender. This cluster may have completed that request on the branch that
/// has lost.
fn repeat_close_policy(draft: &mut Draft<'_>, parent: RunId, from: &Sender) -> Result<Handled, Failure> {
    let child = from.execution.as_ref().map_or("", |child| &child.workflow_id);
    let (mut next, mut visited) = (Some(parent), BTreeSet::new());
    while let Some(id) = next.filter(|id| !draft.absent.contains(id) && visited.insert(*id)) {
        let Some(run) = draft.runs.get_mut(&id) else { return Ok(Need::Run(id).into()) };
        if run.state.is_open() {
            break;
        }
        if run.changes.is_touched() {
            return Ok(Handled::Postponed(Postponed::AfterWrite));
        }
        let range = run.stored_events();
        let Some(batches) = draft.loaded_ranges.get(&range) else { return Ok(Need::Events(range).into()) };
        let at_close = rebuild::replay(run.state.run.clone(), range.branch, String::new(), batches);
        let at_close = at_close.map_err(|error| Failure::InvalidArgument(error.to_string()))?.pending_externals;
        let mut requests = at_close.children_with_id(&from.namespace_id, child).peekable();
        // A run that a reset has ended passed its children on.
        next = run.state.local.reset_run.filter(|_| requests.peek().is_none());
        for event in requests {
            let is_pending = run.state.pending_externals.child(event).is_some_and(|child| !child.is_policy_delivered);
            if !is_pending && let Some(request) = at_close.table.get(&event) {
                run.state.pending_externals.table.insert(event, request.clone());
                run.note_bookkeeping();
            }
        }
    }
    Ok(Handled::Replied(Response::Done))
}

/// The batches before the one that recorded the child's close under a lost version, if the run can continue from there.
fn batches_before_close<'a>(
    state: &MutableState,
    batches: &'a [HistoryBatch],
    initiated: EventId,
    is_lost: impl Fn(FailoverVersion) -> bool,
) -> Option<&'a [HistoryBatch]> {
    let is_close = |event: &HistoryEvent| {
        event.attributes.as_ref().and_then(event::external_event) == Some((initiated, ExternalEvent::ChildClosed))
    };
    let index = batches.iter().position(|batch| is_lost(batch.version()) && batch.events().iter().any(is_close))?;
    let first = batches[index].first();
    let is_after_reset = state.lineage.resets().last().is_none_or(|reset| reset.event < first);
    (state.workflow_task.last_completed < first && is_after_reset).then_some(&batches[..index])
}

/// There is nothing to undo here, unless events of the sender's version are still to arrive.
pub(super) fn wait_for_writer(
    draft: &Draft<'_>,
    message: &ExternalRequest,
    from: &Sender,
) -> Result<Response, Failure> {
    retry_if(!draft.has_all_writes_of(FailoverVersion(from.version)), draft, message)
}

/// No child is running, unless a cluster that was active after the current run's last event has continued or started one.
/// In a split namespace the sender has its own versions, and whoever was active for it may still start one.
pub(super) fn wait_for_rival(draft: &Draft<'_>, message: &ExternalRequest, from: &Sender) -> Result<Response, Failure> {
    let current = draft.current_run();
    let is_in_other_share = NamespaceId::parse(&from.namespace_id).ok() == Some(draft.key.namespace)
        && draft.namespace.was_split_since(FailoverVersion(from.version));
    let last = match current {
        Some(run) => run.state.last_write_version(),
        // The child may have been started under any version of its own share, also one below the sender's.
        None if is_in_other_share => FailoverVersion(0),
        None => FailoverVersion(from.version),
    };
    let sender = from.execution.as_ref().filter(|_| is_in_other_share).map(|it| it.workflow_id.as_str().into());
    let before_sender = FailoverVersion(from.version.saturating_sub(1));
    let has_rival_sender = sender.is_some_and(|it| draft.unquiesced_for(&it, before_sender).next().is_some());
    retry_if(has_rival_sender || draft.unquiesced_after(last).next().is_some(), draft, message)
}

fn retry_if(may_arrive: bool, draft: &Draft<'_>, message: &ExternalRequest) -> Result<Response, Failure> {
    if may_arrive && message.wait_until.is_some_and(|until| draft.now < Timestamp::from(until)) {
        return Err(Failure::Unavailable("events of the losing cluster may still arrive".into()));
    }
    Ok(Response::Done)
}
