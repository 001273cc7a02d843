//! Tests that settings merge field by field, also among peers that send no stamps.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use proptest::prelude::*;
use proto::temporal::{
    api::{
        enums::v1::{ArchivalState, IndexedValueType},
        namespace::v1::BadBinaryInfo,
        workflowservice::v1::UpdateNamespaceRequest,
    },
    server::api::replication::v1::NamespaceTaskAttributes,
};

use super::{
    Federation, Namespace, NamespaceState, Stamps,
    merge::{ExistingNamespaces, merge, operation_to_forward, overridden},
    replication::{describe, task_from_response},
    search_attributes,
    settings::{Cause, MAX_TOMBSTONES, Overridden, Value, values},
    stamps::{Field, Stamp},
    stored,
    tests::{at, cluster_list, days, global},
    update::update,
};
use crate::{
    ids::ClusterId,
    search::{Names, Type},
    time::proto_duration,
    version::Topology,
};

#[test]
fn older_changes_of_one_field_do_not_undo_a_newer_change_of_another() {
    let a = edited(&first(), 0, 1, &[Edit::Description(1), Edit::Description(2)]);
    let b = edited(&first(), 1, 2, &[Edit::Retention(30)]);
    for (ours, theirs) in [(&a, &b), (&b, &a)] {
        let both = merged(ours, theirs);
        assert_eq!((both.description.as_str(), both.retention, both.config_version), ("2", days(30), 3));
        assert_eq!(overridden(ours, &sent(theirs)), []);
    }
}

#[test]
fn the_later_change_of_a_field_wins_and_the_other_is_reported() {
    let a = edited(&first(), 0, 1, &[Edit::Retention(2), Edit::Retention(3)]);
    let b = edited(&first(), 1, 2, &[Edit::Retention(30)]);
    let lost =
        [Overridden { field: Field::Retention, cluster: Some("a".into()), cause: Cause::LaterChange("b".into()) }];
    for (ours, theirs) in [(&a, &b), (&b, &a)] {
        assert_eq!(merged(ours, theirs).retention, days(30));
        assert_eq!(overridden(ours, &sent(theirs)), lost);
        assert_eq!(overridden(&merged(ours, theirs), &sent(theirs)), [], "once");
    }
}

#[test]
fn a_change_made_in_knowledge_of_another_wins_despite_a_slow_clock() {
    let a = edited(&first(), 0, 1000, &[Edit::Description(1)]);
    let b = edited(&merged(&first(), &a), 1, 5, &[Edit::Description(2)]);
    let both = merged(&a, &b);
    assert_eq!((both.description.as_str(), both.config_version), ("2", 2));
    assert_eq!(overridden(&a, &sent(&b)), []);
}

/// The CLI sends the present values of the fields that its user does not change.
#[test]
fn a_value_that_is_set_again_is_not_stamped() {
    let changed = edited(&first(), 0, 1, &[Edit::Retention(1), Edit::Data(1, 1)]);
    assert_eq!(Vec::from_iter(changed.stamps.fields.keys().map(ToString::to_string)), ["data[1]"]);
}

#[test]
fn maps_merge_by_element() {
    let both = edited(&first(), 0, 1, &[Edit::AddBinary(1)]);
    let a = edited(&both, 0, 2, &[Edit::RemoveBinary(1), Edit::Data(1, 1)]);
    let b = edited(&both, 1, 3, &[Edit::AddBinary(2), Edit::Data(2, 2)]);
    for both in [merged(&a, &b), merged(&b, &a)] {
        assert_eq!(Vec::from_iter(both.extra_config.bad_binaries.keys()), ["2"]);
        assert_eq!(Vec::from_iter(both.data.keys()), ["1", "2"]);
    }
}

#[test]
fn only_the_latest_removals_are_remembered() {
    let removals = (0..2 * MAX_TOMBSTONES).flat_map(|number| [Edit::AddBinary(number), Edit::RemoveBinary(number)]);
    let fields = edited(&first(), 0, 1, &Vec::from_iter(removals)).stamps.fields;
    assert_eq!(fields.len(), MAX_TOMBSTONES);
    assert!(fields.contains_key(&Field::BadBinary(MAX_TOMBSTONES.to_string())));
}

#[test]
fn clusters_that_remove_each_other_leave_the_later_list() {
    let a = edited(&first(), 0, 1, &[Edit::Clusters(&["a"])]);
    let b = edited(&first(), 1, 2, &[Edit::Failover("b"), Edit::Clusters(&["b"])]);
    for both in [merged(&a, &b), merged(&b, &a)] {
        assert_eq!((both.home().cluster.clone(), both.clusters), ("b".into(), ["b".into()].into()));
    }
}

#[test]
fn search_attributes_that_got_the_same_field_both_stay() {
    let a = edited(&first(), 0, 1, &[Edit::Register(1, IndexedValueType::Keyword)]);
    let b = edited(&first(), 1, 2, &[Edit::Register(2, IndexedValueType::Keyword)]);
    let aliases = |namespace: Namespace| Vec::from_iter(namespace.extra_config.search_attribute_aliases);
    let expected = [("Keyword01".to_string(), "A1".to_string()), ("Keyword02".into(), "A2".into())];
    assert_eq!(aliases(merged(&a, &b)), expected);
    assert_eq!(aliases(merged(&b, &merged(&a, &b))), expected);
    let removed = edited(&b, 1, 0, &[Edit::Unregister(2)]);
    assert_eq!(aliases(merged(&merged(&a, &b), &removed)), expected[..1], "a reassignment beats no change");
}

#[test]
fn a_search_attribute_without_a_free_field_is_reported() {
    let four = edited(&first(), 0, 1, &[1, 2, 3, 4].map(|name| Edit::Register(name, IndexedValueType::Text)));
    let a = edited(&four, 0, 2, &[Edit::Register(5, IndexedValueType::Text)]);
    let b = edited(&four, 1, 3, &[Edit::Register(6, IndexedValueType::Text)]);
    let (field, cause) = (Field::SearchAttribute("A6".into()), Cause::TooManySearchAttributes);
    assert_eq!(overridden(&a, &sent(&b)), [Overridden { field, cluster: Some("b".into()), cause }]);
    assert_eq!(merged(&b, &merged(&a, &b)).extra_config, a.extra_config);
}

#[test]
fn a_record_without_stamps_is_merged_whole() {
    let ours = edited(&first(), 0, 9, &[Edit::Description(1), Edit::Retention(2)]);
    let newer = without_stamps(&edited(&ours, 1, 0, &[Edit::Description(2)]));
    let new = received(&ours, &newer).unwrap();
    assert_eq!((new.description.as_str(), new.retention, new.config_version), ("2", days(2), 3));
    assert_eq!(merged(&ours, &new), new, "a cluster that receives it from this one agrees");
    let lost = Overridden { field: Field::Description, cluster: Some("a".into()), cause: Cause::WholeRecord };
    assert_eq!(overridden(&ours, &newer), [lost]);
    assert_eq!(received(&ours, &without_stamps(&first())), None, "an older one");
    assert_eq!(received(&ours, &without_stamps(&ours)), None, "ours, forwarded");
}

#[test]
fn stamps_that_a_peer_dropped_are_recovered() {
    let a = edited(&first(), 0, 1, &[Edit::Description(1)]);
    let b = received(&first(), &without_stamps(&a)).unwrap();
    assert_eq!(merged(&b, &a), a);
    assert_eq!(merged(&a, &b), a);
}

proptest! {
    #[test]
    fn the_merge_is_commutative_associative_and_idempotent(steps in any_steps()) {
        let [a, b, c] = World::after([Kind::Stamped; 3], steps).records;
        prop_assert_eq!(received(&a, &sent(&a)), None);
        let both = merged(&a, &b);
        prop_assert_eq!(&both, &merged(&b, &a));
        prop_assert_eq!(received(&both, &sent(&b)), None);
        prop_assert_eq!(visible(&merged(&both, &c)), visible(&merged(&a, &merged(&b, &c))));
    }

    #[test]
    fn of_each_field_the_change_with_the_greatest_stamp_is_in_force(steps in any_steps()) {
        let mut world = World::after([Kind::Stamped; 3], steps);
        world.deliver_all();
        let mut expected = visible(&first()).1;
        for (field, (_, value)) in world.latest {
            expected.remove(&field);
            expected.extend(value.map(|value| (field, value)));
        }
        prop_assert_eq!(visible(&world.records[0]).1, expected);
        prop_assert_eq!(&world.records[0], &world.records[1]);
        prop_assert_eq!(&world.records[0], &world.records[2]);
    }

    #[test]
    fn peers_without_stamps_converge_and_forwarding_ends(
        kinds in prop::sample::select(&[
            [Kind::Stamped, Kind::Stamped, Kind::EarlierRelease],
            [Kind::Stamped, Kind::EarlierRelease, Kind::EarlierRelease],
            [Kind::Stamped, Kind::Stamped, Kind::Temporal],
            [Kind::Stamped, Kind::EarlierRelease, Kind::Temporal],
        ][..]),
        steps in any_steps(),
    ) {
        let mut world = World::after(kinds, steps);
        world.deliver_all();
        if kinds.contains(&Kind::Temporal) {
            // Of two settings with the same version, Temporal keeps the first until the next change.
            world.edit(0, 0, &Edit::Description(9));
            world.deliver_all();
        }
        let [a, b, c] = world.records.map(|record| (record.config_version, stored::settings(&record)));
        prop_assert_eq!(&a, &b);
        prop_assert_eq!(&a, &c);
    }
}

/// An operator's change.
#[derive(Clone, Debug)]
enum Edit {
    Description(usize),
    Owner(usize),
    Retention(u64),
    Data(usize, usize),
    AddBinary(usize),
    RemoveBinary(usize),
    Register(usize, IndexedValueType),
    Unregister(usize),
    Archive(ArchivalState, usize),
    Clusters(&'static [&'static str]),
    Failover(&'static str),
    Deprecate,
}

#[derive(Clone, Debug)]
enum Step {
    /// An operator makes a change in a cluster, whose clock shows these seconds.
    Edit(usize, i64, Edit),
    /// A cluster receives a task that was sent at any earlier time.
    Receive(usize, prop::sample::Index),
}

fn any_steps() -> impl Strategy<Value = Vec<Step>> {
    let few = || 0..3usize;
    let kind = prop::sample::select(&[IndexedValueType::Keyword, IndexedValueType::Int][..]);
    let state = prop::sample::select(&[ArchivalState::Enabled, ArchivalState::Disabled][..]);
    let clusters = prop::sample::select(vec![&["a", "b", "c"][..], &["a", "b"], &["c", "a"]]);
    let edit = prop_oneof![
        2 => few().prop_map(Edit::Description),
        1 => few().prop_map(Edit::Owner),
        2 => (1..4u64).prop_map(Edit::Retention),
        2 => (few(), few()).prop_map(|(key, value)| Edit::Data(key, value)),
        2 => few().prop_map(Edit::AddBinary),
        2 => few().prop_map(Edit::RemoveBinary),
        5 => (0..5usize, kind).prop_map(|(name, kind)| Edit::Register(name, kind)),
        3 => (0..5usize).prop_map(Edit::Unregister),
        2 => (state, few()).prop_map(|(state, uri)| Edit::Archive(state, uri)),
        2 => clusters.prop_map(Edit::Clusters),
        1 => Just(Edit::Deprecate),
    ];
    let step = prop_oneof![
        (few(), 0..4i64, edit).prop_map(|(by, seconds, edit)| Step::Edit(by, seconds, edit)),
        (few(), any::<prop::sample::Index>()).prop_map(|(by, which)| Step::Receive(by, which)),
    ];
    proptest::collection::vec(step, 0..50)
}

/// How a cluster merges settings.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Stamped,
    /// Whole, by config version and then by content. Forwards what it accepts.
    EarlierRelease,
    /// Whole, by config version only. Forwards nothing.
    Temporal,
}

struct World {
    kinds: [Kind; 3],
    records: [Namespace; 3],
    sent: Vec<NamespaceTaskAttributes>,
    /// The change of each field that has the greatest stamp.
    latest: BTreeMap<Field, (Stamp, Option<Value>)>,
}

impl World {
    fn after(kinds: [Kind; 3], steps: Vec<Step>) -> Self {
        let mut world = Self { kinds, records: [(); 3].map(|()| first()), sent: Vec::new(), latest: BTreeMap::new() };
        for step in steps {
            match step {
                Step::Edit(by, seconds, edit) => world.edit(by, seconds, &edit),
                Step::Receive(_, _) if world.sent.is_empty() => {}
                Step::Receive(by, which) => world.receive(by, &which.get(&world.sent).clone()),
            }
        }
        world
    }

    fn edit(&mut self, by: usize, seconds: i64, edit: &Edit) {
        let old = &self.records[by];
        let Some(new) = try_edit(old, by, seconds, edit) else { return };
        for (field, stamp) in
            new.stamps.fields.iter().filter(|(field, stamp)| old.stamps.fields.get(field) != Some(stamp))
        {
            assert!(old.stamps.fields.values().all(|known| known < stamp), "a change beats those that it knows");
            if self.latest.get(field).is_none_or(|(latest, _)| latest < stamp) {
                self.latest.insert(field.clone(), (stamp.clone(), visible(&new).1.remove(field)));
            }
        }
        self.store(by, new, true);
    }

    fn receive(&mut self, by: usize, task: &NamespaceTaskAttributes) {
        let (old, kind) = (&self.records[by], self.kinds[by]);
        if kind == Kind::Stamped {
            let Some(new) = received(old, task) else { return };
            let is_forwarded = operation_to_forward(Some(old), &new).is_some();
            return self.store(by, new, is_forwarded);
        }
        let theirs = merge(ExistingNamespaces::default(), task, &"a".into()).unwrap().unwrap();
        let rank = |record: &Namespace| {
            let content = prost::Message::encode_to_vec(&stored::settings(record));
            (record.config_version, (kind == Kind::EarlierRelease).then_some(content))
        };
        if rank(old) < rank(&theirs) {
            self.store(by, theirs, kind == Kind::EarlierRelease);
        }
    }

    fn store(&mut self, by: usize, new: Namespace, is_sent: bool) {
        assert!(self.records[by].config_version <= new.config_version, "versions only grow");
        let archival = &new.extra_config.history_archival;
        assert!(archival.enabled_uri() != Some("") && !new.clusters.is_empty(), "{new:?} is valid");
        let has_stamps = self.kinds[by] == Kind::Stamped;
        self.sent.extend(is_sent.then(|| if has_stamps { sent(&new) } else { without_stamps(&new) }));
        self.records[by] = if has_stamps { new } else { Namespace { stamps: Stamps::default(), ..new } };
    }

    /// Every cluster receives every task, the latest first, until none is forwarded.
    fn deliver_all(&mut self) {
        for _ in 0..20 {
            for task in core::mem::take(&mut self.sent).iter().rev() {
                (0..3).for_each(|by| self.receive(by, task));
            }
        }
        assert!(self.sent.is_empty(), "forwarding ends");
    }
}

/// The settings as a user sees them: with the types of search attributes instead of their fields.
fn visible(namespace: &Namespace) -> (NamespaceState, BTreeMap<Field, Value>) {
    let mut values = values(namespace);
    for (name, kind) in Names::new(&namespace.extra_config.search_attribute_aliases).registered() {
        values.insert(Field::SearchAttribute(name.into()), Value::Text(Type::name(kind).into()));
    }
    (namespace.state, values)
}

fn first() -> Namespace {
    global(&["a", "b", "c"], 1)
}

/// The record after the cluster with index `by` has made these changes.
fn edited(old: &Namespace, by: usize, seconds: i64, edits: &[Edit]) -> Namespace {
    edits.iter().fold(old.clone(), |old, edit| try_edit(&old, by, seconds, edit).unwrap())
}

fn try_edit(old: &Namespace, by: usize, seconds: i64, edit: &Edit) -> Option<Namespace> {
    let (now, federation) = (at(seconds), federation(by));
    let mut request = UpdateNamespaceRequest::default();
    let (info, config) = (request.update_info.insert(Default::default()), request.config.insert(Default::default()));
    match *edit {
        Edit::Description(text) => info.description = text.to_string(),
        Edit::Owner(text) => info.owner_email = text.to_string(),
        Edit::Retention(count) => config.workflow_execution_retention_ttl = Some(proto_duration(days(count))),
        Edit::Data(key, value) => info.data = [(key.to_string(), value.to_string())].into(),
        Edit::AddBinary(checksum) => {
            config.bad_binaries.get_or_insert_default().binaries =
                [(checksum.to_string(), BadBinaryInfo::default())].into();
        }
        Edit::RemoveBinary(checksum) => request.delete_bad_binary = checksum.to_string(),
        Edit::Register(name, kind) => {
            let requested = [(attribute(name), kind.into())].into();
            return Some(search_attributes::register(old, &requested, now, &federation).ok()??.namespace);
        }
        Edit::Unregister(name) => {
            return Some(search_attributes::remove(old, &[attribute(name)], now, &federation).ok()??.namespace);
        }
        Edit::Archive(state, uri) => {
            (config.history_archival_state, config.history_archival_uri) = (state.into(), format!("s3://{uri}"));
        }
        Edit::Clusters(names) => request.replication_config.get_or_insert_default().clusters = cluster_list(names),
        Edit::Failover(to) => request.replication_config.get_or_insert_default().active_cluster_name = to.into(),
        Edit::Deprecate => info.state = NamespaceState::Deprecated as i32,
    }
    update(old, &request, now, &federation).ok().map(|change| change.namespace)
}

fn attribute(number: usize) -> String {
    format!("A{number}")
}

/// Three connected clusters with an archive, as the one with index `by` sees them.
fn federation(by: usize) -> Federation {
    let all = [("a", ClusterId(1)), ("b", ClusterId(2)), ("c", ClusterId(3))];
    let mut topology = Topology::new(10, all[by].0.into(), all[by].1).unwrap();
    for (name, id) in all {
        topology.add(name.into(), id).unwrap();
    }
    let mut federation = Federation::standalone(topology);
    federation.history_archival.schemes.push("s3://".into());
    federation
}

fn sent(namespace: &Namespace) -> NamespaceTaskAttributes {
    task_from_response(describe(namespace))
}

fn without_stamps(namespace: &Namespace) -> NamespaceTaskAttributes {
    NamespaceTaskAttributes { meridian: None, ..sent(namespace) }
}

fn received(ours: &Namespace, task: &NamespaceTaskAttributes) -> Option<Namespace> {
    merge(ExistingNamespaces { by_id: Some(ours), by_name: Some(ours) }, task, &"a".into()).unwrap()
}

fn merged(ours: &Namespace, theirs: &Namespace) -> Namespace {
    received(ours, &sent(theirs)).unwrap_or_else(|| ours.clone())
}
