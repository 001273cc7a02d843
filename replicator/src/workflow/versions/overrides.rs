//! Versioning overrides: a version that a caller sets for a run, regardless of what its workers report.

#![allow(deprecated, reason = "callers still use the older fields")]

use alloc::{format, string::String};

use proto::temporal::api::{
    enums::v1::{TaskQueueType, VersioningBehavior as Behavior},
    workflow::v1::{
        VersioningOverride,
        versioning_override::{Override, PinnedOverride, PinnedOverrideBehavior},
    },
};

use crate::{
    io::Failure,
    routing::{Routing, Version},
    workflow::transaction::draft::Draft,
};

/// Convert an override to the newest form of the API. A pinned override without a version pins to the `present` one.
pub(in crate::workflow) fn normalize(
    given: &VersioningOverride,
    present: Option<Version>,
) -> Result<VersioningOverride, String> {
    let pin = |version: Option<Version>| {
        let version = version.as_ref().map(Version::to_wire);
        Override::Pinned(PinnedOverride { behavior: PinnedOverrideBehavior::Pinned.into(), version })
    };
    let kind = match (&given.r#override, given.behavior()) {
        (Some(Override::Pinned(pinned)), _) if pinned.behavior() == PinnedOverrideBehavior::Unspecified => {
            return Err("versioning_override.pinned.behavior is required".into());
        }
        (Some(Override::Pinned(_)), _) => pin(version(given).or(present)),
        (Some(Override::AutoUpgrade(false)) | None, Behavior::Unspecified) => {
            return Err("versioning_override has no behavior".into());
        }
        (Some(kind), _) => kind.clone(),
        (None, Behavior::Pinned) => pin(Version::parse(&given.pinned_version)),
        (None, Behavior::AutoUpgrade) => Override::AutoUpgrade(true),
    };
    let needs_version = !matches!(kind, Override::AutoUpgrade(_));
    let normal = VersioningOverride { r#override: Some(kind), ..VersioningOverride::default() };
    let is_valid = |version: Version| {
        !version.build().is_empty() && !version.deployment().is_empty() && !version.deployment().contains([':', '.'])
    };
    if needs_version && !version(&normal).is_some_and(is_valid) {
        return Err("versioning_override needs the name of a deployment and a build id".into());
    }
    Ok(normal)
}

/// The version that an override in the newest form names.
pub(in crate::workflow) fn version(given: &VersioningOverride) -> Option<Version> {
    match given.r#override.as_ref()? {
        Override::Pinned(pinned) => pinned.version.as_ref().map(Version::from),
        Override::OneTime(once) => once.target_deployment_version.as_ref().map(Version::from),
        Override::AutoUpgrade(_) => None,
    }
}

/// The behavior that an override forces on the run.
pub(in crate::workflow) fn behavior(given: &VersioningOverride) -> Behavior {
    match given.r#override {
        Some(Override::Pinned(_)) => Behavior::Pinned,
        Some(Override::AutoUpgrade(_)) => Behavior::AutoUpgrade,
        Some(Override::OneTime(_)) | None => Behavior::Unspecified,
    }
}

/// The override with the deprecated fields filled in as well.
pub(in crate::workflow) fn with_deprecated_fields(given: &VersioningOverride) -> VersioningOverride {
    let pinned = version(given).filter(|_| behavior(given) == Behavior::Pinned);
    let pinned_version = pinned.map(|version| version.dotted()).unwrap_or_default();
    VersioningOverride { behavior: behavior(given).into(), pinned_version, ..given.clone() }
}

/// Reject an override whose version has no worker that polled the task queue.
pub(in crate::workflow) fn check_polled(
    given: &VersioningOverride,
    routing: &Routing,
    queue: &str,
) -> Result<(), String> {
    match version(given).filter(|version| !routing.polls(version, TaskQueueType::Workflow, queue)) {
        Some(version) => {
            Err(format!("versioning_override: no worker of version '{version}' has polled task queue '{queue}'"))
        }
        None => Ok(()),
    }
}

impl Draft<'_> {
    /// Reject an override that a run on this task queue cannot have.
    pub(in crate::workflow) fn check_override(
        &self,
        given: Option<&VersioningOverride>,
        queue: &str,
    ) -> Result<(), Failure> {
        let Some(given) = given else { return Ok(()) };
        let given = normalize(given, None).map_err(Failure::InvalidArgument)?;
        check_polled(&given, self.routing, queue).map_err(Failure::FailedPrecondition)
    }
}
