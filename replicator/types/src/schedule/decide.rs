//! The decision logic of a schedule: which actions start, which are buffered, and when the schedule wakes up next.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::schedule::v1::{Action, Backfill, Closed, State},
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{ScheduleOverlapPolicy as Overlap, WorkflowExecutionStatus as Status},
        schedule::v1::{BackfillRequest, Schedule, ScheduleActionResult, ScheduleInfo, SchedulePatch, ScheduleState},
    },
};

use super::spec::{Next, Time, Times};
use crate::time::{Timestamp, duration};

/// An input to a schedule's decision.
#[derive(Clone, Debug, PartialEq)]
pub enum ScheduleInput {
    /// A caller patched the schedule.
    Patched(SchedulePatch),
    /// A caller updated the schedule.
    Updated(Box<Schedule>),
    /// An action has started: its workflow and that workflow's first run.
    Started(WorkflowExecution),
    /// The workflow of an action cannot be started.
    Refused(String),
    /// The workflow of an action has closed.
    Closed(Box<Closed>),
    /// The workflow of an action was removed, so its outcome is unknown.
    Gone(WorkflowExecution),
}

/// The effects of a schedule's decision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Actions to start.
    pub starts: Vec<Action>,
    /// Workflows to cancel.
    pub cancelled: Vec<WorkflowExecution>,
    /// Workflows to terminate.
    pub terminated: Vec<WorkflowExecution>,
    /// When the schedule must wake up next, if at all.
    pub wake: Option<Timestamp>,
    /// Whether the schedule has nothing left to do, and has been idle long enough to expire.
    pub is_expired: bool,
}

/// The context of one decision of a schedule.
#[derive(Debug)]
pub struct Decision<'a> {
    /// The schedule as defined by callers. Its state is in `state`.
    pub schedule: &'a mut Schedule,
    /// The schedule's stored state.
    pub state: &'a mut State,
    /// The current time.
    pub now: Timestamp,
    /// The seed of the jitter.
    pub seed: u64,
    /// The maximum number of actions that may be starting concurrently. Others wait.
    pub max_starting: usize,
}

/// The initial state of a new schedule.
#[must_use]
pub fn initial_state(schedule: &Schedule, now: Timestamp) -> State {
    State {
        state: Some(schedule.state.clone().unwrap_or_default()),
        info: Some(ScheduleInfo { create_time: Some(now.into()), ..ScheduleInfo::default() }),
        conflict_token: 1,
        looked: Some(now.into()),
        ..State::default()
    }
}

/// The schedule's overlap policy, which defaults to skip.
#[must_use]
pub fn overlap_policy(schedule: &Schedule) -> Overlap {
    match schedule.policies.as_ref().map(|policies| policies.overlap_policy()) {
        None | Some(Overlap::Unspecified) => Overlap::Skip,
        Some(policy) => policy,
    }
}

/// The times of the schedule's next automatic actions. As in Temporal, a paused schedule shows those that an unpause would allow.
#[must_use]
pub fn future_times(schedule: &Schedule, state: &State, seed: u64, now: Timestamp, limit: usize) -> Vec<Timestamp> {
    let spec = schedule.spec.clone().unwrap_or_default();
    let times = Times::new(&spec, seed);
    let processed_until = state.looked.as_ref().map_or(now, Timestamp::from);
    let due = times.between(processed_until, Timestamp::MAX).map(|time| time.due).filter(|due| *due > now);
    due.take(actions_left(state).map_or(limit, |left| left.min(limit))).collect()
}

/// How many more actions may be buffered, if their number is limited. Buffered actions are already counted.
fn actions_left(state: &State) -> Option<usize> {
    let limits = state.state.as_ref().filter(|state| state.limited_actions)?;
    let waiting = state.waiting.iter().filter(|action| !action.is_manual).count();
    Some(usize::try_from(limits.remaining_actions).unwrap_or(0).saturating_sub(waiting))
}

impl Decision<'_> {
    /// Applies the inputs and returns the resulting plan.
    pub fn decide(self, inputs: Vec<ScheduleInput>) -> Plan {
        self.decide_with(|decision| inputs.into_iter().for_each(|input| decision.apply(input)))
    }

    /// Like [`Decision::decide`], for a caller that applies the inputs itself.
    pub fn decide_with(mut self, apply_inputs: impl FnOnce(&mut Self)) -> Plan {
        let mut plan = Plan::default();
        let is_behind = self.buffer_due_actions();
        apply_inputs(&mut self);
        let is_behind = self.buffer_backfills() || is_behind;
        self.start_actions(&mut plan);
        self.forget_ended();
        let has_jitter = self.schedule.spec.as_ref().is_some_and(|spec| spec.jitter.is_some());
        self.state.jitter_seed = has_jitter.then_some(self.seed);
        self.info().buffer_size = i64::try_from(self.state.waiting.len()).unwrap_or(i64::MAX);
        plan.wake = if is_behind { Some(self.now) } else { self.next_time() };
        if plan.wake.is_none() && !self.is_paused() && self.is_idle() {
            let expiry = self.last_change() + IDLE_TIMEOUT;
            plan.is_expired = expiry <= self.now;
            plan.wake = (!plan.is_expired).then_some(expiry);
        }
        plan
    }

    fn info(&mut self) -> &mut ScheduleInfo {
        self.state.info.get_or_insert_default()
    }

    fn limits(&mut self) -> &mut ScheduleState {
        self.state.state.get_or_insert_default()
    }

    fn is_paused(&self) -> bool {
        self.state.state.as_ref().is_some_and(|state| state.paused)
    }

    /// Whether the schedule may buffer another automatic action.
    fn may_act(&self) -> bool {
        !self.is_paused() && actions_left(self.state).is_none_or(|left| left > 0)
    }

    fn times(&self) -> Times {
        Times::new(&self.schedule.spec.clone().unwrap_or_default(), self.seed)
    }

    fn processed_until(&self) -> Timestamp {
        self.state.looked.as_ref().map_or(self.now, Timestamp::from)
    }

    fn next_time(&self) -> Option<Timestamp> {
        match self.may_act().then(|| self.times().search(self.processed_until()))? {
            Next::At(time) => Some(time.due),
            Next::After(excluded) => Some(excluded),
            Next::Never => None,
        }
    }

    fn is_idle(&self) -> bool {
        let runs = self.state.info.as_ref().is_some_and(|info| !info.running_workflows.is_empty());
        !runs && self.state.waiting.is_empty() && self.state.starting.is_empty() && self.state.backfills.is_empty()
    }

    fn last_change(&self) -> Timestamp {
        let Some(info) = &self.state.info else { return self.now };
        let acted = info.recent_actions.iter().filter_map(|action| action.actual_time.as_ref());
        let times = info.create_time.iter().chain(&info.update_time).chain(acted).map(Timestamp::from);
        times.max().unwrap_or(self.now)
    }

    fn catchup_window(&self) -> Duration {
        let window = duration(self.schedule.policies.as_ref().and_then(|policies| policies.catchup_window.as_ref()));
        if window.is_zero() { DEFAULT_CATCHUP_WINDOW } else { window }
    }

    /// Buffers the actions that are due. Returns whether there may be more.
    fn buffer_due_actions(&mut self) -> bool {
        if self.is_paused() {
            self.skip_times(self.times().waiting(self.processed_until(), self.now));
            return false;
        }
        let left = actions_left(self.state).map_or(MAX_TIMES_PER_TURN, |left| left.min(MAX_TIMES_PER_TURN));
        let window = self.catchup_window();
        let due: Vec<_> = self.times().between(self.processed_until(), self.now).take(left).collect();
        let policy = overlap_policy(self.schedule);
        for time in &due {
            if self.now.since(time.due) > window {
                self.info().missed_catchup_window += 1;
            } else {
                self.buffer_action(Action {
                    nominal: Some(time.nominal.into()),
                    overlap_policy: policy.into(),
                    ..Action::default()
                });
            }
        }
        if let Some(last) = due.last() {
            self.state.looked = Some(last.nominal.into());
        }
        if let Next::After(excluded) = self.times().search(self.processed_until())
            && excluded <= self.now
        {
            self.state.looked = Some(excluded.into());
            return true;
        }
        due.len() == MAX_TIMES_PER_TURN
    }

    /// Skips the times up to now, except one that is waiting for its jitter.
    fn skip_times(&mut self, waiting: Option<Time>) {
        let processed_until = waiting.map_or(self.now, |time| time.nominal - Duration::from_nanos(1));
        self.state.looked = Some(processed_until.max(self.processed_until()).into());
    }

    /// Buffers an action. Whether it has to wait is decided later.
    pub fn buffer_action(&mut self, action: Action) {
        if self.state.waiting.len() < MAX_BUFFERED {
            self.state.waiting.push(action);
        } else {
            self.info().buffer_dropped += 1;
        }
    }

    /// Applies one input.
    pub fn apply(&mut self, input: ScheduleInput) {
        match input {
            ScheduleInput::Patched(patch) => self.patch(patch),
            ScheduleInput::Updated(schedule) => {
                let waiting = self.times().waiting(self.processed_until(), self.now);
                self.state.state = Some(schedule.state.clone().unwrap_or_default());
                *self.schedule = Schedule { state: None, ..*schedule };
                self.state.conflict_token += 1;
                self.skip_times(waiting.and_then(|time| self.times().at(time.nominal)));
                self.info().update_time = Some(self.now.into());
                #[allow(deprecated, reason = "a stored schedule may have it")]
                self.info().invalid_schedule_error.clear();
            }
            ScheduleInput::Started(workflow) => self.started(workflow),
            ScheduleInput::Refused(workflow) => {
                let Some(action) = self.no_longer_starting(&workflow) else { return };
                if action.start_deadline.is_some_and(|deadline| Timestamp::from(deadline) < self.now) {
                    self.info().missed_catchup_window += 1;
                    let limits = self.limits();
                    limits.remaining_actions += i64::from(limits.limited_actions);
                } else {
                    self.state.refused += 1;
                }
            }
            ScheduleInput::Closed(closed) => self.closed(*closed),
            ScheduleInput::Gone(workflow) => {
                let status = Status::Unspecified.into();
                self.closed(Closed { execution: Some(workflow), status, ..Closed::default() });
            }
        }
    }

    fn patch(&mut self, patch: SchedulePatch) {
        if let Some(trigger) = patch.trigger_immediately {
            let policy = or(trigger.overlap_policy(), overlap_policy(self.schedule));
            self.buffer_action(Action {
                nominal: Some(trigger.scheduled_time.unwrap_or_else(|| self.now.into())),
                overlap_policy: policy.into(),
                is_manual: true,
                ..Action::default()
            });
        }
        for BackfillRequest { start_time, end_time, overlap_policy: policy } in patch.backfill_request {
            // The start time is inclusive.
            let processed_until = start_time.map_or(Timestamp::ZERO, Timestamp::from) - Duration::from_nanos(1);
            self.state.backfills.push(Backfill {
                looked: Some(processed_until.into()),
                end: end_time,
                overlap_policy: policy,
                ..Backfill::default()
            });
        }
        for (notes, paused) in [(patch.pause, true), (patch.unpause, false)] {
            if !notes.is_empty() {
                let limits = self.limits();
                (limits.notes, limits.paused) = (notes, paused);
                self.state.conflict_token += 1;
            }
        }
    }

    fn no_longer_starting(&mut self, workflow: &str) -> Option<Action> {
        let index = self.state.starting.iter().position(|action| action.workflow_id == workflow)?;
        Some(self.state.starting.remove(index))
    }

    fn started(&mut self, workflow: WorkflowExecution) {
        let Some(action) = self.no_longer_starting(&workflow.workflow_id) else { return };
        let now = self.now.into();
        let is_watched = action.overlap_policy() != Overlap::AllowAll;
        let is_trigger = action.is_manual && action.part == 0;
        let in_spec = action.nominal.filter(|_| !is_trigger).and_then(|nominal| self.times().at(nominal.into()));
        let info = self.info();
        info.action_count += 1;
        info.recent_actions.push(ScheduleActionResult {
            schedule_time: in_spec.map(|time| time.due.into()).or(action.nominal),
            actual_time: Some(now),
            start_workflow_result: Some(workflow.clone()),
            start_workflow_status: Status::Running.into(),
        });
        if info.recent_actions.len() > MAX_RECENT_ACTIONS {
            info.recent_actions.remove(0);
        }
        if is_watched {
            info.running_workflows.push(workflow.clone());
        }
        let is_match =
            |closed: &Closed| closed.execution.as_ref().is_some_and(|it| it.workflow_id == workflow.workflow_id);
        if let Some(index) = self.state.ended.iter().position(is_match) {
            let closed = self.state.ended.remove(index);
            self.closed(closed);
        }
    }

    /// Another cluster started an action that has not started here yet, and its workflow has closed. The close will not
    /// be reported again.
    fn remember_ended(&mut self, closed: Closed) {
        if closed.execution.as_ref().is_none_or(|workflow| !self.is_upcoming(&workflow.workflow_id)) {
            return;
        }
        for older in &mut self.state.ended {
            (older.result, older.failure) = (None, None);
        }
        self.state.ended.push(closed);
    }

    fn forget_ended(&mut self) {
        let ended = core::mem::take(&mut self.state.ended);
        let id = |closed: &Closed| closed.execution.as_ref().map(|workflow| workflow.workflow_id.clone());
        let is_needed = |closed: &Closed| id(closed).is_some_and(|id| self.is_upcoming(&id));
        self.state.ended = ended.into_iter().filter(is_needed).collect();
    }

    /// Whether the action with this workflow id is buffered, is being started, or has a time that is not processed yet.
    fn is_upcoming(&self, workflow: &str) -> bool {
        let Some(time) = workflow.strip_prefix(self.workflow_id()).and_then(|rest| rest.strip_prefix('-')) else {
            return false;
        };
        let is_match =
            |action: &Action| action.nominal.as_ref().is_some_and(|it| format_time(Timestamp::from(it)) == time);
        self.state.waiting.iter().chain(&self.state.starting).any(is_match)
            || time.parse::<jiff::Timestamp>().is_ok_and(|time| self.processed_until().seconds() < time.as_second())
    }

    fn closed(&mut self, closed: Closed) {
        let Some(workflow) = &closed.execution else { return };
        // A fast workflow may close before the response to its start arrives.
        self.started(workflow.clone());
        // Each action has its own workflow id. Two clusters may have started it, and only one of the two runs won.
        let is_match = |known: &WorkflowExecution| known.workflow_id == workflow.workflow_id;
        let info = self.info();
        let recent = info.recent_actions.iter_mut();
        for action in recent.filter(|action| action.start_workflow_result.as_ref().is_some_and(is_match)) {
            action.start_workflow_status = closed.status;
        }
        let Some(index) = info.running_workflows.iter().position(is_match) else { return self.remember_ended(closed) };
        let ended = info.running_workflows.remove(index);
        self.state.stopping.retain(|run| *run != ended.run_id);
        self.state.terminating.retain(|run| *run != ended.run_id);
        self.pause_on_failure(&closed);
        match closed.status() {
            Status::Completed => (self.state.last_result, self.state.last_failure) = (closed.result, None),
            Status::Failed | Status::TimedOut => self.state.last_failure = closed.failure,
            _ => {}
        }
    }

    /// Pauses the schedule if the workflow failed or timed out, and the schedule's policy says so. A paused schedule keeps its note.
    pub fn pause_on_failure(&mut self, closed: &Closed) {
        let id = closed.execution.as_ref().map_or("", |workflow| &workflow.workflow_id);
        let message = closed.failure.as_ref().map_or("", |failure| &failure.message);
        let notes = match closed.status() {
            Status::Failed => format!("paused due to workflow failure: {id}: {message}"),
            Status::TimedOut => format!("paused due to workflow timeout: {id}"),
            _ => return,
        };
        if self.schedule.policies.as_ref().is_some_and(|policies| policies.pause_on_failure) && !self.is_paused() {
            let limits = self.limits();
            (limits.notes, limits.paused) = (notes, true);
            self.state.conflict_token += 1;
        }
    }

    /// Buffers backfill actions while the buffer has capacity. Returns whether a search must be continued.
    fn buffer_backfills(&mut self) -> bool {
        if self.state.backfills.is_empty() {
            return false;
        }
        let times = self.times();
        let default = overlap_policy(self.schedule);
        while let Some(backfill) = self.state.backfills.first().cloned() {
            let capacity = MAX_BUFFERED_FOR_BACKFILL.saturating_sub(self.state.waiting.len());
            if capacity == 0 {
                break;
            }
            let processed_until = backfill.looked.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
            let end = backfill.end.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
            let policy = or(backfill.overlap_policy(), default);
            let due: Vec<_> = core::iter::successors(times.next(processed_until), |time| times.next(time.nominal))
                .take_while(|time| time.nominal <= end)
                .take(capacity)
                .collect();
            for time in &due {
                let (nominal, overlap_policy) = (Some(time.nominal.into()), policy.into());
                let (request, part) = (backfill.request, backfill.part);
                let action = Action { nominal, overlap_policy, is_manual: true, request, part, ..Action::default() };
                self.buffer_action(action);
            }
            let processed_until = due.last().map_or(processed_until, |last| last.nominal);
            match times.search(processed_until) {
                _ if due.len() == capacity => self.state.backfills[0].looked = Some(processed_until.into()),
                Next::After(excluded) if excluded < end => {
                    self.state.backfills[0].looked = Some(excluded.into());
                    return true;
                }
                _ => drop(self.state.backfills.remove(0)),
            }
        }
        false
    }

    /// Starts the buffered actions that may start now. The others wait, are dropped, or stop the workflows that block
    /// them.
    fn start_actions(&mut self, plan: &mut Plan) {
        let mut left = Vec::new();
        for action in core::mem::take(&mut self.state.waiting) {
            let policy = action.overlap_policy();
            let is_free = policy == Overlap::AllowAll || !self.is_busy();
            if is_free && self.state.starting.len() >= self.max_starting {
                left.push(action);
            } else if is_free {
                self.start(action, plan);
            } else if policy == Overlap::BufferAll
                || policy == Overlap::BufferOne && left.iter().all(|waits| waits.overlap_policy() == Overlap::AllowAll)
            {
                left.push(action);
            } else if matches!(policy, Overlap::CancelOther | Overlap::TerminateOther) {
                // Only the newest action starts once the other workflows have closed.
                let before = left.len();
                left.retain(|waits| waits.overlap_policy() != policy);
                self.info().overlap_skipped += i64::try_from(before - left.len()).unwrap_or(0);
                left.push(action);
                self.stop_others(policy, plan);
            } else {
                self.info().overlap_skipped += 1;
            }
        }
        self.state.waiting = left;
    }

    /// Whether an action that blocks others is running or starting.
    fn is_busy(&self) -> bool {
        let runs = self.state.info.as_ref().is_some_and(|info| !info.running_workflows.is_empty());
        runs || self.state.starting.iter().any(|action| action.overlap_policy() != Overlap::AllowAll)
    }

    fn start(&mut self, mut action: Action, plan: &mut Plan) {
        if !action.is_manual {
            let limits = self.limits();
            if limits.paused || limits.limited_actions && limits.remaining_actions <= 0 {
                return;
            }
            limits.remaining_actions -= i64::from(limits.limited_actions);
        }
        let nominal = action.nominal.as_ref().map_or(self.now, Timestamp::from);
        // An action that a losing branch was starting keeps its workflow id, under which it may be running already.
        if action.workflow_id.is_empty() {
            action.workflow_id = format!("{}-{}", self.workflow_id(), format_time(nominal));
        }
        // The workflow's cluster may be down while the schedule's is up.
        let has_deadline = !action.is_manual && self.catchup_window() < DEFAULT_CATCHUP_WINDOW;
        action.start_deadline = has_deadline.then(|| (self.now + self.catchup_window()).into());
        self.state.starting.push(action.clone());
        plan.starts.push(action);
    }

    fn workflow_id(&self) -> &str {
        use proto::temporal::api::schedule::v1::schedule_action::Action::StartWorkflow;
        match self.schedule.action.as_ref().and_then(|action| action.action.as_ref()) {
            Some(StartWorkflow(workflow)) => &workflow.workflow_id,
            None => "",
        }
    }

    fn stop_others(&mut self, policy: Overlap, plan: &mut Plan) {
        let running = self.state.info.as_ref().map_or_else(Vec::new, |info| info.running_workflows.clone());
        let (asked, planned) = match policy {
            Overlap::CancelOther => (&mut self.state.stopping, &mut plan.cancelled),
            _ => (&mut self.state.terminating, &mut plan.terminated),
        };
        for workflow in running {
            if !asked.contains(&workflow.run_id) {
                asked.push(workflow.run_id.clone());
                planned.push(workflow);
            }
        }
    }
}

fn or(policy: Overlap, default: Overlap) -> Overlap {
    if policy == Overlap::Unspecified { default } else { policy }
}

/// Formats a time for use in ids: whole seconds in UTC.
#[must_use]
pub fn format_time(time: Timestamp) -> String {
    jiff::Timestamp::from_second(time.seconds()).map_or_else(|_| String::new(), |time| time.to_string())
}

/// Reads a time in that format.
#[must_use]
pub fn parse_time(text: &str) -> Option<Timestamp> {
    let seconds = text.parse::<jiff::Timestamp>().ok()?.as_second();
    Some(prost_types::Timestamp { seconds, nanos: 0 }.into())
}

/// The default for how late an action may start.
pub const DEFAULT_CATCHUP_WINDOW: Duration = Duration::from_secs(365 * 86_400);

/// The minimum catch-up window.
pub const MIN_CATCHUP_WINDOW: Duration = Duration::from_secs(10);

/// A schedule with nothing left to do is deleted after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

/// The maximum number of times processed in one turn.
const MAX_TIMES_PER_TURN: usize = 1000;

/// The maximum number of buffered actions.
const MAX_BUFFERED: usize = 1000;

/// Backfills add no actions while this many are buffered.
const MAX_BUFFERED_FOR_BACKFILL: usize = 100;

/// The maximum number of actions that are started concurrently.
pub const MAX_STARTING: usize = 20;

/// The maximum number of recent actions that are listed.
pub const MAX_RECENT_ACTIONS: usize = 10;

#[cfg(test)]
mod tests;
