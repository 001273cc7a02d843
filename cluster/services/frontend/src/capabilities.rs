//! The capabilities advertised to SDKs. A capability is advertised if the methods that it needs are in the method
//! table. No field has a default, so a new field in the API does not compile until it is set here.

use proto::temporal::api::{
    namespace::v1::namespace_info::Capabilities as OfNamespace,
    workflowservice::v1::get_system_info_response::Capabilities as OfSystem,
};

use crate::rpcs::WORKFLOW;

fn implemented(methods: &[&str]) -> bool {
    methods.iter().all(|method| WORKFLOW.find(method).is_some())
}

/// The server's capabilities.
#[must_use]
pub fn system() -> OfSystem {
    let workflow_tasks = implemented(&["RespondWorkflowTaskCompleted"]);
    OfSystem {
        signal_and_query_header: implemented(&["SignalWorkflowExecution", "QueryWorkflow"]),
        internal_error_differentiation: true,
        activity_failure_include_heartbeat: implemented(&["RespondActivityTaskFailed"]),
        supports_schedules: implemented(&["CreateSchedule"]),
        encoded_failure_attributes: workflow_tasks,
        build_id_based_versioning: implemented(&["UpdateWorkerBuildIdCompatibility", "UpdateWorkerVersioningRules"]),
        upsert_memo: workflow_tasks,
        eager_workflow_start: implemented(&["StartWorkflowExecution"]),
        sdk_metadata: workflow_tasks,
        count_group_by_execution_status: implemented(&["CountWorkflowExecutions"]),
        nexus: implemented(&["PollNexusTaskQueue"]),
        // The method is in the table, but rejects every compute provider: Meridian starts no workers.
        server_scaled_deployments: false,
        server_scaled_provider_cloud_run: false,
    }
}

/// The capabilities of every namespace.
#[must_use]
pub fn namespace() -> OfNamespace {
    let updates = implemented(&["UpdateWorkflowExecution"]);
    let activities = implemented(&["StartActivityExecution"]);
    OfNamespace {
        eager_workflow_start: system().eager_workflow_start,
        sync_update: updates,
        async_update: updates && implemented(&["PollWorkflowExecutionUpdate"]),
        workflow_update_callbacks: updates,
        worker_heartbeats: implemented(&["RecordWorkerHeartbeat"]),
        workflow_pause: implemented(&["PauseWorkflowExecution", "UnpauseWorkflowExecution"]),
        poller_autoscaling: implemented(&["PollWorkflowTaskQueue", "PollActivityTaskQueue"]),
        standalone_activities: activities,
        standalone_activity_start_delay: activities,
        standalone_activity_batch_operations: activities && implemented(&["StartBatchOperation"]),
        standalone_activity_operator_commands: implemented(&[
            "PauseActivityExecution",
            "UnpauseActivityExecution",
            "ResetActivityExecution",
            "UpdateActivityExecutionOptions",
        ]),
        standalone_nexus_operation: implemented(&["StartNexusOperationExecution"]),
        // Set in each response from a dynamic setting.
        worker_poll_complete_on_shutdown: false,
        reported_problems_search_attribute: implemented(&["RespondWorkflowTaskFailed"]),
        // These have no method of their own, and are not implemented.
        standalone_nexus_operation_batch_operations: false,
        standalone_nexus_operation_nexus_handler_callbacks: false,
        worker_commands: false,
        poller_autoscaling_auto_enroll: false,
        workflow_task_completion_pagination: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also catches a misspelt method.
    #[test]
    fn only_these_are_not_announced() {
        let both = format!("{:#?}{:#?}", system(), namespace());
        let missing: Vec<_> = both.lines().filter_map(|line| line.trim().strip_suffix(": false,")).collect();
        let expected = [
            "server_scaled_deployments",
            "server_scaled_provider_cloud_run",
            "worker_poll_complete_on_shutdown",
            "worker_commands",
            "poller_autoscaling_auto_enroll",
            "workflow_task_completion_pagination",
            "standalone_nexus_operation_batch_operations",
            "standalone_nexus_operation_nexus_handler_callbacks",
        ];
        assert_eq!(missing, expected);
    }
}
