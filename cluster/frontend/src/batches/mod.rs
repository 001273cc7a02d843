//! Executes batch jobs. A shard of this host offers a job while the job is open and its namespace is active here. The
//! job's progress is stored in its run, so after a crash or a failover another host resumes it.

mod deeds;
pub(crate) mod request;

use std::{collections::BTreeSet, time::Duration};

use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use proto::{
    meridian::batch::v1::Progress,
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
    search::Names,
    time::Timestamp,
    workflow::kinds::{BatchJobState, KindState},
};
use store::visibility::{
    MAX_PAGE_SIZE,
    filter::{Attribute, Column, Comparison, Condition, Order, Value},
};
use tokio::{select, sync::mpsc, time::sleep};
use tonic::Code;

use crate::{
    batches::request::{matching, named, target_type},
    errors::Error,
    frontend::Frontend,
};

/// An open job, as stored in its run.
struct Job {
    request: StartBatchOperationRequest,
    progress: Progress,
    began: Timestamp,
}

/// The result of processing one page of a job.
enum Step {
    /// Another page follows.
    Done,
    /// Nothing is left to do on this host.
    Over,
    /// The namespace is active in another cluster.
    Away,
}

/// The result for one workflow.
enum Outcome {
    Complete,
    Failed,
}

impl Frontend {
    /// Executes the jobs that this host's shards offer, until the channel is closed.
    pub async fn carry_out_batches(self, mut offers: mpsc::UnboundedReceiver<WorkflowKey>) {
        let (mut known, mut work) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            select! {
                biased;
                Some(job) = work.next(), if !work.is_empty() => {
                    known.remove(&job);
                }
                offered = offers.recv() => match offered {
                    // Offers may repeat.
                    Some(job) if known.insert(job.clone()) => work.push(self.carry_out(job)),
                    Some(_) => {}
                    None => return,
                },
            }
        }
    }

    async fn carry_out(&self, key: WorkflowKey) -> WorkflowKey {
        // Shards and hosts learn of a failover at different times, and a job is offered only once.
        let mut away = 0;
        while !self.stops() {
            match self.next_page(&key).await {
                Ok(Step::Over) | Err(Error::Refused(Failure::Moved)) => break,
                Ok(Step::Done) => away = 0,
                Ok(Step::Away) | Err(Error::Refused(Failure::NotActive { .. })) if away == LONGEST_AWAY => break,
                Ok(Step::Away) | Err(Error::Refused(Failure::NotActive { .. })) => {
                    away += 1;
                    sleep(PAUSE).await;
                }
                Err(error) => {
                    let status = tonic::Status::from(error);
                    tracing::debug!(%status, job = %key.workflow, "retrying a batch job");
                    sleep(PAUSE).await;
                }
            }
        }
        key
    }

    /// Processes the next page of a job.
    async fn next_page(&self, key: &WorkflowKey) -> Result<Step, Error> {
        let Some(namespace) = self.namespaces.by_id(key.namespace) else { return Ok(Step::Over) };
        let Some(job) = self.open_job(key).await? else { return Ok(Step::Over) };
        if !namespace.is_active_in(&self.about.cluster) {
            return Ok(Step::Away);
        }
        let (targets, mut progress, is_over) =
            self.targets(key, &job, &namespace.carried.search_attribute_aliases).await?;
        let per_second = per_second(&job.request);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between the two bounds")]
        let together = (per_second / LOOKS_PER_SECOND).clamp(10.0, 100.0) as usize;
        let pause = Duration::from_secs_f64(together as f64 / per_second);
        for some in targets.chunks(together) {
            if self.stops() || self.open_job(key).await?.is_none() {
                return Ok(Step::Over);
            }
            let mut work = Vec::new();
            for target in some {
                work.push(self.treat(&namespace, &job.request, target).boxed());
            }
            for outcome in join_all(work).await {
                match outcome? {
                    Outcome::Complete => progress.complete += 1,
                    Outcome::Failed => progress.failed += 1,
                }
            }
            sleep(pause).await;
        }
        self.tell(key.clone(), None, Call::TellBatch { progress, is_over }).await?;
        Ok(if is_over { Step::Over } else { Step::Done })
    }

    /// Returns the job if it is open.
    async fn open_job(&self, key: &WorkflowKey) -> Result<Option<Job>, Error> {
        let Response::Described(described) = self.ask(key.clone(), None, Call::Describe).await? else {
            return Ok(None);
        };
        let run = described.workflow_execution_info.unwrap_or_default();
        let state = run.memo.as_ref().and_then(|memo| BatchJobState::decode(&memo.fields));
        let began = run.start_time.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
        let job = state.map(|BatchJobState { request, progress }| Job { request, progress, began });
        Ok(job.filter(|_| run.status() == Status::Running))
    }

    /// Returns the next page of workflows, the job's progress after that page, and whether the page is the last.
    async fn targets(
        &self,
        key: &WorkflowKey,
        job: &Job,
        aliases: &std::collections::BTreeMap<String, String>,
    ) -> Result<(Vec<WorkflowExecution>, Progress, bool), Error> {
        let (mut progress, named) = (job.progress.clone(), named(&job.request));
        if !named.is_empty() {
            let done = usize::try_from(progress.named).unwrap_or(0).min(named.len());
            let targets: Vec<_> = named[done..].iter().take(PAGE).cloned().collect();
            progress.named += i64::try_from(targets.len()).unwrap_or(0);
            let is_over = done + targets.len() == named.len();
            return Ok((targets, progress, is_over));
        }
        let mut query = matching(&job.request, Names::new(aliases))?;
        // Exclude runs that the job itself has started.
        let is_older =
            Condition::Compare(Attribute::Column(Column::StartTime), Comparison::Less, Value::Number(job.began.0));
        query.condition = Some(Condition::All(query.condition.into_iter().chain([is_older]).collect()));
        // A run keeps its position in this order when it closes, so it is listed exactly once.
        let by = |column| Order { attribute: Attribute::Column(column), descending: true };
        query.order_by = [Column::StartTime, Column::RunId].map(by).into();
        // No index has this order, so a fast job reads larger pages.
        let size = (2.0 * per_second(&job.request)) as usize;
        let page = self.lists.list(key.namespace, &query, size.clamp(PAGE, MAX_PAGE_SIZE), &progress.next_page).await;
        let page = page.map_err(|error| Failure::Unavailable(error.to_string()))?;
        // A standalone activity is addressed by its activity id.
        let prefix = if target_type(&job.request) == ExecutionType::Activity { activity::PREFIX } else { "" };
        let targets = page.records.into_iter().map(|record| WorkflowExecution {
            workflow_id: record.run.workflow.workflow.as_str().strip_prefix(prefix).unwrap_or_default().to_owned(),
            run_id: record.run.run.to_string(),
        });
        progress.next_page = page.next;
        let is_over = progress.next_page.is_empty();
        Ok((targets.collect(), progress, is_over))
    }

    /// Applies the job's operation to one workflow. A workflow that is not found counts as complete.
    async fn treat(
        &self,
        namespace: &std::sync::Arc<replicator::namespace::Namespace>,
        request: &StartBatchOperationRequest,
        target: &WorkflowExecution,
    ) -> Result<Outcome, Error> {
        let mut pause = PAUSE / 10;
        for _ in 0..TRIES {
            let outcome = self.do_one(namespace, request, target).await;
            if let Err(Error::Refused(Failure::NotActive { .. })) = outcome {
                return Err(outcome.expect_err("just matched as an error"));
            }
            match outcome.map_err(tonic::Status::from).map_err(|status| status.code()) {
                Ok(()) | Err(Code::NotFound) => return Ok(Outcome::Complete),
                Err(Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded) => sleep(pause).await,
                Err(_) => return Ok(Outcome::Failed),
            }
            pause *= 2;
        }
        Ok(Outcome::Failed)
    }
}

fn per_second(request: &StartBatchOperationRequest) -> f64 {
    match f64::from(request.max_operations_per_second) {
        asked if asked > 0.0 => asked.min(MOST_PER_SECOND),
        _ => PER_SECOND,
    }
}

/// Minimum page size: the number of workflows processed between two progress reports.
const PAGE: usize = 200;

/// The default and the maximum rate of a job, in operations per second.
const PER_SECOND: f64 = 500.0;
const MOST_PER_SECOND: f64 = 10_000.0;

/// How often per second a fast job checks whether it was stopped.
const LOOKS_PER_SECOND: f64 = 50.0;

/// Maximum number of attempts per workflow.
const TRIES: usize = 6;

/// Maximum number of retries while the namespace is active in another cluster. If the namespace fails back later, the
/// job is offered again.
const LONGEST_AWAY: u32 = 60;

/// Delay before retrying a job that could not proceed.
const PAUSE: Duration = Duration::from_secs(1);
