//! Three worker builds take turns as the current and the ramping version. Each cluster learns of a change at a
//! different time.

use std::sync::{Arc, LazyLock};

use proto::{
    meridian::routing::v1::Record,
    temporal::api::{
        common::v1::{WorkerVersionCapabilities, WorkerVersionStamp},
        deployment::v1::{RoutingConfig, WorkerDeploymentOptions},
        enums::v1::{TaskQueueType, VersioningBehavior, WorkerVersioningMode},
        taskqueue::v1::{BuildIdAssignmentRule, TimestampedBuildIdAssignmentRule},
        workflow::v1::{
            VersioningOverride, WorkflowExecutionOptions,
            versioning_override::{Override, PinnedOverride, PinnedOverrideBehavior},
        },
        workflowservice::v1::UpdateWorkflowExecutionOptionsRequest,
    },
};
use replicator::{
    ids::RunKey,
    io::{Call, Dispatch},
    routing::{Routing, Routings, Version},
    time::Timestamp,
};

use super::World;
use crate::{plan::Plan, program::QUEUE, rule};

impl World {
    /// The deployments and rules that a cluster currently knows, if there are any.
    pub(super) fn routings(&self, cluster: usize) -> Option<Arc<Routings>> {
        let routing = self.routing(cluster)?;
        Some(Arc::new(self.namespaces.iter().map(|tracked| (tracked.id, routing.clone())).collect()))
    }

    fn routing(&self, cluster: usize) -> Option<&'static Arc<Routing>> {
        static STAGES: LazyLock<[Arc<Routing>; 3]> = LazyLock::new(|| [0, 1, 2].map(stage));
        static BY_RULES: LazyLock<[Arc<Routing>; 3]> = LazyLock::new(|| [0, 1, 2].map(assigned));
        static RULED: LazyLock<Arc<Routing>> = LazyLock::new(|| Arc::new(Routing::new(rule::record())));
        let seconds = self.now.since(Timestamp::ZERO).as_secs() as usize + cluster;
        match self.plan {
            Plan { has_versions: true, .. } => Some(&STAGES[seconds / 3 % 3]),
            Plan { has_build_ids: true, .. } => Some(&BY_RULES[seconds / 3 % 3]),
            Plan { has_rule, .. } => has_rule.then_some(&RULED),
        }
    }

    /// The worker to which matching gives a workflow task.
    pub(super) fn worker_for(&self, cluster: usize, task: &Dispatch) -> Worker {
        let (workflow, affinity) = (task.run.workflow.workflow.as_str(), &task.directive.affinity);
        Worker(
            self.routing(cluster)
                .and_then(|routing| routing.version_for(TaskQueueType::Workflow, QUEUE, workflow, affinity)),
        )
    }
}

/// A worker, and the fields in which it reports its version.
#[derive(Default)]
pub(super) struct Worker(Option<Version>);

impl Worker {
    pub(super) fn deployment(&self) -> Option<WorkerDeploymentOptions> {
        let version = self.0.as_ref().filter(|version| !version.deployment().is_empty())?;
        Some(WorkerDeploymentOptions {
            deployment_name: version.deployment().into(),
            build_id: version.build().into(),
            worker_versioning_mode: WorkerVersioningMode::Versioned.into(),
        })
    }

    pub(super) fn stamp(&self) -> Option<WorkerVersionStamp> {
        let version = self.0.as_ref().filter(|version| version.deployment().is_empty())?;
        Some(WorkerVersionStamp { build_id: version.build().into(), use_versioning: true })
    }

    pub(super) fn capabilities(&self) -> Option<WorkerVersionCapabilities> {
        let WorkerVersionStamp { build_id, use_versioning } = self.stamp()?;
        Some(WorkerVersionCapabilities { build_id, use_versioning, ..Default::default() })
    }
}

fn assigned(build: u32) -> Arc<Routing> {
    let mut record = Record::default();
    let rule = Some(BuildIdAssignmentRule { target_build_id: build.to_string(), ramp: None });
    let ids = record.queues.entry(QUEUE.into()).or_default().build_ids.get_or_insert_default();
    ids.assignments.push(TimestampedBuildIdAssignmentRule { rule, create_time: None });
    Arc::new(Routing::new(record))
}

fn version(build: u32) -> Version {
    Version::new("workers", &(build % 3).to_string())
}

fn stage(current: u32) -> Arc<Routing> {
    let mut record = Record::default();
    (0..3)
        .for_each(|build| version(build).register_poller(&mut record, TaskQueueType::Workflow, QUEUE, Timestamp::ZERO));
    for deployment in record.deployments.values_mut() {
        deployment.routing = Some(RoutingConfig {
            current_deployment_version: Some(version(current).to_wire()),
            ramping_deployment_version: Some(version(current + 1).to_wire()),
            ramping_version_percentage: 30.0,
            ..RoutingConfig::default()
        });
    }
    Arc::new(Routing::new(record))
}

/// Two out of three workflows are pinned to their version.
pub(super) fn behavior(run: &RunKey) -> VersioningBehavior {
    match run.workflow.workflow.as_str().bytes().last().unwrap_or_default() % 3 {
        0 => VersioningBehavior::AutoUpgrade,
        _ => VersioningBehavior::Pinned,
    }
}

/// An operator pins a run to a build, or unpins it.
pub(super) fn pin(build: Option<u32>) -> Call {
    let versioning_override = build.map(|build| {
        let pinned =
            PinnedOverride { behavior: PinnedOverrideBehavior::Pinned.into(), version: Some(version(build).to_wire()) };
        VersioningOverride { r#override: Some(Override::Pinned(pinned)), ..Default::default() }
    });
    let workflow_execution_options = Some(WorkflowExecutionOptions { versioning_override, ..Default::default() });
    let mut request = UpdateWorkflowExecutionOptionsRequest { workflow_execution_options, ..Default::default() };
    request.update_mask.get_or_insert_default().paths.push("versioning_override".into());
    Call::UpdateOptions(Box::new(request))
}
