//! What a shard reports about itself agrees with its store, both for operators who plan a failover and for callers who
//! wait for history.

use replicator::{
    io::Notification,
    shard::Standing,
    task::{ReplicationTask, TaskKind},
};

use super::{
    World,
    shards::{Node, NodeId},
};
use crate::{checkers::Finding, trace::name};

impl World {
    pub(super) fn check_notification(&mut self, id: NodeId, cluster: usize, told: &Notification) {
        let Some(state) = self.clusters[cluster].states.get(&told.run).filter(|_| self.is_owner(id)) else { return };
        if (told.next_event_id, told.is_open) != (state.next_event_id(), state.is_open()) {
            self.find(TRUE, Finding::of(&told.run, format!("callers are notified of {told:?}")));
        }
    }

    pub(super) fn check_standings(&mut self) {
        let mut quiet = self
            .nodes
            .iter()
            .filter(|(id, node)| node.core.is_ready() && !node.core.is_writing() && self.is_owner(**id));
        if let Some(text) = quiet.find_map(|(_, node)| self.wrong_standing(node)) {
            self.find(TRUE, Finding::of_all(text));
        }
    }

    /// A shard has lost its range. Operators ask what its peers lack at exactly that time, because its store is
    /// unhealthy.
    pub(super) fn check_lost(&mut self, id: NodeId) {
        if let Some(text) = self.nodes.get(&id).and_then(|node| self.wrong_standing(node)) {
            self.find(TRUE, Finding::of_all(text));
        }
    }

    /// The reported loss of a forced failover covers at least what the peer has not acknowledged.
    fn wrong_standing(&self, node: &Node) -> Option<String> {
        if let Some(lag) = node.core.lags().find(|lag| lag.is_open && !node.streams.contains_key(&lag.stream)) {
            return Some(format!("{} has no such stream: {lag:?}", name(node.cluster)));
        }
        node.core.standings().filter(|standing| standing.is_counted()).find_map(|standing| {
            let (mut tasks, mut events) = (0, 0);
            for (shard, task) in self.clusters[node.cluster].store.tasks() {
                if let TaskKind::Replication(kind) = &task.kind
                    && shard == node.shard
                    && standing.acked < task.key.id
                    && task.is_for(standing.peer)
                {
                    let told = standing.exposures.get(&task.run.workflow.namespace);
                    tasks += u64::from(
                        told.is_none_or(|told| told.workflows.contains(&task.run.workflow) && told.since.is_some()),
                    );
                    if let ReplicationTask::History(stretch) = kind {
                        events += stretch.batch.next.0.abs_diff(stretch.batch.first.0);
                    }
                }
            }
            let told = standing.exposures.values().fold((0, 0), |sum, told| (sum.0 + told.tasks, sum.1 + told.events));
            (told.0 != tasks || told.1 < events).then(|| {
                format!("{} has {tasks} tasks with {events} events, but reports {standing:?}", name(node.cluster))
            })
        })
    }

    /// The world is quiescent and has ended, so every stream is open, and a shard can evict every workflow.
    pub(super) fn check_quiet(&mut self) {
        // In other worlds, shards are not notified of callers that have left.
        let wrong = self.nodes.values_mut().filter(|_| self.plan.is_varied).find_map(|node| {
            node.core.limit_cache(0);
            node.core.trim();
            let kept = Some(node.core.cache()).filter(|cache| cache.workflows == 0 && cache.bytes != 0);
            let is_wrong =
                |standing: &Standing| !standing.is_open || standing.heard.is_none() || !standing.seeding.is_empty();
            let standing = node.core.standings().find(|standing| self.is_faultless && is_wrong(standing));
            (kept.is_some() || standing.is_some()).then(|| format!("a quiescent shard has {kept:?} and {standing:?}"))
        });
        if let Some(text) = wrong {
            self.find(TRUE, Finding::of_all(text));
        }
    }
}

const TRUE: &str = "a shard reports its status accurately";
