//! Batch jobs: runs whose only workflow task is never started. A shard offers that task as long as the job is open, in
//! the namespace's active cluster, and the host that receives the offer executes the job.

use alloc::{format, string::String};

use proto::temporal::api::workflowservice::v1::{StartBatchOperationRequest, start_batch_operation_request::Operation};

use crate::time::Timestamp;

/// The workflow id prefix of batch jobs. The job id follows it.
pub const PREFIX: &str = "temporal-sys-batcher:";

/// The workflow type of batch jobs.
pub const TYPE: &str = "temporal-sys-batch-workflow";

/// The task queue of batch jobs.
pub const QUEUE: &str = "/_sys/batcher";

/// The workflow id of a job.
#[must_use]
pub fn workflow_id(job: &str) -> String {
    format!("{PREFIX}{job}")
}

/// The request id of a reset that a rewind to the time `to` makes. `cut_time`: when the last event that the reset keeps was
/// written. The new run keeps the id, in every cluster.
#[must_use]
pub fn rewind_request_id(cut_time: Timestamp, to: Timestamp) -> String {
    format!("{REWIND_PREFIX}{}:{}", cut_time.0, to.0)
}

/// The `cut_time` of [`rewind_request_id`]; `None` for any other request id.
#[must_use]
pub fn rewound_to(request_id: &str) -> Option<Timestamp> {
    let (cut_time, _) = request_id.strip_prefix(REWIND_PREFIX)?.split_once(':')?;
    cut_time.parse().ok().map(Timestamp)
}

/// How the reasons of a rewind's resets and terminations begin. A history therefore shows that its workflow was rewound to this time.
#[must_use]
pub fn rewind_reason_prefix(to: Timestamp) -> String {
    format!("rewind to {}: ", to.to_rfc3339())
}

const REWIND_PREFIX: &str = "meridian-rewind:";

/// Who has started a job.
#[must_use]
pub fn identity(request: &StartBatchOperationRequest) -> &str {
    match &request.operation {
        Some(Operation::TerminationOperation(it)) => &it.identity,
        Some(Operation::SignalOperation(it)) => &it.identity,
        Some(Operation::CancellationOperation(it)) => &it.identity,
        Some(Operation::DeletionOperation(it)) => &it.identity,
        Some(Operation::ResetOperation(it)) => &it.identity,
        Some(Operation::UpdateWorkflowOptionsOperation(it)) => &it.identity,
        Some(Operation::UnpauseActivitiesOperation(it)) => &it.identity,
        Some(Operation::ResetActivitiesOperation(it)) => &it.identity,
        Some(Operation::UpdateActivityOptionsOperation(it)) => &it.identity,
        Some(Operation::CancelActivitiesOperation(it)) => &it.identity,
        Some(Operation::TerminateActivitiesOperation(it)) => &it.identity,
        Some(Operation::CancelNexusOperationsOperation(it)) => &it.identity,
        Some(Operation::TerminateNexusOperationsOperation(it)) => &it.identity,
        Some(Operation::DeleteActivitiesOperation(_) | Operation::DeleteNexusOperationsOperation(_)) | None => "",
    }
}
