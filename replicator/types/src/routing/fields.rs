//! The fields of a record, which are last-writer-wins registers.
//!
//! A change of one field in one cluster and a concurrent change of another field of the same entry both stay. Of two
//! concurrent changes of one field the later stays, and the merge names the other as overridden.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::mem::swap;

use prost::Message;
use proto::meridian::routing::v1::{FieldStamp, Record};

use super::record::{Entry, merge_whole};

/// A change that a merge has discarded, although the winner was not made in knowledge of it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Overridden {
    /// The name of the field.
    pub field: String,
    /// The cluster that made the change.
    pub cluster: String,
}

/// Stamps the fields that a change by `cluster` has given another value than they have in `before`.
pub fn stamp_changes(before: &Record, after: &mut Record, cluster: &str) {
    let (old, clock) = (fields(before), before.merged.values().max().copied().unwrap_or_default());
    let mut stamps = BTreeMap::new();
    for (name, field) in fields_with(after, &BTreeMap::new()) {
        let known = old.get(&name).cloned().unwrap_or_default();
        if field.value == known.value {
            stamps.insert(name, known.stamp);
        } else {
            let time = field.stamp.time.max(clock.max(known.stamp.time).saturating_add(1));
            after.merged.entry(cluster.into()).and_modify(|latest| *latest = time.max(*latest)).or_insert(time);
            stamps.insert(name, FieldStamp { time, cluster: cluster.into() });
        }
    }
    after.fields = stamps;
}

/// Merges a peer's record into ours. Returns the changes of either that are overridden.
pub fn merge(ours: &mut Record, theirs: Record) -> Vec<Overridden> {
    let sides = [(fields(ours), theirs.merged.clone()), (fields(&theirs), ours.merged.clone())];
    for (cluster, time) in &theirs.merged {
        ours.merged.entry(cluster.clone()).and_modify(|latest| *latest = *time.max(latest)).or_insert(*time);
    }
    merge_whole(ours, theirs);
    let mut winners = BTreeMap::new();
    visit(ours, &mut |name, _, _| {
        let candidates = sides.iter().filter_map(|(fields, _)| fields.get(&name));
        let winner = candidates.max_by_key(|field| (field.stamp.time, &field.stamp.cluster, &field.value))?;
        winners.insert(name, winner);
        Some(winner.value.clone())
    });
    let mut overridden = Vec::new();
    for (fields, known_to_other) in &sides {
        for (name, Field { stamp, value }) in fields {
            let is_concurrent = known_to_other.get(&stamp.cluster).is_none_or(|known| *known < stamp.time);
            let stays = winners.get(name).is_some_and(|winner| winner.value == *value);
            if is_concurrent && !stays && !stamp.cluster.is_empty() {
                overridden.push(Overridden { field: name.clone(), cluster: stamp.cluster.clone() });
            }
        }
    }
    ours.fields = winners.into_iter().map(|(name, winner)| (name, winner.stamp.clone())).collect();
    overridden
}

/// The record as a release that has no stamps of fields would store it.
#[must_use]
pub fn without_stamps(record: &Record) -> Record {
    Record { fields: BTreeMap::new(), merged: BTreeMap::new(), ..record.clone() }
}

#[derive(Clone, Default)]
struct Field {
    stamp: FieldStamp,
    /// Encoded; empty for the default.
    value: Vec<u8>,
}

fn fields(record: &Record) -> BTreeMap<String, Field> {
    fields_with(record, &record.fields)
}

/// A field that is not in `stamps` gets the time of its entry's last change.
fn fields_with(record: &Record, stamps: &BTreeMap<String, FieldStamp>) -> BTreeMap<String, Field> {
    let mut all = BTreeMap::new();
    visit(&mut record.clone(), &mut |name, time, value| {
        let stamp = stamps.get(&name).cloned().unwrap_or(FieldStamp { time, cluster: String::new() });
        all.insert(name, Field { stamp, value });
        None
    });
    all
}

/// Gets the name of a field, the time of its entry's last change, and its value. May return another value.
type Visitor<'a> = dyn FnMut(String, i64, Vec<u8>) -> Option<Vec<u8>> + 'a;

/// Visits every field. An entry that is deleted and created again has other fields: their names include its generation.
fn visit(record: &mut Record, visitor: &mut Visitor<'_>) {
    for (name, deployment) in record.deployments.iter_mut().filter(|(_, deployment)| deployment.exists()) {
        let stamp = deployment.stamp();
        let entry = format!("deployment {name:?}#{}", stamp.life);
        let field = |field| (format!("{entry} {field}"), stamp.changed);
        visit_part(deployment, field("manager"), visitor, |a, b| swap(&mut a.manager, &mut b.manager));
        // The current and the ramping version constrain each other.
        visit_part(deployment, field("routing"), visitor, |a, b| {
            swap(&mut a.routing, &mut b.routing);
            swap(&mut a.careers, &mut b.careers);
        });
        for (id, build) in deployment.builds.iter_mut().filter(|(_, build)| build.exists()) {
            let field = (format!("{entry} version {id:?}#{} metadata", build.stamp().life), build.stamp().changed);
            visit_part(build, field, visitor, |a, b| swap(&mut a.metadata, &mut b.metadata));
        }
    }
    for (name, queues) in &mut record.queues {
        for (kind, queue) in &mut queues.types {
            let field = |field| (format!("task queue {name:?} type {kind} {field}"), queue.changed);
            let Some(config) = &mut queue.config else { continue };
            visit_part(config, field("rate limit"), visitor, |a, b| {
                swap(&mut a.queue_rate_limit, &mut b.queue_rate_limit);
            });
            visit_part(config, field("fairness key rate limit"), visitor, |a, b| {
                swap(&mut a.fairness_keys_rate_limit_default, &mut b.fairness_keys_rate_limit_default);
            });
            visit_part(config, field("fairness weights"), visitor, |a, b| {
                swap(&mut a.fairness_weight_overrides, &mut b.fairness_weight_overrides);
            });
        }
        if let Some(ids) = &mut queues.build_ids {
            visit_part(ids, (format!("task queue {name:?} build ids"), ids.changed), visitor, swap);
        }
    }
    for (id, rule) in &mut record.rules {
        visit_part(rule, (format!("workflow rule {id:?}"), rule.changed), visitor, swap);
    }
}

/// Visits the part of a message that `exchange` swaps with that of another.
fn visit_part<M: Message + Default>(
    message: &mut M,
    (name, time): (String, i64),
    visitor: &mut Visitor<'_>,
    exchange: fn(&mut M, &mut M),
) {
    let mut part = M::default();
    exchange(message, &mut part);
    let replacement = visitor(name, time, part.encode_to_vec()).and_then(|value| M::decode(value.as_slice()).ok());
    exchange(message, &mut replacement.unwrap_or(part));
}
