//! A cluster waits for the peers whose writes it may lack, and for no others.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::NamespaceId,
    io::{Frame, HandoverProgress, Output, Report},
    namespace::Namespace,
    version::{ClusterName, FailoverVersion},
};
use simulations::{
    checkers::verdict::{Verdict, require},
    trace::{name, number},
};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::{FIRST_NAMESPACE, number_of};

#[derive(Default)]
pub(super) struct AwaitedPeers {
    /// The version under which each cluster has announced to each peer that a namespace is quiesced.
    quiesced: BTreeMap<(usize, usize, NamespaceId), FailoverVersion>,
    /// The peers to which each restored cluster has not connected since its restore.
    unconnected: BTreeSet<(usize, usize)>,
    /// The active cluster of the first namespace, as each cluster last knew it, if that was another cluster.
    previous_active: BTreeMap<usize, usize>,
    /// The target cluster whose catch-up each active cluster is watching.
    watched: BTreeMap<usize, ClusterName>,
}

impl Rule for AwaitedPeers {
    fn invariant(&self) -> &'static str {
        "a cluster waits for what it may lack"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, here) = (context.at, context.here());
        match *observed {
            ClusterEvent::Step("approach", to) => drop(self.watched.insert(at, to.into())),
            ClusterEvent::NamespaceChanged if !context.is_active(FIRST_NAMESPACE) => drop(self.watched.remove(&at)),
            ClusterEvent::Restored => {
                self.unconnected.extend((0..context.testbed.clusters.len()).map(|peer| (at, peer)))
            }
            ClusterEvent::Emitted(Output::Frame(key, frame)) => {
                let Frame::Tasks(frame) = &**frame else { return Ok(()) };
                for announcement in frame.meridian.iter().flat_map(|more| &more.settled) {
                    let id = NamespaceId::parse(&announcement.namespace_id).map_err(|_| "it names no namespace")?;
                    let version = self.quiesced.entry((at, number_of(key.cluster), id)).or_default();
                    *version = FailoverVersion(announcement.failover_version).max(*version);
                }
            }
            ClusterEvent::Emitted(Output::Handover(FIRST_NAMESPACE, HandoverProgress::NearlyCaughtUp)) => {
                let to = self.watched.remove(&at).ok_or("no cluster's catch-up is being watched")?;
                let other = number(to.as_str()).and_then(|to| context.testbed.clusters.get(to));
                let is_resyncing = here
                    .shard
                    .peer_statuses()
                    .any(|it| name(number_of(it.peer)) == to.as_str() && it.resyncing.contains(&FIRST_NAMESPACE));
                let is_read =
                    here.interceptors.get("backlog").is_some_and(|it| it.held.iter().flatten().next().is_some());
                require(
                    !is_read || 2 < context.testbed.clusters.len(),
                    "a cluster has not nearly caught up while its backlog is being read",
                )?;
                let is_known = here.federation.topology.id_of(&to).is_some();
                let is_linked = number(to.as_str()).is_some_and(|to| context.testbed.are_linked(at, to));
                require(is_known && is_linked, "only a connected cluster has nearly caught up")?;
                require(other.is_some() && !is_resyncing, "a cluster has not nearly caught up during its resync")?;
            }
            ClusterEvent::Emitted(Output::Report(report)) => {
                if let Report::Promoted { namespace: FIRST_NAMESPACE, unheard: 0, .. } = **report
                    && let Some(from) =
                        self.previous_active.get(&at).filter(|from| context.testbed.are_linked(at, **from))
                    && !context.past.had(&[Disturbance::InjectedRecord, Disturbance::Restore])
                {
                    let mut resyncs = here.shard.pending_resyncs().filter(|(id, _)| *id == FIRST_NAMESPACE);
                    require(
                        !resyncs.any(|(_, stream)| number_of(stream.cluster) == *from),
                        "a promoted cluster waits for the resync from the previously active one",
                    )?;
                }
            }
            ClusterEvent::Idle => {
                let active =
                    here.records.get(&FIRST_NAMESPACE).and_then(|record| number(record.home().cluster.as_str()));
                self.previous_active.extend(active.filter(|active| *active != at).map(|active| (at, active)));
                context.testbed.peers(at).into_iter().for_each(|peer| _ = self.unconnected.remove(&(at, peer)));
                if here.shard.is_ready() {
                    check_resync_sources(context)?;
                    here.records.values().try_for_each(|record| self.check_awaited(context, record))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl AwaitedPeers {
    fn check_awaited(&self, context: Context<'_>, record: &Namespace) -> Verdict {
        let (at, here, topology) = (context.at, context.here(), &context.here().federation.topology);
        if !record.is_global || !record.is_on(topology.current()) || record.is_removed() {
            return Ok(());
        }
        let (unquiesced, is_resumed) =
            (here.shard.unquiesced_peers(record.id), record.resumed_in == Some(here.store.store_incarnation()));
        for member in record.members().filter(|member| *member != topology.current()) {
            let Some(peer) = number(member.as_str()) else { continue };
            // The clusters have announced the first version to each other before a conversation starts.
            let announced = self.quiesced.get(&(peer, at, record.id)).copied();
            let has_announced = Some(record.home().version)
                <= announced.max((record.id == FIRST_NAMESPACE).then_some(FailoverVersion(1)));
            require(
                has_announced || *member == record.home().cluster || unquiesced.contains(member),
                "it names the clusters that may still write",
            )?;
            if self.unconnected.contains(&(at, peer)) && topology.is_connected(member) && !is_resumed {
                require(here.shard.is_recovering(), "a restored cluster waits for every other one")?;
            }
        }
        Ok(())
    }
}

fn check_resync_sources(context: Context<'_>) -> Verdict {
    let (here, topology) = (context.here(), &context.here().federation.topology);
    let has = |id, member: Option<&ClusterName>| here.records.get(&id).zip(member).is_some_and(|(it, of)| it.is_on(of));
    // The testbed keeps its link to a removed cluster.
    let is_removed_but_linked =
        |cluster| context.testbed.are_linked(context.at, number_of(cluster)) && topology.name_of(cluster).is_none();
    let mut resyncs = here
        .shard
        .pending_resyncs()
        .filter(|(id, from)| here.records.contains_key(id) && !is_removed_but_linked(from.cluster));
    let is_newly_restored =
        here.shard.is_recovering() && !context.is_free_of(&[Disturbance::Restore, Disturbance::ChannelFault], 10_500);
    require(
        is_newly_restored || resyncs.all(|(id, from)| has(id, topology.name_of(from.cluster))),
        "only the first seconds of a recovery request resyncs from clusters that have left the namespace",
    )
}
