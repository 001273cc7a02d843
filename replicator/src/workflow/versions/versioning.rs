//! Which worker version a run is assigned to, and what its children and successor runs inherit.
//!
//! All of this is derived from events, so a pinned run stays on its version even in a cluster that does not know the
//! deployment.

#![allow(deprecated, reason = "build-id rules and sets still use these fields")]

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
};

use proto::{
    meridian::routing::v1::Versioning,
    temporal::api::{
        command::v1::ContinueAsNewWorkflowExecutionCommandAttributes,
        deployment::v1::InheritedAutoUpgradeInfo,
        enums::v1::{ContinueAsNewVersioningBehavior as Next, TaskQueueType::Workflow, VersioningBehavior as Behavior},
        history::v1::{
            DeclinedTargetVersionUpgrade, StartChildWorkflowExecutionInitiatedEventAttributes as ChildInitiated,
            WorkflowExecutionOptionsUpdatedEventAttributes as OptionsUpdated,
            WorkflowExecutionStartedEventAttributes as Started, WorkflowTaskCompletedEventAttributes as Completed,
        },
        workflow::v1::{VersioningOverride, WorkflowExecutionVersioningInfo},
    },
};

use super::overrides;
use crate::{
    history::event::Attributes,
    ids::EventId,
    routing::{Affinity, Routing, Version},
    search::value::{keyword, keywords},
    workflow::{
        MutableState,
        activities::activity::Activity,
        state::execution::{Execution, Payloads},
        transaction::draft::Transition,
    },
};

/// The initial versioning state, from the started event.
pub(in crate::workflow) fn begin(start: &Started) -> Option<Box<Versioning>> {
    let upgrade = start.inherited_auto_upgrade_info.as_ref();
    let (behavior, version) = match (&start.inherited_pinned_version, upgrade) {
        (Some(pinned), _) => (Behavior::Pinned, Some(pinned.clone())),
        (None, Some(upgrade)) => (Behavior::AutoUpgrade, upgrade.source_deployment_version.clone()),
        (None, None) if start.versioning_override.is_some() || !start.inherited_build_id.is_empty() => {
            (Behavior::Unspecified, None)
        }
        (None, None) => return None,
    };
    Some(Box::new(Versioning {
        behavior: behavior.into(),
        version,
        overridden: start.versioning_override.clone(),
        build_id: start.inherited_build_id.clone(),
        prefers_ramp: upgrade
            .is_some_and(|info| info.continue_as_new_initial_versioning_behavior() == Next::UseRampingVersion),
        ..Versioning::default()
    }))
}

/// The worker version that a run's tasks should go to.
pub(in crate::workflow) fn affinity(versioning: Option<&Versioning>) -> Affinity {
    let Some(versioning) = versioning else { return Affinity::Target };
    let pinned = match &versioning.overridden {
        Some(overridden) => overrides::version(overridden),
        _ if !versioning.build_id.is_empty() => {
            return Affinity::Build(Version::from_build_id(&versioning.build_id));
        }
        _ if versioning.prefers_ramp => return Affinity::Ramp,
        _ => versioning.version.as_ref().filter(|_| versioning.behavior() == Behavior::Pinned).map(Version::from),
    };
    pinned.map_or(Affinity::Target, Affinity::Pinned)
}

/// A child or successor run inherits the version of the run on `queue` that starts it, if that version polls its task
/// queue.
pub(in crate::workflow) fn inherit(
    new_run: &mut Started,
    from: &Versioning,
    queue: &str,
    routing: &Routing,
    initial_behavior: Next,
) {
    new_run.inherited_build_id.clone_from(&from.build_id);
    let own = new_run.task_queue.as_ref().map_or("", |queue| &queue.name);
    let polls = |version: &Version| own == queue || routing.polls(version, Workflow, own);
    let (behavior, version) = effective(from);
    let Some(version) = version.filter(polls) else { return };
    if new_run.versioning_override.is_none() {
        new_run.versioning_override =
            from.overridden.clone().filter(|given| overrides::behavior(given) == Behavior::Pinned);
    }
    if behavior == Behavior::Pinned && initial_behavior == Next::Unspecified {
        new_run.inherited_pinned_version = Some(version.to_wire());
    } else {
        let config = routing.deployment(version.deployment()).and_then(|deployment| deployment.routing.as_ref());
        new_run.inherited_auto_upgrade_info = Some(InheritedAutoUpgradeInfo {
            source_deployment_version: Some(version.to_wire()),
            source_deployment_revision_number: config.map_or(0, |config| config.revision_number),
            continue_as_new_initial_versioning_behavior: initial_behavior.into(),
        });
    }
}

/// The effective behavior and version, after any override.
fn effective(versioning: &Versioning) -> (Behavior, Option<Version>) {
    let overridden = versioning.overridden.as_ref();
    let forced = overridden.map(overrides::behavior).filter(|behavior| *behavior != Behavior::Unspecified);
    let version = overridden.and_then(overrides::version).or_else(|| versioning.version.as_ref().map(Version::from));
    (forced.unwrap_or(versioning.behavior()), version)
}

/// The override that an event sets or removes.
fn change_of(updated: &OptionsUpdated) -> Option<Option<&VersioningOverride>> {
    let set = updated.versioning_override.as_ref();
    (set.is_some() || updated.unset_versioning_override).then_some(set)
}

impl Execution {
    /// Record the version and versioning behavior that a worker reports when it completes a workflow task.
    pub(in crate::workflow) fn record_version(&mut self, event: EventId, completed: &Completed) {
        let is_versioned = completed.versioning_behavior() != Behavior::Unspecified;
        let build = Version::from_stamp(completed.worker_version.as_ref()).filter(|_| !is_versioned);
        if !is_versioned && build.is_none() && self.versioning.is_none() {
            return;
        }
        let versioning = self.versioning.get_or_insert_default();
        let before = versioning.clone();
        versioning.behavior = completed.versioning_behavior;
        versioning.version = completed.deployment_version.clone().filter(|_| is_versioned);
        versioning.prefers_ramp = false;
        versioning.build_id = build.as_ref().map_or("", Version::build).into();
        let version = completed.deployment_version.as_ref().map(Version::from);
        // A one-time override is consumed.
        versioning.overridden.take_if(|given| {
            overrides::behavior(given) == Behavior::Unspecified && overrides::version(given) == version
        });
        let name = version.filter(|_| is_versioned).map(|version| version.to_string());
        if let Some(name) = name.filter(|name| !versioning.used.contains(name)) {
            versioning.used.push(name);
            versioning.used.drain(..versioning.used.len().saturating_sub(MAX_USED_VERSIONS));
        }
        if *versioning != before {
            versioning.changed = event.0;
        }
    }

    pub(in crate::workflow) fn record_override(&mut self, event: EventId, updated: &OptionsUpdated) {
        if let Some(given) = change_of(updated).filter(|given| given.is_some() || self.versioning.is_some()) {
            let versioning = self.versioning.get_or_insert_default();
            (versioning.overridden, versioning.changed) = (given.cloned(), event.0);
        }
    }

    /// The run's effective worker version.
    pub(in crate::workflow) fn worker_version(&self) -> Option<Version> {
        effective(self.versioning.as_deref()?).1
    }

    /// The build id assigned to the run by rules or version sets; empty if none.
    pub(in crate::workflow) fn build_id(&self) -> &str {
        self.versioning.as_ref().map_or("", |versioning| &versioning.build_id)
    }

    /// The versioning state that a child inherits. It gets a build id from rules or version sets only if its parent
    /// asks for that.
    pub(in crate::workflow) fn versioning_for(&self, child: &ChildInitiated) -> Option<Versioning> {
        let build_id = if child.inherit_build_id { self.build_id() } else { "" }.into();
        Some(Versioning { build_id, ..self.versioning.as_deref()?.clone() })
    }

    /// Add the versioning search attributes for visibility.
    pub(in crate::workflow) fn add_version_search_attributes(&self, fields: &mut Payloads) {
        let Some(versioning) = &self.versioning else { return };
        let mut set_field = |name: &str, value| fields.insert(name.into(), value);
        if !versioning.used.is_empty() {
            set_field("TemporalUsedWorkerDeploymentVersions", keywords(versioning.used.iter().map(String::as_str)));
        }
        if !versioning.build_id.is_empty() {
            let used = self.builds.iter().map(|build| format!("versioned:{}", build.id));
            let values = super::builds::distinct([format!("assigned:{}", versioning.build_id)].into_iter().chain(used));
            set_field("BuildIds", keywords(values.iter().map(String::as_str)));
        }
        let (_, Some(version)) = effective(versioning) else { return };
        let is_pinned = matches!(affinity(Some(versioning)), Affinity::Pinned(_));
        set_field("TemporalWorkerDeployment", keyword(version.deployment()));
        set_field("TemporalWorkerDeploymentVersion", keyword(&version.to_string()));
        set_field("TemporalWorkflowVersioningBehavior", keyword(if is_pinned { "Pinned" } else { "AutoUpgrade" }));
        if is_pinned {
            set_field("BuildIds", keywords([format!("pinned:{version}").as_str()].into_iter()));
        }
    }
}

impl MutableState {
    /// The worker version that the run's tasks should go to.
    #[must_use]
    pub fn affinity(&self) -> Affinity {
        affinity(self.execution.versioning.as_deref())
    }

    /// The affinity of the next workflow task or query. Build-id rules and sets apply only to runs that have not
    /// completed a task yet.
    pub(in crate::workflow) fn affinity_of_task(&self) -> Affinity {
        match self.affinity() {
            Affinity::Target if self.workflow_task.last_completed != EventId::NONE => Affinity::Build(None),
            affinity => affinity,
        }
    }

    /// The affinity of an activity. It stays on its workflow's build only if the workflow asks for that.
    pub(in crate::workflow) fn affinity_of_activity(&self, activity: &Activity) -> Affinity {
        match self.affinity_of_task() {
            Affinity::Build(_) if !activity.attributes.use_workflow_build_id => Affinity::Target,
            affinity => affinity,
        }
    }

    /// The run's override, including one in a buffered event.
    pub(in crate::workflow) fn versioning_override(&self) -> Option<&VersioningOverride> {
        let buffered = self.local.buffered.iter().rev().find_map(|event| match &event.attributes {
            Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(updated)) => change_of(updated),
            _ => None,
        });
        buffered.unwrap_or_else(|| self.execution.versioning.as_ref()?.overridden.as_ref())
    }

    /// The versioning info that callers see.
    pub(in crate::workflow) fn versioning_info(&self) -> Option<WorkflowExecutionVersioningInfo> {
        let versioning = self.execution.versioning.as_deref().cloned().unwrap_or_default();
        let info = WorkflowExecutionVersioningInfo {
            behavior: versioning.behavior,
            version: versioning.version.as_ref().map(|version| Version::from(version).dotted()).unwrap_or_default(),
            deployment_version: versioning.version,
            versioning_override: self.versioning_override().map(overrides::with_deprecated_fields),
            ..Default::default()
        };
        (info != WorkflowExecutionVersioningInfo::default()).then_some(info)
    }
}

impl Transition<'_> {
    /// The version that gets a workflow task of the run if it has this affinity.
    pub(in crate::workflow) fn version_for(&self, affinity: &Affinity) -> Option<Version> {
        let state = &self.run.state;
        self.routing.version_for(
            Workflow,
            state.execution.start.task_queue(),
            state.run.workflow.workflow.as_str(),
            affinity,
        )
    }

    /// Whether the run is bound to a version other than the worker's.
    pub(in crate::workflow) fn is_bound_to_other_version(&self, worker: Option<&Version>) -> bool {
        match self.run.state.affinity_of_task() {
            Affinity::Target | Affinity::Ramp => false,
            Affinity::Build(None) => worker.is_some_and(|worker| worker.deployment().is_empty()),
            bound => self.version_for(&bound).as_ref() != worker,
        }
    }

    /// Whether the run is pinned while new runs go to another version, and has not declined that upgrade.
    pub(in crate::workflow) fn is_outdated(&self) -> bool {
        let execution = &self.run.state.execution;
        execution.versioning.as_ref().is_some_and(|versioning| {
            let target = self.version_for(&Affinity::Target).as_ref().map(Version::to_wire);
            let declined = execution.start.attributes.declined_target_version_upgrade.as_ref();
            (versioning.behavior(), &versioning.overridden) == (Behavior::Pinned, &None)
                && target != versioning.version
                && declined.is_none_or(|declined| declined.deployment_version != target)
        })
    }

    /// Carry the versioning state over to the next run of a continue-as-new.
    pub(in crate::workflow) fn carry_over_versioning(
        &self,
        next: &mut Started,
        command: &ContinueAsNewWorkflowExecutionCommandAttributes,
    ) {
        let execution = &self.run.state.execution;
        let Some(versioning) = &execution.versioning else { return };
        inherit(next, versioning, execution.start.task_queue(), self.routing, command.initial_versioning_behavior());
        if !command.inherit_build_id {
            next.inherited_build_id.clear();
        }
        // A workflow that continues as new whenever it is notified of a new version must not loop forever.
        if next.inherited_pinned_version.is_some() {
            let deployment_version = self.version_for(&Affinity::Target).as_ref().map(Version::to_wire);
            let declined = versioning
                .is_notified
                .then(|| DeclinedTargetVersionUpgrade { deployment_version, ..Default::default() });
            next.declined_target_version_upgrade =
                declined.or_else(|| execution.start.attributes.declined_target_version_upgrade.clone());
        }
    }
}

/// Maximum number of used versions that visibility shows for a run.
const MAX_USED_VERSIONS: usize = 20;
