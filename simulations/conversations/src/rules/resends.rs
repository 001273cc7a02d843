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

use super::{Moment, Rule, Scene, Trouble};
use crate::stage::{FIRST, number_of};

#[derive(Default)]
pub(super) struct Resends {
    /// The version under which each cluster has announced to each peer that a namespace is quiesced.
    settled: BTreeMap<(usize, usize, NamespaceId), FailoverVersion>,
    /// The peers to which each restored cluster has not connected since its restore.
    unmet: BTreeSet<(usize, usize)>,
    /// The active cluster of the first namespace, as each cluster last knew it, if that was another cluster.
    followed: BTreeMap<usize, usize>,
    /// The target cluster whose catch-up each active cluster is watching.
    watched: BTreeMap<usize, ClusterName>,
}

impl Rule for Resends {
    fn promise(&self) -> &'static str {
        "a cluster waits for what it may lack"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, here) = (scene.at, scene.here());
        match *moment {
            Moment::Step("approach", to) => drop(self.watched.insert(at, to.into())),
            Moment::Changed if !scene.is_active(FIRST) => drop(self.watched.remove(&at)),
            Moment::Restored => self.unmet.extend((0..scene.stage.clusters.len()).map(|peer| (at, peer))),
            Moment::Said(Output::Frame(key, frame)) => {
                let Frame::Tasks(frame) = &**frame else { return Ok(()) };
                for told in frame.meridian.iter().flat_map(|more| &more.settled) {
                    let id = NamespaceId::parse(&told.namespace_id).map_err(|_| "it names no namespace")?;
                    let version = self.settled.entry((at, number_of(key.cluster), id)).or_default();
                    *version = FailoverVersion(told.failover_version).max(*version);
                }
            }
            Moment::Said(Output::Handover(FIRST, HandoverProgress::Near)) => {
                let to = self.watched.remove(&at).ok_or("no cluster's catch-up is being watched")?;
                let other = number(to.as_str()).and_then(|to| scene.stage.clusters.get(to));
                let is_resent = here
                    .shard
                    .standings()
                    .any(|it| name(number_of(it.peer)) == to.as_str() && it.seeding.contains(&FIRST));
                let is_read = here.valves.get("backlog").is_some_and(|it| it.held.iter().flatten().next().is_some());
                require(
                    !is_read || 2 < scene.stage.clusters.len(),
                    "a cluster has not nearly caught up while its backlog is being read",
                )?;
                let is_known = here.federation.topology.id_of(&to).is_some();
                let is_linked = number(to.as_str()).is_some_and(|to| scene.stage.are_linked(at, to));
                require(is_known && is_linked, "only a connected cluster has nearly caught up")?;
                require(other.is_some() && !is_resent, "a cluster has not nearly caught up during its resync")?;
            }
            Moment::Said(Output::Report(report)) => {
                if let Report::Promoted { namespace: FIRST, unheard: 0, .. } = **report
                    && let Some(from) = self.followed.get(&at).filter(|from| scene.stage.are_linked(at, **from))
                    && !scene.past.had(&[Trouble::Hearsay, Trouble::Restore])
                {
                    let mut wanted = here.shard.seeding().filter(|(id, _)| *id == FIRST);
                    require(
                        !wanted.any(|(_, stream)| number_of(stream.cluster) == *from),
                        "a promoted cluster waits for the resync from the previously active one",
                    )?;
                }
            }
            Moment::Settled => {
                let active = here.records.get(&FIRST).and_then(|record| number(record.active.as_str()));
                self.followed.extend(active.filter(|active| *active != at).map(|active| (at, active)));
                scene.stage.peers(at).into_iter().for_each(|peer| _ = self.unmet.remove(&(at, peer)));
                if here.shard.is_ready() {
                    check_wanted(scene)?;
                    here.records.values().try_for_each(|record| self.check_awaited(scene, record))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Resends {
    fn check_awaited(&self, scene: Scene<'_>, record: &Namespace) -> Verdict {
        let (at, here, topology) = (scene.at, scene.here(), &scene.here().federation.topology);
        if !record.is_global || !record.is_on(topology.current()) || record.is_removed() {
            return Ok(());
        }
        let (unheard, is_resumed) = (here.shard.unheard(record.id), record.resumed_in == Some(here.store.life()));
        for member in record.members().filter(|member| *member != topology.current()) {
            let Some(peer) = number(member.as_str()) else { continue };
            // The clusters have announced the first version to each other before a conversation starts.
            let said = self.settled.get(&(peer, at, record.id)).copied();
            let has_said =
                Some(record.failover_version) <= said.max((record.id == FIRST).then_some(FailoverVersion(1)));
            require(
                has_said || *member == record.active || unheard.contains(member),
                "it names the clusters that may still write",
            )?;
            if self.unmet.contains(&(at, peer)) && topology.is_connected(member) && !is_resumed {
                require(here.shard.is_recovering(), "a restored cluster waits for every other one")?;
            }
        }
        Ok(())
    }
}

fn check_wanted(scene: Scene<'_>) -> Verdict {
    let (here, topology) = (scene.here(), &scene.here().federation.topology);
    let has = |id, member: Option<&ClusterName>| here.records.get(&id).zip(member).is_some_and(|(it, of)| it.is_on(of));
    // The testbed keeps its link to a removed cluster.
    let is_heard =
        |cluster| scene.stage.are_linked(scene.at, number_of(cluster)) && topology.name_of(cluster).is_none();
    let mut wanted = here.shard.seeding().filter(|(id, from)| here.records.contains_key(id) && !is_heard(from.cluster));
    require(
        wanted.all(|(id, from)| has(id, topology.name_of(from.cluster))),
        "it requests resyncs only from clusters that have the namespace",
    )
}
