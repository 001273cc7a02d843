//! Routes peers' tasks to their workflows, and acknowledges those that are durable.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{AckExtension, Seeded, Wanted as WantedWire},
    temporal::server::api::{enums::v1::TaskPriority, replication::v1 as wire},
};

use super::{
    Receiver,
    continuity::report_mismatch,
    unknown_namespaces::{DroppedTasks, UNKNOWN_NAMESPACE_TIMEOUT},
};
use crate::{
    ids::{NamespaceId, RunId, StoreIncarnation, TaskId, WorkflowId},
    io::{Frame, Output, Report, StreamKey},
    placement::VersionMap,
    shard::{
        metadata::Metadata,
        quarantine::Quarantine,
        storage::Storage,
        timers::{Timer, Timers},
        work::{InboundOrigin, InboundTask, RejectedTask, unknown_run},
    },
    stability::VersionVector,
    stream::{
        Incoming, incoming,
        resync::{ResyncProgress, Resyncs},
        target::Target,
        temporal,
    },
    time::Timestamp,
};

/// What to do with a task of a frame.
#[derive(Debug)]
pub(crate) enum Received {
    /// Nothing: it is a duplicate, or carries nothing.
    Nothing,
    /// Apply it, after what came with it.
    Task(Option<Box<InboundTask>>, Box<InboundTask>),
    /// Quarantine it.
    Malformed(RejectedTask),
}

/// What a peer has announced behind its tasks. It counts once they are durable.
#[derive(Debug)]
pub(crate) enum Announcement {
    /// The peer has stopped writing for a namespace.
    Quiesced(NamespaceId, VersionMap),
    /// Pages of resyncs are complete.
    Pages(Vec<ResyncProgress>),
}

impl Receiver {
    /// Opens a stream.
    pub(in crate::shard) fn open_target(&mut self, now: Timestamp, key: StreamKey, timers: &mut Timers) {
        self.targets.entry(key).or_insert_with(|| Target::new(key)).open();
        // The source's view of the quarantine may be stale, and it may not send anything soon.
        timers.set_if_unset(Timer::Ack, now + ACK_DELAY);
        self.resyncs.on_opened(key);
    }

    /// Closes a stream.
    pub(in crate::shard) fn close_target(&mut self, key: StreamKey) {
        self.targets.entry(key).and_modify(Target::close);
    }

    /// Records any event of a stream.
    pub(in crate::shard) fn on_contact(&mut self, now: Timestamp, key: StreamKey) {
        self.targets.entry(key).and_modify(|target| target.last_contact = now);
    }

    /// Handles what a frame says of the origin of its tasks.
    pub(in crate::shard) fn begin_frame(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        messages: &wire::WorkflowReplicationMessages,
        meta: &Metadata,
    ) {
        self.note_delay_from_temporal(now, key, messages, meta);
        if let Some(target) = self.targets.get_mut(&key).filter(|_| !messages.replication_tasks.is_empty()) {
            let (ours, parse) = (messages.meridian.as_ref(), |life: &[u8]| life.try_into().ok());
            target.has_named_incarnation = true;
            target.store_incarnation = ours.and_then(|ours| parse(&ours.life)).map(StoreIncarnation::from_bytes);
            target.backup = ours.and_then(|ours| {
                Some((StoreIncarnation::from_bytes(parse(&ours.backup_life)?), TaskId(ours.backup_below_task_id)))
            });
        }
    }

    /// Registers and parses a task of a frame.
    pub(in crate::shard) fn on_task(
        &mut self,
        key: StreamKey,
        task: wire::ReplicationTask,
        quarantine: &Quarantine,
        meta: &Metadata,
    ) -> Received {
        let Some(target) = self.targets.get_mut(&key) else { return Received::Nothing };
        let id = TaskId(task.source_task_id);
        if !target.on_task(id, task.visibility_time.map(Timestamp::from)) {
            return Received::Nothing;
        }
        if temporal::is_without_events(&task) {
            target.on_applied(id);
            return Received::Nothing;
        }
        let mut incoming = match Incoming::parse(&task) {
            Ok(incoming) => incoming,
            Err(malformed) => {
                let (run, reason) =
                    (incoming::run_key_of(&task).unwrap_or_else(unknown_run), String::from(malformed.0));
                return Received::Malformed(RejectedTask {
                    stream: key,
                    source_task_id: id,
                    run,
                    task: Box::new(task),
                    reason,
                });
            }
        };
        target.newest_task_time = target.newest_task_time.max(Some(incoming.written_at));
        // This shard may lack activity attempts that were sent earlier, because it dropped or quarantined them, or did not
        // know the namespace. The states then differ, and comparing digests is meaningless.
        let namespace = incoming.run.workflow.namespace;
        target.on_namespace(id, namespace);
        if self.resyncs.is_resyncing(namespace)
            || !meta.namespaces.contains_key(&namespace)
            || quarantine.contains_workflow(&incoming.run.workflow)
        {
            incoming.clear_digests();
        }
        let inbound = |incoming, origin| Box::new(InboundTask { stream: key, incoming, origin });
        // A task of Temporal is quarantined if its namespace stays unknown, and is parsed again then.
        let may_wait = meta.namespaces.contains_key(&namespace) || !meta.topology.is_temporal(key.cluster);
        let preceding = incoming.preceding.take().filter(|_| may_wait);
        Received::Task(
            preceding.map(|it| inbound(*it, InboundOrigin::Piggybacked)),
            inbound(incoming, InboundOrigin::Streamed(Box::new(task))),
        )
    }

    /// Handles the watermark and the announcements of a frame that reports no gap.
    pub(in crate::shard) fn end_frame(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        messages: wire::WorkflowReplicationMessages,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let (high, priority) = (TaskId(messages.exclusive_high_watermark), messages.priority);
        let extension = messages.meridian.unwrap_or_default();
        let Some(target) = self.targets.get_mut(&key) else { return };
        if let Some(frontier) = extension.frontier {
            self.frontiers.update((key.cluster, key.shard), frontier);
            timers.set_for_progress(Timer::StoreAcks, now, meta);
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
                target.on_quiesced(
                    high,
                    namespace,
                    VersionMap::from_wire(quiesced.failover_version, &quiesced.version_map),
                );
            }
        }
        for quiesced in extension.settled_ahead {
            if let Ok(namespace) = NamespaceId::parse(&quiesced.namespace_id) {
                target.on_quiesced_ahead(
                    namespace,
                    VersionMap::from_wire(quiesced.failover_version, &quiesced.version_map),
                );
            }
        }
        rejoined.into_iter().for_each(|id| self.on_rejoined(now, key, id, meta, timers));
    }

    /// Records that peers' tasks are durable or needed no write. Returns the announcements that take effect with them.
    pub(in crate::shard) fn on_durable(
        &mut self,
        now: Timestamp,
        applied: &[(StreamKey, TaskId)],
        timers: &mut Timers,
    ) -> Vec<(StreamKey, Announcement)> {
        for (key, task) in applied {
            if let Some(target) = self.targets.get_mut(key) {
                target.on_applied(*task);
            }
        }
        let (mut quiesced, mut resync_pages) = (Vec::new(), Vec::new());
        for target in self.targets.values_mut() {
            resync_pages.push((target.key, Announcement::Pages(target.take_durable_resync_pages())));
            quiesced.extend(
                target
                    .take_quiesced()
                    .into_iter()
                    .map(|(namespace, version)| (target.key, Announcement::Quiesced(namespace, version))),
            );
            if target.needs_ack() {
                let delay = if target.is_ack_awaited() { Duration::ZERO } else { ACK_DELAY };
                timers.set_no_later_than(Timer::Ack, now + delay);
            }
        }
        quiesced.into_iter().chain(resync_pages).collect()
    }

    /// Forgets a task that has not been applied, if its stream has closed. Returns whether it has.
    pub(in crate::shard) fn abandon(&mut self, key: StreamKey, task: TaskId) -> bool {
        self.targets.get_mut(&key).is_some_and(|target| target.abandon(task))
    }

    /// Sends each peer the watermark below which all of its tasks are durable.
    pub(in crate::shard) fn send_acks(
        &mut self,
        now: Timestamp,
        is_recovering: &dyn Fn(NamespaceId) -> bool,
        quarantine: &Quarantine,
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) {
        self.send_acks_to_temporal(quarantine, meta, storage);
        let is_meridian = |target: &&mut Target| target.is_open && !meta.topology.is_temporal(target.key.cluster);
        for target in self.targets.values_mut().filter(is_meridian) {
            if report_mismatch(target, storage) {
                continue;
            }
            let (new_watermark, resync_requests) =
                (target.take_ack(), take_resync_requests(&mut self.resyncs, is_recovering, target.key));
            let (first_quarantined, quarantined_namespaces) =
                (quarantine.first_task_id(target.key), quarantine.namespaces_of(target.key));
            let named_watermark = new_watermark.filter(|_| target.has_named_incarnation);
            for (store_incarnation, below) in
                named_watermark.into_iter().flat_map(|it| target.acknowledged_by_incarnation(it))
            {
                self.acknowledged.advance(target.key, store_incarnation, below, target.newest_task_time);
                timers.set_for_progress(Timer::StoreAcks, now, meta);
            }
            if let Some((incarnation, newest)) = target.store_incarnation.zip(target.newest) {
                self.acknowledged.set_newest(target.key, incarnation, newest);
            }
            if target.update_quarantine(first_quarantined, &quarantined_namespaces)
                || new_watermark.is_some()
                || !resync_requests.is_empty()
            {
                let (failed_over, incarnation_watermarks) = match target.failed_over.take() {
                    Some(ids) => {
                        (Vec::from_iter(ids.iter().filter_map(|id| meta.namespaces.get(id))), Default::default())
                    }
                    None => (
                        meta.namespaces.values().filter(|it| it.needs_version_in_acks()).collect(),
                        self.acknowledged.by_incarnation(target.key),
                    ),
                };
                // The watermarks are in the record.
                target.failed_over = meta.is_record_loaded.then(Default::default);
                let failover_versions = failed_over.iter().map(|it| it.placement.versions().to_announcement(it.id));
                let state = wire::SyncReplicationState {
                    inclusive_low_watermark: new_watermark.unwrap_or_else(|| target.low_watermark()).0,
                    meridian: Some(AckExtension {
                        wanted: resync_requests,
                        done_tasks: target.done_tasks(),
                        held_task_id: TaskId::to_wire(first_quarantined),
                        held_namespace_ids: quarantined_namespaces.iter().map(ToString::to_string).collect(),
                        features: crate::version::format::features_of_release_0_5(),
                        failover_versions: failover_versions.collect(),
                        incarnation_watermarks,
                        lane_positions: target.take_positions(),
                        mismatch: None,
                    }),
                    ..wire::SyncReplicationState::default()
                };
                storage.emit(Output::Frame(target.key, Box::new(Frame::Ack(state))));
            }
        }
    }

    /// Holds a peer's task until its namespace is known.
    pub(in crate::shard) fn hold_until_known(
        &mut self,
        now: Timestamp,
        inbound: InboundTask,
        storage: &mut Storage,
        timers: &mut Timers,
    ) {
        let (namespace, from) = (inbound.incoming.run.workflow.namespace, inbound.stream.cluster);
        if self.unknown.add(now, namespace, inbound) {
            storage.emit(Output::RefreshNamespace { namespace, from });
        }

        timers.set_if_unset(Timer::UnknownNamespaces, now + UNKNOWN_NAMESPACE_TIMEOUT);
    }

    /// Whether an unknown namespace has too many waiting tasks, or they have waited for too long.
    pub(in crate::shard) fn is_expired(&self, now: Timestamp, namespace: NamespaceId) -> bool {
        let is_expected = self.resyncs.is_started(namespace) || self.resyncs.is_resyncing(namespace);
        !is_expected && self.unknown.is_over_limit(now, namespace)
    }

    /// Whether tasks of an unknown namespace were lost, or are about to be dropped.
    pub(in crate::shard) fn has_missed(&self, namespace: NamespaceId) -> bool {
        self.missed.contains(namespace)
    }

    /// Takes those tasks. `None`: the shard record must be written first, so that no restart forgets their loss.
    pub(in crate::shard) fn drop_expired(
        &mut self,
        namespace: NamespaceId,
        storage: &mut Storage,
    ) -> Option<Vec<InboundTask>> {
        if !self.stored_missed.contains(namespace) {
            self.missed.insert(namespace);
            return None;
        }
        let DroppedTasks { tasks, is_first_drop } = self.unknown.drop_tasks(namespace)?;
        if let Some(last) = tasks.last().filter(|_| is_first_drop) {
            storage.report(Report::UnknownNamespace { namespace, from: last.stream.cluster });
        }
        Some(tasks)
    }

    /// Takes the tasks of a namespace that has become known.
    pub(in crate::shard) fn take_held(&mut self, namespace: NamespaceId) -> Vec<InboundTask> {
        self.unknown.on_known(namespace)
    }

    /// The unknown namespaces for which tasks have arrived.
    pub(in crate::shard) fn unknown_namespaces(&self) -> Vec<NamespaceId> {
        self.unknown.namespaces()
    }

    /// Whether any task waits for its namespace.
    pub(in crate::shard) fn holds_any(&self) -> bool {
        self.unknown.has_waiting()
    }
}

/// Takes the resync requests to send with the next acknowledgement.
fn take_resync_requests(
    resyncs: &mut Resyncs,
    is_recovering: &dyn Fn(NamespaceId) -> bool,
    key: StreamKey,
) -> Vec<WantedWire> {
    let requests = resyncs.take_unsent_requests(key).into_iter().map(|request| WantedWire {
        namespace_id: request.namespace.to_string(),
        workflow_id: request.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: request.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        question: request.number,
        is_restored: is_recovering(request.namespace),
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
