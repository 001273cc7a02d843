//! The status that a shard reports of its peers, its quarantine and its memory matches the store and the links.

use std::collections::{BTreeMap, BTreeSet};

use proto::meridian::replication::v1::AckExtension;
use replicator::{
    ids::ClusterId,
    io::{Frame, Output},
    shard::{PeerReplicationStatus, Unreplicated},
    task::{Category, HistoryTask, ReplicationTask, TaskKind, TimerTask},
    time::Timestamp,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule, has_started_task, prompt_replication::is_caught_up};
use crate::testbed::{Cluster, id_of, number_of};

#[derive(Default)]
pub(super) struct ShardStatus {
    /// The cluster whose cache a step is emptying, and its number of workflows, including those evicted earlier.
    emptied: Option<(usize, u64)>,
    /// The cluster that has just been notified of another cluster's removal.
    has_removed: Option<usize>,
    /// The clusters whose cache limit is zero.
    zero_cache: BTreeSet<usize>,
    /// The number of tasks that each cluster has sent to each peer.
    sent: BTreeMap<(usize, usize), u64>,
    /// The last acknowledgement that each cluster sent to each peer.
    acks: BTreeMap<(usize, ClusterId), AckExtension>,
}

impl Rule for ShardStatus {
    fn invariant(&self) -> &'static str {
        "a shard's status is accurate"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (here, cache) = (context.here(), context.here().shard.cache_stats());
        match observed {
            ClusterEvent::Step("evict", _)
                if context.is_healthy()
                    && context.testbed.callers.is_empty()
                    && !context.past.had(&[Disturbance::NamespaceChange, Disturbance::ChannelFault]) =>
            {
                self.zero_cache.remove(&context.at);
                self.emptied = Some((context.at, cache.workflows as u64 + cache.evicted));
            }
            ClusterEvent::Step("remove-cluster", _) if here.shard.is_ready() => self.has_removed = Some(context.at),
            ClusterEvent::Idle if self.has_removed.take_if(|at| *at == context.at).is_some() => check_removed(context)?,
            ClusterEvent::Step("set", "cache 0") if cache.workflows == 0 => drop(self.zero_cache.insert(context.at)),
            ClusterEvent::Step("set" | "evict", _) | ClusterEvent::Restarted => {
                self.zero_cache.remove(&context.at);
            }
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(ack) => {
                    let extension = ack.meridian.clone().unwrap_or_default();
                    let is_held = |task: &HistoryTask| matches!(&task.kind, TaskKind::Quarantined(it) if it.cluster == key.cluster);
                    let may_be_older =
                        context.past.intercepted(&["writes"]) || !context.is_free_of(&[Disturbance::Write], 1);
                    require(
                        extension.held_task_id != 0
                            || may_be_older
                            || !here.store.tasks().any(|(_, task)| is_held(task)),
                        "no acknowledgement hides the quarantine",
                    )?;
                    self.acks.insert((context.at, key.cluster), extension);
                }
                Frame::Tasks(it) => {
                    *self.sent.entry((context.at, number_of(key.cluster))).or_default() +=
                        it.replication_tasks.len() as u64
                }
            },
            ClusterEvent::Emitted(Output::Load(..)) => self.emptied = None,
            ClusterEvent::Idle if here.shard.is_ready() && context.is_free_of(&[Disturbance::ChannelFault], 1) => {
                if let Some((_, all)) = self.emptied.take_if(|(at, _)| *at == context.at) {
                    same("the cache", (cache.workflows, cache.bytes, cache.evicted), (0, 0, all))?;
                }
                let is_idle = context.testbed.callers.is_empty() && !context.past.had(&[Disturbance::ChannelFault]);
                // With a synchronous replica, a workflow stays cached while its workflow task is started.
                let is_needed =
                    context.past.had(&[Disturbance::NamespaceChange]) && here.states().any(has_started_task);
                require(
                    !is_idle || is_needed || !self.zero_cache.contains(&context.at) || cache.bytes == 0,
                    "the cache stays within its limit",
                )?;
                let rows = |kind: Category| {
                    here.store.tasks().map(|(_, task)| task).filter(move |task| task.kind.category() == kind)
                };
                let held: BTreeSet<_> = here.shard.quarantined().map(|it| (it.task, it.run)).collect();
                same(
                    "the quarantine",
                    held,
                    rows(Category::Quarantine).map(|it| (it.key.id, it.run.clone())).collect(),
                )?;
                for ((_, peer), ack) in self.acks.iter().filter(|((at, _), _)| {
                    *at == context.at
                        && context.is_free_of(
                            &[
                                Disturbance::Write,
                                Disturbance::Partition,
                                Disturbance::Restart,
                                Disturbance::ChannelFault,
                            ],
                            100,
                        )
                }) {
                    let first =
                        here.shard.quarantined().filter(|it| it.from.cluster == *peer).map(|it| it.source.0).min();
                    same(
                        "the first quarantined task, as reported to its sender",
                        ack.held_task_id,
                        first.unwrap_or_default(),
                    )?;
                    let held = here.shard.quarantined().filter(|it| it.from.cluster == *peer);
                    same(
                        "the quarantined namespaces, as reported to their sender",
                        ack.held_namespace_ids.iter().cloned().collect::<BTreeSet<_>>(),
                        held.map(|it| it.run.workflow.namespace.to_string()).collect(),
                    )?;
                }
                let unarchived = rows(Category::Timer).filter(|it| {
                    it.kind == TaskKind::Timer(TimerTask::Archive) && it.key.fire_time <= context.testbed.now
                });
                require(
                    here.shard.archival_backlog().map(|(_, runs, _)| runs).sum::<usize>() == unarchived.count()
                        || !context.is_free_of(&[Disturbance::ChannelFault, Disturbance::NamespaceChange], 1_100),
                    "it counts the runs that are not archived",
                )?;
                here.shard
                    .peer_statuses()
                    .try_for_each(|status| check(context, &status, rows(Category::Replication)))?;
                // Even a task that cannot be applied blocks no stream.
                let kinds = [
                    Disturbance::Write,
                    Disturbance::Partition,
                    Disturbance::Restart,
                    Disturbance::ChannelFault,
                    Disturbance::NamespaceChange,
                ];
                let is_served = |other: &Cluster| other.shard.is_ready() && other.records.len() == here.records.len();
                if !context.past.had(&[Disturbance::StreamLoss, Disturbance::Restore])
                    && context.is_free_of(&kinds, 6_000)
                    && context.testbed.clusters.iter().all(is_served)
                {
                    require(
                        here.shard.peer_statuses().all(|it| it.unreplicated.values().all(|it| it.tasks == 0)),
                        "peers have acknowledged every task",
                    )?;
                }
                if context.is_free_of(&kinds, 100)
                    && !context.past.had(&kinds[1..])
                    && !context.past.had(&[Disturbance::Forgery])
                {
                    for ((_, peer), ack) in self.acks.iter().filter(|((at, _), _)| *at == context.at) {
                        same(
                            "the tasks that it reports as done",
                            ack.done_tasks,
                            self.sent.get(&(number_of(*peer), context.at)).copied().unwrap_or(0),
                        )?;
                    }
                }
                if is_caught_up(context, 200) && !context.past.had(&[Disturbance::Forgery]) {
                    check_caught_up(context)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn check<'a>(
    context: Context<'_>,
    status: &PeerReplicationStatus,
    rows: impl Iterator<Item = &'a HistoryTask>,
) -> Verdict {
    let here = context.here();
    if context.past.had(&[Disturbance::Forgery]) {
        return Ok(());
    }
    let is_linked = context.testbed.are_linked(context.at, number_of(status.peer));
    same(
        "whether the peer is connected",
        [status.is_open, status.received.is_some_and(|it| it.is_open)],
        [is_linked; 2],
    )?;
    require(
        status.throttled.is_none() || context.past.had(&[Disturbance::ChannelFault]),
        "nothing holds the stream back",
    )?;
    require(
        status.throttled.is_none_or(|(_, since)| Timestamp::ZERO < since),
        "it reports since when the stream is held back",
    )?;
    require(
        !status.has_gap || context.past.had(&[Disturbance::ConfigChange, Disturbance::Restore]),
        "tasks are kept for a peer",
    )?;
    require(
        status.uncounted_through.is_none()
            || context.may_exceed_task_cache()
            || context.past.had(&[Disturbance::ConfigChange, Disturbance::Restart, Disturbance::ChannelFault]),
        "it has counted all tasks",
    )?;
    let rows: Vec<_> = rows.filter(|task| status.acked < task.key.id && task.is_for(status.peer)).collect();
    if !status.is_fully_counted() {
        return Ok(());
    }
    let mut reported = Unreplicated::default();
    status.unreplicated.values().for_each(|unreplicated| reported.merge(unreplicated));
    let (mut events, mut times) = (0, Vec::new());
    for task in &rows {
        match &task.kind {
            TaskKind::Replication(ReplicationTask::History(it)) => {
                events += [&it.batch]
                    .into_iter()
                    .chain(it.new_run.as_ref().map(|(_, batch)| batch))
                    .map(|it| it.next.0.abs_diff(it.first.0))
                    .sum::<u64>();
                times.push(it.written);
            }
            TaskKind::Replication(
                ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. },
            ) => times.push(*written),
            _ => {}
        }
    }
    let oldest = times.into_iter().min();
    same("the tasks that a peer lacks", (reported.tasks, reported.since), (rows.len() as u64, oldest))?;
    // A shard counts the buffered events of only the runs that it has in memory.
    let buffered: u64 = here.states().map(|run| run.local.buffered.len() as u64).sum();
    require(
        (events..=events + buffered).contains(&reported.events) && reported.events <= reported.bytes,
        "it counts the events that a peer lacks",
    )?;
    require(rows.iter().all(|task| reported.workflows.contains(&task.run.workflow)), "it names the workflows")?;
    let lag = here
        .shard
        .lags()
        .find(|lag| lag.stream.cluster == status.peer)
        .filter(|_| !context.past.had(&[Disturbance::NamespaceChange]));
    lag.map_or(Ok(()), |lag| {
        same("the lag", (lag.is_open, lag.tasks), (is_linked, Some(rows.len()))).and(same("its age", lag.since, oldest))
    })
}

/// A removed cluster is no longer a peer. The others remain.
fn check_removed(context: Context<'_>) -> Verdict {
    let (here, topology) = (context.here(), &context.here().federation.topology);
    let open = here.shard.lags().filter(|lag| lag.is_open).map(|lag| number_of(lag.stream.cluster));
    let known = context.testbed.peers(context.at).into_iter().filter(|peer| topology.name_of(id_of(*peer)).is_some());
    same("its connected peers", Vec::from_iter(open), known.collect())?;
    require(here.shard.lags().all(|lag| topology.name_of(lag.stream.cluster).is_some()), "it waits only for its peers")
}

/// Checks the status when every cluster has caught up.
fn check_caught_up(context: Context<'_>) -> Verdict {
    let (shard, me) = (&context.here().shard, context.here().federation.topology.current());
    for status in shard.peer_statuses() {
        require(
            status.is_fully_counted() && status.unreplicated.values().all(|it| it.tasks == 0),
            "no peer lacks a task",
        )?;
    }
    let is_agreed = |record: &&replicator::namespace::Namespace| {
        let mut all = context.testbed.clusters.iter().map(|cluster| cluster.records.get(&record.id));
        record.is_replicated()
            && record.is_on(me)
            && all.all(|it| {
                it.is_some_and(|it| (it.home().version, &it.clusters) == (record.home().version, &record.clusters))
            })
    };
    for record in context.here().records.values().filter(is_agreed) {
        require(shard.is_synced(record.id), "it has the whole namespace")?;
        require(
            shard.peer_statuses().all(|it| !it.resyncing.contains(&record.id) && it.recovering.is_empty()),
            "no resync is in progress",
        )?;
        same("the clusters that may still write", shard.unquiesced_peers(record.id), BTreeSet::new())?;
    }
    Ok(())
}
