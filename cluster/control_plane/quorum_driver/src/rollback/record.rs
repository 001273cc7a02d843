//! The rules by which checkpoints are numbered, remembered and compared.
//!
//! A number alone proves nothing, because a store from a snapshot counts on, and soon passes the number that a peer has
//! seen. So each process start begins an epoch with a random id, like a leader epoch in Kafka. If a peer has seen
//! number 70 of epoch `x`, and here epoch `y` began at 51, then the checkpoints from 51 to 70 of `x` are lost.

use proto::meridian::replication::v1::{Checkpoint, CheckpointRecord, Epoch};

/// The newest checkpoint of a record.
pub(super) fn newest(record: &CheckpointRecord, store: u64) -> Checkpoint {
    let epoch = record.epochs.last().map_or(0, |epoch| epoch.id);
    Checkpoint { store, incarnation: record.incarnation, epoch, number: record.number, has_later_writes: false }
}

/// Takes the first checkpoint of an epoch. A new store incarnation counts from one.
pub(super) fn begin_epoch(record: &mut CheckpointRecord, incarnation: u64, id: u64) {
    if record.incarnation != incarnation {
        (record.incarnation, record.number, record.epochs) = (incarnation, 0, Vec::new());
    }
    record.number += 1;
    record.epochs.push(Epoch { id, first_number: record.number });
    record.epochs.drain(..record.epochs.len().saturating_sub(MAX_EPOCHS));
}

/// Whether the store's history includes a checkpoint. One from before the oldest epoch cannot be disproved.
pub(super) fn contains(record: &CheckpointRecord, checkpoint: &Checkpoint) -> bool {
    let epoch = record.epochs.iter().rfind(|epoch| epoch.first_number <= checkpoint.number);
    checkpoint.incarnation == record.incarnation
        && checkpoint.number <= record.number
        && epoch.is_none_or(|epoch| epoch.id == checkpoint.epoch)
}

/// The first of the checkpoints that a peer has seen of this store which the store lacks. Those of the incarnations
/// before the present one are known to be lost.
pub(super) fn first_lost<'a>(record: &CheckpointRecord, seen: &'a [Checkpoint]) -> Option<&'a Checkpoint> {
    seen.iter().skip_while(|it| it.incarnation != record.incarnation).find(|it| !contains(record, it))
}

/// Remembers the highest checkpoint of each epoch of another store. A new epoch does not replace the one before it,
/// which may be the only evidence of a rollback.
pub(super) fn remember(seen: &mut Vec<Checkpoint>, new: Checkpoint) {
    let is_related = |it: &Checkpoint| (it.store, it.incarnation) == (new.store, new.incarnation);
    if let Some(known) = seen.iter_mut().find(|it| is_related(it) && it.epoch == new.epoch) {
        if (known.number, known.has_later_writes) < (new.number, new.has_later_writes) {
            *known = new;
        }
        return;
    }
    seen.insert(seen.iter().rposition(is_related).map_or(seen.len(), |last| last + 1), new);
    let related = || seen.iter().copied().filter(is_related);
    let surplus = related().min_by_key(|it| it.number).filter(|_| MAX_SEEN_EPOCHS < related().count());
    seen.retain(|it| Some(*it) != surplus);
    seen.drain(..seen.len().saturating_sub(MAX_SEEN));
}

/// A rollback is detected unless this many processes start before the store meets a peer.
const MAX_EPOCHS: usize = 128;

/// For one incarnation of another store, and in all.
const MAX_SEEN_EPOCHS: usize = 4;
const MAX_SEEN: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a process, takes some checkpoints, and shows the last one to a peer.
    fn run(record: &mut CheckpointRecord, (incarnation, epoch): (u64, u64), count: u64, peer: &mut Vec<Checkpoint>) {
        begin_epoch(record, incarnation, epoch);
        record.number += count;
        remember(peer, newest(record, 1));
    }

    #[test]
    fn restarts_lose_nothing_even_for_a_peer_that_was_away() {
        let (mut record, mut present, mut absent) = Default::default();
        run(&mut record, (1, 0), 5, &mut absent);
        for epoch in 1..300 {
            run(&mut record, (1, epoch), epoch % 3, &mut present);
            assert_eq!([first_lost(&record, &present), first_lost(&record, &absent)], [None; 2]);
        }
        assert_eq!((record.epochs.len(), present.len()), (MAX_EPOCHS, MAX_SEEN_EPOCHS));
    }

    #[test]
    fn a_snapshot_that_lacks_one_checkpoint_is_detected_however_far_it_counts_on() {
        for count in [0, 1_000] {
            let (mut snapshot, mut peer) = Default::default();
            run(&mut snapshot, (1, 7), 5, &mut peer);
            let lost = Checkpoint { number: snapshot.number + 1, ..newest(&snapshot, 1) };
            remember(&mut peer, lost);
            assert_eq!(first_lost(&snapshot, &peer), Some(&lost));
            run(&mut snapshot, (1, 8), count, &mut peer);
            assert_eq!(first_lost(&snapshot, &peer), Some(&lost));
        }
    }

    #[test]
    fn a_declared_restore_is_no_rollback_but_the_return_of_the_store_that_it_replaced_is() {
        let (mut replaced, mut peer) = Default::default();
        run(&mut replaced, (1, 7), 5, &mut peer);
        let mut restored = replaced.clone();
        run(&mut restored, (2, 8), 0, &mut peer);
        run(&mut replaced, (1, 9), 0, &mut peer);
        assert_eq!(first_lost(&restored, &peer), None);
        assert_eq!(first_lost(&replaced, &peer), Some(&newest(&restored, 1)));
    }
}
