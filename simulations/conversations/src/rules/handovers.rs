//! While a namespace is handed over, nothing is decided for it. A shard reports that it is drained when the target
//! cluster has everything. With a synchronous replica, no write that the replica lacks is acknowledged to a caller.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::NamespaceId,
    io::{Call, HandoverProgress, Output, Report},
    namespace::Namespace,
    version::ClusterName,
    workflow::MutableState,
};
use simulations::{
    checkers::verdict::{Verdict, require},
    trace::number,
};

use super::{ClusterEvent, Context, Disturbance, Rule, past::PendingRequest, prompt_replication::is_caught_up};
use crate::testbed::FIRST_NAMESPACE;

#[derive(Default)]
pub(super) struct Handovers {
    /// The namespaces that each cluster has reported as drained.
    drained: BTreeSet<(usize, NamespaceId)>,
    /// The target cluster whose catch-up each cluster is watching.
    watched: BTreeMap<usize, ClusterName>,
    /// The active cluster of the first namespace, as each cluster knew it before it became active itself.
    previous_active: BTreeMap<usize, usize>,
}

impl Rule for Handovers {
    fn invariant(&self) -> &'static str {
        "handovers and synchronous replication hold back what they should"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, here, now) = (context.at, context.here(), context.testbed.now);
        match *observed {
            ClusterEvent::Step("approach", to) => drop(self.watched.insert(at, to.into())),
            ClusterEvent::Emitted(Output::Handover(_, HandoverProgress::NearlyCaughtUp)) | ClusterEvent::Restarted => {
                drop(self.watched.remove(&at))
            }
            ClusterEvent::Emitted(Output::Handover(id, HandoverProgress::Drained)) => {
                self.drained.insert((at, *id));
                let to = here
                    .records
                    .get(id)
                    .and_then(|record| context.pause(record.id)?.to.as_ref())
                    .ok_or("no handover is in progress")?;
                let mut runs = here.states().filter(|run| run.run.workflow.namespace == *id);
                require(runs.all(|run| has_all_events(context, to, run)), "the target cluster has everything")?;
            }
            ClusterEvent::Emitted(Output::Report(report)) => {
                let (Report::Promoted { namespace: FIRST_NAMESPACE, version, unheard }, Some(from)) =
                    (&**report, self.previous_active.get(&at))
                else {
                    return Ok(());
                };
                let has_waited = context.is_free_of(&[Disturbance::NamespaceChange], 250)
                    || !context.is_free_of(&[Disturbance::NamespaceChange], 1)
                        && !context.past.is_free_of(now, &[Disturbance::Partition, Disturbance::Restart], 1);
                if context.testbed.are_linked(at, *from)
                    && !context.past.had(&[Disturbance::InjectedRecord, Disturbance::Restore, Disturbance::Partition])
                    && !has_waited
                    && *unheard == 0
                {
                    let (other, me) = (Context { at: *from, ..context }, here.federation.topology.current());
                    require(
                        other.here().records.get(&FIRST_NAMESPACE).is_some_and(|it| *version <= it.home().version),
                        "it waits until the previously active cluster has stopped",
                    )?;
                    let mut runs = other.here().states().filter(|run| run.run.workflow.namespace == FIRST_NAMESPACE);
                    require(
                        here.shard.quarantined().next().is_some() || runs.all(|run| has_all_events(other, me, run)),
                        "it waits for the writes of the previously active cluster",
                    )?;
                }
            }
            ClusterEvent::Emitted(Output::Reply(id, reply)) if reply.is_ok() => {
                if let Some(pending) = context.past.pending.get(id) {
                    check_response(context, pending)?;
                }
            }
            ClusterEvent::Idle => {
                let active =
                    here.records.get(&FIRST_NAMESPACE).and_then(|record| number(record.home().cluster.as_str()));
                self.previous_active.extend(active.filter(|active| *active != at).map(|active| (at, active)));
                self.drained.retain(|(of, id)| {
                    *of != at || here.records.get(id).is_some_and(|record| context.pause(record.id).is_some())
                });
                let is_member = |record: &Namespace, to: &ClusterName| {
                    let theirs =
                        number(to.as_str()).and_then(|to| context.testbed.clusters.get(to)?.records.get(&record.id));
                    record.is_on(to)
                        && theirs.is_some_and(|it| it.is_on(to))
                        && to != here.federation.topology.current()
                };
                // Tasks that something is waiting for are not delayed until the next send interval.
                let is_late = context.past.had(&[
                    Disturbance::ChannelFault,
                    Disturbance::Partition,
                    Disturbance::Restart,
                    Disturbance::ConfigChange,
                ]) && !is_caught_up(context, 100);
                for record in here.records.values().filter(|_| !is_late && is_caught_up(context, 25)) {
                    let to =
                        context.pause(record.id).and_then(|pause| pause.to.as_ref()).filter(|to| is_member(record, to));
                    require(
                        to.is_none() || self.drained.contains(&(at, record.id)),
                        "it reports when the target cluster has everything",
                    )?;
                    let is_watched =
                        record.id == FIRST_NAMESPACE && record.home().cluster == *here.federation.topology.current();
                    require(
                        !is_watched || self.watched.get(&at).is_none_or(|to| !is_member(record, to)),
                        "it reports when the target cluster has nearly caught up",
                    )?;
                    if record.sync_replica.as_ref().is_some_and(|to| is_member(record, to))
                        && context.pause(record.id).is_none()
                    {
                        let mut waiting =
                            context.past.pending.values().filter(|it| {
                                it.at == at && it.request.workflow.namespace == record.id && it.time < now
                            });
                        let is_buffering = here.states().any(|run| !run.local.buffered.is_empty());
                        require(
                            is_buffering || waiting.all(|it| it.request.call.may_wait()),
                            "a caller gets its response when the synchronous replica has the write",
                        )?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether another cluster has all events of a run.
fn has_all_events(context: Context<'_>, other: &ClusterName, run: &MutableState) -> bool {
    run.local.buffered.is_empty() && has_history(context, other, run)
}

/// Like `has_all_events`, without the buffered events.
fn has_history(context: Context<'_>, other: &ClusterName, run: &MutableState) -> bool {
    let theirs = number(other.as_str()).and_then(|other| context.testbed.clusters.get(other)?.state(&run.run));
    let last = run.histories.current().versions.last();
    let may_be_gone = !run.is_open() && context.past.had(&[Disturbance::ConfigChange])
        || context.past.deleted.contains(&run.run.workflow);
    theirs.map_or(may_be_gone, |theirs| theirs.histories.containing(last).is_some())
}

/// Checks a successful call.
fn check_response(
    context: Context<'_>,
    PendingRequest { request, time: requested_at, commits, .. }: &PendingRequest,
) -> Verdict {
    let (here, is_write) = (
        context.here(),
        matches!(request.call, Call::Start(_) | Call::Signal(_) | Call::Terminate(_) | Call::RequestCancel(_)),
    );
    let Some(record) = here.records.get(&request.workflow.namespace).filter(|_| is_write) else { return Ok(()) };
    let is_later =
        context.past.is_free_of(*requested_at, &[Disturbance::NamespaceChange, Disturbance::ChannelFault], 0);
    require(
        context.pause(record.id).is_none()
            || !is_later
            || record.sync_replica.is_some()
            || context.past.had(&[Disturbance::ChannelFault]),
        "a write waits while the namespace is handed over",
    )?;
    let Some((sync_replica, run)) = record.sync_replica.as_ref().zip(here.run(&request.workflow, request.run)) else {
        return Ok(());
    };
    // Later writes may be missing.
    let is_last = *commits <= 1
        && context.past.is_free_of(*requested_at, &[Disturbance::Write], 0)
        && context.past.pending.len() == 1;
    let is_exempt = !run.local.buffered.is_empty() && !matches!(request.call, Call::Signal(_));
    require(
        !is_last || is_exempt || has_history(context, sync_replica, run),
        "the synchronous replica has the history up to an acknowledged write",
    )
}
