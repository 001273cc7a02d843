//! Standalone activities: runs with one activity and no workflow. The core closes such a run with its activity
//! (`workflow/kinds/standalone_activities/mod.rs`).

use alloc::{format, string::String};

/// Workflow ids that begin so are those of standalone activities. The rest is the activity's id.
pub const PREFIX: &str = "temporal-sys-activity:";

/// The workflow id of an activity.
#[must_use]
pub fn workflow_id(activity: &str) -> String {
    format!("{PREFIX}{activity}")
}
