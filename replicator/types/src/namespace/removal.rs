//! Deleting a namespace, restoring it, and removing it with all its runs.
//!
//! A [deletion](super::deletion) releases the name immediately, and the record is renamed to, for example, `shop-deleted-1de0f`,
//! with a prefix of its id. A removal keeps or gives such a name, and sets the state to deleted. From the two together every cluster
//! knows that the runs must be erased. A namespace can also be marked as deleted without being removed.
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
    Change, Deletion, Fate, Federation, Namespace, NamespaceState,
    refusal::{Refusal, invalid},
    register,
};
use crate::{ids::NamespaceId, time::Timestamp};

/// Deletes a namespace so that it can be restored until `erase_at`. Of a deleted namespace, only that time changes. Any cluster may
/// do this, unless Temporal is active, which would not hear of it. `is_taken` returns whether another namespace has a name.
///
/// # Errors
///
/// If the namespace is removed, is protected, is active in Temporal, or is being handed over.
pub fn delete(
    old: &Namespace,
    is_taken: impl Fn(&str) -> bool,
    [now, erase_at]: [Timestamp; 2],
    federation: &Federation,
) -> Result<Change, Refusal> {
    if old.is_removed() {
        return Err(being_erased(old));
    }
    require_unprotected(old)?;
    if federation.topology.find_temporal(old.active_clusters()).is_some() {
        return Err(active_elsewhere(old));
    }
    require_no_handover(old)?;
    let name = old.restorable().map_or_else(|| old.name.clone(), |it| it.name);
    let deletion = Deletion { sequence: next_sequence(old), fate: Fate::ErasedAt(erase_at), time: now, name };
    Ok(record_deletion(old, removed_name(old, is_taken), deletion))
}

/// Takes a deletion back. The namespace gets the name `new_name`, or else its former one.
///
/// # Errors
///
/// If the namespace cannot be restored, or cannot have the name.
pub fn restore(
    old: &Namespace,
    new_name: Option<&str>,
    is_taken: impl Fn(&str) -> bool,
    now: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    let former = match old.restorable() {
        Some(restorable) => restorable.name,
        None if old.is_removed() => return Err(being_erased(old)),
        None => return Err(Refusal::FailedPrecondition(format!("namespace {} is not deleted", old.name))),
    };
    let name = new_name.unwrap_or(&former);
    register::check_name(name)?;
    if is_taken(name) || name == register::SYSTEM || is_removed_name(name, old.id) {
        return Err(Refusal::FailedPrecondition(format!(
            "another namespace has the name {name}: give the deleted one a new name with `meridian namespace restore --as`"
        )));
    }
    if let Some((cluster, _)) = federation.topology.find_temporal(old.members()).filter(|_| name != former) {
        let text = format!("cluster {cluster} is Temporal, and knows the namespace only as {former}");
        return Err(Refusal::FailedPrecondition(text));
    }
    let deletion = Deletion { sequence: next_sequence(old), fate: Fate::Restored, time: now, name: name.into() };
    Ok(record_deletion(old, name.into(), deletion))
}

fn next_sequence(old: &Namespace) -> u32 {
    old.deletion.as_ref().map_or(1, |last| last.sequence.saturating_add(1))
}

/// The config version rises, because whatever waits for peers to have a change compares that version.
fn record_deletion(old: &Namespace, name: String, deletion: Deletion) -> Change {
    let namespace = Namespace {
        name,
        state: unmarked(old.state),
        deletion: Some(deletion),
        config_version: old.config_version.saturating_add(1),
        ..old.clone()
    };
    Change { publish: namespace.is_global.then_some(NamespaceOperation::Update), namespace }
}

/// The record after a peer's later deletion or restore.
pub(super) fn follow_deletion(old: &Namespace, received: &Namespace) -> Namespace {
    Namespace {
        name: received.name.clone(),
        state: unmarked(old.state),
        deletion: received.deletion.clone(),
        ..old.clone()
    }
}

/// A deletion replaces a mark as deleted. With the new name, the mark would erase the runs.
fn unmarked(state: NamespaceState) -> NamespaceState {
    if state == NamespaceState::Deleted { NamespaceState::Registered } else { state }
}

/// Removes a namespace, so that its runs are erased. Returns `None` if it is already removed. `is_taken` returns whether another
/// namespace has a name.
///
/// # Errors
///
/// If the namespace is protected, is in use in another cluster, or is being handed over.
pub fn remove(
    old: &Namespace,
    is_taken: impl Fn(&str) -> bool,
    federation: &Federation,
) -> Result<Option<Change>, Refusal> {
    if old.is_removed() {
        return Ok(None);
    }
    require_unprotected(old)?;
    if old.is_global && old.home().cluster != *federation.topology.current() && !old.is_restorable() {
        return Err(active_elsewhere(old));
    }
    require_no_handover(old)?;
    let namespace = Namespace {
        name: removed_name(old, is_taken),
        state: NamespaceState::Deleted,
        config_version: old.config_version.saturating_add(1),
        deletion: None,
        ..old.clone()
    };
    let publish = namespace.is_global.then_some(NamespaceOperation::Update);
    Ok(Some(Change { namespace, publish }))
}

fn require_no_handover(namespace: &Namespace) -> Result<(), Refusal> {
    match namespace.replication_state.pause() {
        None => Ok(()),
        Some(_) => Err(Refusal::FailedPrecondition(format!(
            "namespace {} is being handed over: try again later",
            namespace.name
        ))),
    }
}

fn active_elsewhere(namespace: &Namespace) -> Refusal {
    Refusal::FailedPrecondition(format!(
        "namespace {} is active in cluster {}: delete it there, or fail it over to this cluster first",
        namespace.name,
        namespace.home().cluster
    ))
}

fn being_erased(namespace: &Namespace) -> Refusal {
    Refusal::FailedPrecondition(format!(
        "the runs of namespace {} are erased: only `meridian import-backup` brings them back",
        namespace.name
    ))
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
    Namespace { name: removed_name(old, is_taken), state: NamespaceState::Deleted, deletion: None, ..merged }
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

/// The name of a namespace after its deletion or removal, with as long a prefix of its id as is needed to make it unique.
fn removed_name(old: &Namespace, is_taken: impl Fn(&str) -> bool) -> String {
    if old.is_removed() || old.is_restorable() {
        return old.name.clone();
    }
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
            Pause, ReplicationState, Restorable,
            merge::{ExistingNamespaces, merge},
            replication::{describe, task_from_response},
            tests::{abc, at, days, global, id, summary},
        },
        placement::IdSet,
    };

    fn removed(old: &Namespace) -> Result<Option<Change>, Refusal> {
        remove(old, |_| false, &abc())
    }

    fn deleted(old: &Namespace, until: i64) -> Namespace {
        delete(old, |_| false, [at(9), at(until)], &abc()).unwrap().namespace
    }

    fn restored(old: &Namespace, name: Option<&str>) -> Namespace {
        restore(old, name, |_| false, at(10), &abc()).unwrap().namespace
    }

    /// The record after it has merged a peer's. `other` is a further namespace of the cluster.
    fn merged(ours: &Namespace, theirs: &Namespace, other: Option<&Namespace>) -> Result<Namespace, Refusal> {
        let by_name = [ours].into_iter().chain(other).find(|it| it.name == theirs.name);
        let known = ExistingNamespaces { by_id: Some(ours), by_name };
        Ok(merge(known, &task_from_response(describe(theirs)), &"a".into())?.unwrap_or_else(|| ours.clone()))
    }

    #[test]
    fn a_deletion_releases_the_name_stops_the_runs_and_erases_nothing() {
        let gone = deleted(&global(&["b", "a"], 2), 100);
        assert_eq!(gone.name, "n-deleted-00000");
        assert!(gone.is_deleted() && gone.is_soft_deleted() && !gone.is_removed());
        let restorable = deleted(&gone, 200).restorable().unwrap();
        assert_eq!(restorable, Restorable { until: at(200), name: "n".into() });
        assert_eq!(Restorable::parse(&restorable.to_value()), Some(restorable));
        let erased = removed(&gone).unwrap().unwrap().namespace;
        assert_eq!(
            (erased.name.as_str(), erased.is_removed(), erased.is_soft_deleted()),
            ("n-deleted-00000", true, false)
        );
        assert!(restore(&erased, None, |_| false, at(10), &abc()).is_err());
    }

    #[test]
    fn a_restore_needs_a_free_name() {
        let gone = deleted(&global(&["a", "b"], 1), 100);
        assert!(restore(&gone, None, |name| name == "n", at(10), &abc()).is_err());
        assert!(restore(&gone, Some("other-deleted-00000"), |_| false, at(10), &abc()).is_err());
        let back = restored(&gone, Some("other"));
        assert_eq!((back.name.as_str(), back.is_deleted(), back.is_soft_deleted()), ("other", false, false));
        assert_eq!(restored(&deleted(&back, 100), None).name, "other");
    }

    #[test]
    fn peers_follow_the_later_deletion_or_restore_in_any_order() {
        let live = global(&["a", "b"], 1);
        let marked = Namespace { state: NamespaceState::Deleted, ..live.clone() };
        let gone = deleted(&live, 100);
        let (prolonged, back) = (deleted(&gone, 200), restored(&gone, Some("other")));
        let erased = removed(&gone).unwrap().unwrap().namespace;
        let ascending = [&live, &gone, &prolonged, &back];
        for (index, later) in ascending.into_iter().enumerate() {
            for earlier in &ascending[..index] {
                for result in [merged(earlier, later, None).unwrap(), merged(later, earlier, None).unwrap()] {
                    assert_eq!((&result.name, &result.deletion), (&later.name, &later.deletion));
                }
            }
            assert!(merged(later, &erased, None).unwrap().is_removed());
            assert!(merged(&erased, later, None).unwrap().is_removed());
        }
        assert!(merged(&marked, &gone, None).unwrap().is_restorable(), "a mark does not turn it into a removal");
        let successor = Namespace { id: id(7), name: "other".into(), ..live.clone() };
        assert!(merged(&gone, &back, Some(&successor)).is_err(), "the name is taken here");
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
        let change = remove(&global(&["a"], 1), |name| name.len() < "n-deleted-000000".len(), &abc()).unwrap();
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
