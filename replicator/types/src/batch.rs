//! Batch jobs: runs whose only workflow task is never taken. A shard offers it as long as the job is open, wherever the
//! namespace is active, and the host that gets the offer carries the job out.

use alloc::{format, string::String};

/// Workflow ids that begin so are those of batch jobs. The rest is the job's id.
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
