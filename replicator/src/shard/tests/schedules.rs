//! A schedule takes each action exactly once, despite failures and failovers.

use std::{collections::BTreeSet, format, string::String, vec, vec::Vec};

use proto::{
    meridian::schedule::v1::State,
    temporal::api::{
        common::v1::{Payload, Payloads, WorkflowType},
        enums::v1::ScheduleOverlapPolicy as Overlap,
        schedule::v1::{
            IntervalSpec, Schedule, ScheduleAction, SchedulePolicies, ScheduleSpec, schedule_action::Action,
        },
        taskqueue::v1::TaskQueue,
        workflow::v1::NewWorkflowExecutionInfo,
        workflowservice::v1 as api,
    },
};

use super::world::{A, B, World, workflow};
use crate::{
    ids::{RunKey, WorkflowKey},
    io::{Call, Failure, Reply, Request},
    schedule,
    workflow::{MutableState, kinds::SchedulerState},
};

fn key() -> WorkflowKey {
    WorkflowKey { workflow: schedule::workflow_id("s").as_str().into(), ..workflow() }
}

/// Every ten seconds.
fn ten_seconds(policy: Overlap) -> Schedule {
    let interval = IntervalSpec { interval: Some(prost_types::Duration { seconds: 10, nanos: 0 }), phase: None };
    let started = NewWorkflowExecutionInfo {
        workflow_id: "w".into(),
        workflow_type: Some(WorkflowType { name: "part".into() }),
        task_queue: Some(TaskQueue { name: "orders".into(), ..TaskQueue::default() }),
        ..NewWorkflowExecutionInfo::default()
    };
    Schedule {
        spec: Some(ScheduleSpec { interval: [interval].into(), ..ScheduleSpec::default() }),
        action: Some(ScheduleAction { action: Some(Action::StartWorkflow(started)) }),
        policies: Some(SchedulePolicies { overlap_policy: policy.into(), ..SchedulePolicies::default() }),
        state: None,
    }
}

fn ask(world: &mut World, cluster: usize, workflow: WorkflowKey, call: Call) -> Reply {
    let asked = world.send(cluster, Request { workflow, run: None, call });
    world.reply(cluster, asked).expect("it is answered")
}

fn create(world: &mut World, cluster: usize, policy: Overlap) {
    create_as(world, cluster, ten_seconds(policy));
}

fn create_as(world: &mut World, cluster: usize, schedule: Schedule) {
    let request = api::CreateScheduleRequest {
        schedule_id: "s".into(),
        schedule: Some(schedule),
        request_id: "create".into(),
        ..api::CreateScheduleRequest::default()
    };
    ask(world, cluster, key(), Call::CreateSchedule(request.into())).expect("it begins");
}

/// The current run of a workflow.
fn current(world: &World, cluster: usize, workflow: &WorkflowKey) -> Option<MutableState> {
    let store = &world.clusters[cluster].store;
    let run = *store.current.get(workflow)?;
    store.state(&RunKey { workflow: workflow.clone(), run })
}

fn schedule_state(world: &World, cluster: usize) -> State {
    let run = current(world, cluster, &key()).expect("the schedule is there");
    run.kind_state::<SchedulerState>().expect("it remembers something").state
}

/// The workflows that the schedule has started, with the status of each.
fn actions(world: &World, cluster: usize) -> Vec<(String, &'static str)> {
    let store = &world.clusters[cluster].store;
    let started = store.current.keys().filter(|workflow| workflow.workflow.as_str().starts_with("w-"));
    let status = |workflow: &WorkflowKey| {
        let status = current(world, cluster, workflow).expect("a run").execution.status();
        (String::from(workflow.workflow.as_str()), status.as_str_name())
    };
    started.map(status).collect()
}

fn terminate(world: &mut World, cluster: usize, id: &str) {
    let workflow = WorkflowKey { workflow: id.into(), ..workflow() };
    ask(world, cluster, workflow, Call::Terminate(api::TerminateWorkflowExecutionRequest::default().into()))
        .expect("it runs");
}

#[test]
fn a_schedule_starts_workflows_without_a_parent_and_tracks_their_close() {
    let mut world = World::new(2);
    create(&mut world, A, Overlap::Skip);
    world.tick(35_000);
    let started = actions(&world, A);
    assert_eq!(started.len(), 1, "others are left out: {started:?}");
    let first = WorkflowKey { workflow: started[0].0.as_str().into(), ..workflow() };
    let start = current(&world, A, &first).expect("a run").execution.start;
    assert_eq!((&start.attributes.parent_workflow_execution, start.workflow_type()), (&None, "part"));
    let attributes = start.search_attributes();
    assert_eq!(attributes["TemporalScheduledById"].data, "\"s\"");
    terminate(&mut world, A, &started[0].0);
    world.tick(10_000);
    assert_eq!(actions(&world, A).len(), 2);
    let info = schedule_state(&world, A).info.expect("a schedule has it");
    assert_eq!((info.action_count, info.running_workflows.len()), (2, 1));
    world.deliver_all();
    world.assert_converged();
    assert_eq!(actions(&world, A), actions(&world, B));
}

/// Temporal's worker could not replay the events of a call that is still pending.
#[test]
fn a_handover_takes_back_the_pending_calls_of_a_schedule_that_is_shared_with_temporal() {
    let mut world = World::new(2);
    super::temporal::declare_temporal(&mut world, A, B);
    create(&mut world, A, Overlap::AllowAll);
    world.clusters[A].drops_responses = true;
    world.tick(12_000);
    let has_pending_calls = |world: &World| !current(world, A, &key()).unwrap().pending_externals.table.is_empty();
    assert!(has_pending_calls(&world));
    world.pause(B, 15);
    assert!(!has_pending_calls(&world));
}

#[test]
fn an_action_whose_response_was_lost_counts_once() {
    for fails_over in [false, true] {
        let mut world = World::new(2);
        create(&mut world, A, Overlap::AllowAll);
        world.clusters[A].drops_responses = true;
        world.tick(12_000);
        assert_eq!((actions(&world, A).len(), schedule_state(&world, A).starting.len()), (1, 1), "it does not know");
        world.deliver_all();
        world.clusters[A].drops_responses = false;
        let active = if fails_over { B } else { A };
        if fails_over {
            world.failover(B, &[A, B]);
        } else {
            world.restart(A);
        }
        world.tick(2_000);
        let state = schedule_state(&world, active);
        assert_eq!((state.starting.len(), state.info.expect("it has it").action_count), (0, 1), "moves: {fails_over}");
        assert_eq!(actions(&world, active).len(), 1);
        world.deliver_all();
        world.assert_converged();
    }
}

/// Both clusters take the same actions. In the end there is one workflow for each scheduled time.
#[test]
fn after_a_forced_failover_there_is_one_workflow_for_each_time() {
    let mut world = World::new(2);
    create(&mut world, A, Overlap::AllowAll);
    world.tick(12_000);
    world.deliver_all();
    world.set_link(false);
    world.failover(B, &[B]);
    world.tick(30_000);
    assert_eq!((actions(&world, A).len(), actions(&world, B).len()), (4, 4));
    world.set_link(true);
    world.deliver_namespace(&[A]);
    world.tick(1_000);
    world.deliver_all();
    world.tick(10_000);
    world.deliver_all();
    world.assert_converged();
    let names: BTreeSet<_> = actions(&world, B).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names.len(), actions(&world, B).len());
    assert_eq!(schedule_state(&world, B).info.expect("it has it").action_count, 5);
}

#[test]
fn a_schedule_continues_as_new() {
    let mut world = World::new(2);
    create(&mut world, A, Overlap::AllowAll);
    let first = current(&world, A, &key()).expect("the schedule is there").run.run;
    for _ in 0..190 {
        world.tick(10_000);
    }
    let now = current(&world, A, &key()).expect("the schedule is there");
    assert_ne!(now.run.run, first);
    let state = schedule_state(&world, A);
    let count = usize::try_from(state.info.expect("it has it").action_count).expect("few");
    assert_eq!((count, actions(&world, A).len()), (190, 190));
    world.deliver_all();
    world.assert_converged();
}

#[test]
fn changes_need_the_latest_token_and_count_once() {
    let mut world = World::new(2);
    create(&mut world, A, Overlap::AllowAll);
    let change = |token: i64, request_id: &str| {
        let request = api::UpdateScheduleRequest {
            schedule: Some(Schedule { spec: None, ..ten_seconds(Overlap::Skip) }),
            conflict_token: token.to_be_bytes().to_vec().into(),
            request_id: request_id.into(),
            ..api::UpdateScheduleRequest::default()
        };
        Call::UpdateSchedule(request.into())
    };
    assert!(matches!(ask(&mut world, A, key(), change(7, "one")), Err(Failure::FailedPrecondition(_))));
    for _ in 0..2 {
        ask(&mut world, A, key(), change(1, "two")).expect("the token is the latest, or the request is known");
    }
    assert_eq!(schedule_state(&world, A).conflict_token, 2);
    world.tick(30_000);
    assert_eq!(actions(&world, A), vec![], "it has no times any more");
}

#[test]
fn a_schedules_workflow_id_is_reserved() {
    let mut world = World::new(1);
    let request =
        api::StartWorkflowExecutionRequest { workflow_id: "temporal-sys-scheduler:s".into(), ..Default::default() };
    let refused = ask(&mut world, A, key(), Call::Start(request.into()));
    let text = format!("{refused:?}");
    assert!(text.contains("are reserved for schedules"), "{text}");
}

#[test]
fn a_schedule_survives_actions_with_large_inputs() {
    let mut world = World::new(1);
    let mut schedule = ten_seconds(Overlap::AllowAll);
    let Some(ScheduleAction { action: Some(Action::StartWorkflow(started)) }) = &mut schedule.action else { panic!() };
    let input = Payload { data: vec![b'x'; 1_500_000].into(), ..Payload::default() };
    started.input = Some(Payloads { payloads: vec![input] });
    create_as(&mut world, A, schedule);
    for _ in 0..40 {
        world.tick(10_000);
        let run = current(&world, A, &key()).expect("the schedule is there");
        assert!(run.is_open() && run.local.history_size < 16 << 20, "{} bytes", run.local.history_size);
    }
    assert_eq!(actions(&world, A).len(), 40);
}
