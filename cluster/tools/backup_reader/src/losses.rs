//! What the copy of a run will not do or get. Each loss concerns something outside the run's namespace, or outside its history.

use std::collections::BTreeSet;

use proto::temporal::api::enums::v1::CallbackState;
use replicator::{
    ids::NamespaceId,
    namespace::Namespace,
    workflow::{
        MutableState,
        external::{external_request, pending::ExternalKind},
    },
};

/// A sentence for each loss of a run of this namespace.
pub(super) fn of(mut state: MutableState, original: &Namespace) -> Vec<String> {
    let is_running = state.execution.is_running();
    let mut losses = Vec::new();
    for id in other_namespaces(&state, original) {
        losses.push(format!("its parent, child, signal or cancel request in the namespace with the id {id}"));
    }
    let is_undelivered = |progress| match progress {
        CallbackState::Succeeded | CallbackState::Failed => false,
        // The next run of the chain has taken it over.
        CallbackState::Standby => is_running,
        _ => true,
    };
    let progress = state.callbacks.table.iter().map(|(_, callback)| callback.progress.as_ref());
    if progress.map(|it| it.map_or(CallbackState::Standby, |it| it.state())).any(is_undelivered) {
        losses.push("its completion callback, which belongs to the original's caller".into());
    }
    if is_running && state.operations.open().next().is_some() {
        losses.push("the result of its pending Nexus operation, which may go to the original".into());
    }
    if is_running {
        // They are copied as buffered events.
        state.local.peer_events.clear();
    }
    let has_compensation =
        state.pending_externals.table.iter().any(|(_, it)| matches!(it.kind, ExternalKind::Compensation(_)));
    if state.has_inputs_to_reapply() || has_compensation {
        losses.push("what was left to reapply or undo after a conflict".into());
    }
    losses
}

/// The other namespaces that a run has yet to call, or waits for.
fn other_namespaces(state: &MutableState, original: &Namespace) -> BTreeSet<NamespaceId> {
    let pending = state.pending_externals.table.iter().filter(|(_, external)| !external.is_delivered_policy());
    let called = pending.map(|(_, external)| external_request::target(state, original, external).namespace);
    let parent = NamespaceId::parse(&state.execution.start.attributes.parent_workflow_namespace_id).ok();
    called.chain(parent.filter(|_| state.execution.is_running())).filter(|id| *id != original.id).collect()
}
