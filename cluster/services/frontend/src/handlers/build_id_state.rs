//! The build ids of a task queue and the related dynamic settings, shared by updates and reachability.

use std::time::Duration;

use config::Setting;
use proto::{meridian::routing::v1::BuildIds, temporal::api::taskqueue::v1::TaskQueue};
use replicator::time::Timestamp;

use super::Call;
use crate::{errors::Error, frontend::Frontend, validation};

pub(super) fn queue_build_ids(frontend: &Frontend, call: Call<'_>, queue: &str) -> Result<BuildIds, Error> {
    validation::task_queue(Some(&TaskQueue { name: queue.into(), ..TaskQueue::default() }), call.sizes)?;
    Ok(frontend.namespaces.routing(call.id()).build_ids(queue).cloned().unwrap_or_default())
}

/// The start of the grace period. Visibility may lack runs of a build that was assigned new runs after this time.
pub(super) fn grace_period_start(frontend: &Frontend, call: Call<'_>) -> Timestamp {
    let grace = (frontend.limits)(Setting::ReachabilityGrace, &call.namespace.name);
    frontend.now() - grace.map_or(DEFAULT_GRACE_PERIOD, |millis| Duration::from_millis(millis.into()))
}

/// A feature flag, and the error message that callers get while it is off.
pub(super) struct FeatureFlag(Setting, &'static str);

impl FeatureFlag {
    pub(super) fn require(&self, frontend: &Frontend, call: Call<'_>) -> Result<(), Error> {
        if frontend.is_enabled(self.0, &call.namespace.name) { Ok(()) } else { Err(Error::NotAllowed(self.1)) }
    }
}

pub(super) const RULES: FeatureFlag = FeatureFlag(
    Setting::BuildIdRules,
    "Build-id rules are disabled. Use worker deployments, or set frontend.workerVersioningRuleAPIs.",
);

pub(super) const SETS: FeatureFlag = FeatureFlag(
    Setting::BuildIdSets,
    "Version sets are disabled. Use worker deployments, or set frontend.workerVersioningDataAPIs.",
);

const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(180);
