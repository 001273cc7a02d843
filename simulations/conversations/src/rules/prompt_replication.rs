//! Peers have a write within a tenth of a second, by the direct path: nothing is sent twice, fetched or reread without
//! a reason. Such fallbacks mask many bugs, so nothing else would reveal them.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::replication_task::Attributes;
use replicator::{
    ids::{ClusterId, WorkflowKey},
    io::{Frame, Load, Output},
    task::Category,
    workflow::MutableState,
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::name,
};

use super::{
    ClusterEvent, Context,
    Disturbance::{ChannelFault, ConfigChange, InjectedRecord, NamespaceChange, Partition, Restart, Restore, Write},
    Rule,
};

#[derive(Default)]
pub(super) struct PromptReplication {
    /// The tasks that each cluster has sent to each peer since their stream opened.
    sent: BTreeMap<(usize, ClusterId), BTreeSet<i64>>,
    /// The clusters that have written something since their last peer disconnected.
    isolated: BTreeSet<usize>,
    /// The number of tasks that each cluster had at its last restart. They do not count against its limit immediately.
    rows_at_restart: BTreeMap<usize, u64>,
    /// The workflows that each cluster has in memory.
    cached: BTreeSet<(usize, WorkflowKey)>,
}

impl Rule for PromptReplication {
    fn invariant(&self) -> &'static str {
        "a write reaches peers promptly, without redundant work"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, had) = (context.at, |kinds: &[_]| context.past.had(kinds));
        match *observed {
            ClusterEvent::Step("evict" | "doubt", _) | ClusterEvent::Restarted => {
                self.cached.retain(|(of, _)| *of != at);
                self.isolated.remove(&at);
                self.rows_at_restart.insert(at, rows(context));
                self.sent.clear();
                Ok(())
            }
            ClusterEvent::Step("cut" | "join", _) => {
                self.isolated.clear();
                self.sent.clear();
                Ok(())
            }
            ClusterEvent::Emitted(Output::Load(_, load)) if !had(&[ChannelFault, ConfigChange, Restore]) => {
                match load {
                    Load::Current(workflow) => require(
                        self.cached.insert((at, workflow.clone())) || EVICTION_THRESHOLD < self.cached.len(),
                        "a workflow stays in memory",
                    ),
                    Load::PeerHistory { .. } => {
                        require(had(&[Partition, NamespaceChange]), "a peer has sent all events")
                    }
                    Load::Backlog { .. } => require(
                        had(&[Restart, NamespaceChange]) || context.may_exceed_task_cache(),
                        "new tasks are in memory",
                    ),
                    Load::Runs { .. } => require(had(&[NamespaceChange]), "no peer needs a resync"),
                    _ => Ok(()),
                }
            }
            ClusterEvent::Committed(transaction, before) => {
                let is_for_peers = transaction.tasks.iter().any(|task| task.kind.category() == Category::Replication);
                self.isolated.extend((is_for_peers && context.testbed.peers(at).is_empty()).then_some(at));
                let mut both = before.iter().filter_map(|old| {
                    Some((old, context.here().state(&old.run).filter(|_| transaction.history.is_empty())?))
                });
                both.try_for_each(|(old, new)| {
                    require(old.local.state_transitions <= new.local.state_transitions, "its changes are counted")?;
                    require(
                        attempts(old) == attempts(new) || old.digest() != new.digest(),
                        "its digest changes when its attempts do",
                    )
                })
            }
            ClusterEvent::Emitted(Output::Frame(key, frame)) if !had(&[ChannelFault, Restore]) => {
                let (Frame::Tasks(frame), sent) = (&**frame, self.sent.entry((at, key.cluster)).or_default()) else {
                    return Ok(());
                };
                let next = context.here().shard.peer_statuses().map(|it| it.next_task_id.0).next().unwrap_or_default();
                require(frame.exclusive_high_watermark <= next, "its watermark covers no unwritten task")?;
                for task in &frame.replication_tasks {
                    require(sent.insert(task.source_task_id), "a task is sent once")?;
                    let is_deletion = task.attributes.is_none();
                    same("whether it names a removal", is_deletion, task.raw_task_info.is_some())?;
                    require(
                        !is_deletion || task.meridian.as_ref().is_some_and(|it| it.removed.is_some()),
                        "a removal carries its run's last position",
                    )?;
                    if let Some(Attributes::HistoryTaskAttributes(it)) = &task.attributes {
                        let last = it.version_history_items.last().map_or(0, |item| item.event_id);
                        require(
                            0 < last && (it.events.is_some() || it.events_batches.len() != 1),
                            "every release can read its events",
                        )?;
                        same("whether it has a next run", it.new_run_events.is_some(), !it.new_run_id.is_empty())?;
                    }
                }
                Ok(())
            }
            ClusterEvent::Idle => {
                if self.isolated.contains(&at) {
                    check_backlog(context, self.rows_at_restart.get(&at).copied().unwrap_or(0))?;
                }
                if is_caught_up(context, 100) { check_converged(context) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }
}

/// Whether all clusters have had time to replicate everything, and `millis` milliseconds have passed since the last
/// write.
pub(super) fn is_caught_up(context: Context<'_>, millis: u64) -> bool {
    let all = (0..context.testbed.clusters.len()).map(|at| Context { at, ..context });
    let is_sound = |other: Context<'_>| other.is_healthy() && other.here().shard.quarantined().next().is_none();
    context.is_free_of(&[Write, Partition, Restart, NamespaceChange], millis)
        && context.is_free_of(&[ChannelFault], millis + context.past.max_backoff_millis())
        && all.into_iter().all(is_sound)
}

fn rows(context: Context<'_>) -> u64 {
    context.here().store.tasks().filter(|(_, task)| task.kind.category() == Category::Replication).count() as u64
}

/// Checks that the tasks for disconnected peers stay within the backlog limit.
fn check_backlog(context: Context<'_>, rows_at_restart: u64) -> Verdict {
    let (here, rows) = (context.here(), rows(context));
    let has_had_time = context.is_healthy() && context.is_free_of(&[Write, Restart, ChannelFault], 2_100);
    // Under a larger limit, rows are counted in segments.
    require(
        !has_had_time || 32 < here.backlog.rows || rows <= here.backlog.rows + rows_at_restart,
        "its backlog is within the limit",
    )
}

fn check_converged(context: Context<'_>) -> Verdict {
    let here = context.here();
    for (number, other) in context.testbed.clusters.iter().enumerate().filter(|(number, _)| *number != context.at) {
        let is_shared = |run: &&MutableState| {
            let records = [here, other].map(|cluster| cluster.records.get(&run.run.workflow.namespace));
            records.iter().all(|it| {
                it.is_some_and(|it| {
                    !it.is_removed()
                        && it.is_global
                        && [context.at, number].iter().all(|one| it.is_on(&name(*one).into()))
                })
            })
        };
        // A deleted run may be about to be replicated back, and a cluster that was disconnected drops closed runs.
        for ours in here.states().filter(is_shared).filter(|run| !context.past.deleted.contains(&run.run.workflow)) {
            let Some(theirs) = other.state(&ours.run) else {
                require(!ours.is_open(), "every cluster has an open run")?;
                continue;
            };
            if ours.local.buffered.is_empty() && theirs.local.buffered.is_empty() {
                same("its events", &theirs.histories.current().versions, &ours.histories.current().versions)?;
                same("the checksum of its events", checksum(theirs), checksum(ours))?;
                same("the request of its reset", &theirs.reset_request_id, &ours.reset_request_id)?;
                // An attempt whose completion lost a conflict is restarted. Until then the standby still has its old
                // start.
                let may_differ = context.past.had(&[Partition]) && context.past.had(&[InjectedRecord]);
                if !may_differ {
                    same("its attempts", attempts(theirs), attempts(ours))?;
                }
                // Callbacks of the losing side that find the winner closed have no event. Only a cluster that
                // was active has them.
                let has_late = !ours.is_open()
                    && context.past.had(&[Partition, ChannelFault])
                    && theirs.callbacks.table.len() != ours.callbacks.table.len();
                if !has_late {
                    same("its callbacks", callbacks(theirs), callbacks(ours))?;
                }
            }
        }
    }
    let rows = rows(context);
    // Tasks that a peer does not need wait for the next write.
    require(
        rows == 0
            || !is_caught_up(context, 2_200)
            || context.past.had(&[NamespaceChange]) && context.past.had(&[Partition]),
        "tasks are deleted when every peer has them",
    )
}

/// The checksum by which operators compare the events of the current branch.
fn checksum(run: &MutableState) -> Option<u64> {
    let mut branches = run.histories.all().iter().zip(run.local.branch_checksums.all());
    branches.find(|(history, _)| history.branch == run.histories.current().branch).map(|(_, content)| *content)
}

pub(super) fn attempts(run: &MutableState) -> Vec<impl std::fmt::Debug + PartialEq> {
    let all = run.activities.table.iter().map(|(_, it)| {
        let start = it.started.as_ref().map(|start| (start.time, start.identity.clone()));
        (it.attempt, it.scheduled_time, start, it.heartbeat.clone(), it.control.clone(), it.attributes.clone())
    });
    all.collect()
}

/// A shard evicts closed runs when it has seen about this many.
const EVICTION_THRESHOLD: usize = 60;

/// The number of a run's callbacks, of those that have ended, and of those that its events have made due. No event
/// records the rejection of an update, so its callbacks are due only in the cluster that rejected it.
fn callbacks(run: &MutableState) -> [usize; 3] {
    let is_admitted = |id: &String| {
        run.updates
            .table
            .get(id)
            .is_some_and(|it| matches!(it.progress, replicator::workflow::messages::update::Progress::Admitted { .. }))
    };
    let due = run
        .callbacks
        .due()
        .filter(|(_, it)| !run.is_open() || it.update.as_ref().is_none_or(|it| !is_admitted(&it.update_id)));
    [run.callbacks.table.len(), super::nexus_requests::ended_callbacks(run), due.count()]
}
