//! What differs when the peer is a Temporal cluster.
//!
//! An acknowledgement is all the proof that Temporal's handover asks for, so the watermark stays below a quarantined task.
//! Temporal closes a stream that is silent, in either direction. And it cannot resync, so a caller brings the states of the
//! runs that its stream does not carry.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use proto::{
    meridian::replication::v1::AckExtension,
    temporal::server::api::{enums::v1::ReplicationFlowControlCommand, replication::v1 as wire},
};

use super::Receiver;
use crate::{
    ids::TaskId,
    io::{Frame, Output, StreamKey},
    shard::{
        metadata::Metadata,
        quarantine::Quarantine,
        storage::Storage,
        timers::{Timer, Timers},
    },
    time::Timestamp,
};

impl Receiver {
    /// Temporal does not tell how much it has left to send, but a backlog shows in the age of the tasks that arrive.
    pub(super) fn note_delay_from_temporal(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        frame: &wire::WorkflowReplicationMessages,
        meta: &Metadata,
    ) {
        let Some(target) = self.targets.get_mut(&key).filter(|_| meta.topology.is_temporal(key.cluster)) else {
            return;
        };
        let written_at = frame.replication_tasks.last().and_then(|task| task.visibility_time);
        target.is_catching_up = written_at.is_some_and(|time| KEEP_ALIVE_INTERVAL < now.since(time.into()));
    }

    /// Acknowledges to Temporal peers what is applied.
    pub(super) fn send_acks_to_temporal(&mut self, quarantine: &Quarantine, meta: &Metadata, storage: &mut Storage) {
        for target in self.targets.values_mut() {
            // Temporal resumes at the watermark, even a lower one than before. So none is sent before its first.
            if !target.is_open || !meta.topology.is_temporal(target.key.cluster) || !target.has_watermark() {
                continue;
            }
            let first_quarantined = quarantine.first_task_id(target.key);
            let has_changed = target.update_quarantine(first_quarantined, &Default::default());
            if target.take_ack().is_none() && !has_changed {
                continue;
            }
            let is_held = first_quarantined.is_some();
            let low = target.low_watermark().min(first_quarantined.unwrap_or(TaskId(i64::MAX)));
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
            storage.emit(Output::Frame(target.key, Box::new(Frame::Ack(state))));
        }
    }

    /// Acknowledges again on every open stream from a Temporal cluster. Returns those streams.
    pub(in crate::shard) fn repeat_acks(
        &mut self,
        now: Timestamp,
        meta: &Metadata,
        timers: &mut Timers,
    ) -> Vec<StreamKey> {
        let mut open = Vec::new();
        for target in self.targets.values_mut() {
            if target.is_open && meta.topology.is_temporal(target.key.cluster) {
                target.force_ack();
                target.is_catching_up &= now.since(target.last_contact) < KEEP_ALIVE_INTERVAL;
                timers.set_if_unset(Timer::Ack, now);
                open.push(target.key);
            }
        }
        open
    }
}

/// Temporal closes a stream ten seconds after the last acknowledgement.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
