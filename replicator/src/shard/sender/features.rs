//! The features that peers have shown on their streams to this shard.

use alloc::collections::{BTreeMap, BTreeSet};

use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{
    ids::{ClusterId, ShardId},
    version::Feature,
};

/// The features that peer shards have shown as sources. `None`: the peer shard's last acknowledgement counts instead,
/// whatever the shard record says.
#[derive(Debug, Default)]
pub(super) struct SourceFeatures(pub(super) BTreeMap<(ClusterId, ShardId), Option<BTreeSet<Feature>>>);

impl SourceFeatures {
    /// Saves the features to the shard record.
    pub(super) fn save(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().filter_map(|((cluster, shard), features)| {
            let features = Feature::numbers(features.as_ref()?);
            Some(stored::SourceFeatures { cluster_id: cluster.0, shard_id: shard.0, features })
        });
        record.source_features = stored.collect();
    }
}
