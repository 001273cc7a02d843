//! What is read: the shard's own record, its queues, and workflows.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1::ShardRecord;

use super::{
    Shard,
    acknowledged::Acknowledged,
    copies::Memberships,
    recovery::{self, Recoveries},
    slot::{Phase, Slot},
    storage::Wanted,
    work::Work,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, RunKey, ShardId, TaskId, WorkflowKey},
    io::{Failure, Load, LoadId, Loaded, Report, StoredRun, StreamKey, StreamRole},
    namespace::Namespace,
    stream::{Seeds, Source},
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::Feature,
    workflow::{
        MutableState,
        draft::{Changes, Run},
        execution::Phase as RunPhase,
        updates_in_memory::UpdatesInMemory,
        weight::Stored,
    },
};

impl Shard {
    /// The shard is ours, or could not be taken.
    pub(super) fn on_shard_loaded(&mut self, now: Timestamp, leaps: bool, loaded: Loaded) {
        let Loaded::Shard { range, state, life } = loaded else {
            self.chores.acquire = Some(now + RETRY);
            return;
        };
        // An unreadable record is treated as a missing one: peers get tasks again that they may already have.
        let record = ShardRecord::decode(state).unwrap_or_default();
        let written_in = recovery::life_of(&record);
        let is_restored = written_in.is_some_and(|written| written != life) && !planted(Defect::RestoredIsTrusted);
        if is_restored && !leaps {
            return self.acquire_range(true);
        }
        self.storage.become_owned(range);
        if written_in != Some(life) {
            self.chores.record = Some(now);
        }
        self.life = Some(life);
        self.recoveries = Recoveries::of(&record);
        if is_restored {
            // What is in memory is of the store's earlier life.
            self.seeds = Seeds::default();
            self.replication.forget_all();
            self.is_record_read = false;
            self.acknowledged = Acknowledged::default();
        }
        self.replication.restore(&record);
        // What is in memory already is newer than the record.
        if !core::mem::replace(&mut self.is_record_read, true) {
            self.seeds.restore(&record);
            self.memberships = Memberships::of(&record);
            self.acknowledged.restore(&record);
        }
        if is_restored {
            self.recover(now);
        }
        let end = self.storage.drawn_end();
        for reader in record.readers {
            let (cluster, shard) = (ClusterId(reader.cluster_id), ShardId(reader.shard_id));
            let key = StreamKey { cluster, shard, role: StreamRole::Source };
            let acked = TaskId(reader.acked_task_id);
            // The peer may have connected before the record was read, when nothing was known of it.
            let source = self.sources.entry(key).or_insert_with(|| Source::new(key, acked));
            if source.acked < acked {
                // Another host has heard the peer since. What this one heard of its quarantine is out of date.
                (source.acked, source.held_of) = (acked, None);
            }
            source.lacks_some |= reader.lacks_some;
            source.held = source.held.max(TaskId(reader.held_task_id));
            source.features.get_or_insert_with(|| Feature::of_numbers(&reader.features));
            // A stream that was open when the record was written may have stayed open until the shard's last owner was
            // gone.
            source.left = source.left.max(if reader.left == 0 { end } else { TaskId(reader.left) });
        }
        // Everything that an earlier range wrote is only in the store.
        self.replication.forget_memory(TaskId(end.0 - 1));
        self.sources.values_mut().for_each(Source::rewind);
        self.note_features();
        self.read_queue(Category::Transfer, None);
    }

    fn read_queue(&mut self, category: Category, after: Option<TaskKey>) {
        self.storage.read(Wanted::Queue(category), Load::Tasks { category, after, limit: PAGE });
    }

    /// A page of a queue was read.
    pub(super) fn on_queue_loaded(&mut self, now: Timestamp, category: Category, loaded: Loaded) {
        let Loaded::Tasks(tasks) = loaded else {
            // Without its queues the shard would not know which tasks are waiting: take it again.
            self.chores.acquire = Some(now + RETRY);
            self.storage.disown();
            return;
        };
        let last = tasks.last().map(|task: &HistoryTask| task.key).filter(|_| tasks.len() >= PAGE);
        for task in tasks {
            match category {
                Category::Quarantine => self.restore_quarantined(now, task),
                Category::Timer if planted(Defect::TimersAreNotReadBack) => {}
                Category::Tombstone => self.tombstones.add(&task),
                _ => self.queues.add(task),
            }
        }
        match (last, category) {
            (Some(last), _) => self.read_queue(category, Some(last)),
            (None, Category::Transfer) => self.read_queue(Category::Timer, None),
            (None, Category::Timer) => self.read_queue(Category::Quarantine, None),
            (None, Category::Quarantine) => self.read_queue(Category::Tombstone, None),
            (None, _) => self.become_ready(now),
        }
    }

    fn become_ready(&mut self, now: Timestamp) {
        self.queues_read = true;
        self.note_proof(now);
        if let Some(range) = self.storage.range() {
            self.report(Report::Ready { range, tasks: self.queues.len() });
        }
        // Refused tasks of peers that could not be written yet go before what peers send from now on.
        self.retry_due(now);
        let namespaces: Vec<Namespace> = self.namespaces.values().cloned().collect();
        for namespace in namespaces {
            self.note_members(now, namespace.id);
            if !namespace.is_active_in(self.topology.current()) {
                self.leave(now, &namespace);
            } else if self.handovers.holds(namespace.id) {
                // A pause may have begun before the queues were read, which show the runs whose workflow task is
                // started.
                self.write_buffered(now, namespace.id);
            }
            self.offer_all(now, namespace.id);
        }
        // A stream may have opened before the record said who had left.
        self.remind_of_rejoined();
        let parked = self.slots.iter().filter(|(_, slot)| !slot.parked.is_empty()).map(|(key, _)| key.clone());
        for key in parked.collect::<Vec<_>>() {
            self.advance(now, &key);
        }
        self.pump_all();
        self.want_seeds(now);
        self.walk_all();
    }

    /// Ask for what a slot needs.
    pub(super) fn load_slot(&mut self, key: &WorkflowKey, load: Load) {
        let id = self.storage.read(Wanted::Slot(key.clone()), load);
        if let Some(slot) = self.slots.get_mut(key) {
            slot.phase = Phase::Loading(id);
        }
    }

    /// What a slot asked for was read.
    pub(super) fn on_slot_loaded(&mut self, now: Timestamp, id: LoadId, key: &WorkflowKey, loaded: Loaded) {
        let Some(slot) = self.slots.get_mut(key).filter(|slot| slot.phase == Phase::Loading(id)) else { return };
        let problem = match loaded {
            Loaded::Current(stored) => match stored.map(decode).transpose() {
                Ok(run) => {
                    slot.current = run.as_ref().map(|run| run.state.run.run);
                    slot.runs.extend(run.map(|run| (run.state.run.run, Box::new(run))));
                    None
                }
                Err(problem) => return self.on_slot_damaged(now, key, &problem),
            },
            Loaded::NoRuns => {
                slot.absent.extend(slot.parked.iter().flat_map(Work::runs));
                None
            }
            Loaded::Run(Some(stored)) => match decode(stored) {
                // What was read earlier is out of date: another host has had the shard since.
                Ok(run)
                    if run.state.execution.phase == RunPhase::Running && slot.current != Some(run.state.run.run) =>
                {
                    Some(alloc::format!("run {} runs and is not the current one", run.state.run.run))
                }
                Ok(run) => {
                    slot.runs.insert(run.state.run.run, Box::new(run));
                    None
                }
                Err(problem) => return self.on_slot_damaged(now, key, &problem),
            },
            Loaded::Run(None) => {
                slot.absent.extend(slot.missing_run());
                None
            }
            Loaded::Branch { batches, next } => match slot.read_on(&batches, next) {
                Ok(None) => None,
                Ok(Some(load)) => return self.load_slot(key, load),
                Err(problem) => return self.on_stretch_unreadable(now, key, problem),
            },
            Loaded::Failed(problem) if slot.reading.is_some() => return self.on_stretch_unreadable(now, key, problem),
            Loaded::Failed(problem) => Some(problem),
            Loaded::Shard { .. }
            | Loaded::Tasks(_)
            | Loaded::Runs(_)
            | Loaded::Backlog(_)
            | Loaded::PeerHistory(_)
            | Loaded::PeerNotFound => Some("an answer to another question".into()),
        };
        match problem {
            None => {
                slot.phase = Phase::Ready;
                self.advance(now, key);
            }
            Some(problem) => self.on_slot_unreadable(now, key, &problem),
        }
    }

    /// A stretch of history cannot be read. Only the work that needs it waits.
    fn on_stretch_unreadable(&mut self, now: Timestamp, key: &WorkflowKey, problem: String) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        slot.phase = Phase::Ready;
        slot.reading = None;
        match slot.parked.pop_front() {
            Some(Work::Incoming(arrival)) => {
                let reason = alloc::format!("the branch that it belongs to cannot be read: {problem}");
                self.give_up(now, *arrival, reason);
            }
            Some(Work::Request(id, _)) => {
                let failure = Failure::Unavailable(alloc::format!("the history could not be read: {problem}"));
                self.storage.refuse(id, failure);
            }
            Some(Work::Seed(run, to)) => self.on_seed_unreadable(now, run, to, problem),
            // It is still in its queue.
            Some(Work::Task(_)) => _ = self.chores.reapply.get_or_insert(now + REST),
            other => slot.parked.extend(other),
        }
        self.advance(now, key);
    }

    /// What is stored of the workflow is damaged, and trying again does not help. Tasks that peers sent of it go to
    /// quarantine, so that nothing else waits for them.
    fn on_slot_damaged(&mut self, now: Timestamp, key: &WorkflowKey, problem: &str) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        let (arrivals, rest) = core::mem::take(&mut slot.parked).into_iter().partition(is_incoming);
        slot.parked = rest;
        for work in Vec::<Work>::from(arrivals) {
            match work {
                Work::Incoming(arrival) => {
                    let reason = alloc::format!("what is stored of its workflow cannot be read: {problem}");
                    self.give_up(now, *arrival, reason);
                }
                Work::Seed(run, to) => self.on_seed_unreadable(now, run, to, problem.into()),
                Work::Request(..)
                | Work::Task(_)
                | Work::Moved(..)
                | Work::Called(..)
                | Work::Delivered(..)
                | Work::Call(_)
                | Work::Look => {}
            }
        }
        self.on_slot_unreadable(now, key, problem);
    }

    /// Callers are told to try again; the rest is tried again without them.
    fn on_slot_unreadable(&mut self, now: Timestamp, key: &WorkflowKey, problem: &str) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        slot.unload();
        let (requests, rest) = core::mem::take(&mut slot.parked).into_iter().partition(is_request);
        slot.parked = rest;
        self.queue_unwritten(key);
        for work in Vec::<Work>::from(requests) {
            if let Work::Request(id, _) = work {
                let failure = Failure::Unavailable(alloc::format!("the workflow could not be read: {problem}"));
                self.storage.refuse(id, failure);
            }
        }
        if self.slots.get(key).is_some_and(Slot::is_idle) {
            return self.slots.remove(key);
        }
        self.slots.weigh(key);
        if self.slots.get(key).is_some_and(|slot| !slot.parked.is_empty()) {
            self.try_again(now, key);
        }
    }

    /// The shard's record, and the last replication task that is no longer needed, if they are due. Only one record is
    /// written at a time: writes may commit in any order, and the older one might stay.
    pub(super) fn take_record(&mut self, now: Timestamp) -> Option<(Bytes, Option<TaskId>)> {
        if self.chores.record.is_none() || self.storage.writes().any(|flight| flight.record.is_some()) {
            return None;
        }
        self.chores.record = None;
        let replicated = self.replicated(now);
        let replicated = self.replication.delete(replicated);
        let mut record = ShardRecord {
            readers: self.sources.values().map(shard_record_reader).collect(),
            life: self.life.map(|life| Bytes::copy_from_slice(life.as_bytes())).unwrap_or_default(),
            ..ShardRecord::default()
        };
        self.replication.store(&mut record);
        self.seeds.store(&mut record);
        self.recoveries.store(&mut record);
        self.memberships.store(&mut record);
        self.acknowledged.store(&mut record);
        self.chores.acknowledged = None;
        Some((record.encode_to_vec().into(), replicated))
    }

    /// The last replication task that is no longer needed. Every peer has it and those before it; or every connected
    /// peer has them, and the limit for disconnected ones is reached.
    pub(super) fn replicated(&self, now: Timestamp) -> Option<TaskId> {
        let known = self.topology.clusters().filter(|(name, _)| *name != self.topology.current());
        let mut acked: BTreeMap<ClusterId, (TaskId, bool)> = BTreeMap::new();
        for source in self.sources.values() {
            let (least, is_there) = acked.entry(source.key.cluster).or_insert((source.acked, source.is_open));
            (*least, *is_there) = (source.acked.min(*least), *is_there || source.is_open);
        }
        // A peer that never connected has acknowledged nothing, and so has each shard of it.
        let is_heard = |peer: ClusterId, shard: ShardId| {
            self.sources.contains_key(&StreamKey { cluster: peer, shard, role: StreamRole::Source })
        };
        let all_heard = |peer: ClusterId| self.topology.joined(self.id, peer).all(|shard| is_heard(peer, shard));
        let of_peer = |peer: ClusterId| {
            let (least, is_there) = acked.get(&peer).copied().unwrap_or_default();
            (if all_heard(peer) { least } else { TaskId(0) }, is_there)
        };
        let peers: Vec<(TaskId, bool)> = known.map(|(_, id)| of_peer(id)).collect();
        let acked = peers.iter().map(|(least, _)| *least);
        let all = if planted(Defect::LetGoTooEarly) { acked.max() } else { acked.min() }.unwrap_or_default();
        let there = peers.iter().filter(|(_, is_there)| *is_there).map(|(least, _)| *least).min();
        let end = TaskId(self.storage.readable_end().0 - 1);
        let excess = self.replication.excess(now).unwrap_or_default();
        let least = all.max(excess.min(there.unwrap_or(end)));
        (least > TaskId(0)).then_some(least)
    }
}

fn shard_record_reader(source: &Source) -> proto::meridian::persistence::v1::Reader {
    proto::meridian::persistence::v1::Reader {
        cluster_id: source.key.cluster.0,
        shard_id: source.key.shard.0,
        acked_task_id: source.acked.0,
        left: if source.is_open { 0 } else { source.left.0 },
        lacks_some: source.lacks_some,
        held_task_id: source.held.0,
        features: Feature::numbers(source.features.iter().flatten()),
    }
}

fn is_request(work: &Work) -> bool {
    matches!(work, Work::Request(..))
}

fn is_incoming(work: &Work) -> bool {
    matches!(work, Work::Incoming(_) | Work::Seed(..))
}

fn decode(stored: StoredRun) -> Result<Run, alloc::string::String> {
    let key: RunKey = stored.run.clone();
    let rows = Stored::of(&stored.state, &stored.items);
    let state = MutableState::decode(stored).map_err(|error| alloc::format!("run {}: {error}", key.run))?;
    Ok(Run {
        state,
        changes: Changes::default(),
        stored: rows,
        queries: BTreeMap::new(),
        updates: UpdatesInMemory::default(),
        unwritten: Vec::new(),
    })
}

/// Tasks per read of a queue.
const PAGE: usize = 1000;
/// How long inputs of losing branches wait before they are looked at again.
pub(super) const REST: Duration = Duration::from_secs(5);
/// How long to wait before a failed read is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(100);
