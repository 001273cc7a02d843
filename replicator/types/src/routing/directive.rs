//! A run's requirements for the worker version and the priority of its tasks.

use alloc::{format, string::String, sync::Arc};
use core::fmt;

use proto::temporal::api::{
    common::v1::{Priority, WorkerVersionCapabilities, WorkerVersionStamp},
    deployment::v1::{WorkerDeploymentOptions, WorkerDeploymentVersion},
    enums::v1::WorkerVersioningMode,
};

/// Which workers may get a task, and its priority.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DispatchDirective {
    /// The task's priority and fairness key.
    pub priority: Option<Priority>,
    /// The required worker version.
    pub affinity: Affinity,
}

/// The worker version that a run requires.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Affinity {
    /// The version that new runs get.
    #[default]
    Target,
    /// The ramping version, regardless of its percentage; the current version if none is ramping.
    Ramp,
    /// Exactly this version.
    Pinned(Version),
    /// This build, which has no deployment, or its successor. `None`: the run started on unversioned workers, and only
    /// a deployment moves it off them.
    Build(Option<Version>),
}

/// One build of a deployment's workers, written as `deployment:build`. Builds of build-id rules and version sets have
/// no deployment.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Version(Arc<(String, String)>);

impl Version {
    /// This build of this deployment.
    #[must_use]
    pub fn new(deployment: &str, build: &str) -> Self {
        Self(Arc::new((deployment.into(), build.into())))
    }

    /// Parses `deployment:build` or `deployment.build`. A deployment name contains neither a colon nor a dot.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once([':', '.']).map(|(deployment, build)| Self::new(deployment, build))
    }

    /// The version of a worker, if it has opted into versioning.
    #[must_use]
    pub fn from_deployment_options(options: Option<&WorkerDeploymentOptions>) -> Option<Self> {
        let options = options.filter(|options| options.worker_versioning_mode() == WorkerVersioningMode::Versioned)?;
        Some(Self::new(&options.deployment_name, &options.build_id))
    }

    /// A build of build-id rules and version sets. The empty id means unversioned workers.
    #[must_use]
    pub fn from_build_id(id: &str) -> Option<Self> {
        (!id.is_empty()).then(|| Self::new("", id))
    }

    /// The version of a poller. Some SDKs send it in both forms.
    #[must_use]
    pub fn from_poller(
        options: Option<&WorkerDeploymentOptions>,
        build: Option<&WorkerVersionCapabilities>,
    ) -> Option<Self> {
        Self::from_deployment_options(options)
            .or_else(|| Self::from_build_id(&build.filter(|build| build.use_versioning)?.build_id))
    }

    /// The build of build-id rules and version sets that completed a task.
    #[must_use]
    pub fn from_stamp(stamp: Option<&WorkerVersionStamp>) -> Option<Self> {
        Self::from_build_id(&stamp.filter(|stamp| stamp.use_versioning)?.build_id)
    }

    /// The name of its deployment.
    #[must_use]
    pub fn deployment(&self) -> &str {
        &self.0.0
    }

    /// Its build id.
    #[must_use]
    pub fn build(&self) -> &str {
        &self.0.1
    }

    /// The `deployment.build` form that older API fields use.
    #[must_use]
    pub fn dotted(&self) -> String {
        format!("{}.{}", self.deployment(), self.build())
    }

    /// Converts to the API message.
    #[must_use]
    pub fn to_wire(&self) -> WorkerDeploymentVersion {
        WorkerDeploymentVersion { deployment_name: self.deployment().into(), build_id: self.build().into() }
    }
}

impl From<&WorkerDeploymentVersion> for Version {
    fn from(version: &WorkerDeploymentVersion) -> Self {
        Self::new(&version.deployment_name, &version.build_id)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.deployment(), self.build())
    }
}

/// The priority of an activity or a child. Unset fields are inherited from its workflow.
#[must_use]
pub fn inherit_priority(own: Option<&Priority>, workflow: Option<&Priority>) -> Option<Priority> {
    let (Some(own), Some(workflow)) = (own, workflow) else { return own.or(workflow).cloned() };
    Some(Priority {
        priority_key: if own.priority_key == 0 { workflow } else { own }.priority_key,
        fairness_key: if own.fairness_key.is_empty() { workflow } else { own }.fairness_key.clone(),
        fairness_weight: if own.fairness_weight == 0.0 { workflow } else { own }.fairness_weight,
    })
}
