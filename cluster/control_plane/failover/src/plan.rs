//! The failover plan: what a forced failover would lose, and what blocks a graceful one. Each shard knows what the
//! target cluster has acknowledged.

use std::collections::BTreeSet;

use monitoring::lags::count;
use proto::meridian::failover::v1 as wire;
use quorum::Share;
use replicator::{
    ids::{NamespaceId, ShardId},
    namespace::{Namespace, handover::change},
    placement::IdSet,
    shard::{PeerReplicationStatus, Unreplicated},
    time::proto_duration,
    version::ClusterName,
};
use reports::shards::format_shards;
use takeover_readiness::{requirements, requirements::Waivers};

use crate::Failovers;

impl Failovers {
    /// The plan as the active cluster sees it.
    pub(super) async fn plan(&self, namespace: &Namespace, ids: &IdSet, to: &ClusterName) -> wire::FailoverPlan {
        let view = self.driver.metadata.clusters().view();
        let mut blockers = Vec::new();
        if let Err(refusal) = change::check(namespace, ids, to, &view.federation) {
            blockers.push(refusal.to_string());
        } else if let Err(status) = self.check_split(&namespace.name, ids, to.as_str()).await {
            blockers.push(status.message().into());
        }
        if namespace.replication_state.pause().is_some() {
            blockers.push("a handover is already in progress".to_owned());
        }
        for cluster in [view.current(), to].into_iter().filter(|it| namespace.is_on(it)) {
            blockers.extend(self.problem(cluster).await);
        }
        let loss = self.doubt_after_restore().or_else(|| self.loss_by_restore(namespace, ids));
        blockers.extend(loss.clone());
        blockers.extend(self.damage_in(to, namespace, ids));
        let per_shard = MAX_COUNTED_TASKS / self.driver.shards.local.shard_count() as usize;
        let lags = self.driver.shards.lags(per_shard.max(MIN_COUNTED_PER_SHARD)).await;
        let peer = view.federation.topology.id_of(to);
        let of_peer = |all: &Vec<PeerReplicationStatus>| all.iter().find(|lag| Some(lag.peer) == peer).cloned();
        let shards: Vec<_> = lags.iter().map(|(shard, all)| (*shard, of_peer(all))).collect();
        blockers.extend(stream_blockers(&shards, namespace.id, to));
        let unmet = self.driver.inspector().unmet(namespace, to, &Waivers::default()).await;
        blockers.extend(requirements::blockers(&unmet));

        let mut total = Unreplicated::default();
        let mut is_complete = loss.is_none();
        let per_shard = shards.iter().map(|(shard, lag)| {
            let unreplicated = lag.iter().find_map(|lag| lag.unreplicated.get(&namespace.id));
            let unreplicated = unreplicated.cloned().unwrap_or_default();
            let is_counted = lag.as_ref().is_some_and(|one| {
                one.is_fully_counted() && !one.resyncing.contains(&namespace.id) && !one.omitted.contains(&namespace.id)
            });
            is_complete &= is_counted;
            total.merge(&unreplicated);
            wire::ShardExposure {
                shard: shard.0,
                connected: lag.as_ref().is_some_and(|lag| lag.is_open),
                acknowledged_task_id: lag.as_ref().map_or(0, |lag| lag.acked.0),
                next_task_id: lag.as_ref().map_or(0, |lag| lag.next_task_id.0),
                exposure: Some(self.unreplicated_message(&unreplicated, is_counted)),
            }
        });
        let shards = per_shard.collect();
        wire::FailoverPlan {
            keeps_polls: !self.driver.forwards_polls,
            namespace: namespace.name.clone(),
            from_cluster: namespace.home().cluster.to_string(),
            to_cluster: to.to_string(),
            failover_version: namespace.home().version.0,
            exposure: Some(self.exposure(to, &total, is_complete)),
            shards,
            blockers,
            missing: requirements::to_wire(unmet, to),
            outage: None,
        }
    }

    /// The runs among these IDs that a cluster has found damaged, and could not repair.
    fn damage_in(&self, cluster: &ClusterName, namespace: &Namespace, ids: &IdSet) -> Option<String> {
        let found = self.reconciler.scrubbing.results.get();
        let mut damaged = found.damage.iter().filter(|it| {
            (it.cluster.as_str(), &it.namespace) == (cluster.as_str(), &namespace.name)
                && !it.obstacle.is_empty()
                && ids.contains(&it.workflow_id.as_str().into())
        });
        let (first, runs) = (damaged.next()?, reports::text::plural(1 + damaged.count(), "damaged run"));
        Some(format!("cluster {cluster} has {runs}, such as one of workflow {:?}: {}", first.workflow_id, first.fault))
    }

    /// Why this cluster may not hand anything over yet, if its store was just restored.
    pub(super) fn doubt_after_restore(&self) -> Option<String> {
        self.driver.quorum.is_awaiting_readmission().then(|| {
            let view = self.driver.metadata.clusters().view();
            format!("cluster {} was restored from a backup, and may lack acknowledged writes: it awaits readmission to the quorum", view.current())
        })
    }

    /// Why no cluster is known to have all writes of some IDs, if a restore has replaced their only current copy. The restored
    /// cluster has sent all that it has, so its streams show no lag.
    fn loss_by_restore(&self, namespace: &Namespace, ids: &IdSet) -> Option<String> {
        let decisions = self.driver.quorum.decisions();
        let governed = decisions.namespaces.get(&namespace.id)?;
        let is_lost = |share: &&Share| {
            let has_no_copy = decisions.has_lost_share(governed, &share.cluster) && share.sync_replica.is_none();
            if has_no_copy { &share.ids } else { &share.lost }.overlaps(ids)
        };
        let cluster = &governed.shares.values().find(is_lost)?.cluster;
        Some(format!(
            "cluster {cluster} was restored from a backup while no other was in sync, so acknowledged writes may be lost"
        ))
    }

    /// What a peer lacks. Its acknowledgements count only while it answers, with the database that made them.
    pub(super) fn exposure(&self, to: &ClusterName, unreplicated: &Unreplicated, is_complete: bool) -> wire::Exposure {
        let contact = self.contact(to).unwrap_or_default();
        let is_unconfirmed = !contact.is_answering();
        let evidence_age = contact.last_answer.filter(|_| is_unconfirmed).map(proto_duration);
        wire::Exposure {
            is_unconfirmed,
            evidence_age,
            ..self.unreplicated_message(unreplicated, is_complete && !is_unconfirmed)
        }
    }

    fn unreplicated_message(&self, unreplicated: &Unreplicated, is_complete: bool) -> wire::Exposure {
        let age = unreplicated.since.map(|since| (self.driver.clock)().since(since));
        wire::Exposure {
            events: count(unreplicated.events),
            workflows: i64::try_from(unreplicated.workflows.len()).unwrap_or(i64::MAX),
            bytes: count(unreplicated.bytes),
            age: Some(proto_duration(age.unwrap_or_default())),
            at_least: !is_complete,
            ..wire::Exposure::default()
        }
    }
}

/// Blockers in the shards' streams. A handover waits only for the backlog of its own namespace.
fn stream_blockers(
    shards: &[(ShardId, Option<PeerReplicationStatus>)],
    id: NamespaceId,
    to: &ClusterName,
) -> Vec<String> {
    let mut blockers = Vec::new();
    let down: Vec<_> =
        shards.iter().filter(|(_, one)| !one.as_ref().is_some_and(|one| one.is_open)).map(|(id, _)| *id).collect();
    if !down.is_empty() {
        blockers.push(format!("no replication stream to {to} from {}", format_shards(&down.into_iter().collect())));
    }
    let responses = || shards.iter().filter_map(|(id, one)| Some((*id, one.as_ref()?)));
    let lost: BTreeSet<_> = responses().filter(|(_, one)| !one.has_range()).map(|(id, _)| id).collect();
    if !lost.is_empty() {
        blockers.push(format!("the database has not responded to {}, so {to} may lack more", format_shards(&lost)));
    }
    if responses().any(|(_, one)| one.omitted.contains(&id)) {
        blockers.push(format!(
            "a resync could not read some runs, so {to} may lack them: repair or discard the damaged runs"
        ));
    }
    let behind = |lag: &PeerReplicationStatus| lag.unreplicated.get(&id).map_or(0, |unreplicated| unreplicated.tasks);
    let far =
        responses().filter(|(_, one)| one.has_range()).map(|(id, one)| (id, behind(one), !one.is_fully_counted()));
    for (shard, tasks, is_more) in far.filter(|(_, tasks, is_more)| *is_more || MAX_LAG_TASKS < *tasks) {
        let more = if is_more { "more than " } else { "" };
        blockers.push(format!("{to} is {more}{tasks} tasks behind in shard {shard}"));
    }
    blockers
}

/// The maximum number of tasks that all shards together read from the store to count them.
const MAX_COUNTED_TASKS: usize = 200_000;
const MIN_COUNTED_PER_SHARD: usize = 64;
/// If a shard has more tasks to send than this, the peer is far behind, and a handover would have to wait for it.
const MAX_LAG_TASKS: u64 = 1024;

#[cfg(test)]
mod tests {
    use replicator::ids::{ClusterId, TaskId};

    use super::*;

    fn shard(is_open: bool, tasks: u64, uncounted_through: bool) -> Option<PeerReplicationStatus> {
        let unreplicated =
            [(NamespaceId::from_bytes([1; 16]), Unreplicated { tasks, ..Unreplicated::default() })].into();
        let uncounted_through = uncounted_through.then_some(TaskId(5));
        Some(PeerReplicationStatus {
            peer: ClusterId(2),
            is_open,
            acked: TaskId(1),
            uncounted_through,
            next_task_id: TaskId(9),
            unreplicated,
            has_gap: false,
            resyncing: BTreeSet::new(),
            omitted: BTreeSet::new(),
            resynced_runs: 0,
            throttled: None,
            received: None,
            recovering: BTreeSet::new(),
        })
    }

    #[test]
    fn stream_blockers_are_reported() {
        let check = |shards: [Option<PeerReplicationStatus>; 2], expected: &[&str]| {
            let shards: Vec<_> = (1..).map(ShardId).zip(shards).collect();
            assert_eq!(stream_blockers(&shards, NamespaceId::from_bytes([1; 16]), &"b".into()), expected);
        };
        check([shard(true, 0, false), shard(true, 1024, false)], &[]);
        check([shard(false, 0, false), None], &["no replication stream to b from shards 1, 2"]);
        check([shard(true, 1025, false), shard(true, 0, false)], &["b is 1025 tasks behind in shard 1"]);
        check([shard(true, 0, false), shard(true, 7, true)], &["b is more than 7 tasks behind in shard 2"]);
        let lost = shard(true, 0, false).map(|lag| PeerReplicationStatus { next_task_id: TaskId(0), ..lag });
        check([shard(true, 0, false), lost], &["the database has not responded to shard 2, so b may lack more"]);
    }
}
