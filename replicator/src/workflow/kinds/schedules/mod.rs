//! Schedules are runs without a worker. The core makes their decisions, in the transaction that records the input.
//!
//! A schedule's state is in its memo, so events replicate it to every cluster. The workflows that it starts are not
//! children: each has a request id that names the schedule ([`schedule::workflow_id_from_request`]) and signals the schedule when it
//! closes. A schedule can therefore continue as new at any time.

pub mod conflicts;
mod inputs;
pub(crate) mod requests;
mod settings;
mod signals;
pub(super) mod state;
mod tally;
pub mod temporal;
pub mod temporal_history;
mod temporal_payload;

use alloc::{
    borrow::Cow,
    format,
    string::{String, ToString},
};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Action, Closed, Stamp},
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
        schedule::v1::{Schedule, schedule_action},
        workflow::v1::NewWorkflowExecutionInfo,
        workflowservice::v1::StartWorkflowExecutionRequest,
    },
};

use self::{inputs::Effects, state::SchedulerState};
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{EventId, RunId},
    schedule,
    schedule::decide::{Decision, MAX_STARTING, Plan, format_time},
    search::{Type, value, value::Value},
    time::{Timestamp, proto_duration},
    workflow::{
        EventMeta, ExecutionKind, MutableState,
        api_values::execution,
        chains::{succession, succession::Successor},
        comparison::{digest, digest::Digest},
        identity::SERVER,
        kinds::{definition::KindState, memo::payload},
        transaction::{
            changes::CloseStep,
            draft::{Draft, Transition},
        },
    },
};

impl MutableState {
    /// Whether the run is a schedule.
    #[must_use]
    pub fn is_schedule(&self) -> bool {
        self.kind() == ExecutionKind::Schedule
    }

    /// The workflow id of the schedule to notify when the chain of runs ends.
    #[must_use]
    pub fn scheduled_by(&self) -> Option<Cow<'_, str>> {
        let start = &self.execution.start;
        if !start.request_id.is_empty() {
            return schedule::workflow_id_from_request(&start.request_id).map(Cow::Borrowed);
        }
        // The run came from a peer that does not replicate the start request id.
        let attributes = start.attributes.search_attributes.as_ref()?;
        match value::read(attributes.indexed_fields.get(SCHEDULED_BY)?, Type::Keyword).ok()?.pop()? {
            Value::Text(schedule) => Some(Cow::Owned(schedule::workflow_id(&schedule))),
            Value::Number(_) => None,
        }
    }
}

/// The random seed for a schedule's jitter: the same in every cluster and in all runs of the schedule.
#[must_use]
pub fn seed(first_run: RunId) -> u64 {
    Digest::new("schedule").bytes(first_run.as_bytes()).finish()
}

impl Draft<'_> {
    /// Run the decision step of a schedule that has new input.
    pub(in crate::workflow) fn decide_schedules(&mut self) {
        if !schedule::is_schedule(self.key.workflow.as_str()) {
            return;
        }
        while let Some(run) = (*self.current).filter(|run| self.needs_decision(*run)) {
            let mut transition = self.transition(run).expect("the run is loaded");
            transition.run.changes.cancel(CloseStep::ScheduleWorkflowTask);
            if let Some(successor) = decide(&mut transition) {
                temporal::start_successor(self, run, successor);
            }
        }
    }

    fn needs_decision(&self, run: RunId) -> bool {
        self.runs.get(&run).is_some_and(|run| {
            let changes = &run.changes;
            changes.needs(CloseStep::ScheduleWorkflowTask)
                && !changes.is_passive()
                && run.state.execution.is_running()
                && run.state.is_schedule()
        })
    }
}

/// Run one decision step. Returns the successor run if the history has grown long, or if Temporal could not run it.
fn decide(transition: &mut Transition<'_>) -> Option<Successor> {
    let before: SchedulerState = transition.run.state.kind_state()?;
    let mut after = before.clone();
    let is_long = is_long(&transition.run.state);
    // Each start holds a copy of the input.
    let capacity = (MAX_STARTING_BYTES / before.schedule.encoded_len().max(1)).clamp(1, MAX_STARTING);
    let decision = Decision {
        schedule: &mut after.schedule,
        state: &mut after.state,
        now: transition.now,
        seed: seed(transition.run.state.execution.start.first_run),
        max_starting: if is_long { 0 } else { capacity },
    };
    let mut effects =
        Effects { may_be_started_elsewhere: transition.run.state.is_on_system_queue(), ..Effects::default() };
    let events = &transition.run.changes.events;
    let plan = decision.decide_with(|decision| {
        events.iter().for_each(|event| inputs::apply(decision, event, &mut effects));
    });
    if let Some(tally) = tally::between(&before.state, &after.state) {
        transition.note_schedule_actions(tally);
    }
    after.state.unclaimed.get_or_insert_default();
    // The first decision of an adopted schedule cannot tell that by the version.
    let is_unchecked = transition.run.state.is_on_system_queue() && before.state.unclaimed.is_none();
    let has_failed_over = after.state.version != transition.version.0 || is_unchecked;
    after.state.version = transition.version.0;
    let is_shared = transition.is_shared_with_temporal();
    let has_no_timer = is_shared || transition.run.state.is_on_system_queue();
    after.state.wake = plan.wake.filter(|_| has_no_timer).map(Into::into);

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
    // The namespace may have lost a search attribute since a losing branch accepted it.
    let search_attributes = settings::search_attributes_upsert(transition, effects.search_attributes.as_ref());
    let memo = settings::memo_upsert(transition, effects.memo.as_ref());
    settings::record_upserts(transition, search_attributes.unwrap_or_default(), memo);
    let SchedulerState { schedule, state } = after;
    for workflow in state.info.iter().flat_map(|info| &info.running_workflows) {
        // The previously active cluster may not have reported a workflow's close before the failover.
        if has_failed_over || effects.to_recheck.contains(&workflow.workflow_id) {
            request_close_report(transition, workflow);
        }
    }
    execute_plan(transition, &schedule, &plan, state.info.as_ref().map_or(0, |info| info.action_count));
    set_timer(transition, plan.wake.filter(|_| !has_no_timer));
    if plan.is_expired {
        let completed = WorkflowExecutionCompletedEventAttributes::default();
        transition.record(Attributes::WorkflowExecutionCompletedEventAttributes(completed));
        return None;
    }
    let may_end = (is_long || has_no_timer) && transition.run.state.pending_externals.table.is_empty();
    may_end.then(|| continue_as_new(transition, &SchedulerState { schedule, state }))
}

/// Whether it is time to continue as new. A run starts with a copy of its memo, and writes it again when it decides.
fn is_long(state: &MutableState) -> bool {
    let memo: usize = state.execution.memo.values().map(|payload| payload.data.len()).sum();
    let size = usize::try_from(state.local.history_size).unwrap_or(0);
    state.next_event_id() > MAX_EVENTS || size > MAX_HISTORY_SIZE + 4 * memo
}

/// The search attribute by which callers find paused schedules.
#[must_use]
pub fn paused(is_paused: bool) -> (String, Payload) {
    ("TemporalSchedulePaused".into(), value::typed_payload(Type::Bool, is_paused.to_string()))
}

fn execute_plan(transition: &mut Transition<'_>, schedule: &Schedule, plan: &Plan, earlier: i64) {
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
        #[allow(deprecated, reason = "no worker command sets it, so the core can use it to mark its own requests")]
        let attributes = RequestCancelExternalWorkflowExecutionInitiatedEventAttributes {
            workflow_execution: Some(workflow.clone()),
            reason: reason.into(),
            control: control.into(),
            ..RequestCancelExternalWorkflowExecutionInitiatedEventAttributes::default()
        };
        transition.record(Attributes::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(attributes));
    }
}

/// Set the schedule's single timer to `time`, or cancel it for `None`.
fn set_timer(transition: &mut Transition<'_>, time: Option<Timestamp>) {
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

/// Start the workflow of an action. `earlier`, the number of earlier actions, tells apart the manual actions that do
/// not name their patch.
fn start(transition: &mut Transition<'_>, workflow: &NewWorkflowExecutionInfo, action: &Action, earlier: i64) {
    let state = &transition.run.state;
    let id = state.run.workflow.workflow.as_str();
    let nominal = action.nominal.as_ref().map_or(transition.now, Timestamp::from);
    let first_run = state.execution.start.first_run;
    let half = |name| {
        let digest = Digest::new(name).bytes(first_run.as_bytes()).time(nominal);
        // A caller may trigger a time that already had its action. That is a new request and starts another run.
        match action.request {
            0 if action.is_manual => digest.number(earlier),
            0 => digest,
            patch => Digest::new(name).number(patch.cast_signed()).number(action.part.into()).time(nominal),
        }
        .finish()
    };
    let request_id = match action.start_request_id.as_str() {
        "" => schedule::request_id(&digest::uuid(half("action"), half("action again")), id),
        given => given.into(),
    };
    // Temporal may have started the action, under another request id.
    let reuse_policy = match state.is_on_system_queue() && !action.is_manual {
        true => WorkflowIdReusePolicy::RejectDuplicate,
        false => WorkflowIdReusePolicy::AllowDuplicate,
    };
    let mut search_attributes = workflow.search_attributes.clone().unwrap_or_default();
    search_attributes.indexed_fields.extend([
        (
            "TemporalScheduledStartTime".to_string(),
            value::typed_payload(Type::Datetime, format!("\"{}\"", format_time(nominal))),
        ),
        (SCHEDULED_BY.to_string(), value::keyword(&id[schedule::PREFIX.len()..])),
    ]);
    #[allow(deprecated, reason = "no worker command sets it, so it can carry the request id")]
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
        control: request_id,
        workflow_id_reuse_policy: reuse_policy.into(),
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

/// Ask a workflow to report its close again, if it has closed.
fn request_close_report(transition: &mut Transition<'_>, workflow: &WorkflowExecution) {
    #[allow(deprecated, reason = "no worker command sets it, so the core can use it to mark its own requests")]
    let attributes = SignalExternalWorkflowExecutionInitiatedEventAttributes {
        workflow_execution: Some(workflow.clone()),
        control: REQUEST_CLOSE_REPORT.into(),
        ..SignalExternalWorkflowExecutionInitiatedEventAttributes::default()
    };
    transition.record(Attributes::SignalExternalWorkflowExecutionInitiatedEventAttributes(attributes));
}

/// Continue the schedule in a new run, carrying over its state.
fn continue_as_new(transition: &mut Transition<'_>, scheduler: &SchedulerState) -> Successor {
    let run = transition.entropy.run_id_at(transition.now);
    let state = &transition.run.state;
    let before = &state.execution.start.attributes;
    let mut fields = state.execution.memo.clone();
    fields.extend(scheduler.encode());
    let mut started = WorkflowExecutionStartedEventAttributes {
        workflow_type: before.workflow_type.clone(),
        task_queue: before.task_queue.clone(),
        workflow_task_timeout: before.workflow_task_timeout,
        initiator: ContinueAsNewInitiator::Workflow.into(),
        attempt: 1,
        memo: Some(Memo { fields }),
        search_attributes: Some(SearchAttributes { indexed_fields: state.execution.search_attributes.clone() }),
        ..succession::inherited_attributes(state, run, transition.now)
    };
    temporal::set_form(&mut started, transition, scheduler);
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

/// Fill in the fields of an action's start request that come from the schedule's current state, not from its event.
pub(in crate::workflow) fn fill_in_start_request(
    state: &MutableState,
    namespace: &str,
    start: &mut StartWorkflowExecutionRequest,
) {
    // A peer's event can look like a schedule's in a run that has any id.
    let schedule = state.run.workflow.workflow.as_str().get(schedule::PREFIX.len()..).unwrap_or_default();
    start.identity = format!("temporal-scheduler-{namespace}-{schedule}");
    if let Some(SchedulerState { state, .. }) = SchedulerState::decode(&state.execution.memo) {
        (start.last_completion_result, start.continued_failure) = (state.last_result, state.last_failure);
    }
}

/// The time after which the workflow with this id must not be started, if the run is a schedule that is starting it.
pub(in crate::workflow) fn start_deadline(state: &MutableState, workflow_id: &str) -> Option<prost_types::Timestamp> {
    let starting = SchedulerState::decode(&state.execution.memo).filter(|_| state.is_schedule())?.state.starting;
    starting.into_iter().find(|action| action.workflow_id == workflow_id)?.start_deadline
}

/// The signal payload that reports a closed workflow to its schedule.
pub(in crate::workflow) fn close_report(state: &MutableState, closed: &HistoryEvent) -> Payloads {
    let (result, failure) = match &closed.attributes {
        Some(Attributes::WorkflowExecutionCompletedEventAttributes(a)) => (a.result.clone(), None),
        Some(Attributes::WorkflowExecutionFailedEventAttributes(a)) => (None, a.failure.clone()),
        _ => (None, None),
    };
    let first_run = state.execution.start.first_run.to_string();
    let summary = Closed {
        execution: Some(execution(state.run.workflow.workflow.as_str(), &first_run)),
        status: state.execution.status().into(),
        result,
        failure,
        stamp: Some(Stamp { version: closed.version, time: closed.event_time.map_or(0, |at| Timestamp::from(at).0) }),
    };
    Payloads { payloads: [payload(&summary)].into() }
}

/// Whether an event that initiates a pending external was written for a schedule. Events from workers' commands refer
/// to a workflow task completion.
pub(in crate::workflow) fn is_initiated_by_schedule(workflow_task_completed_event_id: i64) -> bool {
    EventId(workflow_task_completed_event_id) == EventId::NONE
}

/// A run with more events starts no actions, and continues as new as soon as those that it initiated have started.
const MAX_EVENTS: EventId = EventId(1000);

/// The corresponding limit on bytes of history, not counting the copies of the memo.
const MAX_HISTORY_SIZE: usize = 4 << 20;

/// Maximum total bytes of the actions that are starting concurrently. A single action may exceed it.
const MAX_STARTING_BYTES: usize = 2 << 20;

/// The search attribute that names the schedule which started a workflow.
pub(crate) const SCHEDULED_BY: &str = "TemporalScheduledById";

/// The keys of the memo entries that hold a schedule begin with this.
pub(crate) const MEMO_PREFIX: &str = "meridian-schedule";

/// The id of a schedule's timer.
const TIMER: &str = "next";

/// `control` value that turns a request to cancel a workflow into a request to terminate it.
pub(in crate::workflow) const TERMINATE: &str = "terminate";

/// `control` value that turns a signal to a workflow into a request to report its close again.
pub(in crate::workflow) const REQUEST_CLOSE_REPORT: &str = "ask";

const CANCELLED: &str = "cancelled by schedule overlap policy";
/// The reason recorded when a schedule terminates a workflow.
pub(in crate::workflow) const TERMINATED: &str = "terminated by schedule overlap policy";
