//! The shard.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

use proto::temporal::api::enums::v1::ResourceExhaustedCause;

use super::{
    acknowledged::Acknowledged,
    archiving::Archiving,
    calls::Calls,
    confirmations::Confirmations,
    copies::Memberships,
    couriers::Couriers,
    gates::Gates,
    handover::{self, Handovers},
    loading::RETRY,
    quarantine::Quarantine,
    reapplications::Reapplications,
    recovery::Recoveries,
    resending::Seeders,
    slot::{Phase, Slot},
    slots::Slots,
    storage::{Storage, Wanted},
    tombstones::Tombstones,
    unknown_namespaces::UnknownNamespaces,
    work::Work,
};
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    ids::{Life, NamespaceId, ShardId, TaskId, WorkflowKey},
    io::{CommitOutcome, Failure, Lag, LoadId, Loaded, Output, Report, Request, RequestId, StreamKey, TransactionId},
    namespace::Namespace,
    nexus::Endpoints,
    queue::Queues,
    routing::Routings,
    stream::{BacklogLimit, ReplicationQueue, Seeds, Source, Target},
    time::Timestamp,
    version::{Announced, Topology},
    workflow::limits::Limits,
};

/// A fixed partition of workflows, and the endpoint of replication streams: one state machine.
///
/// Four kinds of method, as in every sans-IO core:
///
/// - `handle_*` take what happened in the world: a request, the answer to a read or write, a frame, a changed
///   namespace, the passing of time;
/// - `acquire`, `release`, `doubt` and `offer_again` are what the shard's owner wants;
/// - `poll_output` and `poll_timeout` are what the shard wants: after every input the owner takes all outputs, and then
///   reads the timeout;
/// - methods with a noun as their name only read.
///
/// Every method that decides takes `now`; the shard never asks for the time.
#[derive(Debug)]
pub struct Shard {
    /// Which shard.
    pub(super) id: ShardId,
    /// The clusters.
    pub(super) topology: Topology,
    /// Source of ids.
    pub(super) entropy: Entropy,
    /// Whether it is ours, what is being read and written, and the outputs.
    pub(super) storage: Storage,
    /// The namespaces, as far as this shard has heard of them.
    pub(super) namespaces: BTreeMap<NamespaceId, Namespace>,
    /// How large runs may grow.
    pub(super) limits: Arc<Limits>,
    /// The Nexus endpoints that runs may call.
    pub(super) endpoints: Arc<Endpoints>,
    /// The worker deployments of the namespaces.
    pub(super) routings: Arc<Routings>,
    /// The workflows in memory.
    pub(super) slots: Slots,
    /// Waiting tasks.
    pub(super) queues: Queues,
    /// Whether the queues hold all that the store does.
    pub(super) queues_read: bool,
    /// Peers' tasks that could not be applied.
    pub(super) quarantine: Quarantine,
    /// Runs that were removed.
    pub(super) tombstones: Tombstones,
    /// Clusters that may still have a copy of them.
    pub(super) memberships: Memberships,
    /// How far peers' tasks were acknowledged.
    pub(super) acknowledged: Acknowledged,
    /// The tasks that are kept for peers.
    pub(super) replication: ReplicationQueue,
    /// When replication tasks were last sent.
    pub(super) pumped: Timestamp,
    /// What workflows want of others.
    pub(super) calls: Calls,
    /// Requests to Nexus handlers and to the receivers of callbacks.
    pub(super) couriers: Couriers,
    /// Closed runs on their way to the archives.
    pub(super) archiving: Archiving,
    /// What peers know.
    pub(super) announced: Announced,
    /// The streams on which we send.
    pub(super) sources: BTreeMap<StreamKey, Source>,
    /// The streams on which we receive.
    pub(super) targets: BTreeMap<StreamKey, Target>,
    /// The full resends that peers' shards asked for.
    pub(super) seeders: Seeders,
    /// The full resends that this shard needs. Until its record is read, those that an earlier host noted are missing.
    pub(super) seeds: Seeds,
    /// Whether the shard's record was read once.
    pub(super) is_record_read: bool,
    /// Namespaces that wait because the store was restored from a backup.
    pub(super) recoveries: Recoveries,
    /// Until when the inputs of losing branches wait for the full resend of a namespace.
    pub(super) reapplications: Reapplications,
    /// Which life of the store this is, if it was read.
    pub(super) life: Option<Life>,
    /// Watermarks of peers that have deleted tasks that we lack. They count once the request for a full resend is
    /// stored.
    pub(super) gaps: Vec<(StreamKey, TaskId)>,
    /// Namespaces that have just moved, and what that leaves to wait for and to say.
    pub(super) gates: Gates,
    /// Namespaces that are active here and are being handed over.
    pub(super) handovers: Handovers,
    /// Answers that wait until another cluster has what they promise.
    pub(super) confirmations: Confirmations,
    /// Peers' tasks of namespaces that are not known here yet.
    pub(super) unknown: UnknownNamespaces,
    /// Slots whose read or write failed, by when to try again.
    pub(super) retries: BTreeSet<(Timestamp, WorkflowKey)>,
    /// What is done after a while, and not because of an event.
    pub(super) chores: Chores,
    /// Whether other hosts may take the shard without notice.
    pub(super) has_rivals: bool,
}

/// What of a shard's workflows is in memory.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Cache {
    /// How many.
    pub workflows: usize,
    /// About how many bytes they take.
    pub bytes: usize,
    /// How many were dropped to make room, so far.
    pub evicted: u64,
}

/// When each chore is due.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Chores {
    /// Send acknowledgements.
    pub(super) ack: Option<Timestamp>,
    /// Store how far peers are.
    pub(super) record: Option<Timestamp>,
    /// Store what was acknowledged to peers.
    pub(super) acknowledged: Option<Timestamp>,
    /// Send replication tasks that were written since the last time, or could not be read.
    pub(super) pump: Option<Timestamp>,
    /// Look again at inputs of losing branches.
    pub(super) reapply: Option<Timestamp>,
    /// Let namespaces of a restored store go on, though some tasks are still in quarantine.
    pub(super) recover: Option<Timestamp>,
    /// Read runs again that could not be read for a full resend.
    pub(super) unread: Option<Timestamp>,
    /// Drop tasks of namespaces that are not known.
    pub(super) unknown: Option<Timestamp>,
    /// Take the shard, because the last attempt failed.
    pub(super) acquire: Option<Timestamp>,
    /// Write something, to learn whether the shard is still ours.
    pub(super) proof: Option<Timestamp>,
}

impl Shard {
    /// A shard that is not owned yet. `seed` feeds every id it will draw.
    #[must_use]
    pub fn new(id: ShardId, topology: Topology, seed: u64) -> Self {
        Self {
            id,
            topology,
            entropy: Entropy::new(seed),
            storage: Storage::new(id),
            namespaces: BTreeMap::new(),
            limits: Arc::default(),
            endpoints: Arc::default(),
            routings: Arc::default(),
            slots: Slots::new(),
            queues: Queues::default(),
            queues_read: false,
            quarantine: Quarantine::default(),
            tombstones: Tombstones::default(),
            memberships: Memberships::default(),
            acknowledged: Acknowledged::default(),
            replication: ReplicationQueue::default(),
            pumped: Timestamp::ZERO,
            calls: Calls::default(),
            couriers: Couriers::default(),
            archiving: Archiving::default(),
            announced: Announced::default(),
            sources: BTreeMap::new(),
            targets: BTreeMap::new(),
            seeders: Seeders::default(),
            seeds: Seeds::default(),
            is_record_read: false,
            recoveries: Recoveries::default(),
            reapplications: Reapplications::default(),
            life: None,
            gaps: Vec::new(),
            gates: Gates::default(),
            handovers: Handovers::default(),
            confirmations: Confirmations::default(),
            unknown: UnknownNamespaces::default(),
            retries: BTreeSet::new(),
            chores: Chores::default(),
            has_rivals: false,
        }
    }

    /// Keep so much of the replication queue for a disconnected peer, and no more.
    #[must_use]
    pub fn with_backlog_limit(mut self, limit: BacklogLimit) -> Self {
        self.replication.limit(limit);
        self
    }

    /// Other hosts may take the shard without notice. So a shard that has nothing to write writes its record now and
    /// then. Otherwise it would not learn that it was taken, nor hear of what the new owner schedules.
    #[must_use]
    pub fn with_rivals(self) -> Self {
        Self { has_rivals: true, ..self }
    }

    /// Limit how large runs may grow. The limit holds from a run's next change on, and only where this cluster decides.
    pub fn limit_runs(&mut self, limits: Arc<Limits>) {
        self.limits = limits;
    }

    /// Limit the bytes that workflows take in memory. Workflows at which something waits stay regardless.
    pub fn limit_cache(&mut self, bytes: usize) {
        self.slots.limit(bytes);
    }

    /// Limit the bytes that the newest replication tasks take in memory. Older ones are read when a peer needs them.
    pub fn limit_tail(&mut self, bytes: usize) {
        self.replication.limit_memory(bytes);
    }

    /// Drop workflows from memory until the limit holds. Each turn drops only some.
    pub fn trim(&mut self) {
        self.evict(usize::MAX);
    }

    /// What of workflows is in memory.
    #[must_use]
    pub fn cache(&self) -> Cache {
        Cache { workflows: self.slots.len(), bytes: self.slots.weight(), evicted: self.slots.evicted() }
    }

    /// Other hosts took this one for dead, so one of them may have had the shard: drop what is in memory, and take it
    /// again.
    pub fn doubt(&mut self, now: Timestamp) {
        if self.storage.is_kept() {
            self.lose(now, CommitOutcome::Unknown);
        }
    }

    /// A write has proved that the shard is ours.
    pub(super) fn note_proof(&mut self, now: Timestamp) {
        if self.has_rivals {
            self.chores.proof = Some(now + PROOF);
        }
    }

    /// Take the shard over: fence its last owner, and read what it left.
    pub fn acquire(&mut self) {
        self.acquire_range(false);
    }

    /// The same. If it `leaps`, the new range is far above all others.
    pub(super) fn acquire_range(&mut self, leaps: bool) {
        self.chores.acquire = None;
        self.storage.acquire(leaps);
    }

    /// Give the shard up: nothing more is decided. Writes under way still get their replies. When there are none
    /// ([`Self::is_writing`]), another host may take the shard. What still waits here was not looked at.
    pub fn release(&mut self) {
        self.storage.leave();
        self.chores.acquire = None;
    }

    /// Offer all tasks that wait for workers to matching again, because it has forgotten some.
    pub fn offer_again(&mut self, now: Timestamp) {
        if self.is_ready() {
            let namespaces: Vec<NamespaceId> = self.namespaces.keys().copied().collect();
            namespaces.into_iter().for_each(|id| self.offer_all(now, id));
        }
    }

    /// A caller wants something. The reply comes out when what it promises is durable.
    pub fn handle_request(&mut self, now: Timestamp, id: RequestId, request: Request) {
        self.confirmations.note_time(now);
        let key = request.workflow.clone();
        if !self.namespaces.contains_key(&key.namespace) {
            let failure = Failure::Unavailable("the namespace is not known to the shard yet".into());
            self.storage.refuse(id, failure);
            return;
        }
        if self.recoveries.hold(key.namespace) {
            let failure = Failure::Unavailable("the store was brought back from a backup and is catching up".into());
            self.storage.refuse(id, failure);
            return;
        }
        let waiting = self.slots.get(&key).map_or(0, |slot| slot.parked.len());
        if waiting >= MAX_PARKED && !request.call.is_of_worker() {
            let failure = Failure::ResourceExhausted {
                message: "Workflow is busy.".into(),
                cause: ResourceExhaustedCause::BusyWorkflow.into(),
            };
            self.storage.refuse(id, failure);
            return;
        }
        if request.call.promises() {
            self.confirmations.expect(id, &key);
        }
        self.park(now, key, Work::Request(id, Box::new(request)));
    }

    /// A caller no longer waits for its answer. A question is forgotten, and gets no reply. Any other request is still
    /// carried out.
    pub fn handle_gone(&mut self, key: &WorkflowKey, id: RequestId) {
        self.confirmations.forget(id);
        let Some(slot) = self.slots.get_mut(key) else { return };
        slot.parked.retain(|work| !work.is_question(id));
        slot.parked.iter_mut().for_each(|work| work.forget_caller(id));
        for run in slot.runs.values_mut() {
            run.queries.retain(|_, query| query.request != id);
            run.updates.callers.retain(|caller| caller.request != id);
        }
        self.slots.weigh(key);
        self.evict_some();
    }

    /// A read was answered.
    pub fn handle_loaded(&mut self, now: Timestamp, id: LoadId, loaded: Loaded) {
        self.confirmations.note_time(now);
        if let Some(leaps) = self.storage.was_to_acquire(id) {
            return self.on_shard_loaded(now, leaps, loaded);
        }
        // It may be the answer to a read from before the shard was lost. That is ignored.
        match self.storage.take_read(id) {
            None => {}
            Some(Wanted::Slot(key)) => {
                self.on_slot_loaded(now, id, &key, loaded);
                // A failover may only have waited for this read, if no write follows it.
                self.look_at_handovers();
                if self.gates.is_settling(key.namespace) {
                    self.settle();
                    self.pump_soon(now);
                }
            }
            Some(Wanted::Queue(category)) => self.on_queue_loaded(now, category, loaded),
            Some(Wanted::Runs(stream)) => self.on_runs_loaded(now, stream, id, loaded),
            Some(Wanted::Backlog(stream)) => self.on_backlog_loaded(now, stream, id, loaded),
            Some(Wanted::PeerHistory(key, run)) => self.on_fetched(now, &key, run, loaded),
        }
    }

    /// A write has an outcome.
    pub fn handle_commit(&mut self, now: Timestamp, id: TransactionId, outcome: CommitOutcome) {
        self.confirmations.note_time(now);
        // Writes that were under way when the shard was lost are answered already.
        let Some(flight) = self.storage.take_write(id) else { return };
        match outcome {
            CommitOutcome::Unknown if planted(Defect::DoubtIsSuccess) => self.on_committed(now, id, flight),
            CommitOutcome::Unknown if planted(Defect::DoubtIsNotFenced) => self.on_condition_failed(now, id, flight),
            CommitOutcome::Committed => self.on_committed(now, id, flight),
            CommitOutcome::ConditionFailed => self.on_condition_failed(now, id, flight),
            CommitOutcome::Unavailable => self.on_store_unavailable(now, id, flight),
            CommitOutcome::ShardOwnershipLost | CommitOutcome::Unknown => {
                self.storage.put_back(id, flight);
                self.lose(now, outcome);
            }
        }
        self.look_at_handovers();
    }

    /// Time has passed: do what is due.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        self.confirmations.note_time(now);
        if self.chores.acquire.is_some_and(|due| due <= now) {
            self.acquire();
        }
        if !self.storage.is_owned() {
            return;
        }
        self.fire_timers(now);
        self.open_overdue_gates(now);
        self.end_overdue_pauses(now);
        self.end_overdue_confirmations(now);
        self.retry_due(now);
        self.call_rested(now);
        self.send_due(now);
        self.archive_rested(now);
        self.remove_tombstones(now);
        if self.chores.reapply.is_some_and(|due| due <= now) {
            self.chores.reapply = None;
            self.reapply_all(now);
        }
        while let Some((_, key)) = self.retries.first().filter(|(due, _)| *due <= now).cloned() {
            self.retries.pop_first();
            if let Some(slot) = self.slots.get_mut(&key) {
                slot.rests = false;
            }
            self.advance(now, &key);
        }
        if self.chores.recover.is_some_and(|due| due <= now) {
            self.chores.recover = None;
            self.end_recoveries(now);
        }
        if self.chores.unread.is_some_and(|due| due <= now) {
            self.read_unread(now);
        }
        if self.chores.unknown.is_some_and(|due| due <= now) {
            self.chores.unknown = None;
            self.drop_all_unknown(now);
        }
        if self.queues_read && self.chores.ack.is_some_and(|due| due <= now) {
            self.chores.ack = None;
            self.acknowledge(now);
        }
        if self.chores.pump.is_some_and(|due| due <= now) {
            self.chores.pump = None;
            self.pump_soon(now);
        }
        if self.chores.proof.is_some_and(|due| due <= now) {
            self.note_proof(now);
            self.chores.record.get_or_insert(now);
        }
        if self.chores.acknowledged.is_some_and(|due| due <= now) {
            self.chores.acknowledged = None;
            self.chores.record.get_or_insert(now);
        }
        if self.chores.record.is_some_and(|due| due <= now) {
            self.write_record(now);
            // Only one record is written at a time.
            if let Some(due) = &mut self.chores.record {
                *due = (*due).max(now + RETRY);
            }
        }
    }

    /// The next output. All are taken after every input.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            let output = self.storage.poll()?;
            if let Some(output) = self.hold_unconfirmed(output) {
                return Some(output);
            }
        }
    }

    /// When [`Shard::handle_timeout`] wants to be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        let owned = self.storage.is_owned();
        let timers = owned.then(|| self.queues.next_due()).flatten();
        let gates = self.gates.next_due();
        let retries = self.retries.first().map(|(due, _)| *due);
        let Chores { ack, acknowledged, pump, record, reapply, recover, unread, unknown, proof, acquire: _ } =
            self.chores;
        // An acknowledgement says what is in quarantine, and its peer confirms writes by that.
        let ack = ack.filter(|_| self.queues_read);
        let chores = [ack, acknowledged, pump, record, reapply, recover, unread, unknown, proof];
        let quarantine = self.quarantine.next_due().filter(|_| self.queues_read);
        let tombstones = self.tombstones.next_due().filter(|_| self.queues_read);
        let handovers = self.handovers.next_due();
        let namespaces = [gates, handovers, self.confirmations.next_due(), self.archiving.next_due()];
        let owned_only = [timers, retries, quarantine, tombstones, self.calls.next_due(), self.couriers.next_due()]
            .into_iter()
            .chain(namespaces)
            .chain(chores)
            .flatten()
            .filter(|_| owned);
        owned_only.chain(self.chores.acquire).min()
    }

    /// Which shard this is.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Whether it decides: it is ours, and its queues were read.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.storage.is_owned() && self.queues_read
    }

    /// Whether writes are under way.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.storage.writes().next().is_some()
    }

    /// How far each peer's shard is behind.
    pub fn lags(&self) -> impl Iterator<Item = Lag> + '_ {
        self.sources.values().map(|source| self.lag(source))
    }

    /// Let `work` wait at its slot, and decide if the slot is ready.
    pub(super) fn park(&mut self, now: Timestamp, key: WorkflowKey, work: Work) {
        self.slots.at(&key).parked.push_back(work);
        self.advance(now, &key);
    }

    /// Let `work` wait at its slot, whose turn comes anyhow.
    pub(super) fn park_quietly(&mut self, key: &WorkflowKey, work: Work) {
        self.slots.at(key).parked.push_back(work);
    }

    /// Try again in a while what waits at a workflow, even if more arrives meanwhile.
    pub(super) fn try_again(&mut self, now: Timestamp, key: &WorkflowKey) {
        if let Some(slot) = self.slots.get_mut(key).filter(|slot| !slot.rests) {
            slot.rests = true;
            self.retries.insert((now + RETRY, key.clone()));
        }
    }

    /// Report a happening that operators count or read.
    pub(super) fn report(&mut self, report: Report) {
        self.storage.say(Output::Report(Box::new(report)));
    }

    /// Which work of a namespace goes on now.
    pub(super) fn passage(&self, namespace: NamespaceId) -> fn(&Work) -> bool {
        if self.recoveries.hold(namespace) {
            // Two clusters that were both restored resend to each other.
            |work| matches!(work, Work::Incoming(_) | Work::Seed(..))
        } else if self.gates.hold(namespace) {
            |work| matches!(work, Work::Incoming(_))
        } else if self.handovers.holds(namespace) {
            handover::goes_on
        } else {
            |_| true
        }
    }

    /// Drop everything that depends on owning the shard, and take it again under a new range.
    ///
    /// Requests whose write has an unknown outcome are told so; their callers learn more when they try again. What is
    /// parked waits until the shard is ours again.
    pub(super) fn lose(&mut self, now: Timestamp, outcome: CommitOutcome) {
        self.report(Report::OwnershipLost { outcome });
        for (id, flight) in self.storage.take_writes() {
            self.reject(now, id, flight);
        }
        self.storage.forget_reads();
        self.refuse_callers();
        self.slots.unload();
        self.queues.clear();
        self.quarantine.clear();
        self.tombstones.clear();
        self.calls.clear();
        self.couriers = Couriers::default();
        self.queues_read = false;
        self.handovers.forget_marks();
        for source in self.sources.values_mut() {
            source.rewind();
        }
        self.seeders.forget_reads();
        self.acquire();
    }

    /// Slots of a namespace: thousands, of which only some have work.
    pub(super) fn slots_of(&self, namespace: NamespaceId) -> impl Iterator<Item = (&WorkflowKey, &Slot)> {
        let first = WorkflowKey { namespace, workflow: "".into() };
        self.slots.range(first..).take_while(move |(key, _)| key.namespace == namespace)
    }

    /// Those at which something waits.
    pub(super) fn parked_slots_of(&self, namespace: NamespaceId) -> Vec<WorkflowKey> {
        let parked = self.slots_of(namespace).filter(|(_, slot)| !slot.parked.is_empty());
        parked.map(|(key, _)| key.clone()).collect()
    }

    /// Whether no write of the workflow is under way, and no buffered events are still to be written because the
    /// namespace moved.
    pub(super) fn is_quiet(slot: &Slot) -> bool {
        planted(Defect::SettledTooEarly)
            || !matches!(slot.phase, Phase::Committing(_))
                && !slot.parked.iter().any(|work| matches!(work, Work::Moved(..)))
    }
}

/// How much may wait at a workflow before callers are told to come later. Workers are never refused: what they bring
/// makes the queue shorter.
const MAX_PARKED: usize = 2_000;

/// A shard that wrote nothing for so long writes its record, to learn whether it is still ours.
const PROOF: Duration = Duration::from_secs(5);
