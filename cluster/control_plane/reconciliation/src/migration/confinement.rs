//! Keeps an imported run from acting outside the namespace that it is imported into.
//!
//! A history names the namespace of its parent, of its children and of the workflows that it signals. Usually that is the namespace
//! that the history came from. A copy of a workflow of `shop`, loaded into `scratch` to debug it, would thus terminate the real child.

use std::collections::BTreeSet;

use frontend::Rights;
use proto::temporal::api::{
    common::v1::{Callback, callback::Variant},
    history::v1::HistoryEvent,
};
use replicator::{
    ids::NamespaceId,
    namespace::Namespace,
    stream::import::{completion_callbacks, target_namespace},
};
use tonic::Status;

use crate::Reconciler;

/// What was changed in a history.
#[derive(Default)]
pub(super) struct Confined {
    /// The namespaces that the history named, and that now stand for the run's own.
    pub(super) namespaces: Vec<String>,
    /// How many callbacks to Nexus operations were dropped.
    pub(super) callbacks: usize,
}

/// Redirects whatever a history may not reach. `rights` is `None` if authorization is off, or if another host has checked them.
pub(super) async fn confine(
    here: &Reconciler,
    namespace: &Namespace,
    rights: Option<&Rights>,
    events: &mut [HistoryEvent],
) -> Result<Confined, Status> {
    if namespace.is_importing() {
        return check_migration(here, namespace, rights, events).await.map(|()| Confined::default());
    }
    let is_enabled = here.history.allows_cross_namespace_commands(&namespace.name);
    let named = events.iter_mut().filter_map(target_namespace).map(|(name, _)| name.clone());
    let mut confined = Confined::default();
    for name in BTreeSet::from_iter(named.filter(|name| !name.is_empty() && *name != namespace.name)) {
        let exists = here.metadata.namespaces().get(&name).is_some();
        if !(is_enabled && exists && may_write(rights, Some(&name)).await?) {
            confined.namespaces.push(name);
        }
    }
    for (name, _) in events.iter_mut().filter_map(target_namespace) {
        if confined.namespaces.binary_search(name).is_ok() {
            name.clone_from(&namespace.name);
        }
    }
    // Only its opaque token says which namespace such a callback goes to.
    if !(is_enabled && may_write(rights, None).await?) {
        for callbacks in events.iter_mut().flat_map(completion_callbacks) {
            confined.callbacks += callbacks.extract_if(.., |callback| completes_operation(callback)).count();
        }
    }
    Ok(confined)
}

/// A migration moves the real workflows, so their relations must stay. It is refused if the caller may not write where they lead.
async fn check_migration(
    here: &Reconciler,
    namespace: &Namespace,
    rights: Option<&Rights>,
    events: &mut [HistoryEvent],
) -> Result<(), Status> {
    let ids = events.iter_mut().filter_map(target_namespace).filter_map(|(_, id)| NamespaceId::parse(id).ok());
    for id in BTreeSet::from_iter(ids.filter(|id| *id != namespace.id)) {
        // A namespace that is yet to be migrated may get any name.
        let known = here.metadata.namespaces().get_by_id(id);
        if !may_write(rights, known.as_ref().map(|it| it.name.as_str())).await? {
            let text = format!(
                "the history calls workflows of the namespace with the id {id}, which requires the role write there"
            );
            return Err(Status::permission_denied(text));
        }
    }
    Ok(())
}

async fn may_write(rights: Option<&Rights>, namespace: Option<&str>) -> Result<bool, Status> {
    match rights {
        Some(rights) => rights.may_write(namespace).await,
        None => Ok(true),
    }
}

/// Whether a callback gives the run's result to a workflow that has called it through Nexus.
fn completes_operation(callback: &Callback) -> bool {
    match &callback.variant {
        Some(Variant::Nexus(it)) => it.header.keys().any(|name| name.eq_ignore_ascii_case("temporal-callback-token")),
        _ => true,
    }
}
