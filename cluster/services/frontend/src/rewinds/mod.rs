//! Rewinds: batch jobs that reset workflows to where they were at an earlier time (`docs/internals/rewind.md`).
//!
//! A job plans a page, stores that plan in its run, and only then carries it out. The modules are in reading order.

mod calls;
mod effects;

mod chain;
mod tree;

mod actions;

mod execution;
mod listing;
mod plan;

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use proto::{
    meridian::{
        batch::v1::Progress,
        rewind::v1::{Checkpoint, Effects, Page, PlanRewindResponse, Rewind},
    },
    temporal::api::workflowservice::v1::StartBatchOperationRequest,
};
use replicator::{batch, ids::WorkflowKey, namespace::Namespace, time::Timestamp};
use tokio::time::sleep;

use self::{
    calls::{Author, CONCURRENT_TREES, Rewinder, concurrently},
    plan::Purpose,
};
use crate::batch_pace::{pause_after, per_second};
use crate::{errors::Error, frontend::Frontend};

/// An open rewind, as stored in its run.
pub(crate) struct Job<'a> {
    pub(crate) key: &'a WorkflowKey,
    pub(crate) request: &'a StartBatchOperationRequest,
    pub(crate) start_time: Timestamp,
}

impl Frontend {
    /// What a rewind would do to one page of runs.
    pub(crate) async fn preview_rewind(
        &self,
        namespace: &Arc<Namespace>,
        rewind: &Rewind,
        until: Timestamp,
        token: &[u8],
    ) -> Result<PlanRewindResponse, Error> {
        let rewinder = Rewinder::new(self, namespace, rewind, until)?;
        let (page, next_page_token) = Box::pin(rewinder.plan_page(token, MAX_PAGE_SIZE, Purpose::Preview)).await?;
        let plan_time = Some(until.into());
        Ok(PlanRewindResponse { effects: page.effects, next_page_token, plan_time, runs: page.runs, total_runs: 0 })
    }

    /// Carries out the page that is planned, and plans the next. Returns the new progress and whether the job is done; `None` if
    /// the job was stopped.
    pub(crate) async fn advance_rewind(
        &self,
        namespace: &Arc<Namespace>,
        job: Job<'_>,
        mut progress: Progress,
    ) -> Result<Option<(Progress, bool)>, Error> {
        let Checkpoint { rewind, pages, effects, page, mut listed_bytes, .. } =
            *progress.rewind.take().unwrap_or_default();
        let (rewind, mut sum) = (rewind.unwrap_or_default(), effects.unwrap_or_default());
        let rewinder = Rewinder::new(self, namespace, &rewind, job.start_time)?;
        let mut workflows = Vec::new();
        if let Some(page) = &page {
            let Some(mut done) = Box::pin(self.carry_out(&rewinder, &job, page)).await? else { return Ok(None) };
            workflows = std::mem::take(&mut done.workflows);
            listed_bytes += i64::try_from(effects::size_of_list(&workflows)).unwrap_or(MAX_LISTED_BYTES);
            effects::add(&mut sum, &done, Purpose::Execution.max_names());
            // Temporal's API counts runs.
            progress.failed += done.failed.min(page.runs);
            progress.complete += page.runs - done.failed.min(page.runs);
        }
        let is_done = page.is_some() && progress.next_page.is_empty();
        let mut page = None;
        if !is_done {
            let size = page_size(per_second(job.request), progress.total);
            let (mut planned, next) =
                Box::pin(rewinder.plan_page(&progress.next_page, size, Purpose::Execution)).await?;
            if MAX_LISTED_BYTES <= listed_bytes {
                planned.effects.iter_mut().for_each(|effects| effects.workflows.clear());
            }
            (page, progress.next_page) = (Some(planned), next);
        }
        progress.rewind = Some(Box::new(Checkpoint {
            rewind: Some(rewind),
            pages: pages + 1,
            effects: Some(sum),
            page,
            workflows,
            listed_bytes,
        }));
        Ok(Some((progress, is_done)))
    }

    /// Returns the effects of the page; `None` if the job was stopped. A tree that was begun is finished first.
    async fn carry_out(&self, rewinder: &Rewinder<'_>, job: &Job<'_>, page: &Page) -> Result<Option<Effects>, Error> {
        let author = Author { identity: batch::identity(job.request), reason: &job.request.reason };
        let (mut done, mut pause) = (page.effects.clone().unwrap_or_default(), Duration::ZERO);
        for trees in page.trees.chunks(CONCURRENT_TREES) {
            if self.is_stopping() || self.open_job(job.key).await?.is_none() {
                return Ok(None);
            }
            let mut work = Vec::new();
            for tree in trees {
                work.push(rewinder.rewind_tree(tree, author).boxed());
            }
            for outcome in concurrently(work, CONCURRENT_TREES).await? {
                pause = pause.saturating_add(pause_after(outcome.changes, per_second(job.request)));
                let Some((failure, undone)) = outcome.refusal else { continue };
                effects::subtract(&mut done, &undone);
                let failed = (undone.reset + undone.restarted + undone.terminated + undone.discarded).max(1);
                let failed = Effects { failed, failures: vec![failure], ..Effects::default() };
                effects::add(&mut done, &failed, Purpose::Execution.max_names());
            }
            sleep(std::mem::take(&mut pause)).await;
        }
        Ok(Some(done))
    }
}

/// A slow job has small pages, so that it shows progress. A large job has large ones, so that its history stays short.
fn page_size(per_second: f64, total: i64) -> usize {
    let by_total = usize::try_from(total / MAX_PAGES).unwrap_or(0);
    ((2.0 * per_second) as usize).max(by_total).clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE)
}

const MIN_PAGE_SIZE: usize = 20;
const MAX_PAGE_SIZE: usize = 250;
const MAX_PAGES: i64 = 1_000;

/// The job's history has each list of workflows twice, as planned and as done, and must stay within its limit.
const MAX_LISTED_BYTES: i64 = 4 << 20;
