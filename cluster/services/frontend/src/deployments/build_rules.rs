//! Changes the build-id rules of a task queue. After an error the caller discards the record.

use proto::{
    meridian::routing::v1::BuildIds,
    temporal::api::{
        taskqueue::v1::{
            BuildIdAssignmentRule, CompatibleBuildIdRedirectRule, RampByPercentage, TimestampedBuildIdAssignmentRule,
            TimestampedCompatibleBuildIdRedirectRule, build_id_assignment_rule::Ramp,
        },
        workflowservice::v1::update_worker_versioning_rules_request::Operation,
    },
};
use replicator::{
    routing::build_ids::{MAX_CHAIN_LENGTH, assignments, chain, percentage, redirects, set_index},
    time::Timestamp,
};

use super::changes::failed_precondition;
use crate::{errors::Error, validation};

pub(crate) fn change(ids: &mut BuildIds, operation: Operation, now: Timestamp) -> Result<(), Error> {
    let had_full = assignments(ids).any(is_fully_ramped) || ids.has_lost_full_rule;
    // As in Temporal, once a queue has had a fully ramped rule, every removal that leaves none needs force.
    let is_removal = matches!(operation, Operation::ReplaceAssignmentRule(_) | Operation::DeleteAssignmentRule(_));
    let mut needs_full = had_full && is_removal;
    match operation {
        Operation::InsertAssignmentRule(insert) => {
            let at = index(insert.rule_index, usize::MAX)?.min(ids.assignments.len());
            ids.assignments.insert(at, assignment(insert.rule, now)?);
        }
        Operation::ReplaceAssignmentRule(replace) => {
            let at = index(replace.rule_index, ids.assignments.len())?;
            ids.assignments[at] = assignment(replace.rule, now)?;
            needs_full &= !replace.force;
        }
        Operation::DeleteAssignmentRule(delete) => {
            ids.assignments.remove(index(delete.rule_index, ids.assignments.len())?);
            needs_full &= !delete.force;
        }
        Operation::CommitBuildId(commit) => {
            let stays =
                |rule: &BuildIdAssignmentRule| !is_fully_ramped(rule) && rule.target_build_id != commit.target_build_id;
            ids.assignments.retain(|entry| entry.rule.as_ref().is_some_and(stays));
            let ramp = Some(Ramp::PercentageRamp(RampByPercentage { ramp_percentage: 100.0 }));
            let rule = BuildIdAssignmentRule { target_build_id: commit.target_build_id, ramp };
            ids.assignments.push(assignment(Some(rule), now)?);
        }
        Operation::AddCompatibleRedirectRule(add) => redirect(ids, add.rule.unwrap_or_default(), now)?,
        Operation::ReplaceCompatibleRedirectRule(replace) => {
            let rule = replace.rule.unwrap_or_default();
            remove_redirect(ids, &rule.source_build_id)?;
            redirect(ids, rule, now)?;
        }
        Operation::DeleteCompatibleRedirectRule(delete) => remove_redirect(ids, &delete.source_build_id)?,
    }
    let has_full = assignments(ids).any(is_fully_ramped);
    ids.has_lost_full_rule = had_full && !has_full && !ids.assignments.is_empty();
    if needs_full && !has_full {
        return Err(failed_precondition(
            "no fully ramped assignment rule would remain: set force if new runs should go to unversioned \
                 workers",
        ));
    }
    Ok(())
}

/// Rejects inconsistent rules and version sets.
pub(crate) fn check(ids: &BuildIds) -> Result<(), Error> {
    let targets = assignments(ids).map(|rule| rule.target_build_id.as_str());
    let mut named = redirects(ids).flat_map(<[&str; 2]>::from).chain(targets);
    if let Some(build) = named.find(|build| set_index(ids, build).is_some()) {
        return Err(failed_precondition(format!("build {build:?} cannot be both in a rule and in a version set")));
    }
    for (source, _) in redirects(ids) {
        if assignments(ids).any(|rule| rule.target_build_id == source && !is_fully_ramped(rule)) {
            return Err(failed_precondition(format!("build {source:?} cannot both have a ramp and be redirected")));
        }
        if MAX_CHAIN_LENGTH < chain(ids, source).count() {
            return Err(failed_precondition(format!(
                "redirects from {source:?} would form a cycle, or a chain longer than {MAX_CHAIN_LENGTH}"
            )));
        }
    }
    Ok(())
}

fn is_fully_ramped(rule: &BuildIdAssignmentRule) -> bool {
    100.0 <= percentage(rule)
}

fn index(given: i32, end: usize) -> Result<usize, Error> {
    let index = usize::try_from(given).ok().filter(|index| *index < end);
    index.ok_or_else(|| Error::invalid(format!("rule_index {given} is out of bounds")))
}

fn assignment(rule: Option<BuildIdAssignmentRule>, now: Timestamp) -> Result<TimestampedBuildIdAssignmentRule, Error> {
    let rule = rule.unwrap_or_default();
    validation::build_id(&rule.target_build_id)?;
    if !(0.0..=100.0).contains(&percentage(&rule)) {
        return Err(Error::invalid("ramp_percentage must be between 0 and 100"));
    }
    Ok(TimestampedBuildIdAssignmentRule { rule: Some(rule), create_time: Some(now.into()) })
}

fn redirect(ids: &mut BuildIds, rule: CompatibleBuildIdRedirectRule, now: Timestamp) -> Result<(), Error> {
    validation::build_id(&rule.source_build_id)?;
    validation::build_id(&rule.target_build_id)?;
    if let Some(target) = chain(ids, &rule.source_build_id).next() {
        return Err(Error::already_exists(format!("source_build_id is already redirected to {target:?}")));
    }
    ids.redirects
        .insert(0, TimestampedCompatibleBuildIdRedirectRule { rule: Some(rule), create_time: Some(now.into()) });
    Ok(())
}

fn remove_redirect(ids: &mut BuildIds, build: &str) -> Result<(), Error> {
    let at = redirects(ids).position(|(source, _)| source == build);
    ids.redirects.remove(at.ok_or_else(|| Error::not_found("no redirect rule has this source_build_id"))?);
    Ok(())
}
