//! Whatever a family of workflows has done, a rewind to any time keeps its contract (`docs/guides/undo.md`), and does what its plan says.
//!
//! The test reads the histories that a caller would see, and shares no code with the rewind.

use std::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use proptest::prelude::*;
use proto::{
    meridian::rewind::v1::{Relation, Rewind, Stop, WorkflowPlan, WorkflowRewind},
    temporal::api::{
        command::v1::{Command, command::Attributes as Of},
        common::v1::RetryPolicy,
        enums::v1::{CommandType, EventType as E, ParentClosePolicy, WorkflowExecutionStatus as Status},
        failure::v1::{Failure, failure::FailureInfo},
    },
};

use super::{child_key, current, rewinds::call, start_child, work_on};
use crate::{
    history::{
        HistoryBatch,
        event::{self, Attributes, HistoryEvent},
    },
    ids::{RunId, RunKey, WorkflowKey},
    io::{Call, Response, StartedWorkflowTask},
    shard::tests::{
        updates,
        world::{A, World, activity, command, continue_as_new, done, signal_call, timer, workflow},
    },
    time::Timestamp,
};

/// What happens next. All steps concern the parent, unless they name the child. A step that is not possible is skipped.
#[derive(Clone, Copy, Debug)]
enum Step {
    Signal,
    Update,
    Cancel,
    Terminate,
    Pause,
    Unpause,
    Reset,
    /// A worker takes the task and holds it, so that later inputs are buffered.
    Poll,
    Decide(Decision),
    StartActivity,
    CompleteActivity,
    SignalChild,
    ChildContinuesAsNew,
    ChildCompletes,
}

#[derive(Clone, Copy, Debug)]
enum Decision {
    Wait,
    Sleep,
    Activity,
    Child,
    ContinueAsNew,
    /// The workflow has a retry policy.
    Fail,
    Complete,
    EndAsCancelled,
}

fn step() -> impl Strategy<Value = Step> {
    use Decision::{Activity, Child, ContinueAsNew, Fail, Sleep, Wait};
    let mut steps = [Wait, Sleep, Activity, Activity, Child, ContinueAsNew, Fail].map(Step::Decide).to_vec();
    steps.extend([Step::Signal, Step::Signal, Step::Signal, Step::Update, Step::Poll, Step::Unpause]);
    steps.extend([Step::StartActivity, Step::CompleteActivity, Step::SignalChild, Step::ChildContinuesAsNew]);
    let mut rare = vec![Step::Cancel, Step::Terminate, Step::Pause, Step::Reset, Step::ChildCompletes];
    rare.extend([Decision::Complete, Decision::EndAsCancelled].map(Step::Decide));
    prop_oneof![7 => proptest::sample::select(steps), 1 => proptest::sample::select(rare)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn a_rewind_keeps_its_contract_and_does_what_its_plan_says(
        rounds in proptest::collection::vec((proptest::collection::vec(step(), 4..30), any::<prop::sample::Index>()), 1..=2),
    ) {
        let mut family = Family::new();
        for (steps, moment) in rounds {
            steps.into_iter().for_each(|step| family.take(step));
            family.rewind(*moment.get(&family.moments));
        }
        family.world.deliver_all();
        family.world.assert_converged_except_attempts();
        for store in family.world.clusters.iter().map(|cluster| &cluster.store) {
            let has_lost = |run: &&RunKey| store.state(run).is_some_and(|state| state.local.verdict.suppression().is_some());
            assert_eq!(store.runs.keys().find(has_lost), None, "a run that a reset has replaced has lost no conflict");
        }
    }
}

struct Family {
    world: World,
    /// Times between the steps.
    moments: Vec<Timestamp>,
    held: Option<StartedWorkflowTask>,
    /// The signals and updates to the parent that were acknowledged.
    ledger: Vec<String>,
}

impl Family {
    fn new() -> Self {
        let mut world = World::new(2);
        let Call::Start(mut start) = world.start_call(0) else { unreachable!("it is a start") };
        start.retry_policy = Some(RetryPolicy { backoff_coefficient: 1.0, ..RetryPolicy::default() });
        world.call(A, None, Call::Start(start)).expect("it starts");
        Self { world, moments: Vec::new(), held: None, ledger: Vec::new() }
    }

    fn take(&mut self, step: Step) {
        self.world.tick(600);
        self.moments.push(self.world.now);
        self.world.tick(600);
        let (world, name) = (&mut self.world, format!("input-{}", self.moments.len()));
        let parent = world.current(A).expect("it has started");
        let child_has_task = current(world, A, &child_key()).is_some_and(|child| child.workflow_task.pending.is_some());
        match step {
            Step::Signal => self.ledger.extend(world.try_signal(A, None, &name).ok().map(|_| name)),
            Step::Update => {
                let task = parent.workflow_task.pending.as_ref();
                let is_ready = parent.is_open() && parent.pause().is_none() && !parent.execution.backoff_pending;
                if is_ready && task.is_none_or(|task| task.started.is_none() && task.attempt == 1) {
                    updates::update(world, A, &name);
                    updates::work(world, A, true);
                    self.ledger.push(name);
                }
            }
            Step::Cancel => _ = world.call(A, None, Call::RequestCancel(Default::default())),
            Step::Terminate => _ = world.call(A, None, Call::Terminate(Default::default())),
            Step::Pause => _ = world.call(A, None, Call::Pause(Default::default())),
            Step::Unpause => _ = world.call(A, None, Call::Unpause(Default::default())),
            Step::Reset => _ = world.try_reset(A, parent.run.run, parent.workflow_task.last_completed.0, &name),
            Step::Poll => self.held = self.held.take().or_else(|| world.try_poll(A)),
            Step::Decide(decision) => {
                if let Some(task) = self.held.take().or_else(|| world.try_poll(A)) {
                    _ = world.complete(A, &task, Vec::from_iter(command_of(decision, &name)));
                }
            }
            Step::StartActivity => _ = world.try_start_activity(A),
            Step::CompleteActivity => _ = world.try_end_activity(A, 1),
            Step::SignalChild => _ = call(world, child_key(), None, signal_call(&name)),
            Step::ChildContinuesAsNew if child_has_task => work_on(world, A, &child_key(), vec![continue_as_new()]),
            Step::ChildCompletes if child_has_task => work_on(world, A, &child_key(), vec![done()]),
            Step::ChildContinuesAsNew | Step::ChildCompletes => {}
        }
    }

    /// Rewinds the family as the job does: an inherited child first, and then the parent.
    fn rewind(&mut self, to: Timestamp) {
        self.world.tick(600);
        let plan = ask(&mut self.world, &workflow(), Call::PlanRewind, request(to, 0));
        let inherited = plan.callees.iter().find(|it| it.relation() == Relation::Inherited && !it.run_id.is_empty());
        let child = current(&self.world, A, &child_key()).map(|it| it.execution.start.first_run.to_string());
        let goes_back = will_be_reset(&plan, 0);
        let is_child_rewound = goes_back
            && inherited.is_some_and(|callee| Some(&callee.run_id) == child.as_ref())
            && check_rewind(&mut self.world, &child_key(), to, plan.cut);
        assert_eq!(check_rewind(&mut self.world, &workflow(), to, 0), goes_back);
        self.world.tick(100);
        if is_child_rewound {
            let (parent, child) = (self.world.current(A).expect("a run"), current(&self.world, A, &child_key()));
            assert!(child.is_some_and(|child| child.execution.is_running()), "the child runs again");
            assert!(parent.pending_externals.started_children().next().is_some(), "its parent waits for it again");
        }
        assert_eq!(messages(&chain(&self.world, &workflow())), self.ledger, "every acknowledged input is there once");
    }
}

fn command_of(decision: Decision, name: &str) -> Option<Command> {
    let failure =
        Failure { failure_info: Some(FailureInfo::ApplicationFailureInfo(Default::default())), ..Default::default() };
    let fail = proto::temporal::api::command::v1::FailWorkflowExecutionCommandAttributes { failure: Some(failure) };
    Some(match decision {
        Decision::Wait => return None,
        Decision::Sleep => timer(name, 5),
        Decision::Activity => activity(name),
        Decision::Child => start_child(ParentClosePolicy::Terminate),
        Decision::ContinueAsNew => continue_as_new(),
        Decision::Fail => command(CommandType::FailWorkflowExecution, Of::FailWorkflowExecutionCommandAttributes(fail)),
        Decision::Complete => done(),
        Decision::EndAsCancelled => command(
            CommandType::CancelWorkflowExecution,
            Of::CancelWorkflowExecutionCommandAttributes(Default::default()),
        ),
    })
}

fn request(to: Timestamp, parent_cut: i64) -> WorkflowRewind {
    WorkflowRewind {
        rewind: Some(Rewind { to: Some(to.into()), ..Rewind::default() }),
        parent_cut,
        ..Default::default()
    }
}

fn ask(
    world: &mut World,
    key: &WorkflowKey,
    step: fn(std::boxed::Box<WorkflowRewind>) -> Call,
    request: WorkflowRewind,
) -> WorkflowPlan {
    match call(world, key.clone(), None, step(request.into())) {
        Ok(Response::RewindPlan(plan)) => *plan,
        other => panic!("{other:?}"),
    }
}

fn will_be_reset(plan: &WorkflowPlan, parent_cut: i64) -> bool {
    let is_stopped = plan.stop() == Stop::ByCaller || plan.stop() == Stop::ByParent && parent_cut == 0;
    plan.cut != 0 && plan.rewind_time.is_none() && plan.refusal.is_empty() && !is_stopped
}

/// Rewinds one workflow, and compares its chain before and after. Returns whether it was reset.
fn check_rewind(world: &mut World, key: &WorkflowKey, to: Timestamp, parent_cut: i64) -> bool {
    let (before, last) = (chain(world, key), current(world, A, key).expect("a run"));
    let plan = ask(world, key, Call::PlanRewind, request(to, parent_cut));
    assert_eq!(plan.obstacle, "");
    let rewind = |world: &mut World| call(world, key.clone(), None, Call::Rewind(request(to, parent_cut).into()));
    assert!(rewind(world).is_ok() || !plan.refusal.is_empty());
    let (after, new) = (chain(world, key), current(world, A, key).expect("a run"));
    _ = rewind(world);
    assert_eq!(chain(world, key), after, "the same rewind repeats nothing");

    let is_later = |event: &HistoryEvent| to < time(event);
    let has_later = |kind| before.iter().any(|event| event.event_type() == kind && is_later(event));
    let status = last.execution.close().map(|close| close.status);
    let is_stopped_later = status == Some(Status::Terminated) && has_later(E::WorkflowExecutionTerminated)
        || status == Some(Status::Canceled) && has_later(E::WorkflowExecutionCancelRequested);
    if !will_be_reset(&plan, parent_cut) {
        assert_eq!(after, before, "a workflow that is not rewound is not changed");
        let has_reason = is_stopped_later || plan.rewind_time.is_some() || !plan.refusal.is_empty();
        assert!(has_reason || !has_later(E::WorkflowTaskCompleted), "a workflow that has gone on is rewound");
        return false;
    }
    assert!(new.run != last.run && new.execution.is_running());
    assert!(parent_cut != 0 || !is_stopped_later, "a later cancellation or termination stays in force");
    assert!(!after.iter().any(|event| event.event_type() == E::WorkflowTaskCompleted && is_later(event)));
    assert_eq!(messages(&after), messages(&before));
    let is_earlier_timer = |event: &&HistoryEvent| event.event_type() == E::TimerStarted && !is_later(event);
    assert!(before.iter().filter(is_earlier_timer).all(|timer| after.contains(timer)), "timers keep their deadlines");
    let effects = plan.effects.clone().unwrap_or_default();
    let is_cancelled = last.execution.cancel_requested.is_some() || effects.cancelled == 1;
    assert!(!is_cancelled || new.execution.cancel_requested.is_some());
    assert!(last.pause().is_none() || new.pause().is_some() && effects.paused == 1);
    check_activities(&plan, to, &before, &after);
    true
}

/// The plan names exactly the activities that lose their outcomes, or have none yet. No result is lost whose attempt had begun in time.
fn check_activities(plan: &WorkflowPlan, to: Timestamp, before: &[HistoryEvent], after: &[HistoryEvent]) {
    let named = BTreeSet::from_iter(plan.activities.iter().map(|it| it.activity_id.clone()));
    let (before, after) = (activities(before), activities(after));
    let has_outcome = |id: &String| after.iter().any(|it| it.id == *id && it.is_closed);
    let in_rewound_runs = before.iter().filter(|it| plan.run_ids.contains(&it.run) || !it.is_of_closed_run);
    assert!(in_rewound_runs.clone().all(|it| named.contains(&it.id) != has_outcome(&it.id)), "{named:?}");
    let had_begun = |it: &&Activity| it.completed_attempt.is_some_and(|began| began <= to);
    assert!(before.iter().filter(had_begun).all(|it| has_outcome(&it.id)));
}

struct Activity {
    id: String,
    /// The first run with its history.
    run: String,
    is_of_closed_run: bool,
    is_closed: bool,
    /// When the attempt began that has completed it.
    completed_attempt: Option<Timestamp>,
}

fn activities(chain: &[HistoryEvent]) -> Vec<Activity> {
    let mut all = Vec::new();
    for run in chain.chunk_by(|_, next| next.event_id != 1) {
        let attributes = || run.iter().filter_map(|event| Some((event, event.attributes.as_ref()?)));
        let run_id = attributes().rev().find_map(|(_, it)| match it {
            Attributes::WorkflowExecutionStartedEventAttributes(it) => Some(it.original_execution_run_id.clone()),
            Attributes::WorkflowTaskFailedEventAttributes(it) if !it.new_run_id.is_empty() => {
                Some(it.new_run_id.clone())
            }
            _ => None,
        });
        for (scheduled, it) in attributes() {
            let Attributes::ActivityTaskScheduledEventAttributes(it) = it else { continue };
            let find = |of: fn(&Attributes) -> Option<crate::ids::EventId>| {
                attributes().find(|(_, it)| of(it) == Some(event::id(scheduled))).map(|(event, _)| event)
            };
            let (start, close) = (find(event::starts_activity), find(event::closes_activity));
            let is_completed = close.is_some_and(|close| close.event_type() == E::ActivityTaskCompleted);
            all.push(Activity {
                id: it.activity_id.clone(),
                run: run_id.clone().expect("a run has a start"),
                is_of_closed_run: attributes().any(|(_, it)| event::closes_run(it)),
                is_closed: close.is_some(),
                completed_attempt: start.filter(|_| is_completed).map(time),
            });
        }
    }
    all
}

/// The events of the runs that lead to the current one, oldest first, and then the buffered events.
fn chain(world: &World, key: &WorkflowKey) -> Vec<HistoryEvent> {
    let (store, mut next) = (&world.clusters[A].store, current(world, A, key));
    let mut events = next.as_ref().map(|run| run.local.buffered.clone()).unwrap_or_default();
    while let Some(run) = next {
        let batches = store.branch_bytes(&run, run.histories.current_index());
        events.splice(..0, batches.into_iter().flat_map(|it| HistoryBatch::from_bytes(it).unwrap().events().to_vec()));
        let previous = RunId::parse(&run.execution.start.attributes.continued_execution_run_id).ok();
        next = previous.and_then(|run| store.state(&RunKey { workflow: key.clone(), run }));
    }
    events
}

/// The names of the signals and updates.
fn messages(events: &[HistoryEvent]) -> Vec<String> {
    let name = |attributes: &Attributes| match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => Some(signal.signal_name.clone()),
        other => event::delivered_update_id(other).map(String::from),
    };
    events.iter().filter_map(|event| name(event.attributes.as_ref()?)).collect()
}

fn time(event: &HistoryEvent) -> Timestamp {
    event.event_time.expect("every event has a time").into()
}
