//! Graceful failovers: the core's real state machine, in the active cluster. Its writes take time, the new side is
//! queried over the network, and the process that drives it may crash.

use std::time::Duration;

use replicator::{
    ids::{NamespaceId, ShardId},
    io::HandoverProgress,
    namespace::{
        Change, Federation, Handover, HandoverParams, Outcome, Refusal, Step,
        handover::{Stage, change},
    },
    placement::{IdSet, VersionMap},
    version::FailoverVersion,
};

use super::{Event, World, cluster_named, number_of};
use crate::{
    checkers::Observation,
    network::SendOutcome,
    random::Range,
    trace::{Place, name},
};

/// A handover in progress.
pub(super) struct Running {
    /// Distinguishes it from other handovers of the same namespace.
    id: u64,
    /// The cluster that drives it.
    cluster: usize,
    terms: HandoverParams,
    core: Handover,
    /// Whether an operator has aborted it.
    is_aborted: bool,
}

/// An event of a handover.
pub(super) enum HandoverEvent {
    /// A shard reports its progress.
    Progress(ShardId, HandoverProgress),
    /// The handover's write reaches the store.
    Write(Step),
    /// The new side is asked whether it is ready.
    AskNewSide,
    /// The new side reports that it is ready, or what it lacks.
    NewSide(Result<(), String>),
    /// The new side is asked whether it has this version.
    AskVersion(FailoverVersion),
    /// The new side confirms the version.
    Confirmed,
    /// Time has passed.
    Tick,
}

impl World {
    /// An operator starts a handover in the first other cluster that has some of these IDs.
    pub(super) fn hand_namespace_over(&mut self, number: usize, ids: &IdSet, to: usize) {
        let tracked = &self.namespaces[number];
        if tracked.is_removed || self.awaits_copy(to) {
            return;
        }
        let Some(source) = tracked.placement.clusters_of(ids).into_iter().find(|it| it.as_str() != name(to)) else {
            return;
        };
        let (id, cluster, ids) =
            (tracked.id, cluster_named(&source), ids.intersection(&tracked.placement.share_of(&source)));
        let here = &self.clusters[cluster];
        let Some(record) = here.records.get(&id).filter(|_| here.is_up && !self.handovers.contains_key(&number)) else {
            return;
        };
        let to = name(to).into();
        if change::check(record, &ids, &to, &Federation::standalone(here.topology.clone())).is_err() {
            return;
        }
        let terms = HandoverParams {
            to,
            version: record.placement.version_of(&ids),
            ids,
            shards: self.plan.shards[cluster],
            catch_up: CATCH_UP_TIMEOUT,
            max_pause: MAX_PAUSE,
        };
        let core = Handover::new(self.local_time(cluster), terms.clone());
        let running = Running { id: self.new_id(), cluster, terms, core, is_aborted: false };
        self.after(TICK, Event::Handover(number, running.id, HandoverEvent::Tick));
        self.handovers.insert(number, running);
        self.advance_handover(number);
    }

    /// An operator aborts a handover.
    pub(super) fn abort_handover(&mut self, number: usize) {
        if let Some(running) = self.handovers.get_mut(&number) {
            running.core.abort();
            running.is_aborted = true;
            self.advance_handover(number);
        }
    }

    /// A shard reports its progress.
    pub(super) fn on_progress(&mut self, cluster: usize, shard: ShardId, id: NamespaceId, progress: HandoverProgress) {
        let Some(number) = self.namespace_number(id) else { return };
        if let Some(running) = self.handovers.get(&number).filter(|running| running.cluster == cluster) {
            let event = HandoverEvent::Progress(shard, progress);
            self.after(Duration::ZERO, Event::Handover(number, running.id, event));
        }
    }

    /// Notifies the handover that a cluster's record of the namespace has changed.
    pub(super) fn notify_handover(&mut self, cluster: usize, id: NamespaceId) {
        let Some(number) = self.namespace_number(id) else { return };
        let placement = &self.clusters[cluster].records[&id].placement;
        if let Some(running) = self.handovers.get_mut(&number).filter(|running| running.cluster == cluster) {
            running.core.handle_version(placement.version_of(&running.terms.ids));
            self.advance_handover(number);
        }
    }

    /// The cluster that drives a handover, if it is still in progress.
    pub(super) fn driver_of(&self, number: usize, id: u64) -> Option<usize> {
        self.handovers.get(&number).filter(|running| running.id == id).map(|running| running.cluster)
    }

    pub(super) fn on_handover(&mut self, number: usize, id: u64, event: HandoverEvent) {
        let Some(cluster) = self.driver_of(number, id) else { return };
        let now = self.local_time(cluster);
        let written = match &event {
            HandoverEvent::Write(step) => Some(self.write_step(number, cluster, step)),
            _ => None,
        };
        let Some(running) = self.handovers.get_mut(&number) else { return };
        match event {
            HandoverEvent::Progress(shard, HandoverProgress::NearlyCaughtUp) => {
                running.core.handle_nearly_caught_up(now, shard)
            }
            HandoverEvent::Progress(shard, HandoverProgress::Drained) => running.core.handle_drained(shard),
            HandoverEvent::Write(_) => {
                running.core.handle_written(now, written.unwrap_or_else(|| Err("nothing".into())))
            }
            HandoverEvent::AskNewSide => return self.ask_readiness(number),
            HandoverEvent::NewSide(ready) => {
                let is_asked_again = ready.is_err();
                running.core.handle_target_readiness(now, ready);
                if is_asked_again {
                    self.after(RETRY_DELAY, Event::Handover(number, id, HandoverEvent::AskNewSide));
                }
            }
            HandoverEvent::AskVersion(version) => return self.ask_version(number, version),
            HandoverEvent::Confirmed => running.core.handle_confirmed(now),
            HandoverEvent::Tick => {
                running.core.handle_timeout(now);
                self.after(TICK, Event::Handover(number, id, HandoverEvent::Tick));
            }
        }
        self.advance_handover(number);
    }

    /// Executes the steps that are due.
    fn advance_handover(&mut self, number: usize) {
        let namespace = self.namespaces[number].id;
        while let Some(running) = self.handovers.get_mut(&number) {
            let Some(step) = running.core.poll_step() else { break };
            let (id, cluster, to) = (running.id, running.cluster, running.terms.to.clone());
            self.note(
                Place::Cluster(cluster),
                "handover",
                None,
                format_args!("of namespace {number} to {to}: {step:?}"),
            );
            match step {
                Step::Watch => {
                    for owner in self.clusters[cluster].owners.clone().into_iter().flatten() {
                        self.drive(owner, |core, _| core.watch_handover(namespace, to.clone()));
                    }
                }
                Step::CheckTarget => self.after(Duration::ZERO, Event::Handover(number, id, HandoverEvent::AskNewSide)),
                Step::Confirm { version } => {
                    self.after(Duration::ZERO, Event::Handover(number, id, HandoverEvent::AskVersion(version)));
                }
                step => {
                    let time = self.random.namespaces.duration(WRITE_LATENCY);
                    self.after(time, Event::Handover(number, id, HandoverEvent::Write(step)));
                }
            }
        }
        let over = self.handovers.get(&number).map(|running| running.core.stage());
        if let Some(Stage::Finished(outcome)) = over {
            self.end_handover(number, &outcome);
        }
    }

    fn end_handover(&mut self, number: usize, outcome: &Outcome) {
        let Some(running) = self.handovers.remove(&number) else { return };
        let place = Place::Cluster(running.cluster);
        self.note(place, "handover", None, format_args!("of namespace {number}: {outcome:?}"));
        if !running.is_aborted {
            self.check_handover(outcome);
        }
        self.coverage.hit(match outcome {
            Outcome::Completed { .. } => "path: handover, completed",
            Outcome::Abandoned { .. } => "path: handover, abandoned",
            Outcome::TakenBack { .. } => "path: handover, taken back",
            Outcome::Superseded { .. } => "path: handover, superseded",
        });
    }

    /// Applies a handover's write, validated against the current record.
    fn write_step(&mut self, number: usize, cluster: usize, step: &Step) -> Result<FailoverVersion, String> {
        let (id, now) = (self.namespaces[number].id, self.local_time(cluster));
        let terms = self.handovers[&number].terms.clone();
        let here = &mut self.clusters[cluster];
        let federation = Federation::standalone(here.topology.clone());
        let record = here.records.get_mut(&id).ok_or("there is no such namespace")?;
        let decided: Result<Change, Refusal> = match step {
            Step::PauseWrites { until } => {
                change::pause_writes(record, &terms.ids, &terms.to, terms.version, *until, &federation)
            }
            Step::Switch { before } => {
                change::switch(record, &terms.ids, &terms.to, terms.version, now, *before, &federation)
            }
            Step::TakeBack { version } => change::take_back(record, &terms.ids, *version, now, &federation),
            Step::Release => Ok(change::release(record)),
            Step::Watch | Step::CheckTarget | Step::Confirm { .. } => return Err("nothing is written".into()),
        };
        let Change { namespace, publish } = decided.map_err(|refusal| refusal.to_string())?;
        let version = namespace.placement.version_of(&terms.ids);
        self.namespaces[number].track(&namespace, self.now);
        *record = namespace;
        match step {
            Step::PauseWrites { until } => self.after(until.since(now), Event::EndPause(cluster, number)),
            Step::Switch { .. } => self.cut_off(number, cluster),
            Step::TakeBack { .. } => self.observe(&Observation::ConflictsPossible { namespace: id }),
            _ => {}
        }
        self.announce(cluster, id);
        if publish.is_some() {
            self.publish(cluster, number);
        }
        Ok(version)
    }

    /// Cuts the link at the switch, if the plan says so.
    fn cut_off(&mut self, number: usize, cluster: usize) {
        let Some(time) = self.cut_at_switch.remove(&number).filter(|_| !self.is_healed) else { return };
        let to = self.namespaces[number]
            .placement
            .clusters_of(&self.handovers[&number].terms.ids)
            .first()
            .map_or(cluster, cluster_named);
        self.coverage.hit("fault: link cut at a switchover");
        for (one, other) in [(cluster, to), (to, cluster)] {
            self.network.cut(one, other, self.now + time);
        }
    }

    /// Asks the new side to confirm a version, and retries until it does.
    fn ask_version(&mut self, number: usize, version: FailoverVersion) {
        let id = self.handovers[&number].id;
        let (to, round_trip) = self.round_trip_to_new_side(number);
        let new_side = &self.clusters[to];
        let record = new_side.records.get(&self.namespaces[number].id).filter(|_| new_side.is_up);
        let switched = VersionMap::uniform(version).only(&self.handovers[&number].terms.ids);
        let knows = record.is_some_and(|record| record.placement.versions().covers(&switched));
        match round_trip.filter(|_| knows) {
            Some(time) => self.after(time, Event::Handover(number, id, HandoverEvent::Confirmed)),
            None => self.after(RETRY_DELAY, Event::Handover(number, id, HandoverEvent::AskVersion(version))),
        }
    }

    /// Asks the new side whether it lacks anything that this cluster cannot send it.
    fn ask_readiness(&mut self, number: usize) {
        let running = &self.handovers[&number];
        let (id, versions) =
            (running.id, self.clusters[running.cluster].records[&self.namespaces[number].id].placement.versions());
        let (to, round_trip) = self.round_trip_to_new_side(number);
        let Some(time) = round_trip else {
            return self.after(RETRY_DELAY, Event::Handover(number, id, HandoverEvent::AskNewSide));
        };
        let ready = self.lacks(to, self.namespaces[number].id, &versions).map_or(Ok(()), Err);
        self.after(time, Event::Handover(number, id, HandoverEvent::NewSide(ready)));
    }

    /// The new side, and the round-trip time to it unless a message is lost.
    fn round_trip_to_new_side(&mut self, number: usize) -> (usize, Option<Duration>) {
        let running = &self.handovers[&number];
        let cluster = running.cluster;
        let to = number_of(self.clusters[cluster].topology.id_of(&running.terms.to).expect("a known cluster"));
        let there = self.network.send(self.now, cluster, to);
        let back = self.network.send(self.now, to, cluster);
        match (there, back) {
            (SendOutcome::Deliver(there), SendOutcome::Deliver(back)) if !self.are_disconnected(cluster, to) => {
                (to, Some(there + back))
            }
            _ => (to, None),
        }
    }

    fn lacks(&self, cluster: usize, id: NamespaceId, versions: &VersionMap) -> Option<String> {
        let here = &self.clusters[cluster];
        if !here.is_up || here.records.get(&id).is_none_or(|record| !record.placement.versions().covers(versions)) {
            return Some("the version".into());
        }
        let owners = here.owners.iter().map(|owner| owner.and_then(|owner| self.nodes.get(&owner)));
        owners.into_iter().find_map(|node| {
            let Some(core) = node.map(|node| &node.core).filter(|core| core.is_ready()) else {
                return Some("a shard".into());
            };
            if node.is_none_or(|node| node.namespace_versions.get(&id).is_none_or(|known| !known.covers(versions))) {
                return Some("the version in a shard".into());
            }
            if core.quarantined().any(|quarantined| quarantined.run.workflow.namespace == id) || !core.is_synced(id) {
                return Some("quarantined tasks, or a pending resync".into());
            }
            let missing_peers = core.unquiesced_peers(id);
            (!missing_peers.is_empty()).then(|| format!("what {missing_peers:?} wrote"))
        })
    }

    /// Drops the handovers of a cluster whose process has ended.
    pub(super) fn forget_handovers(&mut self, cluster: usize) {
        self.handovers.retain(|_, running| running.cluster != cluster);
    }

    /// Resumes writes if their pause has expired and was not released.
    pub(super) fn end_pause(&mut self, cluster: usize, number: usize) {
        let (id, now) = (self.namespaces[number].id, self.local_time(cluster));
        let here = &mut self.clusters[cluster];
        let Some(record) = here.records.get_mut(&id).filter(|_| here.is_up) else { return };
        match record.replication_state.pause().map(|pause| pause.until) {
            Some(until) if until <= now => {
                *record = change::release(record).namespace;
                self.announce(cluster, id);
            }
            Some(until) => self.after(until.since(now), Event::EndPause(cluster, number)),
            None => {}
        }
    }

    /// A starting process releases the write pauses that an earlier process left behind.
    pub(super) fn release_orphans(&mut self, cluster: usize) {
        for record in self.clusters[cluster].records.values_mut() {
            if record.replication_state.pause().is_some_and(|pause| pause.to.is_some()) {
                *record = change::release(record).namespace;
            }
        }
    }
}

/// The time until a handover's write is durable.
const WRITE_LATENCY: Range = Range::millis(1, 20);
/// How long the new side may take to nearly catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long writes may be paused.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// How often a handover checks its timeouts.
const TICK: Duration = Duration::from_millis(50);
/// The delay before the new side is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
