//! The kinds of execution, a folder for each that is not a workflow.
//!
//! All are stored and replicated as runs. A kind is known by the prefix of the run's workflow id and by how the run began.
//! Code in which kinds differ matches on [`ExecutionKind`] without a wildcard, so the compiler names each place that a
//! new kind has to decide.

pub(crate) mod batch_jobs;
pub mod schedules;
pub(crate) mod standalone_activities;
pub(crate) mod standalone_operations;

use super::MutableState;
use crate::{activity, batch, nexus, schedule};

/// What a run is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExecutionKind {
    /// Workers decide it.
    Workflow,
    /// The core decides it, in the transaction that has the news.
    Schedule,
    /// A worker inside the server carries it out.
    BatchJob,
    /// One activity without a workflow.
    StandaloneActivity,
    /// One Nexus operation without a workflow.
    StandaloneOperation,
}

impl ExecutionKind {
    /// The kind for which a workflow id is reserved.
    #[must_use]
    pub fn of_id(id: &str) -> Self {
        let mut reserved =
            [Self::Schedule, Self::BatchJob, Self::StandaloneActivity, Self::StandaloneOperation].into_iter();
        reserved.find(|kind| id.starts_with(kind.prefix())).unwrap_or(Self::Workflow)
    }

    /// What its workflow ids begin with. Callers know the rest as the id of the schedule, the job, and so on.
    #[must_use]
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Workflow => "",
            Self::Schedule => schedule::PREFIX,
            Self::BatchJob => batch::PREFIX,
            Self::StandaloneActivity => activity::PREFIX,
            Self::StandaloneOperation => nexus::PREFIX,
        }
    }

    /// Its name in messages.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match self {
            Self::Workflow => "workflows",
            Self::Schedule => "schedules",
            Self::BatchJob => "batch jobs",
            Self::StandaloneActivity => "standalone activities",
            Self::StandaloneOperation => "standalone Nexus operations",
        }
    }
}

impl MutableState {
    /// What the run is. A workflow that got a reserved id from an earlier release stays a workflow.
    #[must_use]
    pub fn kind(&self) -> ExecutionKind {
        let kind = ExecutionKind::of_id(self.run.workflow.workflow.as_str());
        let began_as_one = match kind {
            ExecutionKind::Workflow => true,
            ExecutionKind::Schedule => self.execution.start.workflow_type() == schedule::TYPE,
            ExecutionKind::BatchJob => self.execution.start.workflow_type() == batch::TYPE,
            ExecutionKind::StandaloneActivity => self.execution.memo.contains_key(activity::STATE),
            ExecutionKind::StandaloneOperation => self.execution.memo.contains_key(nexus::STATE),
        };
        if began_as_one { kind } else { ExecutionKind::Workflow }
    }

    /// The id under which callers know the run's execution.
    #[must_use]
    pub fn public_id(&self) -> &str {
        &self.run.workflow.workflow.as_str()[self.kind().prefix().len()..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_kind() {
        let table = [
            ("order".into(), ExecutionKind::Workflow),
            ("temporal-sys-scheduler".into(), ExecutionKind::Workflow),
            (schedule::workflow_id(activity::PREFIX), ExecutionKind::Schedule),
            (batch::workflow_id("a"), ExecutionKind::BatchJob),
            (activity::workflow_id("a"), ExecutionKind::StandaloneActivity),
            (nexus::workflow_id("a"), ExecutionKind::StandaloneOperation),
        ];
        for (id, kind) in table {
            assert_eq!(ExecutionKind::of_id(&id), kind, "{id}");
        }
    }
}
