//! Standalone activities: runs with one activity and no workflow. The core closes such a run with its activity
//! (`workflow/kinds/standalone_activities/mod.rs`).

use alloc::{format, string::String};

/// The workflow id prefix of standalone activities. The activity id follows it.
pub const PREFIX: &str = "temporal-sys-activity:";

/// The workflow id of an activity.
#[must_use]
pub fn workflow_id(activity: &str) -> String {
    format!("{PREFIX}{activity}")
}
