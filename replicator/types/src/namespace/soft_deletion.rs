//! Soft deletion: the namespace keeps its name and its runs, and nothing in it runs, expires or is erased until it is restored.
//!
//! A namespace's state only moves forward, so a soft deletion is no state. It is an entry of the data, of which the latest change wins.
//! Any cluster may change the entry, also while the active cluster is lost.

use alloc::{collections::BTreeMap, format, string::String};

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{
    Change, Federation, Namespace, NamespaceState,
    refusal::{Refusal, invalid},
    removal, settings,
};
use crate::{
    search::datetime,
    time::Timestamp,
    version::{ClusterName, Feature},
};

/// The last soft deletion or restore of a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SoftDeletion {
    /// Which of the two it was.
    pub action: Action,
    /// When it was asked for.
    pub time: Timestamp,
    /// The cluster that was asked.
    pub cluster: ClusterName,
}

/// What an operator has asked for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// `SoftDeleteNamespace`.
    Delete,
    /// `RestoreNamespace`.
    Restore,
}

impl SoftDeletion {
    /// The entry of a namespace's data, with a value such as `deleted 2027-01-05T14:05:00Z a`.
    pub const KEY: &str = "meridian.soft-deletion";

    /// Reads the entry; `None` if the namespace was never soft-deleted.
    #[must_use]
    pub fn from_data(data: &BTreeMap<String, String>) -> Option<Self> {
        let (word, rest) = data.get(Self::KEY)?.split_once(' ')?;
        let (time, cluster) = rest.split_once(' ')?;
        let action = [Action::Delete, Action::Restore].into_iter().find(|action| action.word() == word)?;
        Some(Self { action, time: Timestamp(datetime::parse(time)?), cluster: cluster.into() })
    }

    fn to_value(&self) -> String {
        format!("{} {} {}", self.action.word(), self.time.to_rfc3339(), self.cluster)
    }
}

impl Action {
    fn word(self) -> &'static str {
        match self {
            Self::Delete => "deleted",
            Self::Restore => "restored",
        }
    }
}

impl Namespace {
    /// Whether nothing in the namespace runs, expires or is erased: after a soft deletion, and after a deletion that can still be
    /// taken back. A removal overrides that, so that the runs are erased.
    #[must_use]
    pub fn is_soft_deleted(&self) -> bool {
        let has_entry =
            || self.data.get(SoftDeletion::KEY).is_some_and(|value| value.starts_with(Action::Delete.word()));
        self.state != NamespaceState::Deleted && (self.is_restorable() || has_entry())
    }
}

/// Soft-deletes or restores a namespace.
///
/// A repeated call keeps the entry's value, but renews its stamp. For example, `a` and `b` know of a soft deletion and are then cut apart.
/// One operator restores the namespace in `a`, and another then soft-deletes it again in `b`. The later command must win.
///
/// # Errors
///
/// If the namespace is deleted. A soft deletion, if the namespace is protected or a cluster would ignore it. A restore, if this cluster
/// knows of no soft deletion.
pub fn change(old: &Namespace, action: Action, now: Timestamp, federation: &Federation) -> Result<Change, Refusal> {
    let (here, last) = (federation.topology.current(), SoftDeletion::from_data(&old.data));
    if old.is_deleted() {
        return Err(Refusal::FailedPrecondition(format!("namespace {} is deleted", old.name)));
    }
    match action {
        Action::Delete => {
            removal::require_unprotected(old)?;
            federation.require_feature(old.members(), Feature::SoftDeletion)?;
        }
        Action::Restore if last.is_none() => {
            let text = format!("cluster {here} knows of no soft deletion of namespace {}", old.name);
            return Err(Refusal::FailedPrecondition(text));
        }
        Action::Restore => {}
    }
    let entry = last.filter(|last| last.action == action);
    let entry = entry.unwrap_or_else(|| SoftDeletion { action, time: now, cluster: here.clone() });
    let mut namespace = Namespace { config_version: old.config_version.saturating_add(1), ..old.clone() };
    namespace.data.insert(SoftDeletion::KEY.into(), entry.to_value());
    settings::stamp_entry(&mut namespace, SoftDeletion::KEY, now, here);
    let publish = namespace.is_replicated().then_some(NamespaceOperation::Update);
    Ok(Change { namespace, publish })
}

/// Refuses requested data that would change the entry. A caller may send back the value that it has read.
pub(super) fn check_unchanged(old: Option<&Namespace>, requested: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let key = SoftDeletion::KEY;
    match requested.get(key) {
        Some(value) if old.and_then(|old| old.data.get(key)) != Some(value) => {
            invalid(format!("data.{key}: only SoftDeleteNamespace and RestoreNamespace change it"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::{
        merge::{ExistingNamespaces, merge},
        replication,
        tests::{at, global, two_clusters},
    };

    fn changed(old: &Namespace, action: Action, seconds: i64, cluster: &str) -> Namespace {
        change(old, action, at(seconds), &two_clusters(cluster)).unwrap().namespace
    }

    fn merged(ours: &Namespace, theirs: &Namespace) -> Namespace {
        let known = ExistingNamespaces { by_id: Some(ours), by_name: Some(ours) };
        let task = replication::task_from_response(replication::describe(theirs));
        merge(known, &task, &"a".into()).unwrap().unwrap_or_else(|| ours.clone())
    }

    #[test]
    fn a_restore_in_a_standby_undoes_a_soft_deletion() {
        let deleted = changed(&global(&["a", "b"], 1), Action::Delete, 5, "a");
        assert!(deleted.is_soft_deleted());
        assert_eq!(deleted.data[SoftDeletion::KEY], "deleted 1970-01-01T00:00:05Z a");
        // The clock of `b` is behind.
        let restored = changed(&deleted, Action::Restore, 2, "b");
        assert!(!merged(&deleted, &restored).is_soft_deleted() && !merged(&restored, &deleted).is_soft_deleted());
    }

    #[test]
    fn a_repeated_call_keeps_the_value_and_wins_over_an_earlier_restore() {
        let deleted = changed(&global(&["a", "b"], 1), Action::Delete, 5, "a");
        let (in_a, in_b) = (changed(&deleted, Action::Restore, 6, "a"), changed(&deleted, Action::Delete, 7, "b"));
        assert_eq!(in_b.data, deleted.data);
        assert!(merged(&in_a, &in_b).is_soft_deleted() && merged(&in_b, &in_a).is_soft_deleted());
    }

    #[test]
    fn a_deletion_overrides_a_soft_deletion() {
        let (deleted, all) = (changed(&global(&["a", "b"], 1), Action::Delete, 5, "a"), two_clusters("a"));
        let removed = removal::remove(&deleted, |_| false, &all).unwrap().unwrap().namespace;
        assert!(removed.is_removed() && !removed.is_soft_deleted());
        assert!(change(&removed, Action::Restore, at(10), &all).is_err());
    }

    #[test]
    fn refusals_name_their_cause() {
        use crate::{ids::ClusterId, version::TemporalServer};

        let refusal = |old: &Namespace, action, federation| change(old, action, at(5), &federation).unwrap_err();
        let (mut namespace, all) = (global(&["a", "b"], 1), || two_clusters("a"));
        let text = |refusal: Refusal| format!("{refusal}");
        assert!(text(refusal(&namespace, Action::Restore, all())).contains("knows of no soft deletion"));
        let mut with_temporal = all();
        let server = TemporalServer { version: "1.32.0".into(), visibility_store: "".into(), http_address: "".into() };
        with_temporal.topology.set_temporal(ClusterId(2), server);
        let unsupported = text(refusal(&namespace, Action::Delete, with_temporal));
        assert!(unsupported.starts_with("cluster b of the namespace is Temporal 1.32.0"), "{unsupported}");
        namespace.data.insert(removal::PROTECTED_KEY.into(), "true".into());
        assert!(text(refusal(&namespace, Action::Delete, all())).contains("protected"));
        let forged = BTreeMap::from([(SoftDeletion::KEY.into(), "restored".into())]);
        assert!(check_unchanged(Some(&namespace), &forged).is_err());
    }
}
