//! How large a run may grow, and its defaults.
//!
//! The host that decides applies its own limits; clusters do not share them. The effect is written as events. A peer
//! that follows these events applies no limit of its own.

use alloc::{collections::BTreeMap, string::String};
use core::time::Duration;

/// Limits of the runs of one namespace.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RunLimits {
    /// Bytes of history, as they are stored.
    pub history_size: HistoryLimit,
    /// Events of history.
    pub history_count: HistoryLimit,
    /// Activities that may be pending at once; 0: any number.
    pub pending_activities: usize,
    /// The same of children.
    pub pending_children: usize,
    /// The same of signals to other workflows.
    pub pending_signals: usize,
    /// The same of cancel requests to other workflows.
    pub pending_cancels: usize,
    /// The same of Nexus operations.
    pub pending_operations: usize,
    /// Callbacks that a run may have.
    pub callbacks: usize,
    /// Bytes of payloads in one command. A run whose worker sends more is terminated.
    pub blob: usize,
    /// Bytes of a memo, likewise.
    pub memo: usize,
    /// Whether a workflow may start, signal and cancel workflows of other namespaces.
    pub other_namespaces: bool,
    /// Whether a worker may take activities with the completion that schedules them.
    pub eager_activities: bool,
    /// Signals that a run may receive; 0: any number.
    pub signals: usize,
    /// Updates that a run may have; 0: any number.
    pub updates: usize,
    /// Those of them that may have no outcome yet; 0: any number.
    pub open_updates: usize,
    /// The timeout of workflow tasks where a start names none.
    pub task_timeout: Duration,
    /// For the retry policies of activities.
    pub activity_retries: RetryDefaults,
    /// For those of workflows.
    pub workflow_retries: RetryDefaults,
}

/// What a retry policy gets where it says nothing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RetryDefaults {
    /// The first interval.
    pub initial: Duration,
    /// The longest interval, as a multiple of the first.
    pub maximum_factor: f64,
    /// By how much each interval is longer than the one before.
    pub coefficient: f64,
    /// Attempts; 0: any number.
    pub attempts: i32,
}

impl Default for RetryDefaults {
    /// Temporal's.
    fn default() -> Self {
        Self { initial: Duration::from_secs(1), maximum_factor: 100.0, coefficient: 2.0, attempts: 0 }
    }
}

/// Limits of a history, and what happens beyond each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HistoryLimit {
    /// A run that has more is terminated instead of the next change.
    pub most: i64,
    /// Operators get a warning of a run that has more.
    pub warning: i64,
    /// Workers get the suggestion to continue a run as new that has as much.
    pub suggestion: i64,
}

/// Limits by the name of the namespace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    /// The default.
    pub usual: RunLimits,
    /// Namespaces with limits of their own.
    pub by_namespace: BTreeMap<String, RunLimits>,
}

impl Limits {
    /// Those of a namespace.
    #[must_use]
    pub fn of(&self, namespace: &str) -> &RunLimits {
        self.by_namespace.get(namespace).unwrap_or(&self.usual)
    }
}

impl Default for RunLimits {
    /// Temporal's.
    fn default() -> Self {
        Self {
            history_size: HistoryLimit { most: 50 << 20, warning: 10 << 20, suggestion: 4 << 20 },
            history_count: HistoryLimit { most: 50 << 10, warning: 10 << 10, suggestion: 4 << 10 },
            pending_activities: 2000,
            pending_children: 2000,
            pending_signals: 2000,
            pending_cancels: 2000,
            pending_operations: 30,
            callbacks: 2000,
            blob: 2 << 20,
            memo: 2 << 20,
            other_namespaces: false,
            eager_activities: true,
            signals: 10_000,
            updates: 2000,
            open_updates: 10,
            task_timeout: Duration::from_secs(10),
            activity_retries: RetryDefaults::default(),
            workflow_retries: RetryDefaults::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `docs/configuration.md` lists them. The simulator's checkers take the limits from here, so they cannot tell.
    #[test]
    fn the_usual_limits_are_temporals() {
        let usual = RunLimits::default();
        assert_eq!(usual.history_count, HistoryLimit { most: 51_200, warning: 10_240, suggestion: 4_096 });
        assert_eq!(usual.history_size, HistoryLimit { most: 52_428_800, warning: 10_485_760, suggestion: 4_194_304 });
        let pending = [usual.pending_activities, usual.pending_children, usual.pending_signals, usual.pending_cancels];
        assert_eq!((pending, usual.pending_operations, usual.callbacks), ([2_000; 4], 30, 2_000));
        assert_eq!([usual.blob, usual.memo], [2_097_152; 2]);
    }
}
