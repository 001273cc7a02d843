//! A cluster retains its tasks for a disconnected peer, up to the backlog limit. It announces a gap only if it has
//! dropped some.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::TaskId,
    io::{Frame, Output},
    stream::BacklogLimit,
    task::{Category, HistoryTask},
    time::Timestamp,
};
use simulations::checkers::verdict::{Verdict, require};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::{id_of, number_of};

#[derive(Default)]
pub(super) struct BacklogRetention {
    /// Each cluster's replication tasks, with whether the task is for all peers and the row limit when it was written.
    rows: BTreeMap<(usize, TaskId), (bool, u64)>,
    /// For each cluster and peer, the task id below which the peer has acknowledged everything.
    acknowledged: BTreeMap<(usize, usize), TaskId>,
    /// When each replication task was written, unless its cluster has restarted since.
    times: BTreeMap<(usize, TaskId), Timestamp>,
    /// The clusters that have dropped tasks, each with the peer that may lack them.
    gaps: BTreeSet<(usize, usize)>,
}

impl Rule for BacklogRetention {
    fn invariant(&self) -> &'static str {
        "tasks are kept for a peer up to a limit"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let at = context.at;
        match *observed {
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(ack) => {
                    let below = self.acknowledged.entry((number_of(key.cluster), at)).or_default();
                    *below = TaskId(ack.inclusive_low_watermark).max(*below);
                    Ok(())
                }
                Frame::Tasks(frame) if frame.meridian.as_ref().is_some_and(|more| more.gap) => {
                    let may_lack = self.gaps.contains(&(at, number_of(key.cluster)));
                    let is_unsure = context.past.had(&[Disturbance::Restore]) || context.past.intercepted(&["acks"]);
                    require(may_lack || is_unsure, "a gap is announced only for tasks that the peer lacks")
                }
                Frame::Tasks(_) => Ok(()),
            },
            ClusterEvent::Committed(transaction, _) => {
                let new = transaction.tasks.iter().filter(|task| task.kind.category() == Category::Replication);
                let is_for_all =
                    |task: &HistoryTask| (0..context.testbed.clusters.len()).all(|peer| task.is_for(id_of(peer)));
                self.times.extend(new.clone().map(|task| ((at, task.key.id), context.testbed.now)));
                self.rows.extend(new.map(|task| ((at, task.key.id), (is_for_all(task), context.here().backlog.rows))));
                transaction.replicated.map_or(Ok(()), |last| self.drop_rows(context, last))
            }
            ClusterEvent::Restarted | ClusterEvent::Step("doubt", _) => {
                self.times.retain(|(of, _), _| *of != at);
                // A shard persists acknowledgements only after two seconds.
                let peers =
                    (0..context.testbed.clusters.len()).filter(|_| !context.is_free_of(&[Disturbance::Write], 2_200));
                self.gaps.extend(peers.map(|peer| (at, peer)));
                Ok(())
            }
            ClusterEvent::Idle
                if context.is_healthy()
                    && context.is_free_of(&[Disturbance::Write, Disturbance::ChannelFault], 2_100) =>
            {
                self.check_age(context)
            }
            _ => Ok(()),
        }
    }
}

impl BacklogRetention {
    /// A cluster checks for expired tasks when it starts a segment.
    fn check_age(&mut self, context: Context<'_>) -> Verdict {
        self.times.retain(|task, _| self.rows.contains_key(task));
        let mut times = self.times.range((context.at, TaskId(0))..(context.at + 1, TaskId(0))).map(|(_, time)| *time);
        let (span, age) = (times.next().zip(times.next_back()), context.here().backlog.age);
        require(span.is_none_or(|(first, last)| last.since(first) <= age + age / SEGMENTS as u32), "it drops old tasks")
    }

    fn drop_rows(&mut self, context: Context<'_>, last: TaskId) -> Verdict {
        let (at, limit) = (context.at, context.here().backlog);
        let dropped: Vec<_> = self.rows.extract_if((at, TaskId(0))..=(at, last), |_, _| true).collect();
        let mut is_missed = false;
        for peer in (0..context.testbed.clusters.len()).filter(|peer| *peer != at) {
            let below = self.acknowledged.get(&(at, peer)).copied().unwrap_or_default();
            self.gaps.extend((below <= last).then_some((at, peer)));
            is_missed |= dropped.iter().any(|((_, id), (is_for_all, _))| below <= *id && *is_for_all);
        }
        let usual = BacklogLimit::default();
        let counts_rows = (limit.bytes, limit.age) == (usual.bytes, usual.age) && limit.rows < usual.rows;
        // Segments are formed as tasks are written.
        let had_other_limit = dropped.iter().any(|(_, (_, rows))| *rows != limit.rows);
        if !is_missed
            || !counts_rows
            || had_other_limit
            || context.past.had(&[Disturbance::NamespaceChange, Disturbance::Restore])
        {
            return Ok(());
        }
        let kept = self.rows.range((at, TaskId(0))..(at + 1, TaskId(0))).count() as u64;
        require(limit.rows < kept + (limit.rows / SEGMENTS).max(1), "it drops only what exceeds the limit")
    }
}

/// Tasks are dropped in segments. This many segments make up the limit.
const SEGMENTS: u64 = 32;
