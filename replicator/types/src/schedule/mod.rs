//! Schedules: when they act, and what they do. All logic is a function of the schedule's state and the current time.
//!
//! A schedule is a run of its own (`workflow/kinds/schedules/mod.rs`), so its state is durable and replicated like that
//! of a workflow.

pub mod calendar;
pub mod decide;
pub mod spec;

use alloc::{format, string::String};

use uuid::Uuid;

/// The workflow id prefix of schedules. The schedule id follows it.
pub const PREFIX: &str = "temporal-sys-scheduler:";

/// The workflow type of schedules.
pub const TYPE: &str = "temporal-sys-scheduler-workflow";

/// The signals of a schedule: what a caller wants besides, what a caller wants from now on, and that a workflow is over.
pub const PATCHED: &str = "patch";
/// See [`PATCHED`].
pub const UPDATED: &str = "update";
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

/// The id of the request that starts a workflow for a schedule. For a given schedule and time, `id` is the same in
/// every cluster.
#[must_use]
pub fn request_id(id: &Uuid, schedule: &str) -> String {
    format!("{id}@{schedule}")
}

/// The workflow id of the schedule that sent a request. The chain of runs that the request started keeps the request
/// id.
#[must_use]
pub fn workflow_id_from_request(request_id: &str) -> Option<&str> {
    request_id.split_once('@').map(|(_, schedule)| schedule).filter(|schedule| is_schedule(schedule))
}
