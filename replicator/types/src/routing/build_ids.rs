//! Evaluates the build-id rules and version sets of a task queue, which predate deployments.

use alloc::{string::String, vec::Vec};
use core::iter::successors;

use proto::{
    meridian::routing::v1::BuildIds,
    temporal::api::taskqueue::v1::{BuildIdAssignmentRule, build_id_assignment_rule::Ramp},
};

/// The percentage of new runs that a rule applies to.
#[must_use]
pub fn percentage(rule: &BuildIdAssignmentRule) -> f32 {
    rule.ramp.map_or(100.0, |Ramp::PercentageRamp(ramp)| ramp.ramp_percentage)
}

/// The assignment rules, in order.
pub fn assignments(ids: &BuildIds) -> impl Iterator<Item = &BuildIdAssignmentRule> {
    ids.assignments.iter().filter_map(|entry| entry.rule.as_ref())
}

/// The source and the target of each redirect rule.
pub fn redirects(ids: &BuildIds) -> impl Iterator<Item = (&str, &str)> {
    let rules = ids.redirects.iter().filter_map(|entry| entry.rule.as_ref());
    rules.map(|rule| (rule.source_build_id.as_str(), rule.target_build_id.as_str()))
}

/// The build assigned to a new run at this percentile (0 to 100); empty: none.
#[must_use]
pub fn assigned(ids: &BuildIds, percentile: f64) -> &str {
    let rule = assignments(ids).find(|rule| percentile < f64::from(percentage(rule)));
    let build = rule.map(|rule| &rule.target_build_id).or_else(|| ids.sets.last()?.build_ids.last());
    successor(ids, build.map_or("", String::as_str))
}

/// The percentage of each assignment rule.
pub(super) fn percentages(ids: &BuildIds) -> impl Iterator<Item = f32> {
    assignments(ids).map(percentage)
}

/// The builds that get new runs.
#[must_use]
pub fn active(ids: &BuildIds) -> Vec<&str> {
    let percentiles = assignments(ids).map(percentage).chain([0.0]).filter(|percentile| *percentile < 100.0);
    percentiles.map(|percentile| assigned(ids, percentile.into())).collect()
}

/// The build that gets the tasks of a run of `build`.
#[must_use]
pub fn successor<'a>(ids: &'a BuildIds, build: &'a str) -> &'a str {
    newest_compatible(ids, build).or_else(|| chain(ids, build).last()).unwrap_or(build)
}

/// The default build of the set that contains `build`.
#[must_use]
pub fn newest_compatible<'a>(ids: &'a BuildIds, build: &str) -> Option<&'a str> {
    ids.sets[set_index(ids, build)?].build_ids.last().map(String::as_str)
}

/// The index of the set that contains `build`.
#[must_use]
pub fn set_index(ids: &BuildIds, build: &str) -> Option<usize> {
    ids.sets.iter().position(|set| set.build_ids.iter().any(|id| id == build))
}

/// The successive targets of the redirect rules that start at `build`. Terminates even if the rules form a cycle.
pub fn chain<'a>(ids: &'a BuildIds, build: &'a str) -> impl Iterator<Item = &'a str> {
    let next = |from: &&str| redirects(ids).find(|(source, _)| source == from).map(|(_, target)| target);
    successors(Some(build), next).skip(1).take(MAX_CHAIN_LENGTH + 1)
}

/// The maximum length of a chain of redirect rules.
pub const MAX_CHAIN_LENGTH: usize = 50;
