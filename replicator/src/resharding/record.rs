//! Builds the record of a new shard from those of its parents. Where they differ, it claims the least.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::v1::{
    BacklogSegment, Membership, MissedNamespaces, PeerLoss, Restore, ShardCount, ShardRecord,
};

use super::streams::{self, Parent, Peer, Slice, gcd};
use crate::{ids::ClusterId, stability::Gaps};

/// The record of the shard `ours`. The first parent has no offset, and all records are for these counts of `peers`.
pub(super) fn merge(ours: Slice, parents: &[Parent<'_>], peers: &[ShardCount]) -> ShardRecord {
    let records = || parents.iter().map(|parent| parent.record);
    let of_all = |has: fn(&ShardRecord) -> BTreeSet<Bytes>| {
        records().map(has).reduce(|common, set| &common & &set).unwrap_or_default()
    };
    let interrupted = records().flat_map(|record| record.interrupted_recoveries.iter().cloned());
    let mut record = ShardRecord {
        // Unknown: the new shard checks again.
        complete_versions: Default::default(),
        // One parent's round says nothing about another's workflows.
        stabilities: if let [parent] = parents { parent.record.stabilities.clone() } else { Vec::new() },
        // The later parents' tasks lie above the first one's floor. A gap in theirs needs a floor that a peer can be below.
        floor: records().next().map_or(0, |first| first.floor).max(records().any(|it| 0 < it.floor).into()),
        seeded: Vec::from_iter(of_all(|record| record.seeded.iter().cloned().collect())),
        backlog: backlog(ours, parents),
        life: records().map(|record| record.life.clone()).max().unwrap_or_default(),
        memberships: memberships(parents),
        has_memberships: records().all(|record| record.has_memberships),
        written_at: records().map(|record| record.written_at).min().unwrap_or(0),
        restore: records().filter_map(|record| record.restore.clone()).reduce(last_restore),
        // Like the end of a backup, a gap is compared with the task ids of events, and gets no offset.
        gaps: Gaps::from_wire(records().flat_map(|record| &record.gaps)).to_wire(),
        peer_losses: losses(parents),
        interrupted_recoveries: Vec::from_iter(BTreeSet::from_iter(interrupted)),
        existed_since: records().map(|record| record.existed_since).max().unwrap_or(0),
        peer_shard_counts: peers.into(),
        // No parent is recovering, and the others are kept by stream.
        recovering: Vec::new(),
        readers: Vec::new(),
        seeding: Vec::new(),
        acknowledged: Vec::new(),
        source_frontiers: Vec::new(),
        missed: None,
        // The new shard has other rows, so it begins to count again.
        written: None,
    };
    for peer in peers {
        let peer = Peer { id: ClusterId(peer.cluster_id), before: peer.count, now: peer.count };
        streams::inherit(&mut record, ours, parents, peer);
    }
    // If a parent has not begun its first resync of a namespace, the new shard requests all of it.
    let begun = of_all(|it| it.seeded.iter().chain(it.seeding.iter().map(|row| &row.namespace)).cloned().collect());
    let dropped = record.seeding.extract_if(.., |row| !begun.contains(&row.namespace)).map(|row| row.namespace);
    let missed = || records().filter_map(|record| record.missed.as_ref());
    let namespaces = BTreeSet::from_iter(missed().flat_map(|it| it.namespaces.iter().cloned()).chain(dropped));
    let missed = MissedNamespaces { namespaces: Vec::from_iter(namespaces), is_all: missed().any(|it| it.is_all) };
    ShardRecord { missed: Some(missed).filter(|it| *it != MissedNamespaces::default()), ..record }
}

/// The estimated size of the replication queue: the shard's share of each parent's.
fn backlog(ours: Slice, parents: &[Parent<'_>]) -> Vec<BacklogSegment> {
    let segments = parents.iter().flat_map(|parent| {
        let heirs = i64::from(ours.count / gcd(ours.count, parent.slice.count));
        parent.record.backlog.iter().map(move |segment| BacklogSegment {
            last_task_id: parent.shifted(segment.last_task_id),
            rows: segment.rows / heirs,
            bytes: segment.bytes / heirs,
            since: segment.since,
        })
    });
    if parents.len() == 1 {
        return segments.collect();
    }
    // The tasks of several parents are not in the order of their age.
    Vec::from_iter(segments.reduce(|sum, next| BacklogSegment {
        last_task_id: sum.last_task_id.max(next.last_task_id),
        rows: sum.rows.saturating_add(next.rows),
        bytes: sum.bytes.saturating_add(next.bytes),
        since: sum.since.min(next.since),
    }))
}

/// A cluster has left a namespace if it has for any parent.
fn memberships(parents: &[Parent<'_>]) -> Vec<Membership> {
    let mut merged: BTreeMap<(Bytes, i32), Membership> = BTreeMap::new();
    for (parent, row) in parents.iter().flat_map(|parent| parent.record.memberships.iter().map(move |it| (parent, it)))
    {
        let row = Membership { left: parent.shifted(row.left), heard: parent.shifted(row.heard), ..row.clone() };
        let known = merged.entry((row.namespace.clone(), row.cluster_id)).or_insert_with(|| row.clone());
        if known.left == 0 {
            *known = row;
        } else if row.left != 0 {
            known.left = known.left.max(row.left);
            known.heard = known.heard.min(row.heard);
            known.has_asked &= row.has_asked;
        }
    }
    merged.into_values().collect()
}

fn losses(parents: &[Parent<'_>]) -> Vec<PeerLoss> {
    let mut merged: BTreeMap<i32, PeerLoss> = BTreeMap::new();
    for row in parents.iter().flat_map(|parent| &parent.record.peer_losses) {
        let known = merged.entry(row.cluster_id).or_insert(*row);
        known.backlog_dropped_at = known.backlog_dropped_at.max(row.backlog_dropped_at);
        known.restored_at = known.restored_at.max(row.restored_at);
    }
    merged.into_values().collect()
}

/// The end of the backup gets no offset, because it is compared with the task ids of events.
fn last_restore(one: Restore, other: Restore) -> Restore {
    let backup_below_task_id = one.backup_below_task_id.max(other.backup_below_task_id);
    Restore { backup_below_task_id, ..core::cmp::max_by_key(one, other, |restore| restore.restored_at) }
}
