//! A call does what the API specifies, and its reply is accurate. The rules compare the run before and after the call.
//! Most of them apply only if nothing else changed the run in between.

mod activities;
mod activity_control;
mod clients;
mod commands;
mod completion_errors;
mod resets;
mod starts;
mod validation;
mod workflow_tasks;

use proto::temporal::api::{
    command::v1::{Command, command::Attributes::ScheduleActivityTaskCommandAttributes},
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator::{
    io::{Call, Failure, Reply},
    time::Timestamp,
    workflow::{MutableState, chains::record::InputId, state::execution::Phase, transaction::limits::RunLimits},
};

use self::completion_errors::CompletionErrors;
use super::{
    Checker, Finding, Observation, is_ordinary,
    replay::history,
    verdict::{Verdict, require, same, variant},
};
use crate::{
    exemption::{Exemption, Exemptions},
    store::Store,
};

pub use workflow_tasks::{has_evicted_worker, is_pending_task};

/// Whether a reply is an error whose text contains `words`.
pub fn is_refused_for(reply: &Reply, words: &str) -> bool {
    reply.as_ref().is_err_and(|failure| format!("{failure:?}").contains(words))
}

/// A request and its reply.
pub struct Exchange<'a> {
    /// The request.
    pub call: &'a Call,
    /// The reply.
    pub reply: &'a Reply,
    /// When the request arrived, by the cluster's clock.
    pub now: Timestamp,
    /// Whether nothing else changed the run in between.
    pub is_isolated: bool,
    /// The target run, as it was stored when the request arrived.
    pub before: Option<&'a MutableState>,
    /// The same run when the reply was sent.
    pub after: Option<&'a MutableState>,
    /// The workflow's current run when the reply was sent.
    pub current: Option<&'a MutableState>,
    /// The store when the reply was sent.
    pub store: &'a Store,
    /// Other facts about the cluster.
    pub context: ClusterContext<'a>,
}

/// What the rules need to know about the cluster that replies.
pub struct ClusterContext<'a> {
    /// The cluster's limits.
    pub limits: &'a RunLimits,
    /// Whether the namespace is known to be active there.
    pub is_surely_active: bool,
    /// Whether workflow rules, rate limits or worker versioning may hold tasks back.
    pub may_route: bool,
    /// Whether the namespace may have had no other cluster when the call was decided.
    pub may_be_unreplicated: bool,
    /// Whether the workers run the simulator's own programs.
    pub has_programs: bool,
    /// At most this many callbacks belong to admitted updates of the workflow, which are not stored.
    pub max_admitted_callbacks: usize,
}

/// Stateless.
pub(super) struct ApiConformance;

impl Checker for ApiConformance {
    fn invariant(&self) -> &'static str {
        "a call does what the API specifies"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Replied { exchange } = seen else { return Ok(()) };
        exchange.check(exemptions).map_err(|text| {
            let name = variant(exchange.call);
            let text = format!("{name}, with reply {:?}: {text}", exchange.reply.as_ref().map(drop));
            exchange.after.map_or_else(|| Finding::global(text.clone()), |after| Finding::of(&after.run, text.clone()))
        })
    }
}

impl<'a> Exchange<'a> {
    fn check(&self, exemptions: &mut Exemptions) -> Verdict {
        self.count_skipped_rules(exemptions);
        if self.is_refused_for("Workflow history ") {
            return self.check_limit_exceeded();
        }
        starts::check(self)?;
        let Some(after) = self.after else { return Ok(()) };
        let isolated = self.before.filter(|before| self.is_isolated && before.is_visible());
        if is_ordinary(after) {
            clients::check_waiting(self, after)?;
            resets::check(self, after)?;
            workflow_tasks::check_started_task(self)?;
        }
        let Some(before) = isolated else { return Ok(()) };
        if is_ordinary(after) {
            clients::check(self, before, after)?;
            workflow_tasks::check(self, before, after)?;
        }
        activities::check(self, before, after)?;
        activity_control::check(self, before, after)?;
        self.check_growth(before, after)
    }

    /// Counts the exemptions of the rules that depend on `is_isolated` or on the cluster's context.
    fn count_skipped_rules(&self, exemptions: &mut Exemptions) {
        exemptions.hit_if(!self.is_isolated, Exemption::CallNotIsolated);
        let is_eager = |command: &Command| match &command.attributes {
            Some(ScheduleActivityTaskCommandAttributes(activity)) => activity.request_eager_execution,
            _ => false,
        };
        let asks_for_task = match self.call {
            Call::Start(start) => start.request_eager_execution,
            Call::CompleteWorkflowTask(_, all) => all.return_new_workflow_task || all.commands.iter().any(is_eager),
            _ => false,
        };
        exemptions.hit_if(asks_for_task && self.context.may_route, Exemption::EagerTaskNotRequired);
        let is_failed_query = matches!(self.call, Call::Query { .. }) && self.reply.is_err();
        let waits = self.before.is_some_and(|before| is_running(before) && before.execution.backoff_pending);
        exemptions.hit_if(is_failed_query && waits && !self.context.is_surely_active, Exemption::QueryBeforeFirstTask);
    }

    /// A rejected call writes no event, and no call lets a history grow far beyond its limits.
    fn check_growth(&self, before: &MutableState, after: &MutableState) -> Verdict {
        let length = |state: &MutableState| state.next_event_id().0 + state.local.buffered.len() as i64;
        let is_completion = matches!(self.call, Call::CompleteWorkflowTask(..));
        if self.reply.is_err() && !is_completion && before.last_write_version() == after.last_write_version() {
            same("its events", length(after), length(before))?;
        }
        let (limits, grew) = (self.context.limits, before.next_event_id() < after.next_event_id());
        let is_too_large = limits.history_size.max < before.local.history_size;
        let is_long =
            limits.history_count.max < after.workflow_task.pending.as_ref().map_or(0, |task| task.scheduled.0);
        let is_new = after
            .workflow_task
            .pending
            .as_ref()
            .is_some_and(|task| task.is_recorded && before.next_event_id() <= task.scheduled);
        require(
            !(is_running(after) && grew && is_too_large || is_long && is_new && before.local.buffered.is_empty()),
            "its history is within the limits",
        )
    }

    fn check_limit_exceeded(&self) -> Verdict {
        let (Some(after), limits) = (self.after, self.context.limits) else { return Ok(()) };
        // The run was not stored when the call arrived. Another run may have succeeded it before the reply was sent.
        if self.before.is_none() && !self.is_isolated {
            return Ok(());
        }
        // The events that the call would have written are unknown.
        let max_new_events =
            if let Call::CompleteWorkflowTask(_, all) = self.call { 2 * all.commands.len() as i64 } else { 0 };
        let mut is_long = limits.history_count.max < after.next_event_id().0 + max_new_events + 3;
        if let (Call::Signal(_), Some(before)) = (self.call, self.before.filter(|_| self.is_isolated)) {
            // A signal is counted together with the workflow task that follows it.
            let task = before.workflow_task.pending.as_ref();
            let count = before.next_event_id().0 + i64::from(task.is_none() && !before.execution.backoff_pending);
            let is_plain = task.is_none_or(|task| task.is_recorded && task.started.is_none());
            is_long &= !is_plain || limits.history_count.max < count;
        }
        // An invalid completion closes nothing, and the failure of its task may exceed the limit.
        let closes = match (self.call, self.before) {
            (Call::CompleteWorkflowTask(_, all), Some(before)) => {
                all.commands.last().is_some_and(commands::closes)
                    && CompletionErrors::of(all, before, limits).certain.is_empty()
            }
            _ => false,
        };
        // Completing a task that has already ended closes nothing. A failover ends the task.
        let has_seen_all = self.before.is_some_and(|before| {
            before.local.buffered.is_empty()
                && before.workflow_task.pending.as_ref().is_some_and(|it| it.started.is_some())
                && before.last_write_version() == after.last_write_version()
        });
        require(!closes || !has_seen_all, "a run may close beyond its limits")?;
        require(
            !is_running(after) && (is_long || limits.history_size.max < after.local.history_size),
            "the run was too large",
        )
    }

    /// Whether the call failed with an error whose text contains `words`.
    fn is_refused_for(&self, words: &str) -> bool {
        is_refused_for(self.reply, words)
    }

    /// Whether the call was rejected as an invalid argument.
    fn is_invalid(&self) -> bool {
        match self.reply {
            Err(Failure::StartRejected(failure)) => matches!(**failure, Failure::InvalidArgument(_)),
            reply => matches!(reply, Err(Failure::InvalidArgument(_))),
        }
    }

    /// Checks that the call succeeded exactly if `is_valid`, and returns `is_valid`.
    fn succeeds(&self, is_valid: bool) -> Result<bool, String> {
        same("whether it succeeds", self.reply.is_ok(), is_valid).map(|()| is_valid)
    }

    /// The events of a run, including buffered ones.
    fn events(&self, state: &'a MutableState) -> impl DoubleEndedIterator<Item = &'a Attributes> + use<'a> {
        history(state, self.store)
            .into_iter()
            .chain(&state.local.buffered)
            .filter_map(|event: &HistoryEvent| event.attributes.as_ref())
    }

    /// The request ids of a run's signals.
    fn signals(&self, state: &'a MutableState) -> impl Iterator<Item = &'a String> + use<'a> {
        self.events(state).filter_map(|event| match event {
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) => Some(&signal.request_id),
            _ => None,
        })
    }
}

/// Whether an earlier run of the chain has consumed a signal. The record is checked when a run inherits it.
#[must_use]
pub fn has_inherited_signal(state: &MutableState, request_id: &str) -> bool {
    !request_id.is_empty() && state.chain.consumed_under(InputId::signal(request_id)).is_some()
}

fn is_running(state: &MutableState) -> bool {
    state.execution.phase == Phase::Running
}
