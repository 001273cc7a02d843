use std::vec::Vec;

use proto::temporal::api::{
    schedule::v1::{
        IntervalSpec, ScheduleAction, SchedulePolicies, ScheduleSpec, TriggerImmediatelyRequest, schedule_action,
    },
    workflow::v1::NewWorkflowExecutionInfo,
};

use super::*;

/// A schedule that acts every ten seconds, from second 0 on.
struct Example {
    schedule: Schedule,
    state: State,
}

impl Example {
    fn new(policy: Overlap) -> Self {
        let interval = IntervalSpec { interval: Some(prost_types::Duration { seconds: 10, nanos: 0 }), phase: None };
        let workflow = NewWorkflowExecutionInfo { workflow_id: "w".into(), ..NewWorkflowExecutionInfo::default() };
        let schedule = Schedule {
            spec: Some(ScheduleSpec { interval: [interval].into(), ..ScheduleSpec::default() }),
            action: Some(ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow)) }),
            policies: Some(SchedulePolicies { overlap_policy: policy.into(), ..SchedulePolicies::default() }),
            state: None,
        };
        let state = initial_state(&schedule, Timestamp::ZERO);
        Self { schedule, state }
    }

    fn decide(&mut self, second: i64, inputs: Vec<ScheduleInput>) -> Plan {
        let Self { schedule, state } = self;
        let now = Timestamp::from_millis(1000 * second);
        Decision { schedule, state, now, seed: 0, max_starting: MAX_STARTING }.decide(inputs)
    }

    /// Decides, and starts all planned actions. Returns their nominal times in seconds.
    fn act(&mut self, second: i64, inputs: Vec<ScheduleInput>) -> Vec<i64> {
        let plan = self.decide(second, inputs);
        let started = plan.starts.iter().map(|action| ScheduleInput::Started(run(&action.workflow_id))).collect();
        assert_eq!(self.decide(second, started).starts, [], "everything has begun");
        plan.starts.iter().map(|action| Timestamp::from(action.nominal.unwrap()).seconds()).collect()
    }

    fn info(&self) -> &ScheduleInfo {
        self.state.info.as_ref().unwrap()
    }
}

fn run(workflow: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: workflow.into(), run_id: workflow.into() }
}

fn closed(second: i64, status: Status) -> ScheduleInput {
    let workflow = format!("w-{}", format_time(Timestamp::from_millis(1000 * second)));
    ScheduleInput::Closed(Closed { execution: Some(run(&workflow)), status: status.into(), ..Closed::default() }.into())
}

#[test]
fn a_schedule_acts_at_its_times_and_wakes_at_the_next() {
    let mut example = Example::new(Overlap::AllowAll);
    assert_eq!(example.decide(0, Vec::new()).wake, Some(Timestamp::from_millis(10_000)));
    assert_eq!(example.act(10, Vec::new()), [10]);
    assert_eq!(example.act(35, Vec::new()), [20, 30]);
    assert_eq!(example.decide(36, Vec::new()).wake, Some(Timestamp::from_millis(40_000)));
    assert_eq!((example.info().action_count, example.info().running_workflows.len()), (3, 0));
}

#[test]
fn overlapping_actions_are_skipped_or_buffered() {
    let seconds = |policy| {
        let mut example = Example::new(policy);
        let first = example.act(10, Vec::new());
        let meanwhile = example.act(40, Vec::new());
        let after = example.act(45, [closed(10, Status::Completed)].into());
        (first, meanwhile, after, example.info().overlap_skipped)
    };
    assert_eq!(seconds(Overlap::Skip), ([10].into(), [].into(), [].into(), 3));
    assert_eq!(seconds(Overlap::BufferOne), ([10].into(), [].into(), [20].into(), 2));
    assert_eq!(seconds(Overlap::BufferAll), ([10].into(), [].into(), [20].into(), 0));
    assert_eq!(seconds(Overlap::CancelOther), ([10].into(), [].into(), [40].into(), 2));
}

#[test]
fn a_workflow_may_close_before_its_start_is_reported() {
    let mut example = Example::new(Overlap::Skip);
    let started = example.decide(10, Vec::new()).starts;
    example.decide(10, [closed(10, Status::Completed)].into());
    example.decide(10, [ScheduleInput::Started(run(&started[0].workflow_id))].into());
    assert_eq!(example.act(20, Vec::new()), [20], "nothing is in its way");
    assert_eq!(example.info().action_count, 2);
}

#[test]
fn a_workflow_may_close_before_this_cluster_starts_it() {
    let mut example = Example::new(Overlap::BufferAll);
    example.act(10, Vec::new());
    assert_eq!(example.act(20, Vec::new()), [], "it waits for the first");
    example.decide(21, [closed(20, Status::Completed), closed(30, Status::Completed)].into());
    assert_eq!(example.act(22, [closed(10, Status::Completed)].into()), [20]);
    assert_eq!(example.act(30, Vec::new()), [30], "the second is over, and nobody tells it again");
    assert_eq!(example.act(40, Vec::new()), [40], "so is the third");
    assert_eq!(example.state.ended, [], "what is over is forgotten");
}

#[test]
fn a_schedule_does_not_wake_while_its_last_actions_are_buffered() {
    let mut example = Example::new(Overlap::BufferAll);
    example.state.state = Some(ScheduleState { limited_actions: true, remaining_actions: 3, ..Default::default() });
    example.act(10, Vec::new());
    let plan = example.decide(30, Vec::new());
    assert_eq!((plan.starts.len(), plan.wake, example.state.waiting.len()), (0, None, 2));
    assert_eq!(example.act(31, [closed(10, Status::Completed)].into()), [20]);
}

#[test]
fn the_end_of_the_run_that_won_counts() {
    let mut example = Example::new(Overlap::Skip);
    let started = example.decide(10, Vec::new()).starts;
    let lost = WorkflowExecution { run_id: "lost".into(), ..run(&started[0].workflow_id) };
    example.decide(10, [ScheduleInput::Started(lost)].into());
    assert_eq!(example.act(20, [closed(10, Status::Completed)].into()), [20], "nothing is in its way");
}

#[test]
fn a_blocking_workflow_is_terminated_once() {
    let mut example = Example::new(Overlap::TerminateOther);
    example.act(10, Vec::new());
    let plan = example.decide(20, Vec::new());
    assert_eq!((plan.terminated.len(), plan.cancelled.len(), plan.starts.len()), (1, 0, 0));
    assert_eq!(example.decide(30, Vec::new()).terminated, []);
    assert_eq!(example.act(31, [closed(10, Status::Terminated)].into()), [30]);
}

#[test]
fn a_pause_skips_times_but_allows_manual_triggers() {
    let mut example = Example::new(Overlap::AllowAll);
    let patch = |patch| [ScheduleInput::Patched(patch)].into();
    example.decide(5, patch(SchedulePatch { pause: "why".into(), ..SchedulePatch::default() }));
    assert_eq!(example.decide(6, Vec::new()).wake, None);
    let trigger = Some(TriggerImmediatelyRequest::default());
    let trigger = SchedulePatch { trigger_immediately: trigger, ..SchedulePatch::default() };
    assert_eq!(example.act(25, patch(trigger)), [25]);
    let unpause = SchedulePatch { unpause: "go".into(), ..SchedulePatch::default() };
    assert_eq!(example.act(38, patch(unpause)), []);
    assert_eq!(example.act(40, Vec::new()), [40]);
    assert_eq!(example.state.conflict_token, 3);
}

#[test]
fn buffered_actions_do_not_start_while_paused() {
    let mut example = Example::new(Overlap::BufferOne);
    example.schedule.policies.as_mut().unwrap().pause_on_failure = true;
    assert_eq!(example.act(10, Vec::new()), [10]);
    assert_eq!(example.act(20, Vec::new()), []);
    assert_eq!(example.act(25, [closed(10, Status::Failed)].into()), []);
}

#[test]
fn a_backfill_acts_at_past_times_with_both_ends() {
    let mut example = Example::new(Overlap::Skip);
    let time = |second: i64| Some(Timestamp::from_millis(1000 * second).into());
    let policy = Overlap::AllowAll.into();
    let backfill = BackfillRequest { start_time: time(100), end_time: time(130), overlap_policy: policy };
    let patch = SchedulePatch { backfill_request: [backfill].into(), ..SchedulePatch::default() };
    example.state.looked = time(1000);
    assert_eq!(example.act(1000, [ScheduleInput::Patched(patch)].into()), [100, 110, 120, 130]);
}

#[test]
fn actions_are_counted_and_those_that_fail_may_pause_it() {
    let mut example = Example::new(Overlap::Skip);
    let limits = ScheduleState { limited_actions: true, remaining_actions: 2, ..ScheduleState::default() };
    example.state.state = Some(limits);
    example.schedule.policies.as_mut().unwrap().pause_on_failure = true;
    assert_eq!(example.act(10, Vec::new()), [10]);
    assert_eq!(example.act(15, [closed(10, Status::Failed)].into()), []);
    let limits = example.state.state.as_mut().unwrap();
    assert_eq!((limits.paused, limits.remaining_actions), (true, 1));
    limits.paused = false;
    assert_eq!(example.act(20, Vec::new()), [20]);
    let ended = [closed(20, Status::Completed)].into();
    assert_eq!(example.act(30, ended), [], "none are left");
    let plan = example.decide(31, Vec::new());
    assert_eq!((plan.wake, plan.is_expired), (Some(Timestamp::from_millis(20_000) + IDLE_TIMEOUT), false));
    assert!(example.decide(8 * 86_400, Vec::new()).is_expired);
}

#[test]
fn times_outside_the_catchup_window_are_skipped_over_several_turns() {
    let mut example = Example::new(Overlap::BufferAll);
    let window = prost_types::Duration { seconds: 60, nanos: 0 };
    example.schedule.policies.as_mut().unwrap().catchup_window = Some(window);
    let late = 10 * MAX_TIMES_PER_TURN as i64 + 100;
    let plan = example.decide(late, Vec::new());
    assert_eq!((plan.wake, plan.starts.len()), (Some(Timestamp::from_millis(1000 * late)), 0));
    assert_eq!(example.act(late, Vec::new()), [late - 60]);
    assert_eq!(example.info().missed_catchup_window, MAX_TIMES_PER_TURN as i64 + 3);
}

#[test]
fn an_action_that_cannot_start_is_counted_and_blocks_nothing() {
    let mut example = Example::new(Overlap::Skip);
    let workflow = example.decide(10, Vec::new()).starts[0].workflow_id.clone();
    example.decide(11, [ScheduleInput::Refused(workflow)].into());
    assert_eq!(example.state.refused, 1);
    assert_eq!(example.act(20, Vec::new()), [20]);
}

#[test]
fn an_action_that_waits_for_its_jitter_outlasts_an_update_and_a_pause() {
    let patch = |pause: &str, unpause: &str| {
        ScheduleInput::Patched(SchedulePatch {
            pause: pause.into(),
            unpause: unpause.into(),
            ..SchedulePatch::default()
        })
    };
    let waits = || {
        let mut example = Example::new(Overlap::AllowAll);
        let spec = example.schedule.spec.as_mut().unwrap();
        spec.jitter = Some(prost_types::Duration { seconds: 9, nanos: 0 });
        let is_late = |time: &Time| Duration::from_secs(4) < time.due.since(time.nominal);
        let late = Times::new(spec, 0).between(Timestamp::ZERO, Timestamp::MAX).find(is_late).unwrap();
        example.act(late.nominal.seconds(), Vec::new());
        (example, late.nominal.seconds())
    };
    let after = |change: fn(&mut ScheduleSpec)| {
        let (mut example, second) = waits();
        let mut changed = example.schedule.clone();
        change(changed.spec.as_mut().unwrap());
        let wake = example.decide(second + 1, [ScheduleInput::Updated(changed.into())].into()).wake;
        let is_due = wake.is_some_and(|wake| wake.seconds() <= second + 1);
        (is_due, example.act(second + 9, Vec::new()).contains(&second))
    };
    assert_eq!(after(|_| {}), (false, true), "nothing has changed");
    assert_eq!(after(|spec| spec.jitter = None), (true, true), "it is due at once");
    assert_eq!(after(|spec| spec.interval.clear()), (false, false), "it is no time of the schedule any more");
    for (pause, is_taken) in [(1, true), (8, false)] {
        let (mut example, second) = waits();
        example.act(second + 1, [patch("stop", "")].into());
        example.act(second + 1 + pause, [patch("", "go on")].into());
        assert_eq!(example.act(second + 9, Vec::new()).contains(&second), is_taken, "after {pause} s");
    }
}

#[test]
fn an_interrupted_search_continues_later() {
    // The times of January 2026 are excluded one by one.
    let excluded = ScheduleSpec { cron_string: ["*/10 * * * 1 * 2026".into()].into(), ..ScheduleSpec::default() };
    let (january, february) = (1_767_225_600, 1_769_904_000);
    let begun = |at: i64| {
        let mut example = Example::new(Overlap::AllowAll);
        example.schedule.spec.as_mut().unwrap().exclude_structured_calendar =
            crate::schedule::spec::canonical(&excluded).unwrap().structured_calendar;
        example.state = initial_state(&example.schedule, Timestamp::from_millis(1000 * at));
        example
    };
    let first = |mut example: Example, mut second: i64, mut inputs: Vec<ScheduleInput>| loop {
        let plan = example.decide(second, core::mem::take(&mut inputs));
        match plan.starts.first() {
            Some(action) => break action.nominal.unwrap().seconds,
            None => second = plan.wake.expect("it looks again").seconds(),
        }
    };
    assert_eq!(first(begun(january), january, Vec::new()), february);
    let [start_time, end_time] = [january, february].map(|second| Some(Timestamp::from_millis(1000 * second).into()));
    let backfill_request = [BackfillRequest { start_time, end_time, ..BackfillRequest::default() }].into();
    let backfill = ScheduleInput::Patched(SchedulePatch { backfill_request, ..SchedulePatch::default() });
    assert_eq!(first(begun(february + 1), february + 1, [backfill].into()), february);
}

fn backfill(from: i64, to: i64, policy: Overlap) -> ScheduleInput {
    let [start_time, end_time] = [from, to].map(|second| Some(Timestamp::from_millis(1000 * second).into()));
    let backfill_request = [BackfillRequest { start_time, end_time, overlap_policy: policy.into() }].into();
    ScheduleInput::Patched(SchedulePatch { backfill_request, ..SchedulePatch::default() })
}

#[test]
fn a_backfill_reaches_into_the_future() {
    let mut example = Example::new(Overlap::AllowAll);
    assert_eq!(example.act(1, [backfill(0, 30, Overlap::AllowAll)].into()), [0, 10, 20, 30]);
}

#[test]
fn buffer_one_skips_an_action_if_any_other_waits() {
    let mut example = Example::new(Overlap::Skip);
    example.act(1, [backfill(100, 110, Overlap::BufferAll), backfill(120, 120, Overlap::BufferOne)].into());
    assert_eq!((example.info().buffer_size, example.info().overlap_skipped), (1, 1));
}

#[test]
fn the_actions_that_are_announced_are_those_that_are_taken() {
    let mut example = Example::new(Overlap::AllowAll);
    example.schedule.spec.as_mut().unwrap().jitter = Some(prost_types::Duration { seconds: 9, nanos: 0 });
    example.state.state =
        Some(ScheduleState { limited_actions: true, remaining_actions: 2, ..ScheduleState::default() });
    example.decide(0, Vec::new());
    let announce =
        |it: &Example| future_times(&it.schedule, &it.state, it.state.jitter_seed.unwrap(), Timestamp::ZERO, 10);
    let announced = announce(&example);
    assert_eq!(example.act(100, Vec::new()), [10, 20]);
    let taken = example.info().recent_actions.iter().map(|action| Timestamp::from(action.schedule_time.unwrap()));
    assert_eq!(Vec::from_iter(taken), announced);
    assert_eq!(announce(&example), []);
}

#[test]
fn a_failure_keeps_the_note_of_a_pause() {
    let mut example = Example::new(Overlap::Skip);
    example.schedule.policies.as_mut().unwrap().pause_on_failure = true;
    example.act(10, Vec::new());
    let pause = ScheduleInput::Patched(SchedulePatch { pause: "maintenance".into(), ..SchedulePatch::default() });
    example.decide(11, [pause, closed(10, Status::Failed)].into());
    assert_eq!(example.state.state.unwrap().notes, "maintenance");
}
