//! Three builds of workers take turns at being current and ramping. Each cluster hears of that at another time.

use std::sync::{Arc, LazyLock};

use proto::{
    meridian::routing::v1::Record,
    temporal::api::{
        deployment::v1::{RoutingConfig, WorkerDeploymentOptions},
        enums::v1::{TaskQueueType, VersioningBehavior, WorkerVersioningMode},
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
use crate::program::QUEUE;

impl World {
    /// The deployments that a cluster knows now, if workers have versions.
    pub(super) fn routings(&self, cluster: usize) -> Option<Arc<Routings>> {
        let routing = self.routing(cluster)?;
        Some(Arc::new(self.namespaces.iter().map(|tenant| (tenant.id, routing.clone())).collect()))
    }

    fn routing(&self, cluster: usize) -> Option<&'static Arc<Routing>> {
        static STAGES: LazyLock<[Arc<Routing>; 3]> = LazyLock::new(|| [0, 1, 2].map(stage));
        let seconds = self.now.since(Timestamp::ZERO).as_secs() as usize + cluster;
        self.plan.has_versions.then(|| &STAGES[seconds / 3 % STAGES.len()])
    }

    /// The worker to which matching gives a workflow task, if it has a version.
    pub(super) fn worker_for(&self, cluster: usize, task: &Dispatch) -> Option<WorkerDeploymentOptions> {
        let (workflow, affinity) = (task.run.workflow.workflow.as_str(), &task.directions.affinity);
        let version = self.routing(cluster)?.version_for(TaskQueueType::Workflow, QUEUE, workflow, affinity)?;
        Some(WorkerDeploymentOptions {
            deployment_name: version.deployment().into(),
            build_id: version.build().into(),
            worker_versioning_mode: WorkerVersioningMode::Versioned.into(),
        })
    }
}

fn version(build: u32) -> Version {
    Version::new("workers", &(build % 3).to_string())
}

fn stage(current: u32) -> Arc<Routing> {
    let mut record = Record::default();
    (0..3).for_each(|build| version(build).enrol(&mut record, TaskQueueType::Workflow, QUEUE, Timestamp::ZERO));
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

/// Two workflows of three stay on their version.
pub(super) fn behavior(run: &RunKey) -> VersioningBehavior {
    match run.workflow.workflow.as_str().bytes().last().unwrap_or_default() % 3 {
        0 => VersioningBehavior::AutoUpgrade,
        _ => VersioningBehavior::Pinned,
    }
}

/// An operator pins a run to a build, or takes that back.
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
