//! Routes peers' tasks to their workflows, and acknowledges those that are durable.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{AckExtension, Seeded, Settled, Wanted as WantedWire},
    temporal::server::api::{enums::v1::TaskPriority, replication::v1 as wire},
};

use super::unknown_namespaces::{DroppedTasks, UNKNOWN_NAMESPACE_TIMEOUT};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunId, StoreIncarnation, TaskId, WorkflowId, WorkflowKey},
    io::{Frame, Output, Report, StreamEvent, StreamKey},
    shard::{
        Shard,
        failover::Failover,
        timers::{Timer, record_write_delay},
        work::{InboundOrigin, InboundTask, RejectedTask, Work, unknown_run},
    },
    stability::VersionVector,
    stream::{
        Incoming, incoming,
        resync::{ResyncProgress, Resyncs},
        target::Target,
        temporal,
    },
    time::Timestamp,
    version::FailoverVersion,
};

impl Shard {
    /// Handles an event of an inbound stream.
    pub(in crate::shard) fn on_target_event(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        match event {
            StreamEvent::Opened => {
                self.receiver.targets.entry(key).or_insert_with(|| Target::new(key)).open();
                // The source's view of the quarantine may be stale, and it may not send anything soon.
                self.timers.set_if_unset(Timer::Ack, now + ACK_DELAY);
                self.receiver.resyncs.on_opened(key);
                self.request_resyncs(now);
                self.schedule_keep_alive(now, key);
            }
            StreamEvent::Closed => {
                if let Some(target) = self.receiver.targets.get_mut(&key) {
                    target.close();
                }
                self.on_inbound_stream_closed(now, key);
            }
            StreamEvent::Frame(frame) => {
                if let Frame::Tasks(messages) = *frame {
                    self.learn_features(now, key, &messages);
                    self.on_tasks(now, key, messages);
                }
            }
        }
        if let Some(target) = self.receiver.targets.get_mut(&key) {
            target.last_contact = now;
        }
    }

    /// Learns the peer's features from the first frames of its stream.
    fn learn_features(&mut self, now: Timestamp, key: StreamKey, messages: &wire::WorkflowReplicationMessages) {
        if self.receiver.targets.get(&key).is_none_or(|target| target.has_shown_features) {
            return;
        }
        let is_conclusive = self.learn_features_from_frame(now, key, messages.meridian.as_ref());
        self.receiver.targets.entry(key).and_modify(|target| target.has_shown_features = is_conclusive);
    }

    /// Handles a frame of tasks. All tasks of one workflow in a frame are decided together.
    fn on_tasks(&mut self, now: Timestamp, key: StreamKey, mut messages: wire::WorkflowReplicationMessages) {
        let mut to_advance = Vec::new();
        self.note_delay_from_temporal(now, key, &messages);
        if let Some(target) = self.receiver.targets.get_mut(&key).filter(|_| !messages.replication_tasks.is_empty()) {
            let (ours, parse) = (messages.meridian.as_ref(), |life: &[u8]| life.try_into().ok());
            target.has_named_incarnation = true;
            target.store_incarnation = ours.and_then(|ours| parse(&ours.life)).map(StoreIncarnation::from_bytes);
            target.backup = ours.filter(|_| !planted(Defect::BackupTasksAreNew)).and_then(|ours| {
                Some((StoreIncarnation::from_bytes(parse(&ours.backup_life)?), TaskId(ours.backup_below_task_id)))
            });
        }
        for task in core::mem::take(&mut messages.replication_tasks) {
            let Some(target) = self.receiver.targets.get_mut(&key) else { return };
            let id = TaskId(task.source_task_id);
            if !target.on_task(id, task.visibility_time.map(Timestamp::from)) {
                continue;
            }
            if temporal::is_without_events(&task) {
                target.on_applied(id);
                continue;
            }
            match Incoming::parse(&task) {
                Ok(mut incoming) => {
                    target.newest_task_time = target.newest_task_time.max(Some(incoming.written_at));
                    // This shard may lack activity attempts that were sent earlier, because it dropped or quarantined them, or did not
                    // know the namespace. The states then differ, and comparing digests is meaningless.
                    let namespace = incoming.run.workflow.namespace;
                    if self.receiver.resyncs.is_resyncing(namespace)
                        || !self.namespaces.contains_key(&namespace)
                        || self.quarantine.contains_workflow(&incoming.run.workflow)
                    {
                        incoming.clear_digests();
                    }
                    // The task itself is parked behind what precedes it, at the same workflow.
                    if let Some(preceding) =
                        incoming.preceding.take().filter(|_| self.namespaces.contains_key(&namespace))
                    {
                        self.park_inbound(
                            now,
                            InboundTask { stream: key, incoming: *preceding, origin: InboundOrigin::Piggybacked },
                        );
                    }
                    to_advance.extend(self.park_inbound(
                        now,
                        InboundTask { stream: key, incoming, origin: InboundOrigin::Streamed(Box::new(task)) },
                    ));
                }
                Err(malformed) => {
                    // Tasks that precede it in the frame need not wait for it.
                    to_advance.drain(..).for_each(|workflow| self.advance(now, &workflow));
                    let run = incoming::run_key_of(&task).unwrap_or_else(unknown_run);
                    let reason = String::from(malformed.0);
                    self.quarantine_task(
                        now,
                        RejectedTask { stream: key, source_task_id: id, run, task: Box::new(task), reason },
                    );
                }
            }
        }
        to_advance.drain(..).for_each(|workflow| self.advance(now, &workflow));
        self.on_frame_end(now, key, messages);
    }

    /// Handles what a frame says besides its tasks.
    fn on_frame_end(&mut self, now: Timestamp, key: StreamKey, messages: wire::WorkflowReplicationMessages) {
        let (high, priority) = (TaskId(messages.exclusive_high_watermark), messages.priority);
        self.detect_restore(now, key.cluster, high);
        let extension = messages.meridian.unwrap_or_default();
        self.on_barrier_messages(
            now,
            (key.cluster, key.shard),
            &extension.barrier_requests,
            &extension.barrier_responses,
        );
        let Some(target) = self.receiver.targets.get_mut(&key) else { return };
        if let Some(frontier) = extension.frontier {
            self.receiver.frontiers.update((key.cluster, key.shard), frontier);
            self.timers.set_if_unset(Timer::StoreAcks, now + record_write_delay(self.id, self.namespaces.count()));
        }
        if extension.gap {
            return self.on_gap(now, key, high);
        }
        match TaskPriority::try_from(priority).unwrap_or_default() {
            TaskPriority::Unspecified => target.on_watermark(high),
            lane => target.on_lane_watermark(lane, high),
        }
        if extension.is_awaited {
            target.on_awaited();
        }
        let rejoined = extension.rejoined_namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok());
        let rejoined: Vec<NamespaceId> = rejoined.collect();
        for page in extension.seeded.into_iter().filter_map(parse_resync_progress) {
            target.on_resync_page(high, page);
        }
        for quiesced in extension.settled {
            if let Ok(namespace) = NamespaceId::parse(&quiesced.namespace_id) {
                target.on_quiesced(high, namespace, FailoverVersion(quiesced.failover_version));
            }
        }
        rejoined.into_iter().for_each(|id| self.on_rejoined(now, key, id));
        self.on_applied(now, &[]);
    }

    /// Parks a peer's task at its workflow. Returns the workflow that has to be advanced, if any.
    fn park_inbound(&mut self, now: Timestamp, inbound: InboundTask) -> Option<WorkflowKey> {
        let (namespace, from) = (inbound.incoming.run.workflow.namespace, inbound.stream.cluster);
        let version = inbound.incoming.version();
        let workflow = inbound.incoming.run.workflow.clone();
        if !self.topology.is_stream_for(&workflow, from, self.topology.current_id(), self.id) {
            // Another shard of this cluster has the workflow, and receives the task on its own stream.
            self.on_applied(now, inbound.task_to_ack().as_slice());
            return None;
        }
        match self.namespaces.get(&namespace) {
            None => {
                self.park_until_known(now, namespace, inbound);
                None
            }
            Some(known) if !known.is_on(self.topology.current()) => {
                // This cluster no longer has the namespace.
                self.on_applied(now, inbound.task_to_ack().as_slice());
                None
            }
            Some(known) => {
                if version > known.failover_version {
                    self.storage.emit(Output::RefreshNamespace { namespace, from });
                }
                self.park_work(&workflow, Work::Incoming(Box::new(inbound)));
                Some(workflow)
            }
        }
    }

    /// Drops the parked tasks of closed streams, because another host may have owned the shard. If their sender was
    /// restored, that host has resynced it without them. Any other sender delivers them again.
    pub(in crate::shard) fn abandon_tasks_of_closed_streams(&mut self) {
        let targets = &mut self.receiver.targets;
        self.workflows.retain_parked(|work| {
            let Work::Incoming(inbound) = work else { return true };
            !inbound.task_to_ack().is_some_and(|(key, task)| targets.get_mut(&key).is_some_and(|it| it.abandon(task)))
        });
    }

    /// Records that peers' tasks are durable or needed no write.
    pub(in crate::shard) fn on_applied(&mut self, now: Timestamp, applied: &[(StreamKey, TaskId)]) {
        for (key, task) in applied {
            if let Some(target) = self.receiver.targets.get_mut(key) {
                target.on_applied(*task);
            }
        }
        let (mut quiesced, mut resync_pages) = (Vec::new(), Vec::new());
        for target in self.receiver.targets.values_mut() {
            resync_pages.push((target.key, target.take_durable_resync_pages()));
            quiesced.extend(
                target.take_quiesced().into_iter().map(|(namespace, version)| (target.key, namespace, version)),
            );
            if target.needs_ack() {
                let delay = if target.is_ack_awaited() { Duration::ZERO } else { ACK_DELAY };
                self.timers.set_no_later_than(Timer::Ack, now + delay);
            }
        }
        for (key, namespace, version) in quiesced {
            self.on_peer_quiesced(now, key, namespace, version);
        }
        for (key, pages) in resync_pages {
            self.on_pages_received(now, key, pages);
        }
        // A resync to a cluster starts once everything that the cluster has sent is durable.
        self.advance_resyncs();
    }

    /// Sends each peer the watermark below which all of its tasks are durable.
    pub(in crate::shard) fn send_acks(&mut self, now: Timestamp) {
        self.send_acks_to_temporal();
        let is_meridian = |target: &&mut Target| target.is_open && !self.topology.is_temporal(target.key.cluster);
        for target in self.receiver.targets.values_mut().filter(is_meridian) {
            let (new_watermark, resync_requests) =
                (target.take_ack(), take_resync_requests(&mut self.receiver.resyncs, &self.failover, target.key));
            let (first_quarantined, quarantined_namespaces) =
                (self.quarantine.first_task_id(target.key), self.quarantine.namespaces_of(target.key));
            if let Some(below) = new_watermark.filter(|_| target.has_named_incarnation)
                && let Some(store_incarnation) = target.incarnation_of(TaskId(below.0.saturating_sub(1)))
            {
                self.receiver.acknowledged.advance(target.key, store_incarnation, below);
                self.timers.set_if_unset(Timer::StoreAcks, now + record_write_delay(self.id, self.namespaces.count()));
            }
            if target.update_quarantine(first_quarantined, &quarantined_namespaces)
                || new_watermark.is_some()
                || !resync_requests.is_empty()
            {
                let (failed_over, incarnation_watermarks) = match target.failed_over.take() {
                    Some(ids) => {
                        (Vec::from_iter(ids.iter().filter_map(|id| self.namespaces.get(id))), Default::default())
                    }
                    None => (
                        self.namespaces.values().filter(|it| it.sync_replica.is_some()).collect(),
                        self.receiver.acknowledged.by_incarnation(target.key),
                    ),
                };
                // The watermarks are in the record.
                target.failed_over = self.is_record_loaded.then(Default::default);
                let failover_versions = failed_over
                    .iter()
                    .map(|it| Settled { namespace_id: it.id.to_string(), failover_version: it.failover_version.0 });
                let state = wire::SyncReplicationState {
                    inclusive_low_watermark: new_watermark.unwrap_or_else(|| target.low_watermark()).0,
                    meridian: Some(AckExtension {
                        wanted: resync_requests,
                        done_tasks: target.done_tasks(),
                        held_task_id: first_quarantined.0,
                        held_namespace_ids: quarantined_namespaces.iter().map(ToString::to_string).collect(),
                        features: self.topology.announced_features(),
                        failover_versions: failover_versions.collect(),
                        incarnation_watermarks,
                    }),
                    ..wire::SyncReplicationState::default()
                };
                self.storage.emit(Output::Frame(target.key, Box::new(Frame::Ack(state))));
            }
        }
    }

    /// Acknowledges on every open stream, because each acknowledgement announces this cluster's features.
    pub(in crate::shard) fn announce_new_features(&mut self, now: Timestamp) {
        self.receiver.targets.values_mut().for_each(Target::force_ack);
        self.timers.set_if_unset(Timer::Ack, now);
    }

    /// Holds a peer's task until its namespace is known.
    fn park_until_known(&mut self, now: Timestamp, namespace: NamespaceId, inbound: InboundTask) {
        let from = inbound.stream.cluster;
        if self.receiver.unknown.add(now, namespace, inbound) {
            self.storage.emit(Output::RefreshNamespace { namespace, from });
        }
        self.expire_unknown_namespace(now, namespace);
        self.timers.set_if_unset(Timer::UnknownNamespaces, now + UNKNOWN_NAMESPACE_TIMEOUT);
    }

    /// Resumes the tasks that were waiting for a namespace to become known.
    pub(in crate::shard) fn on_namespace_known(&mut self, now: Timestamp, namespace: NamespaceId) {
        let tasks = self.receiver.unknown.on_known(namespace);
        let to_advance: Vec<_> = tasks.into_iter().filter_map(|inbound| self.park_inbound(now, inbound)).collect();
        to_advance.into_iter().for_each(|workflow| self.advance(now, &workflow));
    }

    /// Drops the tasks of unknown namespaces that have waited for too long.
    pub(in crate::shard) fn expire_unknown_namespaces(&mut self, now: Timestamp) {
        for namespace in self.receiver.unknown.namespaces() {
            self.expire_unknown_namespace(now, namespace);
        }
        if self.receiver.unknown.has_waiting() {
            self.timers.set(Timer::UnknownNamespaces, now + UNKNOWN_NAMESPACE_TIMEOUT);
        }
    }

    /// Drops an unknown namespace's tasks if there are too many or they have waited for too long.
    fn expire_unknown_namespace(&mut self, now: Timestamp, namespace: NamespaceId) {
        if self.receiver.resyncs.is_started(namespace) || self.receiver.resyncs.is_resyncing(namespace) {
            return;
        }
        let Some(DroppedTasks { tasks, is_first_drop }) = self.receiver.unknown.drop_if_over_limit(now, namespace)
        else {
            return;
        };
        if let Some(last) = tasks.last().filter(|_| is_first_drop) {
            self.report(Report::UnknownNamespace { namespace, from: last.stream.cluster });
        }
        // Temporal cannot resync them later.
        let (held, tasks): (Vec<_>, Vec<_>) =
            tasks.into_iter().partition(|inbound| self.topology.is_temporal(inbound.stream.cluster));
        for inbound in held {
            self.quarantine_inbound(now, inbound, "its namespace is not known here".into());
        }
        let done: Vec<_> = tasks.iter().filter_map(InboundTask::task_to_ack).collect();
        // The namespace's quarantined tasks stay in quarantine, and are retried once the namespace is known.
        self.on_applied(now, &done);
    }
}

/// Takes the resync requests to send with the next acknowledgement.
fn take_resync_requests(resyncs: &mut Resyncs, failover: &Failover, key: StreamKey) -> Vec<WantedWire> {
    let requests = resyncs.take_unsent_requests(key).into_iter().map(|request| WantedWire {
        namespace_id: request.namespace.to_string(),
        workflow_id: request.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: request.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        question: request.number,
        is_restored: failover.is_recovering(request.namespace),
    });
    requests.collect()
}

/// Parses a peer's announcement of a completed resync page.
fn parse_resync_progress(page: Seeded) -> Option<ResyncProgress> {
    let after = RunId::parse(&page.run_id).ok().map(|run| (WorkflowId::from(page.workflow_id), run));
    let namespace = NamespaceId::parse(&page.namespace_id).ok()?;
    let intact_since = page.intact_since.map(Timestamp);
    Some(ResyncProgress {
        namespace,
        request_number: page.question,
        after,
        is_complete: page.is_complete,
        vector: VersionVector::from_wire(&page.stable_vector),
        intact_since,
    })
}

/// Unless the source waits for them, acknowledgements only bound what it retains. So they are delayed briefly and batched.
const ACK_DELAY: Duration = Duration::from_millis(20);
