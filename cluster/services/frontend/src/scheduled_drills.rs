//! The calls of a drill that a cluster runs by itself. No user's token is at hand then: the drill was authorized when it was
//! scheduled. So a cluster and its peers may make these calls, and no others, on its behalf.

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::{replication::v1::NamespaceReplicationConfig, workflowservice::v1::UpdateNamespaceRequest};

use crate::{routing::target_workflow_id, rpc::Rpc};

/// The header that marks a call of a scheduled drill.
pub const DRILL_HEADER: &str = "meridian-scheduled-drill";

/// Whether a drill needs a call to a replicated namespace.
pub(crate) fn is_step(rpc: &Rpc, request: &Bytes) -> bool {
    match rpc.name {
        "DescribeNamespace" | "DescribeTaskQueue" | "GetPlacement" => true,
        "StartWorkflowExecution"
        | "SignalWorkflowExecution"
        | "DescribeWorkflowExecution"
        | "GetWorkflowExecutionHistory"
        | "TerminateWorkflowExecution" => {
            target_workflow_id(rpc, request).is_some_and(|id| id.starts_with(PROBE_PREFIX))
        }
        "UpdateNamespace" => UpdateNamespaceRequest::decode(request.clone()).is_ok_and(is_failover),
        _ => false,
    }
}

/// Whether an update only changes the active cluster.
fn is_failover(update: UpdateNamespaceRequest) -> bool {
    let active_cluster_name = update.replication_config.clone().unwrap_or_default().active_cluster_name;
    let replication_config = Some(NamespaceReplicationConfig { active_cluster_name, ..Default::default() });
    update == UpdateNamespaceRequest { namespace: update.namespace.clone(), replication_config, ..Default::default() }
}

/// How the IDs of a drill's workflows begin.
const PROBE_PREFIX: &str = "meridian-drill-";

#[cfg(test)]
mod tests {
    use proto::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest;

    use super::*;
    use crate::rpcs::WORKFLOW;

    fn allows(method: &str, request: &impl Message) -> bool {
        is_step(WORKFLOW.find(method).unwrap(), &request.encode_to_vec().into())
    }

    #[test]
    fn a_drill_touches_only_its_own_workflows_and_the_active_cluster() {
        let start = |id: &str| StartWorkflowExecutionRequest { workflow_id: id.into(), ..Default::default() };
        assert!(allows("StartWorkflowExecution", &start("meridian-drill-1")));
        assert!(!allows("StartWorkflowExecution", &start("order-1")));
        assert!(!allows("SignalWithStartWorkflowExecution", &start("meridian-drill-1")));
        let replication_config =
            Some(NamespaceReplicationConfig { active_cluster_name: "b".into(), ..Default::default() });
        let failover = UpdateNamespaceRequest { namespace: "shop".into(), replication_config, ..Default::default() };
        assert!(allows("UpdateNamespace", &failover));
        assert!(!allows("UpdateNamespace", &UpdateNamespaceRequest { config: Some(Default::default()), ..failover }));
    }
}
