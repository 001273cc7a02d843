//! Copies what replication does not carry, through the public API. What the target has already is left alone.

use std::collections::{BTreeMap, BTreeSet};

use os::Failed;
use proto::{
    meridian::{
        migration::v1::ImportSettingsRequest,
        routing::v1::{Build, BuildIds, Career as RoutingPeriods, Deployment, Queue, Queues},
    },
    temporal::api::{
        enums::v1::{TaskQueueKind, TaskQueueType},
        nexus::v1::Endpoint,
        operatorservice::v1 as operator,
        rules::v1::WorkflowRule,
        taskqueue::v1::{TaskQueue, TaskQueueConfig},
        workflowservice::v1 as api,
    },
};
use tonic::{Code, Status};

use crate::migration::side::{Side, call};

/// Treats a feature that a server lacks, or has switched off, as unused.
fn or_unused<T: Default>(result: Result<T, Status>) -> Result<T, Status> {
    result.or_else(|status| {
        let is_off = status.code() == Code::PermissionDenied && status.message().contains("disabled");
        if is_off || status.code() == Code::Unimplemented { Ok(T::default()) } else { Err(status) }
    })
}

/// The kinds of settings that the caller may not read. Only a system administrator may list Nexus endpoints, for example,
/// and Temporal Cloud denies the operator service.
#[derive(Debug, Default)]
pub(crate) struct Denied(pub(crate) BTreeSet<&'static str>);

impl Denied {
    /// The result of reading `what` from a side; `None` if that was denied.
    pub(crate) fn record<T>(
        &mut self,
        side: &Side,
        what: &'static str,
        read: Result<T, Status>,
    ) -> Result<Option<T>, Failed> {
        match read {
            Err(status) if status.code() == Code::PermissionDenied => {
                self.0.insert(what);
                Ok(None)
            }
            read => read.map(Some).map_err(side.failed(&format!("read {what}"))),
        }
    }

    /// Fails if anything was denied.
    pub(crate) fn check(self) -> Result<(), Failed> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(Failed(format!("permission denied to read {}", Vec::from_iter(self.0).join(" and ")))),
        }
    }
}

/// Registers the custom search attributes that the target lacks.
pub(crate) async fn copy_search_attributes(from: &Side, to: &Side, namespace: &str) -> Result<Denied, Failed> {
    let mut denied = Denied::default();
    if let Some(wanted) = denied.record(from, SEARCH_ATTRIBUTES, search_attributes(from, namespace).await)? {
        add_search_attributes(to, namespace, wanted).await?;
    }
    Ok(denied)
}

/// Registers those of these search attributes that a side lacks.
pub(crate) async fn add_search_attributes(
    to: &Side,
    namespace: &str,
    mut wanted: BTreeMap<String, i32>,
) -> Result<(), Failed> {
    let known = search_attributes(to, namespace).await.map_err(to.failed("list the search attributes"))?;
    wanted.retain(|name, _| !known.contains_key(name));
    if !wanted.is_empty() {
        let request = operator::AddSearchAttributesRequest { namespace: namespace.into(), search_attributes: wanted };
        call!(to, operator.add_search_attributes(request)).map_err(to.failed("register the search attributes"))?;
    }
    Ok(())
}

async fn search_attributes(side: &Side, namespace: &str) -> Result<BTreeMap<String, i32>, Status> {
    let request = operator::ListSearchAttributesRequest { namespace: namespace.into() };
    Ok(call!(side, operator.list_search_attributes(request))?.custom_attributes)
}

/// Copies what can move in both directions: search attributes and workflow rules.
pub(crate) async fn copy_definitions(from: &Side, to: &Side, namespace: &str) -> Result<Denied, Failed> {
    let mut denied = copy_search_attributes(from, to, namespace).await?;
    if let Some(wanted) = denied.record(from, "the workflow rules", rules(from, namespace).await)? {
        set_rules(to, namespace, wanted).await?;
    }
    Ok(denied)
}

/// Makes these the workflow rules of a namespace.
pub(crate) async fn set_rules(to: &Side, namespace: &str, wanted: Vec<WorkflowRule>) -> Result<(), Failed> {
    let known = rules(to, namespace).await.map_err(to.failed("list the workflow rules"))?;
    let is_in = |rules: &[WorkflowRule], rule: &WorkflowRule| rules.iter().any(|other| other.spec == rule.spec);
    for spec in known.iter().filter(|rule| !is_in(&wanted, rule)).filter_map(|rule| rule.spec.as_ref()) {
        let request = api::DeleteWorkflowRuleRequest { namespace: namespace.into(), rule_id: spec.id.clone() };
        call!(to, workflows.delete_workflow_rule(request)).map_err(to.failed("delete a workflow rule"))?;
    }
    for rule in wanted.into_iter().filter(|rule| !is_in(&known, rule)) {
        let request = api::CreateWorkflowRuleRequest {
            namespace: namespace.into(),
            spec: rule.spec,
            identity: rule.created_by_identity,
            description: rule.description,
            ..Default::default()
        };
        call!(to, workflows.create_workflow_rule(request)).map_err(to.failed("create a workflow rule"))?;
    }
    Ok(())
}

async fn rules(side: &Side, namespace: &str) -> Result<Vec<WorkflowRule>, Status> {
    let (mut request, mut rules) =
        (api::ListWorkflowRulesRequest { namespace: namespace.into(), ..Default::default() }, Vec::new());
    loop {
        let page = or_unused(call!(side, workflows.list_workflow_rules(request)))?;
        rules.extend(page.rules);
        request.next_page_token = page.next_page_token;
        if request.next_page_token.is_empty() {
            return Ok(rules);
        }
    }
}

/// Creates in Temporal the Nexus endpoints that it lacks. It finds them by name, although their ids differ.
pub(crate) async fn return_endpoints(meridian: &Side, temporal: &Side) -> Result<(), Failed> {
    let name = |endpoint: &Endpoint| endpoint.spec.as_ref().map(|spec| spec.name.clone());
    let list = async |side: &Side| endpoints(side).await.map_err(side.failed("list the Nexus endpoints"));
    let known: BTreeSet<_> = list(temporal).await?.iter().map(name).collect();
    for endpoint in list(meridian).await?.into_iter().filter(|endpoint| !known.contains(&name(endpoint))) {
        let request = operator::CreateNexusEndpointRequest { spec: endpoint.spec };
        match call!(temporal, operator.create_nexus_endpoint(request)) {
            // It serves a namespace that Temporal does not have.
            Err(status) if status.code() == Code::FailedPrecondition => {}
            created => _ = created.map_err(temporal.failed("create a Nexus endpoint"))?,
        }
    }
    Ok(())
}

async fn endpoints(side: &Side) -> Result<Vec<Endpoint>, Status> {
    let (mut request, mut endpoints) =
        (operator::ListNexusEndpointsRequest { page_size: 100, ..Default::default() }, Vec::new());
    loop {
        let page = or_unused(call!(side, operator.list_nexus_endpoints(request)))?;
        endpoints.extend(page.endpoints);
        request.next_page_token = page.next_page_token;
        if request.next_page_token.is_empty() {
            return Ok(endpoints);
        }
    }
}

/// Copies to Meridian the search attributes, workflow rules, worker deployments and Nexus endpoints, and the settings of
/// some task queues.
pub(crate) async fn copy_all(
    temporal: &Side,
    meridian: &Side,
    namespace: &str,
    queues: &BTreeSet<String>,
) -> Result<Denied, Failed> {
    let mut denied = copy_definitions(temporal, meridian, namespace).await?;
    let deployments = denied.record(temporal, "the worker deployments", deployments(temporal, namespace).await)?;
    let endpoints = denied.record(temporal, "the Nexus endpoints", endpoints(temporal).await)?;
    let mut request = ImportSettingsRequest {
        namespace: namespace.into(),
        deployments: deployments.unwrap_or_default(),
        endpoints: endpoints.unwrap_or_default(),
        queues: BTreeMap::new(),
    };
    for name in queues {
        let settings =
            denied.record(temporal, "the task queue settings", task_queue(temporal, namespace, name).await)?;
        request.queues.extend(settings.filter(|it| *it != Queues::default()).map(|it| (name.clone(), it)));
    }
    call!(meridian, migrations.import_settings(request)).map_err(meridian.failed("store the settings"))?;
    Ok(denied)
}

async fn deployments(side: &Side, namespace: &str) -> Result<BTreeMap<String, Deployment>, Status> {
    let mut request = api::ListWorkerDeploymentsRequest { namespace: namespace.into(), ..Default::default() };
    let mut deployments = BTreeMap::new();
    loop {
        let page = or_unused(call!(side, workflows.list_worker_deployments(request)))?;
        for listed in page.worker_deployments {
            deployments.insert(listed.name.clone(), deployment(side, namespace, listed.name).await?);
        }
        request.next_page_token = page.next_page_token;
        if request.next_page_token.is_empty() {
            return Ok(deployments);
        }
    }
}

#[allow(deprecated, reason = "releases before 1.30 list a version's task queues only there")]
async fn deployment(side: &Side, namespace: &str, deployment_name: String) -> Result<Deployment, Status> {
    let request = api::DescribeWorkerDeploymentRequest { namespace: namespace.into(), deployment_name };
    let info = call!(side, workflows.describe_worker_deployment(request))?.worker_deployment_info.unwrap_or_default();
    let mut deployment = Deployment {
        created: info.create_time,
        modifier: info.last_modifier_identity,
        manager: info.manager_identity,
        routing: info.routing_config,
        ..Deployment::default()
    };
    for summary in info.version_summaries {
        let Some(id) = summary.deployment_version.as_ref().map(|version| version.build_id.clone()) else { continue };
        let (namespace, deployment_version) = (namespace.into(), summary.deployment_version);
        let request =
            api::DescribeWorkerDeploymentVersionRequest { namespace, deployment_version, ..Default::default() };
        let described = call!(side, workflows.describe_worker_deployment_version(request))?;
        let version = described.worker_deployment_version_info.unwrap_or_default();
        let mut build = Build { created: summary.create_time, metadata: version.metadata, ..Build::default() };
        let queues = version.task_queue_infos.into_iter().map(|queue| (queue.r#type(), queue.name));
        for (kind, name) in
            queues.chain(described.version_task_queues.into_iter().map(|queue| (queue.r#type(), queue.name)))
        {
            *build.queues.entry(name).or_default() |= 1 << kind as u32;
        }
        let periods = RoutingPeriods {
            first_active: summary.first_activation_time,
            last_current: summary.last_current_time,
            last_deactivated: summary.last_deactivation_time,
            changed: summary.routing_update_time,
        };
        deployment.careers.extend(periods.first_active.map(|_| (id.clone(), periods)));
        deployment.builds.insert(id, build);
    }
    Ok(deployment)
}

#[allow(deprecated, reason = "applications still use version sets and rules")]
async fn task_queue(side: &Side, namespace: &str, name: &str) -> Result<Queues, Status> {
    let mut settings = Queues::default();
    for kind in [TaskQueueType::Workflow, TaskQueueType::Activity, TaskQueueType::Nexus] {
        let request = api::DescribeTaskQueueRequest {
            namespace: namespace.into(),
            task_queue: Some(TaskQueue {
                name: name.into(),
                kind: TaskQueueKind::Normal.into(),
                ..TaskQueue::default()
            }),
            task_queue_type: kind.into(),
            report_config: true,
            ..Default::default()
        };
        let config = call!(side, workflows.describe_task_queue(request))?.config;
        if config.as_ref().is_some_and(|config| *config != TaskQueueConfig::default()) {
            settings.types.insert(kind.into(), Queue { config, changed: 0 });
        }
    }
    let request = api::GetWorkerVersioningRulesRequest { namespace: namespace.into(), task_queue: name.into() };
    let rules = or_unused(call!(side, workflows.get_worker_versioning_rules(request)))?;
    let request =
        api::GetWorkerBuildIdCompatibilityRequest { namespace: namespace.into(), task_queue: name.into(), max_sets: 0 };
    let sets = or_unused(call!(side, workflows.get_worker_build_id_compatibility(request)))?.major_version_sets;
    let ids = BuildIds {
        assignments: rules.assignment_rules,
        redirects: rules.compatible_redirect_rules,
        sets,
        ..BuildIds::default()
    };
    settings.build_ids = Some(ids).filter(|ids| *ids != BuildIds::default());
    Ok(settings)
}

/// How [`Denied`] names the definitions of search attributes.
pub(crate) const SEARCH_ATTRIBUTES: &str = "the search attributes";
