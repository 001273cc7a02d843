//! Routes barriers, and the reads and writes of tombstones.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use proto::meridian::replication::v1::{BarrierRequest, StreamExtension};

use crate::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    io::{Loaded, Report},
    namespace::Namespace,
    shard::{
        Shard,
        erasure::{Exposure, Members, RemovalReason, expired_branch_rows, is_obsolete, tombstone_rows},
        sender::RunFootprint,
        timers::Timer,
    },
    stability::{Horizon, PendingBarrier, ShardAddress, Waiting},
    task::{ExpiredBranch, HistoryTask, Removal, TaskKey, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

impl Shard {
    /// The runs of each namespace that are hidden, and wait for a member before they can be erased.
    pub fn unstable_runs(&self) -> impl Iterator<Item = (NamespaceId, Waiting)> + '_ {
        self.stability.waiting()
    }

    /// Any input may let a barrier pass. They are checked together, shortly after it.
    pub(super) fn schedule_barriers(&mut self, now: Timestamp) {
        if self.stability.waiting().next().is_some() || self.barriers.pending().next().is_some() {
            self.timers.set_if_unset(Timer::Barriers, now + CHECK_DELAY);
        }
    }

    /// Handles the barrier messages of a peer's shard, or of this one.
    pub(super) fn on_barrier_messages(&mut self, now: Timestamp, from: ShardAddress, frame: &StreamExtension) {
        if !self.storage.is_owned() {
            return;
        }
        for request in &frame.barrier_requests {
            self.barriers.on_request(from, request, self.storage.next_task_id(), self.storage.next_write());
        }
        if self.is_multi_host && !frame.barrier_requests.is_empty() {
            self.prove_ownership(now);
        }
        for response in &frame.barrier_responses {
            if self.stability.on_response(from, response, &self.meta.namespaces, &self.meta.topology) {
                self.timers.write_record_soon(now, &self.meta);
            }
        }
        self.schedule_barriers(now);
    }

    /// Which runs of a namespace may be erased.
    pub(super) fn horizon(&self, now: Timestamp, namespace: &Namespace) -> Horizon {
        let members = Members::new(&self.meta, &self.sender, self.receiver.resyncs(), &self.recoveries);
        if members.are_awaited(namespace) {
            self.stability.horizon(now, namespace.id, &self.meta.clock_trust)
        } else {
            Horizon::Untracked
        }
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
        let members = Members::new(&self.meta, &self.sender, self.receiver.resyncs(), &self.recoveries);
        self.barriers.retain(|it| {
            it.requester.0 == self.meta.topology.current_id() || self.meta.is_member(it.requester.0, it.namespace)
        });
        let has_passed = |it: &PendingBarrier| {
            (!self.is_multi_host || self.storage.has_committed_since(it.write)) && members.have_passed(it)
        };
        for (to, response) in self.barriers.take_responses(self.meta.store_incarnation, &self.meta.gaps, has_passed) {
            frames.entry(to).or_default().barrier_responses.push(response);
        }
        for (to, frame) in frames {
            if to.0 == self.meta.topology.current_id() {
                self.on_barrier_messages(now, to, &frame);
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
        let Some(namespace) = self.meta.namespaces.get(&id) else { return Vec::new() };
        if self.horizon(now, namespace) == Horizon::Untracked {
            self.stability.cancel(id);
            self.barriers.retain(|barrier| barrier.namespace != id);
            self.timers.write_record_soon(now, &self.meta);
            return Vec::new();
        }
        let members = Members::new(&self.meta, &self.sender, self.receiver.resyncs(), &self.recoveries);
        for cluster in members.update_evictions(now, namespace, waiting, &mut self.stability) {
            self.storage.report(Report::MemberEvicted { namespace: id, cluster });
        }
        self.stability.poll_requests(
            now,
            id,
            members.of(namespace),
            &self.meta.topology,
            (self.meta.shard, self.storage.next_task_id()),
        )
    }

    /// Removes the tombstones that have expired.
    pub(super) fn expire_tombstones(&mut self, now: Timestamp) {
        for workflow in self.tombstones.retry_lookups(now, &mut self.storage) {
            self.on_tombstones_known(now, &workflow);
        }
        self.tombstones.expire(
            now,
            self.queues.limits().page,
            is_obsolete(now, &self.meta, &self.sender, &self.quarantine),
            &mut self.storage,
        );
    }

    pub(super) fn on_tombstone_pass_loaded(&mut self, now: Timestamp, limit: usize, loaded: Loaded) {
        self.tombstones.on_pass_loaded(
            now,
            limit,
            loaded,
            is_obsolete(now, &self.meta, &self.sender, &self.quarantine),
            &mut self.storage,
        );
    }

    /// Handles a page of a workflow's tombstones.
    pub(super) fn on_tombstones_loaded(&mut self, now: Timestamp, workflow: &WorkflowKey, loaded: Loaded) {
        if self.tombstones.on_lookup_page(now, workflow, loaded, &mut self.storage) {
            self.on_tombstones_known(now, workflow);
        }
        self.tombstones.trim_lookups(self.queues.limits().tasks, |key| {
            self.workflows.get(key).is_some_and(|slot| !slot.is_idle())
        });
    }

    fn on_tombstones_known(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        self.advance(now, workflow);
        self.announce_quiesced();
        self.send_to_all_peers(now);
    }

    /// The tasks that record an expired branch.
    pub(super) fn expired_branch_tasks(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        branch: ExpiredBranch,
    ) -> Vec<HistoryTask> {
        let rows = expired_branch_rows(
            now,
            &self.meta.namespaces[&run.workflow.namespace],
            branch,
            self.tombstones.removal(run),
        );
        self.assign_ids(run, rows)
    }

    /// The tombstone of an erased run and the tasks that replicate it, if it needs them.
    pub(super) fn tombstone_tasks(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        footprint: Option<&RunFootprint>,
        removal: Removal,
        reason: RemovalReason,
        has_inbound_tasks: bool,
    ) -> Vec<HistoryTask> {
        let (workflow, id) = (&run.workflow, run.workflow.namespace);
        let ended = if let RemovalReason::Retention(ended) = reason { ended } else { self.storage.next_task_id() };
        let awaits = footprint
            .map(|it| {
                self.sender.clusters_with_open_copy(
                    workflow,
                    it,
                    ended,
                    self.is_recovering(),
                    self.receiver.frontiers(),
                    &self.meta,
                )
            })
            .unwrap_or_default();
        let has_late_tasks =
            has_inbound_tasks || self.receiver.is_receiving_resync(id) || self.quarantine.contains_workflow(workflow);
        let is_start_in_gap = (self.stability.vector(id).zip(footprint))
            .is_some_and(|(vector, run)| vector.is_in_gap(&self.meta.topology, workflow, run.start_clock()));
        let is_synced = self.receiver.resyncs().has_completed(id);
        let exposure = Exposure::new(awaits, has_late_tasks, is_synced, is_start_in_gap, self.relay(workflow));
        let rows =
            tombstone_rows(now, &self.meta.topology, &self.meta.namespaces[&id], footprint, removal, reason, exposure);
        self.assign_ids(run, rows)
    }

    fn assign_ids(&mut self, run: &RunKey, rows: Vec<(Timestamp, FailoverVersion, TaskKind)>) -> Vec<HistoryTask> {
        let ids = self.storage.task_ids().expect("only an owner decides");
        let task = |(fire_time, version, kind)| HistoryTask {
            key: TaskKey { fire_time, id: ids.next() },
            run: run.clone(),
            version,
            kind,
        };
        rows.into_iter().map(task).collect()
    }
}

const CHECK_DELAY: Duration = Duration::from_millis(50);
