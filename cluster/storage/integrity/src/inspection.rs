//! Reads all that is stored of a run, and compares its parts with their checksums and with each other.

use std::fmt;

use replicator::{
    ids::{RunId, RunKey, ShardId},
    io::{StoredRun, VisibilityWrite},
    seal,
    workflow::{MutableState, state::checked::Outline},
};
use store::{HistoryError, Listed, Store, Unavailable};

use crate::checked::CheckedStore;

/// What is wrong with a run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fault {
    /// Its record is missing, although something still refers to it.
    Missing,
    /// Its record or its items are damaged, for this reason.
    State(&'static str),
    /// The events of a branch are damaged or missing, as described.
    Events(String),
    /// So many of the tasks that its state names are missing or damaged.
    Tasks(usize),
    /// It is running, but the workflow's current-run pointer does not name it.
    Pointer,
    /// Its visibility record is missing, or differs from its state.
    Visibility,
}

/// The result of [`inspect`].
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The run's record and items; `None` if the store has no such run.
    pub stored: Option<StoredRun>,
    /// Its state, if the record and the items are intact.
    pub state: Option<MutableState>,
    /// The run that the workflow's pointer names. It is read only if this run is running or damaged.
    pub current: Option<RunId>,
    /// What is wrong; empty if the run is intact, or was erased.
    pub faults: Vec<Fault>,
}

/// Inspects a run while its shard may be writing it. `has_visibility`: whether this store is given visibility records.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn inspect(
    store: &CheckedStore,
    shard: ShardId,
    run: &RunKey,
    has_visibility: bool,
) -> Result<Inspection, Unavailable> {
    let mut stored = store.run(shard, run).await?;
    let mut attempts = 0;
    loop {
        let mut inspection = read_parts(store, shard, run, stored, has_visibility).await?;
        if inspection.faults.is_empty() {
            return Ok(inspection);
        }
        // The parts were read one after the other. They must agree only if nothing was written meanwhile.
        stored = store.run(shard, run).await?;
        if stored.as_ref().map(|it| it.record) == inspection.stored.as_ref().map(|it| it.record) {
            return Ok(inspection);
        }
        attempts += 1;
        if attempts == MAX_ATTEMPTS {
            // Events never change, and a run that keeps being written gets new rows for its other parts.
            inspection.faults.retain(|fault| matches!(fault, Fault::Events(_)) && stored.is_some());
            return Ok(inspection);
        }
    }
}

async fn read_parts(
    store: &CheckedStore,
    shard: ShardId,
    run: &RunKey,
    stored: Option<StoredRun>,
    has_visibility: bool,
) -> Result<Inspection, Unavailable> {
    let mut inspection = Inspection { stored: stored.clone(), ..Inspection::default() };
    let has_seal = stored.as_ref().is_some_and(|stored| seal::is_sealed(&stored.state));
    match stored.map(MutableState::read) {
        None => {}
        Some(Err(malformed)) => inspection.faults.push(Fault::State(malformed.0)),
        Some(Ok(state)) => {
            inspection.faults.extend(check_events(store, shard, &state).await?);
            inspection.faults.extend(check_tasks(store, shard, &state).await?);
            if has_visibility {
                inspection.faults.extend(check_visibility(store, &state, has_seal).await?);
            }
            inspection.state = Some(state);
        }
    }
    let is_running = inspection.state.as_ref().is_some_and(|state| state.execution.is_running());
    if is_running || inspection.stored.is_none() || !inspection.faults.is_empty() {
        inspection.current = store.current(shard, &run.workflow).await?.map(|current| current.run.run);
    }
    let is_current = inspection.current == Some(run.run);
    inspection.faults.extend((is_running && !is_current).then_some(Fault::Pointer));
    inspection.faults.extend((inspection.stored.is_none() && is_current).then_some(Fault::Missing));
    Ok(inspection)
}

async fn check_events(
    store: &CheckedStore,
    shard: ShardId,
    state: &MutableState,
) -> Result<Option<Fault>, Unavailable> {
    let outline = Outline::of(state);
    for index in 0..outline.histories.all().len() {
        match store.check_branch(shard, &state.run.workflow, &outline, index).await {
            Ok(_) => {}
            Err(HistoryError::DataLoss(text)) => return Ok(Some(Fault::Events(text))),
            Err(HistoryError::NotFound) => return Ok(Some(Fault::Events("its events are missing".into()))),
            Err(HistoryError::Unavailable(cause)) => return Err(cause),
        }
    }
    Ok(None)
}

/// The state names each of its tasks by its key, and its checksum vouches for that list.
async fn check_tasks(store: &CheckedStore, shard: ShardId, state: &MutableState) -> Result<Option<Fault>, Unavailable> {
    let mut missing = 0;
    for (category, key) in Vec::from_iter(state.outstanding()) {
        let next = store.tasks(shard, category, Some(key.previous()), 1).await?;
        missing += usize::from(!next.iter().any(|task| task.key == key && task.run == state.run));
    }
    Ok((0 < missing).then_some(Fault::Tasks(missing)))
}

async fn check_visibility(
    store: &CheckedStore,
    state: &MutableState,
    has_seal: bool,
) -> Result<Option<Fault>, Unavailable> {
    if state.local.hidden.is_some() {
        return Ok(None);
    }
    let VisibilityWrite::Put(record) = state.visibility();
    let mut listed = store.compare_visibility(&record).await?;
    if let Some(earlier) = state.visibility_without_builds().filter(|_| listed == Listed::Different) {
        listed = store.compare_visibility(&earlier).await?;
    }
    Ok(match listed {
        Listed::Equal | Listed::Elsewhere => None,
        // An earlier release may have derived other search attributes from the same state.
        Listed::Different if !has_seal => None,
        Listed::Different | Listed::Missing => Some(Fault::Visibility),
    })
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("its record is missing"),
            Self::State(problem) => write!(f, "its state cannot be read ({problem})"),
            Self::Events(text) => f.write_str(text),
            Self::Tasks(1) => f.write_str("one of its tasks is missing"),
            Self::Tasks(count) => write!(f, "{count} of its tasks are missing"),
            Self::Pointer => f.write_str("it is running, but is not its workflow's current run"),
            Self::Visibility => f.write_str("its visibility record is missing or wrong"),
        }
    }
}

const MAX_ATTEMPTS: u32 = 3;
