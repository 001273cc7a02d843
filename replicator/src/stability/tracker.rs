//! How far each namespace is stable in a shard.
//!
//! A round begins only when a run waits for one, and covers everything that the shard has stored until then. So
//! retention needs about one round for each retention period, and a namespace without runs costs nothing.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use bytes::Bytes;
use proto::meridian::{
    persistence::v1::{self as stored, ShardRecord},
    replication::v1::{BarrierRequest, BarrierResponse},
};

use super::{
    barriers::{id_to_wire, parse_id},
    round::{BarrierId, Participants, Round, ShardAddress},
    vector::{VersionVector, WriterPosition},
};
use crate::{
    clock_trust::ClockTrust,
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, ShardId, StoreIncarnation, TaskId},
    namespace::{Namespace, NamespaceSnapshot},
    time::Timestamp,
    version::Topology,
};

/// Which runs of a namespace may be erased.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Horizon {
    /// All: the namespace has no other member, or one that knows no barriers.
    Untracked,
    /// Those that are stable.
    Tracked {
        /// What the shard stored below this task id is stable; `None` before the first round.
        stable_below: Option<TaskId>,
        /// When to check the others again.
        retry_after: Duration,
    },
}

impl Horizon {
    /// How long a run must wait that last changed below this task id, if it is not stable.
    #[must_use]
    pub fn wait_for(self, changed_below: TaskId) -> Option<Duration> {
        let Self::Tracked { stable_below, retry_after } = self else { return None };
        (stable_below < Some(changed_below) && !planted(Defect::UnstableRunIsErased)).then_some(retry_after)
    }
}

/// The runs that wait for a round.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Waiting {
    /// When the first began to wait.
    pub since: Timestamp,
    /// How many were hidden since.
    pub runs: u64,
    /// The size of their histories.
    pub bytes: u64,
}

/// The state of the namespaces that have needed a round.
#[derive(Debug, Default)]
pub struct StabilityTracker {
    namespaces: BTreeMap<NamespaceId, Progress>,
    /// The namespaces whose runs wait.
    demands: BTreeMap<NamespaceId, Demand>,
    /// The clusters that a namespace no longer waits for, until they have caught up.
    evicted: BTreeMap<NamespaceId, BTreeSet<ClusterId>>,
    next_serial: u64,
}

/// A result counts once it is durable: a store must never lack a run that its vector does not cover.
#[derive(Debug, Default)]
struct Progress {
    vector: VersionVector,
    reached: Option<TaskId>,
    saved: Option<TaskId>,
    durable: Option<TaskId>,
}

#[derive(Debug)]
struct Demand {
    waiting: Waiting,
    attempt: Option<Attempt>,
}

/// A round among certain participants.
#[derive(Debug)]
struct Attempt {
    round: Round,
    participants: Participants,
    began_at: Timestamp,
    /// The barrier that was last requested, and when.
    requested: Option<(BarrierId, Timestamp)>,
}

impl StabilityTracker {
    /// The horizon of a namespace whose members all know barriers. The longer a round takes, the rarer the retries.
    #[must_use]
    pub fn horizon(&self, now: Timestamp, id: NamespaceId, clock: &ClockTrust) -> Horizon {
        let since = self.demands.get(&id).map(|demand| demand.waiting.since);
        let waited = since.map_or(Duration::ZERO, |since| clock.least_time_since(since, now));
        let stable_below = self.namespaces.get(&id).and_then(|progress| progress.durable);
        Horizon::Tracked { stable_below, retry_after: waited.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY) }
    }

    /// The writes of a namespace that this shard is known to have had.
    #[must_use]
    pub fn vector(&self, id: NamespaceId) -> Option<&VersionVector> {
        self.namespaces.get(&id).map(|progress| &progress.vector)
    }

    /// The namespaces whose runs wait for a round.
    pub fn waiting(&self) -> impl Iterator<Item = (NamespaceId, Waiting)> + '_ {
        self.demands.iter().map(|(id, demand)| (*id, demand.waiting))
    }

    /// Records that a run waits. `hidden`: the sizes of the runs that were just hidden.
    pub fn demand(&mut self, now: Timestamp, id: NamespaceId, hidden: impl IntoIterator<Item = u64>) {
        let first = Demand { waiting: Waiting { since: now, runs: 0, bytes: 0 }, attempt: None };
        let Demand { waiting, attempt } = self.demands.entry(id).or_insert(first);
        for bytes in hidden {
            (waiting.runs, waiting.bytes) = (waiting.runs + 1, waiting.bytes.saturating_add(bytes));
        }
        if let Some(attempt) = attempt {
            attempt.requested.take_if(|(_, at)| MIN_RETRY_DELAY <= now.since(*at));
        }
    }

    /// Drops the demand of a namespace whose runs no longer wait for anybody.
    pub fn cancel(&mut self, id: NamespaceId) {
        self.demands.remove(&id);
    }

    /// A stream has opened. The one before it may have lost requests or responses.
    pub fn on_stream_opened(&mut self) {
        self.demands.values_mut().filter_map(|it| it.attempt.as_mut()).for_each(|attempt| attempt.requested = None);
    }

    /// Readmits the evicted clusters that have caught up, unless a round is in progress.
    pub fn readmit(&mut self, id: NamespaceId, has_caught_up: impl Fn(ClusterId) -> bool) {
        if self.demands.get(&id).is_none_or(|demand| demand.attempt.is_none())
            && let Some(evicted) = self.evicted.get_mut(&id)
        {
            evicted.retain(|cluster| !has_caught_up(*cluster));
        }
    }

    /// Too much is waiting: evicts and returns the clusters that have not caught up. If all have, a link between two others
    /// is down. The round cannot tell which, and goes on alone.
    pub fn evict(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        here: ClusterId,
        has_caught_up: impl Fn(ClusterId) -> bool,
    ) -> Vec<ClusterId> {
        let attempt = self.demands.get(&id).and_then(|demand| demand.attempt.as_ref());
        let Some(attempt) = attempt.filter(|it| MIN_ROUND_TIME <= now.since(it.began_at)) else { return Vec::new() };
        let peers = attempt.participants.awaited().filter(|member| *member != here);
        let (present, absent): (_, Vec<_>) = peers.partition(|peer| has_caught_up(*peer));
        let evicted = if absent.is_empty() { present } else { absent };
        self.evicted.entry(id).or_default().extend(&evicted);
        evicted
    }

    /// Returns the requests to send for a namespace whose runs wait. Begins a round if there is none, or if its
    /// participants have changed.
    pub fn poll_requests(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        members: BTreeSet<ClusterId>,
        topology: &Topology,
        (shard, next_task): (ShardId, TaskId),
    ) -> Vec<(ShardAddress, BarrierRequest)> {
        assert!(members.contains(&topology.current_id()), "a cluster takes part in its own round");
        let demand = self.demands.get_mut(&id).expect("runs of the namespace wait");
        let participants = Participants { members, evicted: self.evicted.get(&id).cloned().unwrap_or_default() };
        demand.attempt.take_if(|attempt| attempt.participants != participants);
        let attempt = demand.attempt.get_or_insert_with(|| {
            self.next_serial += 2;
            let shards = participants.awaited().flat_map(|cluster| {
                let known = topology.overlapping_shards(shard, cluster);
                known.chain(topology.shards_of(cluster).is_none().then_some(shard)).map(move |it| (cluster, it))
            });
            let round = Round::new(BarrierId { task: next_task, serial: self.next_serial }, shards);
            Attempt { round, participants, began_at: now, requested: None }
        });
        let barrier = attempt.round.barrier();
        if attempt.requested.is_some_and(|(requested, _)| requested == barrier) {
            return Vec::new();
        }
        attempt.requested = Some((barrier, now));
        let Participants { members, evicted } = &attempt.participants;
        let [members, evicted] = [members, evicted].map(|ids| ids.iter().map(|id| id.0).collect());
        let request = BarrierRequest { id: Some(id_to_wire(id, barrier)), members, evicted };
        attempt.round.awaited().map(|to| (to, request.clone())).collect()
    }

    /// Abandons the rounds, because the shards that take part may be others now.
    pub fn on_topology_changed(&mut self) {
        self.demands.values_mut().for_each(|demand| demand.attempt = None);
    }

    /// Handles a response. Returns whether it completes a round, whose result must then be saved.
    pub fn on_response(
        &mut self,
        from: ShardAddress,
        response: &BarrierResponse,
        namespaces: &NamespaceSnapshot,
        topology: &Topology,
    ) -> bool {
        let completed = parse_id(response.id.as_ref()).and_then(|(id, barrier)| {
            let (namespace, attempt) = (namespaces.get(&id)?, self.demands.get_mut(&id)?.attempt.as_mut()?);
            let position = WriterPosition::from_wire(response.incarnation, response.below_task_id, &response.gaps);
            Some((namespace, attempt.round.on_response(from, barrier, position)?))
        });
        let Some((namespace, stable)) = completed else { return false };
        self.demands.remove(&namespace.id);
        let progress = self.namespaces.entry(namespace.id).or_default();
        progress.reached = Some(stable.below);
        for (writer, position) in stable.writers {
            progress.vector.advance(topology, writer, namespace.placement.highest().version, position);
        }
        true
    }

    /// Saves the state to the shard record, without the namespaces that were removed.
    pub fn save(&mut self, record: &mut ShardRecord, namespaces: &NamespaceSnapshot) {
        self.namespaces.retain(|id, _| !namespaces.get(id).is_some_and(Namespace::is_removed));
        let mut rows = BTreeMap::<NamespaceId, stored::Stability>::new();
        for (id, progress) in &mut self.namespaces {
            progress.saved = progress.reached;
            let row = rows.entry(*id).or_default();
            (row.stable_below, row.vector) = (progress.reached.unwrap_or_default().0, progress.vector.to_wire());
        }
        for (id, Waiting { since, runs, bytes }) in self.waiting() {
            let row = rows.entry(id).or_default();
            (row.waiting_since, row.waiting_runs, row.waiting_bytes) = (since.0, runs, bytes);
        }
        self.evicted.retain(|id, evicted| !evicted.is_empty() && rows.contains_key(id));
        for (id, evicted) in &self.evicted {
            rows.entry(*id).or_default().evicted = evicted.iter().map(|cluster| cluster.0).collect();
        }
        let named = rows
            .into_iter()
            .map(|(id, row)| stored::Stability { namespace: Bytes::copy_from_slice(id.as_bytes()), ..row });
        record.stabilities = named.collect();
    }

    /// The record that was saved last is durable.
    pub fn on_saved(&mut self) {
        self.namespaces.values_mut().for_each(|progress| progress.durable = progress.saved);
    }

    /// Merges a peer's vector. The shard must have all runs of that peer, and none open that it has erased.
    pub fn adopt(&mut self, id: NamespaceId, vector: &VersionVector) {
        self.namespaces.entry(id).or_default().vector.merge(vector);
    }

    /// The store was restored. Its runs need another round: a member may have lost them since, and need them back.
    pub fn on_restored(&mut self) {
        self.namespaces.values_mut().for_each(|it| (it.reached, it.saved, it.durable) = (None, None, None));
    }

    /// The state in a shard record.
    #[must_use]
    pub fn from_record(record: &ShardRecord, incarnation: StoreIncarnation) -> Self {
        // Two restores of one backup may have the same task ids.
        let mut tracker = Self { next_serial: u64::from(incarnation.random_part()) << 31, ..Self::default() };
        for row in &record.stabilities {
            let Ok(id) = row.namespace.as_ref().try_into().map(NamespaceId::from_bytes) else { continue };
            if !row.evicted.is_empty() {
                tracker.evicted.insert(id, row.evicted.iter().copied().map(ClusterId).collect());
            }
            if !row.vector.is_empty() {
                let (vector, below) = (VersionVector::from_wire(&row.vector), Some(TaskId(row.stable_below)));
                tracker.namespaces.insert(id, Progress { vector, reached: below, saved: below, durable: below });
            }
            if row.waiting_since != 0 {
                let waiting =
                    Waiting { since: Timestamp(row.waiting_since), runs: row.waiting_runs, bytes: row.waiting_bytes };
                tracker.demands.insert(id, Demand { waiting, attempt: None });
            }
        }
        tracker
    }
}

/// A round among healthy members takes less than this.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Each retry rewrites a hidden run, so they are rare during a long outage.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(6 * 3600);

/// However many runs wait, the members get this long to respond.
const MIN_ROUND_TIME: Duration = Duration::from_secs(60);
