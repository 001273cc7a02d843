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

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::Cluster;

#[derive(Default)]
pub(super) struct InboundTaskReports {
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

impl Rule for InboundTaskReports {
    fn invariant(&self) -> &'static str {
        "a cluster reports the replication tasks that it cannot follow"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, now) = (context.at, context.testbed.now);
        match *observed {
            ClusterEvent::TaskReceived(task) => self.note(context, task),
            ClusterEvent::Committed(transaction, before) if !transaction.history.is_empty() => {
                for (_, run) in context.written(transaction, before).filter(|(_, run)| is_comparable(context, run)) {
                    let last = run.histories.current().versions.last();
                    let received = self.digests.remove(&(at, run.run.run, last.event_id.0, last.version.0));
                    self.differing
                        .extend(received.filter(|received| *received != run.digest()).map(|_| (at, run.run.run)));
                }
            }
            ClusterEvent::Emitted(Output::Report(report)) => match &**report {
                Report::DigestDiffers { run, .. } => drop(self.reported.insert((at, run.run))),
                Report::UnknownNamespace { namespace, .. } if self.dropped.insert((at, *namespace)) => {
                    let since = self.unknown.remove(&(at, *namespace));
                    require(
                        since.is_none_or(|since| since + NAMESPACE_TIMEOUT <= now)
                            || context.past.had(&[Disturbance::Forgery]),
                        "tasks wait for their namespace",
                    )?;
                }
                _ => {}
            },
            ClusterEvent::Emitted(Output::RefreshNamespace { namespace, .. }) => {
                let version = |cluster: &Cluster| cluster.records.get(namespace).map(|record| record.home().version);
                let is_behind = context.testbed.clusters.iter().any(|other| version(context.here()) < version(other));
                let may_err =
                    context.past.had(&[Disturbance::Corruption, Disturbance::InjectedRecord, Disturbance::Restore]);
                require(
                    is_behind || may_err || version(context.here()).is_none(),
                    "it requests a namespace record only if a newer one exists",
                )?;
            }
            // A task that has waited for missing events is applied without its digest.
            ClusterEvent::Emitted(Output::Load(_, Load::PeerHistory { .. })) => self.has_fetched = true,
            ClusterEvent::Restarted | ClusterEvent::Step("doubt" | "cut", _) => self.unknown.clear(),
            ClusterEvent::Idle => {
                self.digests.clear();
                let [differing, reported] = [&mut self.differing, &mut self.reported].map(std::mem::take);
                let is_sure = !std::mem::take(&mut self.has_fetched) && !context.past.intercepted(&["writes"]);
                let unreported = differing.difference(&reported).next().filter(|_| is_sure);
                same("an unreported digest mismatch", unreported, None)?;
                self.unknown.retain(|(of, id), _| !context.testbed.clusters[*of].records.contains_key(id));
                require(
                    self.unknown.values().all(|since| now < *since + 2 * NAMESPACE_TIMEOUT),
                    "tasks wait for their namespace only for a limited time",
                )?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl InboundTaskReports {
    fn note(&mut self, context: Context<'_>, task: &ReplicationTask) {
        if let Some(Attributes::SyncActivityTaskAttributes(received)) = &task.attributes {
            // One write may apply both an activity sync and events.
            self.digests.retain(|(_, run, ..), _| run.to_string() != received.run_id);
        }
        let Some(Attributes::HistoryTaskAttributes(received)) = &task.attributes else { return };
        // During a resync, tasks arrive in any order.
        let is_in_order = context.here().shard.pending_resyncs().next().is_none();
        let digest =
            task.meridian.as_ref().filter(|_| is_in_order).and_then(|more| more.state_digest.as_ref().try_into().ok());
        if let (Ok(run), Some(last), Some(digest)) =
            (RunId::parse(&received.run_id), received.version_history_items.last(), digest)
        {
            self.digests.insert((context.at, run, last.event_id, last.version), u64::from_be_bytes(digest));
        }
        let namespace =
            NamespaceId::parse(&received.namespace_id).ok().filter(|id| !context.here().records.contains_key(id));
        if let Some(id) =
            namespace.filter(|id| context.here().shard.is_ready() && !self.dropped.contains(&(context.at, *id)))
        {
            self.unknown.entry((context.at, id)).or_insert(context.testbed.now);
        }
    }
}

/// Activity attempts have no events. They are the same in all clusters only if one cluster made both them and the last
/// event.
fn is_comparable(context: Context<'_>, run: &MutableState) -> bool {
    let (activities, last) = (&run.activities.table, run.last_write_version());
    let is_plain =
        run.histories.all().len() == 1 && context.past.deleted.is_empty() && !context.past.had(&[Disturbance::Restore]);
    activities.is_empty() || is_plain && activities.iter().all(|(_, activity)| activity.version == last)
}

/// The minimum time that tasks wait for their namespace's record. They may wait twice as long.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(5);
