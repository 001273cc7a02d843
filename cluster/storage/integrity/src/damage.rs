//! Damages a run on purpose, for scenarios with real processes. It uses the store's own writes, so it works on every database.

use bytes::Bytes;
use replicator::{
    ids::{EventId, RangeId, RunKey, ShardId, TaskId},
    io::{
        CommitOutcome, HistoryWrite, ItemKind, Load, Loaded, RunChange, RunWrite, StoredRun, Transaction, TransactionId,
    },
    workflow::MutableState,
};
use store::{Store, Unavailable};

/// What happens to a run.
#[derive(Clone, Debug, PartialEq)]
pub enum Damage {
    /// A byte of its record changes.
    ChangeRecord,
    /// A byte of one of its items changes.
    ChangeItem,
    /// A byte of its last batch of events changes.
    ChangeEvents,
    /// One of its items is lost.
    DropItem,
    /// One of its tasks is lost.
    DropTask,
    /// Its record and items are those of this earlier copy again.
    RollBack(StoredRun),
}

/// Damages a run in a store that has no checks, under its shard's present range id. Returns `false` if the run has no such part,
/// is damaged already, or was written meanwhile.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn inflict(
    store: &dyn Store,
    (shard, range): (ShardId, RangeId),
    run: &RunKey,
    damage: Damage,
) -> Result<bool, Unavailable> {
    let Loaded::Run(Some(stored)) = store.load(shard, Load::Run(run.clone())).await else { return Ok(false) };
    let Ok(state) = MutableState::read(stored.clone()) else { return Ok(false) };
    let mut transaction = Transaction::new(TransactionId(0), shard, range);
    let (mut record, mut bytes, mut upserts, mut deletes) = (stored.record, stored.state.clone(), vec![], vec![]);
    // A pending item if there is one, and otherwise the start.
    let item =
        stored.items.iter().filter(|(_, value)| !value.is_empty()).max_by_key(|(key, _)| key.kind != ItemKind::Start);
    match damage {
        Damage::ChangeRecord => bytes = changed(&bytes),
        Damage::ChangeItem => upserts.extend(item.map(|(key, value)| (key.clone(), changed(value)))),
        Damage::DropItem => deletes.extend(item.map(|(key, _)| key.clone())),
        Damage::DropTask => match state.outstanding().next() {
            Some(task) => transaction.completed.push(task),
            None => return Ok(false),
        },
        Damage::ChangeEvents => {
            let (branch, end) = (&state.histories.current().branch, state.next_event_id());
            let page = store.read_history_reverse(shard, &run.workflow, branch, EventId::FIRST, end, 1).await;
            let Some(last) = page.ok().and_then(|page| page.batches.into_iter().next()) else { return Ok(false) };
            let Some(range) = branch.ranges(last.node.first, end).next() else { return Ok(false) };
            transaction.history.push(HistoryWrite {
                tree: branch.tree,
                branch: range.branch,
                node: last.node.first,
                next: last.node.next,
                transaction: last.transaction,
                previous: TaskId(0),
                events: changed(&last.events),
            });
        }
        Damage::RollBack(earlier) if earlier.record == stored.record => return Ok(false),
        Damage::RollBack(earlier) => {
            let keys = stored.items.iter().map(|(key, _)| key.clone());
            deletes.extend(keys.filter(|key| earlier.items.iter().all(|(kept, _)| kept != key)));
            (record, bytes, upserts) = (earlier.record, earlier.state, earlier.items);
        }
    }
    let change = RunChange::Put { record, state: bytes, upserts, deletes };
    transaction.runs.push(RunWrite { run: run.clone(), expected: Some(stored.record), change });
    Ok(store.commit(transaction).await? == CommitOutcome::Committed)
}

/// Whether a record is that of an open run, whose damage matters most.
#[must_use]
pub fn is_open(record: Bytes) -> bool {
    replicator::workflow::comparison::summary::Summary::from_record(record).is_ok_and(|it| it.close_time.is_none())
}

/// The same bytes, except for one bit of the last.
fn changed(bytes: &Bytes) -> Bytes {
    let mut changed = bytes.to_vec();
    changed.last_mut().into_iter().for_each(|last| *last ^= 1);
    changed.into()
}
