//! Damages rows, and plays the part of a server's scrubber: it has the shard rewrite each damaged run.
//!
//! Only a run that another cluster has whole is damaged, so every checker must still hold.

use std::time::Duration;

use replicator::{
    history::HistoryBatch,
    ids::{EventId, RunKey, WorkflowKey},
    io::RequestId,
    task::Category,
    workflow::{
        MutableState,
        copies::{Answers, Candidate, Objection, Remains},
        repair::{Content, Found, Repair, Source},
        state::checked::Outline,
    },
};

use super::{Cluster, Event, World};
use crate::{checkers::Finding, damage::Damage, random::Range, trace::Place};

impl World {
    /// Damages one of a cluster's runs. A run that was rolled back cannot be told from an intact one when it is loaded, so that waits
    /// until nothing writes any more.
    pub(super) fn damage(&mut self, cluster: usize, damage: Damage) {
        if damage == Damage::RollBack && !self.is_healed {
            return self.rollbacks.push(cluster);
        }
        let is_copied = |state: &&std::sync::Arc<MutableState>| {
            let is_same = |other: &Cluster| {
                other.states.get(&state.run).is_some_and(|it| it.digest() == state.digest() && it.is_visible())
            };
            let has_damage =
                |other: &Cluster| other.store.damage.ever.keys().any(|it| it.workflow == state.run.workflow);
            // Buffered events are only in the record.
            let loses_buffer = damage == Damage::ChangeRecord && !state.local.buffered.is_empty();
            !loses_buffer && self.clusters.iter().all(|other| is_same(other) && !has_damage(other))
        };
        let runs = Vec::from_iter(self.clusters[cluster].states.values().filter(is_copied).map(|it| it.run.clone()));
        let here = &mut self.clusters[cluster];
        let Some(run) = runs.get(here.random.index(runs.len().max(1))) else { return };
        let (stored, earlier) = (here.store.run(run).expect("it is stored"), here.store.earlier(run));
        if here.store.damage.inflict(&stored, damage, earlier) {
            let latest = if damage == Damage::RollBack { 0 } else { 3_000 };
            let delay = here.random.duration(Range::millis(0, latest));
            self.coverage.hit("fault: row damaged");
            self.note(
                Place::Cluster(cluster),
                "damages",
                Some(&run.workflow.workflow),
                format_args!("{damage:?} {}", run.run),
            );
            self.after(delay, Event::Scrub(cluster, run.workflow.clone()));
        }
    }

    /// Asks for the repair of a workflow's damaged runs, again and again until all are intact.
    pub(super) fn scrub(&mut self, cluster: usize, workflow: WorkflowKey) {
        let here = &self.clusters[cluster];
        let damaged = here.states.values().filter(|it| it.run.workflow == workflow && here.store.damage.affects(it));
        let damaged = Vec::from_iter(damaged.map(|it| it.run.clone()));
        if !damaged.is_empty() {
            damaged.into_iter().for_each(|run| self.repair(cluster, &run));
            self.after(SCRUB_INTERVAL, Event::Scrub(cluster, workflow));
        }
    }

    fn repair(&mut self, cluster: usize, run: &RunKey) {
        if let Some((owner, repair)) = self.owner_of(cluster, &run.workflow).zip(self.repair_of(cluster, run)) {
            self.coverage.hit("path: repair");
            let (subject, source) = (Some(&run.workflow.workflow), repair.content.as_ref().map(|it| it.source));
            self.note(Place::Cluster(cluster), "repairs", subject, format_args!("{} from {source:?}", run.run));
            let id = RequestId(self.new_id());
            self.drive(owner, |core, now| core.repair(now, id, repair));
        }
    }

    /// `None` while no cluster proves the content.
    fn repair_of(&self, cluster: usize, run: &RunKey) -> Option<Repair> {
        let here = &self.clusters[cluster];
        let (written, shown) = (here.states.get(run)?, here.store.damage.show(here.store.run(run)?));
        let tasks = Vec::from_iter(here.store.tasks().map(|(_, task)| task).filter(|task| task.run == *run));
        let is_in_queue = |category| tasks.iter().filter(move |task| task.kind.category() == category);
        let found = Found {
            given_up: None,
            reset_run: None,
            record: Some(shown.record),
            outline: Outline::read(run, shown.state.clone()).ok(),
            current: here.store.current(&run.workflow),
            items: shown.items.iter().map(|(key, _)| key.clone()).collect(),
            tasks: [Category::Transfer, Category::Divergence, Category::Timer]
                .into_iter()
                .flat_map(|category| is_in_queue(category).map(move |task| (category, task.key)))
                .collect(),
            branches: written.histories.all().iter().map(|it| it.branch.clone()).collect(),
            listed: None,
        };
        let own = MutableState::read(shown).ok().filter(|own| own.local.record_version == written.local.record_version);
        let content = match own {
            Some(state) => {
                Content { events: Some(events(here, &state)), state, source: Source::Own, becomes_current: false }
            }
            None => {
                let peer = self.copy_to_take(cluster, written, found.outline.as_ref())?;
                let state = MutableState::clone(&peer.states[run]);
                Content { events: Some(events(peer, &state)), state, source: Source::Peer, becomes_current: false }
            }
        };
        Some(Repair { run: run.clone(), found, content: Some(content) })
    }

    /// The cluster whose copy a scrubber takes, by what a server can know. `written`: the run as its intact rows have it.
    fn copy_to_take(&self, cluster: usize, written: &MutableState, own: Option<&Outline>) -> Option<&Cluster> {
        let (here, run) = (&self.clusters[cluster], &written.run);
        let (namespace, topology) = (here.records.get(&run.workflow.namespace)?, &here.topology);
        let mut own_nodes = self.nodes.values().filter(|it| it.cluster == cluster);
        let is_sent = own_nodes.all(|node| node.core.lags().all(|lag| lag.tasks == Some(0)));
        let (mut holders, mut copies, mut lacking) = (Vec::new(), Vec::new(), Vec::new());
        for (number, peer) in self.clusters.iter().enumerate().filter(|(number, _)| *number != cluster) {
            let (name, shard) = (peer.topology.current(), self.owner_of(number, &run.workflow));
            let Some(node) = shard.and_then(|owner| self.nodes.get(&owner)).filter(|_| namespace.is_on(name)) else {
                continue;
            };
            let Some(state) = peer.states.get(run) else {
                lacking.push(name);
                continue;
            };
            holders.push(peer);
            copies.push(Candidate::of(name, state, is_sent && node.core.has_applied_all_of(&run.workflow), topology));
        }
        let answers = Answers::new((&copies, &lacking), &run.workflow.workflow, namespace, topology);
        let best = answers.best()?;
        let mut stored_ends = written.histories.all().iter().map(|branch| branch.versions.last().event_id.next());
        let remains = match own {
            Some(_) => Remains::Record,
            None if stored_ends.any(|end| copies[best].end() < end) => Remains::LaterEvents,
            None => Remains::Traces,
        };
        match answers.objection(&copies[best], remains) {
            None => Some(holders[best]),
            // An operator accepts the copy, and knows that nothing was buffered.
            Some(Objection::MayLackBuffer) if written.local.buffered.is_empty() => Some(holders[best]),
            Some(_) => None,
        }
    }

    /// A shard may report only what was damaged.
    pub(super) fn check_damage_report(&mut self, cluster: usize, run: &RunKey) {
        if !self.clusters[cluster].store.damage.ever.contains_key(run) {
            self.report_violation("only damage is reported as damage", Finding::of(run, "it is intact".into()));
        }
    }
}

fn events(cluster: &Cluster, state: &MutableState) -> Vec<Vec<HistoryBatch>> {
    let branches = state.histories.all().iter().map(|history| {
        let batches = cluster.store.history(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
        batches.into_iter().map(|batch| HistoryBatch::from_bytes(batch).expect("a shard wrote it")).collect()
    });
    branches.collect()
}

const SCRUB_INTERVAL: Duration = Duration::from_millis(300);
