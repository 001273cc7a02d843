//! The settings of a namespace as last-writer-wins registers, one for each [`Field`].
//!
//! A change stamps the fields whose values it changed. A merge keeps, of each field, the value with the greater stamp;
//! a field without a stamp loses to any change, and equal stamps are ordered by value. That is commutative, associative
//! and idempotent, with two exceptions, after which clusters still converge:
//!
//! - The number in the field of a search attribute (`Keyword02`) may depend on the order of merges, and so may
//!   the attribute that is dropped when the clusters together registered too many.
//! - Only [`MAX_TOMBSTONES`] removals are remembered. A cluster that missed an earlier one brings its element back.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use prost::Message;
use proto::temporal::api::enums::v1::ArchivalState;

use super::{
    record::Namespace,
    stamps::{Field, Stamp, Stamps},
};
use crate::{
    search::{Names, Type},
    time::Timestamp,
    version::ClusterName,
};

/// The value of a field.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Value {
    /// A text or a URI.
    Text(String),
    /// The retention.
    Duration(Duration),
    /// The list of clusters.
    Clusters(Vec<ClusterName>),
    /// Whether an archive is enabled.
    ArchivalState(ArchivalState),
    /// An encoded `BadBinaryInfo`.
    BadBinary(Vec<u8>),
    /// The fields of which a search attribute is the alias, such as `Keyword01`. Normally there is one.
    Aliased(Vec<String>),
}

/// A change that is not in force after a merge.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Overridden {
    /// The field that it changed.
    pub field: Field,
    /// The cluster that made the change, if it had a stamp.
    pub cluster: Option<ClusterName>,
    /// Why it is not in force.
    pub cause: Cause,
}

/// Why a change is not in force.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Cause {
    /// This cluster made a later change of the field without knowing of it.
    LaterChange(ClusterName),
    /// Together, the clusters registered more search attributes of its type than a namespace may have.
    TooManySearchAttributes,
    /// A record without comparable stamps replaced all settings. Its author may or may not have known of the change.
    WholeRecord,
}

/// The value of every field that has one.
#[must_use]
pub fn values(namespace: &Namespace) -> BTreeMap<Field, Value> {
    let (extra, text) = (&namespace.extra_config, |text: &String| Value::Text(text.clone()));
    let mut values = BTreeMap::from([
        (Field::Description, text(&namespace.description)),
        (Field::OwnerEmail, text(&namespace.owner_email)),
        (Field::Retention, Value::Duration(namespace.retention)),
        (Field::Clusters, Value::Clusters(namespace.clusters.clone())),
        (Field::HistoryArchivalState, Value::ArchivalState(extra.history_archival.state)),
        (Field::HistoryArchivalUri, text(&extra.history_archival.uri)),
        (Field::VisibilityArchivalState, Value::ArchivalState(extra.visibility_archival.state)),
        (Field::VisibilityArchivalUri, text(&extra.visibility_archival.uri)),
    ]);
    values.extend(namespace.data.iter().map(|(key, value)| (Field::Data(key.clone()), text(value))));
    for (checksum, info) in &extra.bad_binaries {
        values.insert(Field::BadBinary(checksum.clone()), Value::BadBinary(info.encode_to_vec()));
    }
    let attributes = search_attributes(namespace).into_iter();
    values.extend(attributes.map(|(name, fields)| (Field::SearchAttribute(name), Value::Aliased(fields))));
    values
}

/// Stamps the fields in which `new` differs from `old`, as changed by `cluster`.
pub(super) fn stamp_changes(old: &Namespace, new: &mut Namespace, now: Timestamp, cluster: &ClusterName) {
    let (before, after, stamp) = (values(old), values(new), old.stamps.next(now, cluster));
    for field in before.keys().chain(after.keys()).filter(|field| before.get(field) != after.get(field)) {
        new.stamps.fields.insert(field.clone(), stamp.clone());
        new.stamps.seen.insert(cluster.clone(), stamp.time);
    }
    trim_tombstones(new);
}

/// Stamps an entry of the data as changed by `cluster`, even if its value is the same as before.
pub(super) fn stamp_entry(namespace: &mut Namespace, key: &str, now: Timestamp, cluster: &ClusterName) {
    let stamp = namespace.stamps.next(now, cluster);
    namespace.stamps.seen.insert(cluster.clone(), stamp.time);
    namespace.stamps.fields.insert(Field::Data(key.into()), stamp);
}

/// Merges the fields of two records of the same base. Everything else is that of `old`. Also returns the changes of
/// either record that are overridden.
pub(super) fn merge(old: &Namespace, received: &Namespace) -> (Namespace, Vec<Overridden>) {
    let (mut new, mut overridden) = (old.clone(), Vec::new());
    let (ours, theirs) = (values(old), values(received));
    let stamped = old.stamps.fields.keys().chain(received.stamps.fields.keys());
    let mut attributes = Vec::new();
    for field in ours.keys().chain(theirs.keys()).chain(stamped).collect::<BTreeSet<_>>() {
        let our = (old.stamps.fields.get(field), ours.get(field));
        let their = (received.stamps.fields.get(field), theirs.get(field));
        let (winner, (stamp, value), (lost_stamp, lost_value)) =
            if our < their { (received, their, our) } else { (old, our, their) };
        if let (Some(stamp), Some(lost)) = (stamp, lost_stamp)
            && !is_equivalent(value, lost_value)
            && !winner.stamps.has_seen(lost)
        {
            let cause = Cause::LaterChange(stamp.cluster.clone());
            overridden.push(Overridden { field: field.clone(), cluster: Some(lost.cluster.clone()), cause });
        }
        new.stamps.fields.extend(stamp.map(|stamp| (field.clone(), stamp.clone())));
        copy(field, winner, &mut new);
        if let (Field::SearchAttribute(name), Some(Value::Aliased(fields))) = (field, value) {
            let age = stamp.map(|stamp| (stamp.time, &stamp.cluster));
            attributes.extend(fields.iter().map(|field| (age, name, field)));
        }
    }
    attributes.sort_unstable();
    overridden.extend(assign_aliases(&mut new, attributes.into_iter().map(|(_, name, field)| (name, field))));
    for (cluster, time) in &received.stamps.seen {
        let seen = new.stamps.seen.entry(cluster.clone()).or_insert(*time);
        *seen = (*seen).max(*time);
    }
    trim_tombstones(&mut new);
    (new, overridden)
}

/// Replaces all fields and stamps of `old` with those of `received`. Also returns the changes of `old` that are
/// overridden.
pub(super) fn replace(old: &Namespace, received: &Namespace) -> (Namespace, Vec<Overridden>) {
    let (ours, theirs) = (values(old), values(received));
    let lost = old.stamps.fields.iter().filter(|(field, _)| !is_equivalent(ours.get(field), theirs.get(field)));
    let overridden = lost.map(|(field, stamp)| Overridden {
        field: field.clone(),
        cluster: Some(stamp.cluster.clone()),
        cause: Cause::WholeRecord,
    });
    let new = Namespace {
        description: received.description.clone(),
        owner_email: received.owner_email.clone(),
        data: received.data.clone(),
        retention: received.retention,
        extra_config: received.extra_config.clone(),
        clusters: received.clusters.clone(),
        stamps: received.stamps.clone(),
        ..old.clone()
    };
    (new, overridden.collect())
}

/// Copies the value of a field, or its absence.
fn copy(field: &Field, from: &Namespace, to: &mut Namespace) {
    let (source, target) = (&from.extra_config, &mut to.extra_config);
    match field {
        Field::Description => to.description.clone_from(&from.description),
        Field::OwnerEmail => to.owner_email.clone_from(&from.owner_email),
        Field::Retention => to.retention = from.retention,
        Field::Clusters => to.clusters.clone_from(&from.clusters),
        Field::HistoryArchivalState => target.history_archival.state = source.history_archival.state,
        Field::HistoryArchivalUri => target.history_archival.uri.clone_from(&source.history_archival.uri),
        Field::VisibilityArchivalState => target.visibility_archival.state = source.visibility_archival.state,
        Field::VisibilityArchivalUri => target.visibility_archival.uri.clone_from(&source.visibility_archival.uri),
        Field::Data(key) => copy_element(key, &from.data, &mut to.data),
        Field::BadBinary(checksum) => copy_element(checksum, &source.bad_binaries, &mut target.bad_binaries),
        // They depend on each other: see `assign_aliases`.
        Field::SearchAttribute(_) => {}
    }
}

fn copy_element<V: Clone>(key: &str, from: &BTreeMap<String, V>, to: &mut BTreeMap<String, V>) {
    to.remove(key);
    to.extend(from.get(key).map(|value| (key.into(), value.clone())));
}

/// Sets the aliases to these names and fields, which are given oldest first.
///
/// Clusters that register attributes of one type concurrently choose the same field. The oldest attribute keeps it, and
/// the others get free fields: runs store their values by name. Returns the attributes for which no field is free.
fn assign_aliases<'a>(
    namespace: &mut Namespace,
    attributes: impl Iterator<Item = (&'a String, &'a String)>,
) -> Vec<Overridden> {
    let (mut aliases, mut displaced, mut overridden) = (BTreeMap::new(), Vec::new(), Vec::new());
    for (name, field) in attributes {
        if aliases.entry(field.clone()).or_insert_with(|| name.clone()) != name {
            displaced.push((name, field));
        }
    }
    for (name, taken) in displaced {
        let field = Field::SearchAttribute(name.clone());
        let cluster = namespace.stamps.fields.get(&field).map(|stamp| stamp.cluster.clone());
        count_reassignment(&mut namespace.stamps, field.clone());
        let kind = Type::ALL.into_iter().find(|kind| kind.name() == type_name(taken));
        match kind.and_then(|kind| Names::new(&aliases).free_field(kind, &BTreeMap::new())) {
            Some(free) => _ = aliases.insert(free, name.clone()),
            None => overridden.push(Overridden { field, cluster, cause: Cause::TooManySearchAttributes }),
        }
    }
    namespace.extra_config.search_attribute_aliases = aliases;
    overridden
}

/// Raises a stamp above its present value, and keeps it below that of any other change that beats it.
fn count_reassignment(stamps: &mut Stamps, field: Field) {
    let least = || Stamp { time: Timestamp::ZERO, cluster: "".into(), reassignments: 0 };
    let stamp = stamps.fields.entry(field).or_insert_with(least);
    stamp.reassignments = stamp.reassignments.saturating_add(1);
}

/// Whether two values mean the same to a user, who sees only the type of a search attribute.
fn is_equivalent(one: Option<&Value>, another: Option<&Value>) -> bool {
    match (one, another) {
        (Some(Value::Aliased(one)), Some(Value::Aliased(another))) => {
            one.iter().map(|field| type_name(field)).eq(another.iter().map(|field| type_name(field)))
        }
        _ => one == another,
    }
}

/// `Keyword` for `Keyword01`.
fn type_name(field: &str) -> &str {
    field.trim_end_matches(|c: char| c.is_ascii_digit())
}

/// The fields of each search attribute, by name.
fn search_attributes(namespace: &Namespace) -> BTreeMap<String, Vec<String>> {
    let mut attributes = BTreeMap::<String, Vec<String>>::new();
    for (field, name) in &namespace.extra_config.search_attribute_aliases {
        attributes.entry(name.clone()).or_default().push(field.clone());
    }
    attributes
}

/// Forgets all but the latest removals.
fn trim_tombstones(namespace: &mut Namespace) {
    let (values, fields) = (values(namespace), &mut namespace.stamps.fields);
    let removed = fields.iter().filter(|(field, _)| !values.contains_key(field));
    let mut tombstones: Vec<_> = removed.map(|(field, stamp)| (stamp.clone(), field.clone())).collect();
    tombstones.sort_unstable();
    for (_, field) in tombstones.iter().rev().skip(MAX_TOMBSTONES) {
        fields.remove(field);
    }
}

/// The number of removed elements whose stamps a namespace keeps.
pub const MAX_TOMBSTONES: usize = 256;
