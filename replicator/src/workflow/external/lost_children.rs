//! Children that a forced failover or a restore has lost: the parent's history shows them as started, but no reachable
//! cluster has them.
//!
//! A promoted cluster that may lack writes asks for each child. One that does not exist is started again, as any other
//! lost work is done again. If the first child returns with its cluster, it loses to the second.
//!
//! A failover can also lose the close of a child. So a closed parent keeps the children that another cluster has closed for it, and
//! applies its parent close policy again if that cluster is lost.

use alloc::{sync::Arc, vec::Vec};
use core::time::Duration;

use proto::temporal::api::history::v1::StartChildWorkflowExecutionInitiatedEventAttributes;

use super::pending::{Child, ExternalKind, PendingExternal};
use crate::{
    defects::{Defect, planted},
    history::{event, event::HistoryEvent},
    ids::{EventId, NamespaceId, RunId},
    namespace::Namespace,
    time::Timestamp,
    version::FailoverVersion,
    workflow::transaction::{draft::Draft, postponed::Postponed},
};

/// Ask for the children that a failover may have lost, and close those again whose close it may have lost.
pub fn recheck(draft: &mut Draft<'_>, id: RunId) {
    repeat_close_policies(draft, id);
    let Some(state) = draft.runs.get(&id).map(|run| &run.state).filter(|state| state.execution.is_running()) else {
        return;
    };
    let may_be_lost = |(initiated, started): &(EventId, EventId)| {
        let since = state.histories.current().versions.version_of(*started).unwrap_or_default();
        let child = state.pending_externals.child(*initiated);
        child.is_some_and(|child| may_have_lost(draft, &child.attributes, since))
    };
    for (initiated, _) in state.pending_externals.started_children().filter(may_be_lost).collect::<Vec<_>>() {
        draft.runs.get_mut(&id).expect("it was just read").recheck_child(initiated);
    }
}

/// Whether the child's close could be lost while this cluster's record of the parent survives. That is so if the child is active in
/// another cluster, or was when the request was sent. Otherwise they are lost together, and the promoted cluster still has its own copy of
/// the request. `since`: the version under which the child was initiated.
pub(super) fn may_lose_close(draft: &Draft<'_>, child: &Child, since: FailoverVersion) -> bool {
    let (namespace, workflow) =
        (target_of(draft, &child.attributes.namespace_id), child.attributes.workflow_id.as_str());
    let is_elsewhere = !namespace.is_active_for(&workflow.into(), draft.topology.current());
    let may_have_moved_alone = namespace.id != draft.namespace.id || namespace.was_split_since(since);
    let may_be_from_lost_cluster = may_have_moved_alone && may_have_lost(draft, &child.attributes, since);
    namespace.is_replicated()
        && (is_elsewhere || may_be_from_lost_cluster)
        && !planted(Defect::ClosePolicyIsLostWithShare)
}

fn repeat_close_policies(draft: &mut Draft<'_>, id: RunId) {
    let Some(externals) = draft.runs.get(&id).map(|run| &run.state.pending_externals) else { return };
    let may_be_lost = |initiated: &EventId| {
        let found = externals.table.get(initiated).zip(externals.child(*initiated));
        found.is_some_and(|(external, child)| may_have_lost(draft, &child.attributes, external.version))
    };
    for initiated in Vec::from_iter(externals.delivered_policies().filter(may_be_lost)) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.state.pending_externals.set_policy_delivered(initiated, false);
        run.note_bookkeeping();
    }
}

fn may_have_lost(
    draft: &Draft<'_>,
    child: &StartChildWorkflowExecutionInitiatedEventAttributes,
    since: FailoverVersion,
) -> bool {
    draft.may_have_lost(target_of(draft, &child.namespace_id), &child.workflow_id, since)
}

/// The namespace of a child.
fn target_of<'a>(draft: &Draft<'a>, id: &str) -> &'a Namespace {
    NamespaceId::parse(id).ok().and_then(|id| draft.namespaces.get(&id)).unwrap_or(draft.namespace)
}

/// Until when a child that is asked for may still be on its way from the old active cluster.
pub(in crate::workflow) fn wait_until(namespace: &Namespace) -> Option<Timestamp> {
    namespace.failover_history.last().map(|(time, _)| *time + MAX_WAIT)
}

/// A child does not exist. Start it again, unless it may have closed and been removed. Returns whether it will be.
pub(super) fn restart(draft: &mut Draft<'_>, id: RunId, initiated: EventId) -> Result<bool, Postponed> {
    let run = &draft.runs[&id];
    let has_failed_over = |external: &PendingExternal| {
        external.version < draft.assignment.version
            || run.state.chain.is_from_backup()
            || matches!(&external.kind, ExternalKind::Child(child)
                if may_have_lost(draft, &child.attributes, external.version))
    };
    if !run.state.pending_externals.table.get(&initiated).is_some_and(has_failed_over) {
        return Ok(false);
    }
    if run.changes.has_new_events() {
        return Err(Postponed::AfterWrite);
    }
    let range = run.stored_events();
    let batches = draft.events(&range)?;
    let Some(event) = batches.iter().flat_map(|batch| batch.events()).find(|event| event::id(event) == initiated)
    else {
        return Ok(false);
    };
    if !is_retained(draft, event) {
        return Ok(false);
    }
    let run = draft.runs.get_mut(&id).expect("it was just read");
    if let Some(PendingExternal { kind: ExternalKind::Child(child), .. }) =
        run.state.pending_externals.table.get_mut(&initiated)
    {
        child.restart = Some(Arc::new(event.clone()));
    }
    Ok(true)
}

/// Whether the child that this event initiated would still be retained if it had closed at once.
fn is_retained(draft: &Draft<'_>, initiated: &HistoryEvent) -> bool {
    let Some(event::Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(child)) = &initiated.attributes
    else {
        return false;
    };
    let retention = target_of(draft, &child.namespace_id).retention;
    initiated.event_time.is_some_and(|time| draft.now < Timestamp::from(time) + retention)
}

/// Long enough for the streams of a cluster that is still up to deliver their backlog.
const MAX_WAIT: Duration = Duration::from_secs(30);
