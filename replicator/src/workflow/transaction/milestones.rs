//! Notes the steps of a run that the metrics of workflows count.
//!
//! Only code that decides calls these methods. Applying an event does not, so neither a standby nor a rebuild counts a step again.

use alloc::string::String;

use proto::temporal::api::enums::v1::{TaskQueueType, TimeoutType};

use super::draft::Transition;
use crate::{
    ids::EventId,
    io::{Milestone, Report, ScheduleTally},
    time::Timestamp,
    workflow::ExecutionKind,
};

impl Transition<'_> {
    /// Notes that this cluster has closed the run.
    pub(super) fn note_close(&mut self) {
        let execution = &self.run.state.execution;
        if let Some(close) = execution.close() {
            let workflow_type = execution.start.workflow_type().into();
            self.note_of_workflow(Milestone::Closed { workflow_type, status: close.status });
        }
    }

    /// Notes that a poll starts a workflow task that was scheduled at this time.
    pub(in crate::workflow) fn note_workflow_task_start(&mut self, scheduled_time: Timestamp) {
        let waited = self.now.since(scheduled_time);
        self.note_of_workflow(Milestone::TaskStarted { kind: TaskQueueType::Workflow, waited });
    }

    /// Notes that the pending workflow task has timed out.
    pub(in crate::workflow) fn note_workflow_task_timeout(&mut self, timeout: TimeoutType) {
        self.note_of_workflow(Milestone::TaskTimedOut { kind: TaskQueueType::Workflow, timeout });
    }

    /// Notes that a poll starts the current attempt of an activity.
    pub(in crate::workflow) fn note_activity_start(&mut self, scheduled: EventId) {
        let Some(activity) = self.run.state.activities.table.get(&scheduled) else { return };
        let waited = self.now.since(activity.scheduled_time);
        self.note_of_activity(scheduled, Milestone::TaskStarted { kind: TaskQueueType::Activity, waited });
    }

    /// Notes that the current attempt of an activity has timed out.
    pub(in crate::workflow) fn note_activity_timeout(&mut self, scheduled: EventId, timeout: TimeoutType) {
        self.note_of_activity(scheduled, Milestone::TaskTimedOut { kind: TaskQueueType::Activity, timeout });
    }

    /// Notes what a decision of a schedule has done with actions.
    pub(in crate::workflow) fn note_schedule_actions(&mut self, tally: ScheduleTally) {
        self.note(String::new(), Milestone::ScheduleActed(tally));
    }

    /// Schedules, batch jobs and the other kinds of execution are no workflows of the application.
    fn note_of_workflow(&mut self, milestone: Milestone) {
        if self.run.state.kind() == ExecutionKind::Workflow {
            self.note(self.run.state.execution.start.task_queue().into(), milestone);
        }
    }

    fn note_of_activity(&mut self, scheduled: EventId, milestone: Milestone) {
        let state = &self.run.state;
        if matches!(state.kind(), ExecutionKind::Workflow | ExecutionKind::StandaloneActivity)
            && let Some(activity) = state.activities.table.get(&scheduled)
        {
            self.note(activity.task_queue().into(), milestone);
        }
    }

    fn note(&mut self, task_queue: String, milestone: Milestone) {
        let namespace = self.run.state.run.workflow.namespace;
        self.run.changes.milestones.push(Report::Decided { namespace, task_queue, milestone });
    }
}
