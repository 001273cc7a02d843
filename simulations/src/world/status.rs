//! What a shard reports about itself agrees with its store, both for operators who plan a failover and for callers who
//! wait for history.

use replicator::{
    io::Notification,
    shard::PeerReplicationStatus,
    task::{ReplicationTask, TaskKind},
};

use super::{
    World,
    shards::{Node, NodeId},
};
use crate::{
    checkers::Finding,
    exemption::{Exemption, Exemptions},
    trace::name,
};

impl World {
    pub(super) fn check_notification(&mut self, id: NodeId, cluster: usize, reported: &Notification) {
        let Some(state) = self.clusters[cluster].states.get(&reported.run) else { return };
        if !self.is_owner(id) {
            return self.coverage.exemptions.hit(Exemption::FormerShardOwner);
        }
        if (reported.next_event_id, reported.is_open) != (state.next_event_id(), state.is_open()) {
            self.report_violation(
                INVARIANT,
                Finding::of(&reported.run, format!("callers are notified of {reported:?}")),
            );
        }
    }

    pub(super) fn check_statuses(&mut self) {
        let mut exemptions = Exemptions::default();
        let mut quiet = self
            .nodes
            .iter()
            .filter(|(id, node)| node.core.is_ready() && !node.core.is_writing() && self.is_owner(**id));
        if let Some(text) = quiet.find_map(|(_, node)| self.wrong_status(node, &mut exemptions)) {
            self.report_violation(INVARIANT, Finding::global(text));
        }
        self.coverage.exemptions.add(&exemptions);
    }

    /// A shard has lost its range. Operators ask what its peers lack at exactly that time, because its store is
    /// unhealthy.
    pub(super) fn check_status_after_ownership_loss(&mut self, id: NodeId) {
        let mut exemptions = Exemptions::default();
        if let Some(text) = self.nodes.get(&id).and_then(|node| self.wrong_status(node, &mut exemptions)) {
            self.report_violation(INVARIANT, Finding::global(text));
        }
        self.coverage.exemptions.add(&exemptions);
    }

    /// The reported loss of a forced failover covers at least what the peer has not acknowledged.
    fn wrong_status(&self, node: &Node, exemptions: &mut Exemptions) -> Option<String> {
        if let Some(lag) = node.core.lags().find(|lag| lag.is_open && !node.streams.contains_key(&lag.stream)) {
            return Some(format!("{} has no such stream: {lag:?}", name(node.cluster)));
        }
        node.core.peer_statuses().find_map(|status| {
            if !status.is_fully_counted() {
                exemptions.hit(Exemption::StatusNotFullyCounted);
                return None;
            }
            let (mut tasks, mut events) = (0, 0);
            for (shard, task) in self.clusters[node.cluster].store.tasks() {
                if let TaskKind::Replication(kind) = &task.kind
                    && shard == node.shard
                    && status.acked < task.key.id
                    && task.is_for(status.peer)
                {
                    let reported = status.unreplicated.get(&task.run.workflow.namespace);
                    tasks += u64::from(reported.is_none_or(|reported| {
                        reported.workflows.contains(&task.run.workflow) && reported.since.is_some()
                    }));
                    if let ReplicationTask::History(event_range) = kind {
                        events += event_range.batch.next.0.abs_diff(event_range.batch.first.0);
                    }
                }
            }
            let reported = status
                .unreplicated
                .values()
                .fold((0, 0), |sum, reported| (sum.0 + reported.tasks, sum.1 + reported.events));
            (reported.0 != tasks || reported.1 < events).then(|| {
                format!("{} has {tasks} tasks with {events} events, but reports {status:?}", name(node.cluster))
            })
        })
    }

    /// The world is quiescent and has ended, so every stream is open, and a shard can evict every workflow.
    pub(super) fn check_idle_shards(&mut self) {
        // In other worlds, shards are not notified of callers that have left.
        let wrong = self.nodes.values_mut().filter(|_| self.plan.is_varied).find_map(|node| {
            node.core.set_cache_limit(0);
            node.core.trim_cache();
            let kept = Some(node.core.cache_stats()).filter(|cache| cache.workflows == 0 && cache.bytes != 0);
            let is_wrong = |status: &PeerReplicationStatus| {
                !status.is_open || status.received.is_none() || !status.resyncing.is_empty()
            };
            let status = node.core.peer_statuses().find(|status| self.is_faultless && is_wrong(status));
            (kept.is_some() || status.is_some()).then(|| format!("a quiescent shard has {kept:?} and {status:?}"))
        });
        if let Some(text) = wrong {
            self.report_violation(INVARIANT, Finding::global(text));
        }
    }
}

const INVARIANT: &str = "a shard reports its status accurately";
