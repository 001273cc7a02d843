//! What a run says of the workers and the order of its tasks.

use alloc::{format, string::String, sync::Arc};
use core::fmt;

use proto::temporal::api::{
    common::v1::{Priority, WorkerVersionCapabilities, WorkerVersionStamp},
    deployment::v1::{WorkerDeploymentOptions, WorkerDeploymentVersion},
    enums::v1::WorkerVersioningMode,
};

/// Who may have a task, and how urgent it is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Directions {
    /// Its priority and fairness key.
    pub priority: Option<Priority>,
    /// Its workers.
    pub affinity: Affinity,
}

/// The version of workers that a run wants.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Affinity {
    /// The one that new runs get.
    #[default]
    Target,
    /// The ramping one, whatever its percentage. Without one, the current one.
    Ramp,
    /// This one.
    Pinned(Version),
    /// This build without a deployment, or the one that replaces it. `None`: the run has begun on workers without a
    /// version, and only a deployment takes it from them.
    Build(Option<Version>),
}

/// One build of a deployment's workers. It is written `deployment:build`. Builds of rules and sets have no deployment.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Version(Arc<(String, String)>);

impl Version {
    /// This build of this deployment.
    #[must_use]
    pub fn new(deployment: &str, build: &str) -> Self {
        Self(Arc::new((deployment.into(), build.into())))
    }

    /// Read it in either form. The name of a deployment has neither a colon nor a dot.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once([':', '.']).map(|(deployment, build)| Self::new(deployment, build))
    }

    /// That of a worker, if it wants only the tasks of its version.
    #[must_use]
    pub fn of_worker(options: Option<&WorkerDeploymentOptions>) -> Option<Self> {
        let options = options.filter(|options| options.worker_versioning_mode() == WorkerVersioningMode::Versioned)?;
        Some(Self::new(&options.deployment_name, &options.build_id))
    }

    /// A build of rules and sets. The empty id stands for workers without a version.
    #[must_use]
    pub fn of_build(id: &str) -> Option<Self> {
        (!id.is_empty()).then(|| Self::new("", id))
    }

    /// That of a worker that polls. Some SDKs say it in both ways.
    #[must_use]
    pub fn of_poller(
        options: Option<&WorkerDeploymentOptions>,
        build: Option<&WorkerVersionCapabilities>,
    ) -> Option<Self> {
        Self::of_worker(options).or_else(|| Self::of_build(&build.filter(|build| build.use_versioning)?.build_id))
    }

    /// The build of rules and sets that has completed a task.
    #[must_use]
    pub fn of_stamp(stamp: Option<&WorkerVersionStamp>) -> Option<Self> {
        Self::of_build(&stamp.filter(|stamp| stamp.use_versioning)?.build_id)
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

    /// The form that older fields of the API have.
    #[must_use]
    pub fn dotted(&self) -> String {
        format!("{}.{}", self.deployment(), self.build())
    }

    /// Its message.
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

/// The priority of an activity or a child: what it does not say itself comes from its workflow.
#[must_use]
pub fn inherit_priority(own: Option<&Priority>, workflow: Option<&Priority>) -> Option<Priority> {
    let (Some(own), Some(workflow)) = (own, workflow) else { return own.or(workflow).cloned() };
    Some(Priority {
        priority_key: if own.priority_key == 0 { workflow } else { own }.priority_key,
        fairness_key: if own.fairness_key.is_empty() { workflow } else { own }.fairness_key.clone(),
        fairness_weight: if own.fairness_weight == 0.0 { workflow } else { own }.fairness_weight,
    })
}
