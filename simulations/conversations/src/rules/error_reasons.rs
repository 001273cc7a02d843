//! The reason that an error gives is true, because callers act on it.

use std::time::Duration;

use prost::Message;
use proto::temporal::api::{
    command::v1::command::Attributes as C, common::v1::Memo,
    workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion,
};
use replicator::{
    io::{Call, Output},
    workflow::MutableState,
};
use simulations::checkers::{
    Exchange, has_evicted_worker, has_inherited_signal, is_pending_task, is_refused_for,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, is_heartbeat};

pub(super) struct ErrorReasons;

impl Rule for ErrorReasons {
    fn invariant(&self) -> &'static str {
        "an error gives a true reason"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Reply(_, reply)) if reply.is_err() => {
                require(
                    !is_refused_for(reply, "from a backup") || context.past.had(&[Disturbance::Restore]),
                    "a store was restored",
                )?;
                let runs = context.here().states().count();
                require(
                    !is_refused_for(reply, "runs followed") || MAX_CHAIN_LENGTH <= runs,
                    "the chain has that many runs",
                )
            }
            ClusterEvent::Replied(exchange) if exchange.is_isolated => {
                exchange.before.map_or(Ok(()), |before| check(exchange, before))
            }
            _ => Ok(()),
        }
    }
}

fn check(exchange: &Exchange<'_>, before: &MutableState) -> Verdict {
    let has_failed_over = exchange.after.is_some_and(|after| after.last_write_version() != before.last_write_version());
    let changes_nothing = match exchange.call {
        Call::Signal(it) => {
            before.signals.requests.get(&it.request_id).is_some() || has_inherited_signal(before, &it.request_id)
        }
        Call::RequestCancel(_) => before.execution.cancel_requested.is_some(),
        Call::View | Call::UnconfirmedView | Call::Describe => true,
        Call::CompleteWorkflowTask(claim, completion) => {
            let task = before.workflow_task.pending.as_ref().filter(|_| is_pending_task(before, claim));
            let is_evicted = exchange.after.is_some_and(|after| has_evicted_worker(before, after));
            if let Some(task) = task.filter(|_| is_heartbeat(completion) && !has_failed_over && !is_evicted) {
                let is_overdue = MAX_HEARTBEAT_TIME < exchange.now.since(task.original_scheduled_time);
                same(
                    "whether its heartbeat time limit is exceeded",
                    is_refused_for(exchange.reply, "task not found"),
                    is_overdue,
                )?;
            }
            return check_memo(exchange, before, completion);
        }
        _ => false,
    };
    require(
        !changes_nothing || has_failed_over || !is_refused_for(exchange.reply, "Workflow history "),
        "the call would add to the run",
    )
}

/// The limit applies to the whole memo, excluding the values that are replaced.
fn check_memo(exchange: &Exchange<'_>, before: &MutableState, completion: &Completion) -> Verdict {
    let (mut memo, limit) = (Memo { fields: before.execution.memo.clone() }, exchange.context.limits.memo_size);
    let mut is_large = false;
    for command in &completion.commands {
        if let Some(C::ModifyWorkflowPropertiesCommandAttributes(it)) = &command.attributes {
            memo.fields.extend(it.upserted_memo.clone().unwrap_or_default().fields);
            is_large |= limit < memo.encoded_len();
            let bytes: usize = memo.fields.values().map(|value| value.data.len()).sum();
            require(bytes <= limit || exchange.reply.is_err(), "a memo that grows too large is refused")?;
        }
    }
    require(is_large || !is_refused_for(exchange.reply, "UpsertedMemo exceeds"), "the memo would be too large")
}

/// The maximum number of runs whose inputs a reset reapplies.
const MAX_CHAIN_LENGTH: usize = 200;
/// How long a worker may extend a workflow task with heartbeats.
const MAX_HEARTBEAT_TIME: Duration = Duration::from_mins(30);
