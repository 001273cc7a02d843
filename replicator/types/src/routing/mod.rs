//! Task routing: which workers get the tasks of a namespace, and at what rate.
//!
//! A namespace has one record with its worker deployments, its workflow rules and the settings of its task queues.
//! Every cluster may change it, and [`merge`]s it with those of its peers. A run attaches a [`DispatchDirective`] to each
//! task. [`Routing`] resolves the two to a version while the task waits in matching, so a new current version changes
//! no run.

pub mod build_ids;
mod directive;
mod fields;
mod rank;
mod record;
mod table;
pub mod temporal;

pub use self::{
    directive::{Affinity, DispatchDirective, Version, inherit_priority},
    fields::{Overridden, merge, stamp_changes, without_stamps},
    rank::{DEFAULT_PRIORITY, check_priority, fairness_weight, priority_level},
    record::{Entry, next_change_time, queues_of},
    table::{Routing, Routings, Split, is_in_force, percentile},
};

#[cfg(test)]
mod tests;
