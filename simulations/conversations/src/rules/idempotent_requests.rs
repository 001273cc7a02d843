//! A retried call gets the same response as the first time. A first call takes effect immediately.

use std::collections::BTreeSet;

use replicator::{
    ids::WorkflowKey,
    io::{Call, Output, Response},
    workflow::MutableState,
};
use simulations::checkers::{
    Exchange,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Rule, has_started_task};

#[derive(Default)]
pub(super) struct IdempotentRequests {
    /// The workflows whose pause was acknowledged to a caller, and not undone since.
    paused: BTreeSet<(usize, WorkflowKey)>,
    /// The polls that have received an activity task.
    polls: BTreeSet<String>,
}

impl Rule for IdempotentRequests {
    fn invariant(&self) -> &'static str {
        "a call takes effect once, and immediately"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Reply(id, reply)) if reply.is_ok() => {
                let Some(request) = context.past.pending.get(id).map(|pending| &pending.request) else { return Ok(()) };
                let key = (context.at, request.workflow.clone());
                match &request.call {
                    Call::Pause(_) => drop(self.paused.insert(key)),
                    Call::Unpause(_) => drop(self.paused.remove(&key)),
                    // The pause and the start may be in one write.
                    Call::StartActivity { request_id, .. } if self.polls.insert(request_id.clone()) => {
                        let run = context.here().run(&request.workflow, request.run);
                        let is_paused = self.paused.contains(&key) && run.is_some_and(|run| run.is_paused());
                        require(!is_paused, "no attempt starts after a pause")?;
                    }
                    _ => {}
                }
                Ok(())
            }
            ClusterEvent::Replied(exchange) if exchange.is_isolated && exchange.reply.is_ok() => {
                let Some(run) = exchange.current else { return Ok(()) };
                match exchange.before.filter(|before| before.run == run.run) {
                    Some(before) => check_later(exchange, before, run),
                    None => check_first(exchange, run),
                }
            }
            ClusterEvent::Committed(transaction, before) => {
                let mut runs = context.written(transaction, before);
                runs.try_for_each(|(old, run)| old.map_or(Ok(()), |old| check_attempts(old, run)))
            }
            _ => Ok(()),
        }
    }
}

/// A run records the request that started it.
fn check_first(exchange: &Exchange<'_>, run: &MutableState) -> Verdict {
    let request = match exchange.call {
        Call::CreateSchedule(it) => &it.request_id,
        Call::StartActivityExecution(it) => &it.request_id,
        Call::StartOperation(it) => &it.request_id,
        _ => return Ok(()),
    };
    same("its request", &run.execution.start.request_id, request)
}

fn check_later(exchange: &Exchange<'_>, before: &MutableState, after: &MutableState) -> Verdict {
    let is_same_version = before.last_write_version() == after.last_write_version();
    match exchange.call {
        Call::Start(it) if is_same_version && exchange.context.is_surely_active => {
            let start = before.workflow_task.pending.as_ref().and_then(|task| task.started.as_ref());
            let has_task = !it.request_id.is_empty() && start.is_some_and(|start| start.request_id == it.request_id);
            let is_eager = matches!(exchange.reply, Ok(Response::StartedEagerly(..)));
            same("whether it gets the first task again", is_eager, has_task && it.request_eager_execution)
        }
        Call::SignalWithStart(_) if before.signals.count < after.signals.count && !has_started_task(before) => {
            require(after.workflow_task.pending.is_some() || after.is_paused(), "a signal ends the delay of a start")
        }
        Call::StartWorkflowTask { .. } if is_same_version => {
            let task = before.workflow_task.pending.as_ref();
            let is_unwritten = task.is_some_and(|task| 1 < task.attempt && task.scheduled == before.next_event_id());
            require(
                !is_unwritten || before.next_event_id() == after.next_event_id(),
                "a retried workflow task has no events",
            )
        }
        Call::PauseActivity(_) => before.activities.table.iter().try_for_each(|(id, old)| {
            let new = after.activities.table.get(id).filter(|_| old.control.pause.is_some());
            new.map_or(Ok(()), |new| same("an earlier pause", &new.control, &old.control))
        }),
        _ => Ok(()),
    }
}

/// An attempt keeps the request id of the poll that started it, whatever peers replicate.
fn check_attempts(old: &MutableState, run: &MutableState) -> Verdict {
    for (id, activity) in run.activities.table.iter().filter(|_| run.histories.all().len() == 1) {
        let was = old.activities.table.get(id).filter(|was| was.attempt == activity.attempt);
        if let Some((was, is)) = was.and_then(|was| was.started.as_ref()).zip(activity.started.as_ref())
            && (was.time, was.version) == (is.time, is.version)
        {
            same("the request of an attempt", &is.request_id, &was.request_id)?;
        }
    }
    Ok(())
}
