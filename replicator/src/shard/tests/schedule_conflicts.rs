//! After a conflict a schedule has the newest value of each setting, and has taken each manual action once.

use std::{format, string::String, vec, vec::Vec};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Change, State},
    temporal::api::{
        common::v1::{Memo, Payload, Payloads, WorkflowType},
        enums::v1::{ScheduleOverlapPolicy as Overlap, WorkflowExecutionStatus as Status},
        schedule::v1::{
            BackfillRequest, IntervalSpec, Schedule, ScheduleAction, ScheduleInfo, SchedulePatch, SchedulePolicies,
            ScheduleSpec, ScheduleState, TriggerImmediatelyRequest, schedule_action::Action,
        },
        taskqueue::v1::TaskQueue,
        workflow::v1::NewWorkflowExecutionInfo,
        workflowservice::v1 as api,
    },
    temporal::server::api::replication::v1::replication_task::Attributes as Task,
};

use super::world::{A, B, Wire, World, done, workflow};
use crate::{
    divergence::InputOutcome,
    ids::{RunKey, WorkflowKey},
    io::{Call, Request, Response},
    schedule,
    time::Timestamp,
    workflow::{MutableState, kinds::SchedulerState},
};

/// The interval of the schedule, in seconds. No test lasts until its next time.
const YEAR: i64 = 365 * 86_400;

/// Two clusters with a schedule whose workflows time out after a minute.
struct Clusters {
    world: World,
    requests: usize,
}

fn key() -> WorkflowKey {
    WorkflowKey { workflow: schedule::workflow_id("s").as_str().into(), ..workflow() }
}

fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

fn pause(note: &str) -> SchedulePatch {
    SchedulePatch { pause: note.into(), ..SchedulePatch::default() }
}

fn unpause(note: &str) -> SchedulePatch {
    SchedulePatch { unpause: note.into(), ..SchedulePatch::default() }
}

fn trigger() -> SchedulePatch {
    SchedulePatch { trigger_immediately: Some(TriggerImmediatelyRequest::default()), ..SchedulePatch::default() }
}

/// A backfill of these years, counted from the epoch.
fn backfill(first: i64, last: i64) -> SchedulePatch {
    let [start_time, end_time] = [first, last].map(|year| Some(Timestamp::from_millis(1000 * YEAR * year).into()));
    let request = BackfillRequest { start_time, end_time, ..BackfillRequest::default() };
    SchedulePatch { backfill_request: vec![request], ..SchedulePatch::default() }
}

fn started(schedule: &mut Schedule) -> &mut NewWorkflowExecutionInfo {
    let Some(ScheduleAction { action: Some(Action::StartWorkflow(started)) }) = &mut schedule.action else { panic!() };
    started
}

fn set_type(name: &str) -> impl FnOnce(&mut Schedule) {
    move |schedule| started(schedule).workflow_type = Some(WorkflowType { name: name.into() })
}

fn limit(actions: i64) -> impl FnOnce(&mut Schedule) {
    move |schedule| {
        let state = schedule.state.get_or_insert_default();
        (state.limited_actions, state.remaining_actions) = (true, actions);
    }
}

impl Clusters {
    fn new(policy: Overlap, pause_on_failure: bool) -> Self {
        let started = NewWorkflowExecutionInfo {
            workflow_id: "w".into(),
            workflow_type: Some(WorkflowType { name: "first".into() }),
            task_queue: Some(TaskQueue { name: "orders".into(), ..TaskQueue::default() }),
            workflow_execution_timeout: seconds(60),
            ..NewWorkflowExecutionInfo::default()
        };
        let interval = vec![IntervalSpec { interval: seconds(YEAR), phase: None }];
        let schedule = Schedule {
            spec: Some(ScheduleSpec { interval, ..ScheduleSpec::default() }),
            action: Some(ScheduleAction { action: Some(Action::StartWorkflow(started)) }),
            policies: Some(SchedulePolicies { overlap_policy: policy.into(), pause_on_failure, ..Default::default() }),
            state: None,
        };
        let mut clusters = Self { world: World::new(2), requests: 0 };
        let request = api::CreateScheduleRequest {
            schedule_id: "s".into(),
            schedule: Some(schedule),
            request_id: "create".into(),
            ..api::CreateScheduleRequest::default()
        };
        clusters.ask(A, key(), Call::CreateSchedule(request.into()));
        clusters
    }

    /// The same, with both clusters active.
    fn split(policy: Overlap) -> Self {
        let mut clusters = Self::new(policy, false);
        clusters.cut();
        clusters
    }

    fn cut(&mut self) {
        self.world.deliver_all();
        self.world.set_link(false);
        self.world.failover(B, &[B]);
        self.world.tick(1_000);
    }

    /// The clusters meet, and the branches of `a` lose.
    fn heal(&mut self) {
        self.world.set_link(true);
        self.world.deliver_namespace(&[A]);
        self.settle();
    }

    fn settle(&mut self) {
        for milliseconds in [1_000, 11_000, 1_000] {
            self.world.tick(milliseconds);
            self.world.deliver_all();
        }
        self.world.assert_converged();
    }

    fn ask(&mut self, cluster: usize, workflow: WorkflowKey, call: Call) {
        let asked = self.world.send(cluster, Request { workflow, run: None, call });
        self.world.reply(cluster, asked).expect("it is answered").expect("it is accepted");
        self.world.tick(100);
    }

    fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("request {}", self.requests)
    }

    fn patch(&mut self, cluster: usize, patch: SchedulePatch) {
        let request_id = self.request_id();
        let request = api::PatchScheduleRequest { patch: Some(patch), request_id, ..Default::default() };
        self.ask(cluster, key(), Call::PatchSchedule(request.into()));
    }

    /// Read the schedule, change it and write it back.
    fn update(&mut self, cluster: usize, change: impl FnOnce(&mut Schedule)) {
        self.update_with(cluster, None, change);
    }

    fn update_with(&mut self, cluster: usize, memo: Option<Memo>, change: impl FnOnce(&mut Schedule)) {
        let SchedulerState { schedule, state } = self.scheduler(cluster);
        let mut schedule = Schedule { state: state.state, ..schedule };
        change(&mut schedule);
        let request_id = self.request_id();
        let request = api::UpdateScheduleRequest { schedule: Some(schedule), memo, request_id, ..Default::default() };
        self.ask(cluster, key(), Call::UpdateSchedule(request.into()));
    }

    fn signal(&mut self, cluster: usize, workflow: WorkflowKey, name: &str, payloads: Vec<Vec<u8>>) {
        let payloads = payloads.into_iter().map(|data| Payload { data: data.into(), ..Payload::default() }).collect();
        let request = api::SignalWorkflowExecutionRequest {
            signal_name: name.into(),
            input: Some(Payloads { payloads }),
            request_id: self.request_id(),
            ..api::SignalWorkflowExecutionRequest::default()
        };
        self.ask(cluster, workflow, Call::Signal(request.into()));
    }

    /// Terminate the only open workflow.
    fn finish(&mut self, cluster: usize) {
        let open = self.open(cluster);
        assert_eq!(open.len(), 1, "{open:?}");
        self.ask(cluster, open[0].clone(), Call::Terminate(api::TerminateWorkflowExecutionRequest::default().into()));
    }

    /// A worker completes the only open workflow.
    fn complete(&mut self, cluster: usize) {
        let run = self.runs(cluster).into_iter().find(MutableState::is_open).expect("one is open");
        let scheduled = run.workflow_task.pending.as_ref().expect("it has a task").scheduled;
        let call = Call::StartWorkflowTask { scheduled, request_id: self.request_id(), poll: Default::default() };
        let to_run = |call| Request { workflow: run.run.workflow.clone(), run: Some(run.run.run), call };
        let asked = self.world.send(cluster, to_run(call));
        let Some(Ok(Response::WorkflowTask(task))) = self.world.reply(cluster, asked) else { panic!("it has no task") };
        let completion = api::RespondWorkflowTaskCompletedRequest { commands: vec![done()], ..Default::default() };
        self.world.send(cluster, to_run(Call::CompleteWorkflowTask(task.claim, completion.into())));
        self.world.tick(100);
    }

    fn run(&self, cluster: usize) -> MutableState {
        let store = &self.world.clusters[cluster].store;
        store.state(&RunKey { workflow: key(), run: store.current[&key()] }).expect("the schedule is there")
    }

    fn scheduler(&self, cluster: usize) -> SchedulerState {
        self.run(cluster).kind_state().expect("it has a state")
    }

    fn state(&self) -> State {
        self.scheduler(B).state
    }

    fn info(&self) -> ScheduleInfo {
        self.state().info.expect("it has it")
    }

    fn limits(&self) -> ScheduleState {
        self.state().state.expect("it has it")
    }

    /// The workflow type, whether the schedule is paused, and its note.
    fn settings(&self) -> String {
        let name = started(&mut self.scheduler(B).schedule).workflow_type.clone().expect("it has one").name;
        format!("{name} {} {}", self.limits().paused, self.limits().notes)
    }

    fn outcomes(&self) -> Vec<InputOutcome> {
        self.run(B).local.input_outcomes.iter().map(|(_, resolution)| resolution.outcome).collect()
    }

    /// All runs that the schedule has started.
    fn runs(&self, cluster: usize) -> Vec<MutableState> {
        let store = &self.world.clusters[cluster].store;
        let started = store.current.keys().filter(|workflow| **workflow != key());
        started.flat_map(|workflow| store.states(workflow)).collect()
    }

    fn open(&self, cluster: usize) -> Vec<WorkflowKey> {
        self.runs(cluster).into_iter().filter(|run| run.execution.is_running()).map(|run| run.run.workflow).collect()
    }

    /// How many runs there are, how many actions the schedule counts, and how many workflows it waits for.
    fn counts(&self) -> (usize, i64, usize) {
        (self.runs(B).len(), self.info().action_count, self.info().running_workflows.len())
    }
}

#[test]
fn an_older_change_is_overridden_and_reported() {
    let mut clusters = Clusters::split(Overlap::Skip);
    clusters.update(B, set_type("newer"));
    clusters.patch(B, pause("newer"));
    clusters.update(A, set_type("older"));
    clusters.patch(A, unpause("older"));
    clusters.heal();
    assert_eq!(clusters.settings(), "newer true newer");
    assert_eq!(clusters.outcomes(), [InputOutcome::Overridden; 2]);
}

#[test]
fn setting_a_value_again_counts_as_a_change() {
    let mut clusters = Clusters::new(Overlap::Skip, false);
    clusters.patch(A, pause("same"));
    clusters.cut();
    clusters.patch(A, unpause("older"));
    clusters.update(A, set_type("older"));
    clusters.patch(B, pause("same"));
    clusters.update(B, |_| {});
    clusters.heal();
    assert_eq!(clusters.settings(), "first true same");
}

#[test]
fn an_update_changes_only_the_settings_that_differ() {
    for (updates, pauses) in [(A, B), (B, A)] {
        let mut clusters = Clusters::split(Overlap::Skip);
        clusters.update(updates, set_type("changed"));
        clusters.patch(pauses, pause("why"));
        clusters.heal();
        assert_eq!(clusters.settings(), "changed true why", "updated in {updates}");
    }
}

#[test]
fn of_an_older_update_the_settings_without_a_newer_change_are_taken() {
    let memo = |text: &'static str| {
        Some(Memo { fields: [("owner".into(), Payload { data: text.into(), ..Payload::default() })].into() })
    };
    for has_newer_memo in [false, true] {
        let mut clusters = Clusters::split(Overlap::Skip);
        clusters.update_with(A, memo("older"), |schedule| {
            set_type("older")(schedule);
            limit(3)(schedule);
        });
        clusters.update_with(B, memo("newer").filter(|_| has_newer_memo), set_type("newer"));
        clusters.heal();
        assert_eq!((clusters.settings().as_str(), clusters.limits().remaining_actions), ("newer false ", 3));
        assert_eq!(clusters.run(B).execution.memo["owner"].data, if has_newer_memo { "newer" } else { "older" });
    }
}

#[test]
fn losing_changes_are_taken_in_order_after_those_before_the_fork() {
    let mut clusters = Clusters::new(Overlap::Skip, false);
    clusters.patch(A, pause("shared"));
    clusters.cut();
    clusters.patch(A, unpause("second"));
    clusters.patch(A, pause("third"));
    clusters.update(B, limit(5));
    clusters.heal();
    assert_eq!((clusters.settings().as_str(), clusters.limits().remaining_actions), ("first true third", 5));
}

#[test]
fn stamps_outlast_continue_as_new() {
    let mut clusters = Clusters::split(Overlap::Skip);
    clusters.patch(A, unpause("older"));
    clusters.patch(B, pause("newer"));
    let first = clusters.run(B).run;
    while clusters.run(B).run == first {
        clusters.update(B, |_| {});
    }
    clusters.heal();
    assert_eq!(clusters.settings(), "first true newer");
}

#[test]
fn a_pause_on_failure_is_a_change() {
    let fails_in = |cluster: usize, other: fn(&mut Clusters)| {
        let mut clusters = Clusters::new(Overlap::Skip, true);
        clusters.cut();
        clusters.patch(cluster, trigger());
        clusters.world.tick(61_000);
        other(&mut clusters);
        clusters.heal();
        clusters.limits().paused
    };
    assert!(fails_in(B, |clusters| clusters.patch(A, unpause("older"))), "it overrides an older change");
    assert!(!fails_in(A, |clusters| clusters.patch(B, unpause("newer"))), "a newer change overrides it");
    assert!(fails_in(A, |clusters| clusters.update(B, set_type("newer"))), "it is taken from a losing branch");
    let unpauses = |clusters: &mut Clusters| {
        clusters.patch(A, unpause("repaired"));
        clusters.update(B, set_type("newer"));
    };
    assert!(!fails_in(A, unpauses), "so is a later change of that branch");
}

#[test]
fn actions_that_the_losing_side_took_are_counted_and_not_repeated() {
    let mut clusters = Clusters::split(Overlap::BufferAll);
    clusters.patch(A, trigger());
    clusters.patch(A, backfill(1, 3));
    (0..4).for_each(|_| clusters.finish(A));
    clusters.patch(B, backfill(9, 9));
    clusters.finish(B);
    clusters.heal();
    assert_eq!(clusters.counts(), (5, 5, 0));
    assert!(clusters.info().recent_actions.iter().all(|action| action.start_workflow_status() == Status::Terminated));
}

#[test]
fn the_winner_waits_for_the_running_action_of_a_backfill_and_takes_the_rest() {
    let mut clusters = Clusters::split(Overlap::BufferAll);
    clusters.patch(A, backfill(1, 20));
    (0..15).for_each(|_| clusters.finish(A));
    clusters.patch(B, pause("why"));
    clusters.heal();
    assert_eq!(clusters.counts(), (16, 16, 1));
    (0..5).for_each(|_| clusters.finish(B));
    assert_eq!(clusters.counts(), (20, 20, 0));
}

#[test]
fn an_action_that_the_losing_side_was_starting_runs_once() {
    for has_closed in [false, true] {
        let mut clusters = Clusters::split(Overlap::BufferAll);
        clusters.world.clusters[A].drops_responses = true;
        clusters.patch(A, trigger());
        assert_eq!((clusters.open(A).len(), clusters.scheduler(A).state.starting.len()), (1, 1));
        clusters.update(B, |schedule| started(schedule).workflow_id = "renamed".into());
        if has_closed {
            arrives_and_closes_before_the_schedule(&mut clusters);
        } else {
            clusters.heal();
        }
        assert_eq!(clusters.counts(), (1, 1, usize::from(!has_closed)), "closed: {has_closed}");
    }
}

/// As if the schedule were in a shard that lags.
fn arrives_and_closes_before_the_schedule(clusters: &mut Clusters) {
    let world = &mut clusters.world;
    world.set_link(true);
    world.deliver_namespace(&[A]);
    world.tick(1_000);
    let is_early = |wire: &Wire| match &wire.task.attributes {
        Some(Task::HistoryTaskAttributes(task)) => wire.to == B && !schedule::is_schedule(&task.workflow_id),
        _ => false,
    };
    let (early, late): (Vec<_>, Vec<_>) = core::mem::take(&mut world.wires).into_iter().partition(is_early);
    early.iter().for_each(|wire| world.deliver(wire));
    world.wires.splice(0..0, late);
    clusters.finish(B);
    assert_eq!(clusters.info().action_count, 0, "the schedule's losing branch has not arrived");
    clusters.settle();
}

#[test]
fn the_winner_does_not_wait_for_a_workflow_that_closed_before_it_knew_it() {
    let mut clusters = Clusters::split(Overlap::BufferAll);
    clusters.patch(A, backfill(1, 2));
    clusters.patch(B, pause("why"));
    arrives_and_closes_before_the_schedule(&mut clusters);
    assert_eq!(clusters.counts(), (2, 2, 1));
    clusters.finish(B);
    assert_eq!(clusters.counts(), (2, 2, 0));
}

#[test]
fn the_winner_does_not_wait_for_a_run_that_lost_to_its_own() {
    for last in [1, 15] {
        let mut clusters = Clusters::split(Overlap::BufferAll);
        clusters.patch(A, backfill(1, 1));
        clusters.patch(B, backfill(1, last));
        (0..last).for_each(|_| clusters.finish(B));
        clusters.heal();
        assert_eq!(clusters.info().running_workflows, [], "after {last} actions");
    }
}

#[test]
fn a_trigger_is_taken_although_the_pause_in_its_patch_is_overridden() {
    let mut clusters = Clusters::split(Overlap::BufferAll);
    clusters.patch(A, backfill(1, 1));
    clusters.patch(A, SchedulePatch { pause: "older".into(), ..trigger() });
    clusters.patch(B, unpause("newer"));
    clusters.heal();
    clusters.finish(B);
    assert_eq!((clusters.settings().as_str(), clusters.counts()), ("first false newer", (2, 2, 1)));
}

#[test]
fn a_close_that_lost_does_not_end_the_wait() {
    let mut clusters = Clusters::new(Overlap::BufferAll, false);
    clusters.patch(A, trigger());
    clusters.cut();
    let workflow = clusters.open(A)[0].clone();
    clusters.signal(B, workflow, "wins", vec![]);
    clusters.patch(B, pause("why"));
    clusters.complete(A);
    assert_eq!(clusters.scheduler(A).state.info.expect("it has it").running_workflows, []);
    clusters.heal();
    assert_eq!((clusters.open(B).len(), clusters.counts()), (1, (1, 1, 1)));
    clusters.finish(B);
    assert_eq!(clusters.counts(), (1, 1, 0));
}

/// Release 0.2 writes only the first payload, and nothing that names the patch of an action.
#[test]
fn signals_without_a_stamp_or_an_identity_are_reconciled() {
    let mut clusters = Clusters::split(Overlap::BufferAll);
    for patch in [trigger(), backfill(1, 3), unpause("older")] {
        clusters.signal(A, key(), schedule::PATCHED, vec![patch.encode_to_vec()]);
    }
    (0..2).for_each(|_| clusters.finish(A));
    clusters.patch(B, pause("newer"));
    clusters.heal();
    assert_eq!((clusters.settings().as_str(), clusters.counts()), ("first true newer", (3, 3, 1)));
    (0..2).for_each(|_| clusters.finish(B));
    assert_eq!(clusters.counts(), (4, 4, 0));
}

#[test]
fn a_signal_cannot_claim_a_stamp_from_the_future() {
    let mut clusters = Clusters::split(Overlap::Skip);
    let mut change = Change::default();
    change.stamp.get_or_insert_default().version = i64::MAX;
    clusters.signal(A, key(), schedule::PATCHED, vec![unpause("older").encode_to_vec(), change.encode_to_vec()]);
    clusters.signal(A, key(), schedule::UPDATED, vec![vec![0xff], vec![0xff]]);
    clusters.patch(B, pause("newer"));
    clusters.heal();
    assert_eq!(clusters.settings(), "first true newer");
}
