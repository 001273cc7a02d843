//! Checks batches of events.
//!
//! A sealed batch is checked on its own. A batch of an earlier format has no checksum, but its branch has one in the run's record.
//! So the whole branch is read to prove such a batch, and the result is kept for the pages that follow.

use std::{
    collections::BTreeSet,
    sync::{MutexGuard, PoisonError},
};

use bytes::Bytes;
use replicator::{
    history::{Branch, content::content_hash},
    ids::{EventId, RunId, RunKey, ShardId, WorkflowKey},
    seal::{self, Opened},
    workflow::state::checked::Outline,
};
use store::{HistoryError, HistoryPage, StoredBatch, Unavailable};

use crate::{
    checked::{CheckedStore, place_of, reaching},
    suspects::Suspect,
};

impl CheckedStore {
    /// Checks the result of a read that began at `first`, and removes the seals.
    pub(crate) async fn check_page(
        &self,
        shard: ShardId,
        workflow: &WorkflowKey,
        branch: &Branch,
        first: EventId,
        page: Result<HistoryPage, HistoryError>,
    ) -> Result<HistoryPage, HistoryError> {
        let failure = match page {
            Ok(page) => match self.open_page(shard, workflow, branch, page).await {
                Ok(page) => return Ok(page),
                Err(failure) => failure,
            },
            // A store gives these answers also for a range that begins within a batch. Its reader starts again from the beginning.
            Err(failure) if EventId::FIRST < first => return Err(failure),
            Err(failure) => failure,
        };
        let text = match failure {
            HistoryError::Unavailable(_) => return Err(failure),
            HistoryError::NotFound => "its events are missing".into(),
            HistoryError::DataLoss(text) => text,
        };
        // The run may have been erased during the read.
        let owner = Box::pin(self.owner_of(shard, workflow, branch)).await.map_err(HistoryError::Unavailable)?;
        let (run, _) = owner.ok_or(HistoryError::NotFound)?;
        self.suspects.add(Suspect::Run(run));
        Err(HistoryError::DataLoss(text))
    }

    async fn open_page(
        &self,
        shard: ShardId,
        workflow: &WorkflowKey,
        branch: &Branch,
        mut page: HistoryPage,
    ) -> Result<HistoryPage, HistoryError> {
        let mut unproved = Vec::new();
        for batch in &mut page.batches {
            let is_sealed = seal::is_sealed(&batch.events);
            batch.events = open(branch, batch)?;
            unproved.extend((!is_sealed).then(|| content_hash(&batch.events)));
        }
        if unproved.is_empty() || self.has_proved(branch.tree, &unproved) {
            return Ok(page);
        }
        let owner = Box::pin(self.owner_of(shard, workflow, branch)).await.map_err(HistoryError::Unavailable)?;
        let (_, Some(outline)) = owner.ok_or(HistoryError::NotFound)? else {
            return Err(HistoryError::DataLoss("the record that has the checksum of its events is damaged".into()));
        };
        // After a repair, the branch is no longer the run's, and any of the new ones may prove the batches.
        let branches = outline.histories.all();
        let named = branches.iter().position(|it| it.branch.id == branch.id);
        let mut proved = BTreeSet::new();
        for index in named.map_or(0..branches.len(), |index| index..index + 1) {
            proved.extend(Box::pin(self.check_branch(shard, workflow, &outline, index)).await?);
        }
        if !unproved.iter().all(|checksum| proved.contains(checksum)) {
            return Err(mismatch());
        }
        let mut recent = self.lock_proved();
        recent.retain(|(tree, _)| *tree != branch.tree);
        recent.push_front((branch.tree, proved));
        recent.truncate(MAX_PROVED_TREES);
        Ok(page)
    }

    fn has_proved(&self, tree: RunId, checksums: &[u64]) -> bool {
        self.lock_proved().iter().any(|(of, proved)| *of == tree && checksums.iter().all(|it| proved.contains(it)))
    }

    fn lock_proved(&self) -> MutexGuard<'_, std::collections::VecDeque<(RunId, BTreeSet<u64>)>> {
        self.proved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a whole branch of a run, a page at a time, and compares it with its checksum. Returns the checksums of its batches.
    pub(crate) async fn check_branch(
        &self,
        shard: ShardId,
        workflow: &WorkflowKey,
        outline: &Outline,
        index: usize,
    ) -> Result<Vec<u64>, HistoryError> {
        let history = &outline.histories.all()[index];
        let (branch, end) = (&history.branch, history.versions.last().event_id.next());
        let (mut checksums, mut next) = (Vec::new(), Some(EventId::FIRST));
        while let Some(first) = next {
            let page = match self.store.read_history(shard, workflow, branch, first, end, usize::MAX).await {
                Err(HistoryError::NotFound) => Err(HistoryError::DataLoss(format!("events from {first} are missing"))),
                page => page.and_then(|page| reaching(page, end)),
            }?;
            for batch in &page.batches {
                checksums.push(content_hash(&open(branch, batch)?));
            }
            if page.next.is_none() && page.batches.last().is_some_and(|last| last.node.next != end) {
                return Err(HistoryError::DataLoss(format!("its last batch does not end before event {end}")));
            }
            next = page.next;
        }
        let sum = checksums.iter().fold(0, |sum: u64, checksum| sum.wrapping_add(*checksum));
        if outline.has_checksum(index, sum) { Ok(checksums) } else { Err(mismatch()) }
    }

    /// The run that has a branch, with its outline unless its record is damaged. If no run has the branch, a repair may have
    /// replaced it; the result is then the run that the tree is named after.
    async fn owner_of(
        &self,
        shard: ShardId,
        workflow: &WorkflowKey,
        branch: &Branch,
    ) -> Result<Option<(RunKey, Option<Outline>)>, Unavailable> {
        let has_branch = |(_, outline): &(RunKey, Option<Outline>)| {
            outline.iter().flat_map(|it| it.histories.all()).any(|it| it.branch.id == branch.id)
        };
        let namesake = self.run(shard, &RunKey { workflow: workflow.clone(), run: branch.tree }).await?;
        let namesake = namesake.map(|stored| outlined(workflow, stored.run.run, stored.state));
        if namesake.as_ref().is_some_and(has_branch) {
            return Ok(namesake);
        }
        // A reset has created the run.
        let current =
            self.current(shard, workflow).await?.map(|stored| outlined(workflow, stored.run.run, stored.state));
        if current.as_ref().is_some_and(has_branch) {
            return Ok(current);
        }
        Ok(self.outlines(workflow, has_branch).await?.pop().or(namesake))
    }

    /// The branches in these trees that belong to no other run. A run whose record is lost must delete them in the end.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn unclaimed_branches(
        &self,
        shard: ShardId,
        run: &RunKey,
        trees: BTreeSet<RunId>,
    ) -> Result<Vec<Branch>, Unavailable> {
        let may_claim = |(other, outline): &(RunKey, Option<Outline>)| {
            let is_in_trees = |it: &Outline| it.histories.all().iter().any(|it| trees.contains(&it.branch.tree));
            other != run && outline.as_ref().is_none_or(is_in_trees)
        };
        let others = self.outlines(&run.workflow, may_claim).await?;
        let Some(others) = others.into_iter().map(|(_, outline)| outline).collect::<Option<Vec<_>>>() else {
            // Another record is damaged too. Keeping too much is the lesser harm.
            return Ok(Vec::new());
        };
        let claimed = BTreeSet::from_iter(others.iter().flat_map(|it| it.histories.all()).map(|it| it.branch.id));
        let mut unclaimed = Vec::new();
        for tree in trees {
            let ids = self.store.branches(shard, &run.workflow, tree).await?.into_iter();
            unclaimed.extend(ids.filter(|id| !claimed.contains(id)).map(|id| Branch {
                tree,
                id,
                ancestors: Vec::new(),
            }));
        }
        Ok(unclaimed)
    }

    /// Those runs of a workflow that are wanted, each with its outline unless its record is damaged.
    async fn outlines(
        &self,
        workflow: &WorkflowKey,
        is_wanted: impl Fn(&(RunKey, Option<Outline>)) -> bool,
    ) -> Result<Vec<(RunKey, Option<Outline>)>, Unavailable> {
        let (mut wanted, mut after) = (Vec::new(), Some(RunId::from_bytes([0; 16])));
        while let Some(last) = after {
            let mut page = self.store.scan(workflow.namespace, Some((&workflow.workflow, last)), SCAN_PAGE).await?;
            page.retain(|run| run.workflow == workflow.workflow);
            after = page.get(SCAN_PAGE - 1).map(|run| run.run);
            wanted.extend(page.into_iter().map(|run| outlined(workflow, run.run, run.state)).filter(&is_wanted));
        }
        Ok(wanted)
    }
}

fn outlined(workflow: &WorkflowKey, run: RunId, record: Bytes) -> (RunKey, Option<Outline>) {
    let run = RunKey { workflow: workflow.clone(), run };
    let outline = Outline::read(&run, record).ok();
    (run, outline)
}

/// The events of a batch, unless they do not match its seal.
fn open(branch: &Branch, batch: &StoredBatch) -> Result<Bytes, HistoryError> {
    match seal::open(batch.events.clone(), place_of(branch.tree, batch.node.first)) {
        Opened::Intact(events) | Opened::Unsealed(events) => Ok(events),
        Opened::Damaged => {
            Err(HistoryError::DataLoss(format!("the batch at event {} does not match its checksum", batch.node.first)))
        }
    }
}

fn mismatch() -> HistoryError {
    HistoryError::DataLoss("its events do not match the checksum of their branch".into())
}

/// A tree costs about 16 bytes for each batch.
const MAX_PROVED_TREES: usize = 64;
const SCAN_PAGE: usize = 128;
