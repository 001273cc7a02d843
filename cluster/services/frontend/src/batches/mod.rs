//! Executes batch jobs. A shard of this host offers a job while the job is open and its namespace is active here. The
//! job's progress is stored in its run, so after a crash or a failover another host resumes it.

mod operations;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use proto::{
    meridian::{batch::v1::Progress, rewind::v1::Failure as Trouble},
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{ExecutionType, WorkflowExecutionStatus as Status},
        workflowservice::v1::StartBatchOperationRequest,
    },
};
use replicator::{
    activity,
    ids::WorkflowKey,
    io::{Call, Failure, Response},
    namespace::Namespace,
    search::Names,
    time::Timestamp,
    workflow::kinds::{BatchJobState, KindState},
};
use store::visibility::{
    MAX_PAGE_SIZE,
    filter::{Attribute, Column, Comparison, Condition, Order, Value},
};
use tokio::{select, sync::mpsc, time::sleep};

use crate::{
    batch_pace::{pause_after, per_second},
    batch_setback::{Setback, TROUBLE_PATIENCE},
};
use crate::{
    batch_request::{explicit_targets, target_query, target_type},
    errors::Error,
    frontend::Frontend,
};

/// An open job, as stored in its run.
pub(crate) struct Job {
    request: StartBatchOperationRequest,
    progress: Progress,
    start_time: Timestamp,
}

/// The result of processing one page of a job.
enum Step {
    /// Another page follows.
    Continue,
    /// Nothing is left to do on this host.
    Finished,
    /// The namespace is active in another cluster.
    NotActive,
}

/// The result for one workflow.
enum Outcome {
    Complete,
    Failed,
    /// It has failed for a reason that Temporal's jobs do not know, so the job names it.
    LeftOut(Trouble),
}

impl Frontend {
    /// Executes the jobs that this host's shards offer, until the channel is closed.
    pub fn run_batch_jobs(self, mut offers: mpsc::UnboundedReceiver<WorkflowKey>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut running, mut work) = (BTreeSet::new(), FuturesUnordered::new());
            loop {
                select! {
                    biased;
                    Some(job) = work.next(), if !work.is_empty() => {
                        running.remove(&job);
                    }
                    offered = offers.recv() => match offered {
                        // Offers may repeat.
                        Some(job) if running.insert(job.clone()) => work.push(self.run_batch_job(job)),
                        Some(_) => {}
                        None => return,
                    },
                }
            }
        })
    }

    async fn run_batch_job(&self, key: WorkflowKey) -> WorkflowKey {
        // Shards and hosts learn of a failover at different times, and a job is offered only once.
        let mut not_active_retries = 0;
        while !self.is_stopping() {
            match self.process_page(&key).await {
                Ok(Step::Finished) | Err(Error::Refused(Failure::ShardMoved)) => break,
                Ok(Step::Continue) => not_active_retries = 0,
                Ok(Step::NotActive) | Err(Error::Refused(Failure::NotActive { .. }))
                    if not_active_retries == MAX_NOT_ACTIVE_RETRIES =>
                {
                    break;
                }
                Ok(Step::NotActive) | Err(Error::Refused(Failure::NotActive { .. })) => {
                    not_active_retries += 1;
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => {
                    let status = tonic::Status::from(error);
                    tracing::debug!(%status, job = %key.workflow, "retrying a batch job");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
        key
    }

    /// Processes the next page of a job.
    async fn process_page(&self, key: &WorkflowKey) -> Result<Step, Error> {
        let Some(namespace) = self.namespaces.by_id(key.namespace) else { return Ok(Step::Finished) };
        let Some(job) = self.open_job(key).await? else { return Ok(Step::Finished) };
        if !namespace.is_active_for(&key.workflow, &self.cluster_info.cluster) {
            return Ok(Step::NotActive);
        }
        if job.progress.rewind.is_some() {
            let rewind = crate::rewinds::Job { key, request: &job.request, start_time: job.start_time };
            return match Box::pin(self.advance_rewind(&namespace, rewind, job.progress)).await? {
                Some((progress, is_done)) => self.report_progress(key, progress, is_done).await,
                None => Ok(Step::Finished),
            };
        }
        if explicit_targets(&job.request).is_empty() && !self.has_other_shares_until(&namespace, job.start_time).await {
            return Err(
                Failure::Unavailable("the runs of another share have not been replicated here yet".into()).into()
            );
        }
        let (targets, mut progress, is_done) =
            self.targets(key, &job, &namespace.extra_config.search_attribute_aliases).await?;
        let per_second = per_second(&job.request);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between the two bounds")]
        let concurrency = (per_second / STOP_CHECKS_PER_SECOND).clamp(10.0, 100.0) as usize;
        let pause = pause_after(concurrency, per_second);
        for chunk in targets.chunks(concurrency) {
            if self.is_stopping() || self.open_job(key).await?.is_none() {
                return Ok(Step::Finished);
            }
            let mut work = Vec::new();
            for target in chunk {
                work.push(self.process_target(key, &job, target).boxed());
            }
            for outcome in join_all(work).await {
                match outcome? {
                    Outcome::Complete => progress.complete += 1,
                    Outcome::Failed => progress.failed += 1,
                    Outcome::LeftOut(trouble) => {
                        progress.failed += 1;
                        progress.troubled.extend((progress.troubled.len() < MAX_TROUBLED).then_some(trouble));
                    }
                }
            }
            sleep(pause).await;
        }
        self.report_progress(key, progress, is_done).await
    }

    async fn report_progress(&self, key: &WorkflowKey, progress: Progress, is_done: bool) -> Result<Step, Error> {
        self.execute(key.clone(), None, Call::ReportBatchProgress { progress, is_done }).await?;
        Ok(if is_done { Step::Finished } else { Step::Continue })
    }

    /// Returns the job if it is open.
    pub(crate) async fn open_job(&self, key: &WorkflowKey) -> Result<Option<Job>, Error> {
        let Response::Described(described) = self.call_shard(key.clone(), None, Call::Describe).await? else {
            return Ok(None);
        };
        let run = described.workflow_execution_info.unwrap_or_default();
        let state = run.memo.as_ref().and_then(|memo| BatchJobState::decode(&memo.fields));
        let start_time = run.start_time.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
        let job = state.map(|BatchJobState { request, progress }| Job { request, progress, start_time });
        Ok(job.filter(|_| run.status() == Status::Running))
    }

    /// Returns the next page of workflows, the job's progress after that page, and whether the page is the last.
    async fn targets(
        &self,
        key: &WorkflowKey,
        job: &Job,
        aliases: &std::collections::BTreeMap<String, String>,
    ) -> Result<(Vec<WorkflowExecution>, Progress, bool), Error> {
        let (mut progress, named) = (job.progress.clone(), explicit_targets(&job.request));
        if !named.is_empty() {
            let done = usize::try_from(progress.named).unwrap_or(0).min(named.len());
            let targets: Vec<_> = named[done..].iter().take(MIN_PAGE_SIZE).cloned().collect();
            progress.named += i64::try_from(targets.len()).unwrap_or(0);
            let is_done = done + targets.len() == named.len();
            return Ok((targets, progress, is_done));
        }
        let mut query = target_query(&job.request, Names::new(aliases).at(job.start_time))?;
        // Exclude runs that the job itself has started.
        let is_older =
            Condition::Compare(Attribute::Column(Column::StartTime), Comparison::Less, Value::Number(job.start_time.0));
        query.condition = Some(Condition::All(query.condition.into_iter().chain([is_older]).collect()));
        // A run keeps its position in this order when it closes, so it is listed exactly once.
        let by = |column| Order { attribute: Attribute::Column(column), descending: true };
        query.order_by = [Column::StartTime, Column::RunId].map(by).into();
        // A fast job has large pages, so that its history stays short.
        let size = (2.0 * per_second(&job.request)) as usize;
        let page = self
            .visibility
            .list(key.namespace, &query, size.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE), &progress.next_page)
            .await;
        let page = page.map_err(|error| Failure::Unavailable(error.to_string()))?;
        // A standalone activity is addressed by its activity id.
        let prefix = if target_type(&job.request) == ExecutionType::Activity { activity::PREFIX } else { "" };
        let targets = page.records.into_iter().map(|record| WorkflowExecution {
            workflow_id: record.run.workflow.workflow.as_str().strip_prefix(prefix).unwrap_or_default().to_owned(),
            run_id: record.run.run.to_string(),
        });
        progress.next_page = page.next;
        let is_done = progress.next_page.is_empty();
        Ok((targets.collect(), progress, is_done))
    }

    /// Applies the job's operation to one workflow. A workflow that is not found counts as complete.
    ///
    /// The error means that this host no longer executes the job.
    async fn process_target(&self, key: &WorkflowKey, job: &Job, target: &WorkflowExecution) -> Result<Outcome, Error> {
        let (mut backoff, mut troubled_for) = (RETRY_INTERVAL / 10, Duration::ZERO);
        loop {
            let is_active = |it: &Arc<Namespace>| it.is_active_for(&key.workflow, &self.cluster_info.cluster);
            let namespace = self.namespaces.by_id(key.namespace).filter(is_active);
            let namespace =
                namespace.ok_or_else(|| Failure::Unavailable("the job has moved to another cluster".into()))?;
            let Err(error) = self.apply_batch_operation(&namespace, job, target).await else {
                return Ok(Outcome::Complete);
            };
            let status = tonic::Status::from(error);
            match Setback::of(&status) {
                Setback::RunNotFound => return Ok(Outcome::Complete),
                Setback::RunRefused => return Ok(Outcome::Failed),
                Setback::RunTroubled if TROUBLE_PATIENCE <= troubled_for => {
                    let (workflow_id, reason) = (target.workflow_id.clone(), status.message().into());
                    return Ok(Outcome::LeftOut(Trouble { workflow_id, reason }));
                }
                Setback::RunTroubled => troubled_for += backoff,
                Setback::Transient => {}
            }
            sleep(backoff).await;
            backoff = RETRY_INTERVAL.min(2 * backoff);
            if self.is_stopping() || self.open_job(key).await?.is_none() {
                return Err(status.into());
            }
        }
    }
}

/// Minimum page size: the number of workflows processed between two progress reports.
const MIN_PAGE_SIZE: usize = 200;

/// The number of workflows that a job names as left out.
const MAX_TROUBLED: usize = 20;

/// How often per second a fast job checks whether it was stopped.
const STOP_CHECKS_PER_SECOND: f64 = 50.0;

/// Maximum number of retries while the namespace is active in another cluster. If the namespace fails back later, the
/// job is offered again.
const MAX_NOT_ACTIVE_RETRIES: u32 = 60;

/// Delay before retrying a job that could not proceed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
