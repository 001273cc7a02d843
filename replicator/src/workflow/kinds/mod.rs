//! The kinds of execution, with a folder for each kind other than workflows.
//!
//! All are stored and replicated as runs. A kind is recognised by the prefix of the run's workflow id and by how the
//! run was started. Each has a type for its state ([`KindState`], in its `state.rs`), and only that file knows how the
//! memo encodes it. Code that differs by kind matches on [`ExecutionKind`] without a wildcard, so the compiler lists
//! every place that must handle a new kind.

pub(crate) mod batch_jobs;
mod definition;
mod memo;
pub mod schedules;
mod standalone;
pub(crate) mod standalone_activities;
pub(crate) mod standalone_operations;

pub use batch_jobs::state::BatchJobState;
pub use definition::{Definition, KindState};
pub use schedules::state::SchedulerState;

use self::{standalone_activities::state::ActivityState, standalone_operations::state::OperationState};
use super::MutableState;
use crate::version::temporal::SYSTEM_TASK_QUEUE;

/// The kind of execution that a run is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExecutionKind {
    /// Driven by workers.
    Workflow,
    /// Driven by the core, in the transaction that records its input.
    Schedule,
    /// Executed by a worker inside the server.
    BatchJob,
    /// One activity without a workflow.
    StandaloneActivity,
    /// One Nexus operation without a workflow.
    StandaloneOperation,
}

impl ExecutionKind {
    /// The kinds that have a definition, and so reserve workflow ids.
    const RESERVED: [Self; 4] = [Self::Schedule, Self::BatchJob, Self::StandaloneActivity, Self::StandaloneOperation];

    /// A kind that gets an arm here also belongs in [`Self::RESERVED`].
    fn definition(self) -> Option<Definition> {
        match self {
            Self::Workflow => None,
            Self::Schedule => Some(SchedulerState::DEFINITION),
            Self::BatchJob => Some(BatchJobState::DEFINITION),
            Self::StandaloneActivity => Some(ActivityState::DEFINITION),
            Self::StandaloneOperation => Some(OperationState::DEFINITION),
        }
    }

    /// The kind for which a workflow id is reserved.
    #[must_use]
    pub fn from_workflow_id(id: &str) -> Self {
        Self::RESERVED.into_iter().find(|kind| id.starts_with(kind.prefix())).unwrap_or(Self::Workflow)
    }

    /// The prefix of the kind's workflow ids. Callers know the remainder as the id of the schedule, the job, and so on.
    #[must_use]
    pub fn prefix(self) -> &'static str {
        self.definition().map_or("", |definition| definition.prefix)
    }

    /// The kind's name in messages.
    #[must_use]
    pub fn plural(self) -> &'static str {
        self.definition().map_or("workflows", |definition| definition.plural)
    }
}

impl MutableState {
    /// The run's kind. A workflow that was given a reserved id under an earlier release stays a workflow.
    #[must_use]
    pub fn kind(&self) -> ExecutionKind {
        let kind = ExecutionKind::from_workflow_id(self.run.workflow.workflow.as_str());
        if kind.definition().is_some_and(|definition| definition.matches(self)) {
            kind
        } else {
            ExecutionKind::Workflow
        }
    }

    /// Whether the run is on the task queue of Temporal's own worker.
    #[must_use]
    pub fn is_on_system_queue(&self) -> bool {
        self.execution.start.task_queue() == SYSTEM_TASK_QUEUE
    }

    /// The id under which callers know the run's execution.
    #[must_use]
    pub fn public_id(&self) -> &str {
        &self.run.workflow.workflow.as_str()[self.kind().prefix().len()..]
    }
}

#[cfg(test)]
mod tests {
    use std::{string::String, vec::Vec};

    use proto::{
        meridian::{activity::v1::Order, batch::v1::Progress},
        temporal::api::{
            common::v1::{Memo, WorkflowType},
            history::v1::WorkflowExecutionStartedEventAttributes,
        },
    };

    use super::*;
    use crate::{
        activity, batch,
        entropy::Entropy,
        history::{
            Branch,
            event::{Attributes, HistoryEvent},
        },
        ids::{NamespaceId, RunKey, WorkflowKey},
        nexus, schedule,
        time::Timestamp,
        workflow::state::execution::Payloads,
    };

    #[test]
    fn the_workflow_id_determines_the_kind() {
        let table = [
            ("order".into(), ExecutionKind::Workflow),
            ("temporal-sys-scheduler".into(), ExecutionKind::Workflow),
            (schedule::workflow_id(activity::PREFIX), ExecutionKind::Schedule),
            (batch::workflow_id("a"), ExecutionKind::BatchJob),
            (activity::workflow_id("a"), ExecutionKind::StandaloneActivity),
            (nexus::workflow_id("a"), ExecutionKind::StandaloneOperation),
        ];
        for (id, kind) in table {
            assert_eq!(ExecutionKind::from_workflow_id(&id), kind, "{id}");
        }
    }

    /// The keys are those that earlier releases have stored.
    #[test]
    fn a_state_is_read_as_it_was_written() {
        #[track_caller]
        fn check<S: KindState + PartialEq + core::fmt::Debug>(
            kind: ExecutionKind,
            name: &str,
            state: S,
            keys: &[&str],
        ) {
            let run = run(kind, name, state.encode());
            assert_eq!(run.execution.memo.keys().collect::<Vec<_>>(), keys);
            assert_eq!((run.kind(), run.public_id(), run.kind_state()), (kind, "a", Some(state)));
        }
        let mut scheduler = SchedulerState::default();
        (scheduler.schedule.spec, scheduler.state.conflict_token) = (Some(Default::default()), 7);
        check(ExecutionKind::Schedule, schedule::TYPE, scheduler, &["meridian-schedule", "meridian-schedule-state"]);
        check(ExecutionKind::BatchJob, batch::TYPE, job(), &["meridian-batch", "meridian-batch-progress"]);
        let cancel = Some(Order { reason: "late".into(), ..Order::default() });
        let activity = ActivityState { cancel: cancel.clone(), ..ActivityState::default() };
        check(ExecutionKind::StandaloneActivity, "pack", activity, &["meridian-activity"]);
        let operation = OperationState { cancel, ..OperationState::default() };
        check(ExecutionKind::StandaloneOperation, "pack", operation, &["meridian-nexus"]);
    }

    #[test]
    fn a_workflow_with_a_reserved_id_stays_a_workflow() {
        for kind in ExecutionKind::RESERVED {
            let run = run(kind, "order", Payloads::new());
            assert_eq!((run.kind(), run.public_id()), (ExecutionKind::Workflow, run.run.workflow.workflow.as_str()));
        }
        let run = run(ExecutionKind::BatchJob, "order", job().encode());
        assert_eq!((run.kind_state::<BatchJobState>(), run.batch_progress()), (None, None));
    }

    #[test]
    fn the_memo_of_a_workflow_is_not_decoded_as_kind_state() {
        let run = run(ExecutionKind::Workflow, "order", ActivityState::default().encode());
        assert_eq!((run.kind(), run.kind_state::<ActivityState>()), (ExecutionKind::Workflow, None));
    }

    #[test]
    fn a_run_with_a_malformed_state_keeps_its_kind() {
        let damaged = |mut memo: Payloads| {
            memo.first_entry().unwrap().get_mut().data = [0xff].as_slice().into();
            memo
        };
        let scheduler = run(ExecutionKind::Schedule, schedule::TYPE, damaged(SchedulerState::default().encode()));
        assert_eq!((scheduler.kind(), scheduler.kind_state::<SchedulerState>()), (ExecutionKind::Schedule, None));

        let activity = run(ExecutionKind::StandaloneActivity, "pack", damaged(ActivityState::default().encode()));
        assert_eq!((activity.is_activity(), activity.kind_state::<ActivityState>()), (true, None));
        assert_eq!(activity.activity_state(), ActivityState::default());

        // Only the job's request is damaged.
        let batch = run(ExecutionKind::BatchJob, batch::TYPE, damaged(job().encode()));
        assert_eq!((batch.kind_state::<BatchJobState>(), batch.batch_progress()), (None, Some(job().progress)));
        let shown = BatchJobState::decode_or_default(&batch.execution.memo);
        assert_eq!(shown, BatchJobState { request: Default::default(), ..job() });
    }

    fn job() -> BatchJobState {
        let mut job = BatchJobState { progress: Progress { total: 3, ..Progress::default() }, ..Default::default() };
        job.request.job_id = "a".into();
        job
    }

    /// A newly started run whose id is the kind's prefix followed by `a`.
    fn run(kind: ExecutionKind, workflow_type: &str, fields: Payloads) -> MutableState {
        let mut entropy = Entropy::new(1);
        let namespace = NamespaceId::from_bytes([1; 16]);
        let workflow = WorkflowKey { namespace, workflow: [kind.prefix(), "a"].concat().as_str().into() };
        let run = entropy.run_id_at(Timestamp::ZERO);
        let started = WorkflowExecutionStartedEventAttributes {
            workflow_type: Some(WorkflowType { name: workflow_type.into() }),
            memo: Some(Memo { fields }),
            ..Default::default()
        };
        let event = HistoryEvent {
            event_id: 1,
            event_time: Some(Timestamp::ZERO.into()),
            attributes: Some(Attributes::WorkflowExecutionStartedEventAttributes(started)),
            ..HistoryEvent::default()
        };
        MutableState::from_start_event(RunKey { workflow, run }, Branch::root(run, &mut entropy), String::new(), &event)
            .unwrap()
    }
}
