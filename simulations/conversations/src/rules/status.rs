//! The status that a shard reports of its peers, its quarantine and its memory matches the store and the links.

use std::collections::{BTreeMap, BTreeSet};

use proto::meridian::replication::v1::AckExtension;
use replicator::{
    ids::ClusterId,
    io::{Frame, Output},
    shard::{Exposure, Standing},
    task::{Category, HistoryTask, ReplicationTask, TaskKind, TimerTask},
    time::Timestamp,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble, is_worked_on, peers::is_level};
use crate::stage::{Cluster, id_of, number_of};

#[derive(Default)]
pub(super) struct Status {
    /// The cluster whose cache a step is emptying, and its number of workflows, including those evicted earlier.
    emptied: Option<(usize, u64)>,
    /// The cluster that has just been notified of another cluster's removal.
    has_removed: Option<usize>,
    /// The clusters whose cache limit is zero.
    cramped: BTreeSet<usize>,
    /// The number of tasks that each cluster has sent to each peer.
    sent: BTreeMap<(usize, usize), u64>,
    /// The last acknowledgement that each cluster sent to each peer.
    acks: BTreeMap<(usize, ClusterId), AckExtension>,
}

impl Rule for Status {
    fn promise(&self) -> &'static str {
        "a shard's status is accurate"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (here, cache) = (scene.here(), scene.here().shard.cache());
        match moment {
            Moment::Step("evict", _)
                if scene.is_well()
                    && scene.stage.callers.is_empty()
                    && !scene.past.had(&[Trouble::Change, Trouble::Valve]) =>
            {
                self.cramped.remove(&scene.at);
                self.emptied = Some((scene.at, cache.workflows as u64 + cache.evicted));
            }
            Moment::Step("remove-cluster", _) if here.shard.is_ready() => self.has_removed = Some(scene.at),
            Moment::Settled if self.has_removed.take_if(|at| *at == scene.at).is_some() => check_removed(scene)?,
            Moment::Step("set", "cache 0") if cache.workflows == 0 => drop(self.cramped.insert(scene.at)),
            Moment::Step("set" | "evict", _) | Moment::Restarted => drop(self.cramped.remove(&scene.at)),
            Moment::Said(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(ack) => {
                    let told = ack.meridian.clone().unwrap_or_default();
                    let is_held = |task: &HistoryTask| matches!(&task.kind, TaskKind::Quarantined(it) if it.cluster == key.cluster);
                    let may_be_older = scene.past.touched(&["writes"]) || !scene.is_calm(&[Trouble::Write], 1);
                    require(
                        told.held_task_id != 0 || may_be_older || !here.store.tasks().any(|(_, task)| is_held(task)),
                        "no acknowledgement hides the quarantine",
                    )?;
                    self.acks.insert((scene.at, key.cluster), told);
                }
                Frame::Tasks(it) => {
                    *self.sent.entry((scene.at, number_of(key.cluster))).or_default() +=
                        it.replication_tasks.len() as u64
                }
            },
            Moment::Said(Output::Load(..)) => self.emptied = None,
            Moment::Settled if here.shard.is_ready() && scene.is_calm(&[Trouble::Valve], 1) => {
                if let Some((_, all)) = self.emptied.take_if(|(at, _)| *at == scene.at) {
                    same("the cache", (cache.workflows, cache.bytes, cache.evicted), (0, 0, all))?;
                }
                let is_idle = scene.stage.callers.is_empty() && !scene.past.had(&[Trouble::Valve]);
                // With a synchronous replica, a workflow stays cached while its workflow task is started.
                let is_needed = scene.past.had(&[Trouble::Change]) && here.states().any(is_worked_on);
                require(
                    !is_idle || is_needed || !self.cramped.contains(&scene.at) || cache.bytes == 0,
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
                    *at == scene.at
                        && scene.is_calm(&[Trouble::Write, Trouble::Cut, Trouble::Restart, Trouble::Valve], 100)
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
                let unarchived = rows(Category::Timer)
                    .filter(|it| it.kind == TaskKind::Timer(TimerTask::Archive) && it.key.fire_time <= scene.stage.now);
                require(
                    here.shard.unarchived().map(|(_, runs, _)| runs).sum::<usize>() == unarchived.count()
                        || !scene.is_calm(&[Trouble::Valve, Trouble::Change], 1_100),
                    "it counts the runs that are not archived",
                )?;
                here.shard.standings().try_for_each(|standing| check(scene, &standing, rows(Category::Replication)))?;
                // Even a task that cannot be applied blocks no stream.
                let kinds = [Trouble::Write, Trouble::Cut, Trouble::Restart, Trouble::Valve, Trouble::Change];
                let is_served = |other: &Cluster| other.shard.is_ready() && other.records.len() == here.records.len();
                if !scene.past.had(&[Trouble::Loss, Trouble::Restore])
                    && scene.is_calm(&kinds, 6_000)
                    && scene.stage.clusters.iter().all(is_served)
                {
                    require(
                        here.shard.standings().all(|it| it.exposures.values().all(|it| it.tasks == 0)),
                        "peers have acknowledged every task",
                    )?;
                }
                if scene.is_calm(&kinds, 100) && !scene.past.had(&kinds[1..]) && !scene.past.had(&[Trouble::Forgery]) {
                    for ((_, peer), ack) in self.acks.iter().filter(|((at, _), _)| *at == scene.at) {
                        same(
                            "the tasks that it reports as done",
                            ack.done_tasks,
                            self.sent.get(&(number_of(*peer), scene.at)).copied().unwrap_or(0),
                        )?;
                    }
                }
                if is_level(scene, 200) && !scene.past.had(&[Trouble::Forgery]) {
                    check_level(scene)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn check<'a>(scene: Scene<'_>, standing: &Standing, rows: impl Iterator<Item = &'a HistoryTask>) -> Verdict {
    let here = scene.here();
    if scene.past.had(&[Trouble::Forgery]) {
        return Ok(());
    }
    let is_linked = scene.stage.are_linked(scene.at, number_of(standing.peer));
    same(
        "whether the peer is connected",
        [standing.is_open, standing.heard.is_some_and(|it| it.is_open)],
        [is_linked; 2],
    )?;
    require(standing.held_back.is_none() || scene.past.had(&[Trouble::Valve]), "nothing holds the stream back")?;
    require(
        standing.held_back.is_none_or(|(_, since)| Timestamp::ZERO < since),
        "it reports since when the stream is held back",
    )?;
    require(!standing.has_gap || scene.past.had(&[Trouble::Setting, Trouble::Restore]), "tasks are kept for a peer")?;
    require(
        standing.stored.is_none() || scene.past.had(&[Trouble::Setting, Trouble::Restart, Trouble::Valve]),
        "it has counted all tasks",
    )?;
    let rows: Vec<_> = rows.filter(|task| standing.acked < task.key.id && task.is_for(standing.peer)).collect();
    if !standing.is_counted() {
        return Ok(());
    }
    let mut told = Exposure::default();
    standing.exposures.values().for_each(|exposure| told.merge(exposure));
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
    same("the tasks that a peer lacks", (told.tasks, told.since), (rows.len() as u64, oldest))?;
    // A shard counts the buffered events of only the runs that it has in memory.
    let buffered: u64 = here.states().map(|run| run.local.buffered.len() as u64).sum();
    require(
        (events..=events + buffered).contains(&told.events) && told.events <= told.bytes,
        "it counts the events that a peer lacks",
    )?;
    require(rows.iter().all(|task| told.workflows.contains(&task.run.workflow)), "it names the workflows")?;
    let lag = here
        .shard
        .lags()
        .find(|lag| lag.stream.cluster == standing.peer)
        .filter(|_| !scene.past.had(&[Trouble::Change]));
    lag.map_or(Ok(()), |lag| {
        same("the lag", (lag.is_open, lag.tasks), (is_linked, Some(rows.len()))).and(same("its age", lag.since, oldest))
    })
}

/// A removed cluster is no longer a peer. The others remain.
fn check_removed(scene: Scene<'_>) -> Verdict {
    let (here, topology) = (scene.here(), &scene.here().federation.topology);
    let open = here.shard.lags().filter(|lag| lag.is_open).map(|lag| number_of(lag.stream.cluster));
    let known = scene.stage.peers(scene.at).into_iter().filter(|peer| topology.name_of(id_of(*peer)).is_some());
    same("its connected peers", Vec::from_iter(open), known.collect())?;
    require(here.shard.lags().all(|lag| topology.name_of(lag.stream.cluster).is_some()), "it waits only for its peers")
}

/// Checks the status when every cluster has caught up.
fn check_level(scene: Scene<'_>) -> Verdict {
    let (shard, me) = (&scene.here().shard, scene.here().federation.topology.current());
    for standing in shard.standings() {
        require(standing.is_counted() && standing.exposures.values().all(|it| it.tasks == 0), "no peer lacks a task")?;
    }
    let is_agreed = |record: &&replicator::namespace::Namespace| {
        let mut all = scene.stage.clusters.iter().map(|cluster| cluster.records.get(&record.id));
        record.is_replicated()
            && record.is_on(me)
            && all.all(|it| {
                it.is_some_and(|it| (it.failover_version, &it.clusters) == (record.failover_version, &record.clusters))
            })
    };
    for record in scene.here().records.values().filter(is_agreed) {
        require(shard.is_seeded(record.id), "it has the whole namespace")?;
        require(
            shard.standings().all(|it| !it.seeding.contains(&record.id) && it.awaited.is_empty()),
            "no resync is in progress",
        )?;
        same("the clusters that may still write", shard.unheard(record.id), BTreeSet::new())?;
    }
    Ok(())
}
