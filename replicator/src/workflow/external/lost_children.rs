//! Children that a forced failover or a restore has lost: the parent's history shows them as started, but no reachable
//! cluster has them.
//!
//! A promoted cluster that may lack writes asks for each child. One that does not exist is started again, as any other
//! lost work is done again. If the first child returns with its cluster, it loses to the second.

use alloc::{sync::Arc, vec::Vec};
use core::time::Duration;

use super::pending::{ExternalKind, PendingExternal};
use crate::{
    history::event::{self, HistoryEvent},
    ids::{EventId, RunId},
    namespace::Namespace,
    time::Timestamp,
    workflow::{
        chains::reset,
        transaction::draft::{Draft, Need},
    },
};

/// Ask for the children that started under an older version, if this cluster may lack them.
pub fn recheck(draft: &mut Draft<'_>, id: RunId) {
    let version = draft.namespace.failover_version;
    let Some(state) = draft.runs.get(&id).map(|run| &run.state).filter(|state| state.execution.is_running()) else {
        return;
    };
    let is_older =
        |(_, started): &(EventId, EventId)| state.histories.current().versions.version_of(*started) < Some(version);
    let children: Vec<_> = state.pending_externals.started_children().filter(is_older).collect();
    if !children.is_empty() && draft.may_lack_writes() {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        children.into_iter().for_each(|(initiated, _)| run.recheck_child(initiated));
    }
}

/// Until when a child that is asked for may still be on its way from the old active cluster.
pub(super) fn wait_until(namespace: &Namespace) -> Option<Timestamp> {
    namespace.failover_history.last().map(|(time, _)| *time + MAX_WAIT)
}

/// What must happen before a response can be handled.
#[derive(Clone, Debug, PartialEq)]
pub enum Postponed {
    /// This must be read.
    Needs(Need),
    /// The draft must be written.
    AfterWrite,
}

/// A child does not exist. Start it again, unless it may have closed and been removed. Returns whether it will be.
pub(super) fn restart(draft: &mut Draft<'_>, id: RunId, initiated: EventId) -> Result<bool, Postponed> {
    let run = &draft.runs[&id];
    let is_older = |external: &PendingExternal| external.version < draft.namespace.failover_version;
    if !run.state.pending_externals.table.get(&initiated).is_some_and(is_older) {
        return Ok(false);
    }
    if !run.changes.batches.is_empty() || !run.changes.events.is_empty() {
        return Err(Postponed::AfterWrite);
    }
    let range = reset::required_range(run);
    let Some(batches) = draft.loaded_ranges.get(&range) else { return Err(Postponed::Needs(Need::Events(range))) };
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
    let target = crate::ids::NamespaceId::parse(&child.namespace_id).ok().and_then(|id| draft.namespaces.get(&id));
    let retention = target.unwrap_or(draft.namespace).retention;
    initiated.event_time.is_some_and(|time| draft.now < Timestamp::from(time) + retention)
}

/// Long enough for the streams of a cluster that is still up to deliver their backlog.
const MAX_WAIT: Duration = Duration::from_secs(30);
