//! One pass over the runs of a namespace: first the open ones, then the others, then the visibility records that have no run.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use replicator::{
    ids::{NamespaceId, RunId, RunKey, ShardId, WorkflowId, WorkflowKey, shard_of},
    io::VisibilityRecord,
    search::Names,
    task::Category,
    workflow::comparison::summary::Summary,
};
use store::{
    Listed, Store, Unavailable,
    visibility::{
        VisibilityError,
        filter::{self, Query},
    },
};

use crate::{
    checked::CheckedStore,
    inspection::{Fault, inspect},
};

/// The position of a pass.
pub struct Pass<'a> {
    store: &'a CheckedStore,
    namespace: NamespaceId,
    shard_count: u32,
    has_visibility: bool,
    stage: Stage,
    /// What the last page has left to inspect.
    waiting: VecDeque<Waiting>,
}

enum Stage {
    /// `after`: the last run of the previous page.
    Runs {
        open: bool,
        after: Option<(WorkflowId, RunId)>,
    },
    /// With the token of the next page.
    Listed(Bytes),
    Done,
}

enum Waiting {
    Run(RunKey),
    Listed(Box<VisibilityRecord>),
}

/// What one step of a pass has read.
#[derive(Debug, Default)]
pub struct Step {
    /// The run that it inspected, if it found one.
    pub run: Option<RunKey>,
    /// What is wrong with that run.
    pub faults: Vec<Fault>,
    /// About how many bytes of events it read.
    pub bytes: u64,
}

impl<'a> Pass<'a> {
    /// The beginning of a pass. `has_visibility`: whether this store is given visibility records.
    #[must_use]
    pub fn new(store: &'a CheckedStore, namespace: NamespaceId, shard_count: u32, has_visibility: bool) -> Self {
        let stage = Stage::Runs { open: true, after: None };
        Self { store, namespace, shard_count, has_visibility, stage, waiting: VecDeque::new() }
    }

    /// Whether the open runs have all been inspected.
    #[must_use]
    pub fn has_passed_open_runs(&self) -> bool {
        self.waiting.is_empty() && !matches!(self.stage, Stage::Runs { open: true, .. })
    }

    /// Inspects one run, or reads one page. `None`: the pass is complete.
    ///
    /// # Errors
    ///
    /// [`Unavailable`]. The same step can be tried again.
    pub async fn step(&mut self) -> Result<Option<Step>, Unavailable> {
        let step = match self.waiting.front() {
            None if matches!(self.stage, Stage::Done) => return Ok(None),
            None => return self.read_page().await.map(|()| Some(Step::default())),
            Some(Waiting::Run(run)) => {
                let found = inspect(self.store, self.shard_of(&run.workflow), run, self.has_visibility).await?;
                let bytes = found.state.map_or(0, |state| state.local.history_size.unsigned_abs());
                Step { run: Some(run.clone()), faults: found.faults, bytes }
            }
            Some(Waiting::Listed(record)) => {
                // An erasure removes the run and its visibility record together.
                let is_orphan = self.store.run(self.shard_of(&record.run.workflow), &record.run).await?.is_none()
                    && self.store.compare_visibility(record).await? != Listed::Missing;
                let run = is_orphan.then(|| record.run.clone());
                Step { run, faults: Vec::from_iter(is_orphan.then_some(Fault::Missing)), bytes: 0 }
            }
        };
        self.waiting.pop_front();
        Ok(Some(step))
    }

    async fn read_page(&mut self) -> Result<(), Unavailable> {
        let namespace = self.namespace;
        self.stage = match &self.stage {
            Stage::Runs { open, after } => {
                let page = self.store.scan(namespace, after.as_ref().map(|(id, run)| (id, *run)), PAGE).await?;
                let last = page.get(PAGE - 1).map(|run| (run.workflow.clone(), run.run));
                for run in page {
                    // A run that closes between the two stages is inspected twice, and one that cannot be read counts as open.
                    let is_open = Summary::from_record(run.state).map_or(true, |it| it.close_time.is_none());
                    let key = RunKey { workflow: WorkflowKey { namespace, workflow: run.workflow }, run: run.run };
                    self.waiting.extend((is_open == *open).then_some(Waiting::Run(key)));
                }
                match (last, *open) {
                    (after @ Some(_), open) => Stage::Runs { open, after },
                    (None, true) => Stage::Runs { open: false, after: None },
                    (None, false) if self.has_visibility => Stage::Listed(Bytes::new()),
                    (None, false) => Stage::Done,
                }
            }
            Stage::Listed(token) => {
                let page = self.store.list(namespace, &Query::default(), PAGE, token).await.map_err(unavailable)?;
                self.waiting.extend(page.records.into_iter().map(|record| Waiting::Listed(Box::new(record))));
                if page.next.is_empty() { Stage::Done } else { Stage::Listed(page.next) }
            }
            Stage::Done => Stage::Done,
        };
        Ok(())
    }

    fn shard_of(&self, workflow: &WorkflowKey) -> ShardId {
        shard_of(workflow.namespace, &workflow.workflow, self.shard_count)
    }
}

impl CheckedStore {
    /// The visibility record of a run. No index serves this read.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn listed(&self, run: &RunKey) -> Result<Option<VisibilityRecord>, Unavailable> {
        let query =
            filter::parse(&format!("RunId = '{}'", run.run), Names::new(&BTreeMap::new())).map_err(Unavailable)?;
        let page = self.list(run.workflow.namespace, &query, PAGE, &[]).await.map_err(unavailable)?;
        Ok(page.records.into_iter().find(|record| record.run == *run))
    }

    /// Reads all queues of a shard, so that each damaged row becomes a suspect. Waits for `pace` after each full page.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn read_queues<F: Future<Output = ()>>(
        &self,
        shard: ShardId,
        pace: impl Fn() -> F,
    ) -> Result<(), Unavailable> {
        for category in Category::ALL {
            let mut after = None;
            while let Some(last) = self.tasks(shard, category, after, PAGE).await?.get(PAGE - 1) {
                after = Some(last.key);
                pace().await;
            }
        }
        Ok(())
    }
}

fn unavailable(error: VisibilityError) -> Unavailable {
    match error {
        VisibilityError::Unavailable(cause) => cause,
        other => Unavailable(format!("{other:?}")),
    }
}

/// The rows of one read.
const PAGE: usize = 128;
