//! Limits on the size of a run, and their defaults.
//!
//! The host that makes a change applies its own limits; clusters do not share them. The effect is recorded as events,
//! and a peer that replicates those events applies no limits of its own.

use alloc::{collections::BTreeMap, string::String};
use core::time::Duration;

/// The limits for the runs of one namespace.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RunLimits {
    /// History size in stored bytes.
    pub history_size: HistoryLimit,
    /// Number of history events.
    pub history_count: HistoryLimit,
    /// Maximum number of pending activities; 0 means unlimited.
    pub pending_activities: usize,
    /// Maximum number of pending children; 0 means unlimited.
    pub pending_children: usize,
    /// Maximum number of pending signals to other workflows; 0 means unlimited.
    pub pending_signals: usize,
    /// Maximum number of pending cancel requests to other workflows; 0 means unlimited.
    pub pending_cancels: usize,
    /// Maximum number of pending Nexus operations.
    pub pending_operations: usize,
    /// Maximum number of callbacks per run.
    pub callbacks: usize,
    /// Maximum size of the payloads in one command, in bytes. A run whose worker sends more is terminated.
    pub blob_size: usize,
    /// Maximum size of a memo in bytes, enforced in the same way.
    pub memo_size: usize,
    /// Maximum size of a run's heartbeat details, memo and search attributes together, in bytes.
    pub state_size: usize,
    /// Operators are warned about a run whose heartbeats take that size beyond this.
    pub state_size_warning: usize,
    /// Whether a workflow may start, signal and cancel workflows of other namespaces.
    pub cross_namespace_commands: bool,
    /// Whether activities may be dispatched eagerly, in response to the workflow task completion that schedules them.
    pub eager_activities: bool,
    /// From this many workflow tasks that fail in a row, a run has the search attribute `TemporalReportedProblems`; 0 means never.
    pub failed_tasks_to_report: usize,
    /// Maximum number of signals per run; 0 means unlimited.
    pub signals: usize,
    /// Maximum number of updates per run; 0 means unlimited.
    pub updates: usize,
    /// Maximum number of updates without an outcome yet; 0 means unlimited.
    pub open_updates: usize,
    /// The workflow task timeout used when a start request specifies none.
    pub task_timeout: Duration,
    /// Defaults for activity retry policies.
    pub activity_retries: RetryDefaults,
    /// Defaults for workflow retry policies.
    pub workflow_retries: RetryDefaults,
}

/// Defaults for the unset fields of a retry policy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RetryDefaults {
    /// The initial interval.
    pub initial: Duration,
    /// The maximum interval, as a multiple of the initial interval.
    pub maximum_factor: f64,
    /// The backoff coefficient.
    pub coefficient: f64,
    /// Maximum number of attempts; 0 means unlimited.
    pub attempts: i32,
}

impl Default for RetryDefaults {
    /// Temporal's defaults.
    fn default() -> Self {
        Self { initial: Duration::from_secs(1), maximum_factor: 100.0, coefficient: 2.0, attempts: 0 }
    }
}

/// The thresholds for one measure of a history.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HistoryLimit {
    /// A run above this limit is terminated instead of making its next change.
    pub max: i64,
    /// Operators are warned about a run above this threshold.
    pub warning: i64,
    /// Continue-as-new is suggested to workers once a run reaches this threshold.
    pub suggest_continue_as_new: i64,
}

/// Limits by namespace name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    /// The default limits.
    pub defaults: RunLimits,
    /// Per-namespace overrides.
    pub by_namespace: BTreeMap<String, RunLimits>,
}

impl Limits {
    /// The limits of a namespace.
    #[must_use]
    pub fn for_namespace(&self, namespace: &str) -> &RunLimits {
        self.by_namespace.get(namespace).unwrap_or(&self.defaults)
    }
}

impl Default for RunLimits {
    /// Temporal's defaults.
    fn default() -> Self {
        Self {
            history_size: HistoryLimit { max: 50 << 20, warning: 10 << 20, suggest_continue_as_new: 4 << 20 },
            history_count: HistoryLimit { max: 50 << 10, warning: 10 << 10, suggest_continue_as_new: 4 << 10 },
            pending_activities: 2000,
            pending_children: 2000,
            pending_signals: 2000,
            pending_cancels: 2000,
            pending_operations: 30,
            callbacks: 2000,
            blob_size: 2 << 20,
            memo_size: 2 << 20,
            state_size: 8 << 20,
            state_size_warning: 1 << 20,
            cross_namespace_commands: false,
            eager_activities: true,
            failed_tasks_to_report: 5,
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

    /// The values listed in `docs/reference/configuration.md`. The simulator's checkers read their limits from here, so they
    /// cannot detect a wrong default.
    #[test]
    fn the_default_limits_match_temporals() {
        let defaults = RunLimits::default();
        assert_eq!(
            defaults.history_count,
            HistoryLimit { max: 51_200, warning: 10_240, suggest_continue_as_new: 4_096 }
        );
        assert_eq!(
            defaults.history_size,
            HistoryLimit { max: 52_428_800, warning: 10_485_760, suggest_continue_as_new: 4_194_304 }
        );
        let pending = [
            defaults.pending_activities,
            defaults.pending_children,
            defaults.pending_signals,
            defaults.pending_cancels,
        ];
        assert_eq!((pending, defaults.pending_operations, defaults.callbacks), ([2_000; 4], 30, 2_000));
        assert_eq!([defaults.blob_size, defaults.memo_size], [2_097_152; 2]);
        assert_eq!([defaults.state_size, defaults.state_size_warning], [8_388_608, 1_048_576]);
    }
}
