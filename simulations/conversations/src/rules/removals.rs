//! A removed run stays removed. It leaves a tombstone if another cluster has it open, and no tombstone without a
//! reason.

use std::{collections::BTreeMap, sync::Arc};

use replicator::{
    ids::RunKey,
    io::Transaction,
    task::{TaskKind, Tombstone},
    time::Timestamp,
    workflow::MutableState,
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::name,
};

use super::{Moment, Rule, Scene, Trouble, peers::is_level};
use crate::stage::{id_of, number_of};

#[derive(Default)]
pub(super) struct Removals {
    /// The last state of each run that each cluster has removed.
    gone: BTreeMap<(usize, RunKey), Arc<MutableState>>,
    /// When each pair of clusters was last connected.
    met: BTreeMap<(usize, usize), Timestamp>,
    /// Whether an operator has skipped a task. Its run then stays unchanged in that cluster.
    has_skipped: bool,
}

impl Rule for Removals {
    fn promise(&self) -> &'static str {
        "what is removed stays removed, and leaves little behind"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, now) = (scene.at, scene.stage.now);
        self.met.extend(scene.stage.peers(at).into_iter().flat_map(|peer| [((at, peer), now), ((peer, at), now)]));
        match *moment {
            _ if scene.past.had(&[Trouble::Restore]) => {}
            Moment::Step("skip", _) => self.has_skipped = true,
            Moment::Committed(transaction, before) => {
                for (_, run) in scene.written(transaction, before).filter(|(old, _)| old.is_none()) {
                    self.gone.remove(&(at, run.run.clone())).map_or(Ok(()), |old| check_return(scene, &old))?;
                }
                for old in before.iter().filter(|old| scene.here().state(&old.run).is_none()) {
                    self.gone.insert((at, old.run.clone()), old.clone());
                    if has_expired(scene, old) {
                        self.check_tombstone(scene, old, tombstone(transaction, old))?;
                    }
                }
            }
            Moment::Settled if !scene.past.deleted.is_empty() && is_level(scene, 100) => self.check_deleted(scene)?,
            _ => {}
        }
        Ok(())
    }
}

impl Removals {
    /// Checks a run that retention has removed.
    fn check_tombstone(&self, scene: Scene<'_>, old: &MutableState, tombstone: Option<&Tombstone>) -> Verdict {
        let (here, awaits) = (scene.here(), tombstone.map_or(&[][..], |it| &it.awaits));
        let versions = old.histories.all().iter().flat_map(|history| history.versions.items());
        let writers = Vec::from_iter(versions.filter_map(|item| here.federation.topology.owner(item.version)));
        for (peer, other) in scene.stage.clusters.iter().enumerate().filter(|(peer, _)| *peer != scene.at) {
            // A peer receives a third cluster's runs from that cluster.
            let is_ours = writers.iter().all(|writer| [scene.at, peer].contains(&number_of(*writer)));
            let is_open = other.state(&old.run).is_some_and(|run| run.is_open());
            let is_removed = here.federation.topology.name_of(id_of(peer)).is_none();
            if is_open && is_ours && !self.has_skipped && (is_removed || !scene.past.had(&[Trouble::Loss])) {
                require(awaits.contains(&id_of(peer)), "a cluster that has the run open will be notified")?;
            }
            let is_later = self.met.get(&(scene.at, peer)).is_some_and(|met| *met < old.execution.start.time);
            if is_later && !scene.past.had(&[Trouble::Change, Trouble::Restart, Trouble::Valve, Trouble::Forgery]) {
                require(!awaits.contains(&id_of(peer)), "nothing is kept for a cluster that never had the run")?;
            }
        }
        let is_connected = |cluster| scene.stage.are_linked(scene.at, number_of(cluster));
        let has_moved = writers.iter().any(|writer| *writer != writers[0]);
        require(tombstone.is_some() || !has_moved, "a run that several clusters wrote leaves a tombstone")?;
        let may_come_late = has_moved
            || here.shard.seeding().any(|(_, from)| is_connected(from.cluster))
            || here.shard.quarantined().any(|task| task.run.workflow == old.run.workflow)
            || scene.past.touched(&["branches", "fetches", "workflows", "writes"]);
        require(tombstone.is_none() || !awaits.is_empty() || may_come_late, "a tombstone has a reason")
    }

    /// A run that a caller deleted is gone everywhere, unless there was a conflict.
    fn check_deleted(&self, scene: Scene<'_>) -> Verdict {
        if scene.past.had(&[Trouble::Change, Trouble::Forgery]) {
            return Ok(());
        }
        let deleted = self.gone.iter().filter(|((at, _), old)| *at == scene.at && !has_expired(scene, old));
        let holder = |run| scene.stage.clusters.iter().position(|other| other.state(run).is_some());
        same("a cluster that has a deleted run", deleted.filter_map(|((_, run), _)| holder(run)).next().map(name), None)
    }
}

/// Whether a run's retention has ended without the run being deleted first.
fn has_expired(scene: Scene<'_>, run: &MutableState) -> bool {
    let is_kept = scene.here().records.get(&run.run.workflow.namespace).is_some_and(|record| !record.is_removed());
    let is_due = run.execution.close().is_some_and(|close| close.delete_after <= scene.stage.now);
    is_kept && is_due && !run.local.is_deleted
}

fn tombstone<'a>(transaction: &'a Transaction, old: &MutableState) -> Option<&'a Tombstone> {
    transaction.tasks.iter().filter(|task| task.run == old.run).find_map(|task| match &task.kind {
        TaskKind::Tombstone(tombstone) => Some(&**tombstone),
        _ => None,
    })
}

/// Checks a removed run that has reappeared. Only a cluster that continued the run, or a resync, may cause that.
fn check_return(scene: Scene<'_>, old: &MutableState) -> Verdict {
    let place = |run: &MutableState| (run.last_write_version(), run.next_event_id());
    let others = scene.stage.clusters.iter().enumerate().filter(|(at, _)| *at != scene.at);
    let went_on = others.filter_map(|(_, other)| other.state(&old.run)).any(|run| place(old) < place(run));
    let is_resent = has_expired(scene, old) && scene.here().shard.seeding().next().is_some();
    require(went_on || is_resent, "a late task does not recreate a removed run")
}
