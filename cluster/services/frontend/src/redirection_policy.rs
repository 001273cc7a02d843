//! Which calls are forwarded to the cluster where their namespace is active.

use crate::rpc::ClusterRouting;

/// Which calls are forwarded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Policy {
    /// None.
    Noop,
    /// Calls that start, signal, query and end executions.
    SelectedApis,
    /// Every call on a namespace.
    AllApis,
}

impl Policy {
    /// Whether the policy forwards methods with this cluster routing.
    pub(crate) fn covers(self, routing: ClusterRouting) -> bool {
        match (self, routing) {
            (_, ClusterRouting::Always) => true,
            (_, ClusterRouting::Local) | (Self::Noop, _) => false,
            (Self::SelectedApis, routing) => routing == ClusterRouting::Selected,
            (Self::AllApis, ClusterRouting::Active | ClusterRouting::Selected | ClusterRouting::Both) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpcs::WORKFLOW;

    #[test]
    fn methods_that_each_policy_forwards() {
        let check = |policy: Policy, expected: &[&str]| {
            let covered: Vec<_> =
                WORKFLOW.rpcs().filter(|rpc| policy.covers(rpc.cluster_routing)).map(|rpc| rpc.name).collect();
            assert_eq!(covered, expected, "{policy:?}");
        };
        check(Policy::Noop, &[]);
        check(
            Policy::SelectedApis,
            &[
                "StartWorkflowExecution",
                "SignalWithStartWorkflowExecution",
                "SignalWorkflowExecution",
                "UpdateWorkflowExecution",
                "PollWorkflowExecutionUpdate",
                "ExecuteMultiOperation",
                "RequestCancelWorkflowExecution",
                "PauseWorkflowExecution",
                "UnpauseWorkflowExecution",
                "TerminateWorkflowExecution",
                "ResetWorkflowExecution",
                "DeleteWorkflowExecution",
                "QueryWorkflow",
                "StartNexusOperationExecution",
                "RequestCancelNexusOperationExecution",
                "TerminateNexusOperationExecution",
                "DeleteNexusOperationExecution",
            ],
        );
        let local = [
            "GetSystemInfo",
            "GetClusterInfo",
            "GetSearchAttributes",
            "RegisterNamespace",
            "DescribeNamespace",
            "ListNamespaces",
            "UpdateNamespace",
            "DeprecateNamespace",
        ];
        let all: Vec<_> = WORKFLOW.rpcs().map(|rpc| rpc.name).filter(|name| !local.contains(name)).collect();
        check(Policy::AllApis, &all);
        assert!(WORKFLOW.find("GetSystemInfo").is_some());
    }
}
