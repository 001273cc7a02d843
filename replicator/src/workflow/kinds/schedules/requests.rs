//! API requests on schedules. Changes reach a schedule as signals, so a retried request is deduplicated in every
//! cluster.

use alloc::{format, string::String};

use proto::temporal::api::{
    common::v1::{Payload, Payloads, SearchAttributes, WorkflowType},
    history::v1::UpsertWorkflowSearchAttributesEventAttributes,
    workflowservice::v1::{
        CreateScheduleRequest, PatchScheduleRequest, StartWorkflowExecutionRequest, UpdateScheduleRequest,
    },
};

use crate::{
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, Response},
    schedule::{self, decide},
    search::value,
    version::Feature,
    workflow::{
        kinds::{
            definition::KindState,
            memo::payload,
            schedules::{self, state::SchedulerState},
        },
        request::{
            find,
            signal::{self, Signal},
            start,
        },
        state::execution::Payloads as Fields,
        transaction::draft::{Draft, Transition},
    },
};

pub(in crate::workflow) fn create(draft: &mut Draft<'_>, params: &CreateScheduleRequest) -> Result<Response, Failure> {
    draft.require_feature(Feature::Schedules)?;
    draft.require_feature(Feature::OtherWorkflows)?;
    let current = draft.resolve(None).map(|run| (run, &draft.runs[&run].state));
    if let Some((run, state)) = current.filter(|(_, state)| state.execution.is_running()) {
        let start = &state.execution.start;
        if start.request_id == params.request_id {
            return Ok(Response::Done);
        }
        return Err(Failure::AlreadyStarted {
            message: format!("schedule \"{}\" is already registered", params.schedule_id),
            start_request_id: start.public_request_id(),
            run,
            first_run: start.first_run,
        });
    }
    let mut schedule = params.schedule.clone().unwrap_or_default();
    let state = decide::initial_state(&schedule, draft.now);
    schedule.state = None;
    let mut memo = params.memo.clone().unwrap_or_default();
    let scheduler = SchedulerState { schedule, state };
    memo.fields.extend(scheduler.encode());
    let mut search_attributes = params.search_attributes.clone().unwrap_or_default();
    search_attributes.indexed_fields.extend([schedules::paused(scheduler.is_paused())]);
    let request = StartWorkflowExecutionRequest {
        workflow_id: schedule::workflow_id(&params.schedule_id),
        workflow_type: Some(WorkflowType { name: schedule::TYPE.into() }),
        identity: params.identity.clone(),
        request_id: params.request_id.clone(),
        memo: Some(memo),
        search_attributes: Some(search_attributes),
        ..StartWorkflowExecutionRequest::default()
    };
    let request = start::with_types(draft.namespace, &request)?;
    let run = start::create(draft, &request, None);
    if let Some(patch) = &params.initial_patch {
        let mut transition = draft.transition(run).expect("it was just created");
        signal_schedule(&mut transition, schedule::PATCHED, payload(patch), (&params.identity, ""))?;
    }
    Ok(Response::Done)
}

pub(in crate::workflow) fn update(
    draft: &mut Draft<'_>,
    request: &Request,
    change: &UpdateScheduleRequest,
) -> Result<Response, Failure> {
    let run = open_schedule(draft, request)?;
    let scheduler = draft.runs[&run].state.kind_state::<SchedulerState>();
    let token = scheduler.map_or(0, |scheduler| scheduler.state.conflict_token);
    let mut transition = draft.transition(run).expect("the run is loaded");
    if transition.run.state.has_signal_request(&change.request_id) {
        return Ok(Response::Done);
    }
    if !change.conflict_token.is_empty() && change.conflict_token != token.to_be_bytes()[..] {
        return Err(Failure::FailedPrecondition(
            "mismatched conflict token: the schedule was changed meanwhile".into(),
        ));
    }
    let search_attributes = match &change.search_attributes {
        None => None,
        Some(given) => {
            let start = StartWorkflowExecutionRequest {
                search_attributes: Some(given.clone()),
                ..StartWorkflowExecutionRequest::default()
            };
            let checked = start::with_types(transition.namespace, &start)?.search_attributes.clone();
            Some(replacing(
                &transition.run.state.execution.search_attributes,
                checked.unwrap_or_default().indexed_fields,
            ))
        }
    };
    let schedule = change.schedule.clone().unwrap_or_default();
    signal_schedule(&mut transition, schedule::UPDATED, payload(&schedule), (&change.identity, &change.request_id))?;
    if let Some(indexed_fields) = search_attributes.filter(|fields| !fields.is_empty()) {
        let attributes = UpsertWorkflowSearchAttributesEventAttributes {
            search_attributes: Some(SearchAttributes { indexed_fields }),
            ..UpsertWorkflowSearchAttributesEventAttributes::default()
        };
        transition.record(Attributes::UpsertWorkflowSearchAttributesEventAttributes(attributes));
    }
    if let Some(memo) = &change.memo {
        let fields = replacing(&transition.run.state.execution.memo, memo.fields.clone());
        transition.upsert_memo(fields);
    }
    Ok(Response::Done)
}

pub(in crate::workflow) fn patch(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &PatchScheduleRequest,
) -> Result<Response, Failure> {
    let run = open_schedule(draft, request)?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    let patch = params.patch.clone().unwrap_or_default();
    signal_schedule(&mut transition, schedule::PATCHED, payload(&patch), (&params.identity, &params.request_id))?;
    Ok(Response::Done)
}

fn open_schedule(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    let run = find::open_run(draft, request)?;
    if draft.runs[&run].state.is_schedule() { Ok(run) } else { Err(find::missing(request)) }
}

/// Signal a schedule, with the caller's identity and request id.
fn signal_schedule(
    transition: &mut Transition<'_>,
    name: &str,
    input: Payload,
    (identity, request_id): (&str, &str),
) -> Result<(), Failure> {
    let input = Payloads { payloads: [input].into() };
    let signal = Signal { name, input: Some(&input), identity, request_id, header: None, links: &[], sender: None };
    if !signal.is_known(transition) {
        signal::check_count(transition)?;
        signal.receive(transition);
    }
    Ok(())
}

/// The upsert that replaces a schedule's fields with `given`, except for the schedule's own reserved fields.
fn replacing(before: &Fields, mut given: Fields) -> Fields {
    let is_reserved = |name: &String| name.starts_with("Temporal") || SchedulerState::reserves(name);
    given.retain(|name, _| !is_reserved(name));
    for name in before.keys().filter(|name| !is_reserved(name)) {
        given.entry(name.clone()).or_insert_with(value::null_payload);
    }
    given
}
