//! The search attribute `TemporalReportedProblems`, by which operators find the runs whose workflow tasks keep failing.
//!
//! Only the first failure of a streak has events, so only the active cluster knows of a problem.

use alloc::{format, string::String};

use proto::{
    meridian::persistence::v1::run::ReportedProblem,
    temporal::api::{
        common::v1::Payload,
        enums::v1::{TimeoutType, WorkflowTaskFailedCause},
    },
};

use crate::{search::value::keywords, workflow::transaction::draft::Transition};

/// The workflow tasks that have failed or timed out since the last one completed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Problems {
    /// How many there are.
    pub failed_tasks: u32,
    /// Why the last one did, once they are so many that operators are told.
    pub reported: Option<ReportedProblem>,
    /// Whether the visibility record has yet to follow `reported`. Only in memory.
    pub has_changed: bool,
}

impl Problems {
    /// A workflow task has completed.
    pub(in crate::workflow) fn clear(&mut self) {
        *self = Self { has_changed: self.has_changed || self.reported.is_some(), ..Self::default() };
    }

    /// The value of the search attribute.
    pub(in crate::workflow) fn search_attribute(&self) -> Option<Payload> {
        let (category, cause) = match self.reported? {
            ReportedProblem::WorkflowTaskFailedCause(cause) => {
                let name = WorkflowTaskFailedCause::try_from(cause).unwrap_or_default().as_str_name();
                ("WorkflowTaskFailed", short_name(name, "WORKFLOW_TASK_FAILED_CAUSE_"))
            }
            ReportedProblem::WorkflowTaskTimeoutType(kind) => {
                let name = TimeoutType::try_from(kind).unwrap_or_default().as_str_name();
                ("WorkflowTaskTimedOut", short_name(name, "TIMEOUT_TYPE_"))
            }
        };
        let values = [format!("category={category}"), format!("cause={category}Cause{cause}")];
        Some(keywords(values.iter().map(String::as_str)))
    }
}

/// Counts a workflow task that has failed or timed out.
pub(super) fn count(transition: &mut Transition<'_>, problem: ReportedProblem) {
    let threshold = transition.limits.failed_tasks_to_report;
    let problems = &mut transition.run.state.local.problems;
    problems.failed_tasks = problems.failed_tasks.saturating_add(1);
    if 0 < threshold && threshold <= problems.failed_tasks as usize {
        problems.has_changed |= problems.reported.replace(problem) != Some(problem);
    }
}

/// `TIMEOUT_TYPE_START_TO_CLOSE` as `StartToClose`.
fn short_name(name: &str, prefix: &str) -> String {
    let words = name.trim_start_matches(prefix).split('_');
    words.flat_map(|word| word.chars().take(1).chain(word.chars().skip(1).map(|it| it.to_ascii_lowercase()))).collect()
}
