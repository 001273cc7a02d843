//! Schedules. The core stores each as a run, with its state in the run's memo. This module converts that to API
//! responses.

use std::time::Duration;

use prost::Message;
use proto::{
    meridian::schedule::v1::State,
    temporal::api::{
        common::v1::{Memo, SearchAttributes},
        enums::v1::WorkflowExecutionStatus as Status,
        schedule::v1::{
            Schedule, ScheduleInfo, ScheduleListEntry, ScheduleListInfo, SchedulePatch, ScheduleSpec,
            schedule_action::Action,
        },
        workflow::v1::WorkflowExecutionInfo,
        workflowservice::v1::{
            CountSchedulesRequest, CountSchedulesResponse, CreateScheduleRequest, CreateScheduleResponse,
            DeleteScheduleRequest, DeleteScheduleResponse, DescribeScheduleRequest, DescribeScheduleResponse,
            ListScheduleMatchingTimesRequest, ListScheduleMatchingTimesResponse, ListSchedulesRequest,
            ListSchedulesResponse, PatchScheduleRequest, PatchScheduleResponse, TerminateWorkflowExecutionRequest,
            UpdateScheduleRequest, UpdateScheduleResponse,
        },
    },
};
use replicator::{
    ids::{RunId, WorkflowKey},
    io::{self, Response, VisibilityRecord},
    schedule::{self, decide, spec::Times},
    search::{self, value::visible_attributes},
    time::Timestamp,
    workflow::kinds::schedules::temporal_history,
    workflow::kinds::{KindState, SchedulerState, schedules},
};
use store::visibility::{Page, filter};
use tokio::time::{sleep, timeout};

use super::{
    Call, public_id,
    visibility::{names, visibility_error},
};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

fn workflow(call: Call<'_>, id: &str) -> WorkflowKey {
    WorkflowKey { namespace: call.id(), workflow: schedule::workflow_id(id).as_str().into() }
}

pub(crate) async fn create(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: CreateScheduleRequest,
) -> Result<CreateScheduleResponse, Error> {
    if request.request_id.is_empty() {
        return Err(Error::invalid("RequestId is not set on request."));
    }
    validation::schedule_id(&request.schedule_id, call.sizes)?;
    validation::request_id(&request.request_id, call.sizes)?;
    check(call, request.schedule.get_or_insert_default())?;
    let time_skipping = request.initial_patch.as_ref().and_then(|patch| patch.time_skipping_config.as_ref());
    validation::unset("initial_patch.time_skipping_config", time_skipping)?;
    let (id, acts) = (request.schedule_id.clone(), request.initial_patch.as_ref().is_some_and(acts_now));
    frontend.execute(workflow(call, &id), None, io::Call::CreateSchedule(Box::new(request))).await?;
    if acts {
        await_starts(frontend, call, &id).await;
    }
    Ok(CreateScheduleResponse { conflict_token: conflict_token(1) })
}

fn check(call: Call<'_>, schedule: &mut Schedule) -> Result<(), Error> {
    validation::schedule(schedule, call.sizes)?;
    let checked = action_attributes(schedule).map(|given| search::check(&call.namespace.name, names(call), given));
    checked.transpose().map(drop).map_err(|problem| Error::invalid(problem.text()))
}

fn action_attributes(schedule: &mut Schedule) -> Option<&mut SearchAttributes> {
    let Action::StartWorkflow(workflow) = schedule.action.as_mut()?.action.as_mut()?;
    workflow.search_attributes.as_mut()
}

fn acts_now(patch: &SchedulePatch) -> bool {
    patch.trigger_immediately.is_some() || !patch.backfill_request.is_empty()
}

/// Waits briefly for the actions that are starting, so that the caller's next `DescribeSchedule` counts them. The
/// request is already durable, so nothing here fails it.
async fn await_starts(frontend: &Frontend, call: Call<'_>, id: &str) {
    let started = async {
        let mut backoff = Duration::from_millis(2);
        while StoredSchedule::read(frontend, call, id).await.is_ok_and(|stored| !stored.state.starting.is_empty()) {
            sleep(backoff).await;
            backoff *= 2;
        }
    };
    let half_left = call.caller.deadline.map_or(ACTION_START_TIMEOUT, |deadline| deadline.since(frontend.now()) / 2);
    let _ = timeout(ACTION_START_TIMEOUT.min(half_left), started).await;
}

fn conflict_token(number: i64) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&number.to_be_bytes())
}

pub(crate) async fn update(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: UpdateScheduleRequest,
) -> Result<UpdateScheduleResponse, Error> {
    validation::schedule_id(&request.schedule_id, call.sizes)?;
    validation::request_id(&request.request_id, call.sizes)?;
    let action = request.schedule.as_ref().and_then(|schedule| schedule.action.as_ref());
    if action.is_none_or(|action| action.action.is_none()) {
        return Err(Error::invalid("Only StartWorkflow action is supported for schedules"));
    }
    check(call, request.schedule.get_or_insert_default())?;
    let workflow = workflow(call, &request.schedule_id);
    frontend.execute(workflow, None, io::Call::UpdateSchedule(Box::new(request))).await?;
    Ok(UpdateScheduleResponse::default())
}

pub(crate) async fn patch(
    frontend: &Frontend,
    call: Call<'_>,
    request: PatchScheduleRequest,
) -> Result<PatchScheduleResponse, Error> {
    validation::schedule_id(&request.schedule_id, call.sizes)?;
    validation::request_id(&request.request_id, call.sizes)?;
    let Some(patch) = &request.patch else { return Err(Error::invalid("Patch is not set on request.")) };
    validation::unset("patch.time_skipping_config", patch.time_skipping_config.as_ref())?;
    for notes in [&patch.pause, &patch.unpause] {
        if notes.len() > MAX_NOTES_LENGTH {
            return Err(Error::invalid(format!("pause or unpause notes exceed {MAX_NOTES_LENGTH} bytes")));
        }
    }
    let (id, acts) = (request.schedule_id.clone(), acts_now(patch));
    frontend.execute(workflow(call, &id), None, io::Call::PatchSchedule(Box::new(request))).await?;
    if acts {
        await_starts(frontend, call, &id).await;
    }
    Ok(PatchScheduleResponse::default())
}

pub(crate) async fn delete(
    frontend: &Frontend,
    call: Call<'_>,
    request: DeleteScheduleRequest,
) -> Result<DeleteScheduleResponse, Error> {
    validation::schedule_id(&request.schedule_id, call.sizes)?;
    let terminate = TerminateWorkflowExecutionRequest {
        reason: "terminated by DeleteSchedule".into(),
        identity: request.identity,
        ..TerminateWorkflowExecutionRequest::default()
    };
    frontend.execute(workflow(call, &request.schedule_id), None, io::Call::Terminate(Box::new(terminate))).await?;
    Ok(DeleteScheduleResponse::default())
}

/// A schedule as read from its run.
struct StoredSchedule {
    schedule: Schedule,
    state: State,
    run: WorkflowExecutionInfo,
    seed: u64,
}

impl StoredSchedule {
    async fn read(frontend: &Frontend, call: Call<'_>, id: &str) -> Result<Self, Error> {
        validation::schedule_id(id, call.sizes)?;
        let run = match frontend.call_shard(workflow(call, id), None, io::Call::Describe).await? {
            Response::Described(described) => described.workflow_execution_info.unwrap_or_default(),
            other => return Err(unexpected(&other)),
        };
        let memo = run.memo.clone().unwrap_or_default();
        let scheduler = SchedulerState::decode(&memo.fields).filter(|_| run.status() == Status::Running);
        let Some(SchedulerState { schedule, state }) = scheduler else {
            return Err(Error::not_found("schedule not found"));
        };
        let seed = RunId::parse(&run.first_run_id).map_or(0, schedules::seed);
        Ok(Self { schedule, state, run, seed })
    }
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeScheduleRequest,
) -> Result<DescribeScheduleResponse, Error> {
    let stored = StoredSchedule::read(frontend, call, &request.schedule_id).await?;
    let StoredSchedule { mut schedule, state, run, seed } = stored;
    if let Some(attributes) = action_attributes(&mut schedule) {
        attributes.indexed_fields.extend(visible_attributes(attributes.clone(), names(call)).indexed_fields);
    }
    let future = decide::future_times(&schedule, &state, seed, frontend.now(), 10);
    let info = state.info.unwrap_or_default();
    Ok(DescribeScheduleResponse {
        schedule: Some(Schedule { state: Some(state.state.unwrap_or_default()), ..schedule }),
        info: Some(ScheduleInfo { future_action_times: future.into_iter().map(Into::into).collect(), ..info }),
        memo: run.memo.map(user_memo).filter(|memo| !memo.fields.is_empty()),
        search_attributes: run.search_attributes.map(user_attributes).filter(|found| !found.indexed_fields.is_empty()),
        conflict_token: conflict_token(state.conflict_token),
    })
}

/// The memo that callers set, without the scheduler's state.
fn user_memo(mut memo: Memo) -> Memo {
    SchedulerState::remove_from(&mut memo.fields);
    memo.fields.remove(temporal_history::LIST_INFO);
    memo
}

fn user_attributes(mut attributes: SearchAttributes) -> SearchAttributes {
    attributes.indexed_fields.retain(|name, _| !name.starts_with("Temporal"));
    attributes
}

pub(crate) async fn matching_times(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListScheduleMatchingTimesRequest,
) -> Result<ListScheduleMatchingTimesResponse, Error> {
    let (Some(start), Some(end)) = (&request.start_time, &request.end_time) else {
        return Err(Error::invalid("missing or invalid query"));
    };
    let stored = StoredSchedule::read(frontend, call, &request.schedule_id).await?;
    let times = Times::new(&stored.schedule.spec.unwrap_or_default(), stored.seed);
    let matching = times.between(start.into(), end.into()).take(MAX_MATCHING_TIMES);
    Ok(ListScheduleMatchingTimesResponse { start_time: matching.map(|time| time.due.into()).collect() })
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListSchedulesRequest,
) -> Result<ListSchedulesResponse, Error> {
    let size = usize::try_from(request.maximum_page_size).unwrap_or(0);
    let query = filter::parse_schedules(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let page =
        frontend.visibility.list(call.id(), &query, size, &request.next_page_token).await.map_err(visibility_error)?;
    let Page { records, next } = page;
    let entry = |record| entry(record, call, frontend.now());
    Ok(ListSchedulesResponse { schedules: records.into_iter().map(entry).collect(), next_page_token: next })
}

pub(crate) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    request: CountSchedulesRequest,
) -> Result<CountSchedulesResponse, Error> {
    let query = filter::parse_schedules(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let counted = frontend.visibility.count(call.id(), &query).await.map_err(visibility_error)?;
    Ok(CountSchedulesResponse { count: counted.total, groups: Vec::new() })
}

/// Converts a visibility record to a schedule list entry.
fn entry(record: VisibilityRecord, call: Call<'_>, now: Timestamp) -> ScheduleListEntry {
    let memo = Memo::decode(record.memo).unwrap_or_default();
    let attributes = SearchAttributes::decode(record.search_attributes).unwrap_or_default();
    ScheduleListEntry {
        schedule_id: public_id(record.run.workflow.workflow.as_str(), schedule::PREFIX),
        // A schedule that Temporal runs has only its own entry for lists.
        info: list_info(&memo, now)
            .or_else(|| temporal_history::list_info(memo.fields.get(temporal_history::LIST_INFO)?)),
        memo: Some(user_memo(memo)),
        search_attributes: Some(user_attributes(visible_attributes(attributes, names(call))))
            .filter(|found| !found.indexed_fields.is_empty()),
    }
}

fn list_info(memo: &Memo, now: Timestamp) -> Option<ScheduleListInfo> {
    let SchedulerState { schedule, state } = SchedulerState::decode(&memo.fields)?;
    let future = decide::future_times(&schedule, &state, state.jitter_seed(), now, LISTED_ACTIONS);
    let info = state.info.unwrap_or_default();
    let limits = state.state.unwrap_or_default();
    let Action::StartWorkflow(workflow) = schedule.action?.action?;
    let recent = info.recent_actions.len().saturating_sub(LISTED_ACTIONS);
    Some(ScheduleListInfo {
        spec: schedule.spec.map(|spec| ScheduleSpec { timezone_data: bytes::Bytes::new(), ..spec }),
        workflow_type: workflow.workflow_type,
        notes: limits.notes,
        paused: limits.paused,
        recent_actions: info.recent_actions[recent..].to_vec(),
        future_action_times: future.into_iter().map(Into::into).collect(),
        ..ScheduleListInfo::default()
    })
}

/// Maximum number of matching times in one response.
const MAX_MATCHING_TIMES: usize = 1000;

/// Number of recent actions, and of future actions, in a list entry.
const LISTED_ACTIONS: usize = 5;

/// Maximum length of pause and unpause notes, in bytes.
const MAX_NOTES_LENGTH: usize = 1000;

/// How long a caller waits for the actions that it triggered to start.
const ACTION_START_TIMEOUT: Duration = Duration::from_secs(2);
