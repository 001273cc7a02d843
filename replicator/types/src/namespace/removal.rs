//! Removing a namespace with all its runs.
//!
//! The name is released immediately, and the record is renamed to, for example, `shop-deleted-1de0f`, with a prefix of
//! its id. From that name every cluster knows that the runs must be deleted too. A namespace can also be marked as
//! deleted without being removed.
//!
//! The record of a namespace that other clusters may have is kept permanently. Otherwise a cluster that was
//! disconnected would resurrect the namespace.
//!
//! A protected namespace is neither removed nor marked as deleted. The cluster that receives the call checks that. A peer
//! follows a removal regardless, because the runs are already being erased where the removal began.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
};

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{
    Change, Federation, Namespace, NamespaceState,
    refusal::{Refusal, invalid},
};
use crate::{ids::NamespaceId, time::Timestamp};

/// Removes a namespace. Returns `None` if it is already removed. `is_taken` returns whether another namespace has a
/// name.
///
/// # Errors
///
/// If the namespace is protected, is active in another cluster, or is being handed over.
pub fn remove(
    old: &Namespace,
    is_taken: impl Fn(&str) -> bool,
    keep_until: Timestamp,
    federation: &Federation,
) -> Result<Option<Change>, Refusal> {
    if old.is_removed() {
        return Ok(None);
    }
    require_unprotected(old)?;
    if old.is_global && old.home().cluster != *federation.topology.current() {
        return Err(Refusal::FailedPrecondition(format!(
            "namespace {} is active in cluster {}: delete it there, or fail it over to this cluster first",
            old.name,
            old.home().cluster
        )));
    }
    if old.replication_state.pause().is_some() {
        return Err(Refusal::FailedPrecondition(format!(
            "namespace {} is being handed over: try again later",
            old.name
        )));
    }
    let namespace = Namespace {
        name: removed_name(old, is_taken),
        state: NamespaceState::Deleted,
        config_version: old.config_version.saturating_add(1),
        kept_until: Some(keep_until),
        ..old.clone()
    };
    let publish = namespace.is_global.then_some(NamespaceOperation::Update);
    Ok(Some(Change { namespace, publish }))
}

/// Refuses the deletion of a protected namespace. The text begins as Temporal's does.
///
/// # Errors
///
/// If the namespace is protected.
pub fn require_unprotected(namespace: &Namespace) -> Result<(), Refusal> {
    if is_protected(&namespace.data) && !namespace.is_removed() {
        return Err(Refusal::FailedPrecondition(format!(
            "namespace {} is protected from deletion: end the protection with `meridian unprotect` first",
            namespace.name
        )));
    }
    Ok(())
}

/// Whether a namespace with this data is protected from deletion. A stored record may have any value in the entry, so an
/// unknown value protects.
#[must_use]
pub fn is_protected(data: &BTreeMap<String, String>) -> bool {
    data.get(PROTECTED_KEY).is_some_and(|value| !matches!(value.as_str(), "" | "false"))
}

/// Refuses a value of [`PROTECTED_KEY`] whose author may have meant either.
pub(super) fn check_protection(data: &BTreeMap<String, String>) -> Result<(), Refusal> {
    match data.get(PROTECTED_KEY).map(String::as_str) {
        None | Some("" | "true" | "false") => Ok(()),
        Some(_) => invalid(format!("data.{PROTECTED_KEY}: true or false is required")),
    }
}

/// The entry of a namespace's data that protects the namespace from deletion: `true` or `false`.
pub const PROTECTED_KEY: &str = "meridian.protected";

/// Completes the `merged` record of a namespace that was removed here or at a peer.
pub(super) fn merge_removed(old: &Namespace, merged: Namespace, is_taken: impl Fn(&str) -> bool) -> Namespace {
    let name = if old.is_removed() { old.name.clone() } else { removed_name(old, is_taken) };
    Namespace { name, state: NamespaceState::Deleted, ..merged }
}

impl Namespace {
    /// Whether the namespace was removed, so that its runs must be deleted.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.state == NamespaceState::Deleted && is_removed_name(&self.name, self.id)
    }
}

/// Whether a name is that of the removed namespace with this id.
pub(super) fn is_removed_name(name: &str, id: NamespaceId) -> bool {
    let id_prefix = name.rsplit_once(SEPARATOR).map_or("", |(_, id_prefix)| id_prefix);
    id_prefix.len() >= MIN_ID_PREFIX_LENGTH && id.to_string().starts_with(id_prefix)
}

/// The name of a namespace after its removal, with as long a prefix of its id as is needed to make it unique.
fn removed_name(old: &Namespace, is_taken: impl Fn(&str) -> bool) -> String {
    let id = old.id.to_string();
    let name = |length: usize| format!("{}{SEPARATOR}{}", old.name, &id[..length]);
    (MIN_ID_PREFIX_LENGTH..id.len()).map(name).find(|name| !is_taken(name)).unwrap_or_else(|| name(id.len()))
}

/// Separates the original name from the id prefix.
const SEPARATOR: &str = "-deleted-";

/// The minimum length of the id prefix.
const MIN_ID_PREFIX_LENGTH: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        namespace::{
            Pause, ReplicationState,
            tests::{abc, at, days, global, id, summary},
        },
        placement::IdSet,
    };

    fn removed(old: &Namespace) -> Result<Option<Change>, Refusal> {
        remove(old, |_| false, at(9), &abc())
    }

    #[test]
    fn removal_releases_the_name_and_is_replicated() {
        let change = removed(&global(&["a", "b"], 1)).unwrap().unwrap();
        assert_eq!(summary(&change), "Deleted, global, active a of a b, config 1, version 1, told");
        assert_eq!(change.namespace.name, "n-deleted-00000");
        assert!(change.namespace.is_removed());
        assert_eq!(removed(&change.namespace), Ok(None), "again");
        let local = removed(&Namespace::local(id(1), "n", "a".into(), days(1))).unwrap().unwrap();
        assert_eq!(summary(&local), "Deleted, local, active a of a, config 1, version 0");
    }

    #[test]
    fn the_new_name_is_unique() {
        let change = remove(&global(&["a"], 1), |name| name.len() < "n-deleted-000000".len(), at(9), &abc()).unwrap();
        assert_eq!(change.unwrap().namespace.name, "n-deleted-000000");
    }

    #[test]
    fn a_mark_alone_removes_nothing() {
        let mut marked = global(&["a"], 1);
        marked.state = NamespaceState::Deleted;
        assert!(!marked.is_removed());
        marked.name = "n-deleted-12345".into();
        assert!(!marked.is_removed(), "the id is another one");
        assert!(removed(&marked).unwrap().unwrap().namespace.is_removed());
    }

    #[test]
    fn only_the_end_of_a_protection_allows_the_removal() {
        for (value, is_refused) in [("true", true), ("yes", true), ("false", false), ("", false)] {
            let mut namespace = global(&["a", "b"], 1);
            namespace.data.insert(PROTECTED_KEY.into(), value.into());
            assert_eq!(removed(&namespace).is_err(), is_refused, "{value}");
            assert_eq!(check_protection(&namespace.data).is_err(), value == "yes", "{value}");
        }
    }

    #[test]
    fn where_and_when_it_is_refused() {
        let refusal = removed(&global(&["b", "a"], 2)).unwrap_err();
        let text = "namespace n is active in cluster b: delete it there, or fail it over to this cluster first";
        assert_eq!(refusal, Refusal::FailedPrecondition(text.into()));
        let mut paused = global(&["a", "b"], 1);
        paused.replication_state = ReplicationState::Handover(Pause { to: None, until: at(10), ids: IdSet::ALL });
        assert!(matches!(removed(&paused), Err(Refusal::FailedPrecondition(_))));
    }
}
