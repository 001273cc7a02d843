//! The calls that a batch job makes to the other shares of a split namespace. No user's token is at hand then: the job was authorized
//! when it was started. So peers may make these calls, and no others, on its behalf.

use crate::rpc::Rpc;

/// The header that marks a call of a batch job.
pub(crate) const BATCH_HEADER: &str = "meridian-batch-job";

/// Whether a rewind needs a method.
pub(crate) fn is_step(rpc: &Rpc) -> bool {
    matches!(
        rpc.name,
        "DescribeWorkflowExecution" | "PlanWorkflowRewind" | "RewindWorkflow" | "TerminateWorkflowExecution"
    )
}
