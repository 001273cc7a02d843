//! Which workers get the tasks of a namespace, and how fast.
//!
//! A namespace has one record with its worker deployments, its workflow rules and the settings of its task queues.
//! Every cluster may change it, and [`merge`]s it with those of its peers. A run gives its tasks [`Directions`].
//! [`Routing`] makes a version of both when the task waits in matching, so a new current version changes no run.

pub mod build_ids;
mod directions;
mod record;
mod table;

pub use self::{
    directions::{Affinity, Directions, Version, inherit_priority},
    record::{Entry, later, merge, queues_of},
    table::{Routing, Routings, Split, is_in_force},
};

#[cfg(test)]
mod tests;
