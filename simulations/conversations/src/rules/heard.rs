//! Operators get a report when a peer's state differs after the same events, and when tasks of an unknown namespace are
//! dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes};
use replicator::{
    ids::{NamespaceId, RunId},
    io::{Load, Output, Report},
    time::Timestamp,
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble};
use crate::stage::Cluster;

#[derive(Default)]
pub(super) struct Heard {
    /// The digest that each cluster has just received for each run, by the id and version of the last event.
    digests: BTreeMap<(usize, RunId, i64, i64), u64>,
    /// The runs whose state differs from the received digest, and those for which a mismatch was reported.
    differing: BTreeSet<(usize, RunId)>,
    reported: BTreeSet<(usize, RunId)>,
    /// Whether a cluster has fetched missing events since the testbed was last idle.
    has_fetched: bool,
    /// Since when each cluster has had tasks of a namespace that it does not know.
    unknown: BTreeMap<(usize, NamespaceId), Timestamp>,
    /// The namespaces of which each cluster has dropped tasks.
    dropped: BTreeSet<(usize, NamespaceId)>,
}

impl Rule for Heard {
    fn promise(&self) -> &'static str {
        "a cluster reports the replication tasks that it cannot follow"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, now) = (scene.at, scene.stage.now);
        match *moment {
            Moment::Heard(task) => self.note(scene, task),
            Moment::Committed(transaction, before) if !transaction.history.is_empty() => {
                for (_, run) in scene.written(transaction, before).filter(|(_, run)| is_comparable(scene, run)) {
                    let last = run.histories.current().versions.last();
                    let told = self.digests.remove(&(at, run.run.run, last.event_id.0, last.version.0));
                    self.differing.extend(told.filter(|told| *told != run.digest()).map(|_| (at, run.run.run)));
                }
            }
            Moment::Said(Output::Report(report)) => match &**report {
                Report::DigestDiffers { run, .. } => drop(self.reported.insert((at, run.run))),
                Report::Forsaken { namespace, .. } if self.dropped.insert((at, *namespace)) => {
                    let since = self.unknown.remove(&(at, *namespace));
                    require(
                        since.is_none_or(|since| since + PATIENCE <= now) || scene.past.had(&[Trouble::Forgery]),
                        "tasks wait for their namespace",
                    )?;
                }
                _ => {}
            },
            Moment::Said(Output::RefreshNamespace { namespace, .. }) => {
                let version = |cluster: &Cluster| cluster.records.get(namespace).map(|record| record.failover_version);
                let is_behind = scene.stage.clusters.iter().any(|other| version(scene.here()) < version(other));
                let may_err = scene.past.had(&[Trouble::Damage, Trouble::Hearsay, Trouble::Restore]);
                require(
                    is_behind || may_err || version(scene.here()).is_none(),
                    "it requests a namespace record only if a newer one exists",
                )?;
            }
            // A task that has waited for missing events is applied without its digest.
            Moment::Said(Output::Load(_, Load::PeerHistory { .. })) => self.has_fetched = true,
            Moment::Restarted | Moment::Step("doubt" | "cut", _) => self.unknown.clear(),
            Moment::Settled => {
                self.digests.clear();
                let [differing, reported] = [&mut self.differing, &mut self.reported].map(std::mem::take);
                let is_sure = !std::mem::take(&mut self.has_fetched) && !scene.past.touched(&["writes"]);
                let unreported = differing.difference(&reported).next().filter(|_| is_sure);
                same("an unreported digest mismatch", unreported, None)?;
                self.unknown.retain(|(of, id), _| !scene.stage.clusters[*of].records.contains_key(id));
                require(
                    self.unknown.values().all(|since| now < *since + 2 * PATIENCE),
                    "tasks wait for their namespace only for a limited time",
                )?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl Heard {
    fn note(&mut self, scene: Scene<'_>, task: &ReplicationTask) {
        if let Some(Attributes::SyncActivityTaskAttributes(told)) = &task.attributes {
            // One write may apply both an activity sync and events.
            self.digests.retain(|(_, run, ..), _| run.to_string() != told.run_id);
        }
        let Some(Attributes::HistoryTaskAttributes(told)) = &task.attributes else { return };
        // During a resync, tasks arrive in any order.
        let is_in_order = scene.here().shard.seeding().next().is_none();
        let digest =
            task.meridian.as_ref().filter(|_| is_in_order).and_then(|more| more.state_digest.as_ref().try_into().ok());
        if let (Ok(run), Some(last), Some(digest)) =
            (RunId::parse(&told.run_id), told.version_history_items.last(), digest)
        {
            self.digests.insert((scene.at, run, last.event_id, last.version), u64::from_be_bytes(digest));
        }
        let namespace = NamespaceId::parse(&told.namespace_id).ok().filter(|id| !scene.here().records.contains_key(id));
        if let Some(id) =
            namespace.filter(|id| scene.here().shard.is_ready() && !self.dropped.contains(&(scene.at, *id)))
        {
            self.unknown.entry((scene.at, id)).or_insert(scene.stage.now);
        }
    }
}

/// Activity attempts have no events. They are the same in all clusters only if one cluster made both them and the last
/// event.
fn is_comparable(scene: Scene<'_>, run: &MutableState) -> bool {
    let (activities, last) = (&run.activities.table, run.last_write_version());
    let is_plain =
        run.histories.all().len() == 1 && scene.past.deleted.is_empty() && !scene.past.had(&[Trouble::Restore]);
    activities.is_empty() || is_plain && activities.iter().all(|(_, activity)| activity.version == last)
}

/// The minimum time that tasks wait for their namespace's record. They may wait twice as long.
const PATIENCE: Duration = Duration::from_secs(5);
