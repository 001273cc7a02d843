//! Batch jobs: runs whose only workflow task is never started. A shard offers that task as long as the job is open, in
//! the namespace's active cluster, and the host that receives the offer executes the job.

use alloc::{format, string::String};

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
