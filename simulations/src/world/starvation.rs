//! The tasks of a cluster's share never wait behind those of another share, which it must not offer. This also holds while
//! the other share's cluster is down or cut off, so it is checked under faults too.

use std::{collections::BTreeMap, time::Duration};

use replicator::{
    ids::{NamespaceId, ShardId},
    placement::VersionMap,
    task::{HistoryTask, TaskKey},
    time::Timestamp,
};

use super::{World, shards::NodeId};
use crate::{checkers::Finding, trace::name};

/// The tasks that are stored but not offered. Each has the version map under which it waits, and when that wait began.
pub(super) type Starving = BTreeMap<(NodeId, TaskKey), (VersionMap, Timestamp)>;

impl World {
    pub(super) fn check_starvation(&mut self) {
        let (mut starving, mut finding) = (Starving::new(), None);
        for (cluster, here) in self.clusters.iter().enumerate().filter(|(cluster, _)| self.can_offer(*cluster)) {
            for (shard, task) in here.store.tasks().filter(|(shard, task)| self.is_starving(cluster, *shard, task)) {
                let is_serving = |owner: &NodeId| self.is_owner(*owner) && !self.nodes[owner].core.is_recovering();
                let Some(owner) = here.owners[shard.0 as usize - 1].filter(is_serving) else { continue };
                let versions = here.records[&task.run.workflow.namespace].placement.versions();
                let earlier = self.starving.get(&(owner, task.key)).filter(|(known, _)| *known == versions);
                let since = earlier.map_or(self.now, |(_, since)| *since);
                if MAX_WAIT <= self.now.since(since) {
                    finding = Some(Finding::of(&task.run, format!("{} does not offer its task", name(cluster))));
                }
                starving.insert((owner, task.key), (versions, since));
            }
        }
        self.starving = starving;
        if let Some(finding) = finding {
            self.report_violation(INVARIANT, finding);
        }
    }

    /// Whether a cluster runs, and its store works. A write that has met a stall waits it out, even after the faults end.
    fn can_offer(&self, cluster: usize) -> bool {
        let here = &self.clusters[cluster];
        here.is_up && here.paused_until.max(here.last_stall_ends).max(here.full_until) <= self.now
    }

    /// Whether a task of the cluster's share waits in a shard that has tasks of another share, although matching has none.
    fn is_starving(&self, cluster: usize, shard: ShardId, task: &HistoryTask) -> bool {
        let (here, namespace) = (&self.clusters[cluster], task.run.workflow.namespace);
        let Some(record) = here.records.get(&namespace).filter(|it| task.offer().is_some() && it.placement.is_split())
        else {
            return false;
        };
        let assignment = |task: &HistoryTask| record.assignment(&task.run.workflow.workflow);
        let is_own = |task: &HistoryTask| record.executes(assignment(task), here.topology.current());
        let offers = || self.stored_offers(cluster, shard, namespace);
        // No cluster offers a task of a failover that it has yet to hear of.
        is_own(task)
            && !record.is_removed()
            && !here.matching.has_tasks_of(namespace)
            && offers().any(|other| !is_own(other))
            && offers().all(|other| !is_own(other) || other.version <= assignment(other).version)
    }

    fn stored_offers(
        &self,
        cluster: usize,
        shard: ShardId,
        namespace: NamespaceId,
    ) -> impl Iterator<Item = &HistoryTask> {
        let tasks = self.clusters[cluster].store.tasks().filter(move |(of, _)| *of == shard).map(|(_, task)| task);
        tasks.filter(move |task| task.offer().is_some() && task.run.workflow.namespace == namespace)
    }
}

const INVARIANT: &str = "no task waits behind those of another share";
const MAX_WAIT: Duration = Duration::from_secs(1);
