//! Converts the user data of Temporal's task queues: their versioning rules, rate limits and worker deployments.
//!
//! Temporal stores a deployment's routing with each task queue that one of its versions polls, so a deployment is
//! assembled from several of them.

use alloc::vec::Vec;

use proto::{
    meridian::routing::v1::{BuildIds, Deployment, Queue, Queues, Record},
    temporal::{
        api::{
            deployment::v1::RoutingConfig,
            enums::v1::TaskQueueType,
            taskqueue::v1::{
                CompatibleVersionSet, TimestampedBuildIdAssignmentRule, TimestampedCompatibleBuildIdRedirectRule,
            },
        },
        server::api::{
            clock::v1::HybridLogicalClock,
            deployment::v1::DeploymentVersionData,
            persistence::v1::{DeploymentData, TaskQueueUserData, VersioningData, build_id::State},
        },
    },
};

use super::{Entry, Version, next_change_time};
use crate::time::Timestamp;

/// Replaces what a record has of a task queue by Temporal's user data.
pub fn apply_user_data(record: &mut Record, queue: &str, data: &TaskQueueUserData, now: Timestamp) {
    let configs = data.per_type.iter().filter(|(_, of_type)| of_type.config.is_some());
    let types = configs.map(|(kind, of_type)| (*kind, Queue { config: of_type.config.clone(), changed: 0 })).collect();
    let theirs = Queues { types, build_ids: data.versioning_data.as_ref().map(build_ids) };
    if theirs != Queues::default() {
        apply_queues(record.queues.entry(queue.into()).or_default(), theirs, now);
    }
    for (number, of_type) in &data.per_type {
        if let (Ok(kind), Some(deployments)) = (TaskQueueType::try_from(*number), &of_type.deployment_data) {
            apply_deployments(record, (kind, queue), deployments, now);
        }
    }
}

/// Replaces the settings of a task queue by those that Temporal has.
pub fn apply_queues(known: &mut Queues, theirs: Queues, now: Timestamp) {
    if let Some(BuildIds { assignments, redirects, sets, .. }) = theirs.build_ids {
        let known = known.build_ids.get_or_insert_default();
        let next = BuildIds { assignments, redirects, sets, ..known.clone() };
        if next != *known {
            *known = BuildIds { changed: next_change_time(known.changed, now), ..next };
        }
    }
    for (kind, Queue { config, .. }) in theirs.types {
        let known = known.types.entry(kind).or_default();
        if known.config != config {
            *known = Queue { config, changed: next_change_time(known.changed, now) };
        }
    }
}

/// Takes over Temporal's description of a deployment. Versions that only this cluster knows stay.
pub fn apply_deployment(known: &mut Deployment, theirs: Deployment, now: Timestamp) {
    for (id, theirs) in theirs.builds {
        let build = known.builds.entry(id).or_default().create(now);
        (build.created, build.metadata) = (theirs.created.or(build.created), theirs.metadata);
        theirs.queues.into_iter().for_each(|(queue, kinds)| *build.queues.entry(queue).or_default() |= kinds);
    }
    let is_current =
        |config: &RoutingConfig| known.routing.as_ref().is_none_or(|it| it.revision_number <= config.revision_number);
    if let Some(config) = theirs.routing.filter(is_current) {
        set_routing(known, config, now);
    }
    known.careers.extend(theirs.careers);
    (known.created, known.manager, known.modifier) =
        (theirs.created.or(known.created), theirs.manager, theirs.modifier);
}

fn build_ids(rules: &VersioningData) -> BuildIds {
    let time = |clock: Option<HybridLogicalClock>| clock.map(|clock| Timestamp::from_millis(clock.wall_clock).into());
    let assignments = rules.assignment_rules.iter().filter(|rule| rule.delete_timestamp.is_none());
    let redirects = rules.redirect_rules.iter().filter(|rule| rule.delete_timestamp.is_none());
    let sets = rules.version_sets.iter().map(|set| {
        let active = set.build_ids.iter().filter(|build| build.state() == State::Active);
        CompatibleVersionSet { build_ids: active.map(|build| build.id.clone()).collect() }
    });
    BuildIds {
        assignments: assignments
            .map(|it| TimestampedBuildIdAssignmentRule {
                rule: it.rule.clone(),
                create_time: time(it.create_timestamp),
            })
            .collect(),
        redirects: redirects
            .map(|it| TimestampedCompatibleBuildIdRedirectRule {
                rule: it.rule.clone(),
                create_time: time(it.create_timestamp),
            })
            .collect(),
        sets: sets.filter(|set| !set.build_ids.is_empty()).collect(),
        ..BuildIds::default()
    }
}

fn apply_deployments(record: &mut Record, (kind, queue): (TaskQueueType, &str), data: &DeploymentData, now: Timestamp) {
    // Releases before 1.30 store the routing with each version.
    let old: Vec<_> = data.versions.iter().filter_map(|it| Some((it.version.as_ref()?, it))).collect();
    for (id, version) in &old {
        Version::new(&id.deployment_name, &id.build_id).register_poller(record, kind, queue, now);
        let deployment = record.deployments.entry(id.deployment_name.clone()).or_default();
        let config = with_version(
            deployment.routing.clone().unwrap_or_default(),
            Version::new(&id.deployment_name, &id.build_id),
            version,
        );
        set_routing(deployment, config, now);
    }
    for (name, theirs) in &data.deployments_data {
        for (build, version) in &theirs.versions {
            if version.deleted {
                let known = record.deployments.get_mut(name).and_then(|deployment| deployment.builds.get_mut(build));
                known.into_iter().for_each(Entry::delete);
            } else {
                Version::new(name, build).register_poller(record, kind, queue, now);
            }
        }
        if let Some((deployment, config)) = record.deployments.get_mut(name).zip(theirs.routing_config.clone()) {
            // Each task queue gets a change at another time.
            if deployment.routing.as_ref().is_none_or(|known| known.revision_number <= config.revision_number) {
                set_routing(deployment, config, now);
            }
        }
    }
}

/// A deployment's routing after what one of its versions says of itself, unless that is outdated.
fn with_version(mut config: RoutingConfig, version: Version, data: &DeploymentVersionData) -> RoutingConfig {
    let (id, changed) = (Some(version.to_wire()), data.routing_update_time);
    let is_newer = |known: Option<prost_types::Timestamp>| known.map(Timestamp::from) <= changed.map(Timestamp::from);
    let is_current = data.current_since_time.is_some();
    if is_newer(config.current_version_changed_time) && (is_current || config.current_deployment_version == id) {
        config.current_deployment_version = id.clone().filter(|_| is_current);
        config.current_version_changed_time = changed;
    }
    let is_ramping = data.ramping_since_time.is_some();
    if is_newer(config.ramping_version_percentage_changed_time)
        && (is_ramping || config.ramping_deployment_version == id)
    {
        config.ramping_deployment_version = id.filter(|_| is_ramping);
        config.ramping_version_percentage = if is_ramping { data.ramp_percentage } else { 0.0 };
        config.ramping_version_changed_time = data.ramping_since_time.or(changed);
        config.ramping_version_percentage_changed_time = changed;
    }
    config
}

/// Sets a deployment's routing, and notes which of its versions begin or cease to receive new runs.
fn set_routing(deployment: &mut Deployment, config: RoutingConfig, now: Timestamp) {
    let before = deployment.routing.clone().unwrap_or_default();
    if before == config {
        return;
    }
    let active = |config: &RoutingConfig| {
        let versions = config.current_deployment_version.iter().chain(&config.ramping_deployment_version);
        versions.map(|version| version.build_id.clone()).collect::<Vec<_>>()
    };
    let (was_active, is_active, time) = (active(&before), active(&config), Some(now.into()));
    for build in was_active.iter().chain(&is_active) {
        let career = deployment.careers.entry(build.clone()).or_default();
        career.first_active = career.first_active.or(time);
        career.last_deactivated = time.filter(|_| !is_active.contains(build));
        career.changed = time;
    }
    (deployment.stamp, deployment.routing) = (deployment.next_stamp(now), Some(config));
}
