//! A model of one workflow in two or three clusters, of which `stateright` visits every state.
//!
//! The decisions are the core's own: `policy::place` chooses the current run, `Round` says when a run may be
//! erased, and `VersionVector` tells a restored store what was. Each store has a twin that never erases anything.
//!
//! `store` is what one cluster has, `state` the steps of all of them, and `properties` what must hold. Inputs and their
//! reapplication, changes of members and evictions are not modelled.

mod store;

mod state;

mod properties;

#[cfg(test)]
mod tests;

pub use state::{Action, Bounds, Replication, Rule, State};
