//! Takes a source's frames only while its [terms](crate::stream::terms) have the newest task that this shard has received from it.

use alloc::{boxed::Box, vec::Vec};

use proto::{meridian::replication::v1::AckExtension, temporal::server::api::replication::v1 as wire};

use super::Receiver;
use crate::{
    ids::{StoreIncarnation, TaskId},
    io::{Frame, Output, StreamKey},
    shard::{
        metadata::Metadata,
        storage::Storage,
        timers::{Timer, Timers},
    },
    stream::{Target, target::Continuity, terms::Terms},
    time::Timestamp,
};

impl Receiver {
    /// Returns whether to handle a frame. If so, the frame's last task becomes this shard's position.
    pub(in crate::shard) fn accept_frame(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        frame: &wire::WorkflowReplicationMessages,
        meta: &Metadata,
        timers: &mut Timers,
    ) -> bool {
        let extension = frame.meridian.as_ref();
        let incarnation = extension.and_then(|it| it.life[..].try_into().ok()).map(StoreIncarnation::from_bytes);
        let terms = extension.and_then(|it| it.terms.as_ref()).map(Terms::from);
        if let Some((incarnation, terms)) = incarnation.zip(terms.as_ref()) {
            match meta.is_record_loaded {
                true => self.check_terms(now, key, (incarnation, terms), timers),
                false => {
                    let unchecked = Continuity::Unchecked(incarnation, terms.clone());
                    self.targets.entry(key).and_modify(|target| target.continuity = unchecked);
                }
            }
        }
        let target = self.targets.get_mut(&key);
        let Some(target) = target.filter(|it| !matches!(it.continuity, Continuity::Mismatch { .. })) else {
            return false;
        };
        if let Some(last) = frame.replication_tasks.iter().map(|task| TaskId(task.source_task_id)).max() {
            let before = target.newest.filter(|_| target.store_incarnation == incarnation);
            target.newest = incarnation.map(|_| terms.unwrap_or_default().position_of(last).later(before));
        }
        true
    }

    /// Checks the terms that were stated before the shard record was loaded.
    pub(in crate::shard) fn check_stated_terms(&mut self, now: Timestamp, timers: &mut Timers) {
        let unchecked = self.targets.values().filter_map(|target| match &target.continuity {
            Continuity::Unchecked(incarnation, terms) => Some((target.key, *incarnation, terms.clone())),
            Continuity::Follows | Continuity::Mismatch { .. } => None,
        });
        for (key, incarnation, terms) in Vec::from_iter(unchecked) {
            self.check_terms(now, key, (incarnation, &terms), timers);
        }
    }

    fn check_terms(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        (incarnation, terms): (StoreIncarnation, &Terms),
        timers: &mut Timers,
    ) {
        let Some(target) = self.targets.get_mut(&key) else { return };
        let received = target.newest.filter(|_| target.store_incarnation == Some(incarnation));
        let mut positions = self.acknowledged.newest(key, incarnation).into_iter().chain(received);
        let was_refusing = matches!(target.continuity, Continuity::Mismatch { .. });
        match (positions.find(|newest| !terms.contains(*newest)), was_refusing) {
            (Some(_), true) => return,
            (None, false) => return target.continuity = Continuity::Follows,
            (Some(newest), false) => target.continuity = Continuity::Mismatch { newest, is_reported: false },
            // The source was a former owner of its shard. It has acquired the shard again, and sends all from the last acknowledgement.
            (None, true) => target.continuity = Continuity::Follows,
        }
        target.force_ack();
        timers.set(Timer::Ack, now);
    }
}

/// Tells a source of a mismatch, once. Returns whether there is one, so that nothing may be acknowledged.
pub(super) fn report_mismatch(target: &mut Target, storage: &mut Storage) -> bool {
    let Continuity::Mismatch { newest, is_reported } = &mut target.continuity else { return false };
    if !core::mem::replace(is_reported, true) {
        let meridian = Some(AckExtension { mismatch: Some((*newest).into()), ..AckExtension::default() });
        let state = wire::SyncReplicationState { meridian, ..wire::SyncReplicationState::default() };
        storage.emit(Output::Frame(target.key, Box::new(Frame::Ack(state))));
    }
    true
}
