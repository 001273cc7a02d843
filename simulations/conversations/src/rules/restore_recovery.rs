//! A cluster whose store was restored decides nothing until it has caught up, and it does catch up.

use replicator::{
    io::{Failure, Output, Reply},
    namespace::Namespace,
};
use simulations::{
    checkers::verdict::{Verdict, require},
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct RestoreRecovery;

impl Rule for RestoreRecovery {
    fn invariant(&self) -> &'static str {
        "a restored cluster catches up before it decides"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (here, me) = (context.here(), context.here().federation.topology.current());
        if !context.past.restored.contains(&context.at) {
            return Ok(());
        }
        // Without a new version, its events could reuse the ids of lost ones.
        let waits = |record: &Namespace| {
            record.is_global && record.is_active_in(me) && record.resumed_in != Some(here.store.store_incarnation())
        };
        match *observed {
            ClusterEvent::Emitted(Output::Reply(id, reply)) if reveals_state(reply) && here.shard.is_recovering() => {
                let record = context
                    .past
                    .pending
                    .get(id)
                    .and_then(|pending| here.records.get(&pending.request.workflow.namespace));
                require(!record.is_some_and(waits), "it responds to no caller")
            }
            ClusterEvent::Committed(transaction, _)
                if !transaction.history.is_empty() && !context.past.had(&[Disturbance::NamespaceChange]) =>
            {
                let mut own =
                    transaction.runs.iter().filter(|write| is_decided_here(context.at, transaction, &write.run));
                require(
                    !own.any(|write| here.records.get(&write.run.workflow.namespace).is_some_and(waits)),
                    "it writes no event",
                )
            }
            ClusterEvent::Idle => {
                let timeout = if here.shard.quarantined().next().is_some() { 10_500 } else { 1_000 };
                let has_had_time = context.is_free_of(
                    &[
                        Disturbance::Restore,
                        Disturbance::Restart,
                        Disturbance::Partition,
                        Disturbance::ChannelFault,
                        Disturbance::NamespaceChange,
                    ],
                    timeout,
                );
                let is_known = |record: &Namespace| {
                    context
                        .testbed
                        .clusters
                        .iter()
                        .all(|other| other.records.get(&record.id).is_some_and(|it| it.clusters == record.clusters))
                };
                let may_end = has_had_time && here.records.values().all(|record| !waits(record) && is_known(record));
                // A cluster that has left the namespace gets ten seconds to respond.
                let has_former_source = here.shard.pending_resyncs().any(|(id, from)| {
                    let source = here.federation.topology.name_of(from.cluster);
                    here.records.get(&id).zip(source).is_some_and(|(record, name)| !record.is_on(name))
                });
                let may_wait = has_former_source
                    && !context.is_free_of(&[Disturbance::Restore, Disturbance::ChannelFault], 10_500);
                require(!may_end || may_wait || !here.shard.is_recovering(), "it has caught up")
            }
            _ => Ok(()),
        }
    }
}

/// Whether a response reveals anything about a run. `NotFound` does.
fn reveals_state(reply: &Reply) -> bool {
    matches!(reply, Ok(_) | Err(Failure::NotFound(_)))
}
