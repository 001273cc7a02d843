//! What a workflow did in each cluster, over time. The package `workflow_picture` draws it, and a drill stores it.
//!
//! `items` turns the outlines of runs into items, `activities` finds the executions of activities and those that were
//! repeated, and `bounds` keeps the items of a long history few.

mod activities;
mod bounds;
mod items;
mod model;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use proto::{meridian::divergence::v1::DescribeDivergenceResponse, temporal::api::enums::v1::EventType};

pub use self::{
    activities::Attempt,
    model::{Failover, Item, Kind, Lanes, seconds},
};
use crate::{text::Text, writers::Writers};

impl Lanes {
    /// The lanes of some runs of one workflow ID. `attempts` are the activity tasks that workers got, if those are known.
    /// Returns `None` if no response has an outline.
    pub fn of(runs: &[DescribeDivergenceResponse], attempts: &[Attempt]) -> Option<Self> {
        let of_attempts = Vec::from_iter(attempts.iter().map(|attempt| attempt.writer.clone()));
        let writers = Writers::of(of_attempts.iter().chain(runs.iter().flat_map(|run| &run.writers)));
        let outlines = || runs.iter().filter_map(|run| run.outline.as_ref());
        let events = || outlines().flat_map(|outline| &outline.events);
        let origin = events().map(items::time).reduce(f64::min)?;
        let (mut items, executions) = items::read(runs, &writers);
        let executions = activities::with_attempts(executions, attempts);

        // The start of an activity is recorded with its end, which may be after a failover.
        let writes = events().filter(|event| event.event_type() != EventType::ActivityTaskStarted);
        let writes = writes.map(|event| (event.version, items::time(event)));
        let mut first_writes = BTreeMap::new();
        for (version, time) in writes.chain(attempts.iter().map(|it| (it.writer.version, it.from))) {
            first_writes.entry(version).and_modify(|first: &mut f64| *first = first.min(time)).or_insert(time);
        }
        let pairs = first_writes.keys().zip(first_writes.iter().skip(1));
        let failovers = pairs.map(|(old, (&version, &time))| Failover {
            from: writers.name(*old),
            to: writers.name(version),
            version,
            time,
        });
        let mut known = BTreeSet::new();
        let clusters = first_writes.keys().map(|version| writers.name(*version));
        items.extend(activities::items(&executions, &writers));
        let mut lanes = Self {
            origin,
            clusters: clusters.filter(|cluster| known.insert(cluster.clone())).collect(),
            failovers: failovers.filter(|failover| failover.from != failover.to).collect(),
            items,
            omitted_events: outlines().map(|outline| outline.omitted_events).sum(),
            omitted_items: 0,
        };
        bounds::apply(&mut lanes);
        Some(lanes)
    }

    /// Adds a fault of a cluster, if the cluster has a lane and the fault overlaps the workflow's time.
    pub fn add_fault(&mut self, cluster: &str, label: &str, from: f64, to: f64) {
        let (cluster, (first, last)) = (Text::from(cluster), self.span());
        let faults = self.items.iter().filter(|item| item.kind == Kind::Fault).count();
        if self.clusters.contains(&cluster) && from <= last && first <= to && faults < MAX_FAULTS {
            self.items.push(Item { to, ..Item::new(Kind::Fault, cluster, label, from) });
        }
    }
}

const MAX_FAULTS: usize = 8;
