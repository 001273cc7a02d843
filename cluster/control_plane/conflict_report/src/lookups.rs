//! Finds out what became of the workflows that a losing branch affected, and serves
//! `meridian.internal.v1.LookupService` for the other hosts. A lookup that fails or takes too long leaves the state of
//! its effect unknown.

use std::collections::BTreeSet;

use host_calls::is_moved;
use multi_host::{
    operator_calls::{failure_status, run_id},
    workflow_routes::{WorkflowRoute, host_response},
};
use proto::{
    grpc::Reply,
    meridian::{
        divergence::v1::{self as wire, Effect, EffectKind, EffectState, Fate},
        internal::v1::{
            LookUpRequest, LookUpResponse, LostClose, lookup_service_client::LookupServiceClient,
            lookup_service_server::LookupService,
        },
    },
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::WorkflowExecutionStatus,
        history::v1::{HistoryEvent, history_event::Attributes},
    },
};
use replicator::{
    divergence::{Conflict, View},
    ids::{EventId, NamespaceId, RunId, WorkflowKey},
    io::{Call, Request as ShardRequest, Response as ShardResponse, RunView},
    schedule,
    workflow::conflicts::reapplied::RESET_REASON,
};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

use crate::{
    effects::{Entry, explanation},
    pages::{EVENT_PAGE_SIZE, Pages, decode},
    report::ConflictReport,
};

impl LookupService for ConflictReport {
    fn look_up(&self, request: Request<LookUpRequest>) -> Reply<'_, LookUpResponse> {
        Box::pin(async move { self.look_up_here(request.get_ref()).await.map(Response::new) })
    }
}

impl ConflictReport {
    /// Completes the effects of a conflict of the run `loser`.
    pub(super) async fn with_states(
        &self,
        entries: Vec<Entry>,
        loser: &RunView,
        conflict: &Conflict,
        deadline: Instant,
    ) -> Vec<Effect> {
        let can_be_adopted = |effect: &Effect| matches!(effect.kind(), EffectKind::Child | EffectKind::ScheduleAction);
        let adopted = match entries.iter().any(|entry| can_be_adopted(&entry.effect)) {
            true => before(deadline, self.started_by_winner(loser, conflict)).await,
            false => None,
        };
        let mut effects = Vec::new();
        for Entry { mut effect, lookup } in entries {
            if let Some(lookup) = lookup
                && let Some(found) = before(deadline, self.look_up_anywhere(&lookup)).await
            {
                (effect.state, effect.status) = (found.state, found.status);
                effect.winning_run_id = found.winning_run_id;
                if effect.run_id.is_empty() {
                    effect.run_id = found.run_id;
                }
            }
            if can_be_adopted(&effect)
                && effect.state() != EffectState::Lost
                && adopted.as_ref().is_some_and(|runs| runs.contains(&effect.run_id))
            {
                effect.set_state(EffectState::Adopted);
            }
            effect.explanation = explanation(effect.kind(), effect.state());
            effects.push(effect);
        }
        effects
    }

    /// Says of each reapplied input whether a closed workflow was reset for it.
    pub(super) async fn name_resets(&self, report: &mut wire::Conflict, loser: &RunView, deadline: Instant) {
        let receivers = report.events.iter().map(|event| event.into_run_id.clone());
        let others = BTreeSet::from_iter(receivers.filter(|run| !run.is_empty() && *run != loser.run.run.to_string()));
        for run in others {
            if before(deadline, self.was_reset_for_inputs(&loser.run.workflow, &run)).await == Some(true) {
                let received =
                    report.events.iter_mut().filter(|it| it.into_run_id == run && it.fate() == Fate::Reapplied);
                received.for_each(|event| event.reason = "the workflow had closed, and was reset to receive it".into());
            }
        }
    }

    async fn was_reset_for_inputs(&self, workflow: &WorkflowKey, run: &str) -> Result<bool, Status> {
        let view = self.view(workflow, run_id(run)?).await?;
        let end = view.next_event_id.min(EventId(MAX_SEARCHED_EVENTS));
        let is_that_reset = |event: &HistoryEvent| {
            matches!(&event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(it))
                if it.new_run_id == run && it.failure.as_ref().is_some_and(|failure| failure.message == RESET_REASON))
        };
        let mut pages = Pages::new(&self.history, &view, EventId::FIRST..end);
        while let Some(events) = pages.next().await? {
            if events.iter().any(is_that_reset) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The ids of the runs that the winner has recorded as its children or actions.
    async fn started_by_winner(&self, loser: &RunView, conflict: &Conflict) -> Result<BTreeSet<String>, Status> {
        let (view, first) = match conflict.winning_run {
            Some(run) => (self.view(&loser.run.workflow, Some(run)).await?, EventId::FIRST),
            None if conflict.branch != loser.histories.current_index() => (loser.clone(), conflict.first),
            // The winning branch was removed before it reached this cluster.
            None => return Ok(BTreeSet::new()),
        };
        let end = view.next_event_id.min(EventId(first.0.saturating_add(MAX_SEARCHED_EVENTS)));
        let (mut pages, mut runs) = (Pages::new(&self.history, &view, first..end), BTreeSet::new());
        while let Some(events) = pages.next().await? {
            runs.extend(events.into_iter().filter_map(|event| match event.attributes? {
                Attributes::ChildWorkflowExecutionStartedEventAttributes(a) => Some(a.workflow_execution?.run_id),
                _ => None,
            }));
        }
        Ok(runs)
    }

    /// Asks the host that owns the workflow.
    async fn look_up_anywhere(&self, request: &LookUpRequest) -> Result<LookUpResponse, Status> {
        let workflow = workflow_key(request)?;
        let mut route = WorkflowRoute::new(self.hosts.as_ref(), &workflow);
        loop {
            let response = match route.next().await? {
                None => self.look_up_here(request).await,
                Some(host) => {
                    let mut client = LookupServiceClient::new(host.channel());
                    host_response(host.await_response(client.look_up(request.clone())).await)
                }
            };
            match response {
                Err(status) if is_moved(&status) => {}
                response => return response,
            }
        }
    }

    async fn look_up_here(&self, request: &LookUpRequest) -> Result<LookUpResponse, Status> {
        let (workflow, run) = (workflow_key(request)?, run_id(&request.run_id)?);
        let view = match self.view(&workflow, run).await {
            Err(status) if status.code() == Code::NotFound => return Ok(only(EffectState::Absent)),
            view => view?,
        };
        if run.is_none() && !self.was_started_by(&view, request).await? {
            // The losing event may have started an earlier run, but no event names it.
            return Ok(only(EffectState::Unknown));
        }
        let found = |state: EffectState, view: &RunView| LookUpResponse {
            state: state.into(),
            run_id: view.first_run.to_string(),
            status: view.status,
            winning_run_id: String::new(),
        };
        let winner = self.conflicts_of(&workflow, Some(view.run.run)).await?.suppressed_by;
        if let Some(winner) = winner.filter(|winner| winner.run != view.run.run) {
            return Ok(LookUpResponse { winning_run_id: winner.run.to_string(), ..found(EffectState::Lost, &view) });
        }
        // A later run may continue the chain.
        let latest = match self.view(&workflow, None).await {
            Ok(current) if current.first_run == view.first_run => current,
            Err(status) if status.code() != Code::NotFound => return Err(status),
            _ => view.clone(),
        };
        Ok(match &request.close {
            None if latest.is_open => found(EffectState::Running, &latest),
            None => found(EffectState::Closed, &latest),
            Some(close) => {
                // A child reports to the run that started it, or to the run that a reset has put in its place.
                let is_reset = !latest.reset_request_id.is_empty();
                let parent = if is_reset && view.status == TERMINATED { &latest } else { &view };
                found(self.find_close(parent, request, close).await?, parent)
            }
        })
    }

    /// Whether the request's initiating event started the chain of this run.
    async fn was_started_by(&self, view: &RunView, request: &LookUpRequest) -> Result<bool, Status> {
        let page = self.history.events(view, EventId::FIRST, view.next_event_id, 1).await.map_err(failure_status)?;
        let Some(first) = decode(page).next() else { return Ok(false) };
        let initiated = request.initiated.unwrap_or_default();
        if let Some(schedule) = schedule::workflow_id_from_request(&view.start_request_id) {
            // Both sides make the same request for a scheduled time.
            return Ok(schedule == request.losing_workflow_id && first.version == initiated.version);
        }
        let Some(Attributes::WorkflowExecutionStartedEventAttributes(start)) = first.attributes else {
            return Ok(false);
        };
        Ok(start.parent_workflow_execution.is_some_and(|parent| parent.workflow_id == request.losing_workflow_id)
            && start.parent_initiated_event_id == initiated.event_id
            && start.parent_initiated_event_version == initiated.version)
    }

    /// Searches the parent's current branch for a close that lost, from its end back to the start of the child.
    async fn find_close(
        &self,
        parent: &RunView,
        request: &LookUpRequest,
        close: &LostClose,
    ) -> Result<EffectState, Status> {
        let oldest = parent.next_event_id.0.saturating_sub(MAX_SEARCHED_EVENTS);
        let mut next = Some(parent.next_event_id);
        while let Some(end) = next {
            if end.0 <= oldest {
                return Ok(EffectState::Unknown);
            }
            let page = self.history.events_reverse(parent, end, EVENT_PAGE_SIZE).await.map_err(failure_status)?;
            next = page.next;
            let events: Vec<_> = decode(page).collect();
            if events.iter().any(|event| records(event, close)) {
                return Ok(EffectState::Recorded);
            }
            if events.iter().any(|event| initiates(event, request)) {
                break;
            }
        }
        Ok(EffectState::NotRecorded)
    }

    /// The view of a run on this host.
    pub async fn view(&self, workflow: &WorkflowKey, run: Option<RunId>) -> Result<RunView, Status> {
        match self.ask(workflow, run, Call::UnconfirmedView).await? {
            ShardResponse::View(view) => Ok(*view),
            _ => Err(unexpected_response()),
        }
    }

    /// What a run on this host knows of its conflicts.
    pub(super) async fn conflicts_of(&self, workflow: &WorkflowKey, run: Option<RunId>) -> Result<View, Status> {
        match self.ask(workflow, run, Call::Divergence).await? {
            ShardResponse::Divergence(view) => Ok(*view),
            _ => Err(unexpected_response()),
        }
    }

    pub(super) async fn ask(
        &self,
        workflow: &WorkflowKey,
        run: Option<RunId>,
        call: Call,
    ) -> Result<ShardResponse, Status> {
        self.history.call(ShardRequest { workflow: workflow.clone(), run, call }).await.map_err(failure_status)
    }
}

/// The result of a lookup, if it succeeds in time.
pub(super) async fn before<T>(deadline: Instant, lookup: impl Future<Output = Result<T, Status>>) -> Option<T> {
    if deadline <= Instant::now() {
        return None;
    }
    timeout_at(deadline, lookup).await.ok()?.ok()
}

/// Whether the parent's event records this close of its child.
pub(super) fn records(event: &HistoryEvent, close: &LostClose) -> bool {
    use Attributes as A;
    use WorkflowExecutionStatus as S;
    let (status, child): (S, &Option<WorkflowExecution>) = match &event.attributes {
        Some(A::ChildWorkflowExecutionCompletedEventAttributes(a)) => (S::Completed, &a.workflow_execution),
        Some(A::ChildWorkflowExecutionFailedEventAttributes(a)) => (S::Failed, &a.workflow_execution),
        Some(A::ChildWorkflowExecutionCanceledEventAttributes(a)) => (S::Canceled, &a.workflow_execution),
        Some(A::ChildWorkflowExecutionTimedOutEventAttributes(a)) => (S::TimedOut, &a.workflow_execution),
        Some(A::ChildWorkflowExecutionTerminatedEventAttributes(a)) => (S::Terminated, &a.workflow_execution),
        _ => return false,
    };
    // A close is not recorded under a version lower than its own.
    let is_winning_close = close.winning_close_version.is_some_and(|version| version <= event.version);
    status == close.status() && child.as_ref().is_some_and(|child| child.run_id == close.run_id) && !is_winning_close
}

/// Whether the parent's event is the one that initiated the child.
fn initiates(event: &HistoryEvent, request: &LookUpRequest) -> bool {
    request.initiated.is_some_and(|it| (it.event_id, it.version) == (event.event_id, event.version))
}

fn only(state: EffectState) -> LookUpResponse {
    LookUpResponse { state: state.into(), ..LookUpResponse::default() }
}

fn workflow_key(request: &LookUpRequest) -> Result<WorkflowKey, Status> {
    let namespace = NamespaceId::parse(&request.namespace_id);
    let namespace = namespace.map_err(|_| Status::invalid_argument("namespace_id is not a UUID"))?;
    Ok(WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() })
}

pub(super) fn unexpected_response() -> Status {
    Status::internal("unexpected response type")
}

const TERMINATED: i32 = WorkflowExecutionStatus::Terminated as i32;

/// The maximum number of events that are searched in a parent or in a winner.
pub(super) const MAX_SEARCHED_EVENTS: i64 = 10_000;
