//! How the results of the scrubbers merge. Each cluster writes only the entries that name it.

use std::{cmp::Reverse, collections::BTreeSet};

use proto::meridian::verification::v1::{Damage, Sacrifice, Scrubs};
use replicator::time::Timestamp;

use crate::document::Replicated;

impl Replicated for Scrubs {
    const NAME: &'static str = "scrubs";

    /// Keeps the later pass of each cluster, and the later entry about each copy of a run.
    fn merge_copy(&mut self, other: Self) {
        self.passes.extend(other.passes);
        self.passes.sort_by_key(|it| (it.cluster.clone(), Reverse((it.end_time.map(Timestamp::from), it.runs))));
        self.passes.dedup_by(|earlier, later| earlier.cluster == later.cluster);
        self.passes.truncate(MAX_ENTRIES);

        let newest_first = |it: &Damage| Reverse((it.time.map(Timestamp::from), it.obstacle.clone(), it.fault.clone()));
        self.damage.extend(other.damage);
        self.damage.sort_by_cached_key(|it| (subject(it).map(str::to_owned), newest_first(it)));
        self.damage.dedup_by(|earlier, later| subject(earlier) == subject(later));
        // Other entries can be found again, but only this one keeps a cluster out of the in-sync set.
        self.damage.sort_by_cached_key(|it| (it.sacrifice() != Sacrifice::Pending, newest_first(it)));
        self.damage.truncate(MAX_ENTRIES);
    }
}

/// The copy of a run that an entry is about.
pub fn subject(damage: &Damage) -> [&str; 4] {
    [&damage.cluster, &damage.namespace, &damage.workflow_id, &damage.run_id]
}

/// Whether a cluster has given up writes in a namespace, and has yet to fetch them again.
pub fn has_pending_sacrifice(scrubs: &Scrubs, cluster: &str, namespace: &str) -> bool {
    scrubs
        .damage
        .iter()
        .any(|it| it.sacrifice() == Sacrifice::Pending && it.cluster == cluster && it.namespace == namespace)
}

/// A repair of one cluster's copy of a run.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Repaired {
    /// The cluster.
    pub cluster: String,
    /// The run's namespace.
    pub namespace: String,
    /// The run.
    pub run_id: String,
    /// Tells two repairs of one copy apart.
    time: Option<Timestamp>,
}

/// The repairs that are on record. After a new one, other clusters may be able to fetch what they could not fetch before.
pub fn repairs(scrubs: &Scrubs) -> BTreeSet<Repaired> {
    let repair = |damage: &Damage| Repaired {
        cluster: damage.cluster.clone(),
        namespace: damage.namespace.clone(),
        run_id: damage.run_id.clone(),
        time: damage.time.map(Timestamp::from),
    };
    scrubs.damage.iter().filter(|it| it.obstacle.is_empty()).map(repair).collect()
}

/// Damage that does not fit is found again by the next pass.
const MAX_ENTRIES: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_replaces_the_finding_in_either_order() {
        let entry = |time: i64, obstacle: &str| Scrubs {
            damage: vec![Damage { time: Some(Timestamp(time).into()), obstacle: obstacle.into(), ..Damage::default() }],
            ..Scrubs::default()
        };
        for (mut one, other) in [(entry(1, "no copy"), entry(2, "")), (entry(2, ""), entry(1, "no copy"))] {
            one.merge_copy(other);
            assert_eq!(one, entry(2, ""));
        }
    }
}
