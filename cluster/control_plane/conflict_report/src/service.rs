//! The calls of `DivergenceService`: the conflicts of one run, and pages of those of a namespace.

use host_calls::is_moved;
use multi_host::{
    operator_calls::{named_namespace, page_size, run_id},
    workflow_routes::{WorkflowRoute, host_response},
};
use prost::Message as _;
use proto::{
    grpc::Reply,
    meridian::divergence::v1::{
        Conflict, DescribeDivergenceRequest, DescribeDivergenceResponse, ListDivergencesRequest,
        ListDivergencesResponse, LostRun, RunDivergence, divergence_service_client::DivergenceServiceClient,
        divergence_service_server::DivergenceService,
    },
    temporal::api::{
        enums::v1::WorkflowExecutionStatus,
        history::v1::{HistoryEvent, history_event::Attributes},
    },
};
use replicator::{
    divergence,
    divergence::{Input, InputResolution, Origin, View},
    ids::{EventId, NamespaceId, RunId, ShardId, TaskId, WorkflowKey},
    io::{Call, Load, Loaded, Response as ShardResponse, RunView},
    schedule,
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::VersionHistories,
    workflow::ExecutionKind,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::{
    classes::classify,
    effects::{Collector, Loser},
    events::{add_event, item},
    expired,
    lookups::{before, unexpected_response},
    pages::Pages,
    report::{ConflictReport, LOOKUP_TIME, PAGE_BYTES, PAGE_TIME},
    workers::Workers,
};

impl DivergenceService for ConflictReport {
    fn describe_divergence(
        &self,
        request: Request<DescribeDivergenceRequest>,
    ) -> Reply<'_, DescribeDivergenceResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let namespace = named_namespace(&self.metadata, &request.namespace)?.id;
            if request.workflow_id.is_empty() {
                return Err(Status::invalid_argument("workflow_id is missing"));
            }
            let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
            let mut response = self.divergence(workflow, run_id(&request.run_id)?, request.with_outline).await?;
            response.writers = response.run.as_ref().map(|run| self.writers(run)).unwrap_or_default();
            Ok(Response::new(response))
        })
    }

    fn list_divergences(&self, request: Request<ListDivergencesRequest>) -> Reply<'_, ListDivergencesResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let namespace = named_namespace(&self.metadata, &request.namespace)?;
            let mut page = self.report_page(namespace.id, &request).await?;
            if page.next_page_token.is_empty() {
                page.caveats = self.caveats(&namespace).await;
            }
            Ok(Response::new(page))
        })
    }
}

impl ConflictReport {
    /// A page of the diverged runs of a namespace, or of the expired branches that follow them.
    async fn report_page(
        &self,
        namespace: NamespaceId,
        request: &ListDivergencesRequest,
    ) -> Result<ListDivergencesResponse, Status> {
        let size = page_size(request.page_size);
        if let Some(position) = expired::Position::from_token(&request.next_page_token) {
            return self.expired_branches(namespace, request.winning_version, position, size).await;
        }
        let (mut shard, mut after) = decode_token(&request.next_page_token)?;
        let (mut runs, mut bytes, began) = (Vec::new(), 0, Instant::now());
        while shard.0 <= self.history.shard_count() {
            let tasks = self.stored_tasks(shard, Category::Divergence, after).await?;
            after = tasks.last().map(|task| task.key);
            for task in tasks.iter().filter(|task| task.run.workflow.namespace == namespace) {
                let run = match self.divergence(task.run.workflow.clone(), Some(task.run.run), false).await {
                    Ok(response) => response.run.and_then(|run| filter_by_winner(run, request.winning_version)),
                    // The run was deleted in the meantime.
                    Err(status) if status.code() == tonic::Code::NotFound => None,
                    Err(status) => return Err(status),
                };
                bytes += run.as_ref().map_or(0, RunDivergence::encoded_len);
                runs.extend(run);
                let is_slow = !runs.is_empty() && began.elapsed() >= PAGE_TIME;
                if runs.len() == size || bytes >= PAGE_BYTES || is_slow {
                    let next_page_token = token(shard, task.key.id).into();
                    return Ok(ListDivergencesResponse { runs, next_page_token, ..Default::default() });
                }
            }
            if after.is_none() {
                shard.0 += 1;
            }
        }
        let expired = self.expired_branches(namespace, request.winning_version, expired::Position::FIRST, size).await?;
        Ok(ListDivergencesResponse { runs, ..expired })
    }

    /// A page of one of a shard's queues, starting after the given task.
    pub(crate) async fn stored_tasks(
        &self,
        shard: ShardId,
        category: Category,
        after: Option<TaskKey>,
    ) -> Result<Vec<HistoryTask>, Status> {
        let load = Load::Tasks { category, after, limit: TASK_PAGE_SIZE };
        match self.store.load(shard, load).await {
            Loaded::Tasks(tasks) => Ok(tasks),
            Loaded::Failed(why) => Err(Status::unavailable(why)),
            _ => Err(unexpected_response()),
        }
    }

    /// Every conflict of a run, from the host that owns the run.
    async fn divergence(
        &self,
        workflow: WorkflowKey,
        run: Option<RunId>,
        with_outline: bool,
    ) -> Result<DescribeDivergenceResponse, Status> {
        let request = DescribeDivergenceRequest {
            namespace: workflow.namespace.to_string(),
            workflow_id: workflow.workflow.as_str().to_owned(),
            run_id: run.map(|run| run.to_string()).unwrap_or_default(),
            with_outline,
        };
        let mut route = WorkflowRoute::new(self.shards.hosts.as_ref(), &workflow);
        loop {
            let response = match route.next().await? {
                None => self.divergence_here(workflow.clone(), run, with_outline).await,
                Some(host) => {
                    let client = DivergenceServiceClient::new(host.channel());
                    let mut client = client.max_decoding_message_size(usize::MAX);
                    let result = host_response(host.await_response(client.describe_divergence(request.clone())).await);
                    result.and_then(|result| if result.run.is_some() { Ok(result) } else { Err(unexpected_response()) })
                }
            };
            match response {
                Err(status) if is_moved(&status) => {}
                response => return response,
            }
        }
    }

    /// Like `divergence`, for a run on this host.
    async fn divergence_here(
        &self,
        workflow: WorkflowKey,
        run: Option<RunId>,
        with_outline: bool,
    ) -> Result<DescribeDivergenceResponse, Status> {
        let diverged = self.conflicts_of(&workflow, run).await?;
        let view = self.view(&workflow, Some(diverged.run.run)).await?;
        let deadline = Instant::now() + LOOKUP_TIME;
        let mut conflicts = Vec::new();
        for conflict in diverged.conflicts() {
            conflicts.push(self.conflict(&diverged, &view, &conflict, deadline).await?);
        }
        let outline = if with_outline { Some(self.outline(&diverged, &view).await?) } else { None };
        let run = RunDivergence {
            workflow_id: workflow.workflow.as_str().to_owned(),
            run_id: diverged.run.run.to_string(),
            current: diverged.histories.current().versions.items().iter().map(|it| item(*it)).collect(),
            conflicts,
        };
        Ok(DescribeDivergenceResponse { run: Some(run), writers: Vec::new(), outline })
    }

    async fn conflict(
        &self,
        diverged: &View,
        view: &RunView,
        conflict: &divergence::Conflict,
        deadline: Instant,
    ) -> Result<Conflict, Status> {
        let lost = &diverged.histories.all()[conflict.branch];
        let histories = VersionHistories::new(lost.branch.clone(), lost.versions.clone());
        let on_branch = RunView { histories, ..view.clone() };
        let mut report = Conflict {
            kept_up_to: conflict.shared.map(item),
            winning_version: conflict.winner.0,
            lost: lost.versions.items().iter().map(|it| item(*it)).collect(),
            winning_run_id: conflict.winning_run.map(|run| run.to_string()).unwrap_or_default(),
            resolved: diverged.suppressed_by.map(|winner| winner.time).or(diverged.resolved).map(Into::into),
            ..Conflict::default()
        };
        let (mut has_effects, mut workers) = (false, Workers::default());
        let mut pages = Pages::new(&self.history, &on_branch, conflict.first..conflict.end);
        while let Some(events) = pages.next().await? {
            let outcomes = self.input_outcomes(&diverged.run.workflow, diverged.run.run, &events).await?;
            for (event, outcome) in events.iter().zip(outcomes) {
                has_effects |= classify(event).subject().is_some();
                workers.add(event);
                add_event(&mut report, event, outcome);
            }
        }
        self.name_resets(&mut report, view, deadline).await;
        let mixed = before(deadline, self.workers_of_both_sides(workers, view, conflict)).await.unwrap_or_default();
        // Most losing branches have no effects, and need no more than their own events.
        if !has_effects && conflict.winning_run.is_none() && mixed.is_empty() {
            return Ok(report);
        }
        let mut collector = Collector::new(self.loser(view, conflict));
        let mut pages = Pages::new(&self.history, &on_branch, EventId::FIRST..conflict.end);
        while let Some(events) = pages.next().await? {
            events.iter().for_each(|event| collector.add(event));
        }
        mixed.into_iter().for_each(|(identity, started)| collector.add_worker(&started, identity));
        let effects = collector.finish();
        if let Some(winner) = conflict.winning_run {
            report.lost_run = Some(self.lost_run(effects.run, view, winner, deadline).await);
        }
        report.effect_totals = effects.totals;
        report.effects = self.with_states(effects.listed, view, conflict, deadline).await;
        Ok(report)
    }

    fn loser(&self, view: &RunView, conflict: &divergence::Conflict) -> Loser {
        let workflow = &view.run.workflow;
        let is_archived = ExecutionKind::from_workflow_id(workflow.workflow.as_str()) == ExecutionKind::Workflow;
        let namespace = self.metadata.namespaces().get_by_id(workflow.namespace).filter(|_| is_archived);
        let archive = namespace.and_then(|namespace| {
            let config = &namespace.extra_config;
            config.history_archival.enabled_uri().or(config.visibility_archival.enabled_uri()).map(str::to_owned)
        });
        let has_winning_close = conflict.branch != view.histories.current_index() && !view.is_open;
        let status = WorkflowExecutionStatus::try_from(view.status).ok().filter(|_| has_winning_close);
        Loser {
            run: view.run.clone(),
            namespace: self.metadata.namespace_name(workflow.namespace),
            first: conflict.first,
            schedule: schedule::workflow_id_from_request(&view.start_request_id).map(str::to_owned),
            archive,
            winning_close: status.map(|status| (status, view.histories.current().versions.last().version.0)),
        }
    }

    /// Adds to what the events of a losing run say whether the same request started the winner, and whether its
    /// predecessor is still there.
    async fn lost_run(&self, run: LostRun, view: &RunView, winner: RunId, deadline: Instant) -> LostRun {
        let winner = before(deadline, self.view(&view.run.workflow, Some(winner))).await;
        // All runs of a chain have the request id of the first.
        let is_duplicate = winner.is_some_and(|winner| {
            winner.first_run != view.first_run
                && !view.start_request_id.is_empty()
                && winner.start_request_id == view.start_request_id
        });
        let is_removed = |previous| async move {
            let previous = self.view(&view.run.workflow, Some(previous)).await;
            Ok(previous.is_err_and(|status| status.code() == tonic::Code::NotFound))
        };
        let previous_run_removed = match RunId::parse(&run.previous_run_id) {
            Ok(previous) => before(deadline, is_removed(previous)).await.unwrap_or_default(),
            Err(_) => false,
        };
        LostRun { is_duplicate, previous_run_removed, ..run }
    }

    /// The outcome of each event that is an input, as far as this cluster knows; `None` for other events.
    async fn input_outcomes(
        &self,
        workflow: &WorkflowKey,
        run: RunId,
        events: &[HistoryEvent],
    ) -> Result<Vec<Option<InputResolution>>, Status> {
        let is_input_event = |event: &&HistoryEvent| classify(event).is_input();
        let inputs = events.iter().filter(is_input_event).map(|event| Input {
            origin: Origin::of(run, event),
            request_id: match &event.attributes {
                Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => signal.request_id.clone(),
                _ => String::new(),
            },
        });
        let call = Call::InputOutcomes(inputs.collect());
        let ShardResponse::InputOutcomes(outcomes) = self.ask(workflow, Some(run), call).await? else {
            return Err(unexpected_response());
        };
        let mut outcomes = outcomes.into_iter();
        Ok(events.iter().map(|event| if is_input_event(&event) { outcomes.next().flatten() } else { None }).collect())
    }
}

/// The run, with only the conflicts that a version won; `None` when there are none.
pub(crate) fn filter_by_winner(run: RunDivergence, version: i64) -> Option<RunDivergence> {
    let mut run = run;
    run.conflicts.retain(|conflict| version == 0 || conflict.winning_version == version);
    (!run.conflicts.is_empty()).then_some(run)
}

/// Decodes a page token: a shard, and the position after which the page starts.
pub(crate) fn decode_token(token: &[u8]) -> Result<(ShardId, Option<TaskKey>), Status> {
    if token.is_empty() {
        return Ok((ShardId(1), None));
    }
    let parts = token.split_first_chunk::<4>().and_then(|(shard, id)| Some((shard, id.try_into().ok()?)));
    let (shard, id) = parts.ok_or_else(|| Status::invalid_argument("next_page_token is invalid"))?;
    let id = TaskId(i64::from_be_bytes(id));
    Ok((ShardId(u32::from_be_bytes(*shard).max(1)), Some(TaskKey { fire_time: Timestamp::ZERO, id })))
}

pub(crate) fn token(shard: ShardId, id: TaskId) -> Vec<u8> {
    [shard.0.to_be_bytes().as_slice(), &id.0.to_be_bytes()].concat()
}

/// The number of tasks read at a time.
const TASK_PAGE_SIZE: usize = 100;
