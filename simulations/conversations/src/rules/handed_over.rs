//! While a namespace is handed over, nothing is decided for it. A shard reports that it is drained when the target
//! cluster has everything. With a synchronous replica, no write that the replica lacks is acknowledged to a caller.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::NamespaceId,
    io::{Call, HandoverProgress, Output, Report},
    namespace::Namespace,
    version::ClusterName,
    workflow::MutableState,
};
use simulations::{
    checkers::verdict::{Verdict, require},
    trace::number,
};

use super::{Moment, Rule, Scene, Trouble, past::Asked, peers::is_level};
use crate::stage::FIRST;

#[derive(Default)]
pub(super) struct HandedOver {
    /// The namespaces that each cluster has reported as drained.
    drained: BTreeSet<(usize, NamespaceId)>,
    /// The target cluster whose catch-up each cluster is watching.
    watched: BTreeMap<usize, ClusterName>,
    /// The active cluster of the first namespace, as each cluster knew it before it became active itself.
    before: BTreeMap<usize, usize>,
}

impl Rule for HandedOver {
    fn promise(&self) -> &'static str {
        "handovers and synchronous replication hold back what they should"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, here, now) = (scene.at, scene.here(), scene.stage.now);
        match *moment {
            Moment::Step("approach", to) => drop(self.watched.insert(at, to.into())),
            Moment::Said(Output::Handover(_, HandoverProgress::Near)) | Moment::Restarted => {
                drop(self.watched.remove(&at))
            }
            Moment::Said(Output::Handover(id, HandoverProgress::Drained)) => {
                self.drained.insert((at, *id));
                let to = here
                    .records
                    .get(id)
                    .and_then(|record| scene.pause(record.id)?.to.as_ref())
                    .ok_or("no handover is in progress")?;
                let mut runs = here.states().filter(|run| run.run.workflow.namespace == *id);
                require(runs.all(|run| has(scene, to, run)), "the target cluster has everything")?;
            }
            Moment::Said(Output::Report(report)) => {
                let (Report::Promoted { namespace: FIRST, version, unheard }, Some(from)) =
                    (&**report, self.before.get(&at))
                else {
                    return Ok(());
                };
                let has_waited = scene.is_calm(&[Trouble::Change], 250)
                    || !scene.is_calm(&[Trouble::Change], 1)
                        && !scene.past.is_calm(now, &[Trouble::Cut, Trouble::Restart], 1);
                if scene.stage.are_linked(at, *from)
                    && !scene.past.had(&[Trouble::Hearsay, Trouble::Restore, Trouble::Cut])
                    && !has_waited
                    && *unheard == 0
                {
                    let (other, me) = (Scene { at: *from, ..scene }, here.federation.topology.current());
                    require(
                        other.here().records.get(&FIRST).is_some_and(|it| *version <= it.failover_version),
                        "it waits until the previously active cluster has stopped",
                    )?;
                    let mut runs = other.here().states().filter(|run| run.run.workflow.namespace == FIRST);
                    require(
                        here.shard.quarantined().next().is_some() || runs.all(|run| has(other, me, run)),
                        "it waits for the writes of the previously active cluster",
                    )?;
                }
            }
            Moment::Said(Output::Reply(id, reply)) if reply.is_ok() => {
                if let Some(asked) = scene.past.asked.get(id) {
                    check_answer(scene, asked)?;
                }
            }
            Moment::Settled => {
                let active = here.records.get(&FIRST).and_then(|record| number(record.active.as_str()));
                self.before.extend(active.filter(|active| *active != at).map(|active| (at, active)));
                self.drained.retain(|(of, id)| {
                    *of != at || here.records.get(id).is_some_and(|record| scene.pause(record.id).is_some())
                });
                let is_there = |record: &Namespace, to: &ClusterName| {
                    let theirs =
                        number(to.as_str()).and_then(|to| scene.stage.clusters.get(to)?.records.get(&record.id));
                    record.is_on(to)
                        && theirs.is_some_and(|it| it.is_on(to))
                        && to != here.federation.topology.current()
                };
                // Tasks that something is waiting for are not delayed until the next send interval.
                let is_late = scene.past.had(&[Trouble::Valve, Trouble::Cut, Trouble::Restart, Trouble::Setting])
                    && !is_level(scene, 100);
                for record in here.records.values().filter(|_| !is_late && is_level(scene, 25)) {
                    let to =
                        scene.pause(record.id).and_then(|pause| pause.to.as_ref()).filter(|to| is_there(record, to));
                    require(
                        to.is_none() || self.drained.contains(&(at, record.id)),
                        "it reports when the target cluster has everything",
                    )?;
                    let is_watched = record.id == FIRST && record.active == *here.federation.topology.current();
                    require(
                        !is_watched || self.watched.get(&at).is_none_or(|to| !is_there(record, to)),
                        "it reports when the target cluster has nearly caught up",
                    )?;
                    if record.partner.as_ref().is_some_and(|to| is_there(record, to))
                        && scene.pause(record.id).is_none()
                    {
                        let mut waiting =
                            scene.past.asked.values().filter(|it| {
                                it.at == at && it.request.workflow.namespace == record.id && it.time < now
                            });
                        let is_buffering = here.states().any(|run| !run.local.buffered.is_empty());
                        require(
                            is_buffering || waiting.all(|it| it.request.call.may_wait()),
                            "a caller gets its response when the synchronous replica has the write",
                        )?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether another cluster has all events of a run.
fn has(scene: Scene<'_>, other: &ClusterName, run: &MutableState) -> bool {
    let theirs = number(other.as_str()).and_then(|other| scene.stage.clusters.get(other)?.state(&run.run));
    let last = run.histories.current().versions.last();
    let may_be_gone =
        !run.is_open() && scene.past.had(&[Trouble::Setting]) || scene.past.deleted.contains(&run.run.workflow);
    run.local.buffered.is_empty() && theirs.map_or(may_be_gone, |theirs| theirs.histories.containing(last).is_some())
}

/// Checks a successful call.
fn check_answer(scene: Scene<'_>, Asked { request, time: asked, commits, .. }: &Asked) -> Verdict {
    let (here, is_write) = (
        scene.here(),
        matches!(request.call, Call::Start(_) | Call::Signal(_) | Call::Terminate(_) | Call::RequestCancel(_)),
    );
    let Some(record) = here.records.get(&request.workflow.namespace).filter(|_| is_write) else { return Ok(()) };
    let is_later = scene.past.is_calm(*asked, &[Trouble::Change, Trouble::Valve], 0);
    require(
        scene.pause(record.id).is_none() || !is_later || record.partner.is_some() || scene.past.had(&[Trouble::Valve]),
        "a write waits while the namespace is handed over",
    )?;
    let Some((partner, run)) = record.partner.as_ref().zip(here.run(&request.workflow, request.run)) else {
        return Ok(());
    };
    // Later writes may be missing.
    let is_last = *commits <= 1 && scene.past.is_calm(*asked, &[Trouble::Write], 0) && scene.past.asked.len() == 1;
    require(
        !is_last
            || has(scene, partner, run)
            || !run.local.buffered.is_empty() && !matches!(request.call, Call::Signal(_)),
        "the synchronous replica has every acknowledged write",
    )
}
