//! Schedules that clients create: each starts a workflow every few seconds, a few times.

use std::time::Duration;

use proto::temporal::api::{
    common::v1::WorkflowType,
    enums::v1::ScheduleOverlapPolicy,
    schedule::v1::{
        IntervalSpec, Schedule, ScheduleAction, SchedulePolicies, ScheduleSpec, ScheduleState, schedule_action::Action,
    },
    workflow::v1::NewWorkflowExecutionInfo,
    workflowservice::v1::CreateScheduleRequest,
};
use replicator::{
    ids::RunKey,
    schedule,
    time::proto_duration,
    workflow::{MutableState, kinds::SchedulerState},
};

use super::World;
use crate::program::{self, Instruction, Program, WORKFLOW_TASK_TIMEOUT};

/// A schedule that starts workflows whose ids are prefixed with its own.
pub(super) fn request(workflow_id: &str, identity: String, request_id: String) -> CreateScheduleRequest {
    let id = workflow_id.trim_start_matches(schedule::PREFIX);
    let started = NewWorkflowExecutionInfo {
        workflow_id: id.to_owned(),
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(program::queue()),
        input: Some(Program(vec![Instruction::Activities(1)]).to_input()),
        workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIMEOUT)),
        ..NewWorkflowExecutionInfo::default()
    };
    let interval = IntervalSpec { interval: Some(proto_duration(INTERVAL)), phase: None };
    let schedule = Schedule {
        spec: Some(ScheduleSpec { interval: vec![interval], ..ScheduleSpec::default() }),
        action: Some(ScheduleAction { action: Some(Action::StartWorkflow(started)) }),
        policies: Some(SchedulePolicies { overlap_policy: policy(&request_id).into(), ..SchedulePolicies::default() }),
        state: Some(ScheduleState { limited_actions: true, remaining_actions: ACTIONS, ..ScheduleState::default() }),
    };
    let schedule = Some(schedule);
    CreateScheduleRequest { schedule_id: id.to_owned(), schedule, identity, request_id, ..Default::default() }
}

/// The overlap policy, which varies between schedules.
fn policy(request_id: &str) -> ScheduleOverlapPolicy {
    use ScheduleOverlapPolicy::{AllowAll, BufferAll, BufferOne, CancelOther, Skip, TerminateOther};
    const POLICIES: [ScheduleOverlapPolicy; 6] = [AllowAll, Skip, BufferOne, BufferAll, CancelOther, TerminateOther];
    POLICIES[request_id.bytes().map(usize::from).sum::<usize>() % POLICIES.len()]
}

impl World {
    /// Whether a schedule has taken all of its actions.
    pub(super) fn has_acted(&self, cluster: usize, run: &RunKey) -> bool {
        let stored = self.clusters[cluster].store.run(run).and_then(|stored| MutableState::decode(stored).ok());
        let state = stored.and_then(|run| run.kind_state::<SchedulerState>()).map(|it| it.state);
        let left = |state: proto::meridian::schedule::v1::State| {
            let remaining = state.state.map_or(0, |state| state.remaining_actions);
            remaining > 0 || !state.starting.is_empty()
        };
        state.is_some_and(|state| !left(state))
    }
}

/// The interval between a schedule's actions.
const INTERVAL: Duration = Duration::from_secs(4);

/// The total number of a schedule's actions.
const ACTIONS: i64 = 6;
