//! A call does what the API says, and its answer is true. The rules compare the run before and after the call. Most of them
//! apply only if nothing else happened to the run in between.

mod activities;
mod clients;
mod commands;
mod starts;
mod workflow_tasks;

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    io::{Call, Reply},
    time::Timestamp,
    workflow::{MutableState, execution::Phase},
};

use super::{
    Checker, Finding, Seen, is_ordinary,
    replay::history,
    verdict::{Verdict, same},
};
use crate::store::Store;

/// A request and its reply.
pub struct Exchange<'a> {
    pub(crate) call: &'a Call,
    pub(crate) reply: &'a Reply,
    /// When the request came, by the cluster's clock.
    pub(crate) now: Timestamp,
    /// Whether nothing else changed the run in between.
    pub(crate) is_alone: bool,
    /// The run that the request meant, as it was stored then.
    pub(crate) before: Option<&'a MutableState>,
    /// The same run when the reply left.
    pub(crate) after: Option<&'a MutableState>,
    /// The workflow's current run when the reply left.
    pub(crate) current: Option<&'a MutableState>,
    pub(crate) store: &'a Store,
}

/// This needs no memory.
pub(super) struct Answers;

impl Checker for Answers {
    fn promise(&self) -> &'static str {
        "a call does what the API says"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        let Seen::Answered { exchange } = seen else { return Ok(()) };
        let Some(after) = exchange.after else { return Ok(()) };
        exchange.check(after).map_err(|text| {
            let call = format!("{:?}", exchange.call);
            let name = call.split(['(', ' ']).next().unwrap_or_default();
            Finding::of(&after.run, format!("{name}, answered {:?}: {text}", exchange.reply.as_ref().map(drop)))
        })
    }
}

impl<'a> Exchange<'a> {
    fn check(&self, after: &'a MutableState) -> Verdict {
        let alone = self.before.filter(|_| self.is_alone);
        if !is_ordinary(after) {
            return alone.map_or(Ok(()), |before| activities::check(self, before, after));
        }
        starts::check_new(self)?;
        clients::check_waiting(self, after)?;
        workflow_tasks::check_given(self)?;
        let Some(before) = alone else { return Ok(()) };
        starts::check(self, before, after)?;
        clients::check(self, before, after)?;
        workflow_tasks::check(self, before, after)?;
        activities::check(self, before, after)
    }

    /// The call has to succeed, or to fail. Answers which.
    fn succeeds(&self, is_proper: bool) -> Result<bool, String> {
        same("whether it succeeds", self.reply.is_ok(), is_proper).map(|()| is_proper)
    }

    /// The events of a run, with those that wait behind a workflow task.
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

fn runs(state: &MutableState) -> bool {
    state.execution.phase == Phase::Running
}
