//! Worker deployments as the API has them: what callers may change of a namespace's record, and what they see of it.
//! Nothing here waits. The record itself is in [`replicator::routing`].

#![allow(deprecated, reason = "tools still read versions as texts")]

pub(crate) mod build_rules;
pub(crate) mod build_sets;
pub(crate) mod changes;
pub(crate) mod views;

/// Stands for workers without a version where versions are texts.
pub(crate) const UNVERSIONED: &str = "__unversioned__";
