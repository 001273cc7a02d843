//! Derives what a shard record holds for each stream from the streams that carried the same workflows before.

use alloc::{collections::BTreeMap, vec::Vec};

use proto::meridian::{
    persistence::v1::{Acknowledged, Reader, Seeding, ShardRecord, SourceFrontier},
    replication::v1::Frontier,
};

use crate::ids::{ClusterId, ShardId};

/// The workflows of one shard among `count`: those whose hash has a certain remainder.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Slice {
    pub(super) shard: ShardId,
    pub(super) count: u32,
}

impl Slice {
    /// Whether the two have workflows in common. Slices that do so in pairs also do so all together.
    fn overlaps(self, other: Self) -> bool {
        let common = gcd(self.count, other.count);
        self.shard.0 % common == other.shard.0 % common
    }

    /// The shards among `count` that have workflows in common with this one, in order.
    pub(super) fn overlapping(self, count: u32) -> impl Iterator<Item = Self> {
        let common = gcd(self.count, count);
        let first = (self.shard.0 + common - 1) % common + 1;
        (first..=count).step_by(common as usize).map(move |shard| Self { shard: ShardId(shard), count })
    }
}

pub(super) fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// A shard from which a new one takes over.
#[derive(Clone, Copy)]
pub(super) struct Parent<'a> {
    pub(super) slice: Slice,
    /// What is added to its task ids.
    pub(super) offset: i64,
    pub(super) record: &'a ShardRecord,
}

impl Parent<'_> {
    /// One of its task ids in the new shard. Zero stands for none, and stays zero.
    pub(super) fn shifted(&self, id: i64) -> i64 {
        if id == 0 { 0 } else { id + self.offset }
    }
}

/// A peer, with its shard count in the parents' records and at present.
#[derive(Clone, Copy)]
pub(super) struct Peer {
    pub(super) id: ClusterId,
    pub(super) before: u32,
    pub(super) now: u32,
}

/// The rows of a record for the two streams with one peer shard.
#[derive(Default)]
struct Rows<'a> {
    reader: Option<&'a Reader>,
    frontier: Option<&'a Frontier>,
    acknowledged: Vec<&'a Acknowledged>,
    resyncs: Vec<&'a Seeding>,
}

/// An old pair of streams that carried workflows of a new one.
type OldStream<'a> = (&'a Parent<'a>, &'a Rows<'a>);

/// Removes the rows that name shards of a peer.
pub(super) fn remove_peer(record: &mut ShardRecord, ClusterId(peer): ClusterId) {
    record.readers.retain(|row| row.cluster_id != peer);
    record.source_frontiers.retain(|row| row.cluster_id != peer);
    record.acknowledged.retain(|row| row.cluster_id != peer);
    record.seeding.retain(|row| row.cluster_id != peer);
    for recovery in &mut record.recovering {
        recovery.intact_peers.retain(|row| row.cluster_id != peer);
        recovery.peer_vectors.retain(|row| row.peer.is_some_and(|it| it.cluster_id != peer));
    }
}

/// Adds the rows for the streams between the shard `ours` and a peer to that shard's record, whose floor must be set.
pub(super) fn inherit(record: &mut ShardRecord, ours: Slice, parents: &[Parent<'_>], peer: Peer) {
    let indexes: Vec<_> = parents.iter().map(|parent| index(parent.record, peer.id)).collect();
    let none = Rows::default();
    for theirs in ours.overlapping(peer.now) {
        let mut old: Vec<OldStream<'_>> = Vec::new();
        for (parent, index) in parents.iter().zip(&indexes).filter(|(parent, _)| parent.slice.overlaps(theirs)) {
            let before = theirs.overlapping(peer.before).filter(|it| it.overlaps(parent.slice) && it.overlaps(ours));
            old.extend(before.map(|before| (parent, index.get(&before.shard.0).unwrap_or(&none))));
        }
        let (cluster_id, shard_id) = (peer.id.0, theirs.shard.0);
        record.readers.extend(reader(&old, record.floor).map(|row| Reader { shard_id, ..row }));
        record.acknowledged.extend(acknowledged(&old).map(|row| Acknowledged { shard_id, ..row }));
        record.seeding.extend(resyncs(&old).map(|row| Seeding { shard_id, ..row }));
        let frontier = old.iter().filter_map(|(_, rows)| rows.frontier.cloned()).reduce(least_frontier);
        record.source_frontiers.extend(frontier.map(|it| SourceFrontier { cluster_id, shard_id, frontier: Some(it) }));
    }
}

/// The rows of a record by peer shard.
fn index(record: &ShardRecord, ClusterId(peer): ClusterId) -> BTreeMap<u32, Rows<'_>> {
    let mut index: BTreeMap<u32, Rows<'_>> = BTreeMap::new();
    for row in record.readers.iter().filter(|row| row.cluster_id == peer) {
        index.entry(row.shard_id).or_default().reader = Some(row);
    }
    for row in record.source_frontiers.iter().filter(|row| row.cluster_id == peer) {
        index.entry(row.shard_id).or_default().frontier = row.frontier.as_ref();
    }
    for row in record.acknowledged.iter().filter(|row| row.cluster_id == peer) {
        index.entry(row.shard_id).or_default().acknowledged.push(row);
    }
    for row in record.seeding.iter().filter(|row| row.cluster_id == peer) {
        index.entry(row.shard_id).or_default().resyncs.push(row);
    }
    index
}

/// What the peer has acknowledged; `None` if one of the old streams was never open. It is below `floor`, which the peer
/// learns as a gap, exactly if an old stream had a gap.
fn reader(old: &[OldStream<'_>], floor: i64) -> Option<Reader> {
    let readers: Vec<_> = old.iter().map(|(parent, rows)| Some((*parent, rows.reader?))).collect::<Option<_>>()?;
    let shifted = |id: fn(&Reader) -> i64| readers.iter().map(move |(parent, reader)| parent.shifted(id(reader)));
    let acked = shifted(|reader| reader.acked_task_id).min()?;
    let has_gap = readers.iter().any(|(parent, reader)| reader.acked_task_id < parent.record.floor);
    let was_open = shifted(|reader| reader.left).any(|left| left == 0);
    Some(Reader {
        acked_task_id: if has_gap { acked.min(floor - 1) } else { acked.max(floor) },
        left: if was_open { 0 } else { shifted(|reader| reader.left).max()? },
        lacks_some: readers.iter().any(|(_, reader)| reader.lacks_some),
        held_task_id: shifted(|reader| reader.held_task_id).filter(|id| *id != 0).min().unwrap_or(0),
        are_features_unknown: true,
        counted: readers.iter().map(|(_, reader)| reader.counted).min_by_key(|it| it.map(|it| it.through_task_id))?,
        proved_task_id: readers.iter().map(|(_, reader)| reader.proved_task_id).min()?,
        ..*readers.first()?.1
    })
}

/// For each store incarnation that all old streams know, the lowest watermark that was acknowledged to it.
fn acknowledged<'a>(old: &'a [OldStream<'a>]) -> impl Iterator<Item = Acknowledged> {
    let first = old.first().into_iter().flat_map(|(_, rows)| &rows.acknowledged);
    first.filter_map(|row| {
        let watermarks = old.iter().map(|(_, rows)| rows.acknowledged.iter().find(|other| other.life == row.life));
        let watermarks: Vec<_> = watermarks.collect::<Option<_>>()?;
        let below_task_id = watermarks.iter().map(|other| other.below_task_id).min()?;
        // If one of them may stem from a lost store, so may the lowest.
        let least_certain =
            watermarks.into_iter().min_by_key(|other| (other.is_of_present_store, other.covers_until))?;
        Some(Acknowledged { below_task_id, newest: None, ..(*least_certain).clone() })
    })
}

/// For each namespace, the pending resync that has made the least progress.
fn resyncs<'a>(old: &[OldStream<'a>]) -> impl Iterator<Item = Seeding> {
    let mut pending: Vec<&Seeding> = old.iter().flat_map(|(_, rows)| &rows.resyncs).copied().collect();
    pending.sort_by_key(|row| (&row.namespace, &row.workflow, &row.run));
    pending.dedup_by_key(|row| row.namespace.clone());
    pending.into_iter().cloned()
}

/// A frontier that claims no more than either.
fn least_frontier(mut least: Frontier, other: Frontier) -> Frontier {
    least.written_below = least.written_below.min(other.written_below);
    for peer in &mut least.peers {
        let theirs = other.peers.iter().find(|it| it.cluster_id == peer.cluster_id).copied().unwrap_or_default();
        peer.applied_below = peer.applied_below.min(theirs.applied_below);
        let is_connected = peer.sent_below == 0 || theirs.sent_below == 0;
        peer.sent_below = if is_connected { 0 } else { peer.sent_below.max(theirs.sent_below) };
    }
    least
}
