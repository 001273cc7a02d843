//! Child workflows, and signals and cancel requests to other workflows.

pub mod errand;
pub mod ties;
