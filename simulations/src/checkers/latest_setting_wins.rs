//! Of each setting of a namespace, the change with the greatest stamp is in force. A change stamps exactly what it
//! changed, and beats every change that its cluster knew of.

use std::collections::BTreeMap;

use replicator::{
    ids::NamespaceId,
    namespace::{
        Namespace,
        settings::{Value, values},
        stamps::{Field, Stamp},
    },
    time::Timestamp,
};

use super::{Checker, Finding, Observation, QuiescentWorld};
use crate::{exemption::Exemptions, trace::name};

/// Remembers every change of every field.
#[derive(Default)]
pub(super) struct LatestSettingWins {
    changes: BTreeMap<(NamespaceId, Field), Vec<Change>>,
}

#[derive(Debug)]
struct Change {
    stamp: Stamp,
    /// `None` for a removal.
    value: Option<Value>,
    /// Whether the only store that had the change was lost. A message on the network may still deliver it.
    is_lost: bool,
}

impl Checker for LatestSettingWins {
    fn invariant(&self) -> &'static str {
        "the latest change of each namespace setting is in force"
    }

    fn observe(&mut self, observation: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        match observation {
            Observation::NamespaceUpdated { now, old, new } => return self.record_update(*now, old, new),
            Observation::NamespacesRestored { records } => {
                for ((id, field), changes) in &mut self.changes {
                    let records = records.iter().filter(|record| record.id == *id);
                    let greatest = records.filter_map(|record| record.stamps.fields.get(field)).max();
                    changes.iter_mut().for_each(|change| change.is_lost = greatest < Some(&change.stamp));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        for ((id, field), changes) in &self.changes {
            let kept = changes.iter().filter(|change| !change.is_lost);
            let Some(latest) = kept.max_by_key(|change| &change.stamp) else { continue };
            for (cluster, records) in world.records.iter().enumerate() {
                let Some(record) = records.get(id) else { continue };
                let value = values(record).remove(field);
                if !changes.iter().any(|change| latest.stamp <= change.stamp && change.value == value) {
                    let text =
                        format!("{field} of {} is {value:?} in {}, after {latest:?}", record.name, name(cluster));
                    return Err(Finding::global(text));
                }
            }
        }
        Ok(())
    }
}

impl LatestSettingWins {
    fn record_update(&mut self, now: Timestamp, old: &Namespace, new: &Namespace) -> Result<(), Finding> {
        let (before, after) = (values(old), values(new));
        let fields = after.keys().chain(before.keys().filter(|field| !after.contains_key(field)));
        for field in fields {
            let (stamp, value) = (new.stamps.fields.get(field), after.get(field));
            let is_newest =
                |stamp: &&Stamp| now <= stamp.time && old.stamps.fields.values().all(|known| known < *stamp);
            let problem = match stamp.filter(is_newest) {
                _ if before.get(field) == value && stamp == old.stamps.fields.get(field) => continue,
                _ if before.get(field) == value => "is unchanged, but has the new stamp",
                None => "has changed, but is not stamped later than the changes before it:",
                Some(stamp) => {
                    let change = Change { stamp: stamp.clone(), value: value.cloned(), is_lost: false };
                    self.changes.entry((new.id, field.clone())).or_default().push(change);
                    continue;
                }
            };
            return Err(Finding::global(format!("{field} of {} {problem} {stamp:?}", new.name)));
        }
        Ok(())
    }
}
