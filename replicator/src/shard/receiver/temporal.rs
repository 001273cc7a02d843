//! What differs when the peer is a Temporal cluster.
//!
//! An acknowledgement is all the proof that Temporal's handover asks for, so the watermark stays below a quarantined task.
//! Temporal closes a stream that is silent, in either direction. And it cannot resync, so a caller brings the states of the
//! runs that its stream does not carry.

use alloc::{boxed::Box, format, vec::Vec};
use core::time::Duration;

use proto::{
    meridian::replication::v1::AckExtension,
    temporal::server::api::{enums::v1::ReplicationFlowControlCommand, replication::v1 as wire},
};

use crate::{
    ids::{ClusterId, TaskId},
    io::{Failure, Frame, Output, RequestId, StreamKey, StreamRole},
    shard::{
        Shard,
        timers::Timer,
        work::{InboundOrigin, InboundTask, Work},
    },
    stream::Incoming,
    time::Timestamp,
};

impl Shard {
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
        if !self.is_ready() || !self.namespaces.contains_key(&workflow.namespace) {
            return self.storage.fail_request(id, Failure::Unavailable("the shard is not ready; try again".into()));
        }
        // The task has no time of its own.
        incoming.written_at = now;
        let stream = StreamKey { cluster: from, shard: self.id, role: StreamRole::Target };
        let inbound = InboundTask { stream, incoming, origin: InboundOrigin::Requested(id) };
        self.park_and_advance(now, workflow, Work::Incoming(Box::new(inbound)));
    }

    /// Temporal does not tell how much it has left to send, but a backlog shows in the age of the tasks that arrive.
    pub(super) fn note_delay_from_temporal(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        frame: &wire::WorkflowReplicationMessages,
    ) {
        let Some(target) = self.receiver.targets.get_mut(&key).filter(|_| self.topology.is_temporal(key.cluster))
        else {
            return;
        };
        let written_at = frame.replication_tasks.last().and_then(|task| task.visibility_time);
        target.is_catching_up = written_at.is_some_and(|time| KEEP_ALIVE_INTERVAL < now.since(time.into()));
    }

    /// Acknowledges to Temporal peers what is applied.
    pub(super) fn send_acks_to_temporal(&mut self) {
        for target in self.receiver.targets.values_mut() {
            // Temporal resumes at the watermark, even a lower one than before. So none is sent before its first.
            if !target.is_open || !self.topology.is_temporal(target.key.cluster) || !target.has_watermark() {
                continue;
            }
            let first_quarantined = self.quarantine.first_task_id(target.key);
            let has_changed = target.update_quarantine(first_quarantined, &Default::default());
            if target.take_ack().is_none() && !has_changed {
                continue;
            }
            let is_held = first_quarantined != TaskId(0);
            let low = target.low_watermark().min(if is_held { first_quarantined } else { TaskId(i64::MAX) });
            // Temporal's handover derives the lag from it.
            let time = target.newest_task_time.filter(|_| !is_held).map(Into::into);
            let lane = target.has_lanes().then(|| wire::ReplicationState {
                inclusive_low_watermark: low.0,
                inclusive_low_watermark_time: time,
                flow_control_command: ReplicationFlowControlCommand::Resume.into(),
            });
            let state = wire::SyncReplicationState {
                inclusive_low_watermark: low.0,
                inclusive_low_watermark_time: time,
                high_priority_state: lane,
                low_priority_state: lane,
                // Temporal has no window. The transport uses the count to stop reading instead.
                meridian: Some(AckExtension { done_tasks: target.done_tasks(), ..AckExtension::default() }),
            };
            self.storage.emit(Output::Frame(target.key, Box::new(Frame::Ack(state))));
        }
    }

    /// Starts the keep-alive timer, if a stream that has opened needs it.
    pub(in crate::shard) fn schedule_keep_alive(&mut self, now: Timestamp, key: StreamKey) {
        if self.topology.is_temporal(key.cluster) {
            self.timers.set_if_unset(Timer::KeepAlive, now + KEEP_ALIVE_INTERVAL);
        }
    }

    /// Repeats the watermark on every open stream with a Temporal cluster.
    pub(in crate::shard) fn keep_streams_alive(&mut self, now: Timestamp) {
        let mut open: Vec<StreamKey> = self.repeat_watermarks();
        for target in self.receiver.targets.values_mut() {
            if target.is_open && self.topology.is_temporal(target.key.cluster) {
                target.force_ack();
                target.is_catching_up &= now.since(target.last_contact) < KEEP_ALIVE_INTERVAL;
                self.timers.set_if_unset(Timer::Ack, now);
                open.push(target.key);
            }
        }
        open.into_iter().for_each(|key| self.schedule_keep_alive(now, key));
    }
}

/// Temporal closes a stream ten seconds after the last acknowledgement.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
