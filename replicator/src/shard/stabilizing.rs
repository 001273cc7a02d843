//! Connects the state machines of [`crate::stability`] to the shard's streams and to its record.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use proto::meridian::replication::v1::{BarrierRequest, BarrierResponse, StreamExtension};

use super::{Shard, timers::Timer};
use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    io::Report,
    namespace::Namespace,
    stability::{Horizon, PendingBarrier, ShardAddress, Waiting},
    time::Timestamp,
    version::Feature,
};

impl Shard {
    /// The runs of each namespace that are hidden, and wait for a member before they can be erased.
    pub fn unstable_runs(&self) -> impl Iterator<Item = (NamespaceId, Waiting)> + '_ {
        self.stability.waiting()
    }

    /// Which runs of a namespace may be erased.
    pub(super) fn horizon(&self, now: Timestamp, namespace: &Namespace) -> Horizon {
        let is_tracked = namespace.is_global
            && !namespace.is_removed()
            && !self.topology.withheld().contains(&Feature::CausalStability)
            && namespace.peers(&self.topology).all(|peer| self.may_know_barriers(peer))
            && self.replicas(namespace).next().is_some();
        if is_tracked { self.stability.horizon(now, namespace.id) } else { Horizon::Untracked }
    }

    /// The other clusters that have runs of a namespace, some twice. One that has left may come back with them, so it is
    /// waited for like a member that is down.
    fn replicas<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = ClusterId> + 'a {
        let is_known =
            |cluster: &ClusterId| self.topology.name_of(*cluster).is_some() && self.may_know_barriers(*cluster);
        namespace.peers(&self.topology).chain(self.sender.known_members(namespace.id).filter(is_known))
    }

    fn may_know_barriers(&self, peer: ClusterId) -> bool {
        let features = self.sender.peer_features();
        !self.topology.is_temporal(peer)
            && (!features.contains(peer) || features.supports(peer, Feature::CausalStability))
    }

    /// Any input may let a barrier pass. They are checked together, shortly after it.
    pub(super) fn schedule_barriers(&mut self, now: Timestamp) {
        if self.stability.waiting().next().is_some() || self.barriers.pending().next().is_some() {
            self.timers.set_if_unset(Timer::Barriers, now + CHECK_DELAY);
        }
    }

    /// Handles the barrier messages of a peer's shard, or of this one.
    pub(super) fn on_barrier_messages(
        &mut self,
        now: Timestamp,
        from: ShardAddress,
        requests: &[BarrierRequest],
        responses: &[BarrierResponse],
    ) {
        if !self.storage.is_owned() {
            return;
        }
        for request in requests {
            self.barriers.on_request(from, request, self.storage.next_task_id(), self.storage.next_write());
        }
        if self.is_multi_host && !requests.is_empty() {
            self.prove_ownership();
        }
        for response in responses {
            if self.stability.on_response(from, response, &self.namespaces, &self.topology) {
                self.write_record_soon(now);
            }
        }
        self.schedule_barriers(now);
    }

    /// Sends the requests and responses that are due.
    pub(super) fn advance_barriers(&mut self, now: Timestamp) {
        let mut frames = BTreeMap::<ShardAddress, StreamExtension>::new();
        for (id, waiting) in Vec::from_iter(self.stability.waiting()) {
            for (to, request) in self.barrier_requests(now, id, waiting) {
                frames.entry(to).or_default().barrier_requests.push(request);
            }
        }
        // Streams pass task ids that have no replication task only when they try to send.
        self.send_to_all_peers(now);
        let mut barriers = core::mem::take(&mut self.barriers);
        barriers
            .retain(|it| it.requester.0 == self.topology.current_id() || self.is_member(it.requester.0, it.namespace));
        for (to, response) in barriers.take_responses(|barrier| self.has_passed(barrier)) {
            frames.entry(to).or_default().barrier_responses.push(response);
        }
        self.barriers = barriers;
        for (to, frame) in frames {
            if to.0 == self.topology.current_id() {
                self.on_barrier_messages(now, to, &frame.barrier_requests, &frame.barrier_responses);
            } else if let Some(output) = self.sender.announcement(to, frame) {
                self.storage.emit(output);
            }
        }
    }

    fn barrier_requests(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        waiting: Waiting,
    ) -> Vec<(ShardAddress, BarrierRequest)> {
        let Some(namespace) = self.namespaces.get(&id) else { return Vec::new() };
        if self.horizon(now, namespace) == Horizon::Untracked {
            self.stability.cancel(id);
            self.barriers.retain(|barrier| barrier.namespace != id);
            self.write_record_soon(now);
            return Vec::new();
        }
        let (limit, here) = (self.sender.backlog_limit(), self.topology.current_id());
        let members = BTreeSet::from_iter(self.replicas(namespace).chain([here]));
        let is_present = |peer: &ClusterId| self.sender.is_connected(*peer) && self.is_flushed(*peer, id, TaskId(0));
        let present = BTreeSet::from_iter(members.iter().copied().filter(is_present));
        self.stability.readmit(id, |peer| present.contains(&peer));
        let evicted =
            match limit.rows < waiting.runs || limit.bytes < waiting.bytes || limit.age < now.since(waiting.since) {
                true => self.stability.evict(now, id, here, |peer| present.contains(&peer)),
                false => Vec::new(),
            };
        let requests =
            self.stability.poll_requests(now, id, members, &self.topology, (self.id, self.storage.next_task_id()));
        evicted.into_iter().for_each(|cluster| self.report(Report::MemberEvicted { namespace: id, cluster }));
        requests
    }

    fn has_passed(&self, barrier: &PendingBarrier) -> bool {
        let PendingBarrier { namespace: id, participants, below, write, .. } = barrier;
        let mut peers = participants.awaited().filter(|member| *member != self.topology.current_id());
        let has_same_members =
            |it: &Namespace| it.peers(&self.topology).all(|peer| participants.members.contains(&peer));
        self.namespaces.get(id).is_some_and(has_same_members)
            && (!self.is_multi_host || self.storage.has_committed_since(*write))
            && peers.all(|peer| self.is_flushed(peer, *id, *below))
    }

    /// Whether a peer has applied this shard's tasks below an id, and owes it no resync.
    fn is_flushed(&self, peer: ClusterId, id: NamespaceId, below: TaskId) -> bool {
        let resyncs = self.receiver.resyncs();
        resyncs.is_started(id)
            && !self.failover.may_lack_own_events(id)
            && resyncs.pending_streams(id).all(|stream| stream.cluster != peer)
            && self.topology.name_of(peer).is_some_and(|name| self.has_applied(name, id, below))
    }
}

const CHECK_DELAY: Duration = Duration::from_millis(50);
