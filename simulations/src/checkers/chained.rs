//! A run takes over what it should from the run before it, and every cluster knows the request that began the chain.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use proto::temporal::api::{
    enums::v1::{ContinueAsNewInitiator as Initiator, RetryState},
    history::v1::history_event::Attributes as E,
};
use replicator::{
    ids::RunId,
    time::duration,
    workflow::{MutableState, execution::Start},
};

use super::{
    Checker, Finding, Replay, Seen, is_ordinary,
    retried::delay,
    verdict::{Verdict, require, same},
};
use crate::plan::Plan;

/// How each run was started, as the first cluster stored it.
pub(super) struct Chained {
    starts: BTreeMap<RunId, Arc<Start>>,
    /// Whether all clusters speak the fields that carry request ids.
    has_ids: bool,
}

impl Checker for Chained {
    fn promise(&self) -> &'static str {
        "a run keeps what its chain was started with"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        match seen {
            Seen::Committed { runs, .. } => runs
                .iter()
                .filter(|state| is_ordinary(state))
                .try_for_each(|state| self.check(state).map_err(|text| Finding::of(&state.run, text))),
            Seen::Decided { after, replay, .. } => check_end(replay).map_err(|text| Finding::of(&after.run, text)),
            _ => Ok(()),
        }
    }
}

impl Chained {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { starts: BTreeMap::new(), has_ids: !plan.old_wire.contains(&true) }
    }

    fn check(&mut self, state: &MutableState) -> Verdict {
        let start = &state.execution.start;
        if let Some(first) = self.starts.get(&start.first_run).filter(|_| self.has_ids) {
            same("the request of its start", &start.request_id, &first.request_id)?;
        }
        if self.starts.contains_key(&state.run.run) {
            return Ok(());
        }
        self.starts.insert(state.run.run, start.clone());
        let before =
            RunId::parse(&start.attributes.continued_execution_run_id).ok().and_then(|run| self.starts.get(&run));
        let Some((old, new)) = before.map(|before| (&before.attributes, &start.attributes)) else { return Ok(()) };
        same("its first run", &new.first_execution_run_id, &old.first_execution_run_id)?;
        same("its workflow id", &new.workflow_id, &old.workflow_id)?;
        same("its type", &new.workflow_type, &old.workflow_type)?;
        same("its queue", &new.task_queue, &old.task_queue)?;
        same("its parent", &new.parent_workflow_execution, &old.parent_workflow_execution)?;
        same("its place in the parent", &new.parent_initiated_event_id, &old.parent_initiated_event_id)?;
        same("its version in the parent", &new.parent_initiated_event_version, &old.parent_initiated_event_version)?;
        same("its parent's namespace", &new.parent_workflow_namespace, &old.parent_workflow_namespace)?;
        same("its parent's namespace id", &new.parent_workflow_namespace_id, &old.parent_workflow_namespace_id)?;
        same("its root", &new.root_workflow_execution, &old.root_workflow_execution)?;
        same("its chain's timeout", &new.workflow_execution_timeout, &old.workflow_execution_timeout)?;
        same("its tasks' timeout", &new.workflow_task_timeout, &old.workflow_task_timeout)?;
        same("its timeout", duration(new.workflow_run_timeout.as_ref()), duration(old.workflow_run_timeout.as_ref()))?;
        same(
            "whether its chain ends",
            new.workflow_execution_expiration_time.is_some(),
            old.workflow_execution_expiration_time.is_some(),
        )?;
        require(new.initiator() != Initiator::Unspecified, "it says why it follows")?;
        if new.initiator() != Initiator::Retry {
            return same("its attempt", new.attempt, 1);
        }
        let backoff = duration(new.first_workflow_task_backoff.as_ref());
        let is_timely = delay(old.retry_policy.as_ref(), old.attempt)
            .is_some_and(|delay| delay.abs_diff(backoff) < Duration::from_micros(1));
        require(is_timely && new.continued_failure.is_some(), "it follows a failure as the policy says")?;
        same("its attempt and input", (new.attempt, &new.input), (old.attempt + 1, &old.input))
    }
}

/// A run that ends badly is tried again if its policy and its chain's time allow that.
fn check_end(replay: &Replay<'_>) -> Verdict {
    let (state, next, now) = match replay.event(replay.events.len() as i64) {
        Some((E::WorkflowExecutionFailedEventAttributes(end), now)) => {
            (end.retry_state(), &end.new_execution_run_id, now)
        }
        Some((E::WorkflowExecutionTimedOutEventAttributes(end), now)) => {
            (end.retry_state(), &end.new_execution_run_id, now)
        }
        _ => return Ok(()),
    };
    let start = replay.start()?;
    let is_retried = delay(start.retry_policy.as_ref(), start.attempt)
        .is_some_and(|delay| replay.expires[1].is_none_or(|end| now + delay <= end));
    same(
        "whether it is tried again",
        (state == RetryState::InProgress, !next.is_empty()),
        (is_retried, is_retried || !start.cron_schedule.is_empty()),
    )
}
