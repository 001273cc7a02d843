//! Schedules are runs that no worker decides. The core does it in a worker's place, in the transaction that has the news.
//!
//! What a schedule remembers is in its memo, so events carry it to every cluster. What it starts are no children: a workflow
//! that was started for a schedule has a request id that names it ([`schedule::of_request`]), and signals it when it is
//! over. So a schedule can continue as new at any time.

pub(crate) mod requests;
pub(super) mod state;

use alloc::{
    borrow::Cow,
    boxed::Box,
    format,
    string::{String, ToString},
};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Action, Closed},
    temporal::api::{
        common::v1::{Memo, Payload, Payloads, SearchAttributes, WorkflowExecution},
        enums::v1::{ContinueAsNewInitiator, ParentClosePolicy, WorkflowIdReusePolicy},
        history::v1::{
            RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
            SignalExternalWorkflowExecutionInitiatedEventAttributes,
            StartChildWorkflowExecutionInitiatedEventAttributes, TimerCanceledEventAttributes,
            TimerStartedEventAttributes, UpsertWorkflowSearchAttributesEventAttributes,
            WorkflowExecutionCompletedEventAttributes, WorkflowExecutionContinuedAsNewEventAttributes,
            WorkflowExecutionStartedEventAttributes,
        },
        schedule::v1::{Schedule, SchedulePatch, schedule_action},
        workflow::v1::NewWorkflowExecutionInfo,
        workflowservice::v1::StartWorkflowExecutionRequest,
    },
};

use self::state::SchedulerState;
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{EventId, RunId},
    schedule::{
        self,
        decide::{Decision, MOST_STARTING, News, Plan, text_of},
    },
    search::{
        Type,
        value::{self, Value},
    },
    time::{Timestamp, proto_duration},
    workflow::{
        EventMeta, ExecutionKind, MutableState,
        api_values::execution,
        chains::succession::{self, Successor},
        comparison::digest::{self, Digest},
        identity::SERVER,
        kinds::{definition::KindState, memo::payload},
        transaction::draft::{Draft, Transition},
    },
};

impl MutableState {
    /// Whether the run is a schedule.
    #[must_use]
    pub fn is_schedule(&self) -> bool {
        self.kind() == ExecutionKind::Schedule
    }

    /// The workflow id of the schedule that has to be told when the chain of runs is over.
    #[must_use]
    pub fn scheduled_by(&self) -> Option<Cow<'_, str>> {
        let start = &self.execution.start;
        if !start.request_id.is_empty() {
            return schedule::of_request(&start.request_id).map(Cow::Borrowed);
        }
        // It came from a peer that does not tell who asked for it.
        let attributes = start.attributes.search_attributes.as_ref()?;
        match value::read(attributes.indexed_fields.get(SCHEDULED_BY)?, Type::Keyword).ok()?.pop()? {
            Value::Text(schedule) => Some(Cow::Owned(schedule::workflow_id(&schedule))),
            Value::Number(_) => None,
        }
    }
}

/// Decides how a schedule spreads its actions: the same in every cluster, and in all runs of the schedule.
#[must_use]
pub fn seed(first_run: RunId) -> u64 {
    Digest::new("schedule").bytes(first_run.as_bytes()).finish()
}

impl Draft<'_> {
    /// Have schedules decide that have learned something.
    pub(in crate::workflow) fn decide_schedules(&mut self) {
        if !schedule::is_schedule(self.key.workflow.as_str()) {
            return;
        }
        while let Some(run) = (*self.current).filter(|run| self.is_to_decide(*run)) {
            let mut transition = self.transition(run).expect("the run is loaded");
            transition.run.changes.wants_workflow_task = false;
            if let Some(successor) = decide(&mut transition) {
                succession::begin(self, run, successor);
            }
        }
    }

    fn is_to_decide(&self, run: RunId) -> bool {
        self.runs.get(&run).is_some_and(|run| {
            let changes = &run.changes;
            changes.wants_workflow_task
                && !changes.passive
                && run.state.execution.is_running()
                && run.state.is_schedule()
        })
    }
}

/// Decide. Answers the run that follows, if the history has become long.
fn decide(transition: &mut Transition<'_>) -> Option<Successor> {
    let before: SchedulerState = transition.run.state.kind_state()?;
    let mut after = before.clone();
    let is_long = is_long(&transition.run.state);
    // Each start has a copy of the input.
    let fitting = (STARTING_BYTES / before.schedule.encoded_len().max(1)).clamp(1, MOST_STARTING);
    let news = transition.run.changes.events.iter().filter_map(news).collect();
    let decision = Decision {
        schedule: &mut after.schedule,
        state: &mut after.state,
        now: transition.now,
        seed: seed(transition.run.state.execution.start.first_run),
        most_starting: if is_long { 0 } else { fitting },
    };
    let plan = decision.decide(news);
    let is_moved = after.state.version != transition.version.0;
    after.state.version = transition.version.0;

    let fields = after.encode_changes(&before);
    if !fields.is_empty() {
        transition.upsert_memo(fields);
    }
    if after.is_paused() != before.is_paused() {
        let attributes = UpsertWorkflowSearchAttributesEventAttributes {
            search_attributes: Some(SearchAttributes { indexed_fields: [paused(after.is_paused())].into() }),
            ..UpsertWorkflowSearchAttributesEventAttributes::default()
        };
        transition.record(Attributes::UpsertWorkflowSearchAttributesEventAttributes(attributes));
    }
    let SchedulerState { schedule, state } = after;
    if is_moved {
        // The other side may not have told of an end before it was left.
        let running = state.info.iter().flat_map(|info| &info.running_workflows);
        running.for_each(|workflow| ask(transition, workflow));
    }
    carry_out(transition, &schedule, &plan, state.info.as_ref().map_or(0, |info| info.action_count));
    if plan.is_over {
        let completed = WorkflowExecutionCompletedEventAttributes::default();
        transition.record(Attributes::WorkflowExecutionCompletedEventAttributes(completed));
        return None;
    }
    let may_end = is_long && transition.run.state.ties.table.is_empty();
    may_end.then(|| continue_as_new(transition))
}

/// Whether it is time to continue as new. A run begins with a copy of its memo, and writes it again when it decides.
fn is_long(state: &MutableState) -> bool {
    let memo: usize = state.execution.memo.values().map(|payload| payload.data.len()).sum();
    let size = usize::try_from(state.local.history_size).unwrap_or(0);
    state.next_event_id() > LONGEST || size > LARGEST + 4 * memo
}

/// The search attribute by which callers find schedules that are paused.
#[must_use]
pub fn paused(is_paused: bool) -> (String, Payload) {
    ("TemporalSchedulePaused".into(), value::of_server(Type::Bool, is_paused.to_string()))
}

/// What an event tells a schedule.
fn news(event: &HistoryEvent) -> Option<News> {
    match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
            let input = signal.input.as_ref()?.payloads.first()?.data.clone();
            match signal.signal_name.as_str() {
                schedule::PATCHED => SchedulePatch::decode(input).ok().map(News::Patched),
                schedule::CHANGED => Schedule::decode(input).ok().map(Box::new).map(News::Changed),
                schedule::CLOSED => Closed::decode(input).ok().map(Box::new).map(News::Closed),
                _ => None,
            }
        }
        Attributes::ChildWorkflowExecutionStartedEventAttributes(started) => {
            started.workflow_execution.clone().map(News::Started)
        }
        Attributes::StartChildWorkflowExecutionFailedEventAttributes(failed) => {
            Some(News::Refused(failed.workflow_id.clone()))
        }
        Attributes::SignalExternalWorkflowExecutionFailedEventAttributes(failed) => {
            failed.workflow_execution.clone().map(News::Gone)
        }
        _ => None,
    }
}

fn carry_out(transition: &mut Transition<'_>, schedule: &Schedule, plan: &Plan, earlier: i64) {
    if let Some(schedule_action::Action::StartWorkflow(workflow)) =
        schedule.action.as_ref().and_then(|action| action.action.as_ref())
    {
        for action in &plan.starts {
            start(transition, workflow, action, earlier);
        }
    }
    for (workflow, reason, control) in [(&plan.cancelled, CANCELLED, ""), (&plan.terminated, TERMINATED, TERMINATE)]
        .into_iter()
        .flat_map(|(workflows, reason, control)| workflows.iter().map(move |workflow| (workflow, reason, control)))
    {
        #[allow(deprecated, reason = "no command of a worker has it, so it can say what the core wants")]
        let attributes = RequestCancelExternalWorkflowExecutionInitiatedEventAttributes {
            workflow_execution: Some(workflow.clone()),
            reason: reason.into(),
            control: control.into(),
            ..RequestCancelExternalWorkflowExecutionInitiatedEventAttributes::default()
        };
        transition.record(Attributes::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(attributes));
    }
    wake(transition, plan.wake);
}

/// Have one timer, for this time.
fn wake(transition: &mut Transition<'_>, time: Option<Timestamp>) {
    let pending = transition.run.state.timers.by_id(TIMER).map(|timer| (timer.started, timer.expiry));
    if pending.map(|(_, expiry)| expiry) == time {
        return;
    }
    if let Some((started, _)) = pending {
        let attributes = TimerCanceledEventAttributes {
            timer_id: TIMER.into(),
            started_event_id: started.0,
            identity: SERVER.into(),
            ..TimerCanceledEventAttributes::default()
        };
        transition.record(Attributes::TimerCanceledEventAttributes(attributes));
    }
    if let Some(time) = time {
        let attributes = TimerStartedEventAttributes {
            timer_id: TIMER.into(),
            start_to_fire_timeout: Some(proto_duration(time.since(transition.now))),
            ..TimerStartedEventAttributes::default()
        };
        transition.record(Attributes::TimerStartedEventAttributes(attributes));
    }
}

/// Begin an action, after so many earlier ones.
fn start(transition: &mut Transition<'_>, workflow: &NewWorkflowExecutionInfo, action: &Action, earlier: i64) {
    let state = &transition.run.state;
    let id = state.run.workflow.workflow.as_str();
    let nominal = action.nominal.as_ref().map_or(transition.now, Timestamp::from);
    let first_run = state.execution.start.first_run;
    let half = |name| {
        let digest = Digest::new(name).bytes(first_run.as_bytes()).time(nominal);
        // A caller may ask for a time that has had its action. That is another request, and begins another run.
        if action.is_manual { digest.number(earlier) } else { digest }.finish()
    };
    let request = digest::uuid(half("action"), half("action again"));
    let mut search_attributes = workflow.search_attributes.clone().unwrap_or_default();
    search_attributes.indexed_fields.extend([
        (
            "TemporalScheduledStartTime".to_string(),
            value::of_server(Type::Datetime, format!("\"{}\"", text_of(nominal))),
        ),
        (SCHEDULED_BY.to_string(), value::keyword(&id[schedule::PREFIX.len()..])),
    ]);
    #[allow(deprecated, reason = "no command of a worker has it, so it can name the request")]
    let attributes = StartChildWorkflowExecutionInitiatedEventAttributes {
        namespace: transition.namespace.name.clone(),
        namespace_id: transition.namespace.id.to_string(),
        workflow_id: action.workflow_id.clone(),
        workflow_type: workflow.workflow_type.clone(),
        task_queue: workflow.task_queue.clone(),
        input: workflow.input.clone(),
        workflow_execution_timeout: workflow.workflow_execution_timeout,
        workflow_run_timeout: workflow.workflow_run_timeout,
        workflow_task_timeout: workflow.workflow_task_timeout,
        parent_close_policy: ParentClosePolicy::Abandon.into(),
        control: schedule::request_id(&request, id),
        workflow_id_reuse_policy: WorkflowIdReusePolicy::AllowDuplicate.into(),
        retry_policy: workflow.retry_policy.clone(),
        header: workflow.header.clone(),
        memo: workflow.memo.clone(),
        search_attributes: Some(search_attributes),
        priority: workflow.priority.clone(),
        versioning_override: workflow.versioning_override.clone(),
        ..StartChildWorkflowExecutionInitiatedEventAttributes::default()
    };
    let meta = EventMeta { user_metadata: workflow.user_metadata.clone(), ..EventMeta::default() };
    transition.record_with(Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(attributes), meta);
}

/// Ask a workflow to tell again that it is over, if it is.
fn ask(transition: &mut Transition<'_>, workflow: &WorkflowExecution) {
    #[allow(deprecated, reason = "no command of a worker has it, so it can say what the core wants")]
    let attributes = SignalExternalWorkflowExecutionInitiatedEventAttributes {
        workflow_execution: Some(workflow.clone()),
        control: ASK.into(),
        ..SignalExternalWorkflowExecutionInitiatedEventAttributes::default()
    };
    transition.record(Attributes::SignalExternalWorkflowExecutionInitiatedEventAttributes(attributes));
}

/// The schedule goes on in another run, with what it remembers.
fn continue_as_new(transition: &mut Transition<'_>) -> Successor {
    let run = transition.entropy.run_id_at(transition.now);
    let state = &transition.run.state;
    let before = &state.execution.start.attributes;
    let started = WorkflowExecutionStartedEventAttributes {
        workflow_type: before.workflow_type.clone(),
        task_queue: before.task_queue.clone(),
        workflow_task_timeout: before.workflow_task_timeout,
        initiator: ContinueAsNewInitiator::Workflow.into(),
        attempt: 1,
        memo: Some(Memo { fields: state.execution.memo.clone() }),
        search_attributes: Some(SearchAttributes { indexed_fields: state.execution.search_attributes.clone() }),
        ..succession::carried_over(state, run, transition.now)
    };
    let attributes = WorkflowExecutionContinuedAsNewEventAttributes {
        new_execution_run_id: run.to_string(),
        workflow_type: started.workflow_type.clone(),
        task_queue: started.task_queue.clone(),
        initiator: started.initiator,
        ..WorkflowExecutionContinuedAsNewEventAttributes::default()
    };
    transition.record(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(attributes));
    Successor { run, started }
}

/// What the start of an action takes from the schedule as it is now, beside what its event says.
pub(in crate::workflow) fn complete(state: &MutableState, namespace: &str, start: &mut StartWorkflowExecutionRequest) {
    let schedule = &state.run.workflow.workflow.as_str()[schedule::PREFIX.len()..];
    start.identity = format!("temporal-scheduler-{namespace}-{schedule}");
    if let Some(SchedulerState { state, .. }) = SchedulerState::decode(&state.execution.memo) {
        (start.last_completion_result, start.continued_failure) = (state.last_result, state.last_failure);
    }
}

/// What a schedule is told of a workflow that is over.
pub(in crate::workflow) fn report(state: &MutableState, closed: &HistoryEvent) -> Payloads {
    let (result, failure) = match &closed.attributes {
        Some(Attributes::WorkflowExecutionCompletedEventAttributes(a)) => (a.result.clone(), None),
        Some(Attributes::WorkflowExecutionFailedEventAttributes(a)) => (None, a.failure.clone()),
        _ => (None, None),
    };
    let first_run = state.execution.start.first_run.to_string();
    let told = Closed {
        execution: Some(execution(state.run.workflow.workflow.as_str(), &first_run)),
        status: state.execution.status().into(),
        result,
        failure,
    };
    Payloads { payloads: [payload(&told)].into() }
}

/// Whether an event that begins a tie is of a schedule. Events of workers name the completion of a workflow task.
pub(in crate::workflow) fn begins_for_schedule(workflow_task_completed_event_id: i64) -> bool {
    EventId(workflow_task_completed_event_id) == EventId::NONE
}

/// A run that has more events does not begin actions, and continues as new as soon as those have begun that it has asked for.
const LONGEST: EventId = EventId(1000);

/// The same for bytes of history, beside the copies of its memo.
const LARGEST: usize = 4 << 20;

/// Bytes of the actions that are starting at the same time, unless it is only one.
const STARTING_BYTES: usize = 2 << 20;

/// The search attribute that names the schedule which started a workflow.
const SCHEDULED_BY: &str = "TemporalScheduledById";

/// The timer of a schedule.
const TIMER: &str = "next";

/// What the core wants with an event that otherwise asks a workflow to cancel itself: that it is terminated.
pub(in crate::workflow) const TERMINATE: &str = "terminate";

/// What the core wants with an event that otherwise signals a workflow: that it tells again when it is over.
pub(in crate::workflow) const ASK: &str = "ask";

const CANCELLED: &str = "cancelled by schedule overlap policy";
/// Why a schedule terminates a workflow.
pub(in crate::workflow) const TERMINATED: &str = "terminated by schedule overlap policy";
