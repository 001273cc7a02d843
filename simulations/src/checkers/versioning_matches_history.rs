//! A run's history determines its worker version. Its description, its visibility record and its tasks agree with that.
#![allow(deprecated, reason = "older workers and callers still use these fields")]

use proto::temporal::api::{
    enums::v1::VersioningBehavior as Behavior,
    history::v1::history_event::Attributes as E,
    workflow::v1::{VersioningOverride, WorkflowExecutionInfo, versioning_override::Override},
};
use replicator::{
    namespace::Namespace,
    routing::{Affinity, Version},
    workflow::{MutableState, views::describe::describe},
};

use super::{
    Checker, Finding, Observation, Replay,
    verdict::{Verdict, require, same},
};
use crate::exemption::Exemptions;

/// Stateless.
pub(super) struct VersioningMatchesHistory;

impl Checker for VersioningMatchesHistory {
    fn invariant(&self) -> &'static str {
        "a run's worker version matches its history"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Decided { after, replay, .. } = seen else { return Ok(()) };
        check(after, replay).map_err(|text| Finding::of(&after.run, text))
    }
}

/// The versioning state according to a history.
#[derive(Default)]
struct Expected {
    behavior: Behavior,
    version: Option<Version>,
    overridden: Option<Override>,
    /// The build id assigned by build-id rules.
    build: String,
    prefers_ramp: bool,
    /// Whether any of the above was ever set, and whether a worker has completed a task.
    had_version: bool,
    has_begun: bool,
    /// The most recent versions that have completed a task.
    used: Vec<String>,
    /// The first completion by each build: its checksum, its build id and the event.
    points: Vec<(String, String, i64)>,
}

impl Expected {
    fn of(replay: &Replay<'_>) -> Result<Self, String> {
        let (start, mut expected) = (replay.start()?, Self::default());
        let kind = |given: &Option<VersioningOverride>| given.clone().and_then(|given| given.r#override);
        if let Some(upgrade) = &start.inherited_auto_upgrade_info {
            expected.behavior = Behavior::AutoUpgrade;
            expected.version = upgrade.source_deployment_version.as_ref().map(Version::from);
            expected.prefers_ramp =
                upgrade.continue_as_new_initial_versioning_behavior().as_str_name().contains("RAMPING");
        }
        if let Some(pinned) = &start.inherited_pinned_version {
            (expected.behavior, expected.version) = (Behavior::Pinned, Some(pinned.into()));
        }
        (expected.overridden, expected.build) = (kind(&start.versioning_override), start.inherited_build_id.clone());
        for point in start.prev_auto_reset_points.iter().flat_map(|all| &all.points) {
            let event = point.first_workflow_task_completed_id;
            expected.points.push((point.binary_checksum.clone(), point.build_id.clone(), event));
        }
        expected.has_begun = 0 < replay.last_seen_event && !replay.attributes.keys().any(|name| *name == "BuildIds");
        for event in &replay.events {
            expected.had_version |= expected.has_version();
            match &event.attributes {
                Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(a)) => {
                    expected.overridden.take_if(|_| a.unset_versioning_override);
                    expected.overridden = kind(&a.versioning_override).or(expected.overridden);
                }
                Some(E::WorkflowTaskStartedEventAttributes(a)) if a.target_worker_deployment_version_changed => {
                    require(
                        expected.behavior == Behavior::Pinned && expected.overridden.is_none(),
                        "only a pinned run is notified of a newer version",
                    )?;
                }
                Some(E::WorkflowTaskCompletedEventAttributes(a)) => {
                    let (worker, stamp) = (a.deployment_version.as_ref(), a.worker_version.clone().unwrap_or_default());
                    let is_versioned = a.versioning_behavior() != Behavior::Unspecified;
                    (expected.behavior, expected.prefers_ramp) = (a.versioning_behavior(), false);
                    expected.version = worker.filter(|_| is_versioned).map(Version::from);
                    let name = expected.version.as_ref().map(Version::to_string);
                    expected.used.extend(name.filter(|name| !expected.used.contains(name)));
                    expected.used.drain(..expected.used.len().saturating_sub(20));
                    expected.build =
                        if stamp.use_versioning && !is_versioned { stamp.build_id.clone() } else { "".into() };
                    let is_used = |once: &mut Override| {
                        matches!(once, Override::OneTime(once)
                        if once.target_deployment_version.as_ref() == worker)
                    };
                    expected.overridden.take_if(is_used);
                    let id = expected.version.as_ref().map_or(stamp.build_id, |version| version.build().into());
                    if !expected
                        .points
                        .iter()
                        .any(|(checksum, known, _)| (checksum, known) == (&a.binary_checksum, &id))
                    {
                        expected.points.push((a.binary_checksum.clone(), id, event.event_id));
                    }
                }
                _ => {}
            }
        }
        expected.had_version |= expected.has_version();
        Ok(expected)
    }

    fn has_version(&self) -> bool {
        self.behavior != Behavior::Unspecified || self.overridden.is_some() || !self.build.is_empty()
    }

    /// The version of an operator's override.
    fn override_version(&self) -> Option<Version> {
        match self.overridden.as_ref()? {
            Override::Pinned(pinned) => pinned.version.as_ref().map(Version::from),
            Override::OneTime(once) => once.target_deployment_version.as_ref().map(Version::from),
            Override::AutoUpgrade(_) => None,
        }
    }

    /// The override as callers see it, with the deprecated fields that older callers read.
    fn described_override(&self) -> Option<VersioningOverride> {
        let (behavior, pinned) = match self.overridden.as_ref()? {
            Override::Pinned(_) => (Behavior::Pinned, self.override_version()),
            Override::AutoUpgrade(_) => (Behavior::AutoUpgrade, None),
            Override::OneTime(_) => (Behavior::Unspecified, None),
        };
        Some(VersioningOverride {
            r#override: self.overridden.clone(),
            behavior: behavior.into(),
            pinned_version: pinned.as_ref().map(Version::dotted).unwrap_or_default(),
            ..VersioningOverride::default()
        })
    }

    fn affinity(&self) -> Affinity {
        match self.version.clone() {
            _ if self.overridden.is_some() => self.override_version().map_or(Affinity::Target, Affinity::Pinned),
            _ if !self.build.is_empty() => Affinity::Build(Version::from_build_id(&self.build)),
            _ if self.prefers_ramp => Affinity::Ramp,
            Some(version) if self.behavior == Behavior::Pinned => Affinity::Pinned(version),
            _ => Affinity::Target,
        }
    }
}

fn check(state: &MutableState, replay: &Replay<'_>) -> Verdict {
    let expected = Expected::of(replay)?;
    same("its task affinity", state.affinity(), expected.affinity())?;
    let namespace = Namespace::local(state.run.workflow.namespace, "", "".into(), Default::default());
    let info = describe(state, &namespace, replay.began.0).workflow_execution_info.unwrap_or_default();
    let points = info.auto_reset_points.iter().flat_map(|all| &all.points);
    let points =
        points.map(|it| (it.binary_checksum.clone(), it.build_id.clone(), it.first_workflow_task_completed_id));
    same(
        "its auto-reset points",
        &*points.collect::<Vec<_>>(),
        &expected.points[expected.points.len().saturating_sub(20)..],
    )?;
    let shown = info.versioning_info.clone().unwrap_or_default();
    same(
        "its version",
        (shown.behavior(), shown.deployment_version.as_ref().map(Version::from), &shown.version),
        (
            expected.behavior,
            expected.version.clone(),
            &expected.version.as_ref().map(Version::dotted).unwrap_or_default(),
        ),
    )?;
    same(
        "its builds",
        [&info.assigned_build_id, &info.inherited_build_id],
        [&expected.build, &replay.start()?.inherited_build_id],
    )?;
    if state.local.buffered.is_empty() {
        same("its override", shown.versioning_override, expected.described_override())?;
    }
    check_search_attributes(&expected, &info)
}

/// Checks the search attributes by which operators find the runs of a version.
fn check_search_attributes(expected: &Expected, info: &WorkflowExecutionInfo) -> Verdict {
    let attribute = |name: &str| {
        let payload = info.search_attributes.as_ref().and_then(|all| all.indexed_fields.get(name));
        payload.map(|payload| String::from_utf8_lossy(&payload.data).replace(['"', '[', ']'], "")).unwrap_or_default()
    };
    require(
        expected.had_version || !expected.has_begun || attribute("BuildIds").starts_with("unversioned"),
        "visibility shows it as unversioned",
    )?;
    let Some(version) = expected.override_version().or(expected.version.clone()) else {
        same("its deployment", &*info.worker_deployment_name, "")?;
        return same("its version in visibility", attribute("TemporalWorkerDeploymentVersion"), String::new());
    };
    let is_pinned = matches!(expected.affinity(), Affinity::Pinned(_));
    same(
        "its deployment",
        [&*info.worker_deployment_name, &attribute("TemporalWorkerDeployment")],
        [version.deployment(); 2],
    )?;
    same("its version in visibility", attribute("TemporalWorkerDeploymentVersion"), version.to_string())?;
    same(
        "whether visibility shows it as pinned",
        attribute("TemporalWorkflowVersioningBehavior") == "Pinned",
        is_pinned,
    )?;
    same(
        "whether its build ids name the pinned version",
        attribute("BuildIds") == format!("pinned:{version}"),
        is_pinned,
    )?;
    same("its used versions in visibility", attribute("TemporalUsedWorkerDeploymentVersions"), expected.used.join(","))
}
