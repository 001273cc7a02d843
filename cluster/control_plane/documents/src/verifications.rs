//! How the results of anti-entropy merge.

use std::collections::BTreeMap;

use proto::meridian::verification::v1::{Verification, Verifications};
use replicator::time::Timestamp;

use crate::document::Replicated;

impl Replicated for Verifications {
    const NAME: &'static str = "verifications";

    /// Keeps the later result of each pair of clusters, and its later repair.
    fn merge_copy(&mut self, other: Self) {
        let mut all = [std::mem::take(&mut self.entries), other.entries].concat();
        all.sort_by_key(|it| (it.time.map(Timestamp::from), it.cluster.clone()));
        let mut latest = BTreeMap::<Pair, Verification>::new();
        for entry in all {
            let known = latest.entry(pair(&entry.namespace, &entry.cluster, &entry.peer)).or_default();
            let repairs = [known.last_repair.take(), entry.last_repair.clone()].into_iter().flatten();
            *known = Verification { last_repair: repairs.max_by_key(|it| it.time.map(Timestamp::from)), ..entry };
        }
        self.entries = latest.into_values().collect();
        self.entries.sort_by_key(|it| std::cmp::Reverse(it.time.map(Timestamp::from)));
        self.entries.truncate(MAX_ENTRIES);
    }
}

/// A namespace, and two of its clusters in the order of their names.
pub type Pair = [String; 3];

/// The key of a comparison, which is the same from both sides.
pub fn pair(namespace: &str, one: &str, other: &str) -> Pair {
    [namespace, one.min(other), one.max(other)].map(str::to_owned)
}

const MAX_ENTRIES: usize = 3_000;
