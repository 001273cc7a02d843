//! Announces this shard's features to peers, and learns theirs.
//!
//! A peer shard announces its features in every acknowledgement, and in the first frame of its own stream. A connection
//! in either direction is therefore enough. The latest announcement counts, so a peer that was downgraded loses its
//! features as soon as it connects.

use alloc::{boxed::Box, collections::BTreeSet};

use proto::{
    meridian::replication::v1::{AckExtension, StreamExtension},
    temporal::server::api::replication::v1 as wire,
};

use super::Sender;
use crate::{
    io::{Frame, Output, StreamKey},
    shard::{
        metadata::Metadata,
        storage::Storage,
        timers::{Timer, Timers},
    },
    time::Timestamp,
    version::Feature,
};

impl Sender {
    /// Sends the frontier to every peer, if it has changed.
    pub(in crate::shard) fn announce_frontier(&mut self, meta: &Metadata, storage: &mut Storage) {
        self.frontier.announce(&self.sources, meta, storage);
    }

    /// Sends the first frame of a stream. It has no watermark, so it need not wait until the shard is ready.
    pub(super) fn announce_features(&mut self, key: StreamKey, meta: &Metadata, storage: &mut Storage) {
        let extension = StreamExtension { features: meta.topology.announced_features(), ..StreamExtension::default() };
        let messages = wire::WorkflowReplicationMessages { meridian: Some(extension), ..Default::default() };
        storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Learns the features of a peer shard from an acknowledgement.
    pub(super) fn learn_features_from_ack(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        extension: Option<&AckExtension>,
        timers: &mut Timers,
    ) {
        let features = extension.map_or_else(Feature::of_temporal, |ours| Feature::from_numbers(&ours.features));
        let is_new = self.features_of(key.cluster, key.shard) != Some(&features);
        let Some(source) = self.sources.get_mut(&key) else { return };
        if is_new || source.features.as_ref() != Some(&features) {
            source.features = Some(features);
            self.source_features.0.insert((key.cluster, key.shard), None);
            self.update_features(key.cluster);
            timers.set(Timer::Record, now);
        }
    }

    /// Learns the features of a peer shard from an early frame of its stream. Returns whether later frames of that
    /// stream can add nothing.
    pub(in crate::shard) fn learn_features_from_frame(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        extension: Option<&StreamExtension>,
        timers: &mut Timers,
    ) -> bool {
        let before = self.features_of(key.cluster, key.shard).cloned();
        let in_release_0_2 = |all: BTreeSet<Feature>| all.into_iter().filter(|it| it.is_in_release_0_2()).collect();
        let (shown, is_conclusive) = match extension {
            Some(ours) if !ours.features.is_empty() => (Some(Feature::from_numbers(&ours.features)), true),
            // Release 0.2 announces nothing here, but is the first that names its store incarnation.
            Some(ours) if !ours.life.is_empty() => (Some(in_release_0_2(Feature::ALL.into())), true),
            // Release 0.2 or an earlier one.
            Some(_) if before.is_none() => return false,
            Some(_) => (before.clone().map(in_release_0_2), false),
            // Release 0.1 or Temporal, which only an acknowledgement tells apart.
            None => (None, true),
        };
        self.source_features.0.insert((key.cluster, key.shard), shown);
        if self.features_of(key.cluster, key.shard) != before.as_ref() {
            self.update_features(key.cluster);
            timers.set(Timer::Record, now);
        }
        is_conclusive
    }
}
