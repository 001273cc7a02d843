//! The clusters, and the steps that they take.

use std::collections::BTreeSet;

use replicator::{
    ids::{ClusterId, FailoverVersion, NamespaceId, ShardId, StoreIncarnation, TaskId, WorkflowKey},
    stability::{Backup, BarrierId, Round, WriterPosition},
    version::Topology,
};

use crate::store::{Dot, Event, Store, clock, ends, last};

/// A rule of the design. Leaving one out must give a counterexample.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A restored store writes under no version that the lost one may have had.
    VersionFloor,
    /// A run is erased only when it is causally stable.
    Stability,
    /// That takes two barriers.
    SecondBarrier,
    /// A restored store removes the open runs that a peer lacks.
    Sweep,
    /// It does so only if that peer's vector covers their start.
    Vector,
    /// A vector leaves out the task ids that a restore has skipped.
    Gaps,
    /// For a run that was started there, the peer's acknowledgement of its first task is the proof.
    Acknowledgement,
    /// Then every peer resyncs from it.
    ResyncOfPeers,
    /// Rows that a store has lost are copied back.
    AntiEntropy,
}

/// How often each thing may happen.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Bounds {
    /// Decisions of active clusters.
    pub writes: u8,
    /// Forced failovers. No other cluster learns of one, except from the events that it receives.
    pub failovers: u8,
    /// Backups of the first cluster.
    pub backups: u8,
    /// Its restores, each from any of those.
    pub restores: u8,
    /// Rounds of the last cluster, which is the one that erases.
    pub rounds: u8,
    /// Runs whose rows the last cluster loses while it is a standby.
    pub row_losses: u8,
}

/// One configuration of the model.
#[derive(Debug)]
pub struct Replication {
    clusters: usize,
    bounds: Bounds,
    omitted: Option<Rule>,
    topology: Topology,
    workflow: WorkflowKey,
}

/// The state of all clusters.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct State {
    pub(crate) clusters: Vec<Cluster>,
    /// Every event that was ever written.
    pub(crate) written: BTreeSet<Event>,
    /// Whether the last cluster has lost rows, and has not been compared with a peer since.
    pub(crate) is_damaged: bool,
    left: Bounds,
    pub(crate) backups: Vec<Store>,
    /// The runs that a restore has brought back when no store had ever had them.
    pub(crate) runs_from_gaps: BTreeSet<Dot>,
    /// The round in progress, with the events that were stored when it began.
    round: Option<(Round, BTreeSet<Event>)>,
    stable: BTreeSet<Event>,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) store: Store,
    /// Its writes that each peer has yet to apply.
    pub(crate) queue: BTreeSet<(usize, Event)>,
    /// The peers from which it needs a resync.
    pub(crate) sources: BTreeSet<usize>,
    pub(crate) is_recovering: bool,
    /// The incarnation of the backup from which it is recovering.
    backup_incarnation: Option<u8>,
    /// A restored store skips ahead, so this does not go back.
    last_task: u8,
    /// Its last task when the pending barrier request arrived.
    barrier: Option<u8>,
}

/// A step, with the cluster that takes it first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Adds an event to the running run, or starts one.
    Write(usize),
    /// Closes the running run.
    Close(usize),
    /// Closes it and starts another in one transaction, as a reset and continue-as-new do.
    Reset(usize),
    /// Takes the namespace by force.
    FailOver(usize),
    /// Applies the next task of a peer, and fetches what is missing before it.
    Receive(usize, usize),
    /// Gets all runs of a peer.
    Resync(usize, usize),
    /// Receives a barrier request, or responds to it.
    Barrier(usize),
    /// The last cluster begins a round.
    BeginRound,
    /// It erases a closed run.
    Erase((u8, u8)),
    /// It loses the rows of a run.
    LoseRows((u8, u8)),
    /// It compares itself with the first cluster.
    Verify,
    /// The first cluster takes a backup.
    BackUp,
    /// It loses its store, and is restored from one of its backups.
    Restore(usize),
    /// It ends its recovery.
    Resume,
}

impl Replication {
    /// A configuration, with all rules or without one.
    #[must_use]
    pub fn new(clusters: usize, bounds: Bounds, omitted: Option<Rule>) -> Self {
        let topology = Topology::new(INCREMENT.into(), "a".into(), ClusterId(1)).expect("a valid cluster");
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "order".into() };
        Self { clusters, bounds, omitted, topology, workflow }
    }

    pub(crate) fn initial(&self) -> State {
        let mut clusters = vec![Cluster::default(); self.clusters];
        clusters[0].store.version = 1;
        let (written, stable, backups, runs_from_gaps) = Default::default();
        State { clusters, written, is_damaged: false, left: self.bounds, backups, runs_from_gaps, round: None, stable }
    }

    pub(crate) fn candidates(&self, state: &State, all: &mut Vec<Action>) {
        all.extend([Action::BeginRound, Action::Verify, Action::BackUp, Action::Resume]);
        all.extend((0..state.backups.len()).map(Action::Restore));
        for (by, cluster) in state.clusters.iter().enumerate() {
            all.extend(
                [Action::Write, Action::Close, Action::Reset, Action::FailOver, Action::Barrier].map(|it| it(by)),
            );
            all.extend(
                BTreeSet::from_iter(cluster.queue.iter().map(|(to, _)| *to))
                    .into_iter()
                    .map(|to| Action::Receive(to, by)),
            );
            all.extend(cluster.sources.iter().map(|from| Action::Resync(by, *from)));
        }
        let runs = ends(&state.clusters[self.clusters - 1].store.events);
        all.extend(runs.flat_map(|end| [Action::Erase(end.run), Action::LoseRows(end.run)]));
    }

    /// The state after a step, if the step is possible.
    pub(crate) fn step(&self, before: &State, action: Action) -> Option<State> {
        let (eraser, mut left) = (self.clusters - 1, before.left);
        match action {
            Action::Write(_) | Action::Close(_) | Action::Reset(_) => left.writes = left.writes.checked_sub(1)?,
            Action::FailOver(_) => left.failovers = left.failovers.checked_sub(1)?,
            Action::BeginRound => left.rounds = left.rounds.checked_sub(1)?,
            Action::Restore(_) => left.restores = left.restores.checked_sub(1)?,
            Action::LoseRows(_) => left.row_losses = left.row_losses.checked_sub(1)?,
            Action::BackUp => left.backups = left.backups.checked_sub(1).filter(|_| 0 < left.restores)?,
            Action::Barrier(by) => require(before.round.as_ref()?.0.awaited().any(|it| it == address(by)))?,
            Action::Resume => require(before.clusters[0].is_recovering && before.clusters[0].sources.is_empty())?,
            Action::Verify => require(before.is_damaged)?,
            Action::Receive(..) | Action::Resync(..) | Action::Erase(_) => {}
        }
        let mut state = State { left, ..before.clone() };
        match action {
            Action::Write(by) => state.decide(by, false)?,
            Action::Close(by) => state.decide(by, true)?,
            Action::Reset(by) => state.decide(by, true).and_then(|()| state.decide(by, false))?,
            Action::FailOver(to) => state.fail_over(to),
            Action::Receive(by, from) => state.receive(by, from),
            Action::Resync(by, from) => state.resync(by, from),
            Action::Barrier(by) => self.pass_barrier(&mut state, by)?,
            Action::BeginRound => state.begin_round()?,
            Action::Erase(run) => {
                let store = &mut state.clusters[eraser].store;
                let is_stable = store.events.difference(&state.stable).all(|event| event.run != run);
                require(last(&store.events, run)?.is_close && (is_stable || !self.has(Rule::Stability)))?;
                store.erase(run);
            }
            Action::LoseRows(run) => {
                state.clusters[eraser].store.erase(run);
                state.is_damaged = true;
            }
            Action::Verify => {
                state.is_damaged = false;
                state.clusters[eraser].sources.extend(self.has(Rule::AntiEntropy).then_some(0));
            }
            Action::BackUp => state.backups.push(state.clusters[0].store.clone()),
            Action::Restore(backup) => state.restore(backup, self.has(Rule::Gaps)),
            Action::Resume => self.resume(&mut state),
        }
        Some(state)
    }

    /// Whether a store's vector covers an event in a backup of the first cluster, which was taken in this incarnation.
    pub(crate) fn covers(&self, store: &Store, dot: Dot, backup_incarnation: Option<u8>) -> bool {
        let backup = Backup { cluster: address(0).0, incarnation: backup_incarnation.map(incarnation) };
        store.vector.covers(&self.topology, &self.workflow, (clock(dot).version, clock(dot).task), backup)
    }

    fn pass_barrier(&self, state: &mut State, by: usize) -> Option<()> {
        let Some(through) = state.clusters[by].barrier.take() else {
            state.clusters[by].barrier = Some(state.clusters[by].last_task);
            return Some(());
        };
        let cluster = &state.clusters[by];
        require(!cluster.is_recovering && cluster.queue.iter().all(|(_, event)| through < event.dot.1))?;
        require(cluster.sources.is_empty() && state.clusters.iter().all(|peer| !peer.sources.contains(&by)))?;
        let position = WriterPosition {
            incarnation: Some(incarnation(cluster.store.incarnation)),
            below: TaskId(through.into()).next(),
            gaps: cluster.store.gaps.clone(),
        };
        let (round, events) = state.round.as_mut()?;
        let result = round.on_response(address(by), round.barrier(), position);
        if result.is_some() || !self.has(Rule::SecondBarrier) && round.barrier() != FIRST_BARRIER {
            (state.stable, state.round) = (events.clone(), None);
        }
        let version = FailoverVersion(state.highest_version().into());
        for (writer, position) in result.into_iter().flat_map(|it| it.writers) {
            state.clusters.last_mut()?.store.vector.advance(&self.topology, writer, version, position);
        }
        Some(())
    }

    fn resume(&self, state: &mut State) {
        let (restored, peers) = state.clusters.split_first_mut().expect("there are clusters");
        let backup_incarnation = restored.backup_incarnation.take();
        let has_had = |peer: &Store, run| {
            self.covers(peer, run, backup_incarnation)
                || peer.acknowledged_starts.contains(&run) && self.has(Rule::Acknowledgement)
        };
        let has_erased =
            |peer: &Store, run| last(&peer.events, run).is_none() && (has_had(peer, run) || !self.has(Rule::Vector));
        for end in Vec::from_iter(ends(&restored.store.events).filter(|end| !end.is_close && self.has(Rule::Sweep))) {
            if peers.iter().any(|peer| has_erased(&peer.store, end.run)) {
                restored.store.erase(end.run);
            }
        }
        peers.iter_mut().for_each(|peer| peer.sources.extend(self.has(Rule::ResyncOfPeers).then_some(0)));
        restored.is_recovering = false;
        if self.has(Rule::VersionFloor) {
            let is_active = peers.iter().all(|peer| peer.store.version < restored.store.version);
            state.clusters[0].store.floor = state.highest_version() + 1;
            if is_active {
                state.fail_over(0);
            }
        }
    }

    fn has(&self, rule: Rule) -> bool {
        self.omitted != Some(rule)
    }
}

impl State {
    fn decide(&mut self, by: usize, is_close: bool) -> Option<()> {
        let store = &self.clusters[by].store;
        let (version, running) = (store.version, store.running());
        require(self.may_write_under(by, version) && store.twin.last().is_none_or(|it| it.dot.0 <= version))?;
        require(running.is_some() || !is_close)?;
        self.write(by, version, running, is_close);
        Some(())
    }

    fn may_write_under(&self, by: usize, version: u8) -> bool {
        let cluster = &self.clusters[by];
        usize::from(version % INCREMENT) == by + 1 && cluster.store.floor <= version && !cluster.is_recovering
    }

    fn write(&mut self, by: usize, version: u8, after: Option<Event>, is_close: bool) {
        let (peers, cluster) = ((0..self.clusters.len()).filter(|peer| *peer != by), &mut self.clusters[by]);
        cluster.last_task += 1;
        cluster.store.last_task = cluster.last_task;
        let dot = (version, cluster.last_task);
        let (run, id) = after.map_or((dot, 1), |after| (after.run, after.id + 1));
        let event = Event { dot, run, id, is_close };
        cluster.queue.extend(peers.map(|peer| (peer, event)));
        cluster.store.apply(run, [event].into_iter());
        self.written.insert(event);
    }

    fn highest_version(&self) -> u8 {
        let versions = self.clusters.iter().map(|cluster| cluster.store.version);
        versions.chain(self.written.last().map(|event| event.dot.0)).max().unwrap_or(0)
    }

    fn fail_over(&mut self, to: usize) {
        self.clusters[to].store.version = (self.highest_version() / INCREMENT + 1) * INCREMENT + to as u8 + 1;
    }

    fn receive(&mut self, by: usize, from: usize) {
        let sender = &mut self.clusters[from];
        let next = *sender
            .queue
            .iter()
            .filter(|(to, _)| *to == by)
            .min_by_key(|(_, event)| event.dot.1)
            .expect("a task waits");
        sender.queue.remove(&next);
        let (_, event) = next;
        let is_before = |it: &&Event| it.run == event.run && it.dot < event.dot && it.id < event.id && !it.is_close;
        let events = Vec::from_iter(sender.store.events.iter().filter(is_before).copied().chain([event]));
        // Only a second backup can have a run that was started in a gap.
        if from == 0 && event.dot == event.run && 0 < self.left.backups + self.backups.len().saturating_sub(1) as u8 {
            self.clusters[by].store.acknowledged_starts.extend((!self.backups.is_empty()).then_some(event.run));
        }
        self.apply(by, event.run, &events);
    }

    fn resync(&mut self, by: usize, from: usize) {
        self.clusters[by].sources.remove(&from);
        let Store { events, twin, .. } = self.clusters[from].store.clone();
        for end in ends(&events) {
            self.apply(by, end.run, &Vec::from_iter(events.iter().copied().filter(|event| event.run == end.run)));
        }
        self.clusters[by].store.twin.extend(twin);
    }

    /// The writer of a run that loses terminates it.
    fn apply(&mut self, by: usize, run: Dot, events: &[Event]) {
        let loser = self.clusters[by].store.apply(run, events.iter().copied());
        let is_older = |loser: &Event| events.iter().any(|event| loser.dot.0 < event.dot.0);
        if let Some(loser) = loser.filter(|loser| is_older(loser) && self.may_write_under(by, loser.dot.0)) {
            self.write(by, loser.dot.0, Some(loser), true);
        }
    }

    fn begin_round(&mut self) -> Option<()> {
        let events = self.clusters.last()?.store.events.clone();
        require(self.round.is_none() && ends(&events).any(|end| end.is_close))?;
        self.round = Some((Round::new(FIRST_BARRIER, (0..self.clusters.len()).map(address)), events));
        Some(())
    }

    fn restore(&mut self, backup: usize, records_gap: bool) {
        let (lost, mut store) = (&self.clusters[0], self.backups[backup].clone());
        let (sources, last_task) = ((1..self.clusters.len()).collect(), lost.last_task);
        let backup_incarnation = Some(std::mem::replace(&mut store.incarnation, lost.store.incarnation + 1));
        let is_unknown = |run: &Dot| self.clusters.iter().all(|it| last(&it.store.twin, *run).is_none());
        self.runs_from_gaps.extend(store.events.iter().map(|event| event.run).filter(is_unknown));
        if records_gap {
            store.gaps.add(TaskId(store.last_task.into()).next()..TaskId(last_task.into()).next());
        }
        if self.left.restores == 0 {
            (self.backups, self.left.backups) = (Vec::new(), 0);
        }
        // A recovering cluster sends no resync.
        self.clusters.iter_mut().for_each(|peer| peer.sources.clear());
        self.clusters[0] =
            Cluster { store, sources, last_task, is_recovering: true, backup_incarnation, ..Cluster::default() };
    }
}

fn incarnation(restores: u8) -> StoreIncarnation {
    StoreIncarnation::from_number(i64::from(restores) + 1)
}

fn address(cluster: usize) -> (ClusterId, ShardId) {
    (ClusterId(cluster as i32 + 1), ShardId(1))
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

const INCREMENT: u8 = 10;
const FIRST_BARRIER: BarrierId = BarrierId { task: TaskId(0), serial: 0 };
