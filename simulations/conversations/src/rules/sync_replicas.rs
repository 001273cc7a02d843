//! A shard reports correctly whether its synchronous replica has every acknowledged signal, and how long replies have
//! waited for the replica.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::NamespaceId,
    io::{Failure, Output},
    shard::ConfirmationStatus,
    time::Timestamp,
    version::ClusterName,
};
use simulations::{
    checkers::{
        Fact, has_write,
        verdict::{Verdict, require, same},
    },
    trace::number,
};

use super::{ClusterEvent, Context, Rule, prompt_replication::is_caught_up};
use crate::testbed::Cluster;

#[derive(Default)]
pub(super) struct SyncReplicas {
    /// The signals that were acknowledged to callers.
    acknowledged: Vec<Fact>,
    /// When a shard's confirmation status was last polled.
    last_poll: Option<(usize, Timestamp)>,
    /// When the requests were made that a replica has not confirmed in time.
    timed_out: BTreeSet<Timestamp>,
}

impl Rule for SyncReplicas {
    fn invariant(&self) -> &'static str {
        "the status of a synchronous replica is accurate"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Reply(id, reply)) if reply.is_ok() => {
                self.acknowledged.extend(context.acknowledged_signal(*id, reply));
                Ok(())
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
        let (to, now) = (context.sync_replica(namespace), context.testbed.now);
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
        let mut acknowledged = self.acknowledged.iter().filter(|signal| signal.workflow().namespace == namespace);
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

/// Whether another cluster has a signal, provided that this one still has it.
fn has_signal(context: Context<'_>, to: &ClusterName, signal: &Fact) -> bool {
    let has = |cluster: &Cluster| matches!(has_write(&cluster.store, signal), Ok(true));
    let other = number(to.as_str()).and_then(|at| context.testbed.clusters.get(at));
    context.past.may_have_erased_writes() || !has(context.here()) || other.is_some_and(has)
}
