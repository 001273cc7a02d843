//! `meridian.divergence.v1.DivergenceService`: the outcome of events that two clusters wrote concurrently.
//!
//! Nothing is copied for this report. A losing branch is read from its run's history tree, where it stays as long as
//! the run is retained. For inputs, the shard reports what it decided, or what the winning branch shows. So clusters
//! with the same tree list the same events, but only the cluster that was active at the time knows why an input was not
//! reapplied to the winner.

use hosts::is_moved;
use prost::Message as _;
use proto::{
    meridian::divergence::v1::{
        Conflict, DescribeDivergenceRequest, DescribeDivergenceResponse, DivergedEvent, Fate, ListDivergencesRequest,
        ListDivergencesResponse, RunDivergence, VersionItem, divergence_service_client::DivergenceServiceClient,
        divergence_service_server::DivergenceService,
    },
    temporal::api::history::v1::{History as HistoryMessage, HistoryEvent, history_event::Attributes},
};
use replicator::{
    divergence::{self, Input, InputResolution, Origin, View},
    ids::{EventId, RunId, ShardId, TaskId, WorkflowKey},
    io::{Call, Load, Loaded, Request as ShardRequest, Response as ShardResponse, RunView},
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::{VersionHistories, VersionHistoryItem},
    workflow::conflicts::reapplied::is_input,
};
use tonic::{Request, Response, Status, async_trait};

use super::{Operations, failure_status, page_size, routing::host_response, run_id};

#[async_trait]
impl DivergenceService for Operations {
    async fn describe_divergence(
        &self,
        request: Request<DescribeDivergenceRequest>,
    ) -> Result<Response<DescribeDivergenceResponse>, Status> {
        let request = request.into_inner();
        let namespace = self.namespace(&request.namespace)?.id;
        if request.workflow_id.is_empty() {
            return Err(Status::invalid_argument("workflow_id is missing"));
        }
        let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
        let run = self.divergence(workflow, run_id(&request.run_id)?).await?;
        Ok(Response::new(DescribeDivergenceResponse { run: Some(run) }))
    }

    async fn list_divergences(
        &self,
        request: Request<ListDivergencesRequest>,
    ) -> Result<Response<ListDivergencesResponse>, Status> {
        let request = request.into_inner();
        let namespace = self.namespace(&request.namespace)?.id;
        let (mut shard, mut after) = decode_token(&request.next_page_token)?;
        let size = page_size(request.page_size);
        let mut runs = Vec::new();
        while shard.0 <= self.history.shard_count() {
            let tasks = self.diverged(shard, after).await?;
            after = tasks.last().map(|task| task.key);
            for task in tasks.iter().filter(|task| task.run.workflow.namespace == namespace) {
                let run = match self.divergence(task.run.workflow.clone(), Some(task.run.run)).await {
                    Ok(run) => filter_by_winner(run, request.winning_version),
                    // The run was deleted in the meantime.
                    Err(status) if status.code() == tonic::Code::NotFound => None,
                    Err(status) => return Err(status),
                };
                runs.extend(run);
                if runs.len() == size {
                    let next_page_token = token(shard, task.key.id).into();
                    return Ok(Response::new(ListDivergencesResponse { runs, next_page_token }));
                }
            }
            if after.is_none() {
                shard.0 += 1;
            }
        }
        Ok(Response::new(ListDivergencesResponse { runs, ..Default::default() }))
    }
}

impl Operations {
    /// A page of a shard's diverged runs, starting after the given one.
    async fn diverged(&self, shard: ShardId, after: Option<TaskKey>) -> Result<Vec<HistoryTask>, Status> {
        let load = Load::Tasks { category: Category::Divergence, after, limit: TASK_PAGE_SIZE };
        match self.store.load(shard, load).await {
            Loaded::Tasks(tasks) => Ok(tasks),
            Loaded::Failed(why) => Err(Status::unavailable(why)),
            _ => Err(Status::internal("unexpected response type")),
        }
    }

    /// Every conflict of a run, from the host that owns the run.
    async fn divergence(&self, workflow: WorkflowKey, run: Option<RunId>) -> Result<RunDivergence, Status> {
        let request = DescribeDivergenceRequest {
            namespace: workflow.namespace.to_string(),
            workflow_id: workflow.workflow.as_str().to_owned(),
            run_id: run.map(|run| run.to_string()).unwrap_or_default(),
        };
        let mut route = self.route_to(&workflow);
        loop {
            let response = match route.next().await? {
                None => self.divergence_here(workflow.clone(), run).await,
                Some(host) => {
                    let client = DivergenceServiceClient::new(host.channel());
                    let mut client = client.max_decoding_message_size(usize::MAX);
                    let result = host_response(host.await_response(client.describe_divergence(request.clone())).await);
                    result.and_then(|result| result.run.ok_or_else(|| Status::internal("unexpected response type")))
                }
            };
            match response {
                Err(status) if is_moved(&status) => {}
                response => return response,
            }
        }
    }

    /// Like `divergence`, for a run on this host.
    async fn divergence_here(&self, workflow: WorkflowKey, run: Option<RunId>) -> Result<RunDivergence, Status> {
        let ask = |run, call| self.history.call(ShardRequest { workflow: workflow.clone(), run, call });
        let ShardResponse::Divergence(diverged) = ask(run, Call::Divergence).await.map_err(failure_status)? else {
            return Err(Status::internal("unexpected response type"));
        };
        let ShardResponse::View(view) = ask(Some(diverged.run.run), Call::View).await.map_err(failure_status)? else {
            return Err(Status::internal("unexpected response type"));
        };
        let mut conflicts = Vec::new();
        for conflict in diverged.conflicts() {
            conflicts.push(self.conflict(&diverged, &view, conflict).await?);
        }
        Ok(RunDivergence {
            workflow_id: workflow.workflow.as_str().to_owned(),
            run_id: diverged.run.run.to_string(),
            current: diverged.histories.current().versions.items().iter().map(|it| item(*it)).collect(),
            conflicts,
        })
    }

    async fn conflict(
        &self,
        diverged: &View,
        view: &RunView,
        conflict: divergence::Conflict,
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
        let mut next = Some(conflict.first);
        while let Some(first) = next {
            let page =
                self.history.events(&on_branch, first, conflict.end, EVENT_PAGE_SIZE).await.map_err(failure_status)?;
            let batches = page.batches.into_iter().filter_map(|batch| HistoryMessage::decode(batch).ok());
            let events: Vec<_> = batches.flat_map(|batch| batch.events).collect();
            let outcomes = self.input_outcomes(&diverged.run.workflow, diverged.run.run, &events).await?;
            for (event, outcome) in events.iter().zip(outcomes) {
                add_event(&mut report, diverged.run.run, event, outcome);
            }
            next = page.next;
        }
        Ok(report)
    }

    /// The outcome of each event that is an input, as far as this cluster knows; `None` for other events.
    async fn input_outcomes(
        &self,
        workflow: &WorkflowKey,
        run: RunId,
        events: &[HistoryEvent],
    ) -> Result<Vec<Option<InputResolution>>, Status> {
        let is_input_event = |event: &&HistoryEvent| event.attributes.as_ref().is_some_and(is_input);
        let inputs = events.iter().filter(is_input_event).map(|event| Input {
            origin: Origin::of(run, event),
            request_id: match &event.attributes {
                Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => signal.request_id.clone(),
                _ => String::new(),
            },
        });
        let call = Call::InputOutcomes(inputs.collect());
        let response = self.history.call(ShardRequest { workflow: workflow.clone(), run: Some(run), call }).await;
        let ShardResponse::InputOutcomes(outcomes) = response.map_err(failure_status)? else {
            return Err(Status::internal("unexpected response type"));
        };
        let mut outcomes = outcomes.into_iter();
        Ok(events.iter().map(|event| if is_input_event(&event) { outcomes.next().flatten() } else { None }).collect())
    }
}

/// Counts an event, and lists it unless the list is full.
fn add_event(report: &mut Conflict, run: RunId, event: &HistoryEvent, outcome: Option<InputResolution>) {
    let is_input = event.attributes.as_ref().is_some_and(is_input);
    let (classification, reason) = classify(is_input, outcome, event);
    let bytes = i64::try_from(event.encoded_len()).unwrap_or(i64::MAX);
    report.event_count += 1;
    report.bytes = report.bytes.saturating_add(bytes);
    *match classification {
        Fate::Reapplied => &mut report.reapplied,
        Fate::Known => &mut report.known,
        Fate::Pending => &mut report.pending,
        Fate::Discarded | Fate::Unspecified => &mut report.discarded,
    } += 1;
    if report.events.len() >= MAX_LISTED_EVENTS {
        return;
    }
    let origin = Origin::of(run, event);
    let elsewhere = Some(origin).filter(|_| Origin::from_links(event).is_some());
    let into =
        outcome.and_then(|outcome| outcome.into).filter(|_| matches!(classification, Fate::Reapplied | Fate::Known));
    report.events.push(DivergedEvent {
        event_id: event.event_id,
        version: event.version,
        event_type: event.event_type().as_str_name().to_owned(),
        bytes,
        fate: classification.into(),
        reason: reason.to_owned(),
        into_run_id: into.map(|run| run.to_string()).unwrap_or_default(),
        origin_run_id: elsewhere.map(|origin| origin.run.to_string()).unwrap_or_default(),
        origin: elsewhere.map(|origin| item(origin.item())),
    });
}

fn classify(is_input: bool, outcome: Option<InputResolution>, event: &HistoryEvent) -> (Fate, &'static str) {
    use divergence::InputOutcome as Decided;
    match outcome.map(|outcome| outcome.outcome) {
        _ if !is_input => (Fate::Discarded, divergence::discard_reason(event.event_type())),
        Some(Decided::Reapplied) => (Fate::Reapplied, "it was put into the winner"),
        Some(Decided::Known) => (Fate::Known, "the winner had it: its caller asked both sides"),
        Some(Decided::WorkflowClosed) => (Fate::Discarded, "the workflow is over, and is not run again for it"),
        Some(Decided::NotApplicable) => (Fate::Discarded, "it was to stop this run, and the winner was started later"),
        None => (Fate::Pending, "the active cluster decides; this one does not see it in the winner"),
    }
}

/// The run, with only the conflicts that a version won; `None` when there are none.
fn filter_by_winner(run: RunDivergence, version: i64) -> Option<RunDivergence> {
    let mut run = run;
    run.conflicts.retain(|conflict| version == 0 || conflict.winning_version == version);
    (!run.conflicts.is_empty()).then_some(run)
}

fn item(item: VersionHistoryItem) -> VersionItem {
    let EventId(event_id) = item.event_id;
    VersionItem { event_id, version: item.version.0 }
}

/// Decodes a page token: a shard, and the position after which the page starts.
fn decode_token(token: &[u8]) -> Result<(ShardId, Option<TaskKey>), Status> {
    if token.is_empty() {
        return Ok((ShardId(1), None));
    }
    let parts = token.split_first_chunk::<4>().and_then(|(shard, id)| Some((shard, id.try_into().ok()?)));
    let (shard, id) = parts.ok_or_else(|| Status::invalid_argument("next_page_token is invalid"))?;
    let id = TaskId(i64::from_be_bytes(id));
    Ok((ShardId(u32::from_be_bytes(*shard).max(1)), Some(TaskKey { fire_time: Timestamp::ZERO, id })))
}

fn token(shard: ShardId, id: TaskId) -> Vec<u8> {
    [shard.0.to_be_bytes().as_slice(), &id.0.to_be_bytes()].concat()
}

/// The number of diverged runs read at a time.
const TASK_PAGE_SIZE: usize = 100;
/// The number of events read at a time.
const EVENT_PAGE_SIZE: usize = 1000;
/// The maximum number of events listed per conflict; the rest are only counted.
const MAX_LISTED_EVENTS: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_tokens_round_trip() {
        assert_eq!(decode_token(b"").unwrap(), (ShardId(1), None));
        let key = TaskKey { fire_time: Timestamp::ZERO, id: TaskId(16_777_300) };
        assert_eq!(decode_token(&token(ShardId(7), key.id)).unwrap(), (ShardId(7), Some(key)));
        assert!(decode_token(b"nonsense").is_err());
    }

    #[test]
    fn only_conflicts_of_one_failover_are_shown() {
        let conflict = |winning_version| Conflict { winning_version, ..Conflict::default() };
        let run = RunDivergence { conflicts: vec![conflict(2), conflict(11)], ..RunDivergence::default() };
        assert_eq!(filter_by_winner(run.clone(), 0), Some(run.clone()));
        assert_eq!(filter_by_winner(run.clone(), 11).unwrap().conflicts, [conflict(11)]);
        assert_eq!(filter_by_winner(run, 12), None);
    }
}
