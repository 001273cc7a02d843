//! Routes peers' tasks to their workflows, and the outcomes back to their streams.

use alloc::{boxed::Box, format, vec::Vec};

use proto::temporal::server::api::replication::v1 as wire;

use crate::{
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Frame, Output, RequestId, StreamEvent, StreamKey, StreamRole},
    shard::{
        Shard,
        receiver::{Announcement, KEEP_ALIVE_INTERVAL, Received, UNKNOWN_NAMESPACE_TIMEOUT},
        timers::Timer,
        work::{InboundOrigin, InboundTask, Work},
    },
    stream::Incoming,
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

impl Shard {
    /// Handles an event of an inbound stream.
    pub(super) fn on_target_event(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        match event {
            StreamEvent::Opened => {
                self.receiver.open_target(now, key, &mut self.timers);
                self.request_resyncs(now);
                self.schedule_keep_alive(now, key);
            }
            StreamEvent::Closed => {
                self.receiver.close_target(key);
                self.on_inbound_stream_closed(now, key);
            }
            StreamEvent::Frame(frame) => {
                if let Frame::Tasks(messages) = *frame {
                    self.on_frame(now, key, messages);
                }
            }
        }
        self.receiver.on_contact(now, key);
    }

    fn on_frame(&mut self, now: Timestamp, key: StreamKey, mut messages: wire::WorkflowReplicationMessages) {
        if !self.receiver.accept_frame(now, key, &messages, &self.meta, &mut self.timers) {
            return;
        }
        self.receiver.begin_frame(now, key, &messages, &self.meta);
        self.on_tasks(now, key, core::mem::take(&mut messages.replication_tasks));
        let high = TaskId(messages.exclusive_high_watermark);
        // The stream of a restored peer may open before its request for a resync arrives.
        if TaskIds::restore_distance() <= high.0 && self.receiver.losses().restored(key.cluster).is_none() {
            self.on_peer_restored(now, key, &self.recoveries.namespaces());
        }
        if let Some(extension) = &messages.meridian {
            self.on_barrier_messages(now, (key.cluster, key.shard), extension);
            if extension.gap {
                self.receiver.record_unknown_in_gap(extension.gap_namespaces.as_ref(), &self.meta);
                return self.on_gap(now, key, high);
            }
        }
        self.receiver.end_frame(now, key, messages, &self.meta, &mut self.timers);
        self.on_applied(now, &[]);
    }

    /// All tasks of one workflow in a frame are decided together.
    fn on_tasks(&mut self, now: Timestamp, key: StreamKey, tasks: Vec<wire::ReplicationTask>) {
        let mut to_advance = Vec::new();
        for task in tasks {
            match self.receiver.on_task(key, task, &self.quarantine, &self.meta) {
                Received::Nothing => {}
                Received::Task(preceding, inbound) => {
                    if let Some(preceding) = preceding {
                        self.park_inbound(now, *preceding);
                    }
                    to_advance.extend(self.park_inbound(now, *inbound));
                }
                Received::Malformed(rejected) => {
                    // Tasks that precede it in the frame need not wait for it.
                    to_advance.drain(..).for_each(|workflow| self.advance(now, &workflow));
                    self.quarantine_task(now, rejected);
                }
            }
        }
        to_advance.into_iter().for_each(|workflow| self.advance(now, &workflow));
    }

    /// Parks a peer's task at its workflow. Returns the workflow that has to be advanced, if any.
    fn park_inbound(&mut self, now: Timestamp, inbound: InboundTask) -> Option<WorkflowKey> {
        let (namespace, from) = (inbound.incoming.run.workflow.namespace, inbound.stream.cluster);
        let version = inbound.incoming.version();
        let workflow = inbound.incoming.run.workflow.clone();
        if !self.meta.topology.is_stream_for(&workflow, from, self.meta.topology.current_id(), self.meta.shard) {
            // Another shard of this cluster has the workflow, and receives the task on its own stream.
            self.on_applied(now, inbound.task_to_ack().as_slice());
            return None;
        }
        match self.meta.namespaces.get(&namespace) {
            None => {
                self.receiver.hold_until_known(now, inbound, &mut self.storage, &mut self.timers);
                self.expire_unknown_namespace(now, namespace);
                None
            }
            Some(known) if !known.is_on(self.meta.topology.current()) => {
                // This cluster no longer has the namespace.
                self.on_applied(now, inbound.task_to_ack().as_slice());
                None
            }
            Some(known) => {
                if version > known.assignment(&workflow.workflow).version {
                    self.storage.emit(Output::RefreshNamespace { namespace, from });
                }
                self.workflows.park(&workflow, Work::Incoming(Box::new(inbound)));
                Some(workflow)
            }
        }
    }

    /// Drops the parked tasks of closed streams, because another host may have owned the shard. If their sender was
    /// restored, that host has resynced it without them. Any other sender delivers them again.
    pub(super) fn abandon_tasks_of_closed_streams(&mut self) {
        self.workflows.abandon_inbound_tasks(|inbound| {
            inbound.task_to_ack().is_some_and(|(key, task)| self.receiver.abandon(key, task))
        });
    }

    /// Records that peers' tasks are durable or needed no write.
    pub(super) fn on_applied(&mut self, now: Timestamp, applied: &[(StreamKey, TaskId)]) {
        for (key, announcement) in self.receiver.on_durable(now, applied, &mut self.timers) {
            match announcement {
                Announcement::Quiesced(namespace, versions) => self.on_peer_quiesced(now, key, namespace, &versions),
                Announcement::Pages(pages) => self.on_pages_received(now, key, pages),
            }
        }
        // A resync to a cluster starts once everything that the cluster has sent is durable.
        self.advance_resyncs();
    }

    /// Resumes the tasks that were waiting for a namespace to become known.
    pub(super) fn on_namespace_known(&mut self, now: Timestamp, namespace: NamespaceId) {
        let tasks = self.receiver.take_held(namespace);
        let to_advance: Vec<_> = tasks.into_iter().filter_map(|inbound| self.park_inbound(now, inbound)).collect();
        to_advance.into_iter().for_each(|workflow| self.advance(now, &workflow));
    }

    /// Drops the tasks of unknown namespaces that have waited for too long.
    pub(super) fn expire_unknown_namespaces(&mut self, now: Timestamp) {
        for namespace in self.receiver.unknown_namespaces() {
            self.expire_unknown_namespace(now, namespace);
        }
        if self.receiver.holds_any() {
            self.timers.set(Timer::UnknownNamespaces, now + UNKNOWN_NAMESPACE_TIMEOUT);
        }
    }

    /// Drops the expired tasks that have waited for the shard record to be written.
    pub(super) fn drop_missed_tasks(&mut self, now: Timestamp) {
        for namespace in self.receiver.unknown_namespaces() {
            if self.receiver.has_missed(namespace) {
                self.expire_unknown_namespace(now, namespace);
            }
        }
    }

    fn expire_unknown_namespace(&mut self, now: Timestamp, namespace: NamespaceId) {
        if !self.receiver.is_expired(now, namespace) {
            return;
        }
        let Some(tasks) = self.receiver.drop_expired(namespace, &mut self.storage) else {
            // The commit of the record leads here again.
            self.timers.set(Timer::Record, now);
            return self.write_record(now);
        };
        // Temporal cannot resync them later.
        let (held, tasks): (Vec<_>, Vec<_>) =
            tasks.into_iter().partition(|inbound| self.meta.topology.is_temporal(inbound.stream.cluster));
        for inbound in held {
            self.quarantine_inbound(now, inbound, "its namespace is not known here".into());
        }
        let done: Vec<_> = tasks.iter().filter_map(InboundTask::task_to_ack).collect();
        // The namespace's quarantined tasks stay in quarantine, and are retried once the namespace is known.
        self.on_applied(now, &done);
    }

    /// Applies a task that came on no stream. Missing events are fetched from `from`. The reply is sent once all of it is
    /// durable. A task that cannot be applied is rejected, not quarantined.
    pub fn apply_task(&mut self, now: Timestamp, id: RequestId, from: ClusterId, task: &wire::ReplicationTask) {
        let mut incoming = match Incoming::parse(task) {
            Ok(incoming) => incoming,
            Err(malformed) => {
                let failure = Failure::InvalidArgument(format!("the run is malformed: {}", malformed.0));
                return self.storage.fail_request(id, failure);
            }
        };
        let workflow = incoming.run.workflow.clone();
        if !self.is_ready() || !self.meta.namespaces.contains_key(&workflow.namespace) {
            return self.storage.fail_request(id, Failure::Unavailable("the shard is not ready; try again".into()));
        }
        // The task has no time of its own.
        incoming.written_at = now;
        let stream = StreamKey { cluster: from, shard: self.meta.shard, role: StreamRole::Target };
        let inbound = InboundTask { stream, incoming, origin: InboundOrigin::Requested(id) };
        self.park_and_advance(now, workflow, Work::Incoming(Box::new(inbound)));
    }

    /// Starts the keep-alive timer, if a stream that has opened needs it.
    pub(super) fn schedule_keep_alive(&mut self, now: Timestamp, key: StreamKey) {
        if self.meta.topology.is_temporal(key.cluster) {
            self.timers.set_if_unset(Timer::KeepAlive, now + KEEP_ALIVE_INTERVAL);
        }
    }

    /// Repeats the watermark on every open stream with a Temporal cluster.
    pub(super) fn keep_streams_alive(&mut self, now: Timestamp) {
        let outbound = self.sender.repeat_watermarks(&self.meta, &mut self.storage);
        for key in outbound.into_iter().chain(self.receiver.repeat_acks(now, &self.meta, &mut self.timers)) {
            self.schedule_keep_alive(now, key);
        }
    }
}
