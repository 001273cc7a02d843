//! A synchronous replica has every signal that is acknowledged to a caller. A shard reports correctly whether that also
//! holds for earlier signals.

use std::{collections::BTreeSet, time::Duration};

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::{
    ids::{EventId, NamespaceId, WorkflowKey},
    io::{Call, Failure, Output},
    shard::ConfirmationStatus,
    time::Timestamp,
    version::ClusterName,
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::number,
};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};

#[derive(Default)]
pub(super) struct SyncReplicas {
    /// The signals that were acknowledged to callers, each with its request id.
    acknowledged: BTreeSet<(WorkflowKey, String)>,
    /// When a shard's confirmation status was last polled.
    last_poll: Option<(usize, Timestamp)>,
    /// When the requests were made that a replica has not confirmed in time.
    timed_out: BTreeSet<Timestamp>,
}

impl Rule for SyncReplicas {
    fn invariant(&self) -> &'static str {
        "a synchronous replica has every acknowledged signal"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Reply(id, reply)) if reply.is_ok() => {
                let Some(request) = context.past.pending.get(id).map(|pending| &pending.request) else { return Ok(()) };
                let Call::Signal(signal) = &request.call else { return Ok(()) };
                let signal = (request.workflow.clone(), signal.request_id.clone());
                let has =
                    sync_replica(context, request.workflow.namespace).is_none_or(|to| has_signal(context, to, &signal));
                self.acknowledged.insert(signal);
                require(has, "the synchronous replica has a signal before it is acknowledged")
            }
            ClusterEvent::Emitted(Output::Reply(id, reply)) => {
                let is_late = matches!(&**reply, Err(Failure::Unavailable(text)) if text.contains("did not confirm"));
                self.timed_out.extend(context.past.pending.get(id).filter(|_| is_late).map(|pending| pending.time));
                Ok(())
            }
            ClusterEvent::ConfirmationReported(namespace, status) => {
                let last_poll =
                    self.last_poll.replace((context.at, context.testbed.now)).filter(|(at, _)| *at == context.at);
                self.check(context, namespace, status, last_poll.map(|(_, time)| time))
            }
            ClusterEvent::Restarted | ClusterEvent::NamespaceChanged | ClusterEvent::Step("doubt", _) => {
                self.last_poll = None;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl SyncReplicas {
    fn check(
        &self,
        context: Context<'_>,
        namespace: NamespaceId,
        status: &ConfirmationStatus,
        last_poll: Option<Timestamp>,
    ) -> Verdict {
        let (to, now) = (sync_replica(context, namespace), context.testbed.now);
        same(
            "its synchronous replica",
            status.sync_replica.as_ref(),
            context.here().records.get(&namespace).and_then(|it| it.sync_replica.as_ref()),
        )?;
        // For a run that is not in memory, a shard knows only that its workflow task is started.
        let is_buffering = context.here().states().any(super::has_started_task);
        if !context.past.intercepted(&["writes", "workflows"]) && !is_buffering {
            let waiting = context.past.pending.values().filter(|it| it.at == context.at);
            let (long_polls, others): (Vec<_>, Vec<_>) = waiting.partition(|it| it.request.call.may_wait());
            let longest = others.iter().map(|it| now.since(it.time)).max().unwrap_or(Duration::ZERO);
            // The wait of a reply that has timed out still counts until the replica has the write.
            let is_overdue = longest <= status.oldest_wait && self.timed_out.contains(&(now - status.oldest_wait));
            require(
                !long_polls.is_empty() || to.is_none() || status.oldest_wait == longest || is_overdue,
                "it reports how long responses have waited",
            )?;
        }
        let Some(to) = to else {
            return require(!status.is_in_sync, "nothing is confirmed without a synchronous replica");
        };
        let mut acknowledged = self.acknowledged.iter().filter(|(workflow, _)| workflow.namespace == namespace);
        require(
            !status.is_in_sync || acknowledged.all(|signal| has_signal(context, to, signal)),
            "a complete synchronous replica has every earlier signal",
        )?;
        let has_had_time =
            last_poll.is_some_and(|time| time + Duration::from_millis(100) <= now) && is_caught_up(context, 100);
        let is_member = context.here().records.get(&namespace).is_some_and(|record| record.is_on(to));
        let is_peer = number(to.as_str()).is_some_and(|to| context.testbed.are_linked(context.at, to));
        require(
            !(has_had_time && is_member && is_peer)
                || is_buffering
                || status.is_in_sync && status.caught_up.contains(to),
            "a synchronous replica that has everything is reported as complete and nearly caught up",
        )
    }
}

fn sync_replica(context: Context<'_>, namespace: NamespaceId) -> Option<&ClusterName> {
    context.here().records.get(&namespace)?.sync_replica.as_ref().filter(|_| context.is_active(namespace))
}

/// Whether another cluster has a signal, provided that this one still has it.
fn has_signal(context: Context<'_>, to: &ClusterName, (workflow, request): &(WorkflowKey, String)) -> bool {
    let has = |context: Context<'_>| {
        let runs = context.here().states().filter(|run| run.run.workflow == *workflow);
        let mut events = runs.flat_map(|run| {
            context.events(run, EventId::FIRST).chain(&run.local.buffered).chain(&run.local.peer_events)
        });
        events.any(|event| {
            matches!(&event.attributes, Some(E::WorkflowExecutionSignaledEventAttributes(it)) if it.request_id == *request)
        })
    };
    let other =
        number(to.as_str()).filter(|at| *at < context.testbed.clusters.len()).map(|at| Context { at, ..context });
    let may_be_gone =
        request.is_empty() || context.past.had(&[Disturbance::Restore]) || !context.past.deleted.is_empty();
    may_be_gone || !has(context) || other.is_some_and(has)
}
