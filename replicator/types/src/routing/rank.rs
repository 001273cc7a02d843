//! The effective priority and fairness weight of a task. Shards order their backlogs by them, as matching does.

use proto::temporal::api::{common::v1::Priority, taskqueue::v1::TaskQueueConfig};

/// The priority of tasks that specify none.
pub const DEFAULT_PRIORITY: i32 = 3;

/// Checks a priority in a request or a command.
///
/// # Errors
///
/// What is wrong with it, in Temporal's words.
pub fn check_priority(priority: Option<&Priority>) -> Result<(), &'static str> {
    const MAX_FAIRNESS_KEY: usize = 64;
    match priority {
        Some(it) if it.priority_key < 0 => Err("priority key can't be negative"),
        Some(it) if MAX_FAIRNESS_KEY < it.fairness_key.len() => Err("fairness key length exceeds limit"),
        Some(it) if it.fairness_weight < 0.0 => Err("must be greater than zero"),
        _ => Ok(()),
    }
}

/// The priority level, from 1 to 5.
#[must_use]
pub fn priority_level(priority: Option<&Priority>) -> i32 {
    priority.map(|priority| priority.priority_key).filter(|level| 0 < *level).unwrap_or(DEFAULT_PRIORITY).min(5)
}

/// The weight of the task's fairness key in a queue with this configuration, from 0.001 to 1,000.
#[must_use]
pub fn fairness_weight(priority: Option<&Priority>, config: Option<&TaskQueueConfig>) -> f32 {
    let key = priority.map_or("", |priority| &priority.fairness_key);
    let set = config.and_then(|config| config.fairness_weight_overrides.get(key)).copied();
    let weight = set.or(priority.map(|priority| priority.fairness_weight)).filter(|weight| 0.0 < *weight);
    weight.unwrap_or(1.0).clamp(0.001, 1000.0)
}
