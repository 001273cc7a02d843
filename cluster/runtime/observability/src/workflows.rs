//! The metrics of workflows and task queues, under Temporal's names and labels.
//!
//! Applications choose the names of task queues and workflow types, so the number of their series needs a bound.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, core::Collector as _};
use proto::temporal::api::enums::v1::{TaskQueueType, TimeoutType, WorkflowExecutionStatus};
use replicator::io::Milestone;

use crate::{
    metrics::{Metrics, counter, float_gauge, gauge},
    schedules::ScheduleMetrics,
};

/// The metrics of the workflows that this process decides. Clones share them.
#[derive(Clone)]
pub struct WorkflowMetrics(Arc<Families>);

struct Families {
    outcomes: [(WorkflowExecutionStatus, IntCounterVec); 6],
    timeouts: [(TimeoutType, IntCounterVec); 4],
    schedule_to_start: HistogramVec,
    backlog_count: IntGaugeVec,
    backlog_age: GaugeVec,
    schedules: ScheduleMetrics,
    /// The namespaces and task queues that have series of their own.
    queues: Admitted<2>,
    /// The same, with a workflow type.
    workflow_types: Admitted<3>,
}

/// The tasks that wait in one task queue.
pub struct Backlog {
    /// The name of the namespace.
    pub namespace: String,
    /// The name of the task queue.
    pub task_queue: Arc<str>,
    /// The kind of the tasks.
    pub kind: TaskQueueType,
    /// The number of tasks.
    pub count: usize,
    /// The age of the oldest task.
    pub age: Duration,
}

impl WorkflowMetrics {
    /// Registers the metrics.
    ///
    /// # Panics
    ///
    /// If they were registered before.
    #[must_use]
    pub fn new(metrics: &Metrics) -> Self {
        let registry = metrics.registry();
        let outcome = |(status, name, help)| {
            let labels = ["namespace", "taskqueue", "workflowType", "operation", "service_name"];
            (status, counter(registry, name, help, &labels))
        };
        let timeout = |(kind, name, help)| {
            (kind, counter(registry, name, help, &["namespace", "taskqueue", "operation", "service_name"]))
        };
        let help = "How long tasks waited for a worker, in seconds";
        let opts = HistogramOpts::new("task_schedule_to_start_latency", help).buckets(WAITS.to_vec());
        let labels = ["namespace", "taskqueue", "task_type", "operation", "service_name"];
        let schedule_to_start = HistogramVec::new(opts, &labels).expect("the names are constants");
        registry.register(Box::new(schedule_to_start.clone())).expect("the name is used once");
        let queue = ["namespace", "taskqueue", "task_type"];
        Self(Arc::new(Families {
            outcomes: OUTCOMES.map(outcome),
            timeouts: TIMEOUTS.map(timeout),
            schedule_to_start,
            backlog_count: gauge(registry, "approximate_backlog_count", "Tasks that wait for a worker", &queue),
            backlog_age: float_gauge(
                registry,
                "approximate_backlog_age_seconds",
                "Age of the oldest waiting task",
                &queue,
            ),
            schedules: ScheduleMetrics::new(registry),
            queues: Admitted::new(MAX_QUEUES),
            workflow_types: Admitted::new(MAX_WORKFLOW_TYPES),
        }))
    }

    /// Counts a decision of this process.
    pub(crate) fn count(&self, namespace: &str, task_queue: &str, milestone: &Milestone) {
        let families = &self.0;
        let queue_label = || if families.queues.admit([namespace, task_queue]) { task_queue } else { OTHER };
        match milestone {
            Milestone::Closed { workflow_type, status } => {
                let is_admitted = families.workflow_types.admit([namespace, task_queue, workflow_type]);
                let (queue, name) = if is_admitted { (task_queue, workflow_type.as_str()) } else { (OTHER, OTHER) };
                // The other outcomes start at zero, because `increase` misses the first step of an absent counter.
                for (outcome, family) in &families.outcomes {
                    let series = family.with_label_values(&[namespace, queue, name, "CompletionStats", HISTORY]);
                    series.inc_by(u64::from(outcome == status));
                }
            }
            Milestone::TaskStarted { kind, waited } => {
                let (names, queue) = (Names::of(*kind), queue_label());
                let labels = [namespace, queue, names.task_type, names.start, HISTORY];
                families.schedule_to_start.with_label_values(&labels).observe(waited.as_secs_f64());
            }
            Milestone::TaskTimedOut { kind, timeout } => {
                let labels = [namespace, queue_label(), Names::of(*kind).timeout, HISTORY];
                for (_, family) in families.timeouts.iter().filter(|(counted, _)| counted == timeout) {
                    family.with_label_values(&labels).inc();
                }
            }
            Milestone::ScheduleActed(tally) => families.schedules.count(namespace, tally),
        }
    }

    /// By namespace: the workflow tasks and activity attempts that have started so far.
    #[must_use]
    pub fn started_tasks(&self) -> BTreeMap<String, u64> {
        let (families, mut totals) = (self.0.schedule_to_start.collect(), BTreeMap::new());
        for series in families.iter().flat_map(|family| family.get_metric()) {
            if let Some(namespace) = series.get_label().iter().find(|label| label.name() == "namespace") {
                *totals.entry(namespace.value().to_owned()).or_default() += series.get_histogram().get_sample_count();
            }
        }
        totals
    }

    /// Sets the gauges of the largest backlogs. The rest of the `total` gets a series without these labels, so that the sum of
    /// all series is the total.
    pub fn set_backlogs(&self, mut backlogs: Vec<Backlog>, total: usize) {
        let Families { backlog_count, backlog_age, .. } = &*self.0;
        let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        backlogs.sort_by_key(|backlog| Reverse(backlog.count));
        backlogs.truncate(MAX_QUEUES);
        backlog_count.reset();
        backlog_age.reset();
        for backlog in &backlogs {
            let labels = [backlog.namespace.as_str(), &backlog.task_queue, Names::of(backlog.kind).task_type];
            backlog_count.with_label_values(&labels).set(signed(backlog.count));
            backlog_age.with_label_values(&labels).set(backlog.age.as_secs_f64());
        }
        let rest = backlogs.iter().fold(total, |rest, backlog| rest.saturating_sub(backlog.count));
        backlog_count.with_label_values(&[""; 3]).set(signed(rest));
    }
}

/// The first label values that were seen, up to a limit. None is evicted, because a counter must not begin again.
struct Admitted<const N: usize> {
    limit: usize,
    known: Mutex<BTreeSet<[String; N]>>,
}

impl<const N: usize> Admitted<N> {
    fn new(limit: usize) -> Self {
        Self { limit, known: Mutex::default() }
    }

    /// Whether these label values have a series of their own.
    fn admit(&self, labels: [&str; N]) -> bool {
        let labels = labels.map(str::to_owned);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.contains(&labels) || known.len() < self.limit && known.insert(labels)
    }
}

/// Temporal's label values for a kind of task.
struct Names {
    task_type: &'static str,
    /// The `operation` that starts a task.
    start: &'static str,
    /// The `operation` that times a task out.
    timeout: &'static str,
}

impl Names {
    fn of(kind: TaskQueueType) -> Self {
        let (task_type, start, timeout) = match kind {
            TaskQueueType::Activity => ("Activity", "RecordActivityTaskStarted", "TimerActiveTaskActivityTimeout"),
            _ => ("Workflow", "RecordWorkflowTaskStarted", "TimerActiveTaskWorkflowTaskTimeout"),
        };
        Self { task_type, start, timeout }
    }
}

const OUTCOMES: [(WorkflowExecutionStatus, &str, &str); 6] = [
    (WorkflowExecutionStatus::Completed, "workflow_success", "Runs that completed"),
    (WorkflowExecutionStatus::Failed, "workflow_failed", "Runs that failed"),
    (WorkflowExecutionStatus::TimedOut, "workflow_timeout", "Runs that timed out"),
    (WorkflowExecutionStatus::Canceled, "workflow_cancel", "Runs that were cancelled"),
    (WorkflowExecutionStatus::Terminated, "workflow_terminate", "Runs that were terminated"),
    (WorkflowExecutionStatus::ContinuedAsNew, "workflow_continued_as_new", "Runs that continued as new"),
];

const TIMEOUTS: [(TimeoutType, &str, &str); 4] = [
    (TimeoutType::ScheduleToStart, "schedule_to_start_timeout", "Tasks that no worker started in time"),
    (TimeoutType::StartToClose, "start_to_close_timeout", "Attempts of tasks that did not end in time"),
    (TimeoutType::ScheduleToClose, "schedule_to_close_timeout", "Activities that did not end in time"),
    (TimeoutType::Heartbeat, "heartbeat_timeout", "Attempts of activities that missed a heartbeat"),
];

/// Buckets in seconds. A task waits for milliseconds if a worker is idle, and for hours behind a backlog.
const WAITS: [f64; 14] = [0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 60.0, 600.0, 3600.0];

const HISTORY: &str = "history";

/// The label value of the task queues and workflow types beyond the limits.
const OTHER: &str = "__other__";

const MAX_QUEUES: usize = 200;
const MAX_WORKFLOW_TYPES: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of series of a metric, and the sum of their values.
    fn series(metrics: &Metrics, name: &str) -> (usize, usize) {
        let text = metrics.render();
        let lines = text.lines().filter(|line| line.starts_with(&format!("{name}{{")));
        let values = Vec::from_iter(lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()));
        (values.len(), values.iter().sum())
    }

    #[test]
    fn names_beyond_the_limits_share_a_series_and_nothing_goes_uncounted() {
        let metrics = Metrics::new("a");
        let workflows = WorkflowMetrics::new(&metrics);
        let (kind, status) = (TaskQueueType::Activity, WorkflowExecutionStatus::Failed);
        for name in (0..1_000).map(|number| number.to_string()) {
            workflows.count("shop", &name, &Milestone::Closed { workflow_type: name.clone(), status });
            workflows.count("shop", &name, &Milestone::TaskStarted { kind, waited: Duration::ZERO });
            workflows.count("shop", &name, &Milestone::TaskTimedOut { kind, timeout: TimeoutType::Heartbeat });
        }
        assert_eq!(series(&metrics, "workflow_failed"), (MAX_WORKFLOW_TYPES + 1, 1_000));
        assert_eq!(series(&metrics, "workflow_success"), (MAX_WORKFLOW_TYPES + 1, 0));
        assert_eq!(series(&metrics, "task_schedule_to_start_latency_count"), (MAX_QUEUES + 1, 1_000));
        assert_eq!(series(&metrics, "heartbeat_timeout"), (MAX_QUEUES + 1, 1_000));
    }

    #[test]
    fn the_largest_backlogs_are_named_and_all_series_add_up_to_the_total() {
        let metrics = Metrics::new("a");
        let workflows = WorkflowMetrics::new(&metrics);
        let backlog = |count: usize| Backlog {
            namespace: "shop".into(),
            task_queue: format!("q{count}").into(),
            kind: TaskQueueType::Workflow,
            count,
            age: Duration::ZERO,
        };
        workflows.set_backlogs((0..1_000).map(backlog).collect(), 500_000);
        assert_eq!(series(&metrics, "approximate_backlog_count"), (MAX_QUEUES + 1, 500_000));
        assert!(metrics.render().contains("\"q999\"") && !metrics.render().contains("\"q1\""));

        workflows.set_backlogs(Vec::new(), 0);
        assert_eq!(series(&metrics, "approximate_backlog_count"), (1, 0));
    }
}
