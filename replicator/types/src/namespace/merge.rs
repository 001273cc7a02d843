//! Merges a namespace record received from a peer.
//!
//! A task contains the peer's whole record. Its parts are merged independently, so that clusters that received the
//! same records agree, even if some arrived twice, late or out of order:
//!
//! ```text
//!   settings   of each field the greater stamp, and the later state
//!   failover   for each workflow ID the greater failover version
//!   name       that of the later deletion or restore
//! ```
//!
//! Temporal sends no stamps, and replaces all settings by those with a greater config version. Such
//! a record does not show which fields its author changed, so it is merged whole too: the greater (config version, then
//! the settings themselves) wins, and becomes the base of later stamps. Records of different bases are merged likewise.
//!
//! So that those peers accept the result of a merge by field, it gets the greater of the two config versions, or the
//! next one if other settings have that. A whole merge creates no version: two clusters could otherwise keep raising it
//! through a peer that drops their stamps.
//!
//! A namespace that any cluster removed stays removed, regardless of the versions ([`super::removal`]).

use alloc::{format, vec::Vec};
use core::{cmp::Ordering, time::Duration};

use prost::Message;
use proto::temporal::server::api::{enums::v1::NamespaceOperation, replication::v1::NamespaceTaskAttributes};

use super::{
    Deletion, InitialMembers, Namespace, NamespaceState, ReplicationState, Stamps,
    federation::distinct,
    recovery,
    refusal::{Refusal, invalid},
    removal,
    replication::{parse_extra_config, parse_failover_history},
    settings::{self, Overridden},
    stored,
};
use crate::{
    defects::{Defect, planted},
    ids::NamespaceId,
    placement::Placement,
    version::{ClusterName, FailoverVersion},
};

/// This cluster's namespaces that match the id and the name of a task.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExistingNamespaces<'a> {
    /// The namespace with the task's id.
    pub by_id: Option<&'a Namespace>,
    /// The namespace with the task's name.
    pub by_name: Option<&'a Namespace>,
}

/// Returns the record of cluster `here` after merging `task`, or `None` if nothing changes.
///
/// # Errors
///
/// If the task is malformed, or its name or id belongs to another namespace here. Retrying does not help until an
/// operator intervenes.
pub fn merge(
    known: ExistingNamespaces<'_>,
    task: &NamespaceTaskAttributes,
    here: &ClusterName,
) -> Result<Option<Namespace>, Refusal> {
    let (received, has_stamps) = (parse(task)?, task.meridian.is_some());
    match known {
        // Ignore a new namespace that is only in other clusters; its name may be taken here. A namespace that exists
        // here is always merged, so that a cluster learns when it was removed from it.
        ExistingNamespaces { by_id: None, .. } if !received.is_on(here) => Ok(None),
        ExistingNamespaces { by_id: None, by_name: None } => Ok(Some(recovery::join(received))),
        // A removed namespace has released its name, which another namespace may have taken.
        ExistingNamespaces { by_id: Some(old), by_name } if old.is_removed() || received.is_removed() => {
            let is_taken = |name: &str| by_name.is_some_and(|other| other.id != old.id && other.name == name);
            let new = removal::merge_removed(old, merge_parts(old, received, has_stamps), is_taken);
            Ok((new != *old).then_some(new))
        }
        // A deletion or a restore changes the name, so the two records may have different ones.
        ExistingNamespaces { by_id: Some(old), by_name } if old.deletion.is_some() || received.deletion.is_some() => {
            let is_later = old.deletion < received.deletion;
            if is_later && by_name.is_some_and(|other| other.id != old.id) {
                return invalid(COLLISION);
            }
            let followed = if is_later { removal::follow_deletion(old, &received) } else { old.clone() };
            let new = recovery::suspend_if_outdated(old, merge_parts(&followed, received, has_stamps), here);
            Ok((new != *old).then_some(new))
        }
        ExistingNamespaces { by_id: Some(old), by_name: Some(same) } if old.id == same.id => {
            let new = recovery::suspend_if_outdated(old, merge_parts(old, received, has_stamps), here);
            Ok((new != *old).then_some(new))
        }
        _ => invalid(COLLISION),
    }
}

const COLLISION: &str = "namespace replication encountered name / UUID collision";

/// The changes that are overridden when `task` is merged into `old`, for the report to operators. Of a conflict between
/// two stamped changes, at least the first cluster that has both learns in this way.
#[must_use]
pub fn overridden(old: &Namespace, task: &NamespaceTaskAttributes) -> Vec<Overridden> {
    parse(task).map(|received| merge_settings(old, &received, task.meridian.is_some()).1).unwrap_or_default()
}

/// Whether a merged record must be forwarded to the other clusters, and as which operation. New settings are forwarded
/// although their author sends them to all clusters: the author may lose its store before all have them, and a cluster
/// that the settings add has ignored the failovers that the author did not know of. So is another time of a known
/// failover: replication streams reveal only a newer version. The history after a partial move may be the union of two.
#[must_use]
pub fn operation_to_forward(old: Option<&Namespace>, new: &Namespace) -> Option<NamespaceOperation> {
    // A namespace that is deleted only here is not replicated.
    let is_public = new.state != NamespaceState::Deleted || new.is_removed();
    let has_newer_settings = old.is_some_and(|old| {
        compare_settings(old, new) == Ordering::Less || old.stamps != new.stamps || old.deletion < new.deletion
    });
    let has_other_history = old.is_some_and(|old| {
        let is_partial = !new.placement.ahead_of(&old.placement).is_all();
        is_partial && (&old.failover_history, old.split_version) != (&new.failover_history, new.split_version)
    });
    (is_public && (has_newer_settings || has_other_history)).then_some(NamespaceOperation::Update)
}

/// Merges the settings and the active cluster of two records.
fn merge_parts(old: &Namespace, received: Namespace, has_stamps: bool) -> Namespace {
    let (mut new, _) = merge_settings(old, &received, has_stamps);
    new.min_next_version = old.min_next_version.max(received.min_next_version);
    new.split_version = old.split_version.max(received.split_version);
    let (ours, theirs) = (old.placement.versions(), received.placement.versions());
    if !ours.covers(&theirs) && !planted(Defect::GreaterVersionIsIgnored) {
        new.is_global = true;
        new.set_placement(old.placement.merge(&received.placement));
        new.failover_history = received.failover_history;
        if !theirs.covers(&ours) {
            new.failover_history.extend(&old.failover_history);
            new.failover_history.sort();
            new.failover_history.dedup();
            new.trim_failover_history();
        }
    } else if ours == theirs && old.failover_history < received.failover_history {
        // Two clusters failed over to the same third one. They agree on everything but the time.
        new.failover_history = received.failover_history;
    }
    new
}

/// Merges the settings of two records. Also returns the changes that are overridden.
fn merge_settings(old: &Namespace, received: &Namespace, has_stamps: bool) -> (Namespace, Vec<Overridden>) {
    let is_stamped = !old.stamps.fields.is_empty() || !received.stamps.fields.is_empty();
    if has_stamps && is_stamped && old.stamps.base == received.stamps.base {
        let (mut new, overridden) = settings::merge(old, received);
        new.state = old.state.max(received.state);
        let version = old.config_version.max(received.config_version);
        let is_taken = |by: &Namespace| by.config_version == version && !has_same_settings(by, &new);
        new.config_version = version.saturating_add((is_taken(old) || is_taken(received)).into());
        return (new, overridden);
    }
    // Of two records with the same settings, the one with the earlier base has more stamps.
    let by_base = if has_stamps { received.stamps.base.cmp(&old.stamps.base) } else { Ordering::Equal };
    if compare_settings(old, received).then(by_base) == Ordering::Less {
        let (new, overridden) = settings::replace(old, received);
        // A namespace that is deleted here stays deleted, even if the deletion was not replicated.
        let state = if old.state == NamespaceState::Deleted { old.state } else { received.state };
        return (Namespace { state, config_version: received.config_version, ..new }, overridden);
    }
    (old.clone(), Vec::new())
}

/// Whether two records have the same settings. A deletion does not depend on the config version, and is ignored.
fn has_same_settings(one: &Namespace, another: &Namespace) -> bool {
    let is_deleted = one.state.max(another.state) == NamespaceState::Deleted;
    (is_deleted || one.state == another.state) && settings::values(one) == settings::values(another)
}

/// Orders two records by their whole settings. Equal versions are ordered by content, which every cluster and release
/// compares in the same way.
fn compare_settings(old: &Namespace, received: &Namespace) -> Ordering {
    // The state of a removed namespace is fixed, and must not decide which of the other settings win.
    let is_removed = old.is_removed() || received.is_removed();
    let content = |namespace: &Namespace| {
        let settings = stored::settings(namespace);
        let state = if is_removed { 0 } else { settings.state };
        proto::meridian::persistence::v1::Namespace { state, ..settings }.encode_to_vec()
    };
    old.config_version.cmp(&received.config_version).then_with(|| content(old).cmp(&content(received)))
}

/// Parses the record in a task.
fn parse(task: &NamespaceTaskAttributes) -> Result<Namespace, Refusal> {
    let (Some(info), Some(config), Some(replication)) = (&task.info, &task.config, &task.replication_config) else {
        let missing = match (&task.info, &task.config) {
            (None, _) => "info",
            (_, None) => "config",
            _ => "replication config",
        };
        return malformed(missing);
    };
    let Ok(id) = NamespaceId::parse(&task.id) else { return malformed("ID") };
    if info.name.is_empty() {
        return malformed("info");
    }
    if matches!(task.namespace_operation(), NamespaceOperation::Unspecified) {
        return malformed("operation");
    }
    let state = match NamespaceState::from_wire(info.state) {
        Some(state @ (NamespaceState::Registered | NamespaceState::Deprecated)) => state,
        Some(state) if removal::is_removed_name(&info.name, id) => state,
        _ => return malformed("state"),
    };
    if task.config_version < 0 {
        return malformed("config version");
    }
    if task.failover_version <= FailoverVersion::EMPTY.0 {
        return malformed("failover version");
    }
    let retention = crate::time::duration(config.workflow_execution_retention_ttl.as_ref());
    if retention == Duration::ZERO {
        // Otherwise a missing retention would delete every closed run at once.
        return malformed("config");
    }
    let clusters: Vec<ClusterName> = distinct(replication.clusters.iter().map(|c| c.cluster_name.as_str()));
    if replication.active_cluster_name.is_empty() || clusters.is_empty() {
        return malformed("replication config");
    }
    let version_map = task.meridian.as_ref().map_or(&[][..], |ours| &ours.version_map);
    let Some(placement) = Placement::from_wire(&replication.active_cluster_name, task.failover_version, version_map)
    else {
        return malformed("version map");
    };
    Ok(Namespace {
        id,
        name: info.name.clone(),
        state,
        description: info.description.clone(),
        owner_email: info.owner_email.clone(),
        data: info.data.clone(),
        retention,
        extra_config: parse_extra_config(config),
        is_global: true,
        placement,
        clusters,
        initial_members: (task.meridian.as_ref())
            .map(|ours| InitialMembers::from_wire(&ours.initial_members))
            .unwrap_or_default(),
        replication_state: ReplicationState::Normal,
        config_version: task.config_version,
        stamps: Stamps::from_wire(task.meridian.as_ref(), task.config_version),
        split_version: FailoverVersion(task.meridian.as_ref().map_or(0, |ours| ours.split_version)),
        largest_version_step: None,
        failover_history: parse_failover_history(&task.failover_history),
        resumed_in: None,
        version_floor: Default::default(),
        min_next_version: FailoverVersion(task.meridian.as_ref().map_or(0, |ours| ours.min_next_version)),
        resumed_at: None,
        sync_replica: None,
        next_sync_replica: None,
        deletion: task.meridian.as_ref().and_then(|ours| ours.deletion.as_ref()).map(Deletion::from_wire),
    })
}

fn malformed<T>(attribute: &str) -> Result<T, Refusal> {
    invalid(format!("invalid namespace {attribute} attribute"))
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};

    use proptest::prelude::*;
    use proto::temporal::{
        api::workflowservice::v1::UpdateNamespaceRequest, server::api::replication::v1::replication_task::Attributes,
    };

    use super::*;
    use crate::{
        namespace::{
            Change, Federation,
            replication::task,
            tests::{abc, at, cluster_list, global, id, summary},
            update::update,
        },
        time::Timestamp,
        version::Topology,
    };

    #[test]
    fn a_cluster_accepts_namespaces_that_list_it() {
        check("listed", None, &global(&["a", "b"], 1), Ok("global, active a of a b, version 1"));
        check("not listed", None, &global(&["a", "c"], 1), Ok("nothing"));
        let removed = received(&global(&["a", "b"], 1), |n| {
            n.clusters.pop();
            n.config_version = 1;
        });
        check(
            "no longer listed",
            Some(&global(&["a", "b"], 1)),
            &removed,
            Ok("global, active a of a, config 1, version 1"),
        );
    }

    #[test]
    fn new_settings_are_forwarded_once() {
        let two = global(&["a", "b"], 11);
        let three = Namespace { config_version: 1, ..global(&["a", "b", "c"], 11) };
        assert_eq!(operation_to_forward(Some(&two), &three), Some(NamespaceOperation::Update));
        assert_eq!(operation_to_forward(Some(&three), &three), None);
        assert_eq!(operation_to_forward(Some(&two), &global(&["a", "b"], 21)), None, "streams tell of a failover");
        assert_eq!(operation_to_forward(Some(&two), &Namespace { state: NamespaceState::Deleted, ..three }), None);
    }

    #[test]
    fn each_part_is_merged_by_its_own_version() {
        let here = received(&global(&["a", "b"], 2), |n| {
            n.placement = Placement::whole("b".into(), n.home().version);
            n.config_version = 3;
        });
        let same = here.clone();
        check("nothing new", Some(&here), &same, Ok("nothing"));
        let old = global(&["a", "b"], 1);
        check("all older", Some(&here), &old, Ok("nothing"));
        let failover = received(&here, |n| {
            n.placement = Placement::whole("a".into(), FailoverVersion(11));
            n.config_version = 1;
            n.description = "older".into();
        });
        check("newer failover", Some(&here), &failover, Ok("global, active a of a b, config 3, version 11"));
        let settings = received(&global(&["a", "b", "c"], 1), |n| n.config_version = 4);
        check("newer settings", Some(&here), &settings, Ok("global, active b of a b c, config 4, version 2"));
    }

    #[test]
    fn a_cluster_that_takes_over_stays_a_member() {
        // `a` removes `b` while `b` takes over.
        let here = received(&global(&["a", "b"], 2), |n| n.placement = Placement::whole("b".into(), n.home().version));
        let removal = received(&global(&["a"], 1), |n| n.config_version = 1);
        let merged =
            merge(ExistingNamespaces { by_id: Some(&here), by_name: Some(&here) }, &attributes(&removal), &"b".into());
        let merged = merged.unwrap().unwrap();
        assert_eq!(merged.clusters, ["a".into()]);
        assert!(merged.is_replicated() && merged.is_on(&"b".into()), "or what it writes would reach nobody");
    }

    #[test]
    fn what_is_deleted_here_stays_deleted() {
        let here = received(&global(&["a", "b"], 1), |n| n.state = NamespaceState::Deleted);
        let edit = received(&global(&["a", "b"], 1), |n| n.config_version = 5);
        check("an edit elsewhere", Some(&here), &edit, Ok("Deleted, global, active a of a b, config 5, version 1"));
    }

    #[test]
    fn a_removed_namespace_stays_removed_and_releases_its_name() {
        let here = global(&["a", "b"], 1);
        let removal = removal::remove(&here, |_| false, &abc()).unwrap().unwrap().namespace;
        let check = |old: &Namespace, by_name: Option<&Namespace>, incoming: &Namespace, name: &str| {
            let new =
                merge(ExistingNamespaces { by_id: Some(old), by_name }, &attributes(incoming), &"b".into()).unwrap();
            let new = new.unwrap_or_else(|| old.clone());
            assert_eq!((new.name.as_str(), new.is_removed()), (name, true));
        };
        check(&here, None, &removal, "n-deleted-00000");
        let taken = Namespace { id: id(2), name: "n-deleted-00000".into(), ..here.clone() };
        check(&here, Some(&taken), &removal, "n-deleted-000000");
        let newer = received(&here, |n| n.config_version = 9);
        let successor = Namespace { id: id(2), ..here.clone() };
        check(&removal, Some(&successor), &newer, "n-deleted-00000");
        let unknown = merge(ExistingNamespaces::default(), &attributes(&removal), &"b".into()).unwrap();
        assert!(unknown.unwrap().is_removed(), "or a cluster that was away would bring it back");
    }

    #[test]
    fn names_and_ids_that_do_not_belong_together() {
        let received = global(&["a", "b"], 1);
        let other_id = Namespace { id: id(2), ..received.clone() };
        let other_name = Namespace { name: "m".into(), ..received.clone() };
        for known in [
            ExistingNamespaces { by_id: None, by_name: Some(&other_id) },
            ExistingNamespaces { by_id: Some(&other_name), by_name: None },
            ExistingNamespaces { by_id: Some(&other_name), by_name: Some(&other_id) },
        ] {
            let refusal = merge(known, &attributes(&received), &"b".into()).unwrap_err();
            assert_eq!(refusal.to_string(), "namespace replication encountered name / UUID collision");
        }
    }

    #[test]
    fn a_namespace_of_other_clusters_may_share_a_name_with_one_here() {
        let other = Namespace { id: id(2), ..global(&["b"], 2) };
        let known = ExistingNamespaces { by_id: None, by_name: Some(&other) };
        assert_eq!(merge(known, &attributes(&global(&["a", "c"], 1)), &"b".into()), Ok(None));
    }

    #[test]
    fn malformed_tasks_are_refused_by_name() {
        type Edit = fn(&mut NamespaceTaskAttributes);
        let cases: [(&str, Edit); 14] = [
            ("ID", |t| t.id.clear()),
            ("ID", |t| t.id = "no uuid".into()),
            ("info", |t| t.info = None),
            ("info", |t| t.info.as_mut().unwrap().name.clear()),
            ("config", |t| t.config = None),
            ("config", |t| t.config.as_mut().unwrap().workflow_execution_retention_ttl = None),
            ("replication config", |t| t.replication_config = None),
            ("replication config", |t| t.replication_config.as_mut().unwrap().active_cluster_name.clear()),
            ("replication config", |t| t.replication_config.as_mut().unwrap().clusters.clear()),
            ("operation", |t| t.namespace_operation = 0),
            ("operation", |t| t.namespace_operation = 7),
            ("state", |t| t.info.as_mut().unwrap().state = 3),
            ("failover version", |t| t.failover_version = 0),
            ("config version", |t| t.config_version = -1),
        ];
        for (attribute, edit) in cases {
            let mut task = attributes(&global(&["a", "b"], 1));
            edit(&mut task);
            let refusal = merge(ExistingNamespaces::default(), &task, &"b".into()).unwrap_err();
            assert_eq!(refusal.to_string(), format!("invalid namespace {attribute} attribute"));
        }
    }

    /// An action in one of the clusters `a`, `b` and `c`.
    #[derive(Clone, Debug)]
    enum Step {
        /// A user changes a setting in a cluster.
        Edit(usize, String),
        /// A user requests, in one cluster, a failover to another.
        Failover(usize, usize),
        /// A user changes the list of clusters.
        List(usize, bool),
        /// A user removes the namespace.
        Remove(usize),
        /// A cluster receives a task that another one sent at any earlier time.
        Receive { by: usize, from: usize, which: prop::sample::Index },
    }

    fn any_step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0..3usize, "[a-z]{1,2}").prop_map(|(at, text)| Step::Edit(at, text)),
            (0..3usize, 0..3usize).prop_map(|(at, to)| Step::Failover(at, to)),
            (0..3usize, any::<bool>()).prop_map(|(at, all)| Step::List(at, all)),
            (0..3usize).prop_map(Step::Remove),
            (0..3usize, 0..3usize, any::<prop::sample::Index>()).prop_map(|(by, from, which)| Step::Receive {
                by,
                from,
                which
            }),
        ]
    }

    proptest! {
        /// Any interleaving, reordering and duplication of the tasks of three clusters, including concurrent edits and
        /// failovers, ends with equal records once each cluster has received everything, also what was forwarded.
        #[test]
        fn clusters_that_received_the_same_tasks_agree(
            steps in proptest::collection::vec(any_step(), 0..40),
            last in Just((0..200usize).collect::<Vec<_>>()).prop_shuffle(),
        ) {
            let mut world = World::new();
            for (now, step) in steps.into_iter().enumerate() {
                world.step(step, at(now as i64));
            }
            for round in 0.. {
                let sent: Vec<_> = world.received.iter_mut().flat_map(core::mem::take).collect();
                if sent.is_empty() {
                    break;
                }
                prop_assert!(round < 20, "forwarding ends");
                for by in 0..3 {
                    let shuffled = last.iter().skip(by * 7).copied().filter(|index| *index < sent.len());
                    for index in shuffled.chain(0..sent.len()) {
                        world.receive(by, &sent[index]);
                    }
                }
            }
            let replicated = |it: &Namespace| Namespace { largest_version_step: None, ..it.clone() };
            let [a, b, c] = [0, 1, 2].map(|cluster| replicated(&world.records[cluster]));
            prop_assert_eq!(&a, &b);
            prop_assert_eq!(&b, &c);
        }
    }

    struct World {
        names: [ClusterName; 3],
        federations: Vec<Federation>,
        records: Vec<Namespace>,
        received: Vec<Vec<NamespaceTaskAttributes>>,
    }

    impl World {
        fn new() -> Self {
            let names = ["a", "b", "c"].map(ClusterName::from);
            let all = abc().topology;
            let seen_from = |name: &ClusterName| {
                let mut topology = Topology::new(10, name.clone(), all.id_of(name).unwrap()).unwrap();
                for (name, id) in all.clusters() {
                    topology.add(name.clone(), id).unwrap();
                }
                Federation::standalone(topology)
            };
            Self {
                federations: names.iter().map(seen_from).collect(),
                names,
                records: alloc::vec![global(&["a", "b", "c"], 1); 3],
                received: alloc::vec![Vec::new(); 3],
            }
        }

        fn step(&mut self, step: Step, now: Timestamp) {
            let mut request = UpdateNamespaceRequest::default();
            let by = match step {
                Step::Edit(by, text) => {
                    request.update_info.get_or_insert_default().description = text;
                    by
                }
                Step::Failover(by, to) => {
                    request.replication_config.get_or_insert_default().active_cluster_name = self.names[to].to_string();
                    by
                }
                Step::List(by, all) => {
                    let clusters: &[&str] = if all { &["a", "b", "c"] } else { &["a", "b"] };
                    request.replication_config.get_or_insert_default().clusters = cluster_list(clusters);
                    by
                }
                Step::Remove(by) => {
                    if let Ok(Some(Change { namespace, publish })) =
                        removal::remove(&self.records[by], |_| false, &self.federations[by])
                    {
                        assert!(publish.is_some());
                        self.received[by].push(attributes(&namespace));
                        self.records[by] = namespace;
                    }
                    return;
                }
                Step::Receive { by, from, which } => {
                    if !self.received[from].is_empty() {
                        let task = which.get(&self.received[from]).clone();
                        self.receive(by, &task);
                    }
                    return;
                }
            };
            if let Ok(Change { namespace, publish }) = update(&self.records[by], &request, now, &self.federations[by]) {
                assert!(namespace.home().version >= self.records[by].home().version, "versions only grow");
                assert!(publish.is_some());
                self.received[by].push(attributes(&namespace));
                self.records[by] = namespace;
            }
        }

        fn receive(&mut self, by: usize, task: &NamespaceTaskAttributes) {
            let old = &self.records[by];
            let known = ExistingNamespaces { by_id: Some(old), by_name: Some(old) };
            if let Some(new) = merge(known, task, &self.names[by]).unwrap() {
                assert!(new.home().version >= old.home().version, "versions only grow");
                self.received[by].extend(operation_to_forward(Some(old), &new).map(|_| attributes(&new)));
                self.records[by] = new;
            }
        }
    }

    /// Checks the result when `b`, which has `old`, merges a task that contains `received`.
    #[track_caller]
    fn check(title: &str, old: Option<&Namespace>, received: &Namespace, expected: Result<&str, &str>) {
        let found = merge(ExistingNamespaces { by_id: old, by_name: old }, &attributes(received), &"b".into())
            .map(|new| new.map_or("nothing".into(), |namespace| summary(&Change { namespace, publish: None })))
            .map_err(|refusal| refusal.to_string());
        assert_eq!(found.as_deref().map_err(String::as_str), expected, "{title}");
    }

    fn received(namespace: &Namespace, edit: impl FnOnce(&mut Namespace)) -> Namespace {
        let mut namespace = namespace.clone();
        edit(&mut namespace);
        namespace
    }

    fn attributes(namespace: &Namespace) -> NamespaceTaskAttributes {
        match task(namespace, NamespaceOperation::Update).attributes {
            Some(Attributes::NamespaceTaskAttributes(attributes)) => *attributes,
            _ => unreachable!("it tells of a namespace"),
        }
    }
}
