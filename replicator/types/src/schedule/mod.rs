//! Schedules: at which times they act, and what they do then. All of it is functions of what a schedule remembers and of
//! the time.
//!
//! A schedule is a run of its own (`workflow/kinds/schedules/mod.rs`). So its state is durable and replicated as that of a workflow is.

pub mod calendar;
pub mod decide;
pub mod spec;

use alloc::{format, string::String};

use uuid::Uuid;

/// Workflow ids that begin so are those of schedules. The rest is the schedule's id.
pub const PREFIX: &str = "temporal-sys-scheduler:";

/// The workflow type of schedules.
pub const TYPE: &str = "temporal-sys-scheduler-workflow";

/// The signals of a schedule: what a caller wants besides, what a caller wants from now on, and that a workflow is over.
pub const PATCHED: &str = "patch";
/// See [`PATCHED`].
pub const CHANGED: &str = "update";
/// See [`PATCHED`].
pub const CLOSED: &str = "closed";

/// The workflow id of a schedule.
#[must_use]
pub fn workflow_id(schedule: &str) -> String {
    format!("{PREFIX}{schedule}")
}

/// Whether a workflow is a schedule.
#[must_use]
pub fn is_schedule(workflow: &str) -> bool {
    workflow.starts_with(PREFIX)
}

/// The request that starts a workflow for a schedule. `id` is the same in every cluster, for one schedule and time.
#[must_use]
pub fn request_id(id: &Uuid, schedule: &str) -> String {
    format!("{id}@{schedule}")
}

/// The workflow id of the schedule that a request is from. The chain of runs that the request started keeps it.
#[must_use]
pub fn of_request(request_id: &str) -> Option<&str> {
    request_id.split_once('@').map(|(_, schedule)| schedule).filter(|schedule| is_schedule(schedule))
}
