//! What a losing branch did outside its run, and runs that lost as a whole.

use std::{collections::BTreeMap, fmt};

use proto::{meridian::divergence::v1 as wire, temporal::api::enums::v1::WorkflowExecutionStatus};
use serde::Serialize;

use crate::{
    divergence::fields::{item, text},
    text::Text,
};

/// Something that a losing event did outside its run.
#[derive(Debug, Serialize)]
pub struct Effect {
    /// The event ID and version, as `3@1`.
    pub event: String,
    /// What was done.
    pub kind: String,
    /// The namespace of the workflow concerned.
    pub namespace: Text,
    /// The workflow concerned.
    pub workflow_id: Text,
    /// Its run, if known.
    pub run_id: Option<Text>,
    name: Option<Text>,
    parent_close_policy: Option<String>,
    /// What is known of the effect.
    pub state: String,
    status: Option<String>,
    winning_run: Option<Text>,
    /// What the kind and the state mean.
    pub explanation: Text,
}

/// A run that lost as a whole.
#[derive(Debug, Serialize)]
pub struct LostRun {
    /// Whether it was given to a worker, or acted on anything else.
    pub executed: bool,
    status: Option<String>,
    closed_by_itself: bool,
    schedule_id: Option<Text>,
    /// Whether the same request, or the same scheduled time, started the winning run.
    duplicate: bool,
    previous_run: Option<Text>,
    /// Whether that run has been removed, so that its inputs are not listed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    previous_run_removed: bool,
}

impl From<wire::Effect> for Effect {
    fn from(effect: wire::Effect) -> Self {
        Self {
            event: effect.event.as_ref().map(item).unwrap_or_default(),
            kind: kind(effect.kind()),
            parent_close_policy: word(effect.parent_close_policy().as_str_name(), "PARENT_CLOSE_POLICY_"),
            state: word(effect.state().as_str_name(), "EFFECT_STATE_").unwrap_or_else(|| UNKNOWN.into()),
            status: status(effect.status()),
            namespace: effect.namespace.into(),
            workflow_id: effect.workflow_id.into(),
            run_id: text(effect.run_id),
            name: text(effect.name),
            winning_run: text(effect.winning_run_id),
            explanation: effect.explanation.into(),
        }
    }
}

impl From<wire::LostRun> for LostRun {
    fn from(run: wire::LostRun) -> Self {
        Self {
            executed: run.was_executed,
            status: status(run.status()),
            closed_by_itself: run.closed_by_itself,
            duplicate: run.is_duplicate,
            schedule_id: text(run.schedule_id),
            previous_run: text(run.previous_run_id),
            previous_run_removed: run.previous_run_removed,
        }
    }
}

impl Effect {
    /// What the effect concerns, on one line.
    #[must_use]
    pub fn subject(&self) -> String {
        let parts = [
            self.name.as_ref().map(Text::to_string),
            Some(format!("workflow {} of namespace {}", self.workflow_id, self.namespace)),
            self.run_id.as_ref().map(|run| format!("run {run}")),
            self.status.clone(),
            self.winning_run.as_ref().map(|run| format!("lost to run {run}")),
            self.parent_close_policy.as_ref().map(|policy| format!("parent close policy {policy}")),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for LostRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match (self.executed, self.closed_by_itself) {
            (true, true) => "was executed, and its result is discarded",
            (true, false) => "was executed in part, and its progress is discarded",
            (false, _) => "is discarded, and no worker had executed it",
        };
        write!(f, "This run {outcome} (status: {}).", self.status.as_deref().unwrap_or(UNKNOWN))?;
        if let Some(run) = &self.previous_run {
            write!(f, " It continued run {run}.")?;
        }
        if self.previous_run_removed {
            f.write_str(" That run has been removed: if it lost too, its inputs were not reapplied.")?;
        }
        if let Some(schedule) = &self.schedule_id {
            write!(f, " Schedule {schedule} started it.")?;
        }
        match (self.duplicate, &self.schedule_id) {
            (true, Some(_)) => f.write_str(" The same scheduled time started the winning run."),
            (true, None) => f.write_str(" The same request started the winning run."),
            (false, _) => Ok(()),
        }
    }
}

/// Counts by kind, as `2 child, 1 signal`.
pub fn summary(totals: &BTreeMap<String, i64>) -> String {
    let counts: Vec<_> = totals.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}

pub(crate) fn kind(kind: wire::EffectKind) -> String {
    word(kind.as_str_name(), "EFFECT_KIND_").unwrap_or_else(|| UNKNOWN.into())
}

fn status(status: WorkflowExecutionStatus) -> Option<String> {
    word(status.as_str_name(), "WORKFLOW_EXECUTION_STATUS_")
}

/// The name of an enum's value without its prefix, as `not-recorded`; `None` if it is unspecified.
pub fn word(name: &str, prefix: &str) -> Option<String> {
    let name = name.trim_start_matches(prefix);
    (name != "UNSPECIFIED").then(|| name.to_lowercase().replace('_', "-"))
}

/// Shown for a value that only a later release knows.
const UNKNOWN: &str = "unknown";
