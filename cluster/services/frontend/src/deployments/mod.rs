//! The API's model of worker deployments: the changes that callers may make to a namespace's record, and the views that
//! they get of it. Nothing here is asynchronous. The record itself is in [`replicator::routing`].

#![allow(deprecated, reason = "tools still read versions as strings")]

pub(crate) mod build_rules;
pub(crate) mod build_sets;
pub(crate) mod changes;
pub(crate) mod views;

/// Denotes unversioned workers in fields that hold a version as a string.
pub(crate) const UNVERSIONED: &str = "__unversioned__";
