//! API requests on schedules. Changes reach a schedule as signals, so a retried request is deduplicated in every
//! cluster.

use alloc::format;

use proto::{
    meridian::schedule::v1::{Change, Setting},
    temporal::api::{
        common::v1::{Payloads, WorkflowType},
        schedule::v1::SchedulePatch,
        workflowservice::v1::{
            CreateScheduleRequest, PatchScheduleRequest, StartWorkflowExecutionRequest, UpdateScheduleRequest,
        },
    },
};

use crate::{
    divergence::Origin,
    ids::RunId,
    io::{Failure, Request, Response},
    schedule::{self, decide},
    workflow::{
        comparison::digest::Digest,
        kinds::{
            definition::KindState,
            schedules::{self, settings, signals, state::SchedulerState},
        },
        request::{
            find,
            signal::{self, Signal},
            start,
        },
        transaction::draft::{Draft, Transition},
    },
};

pub(in crate::workflow) fn create(draft: &mut Draft<'_>, params: &CreateScheduleRequest) -> Result<Response, Failure> {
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
        signal_patch(&mut transition, patch.clone(), (&params.identity, ""))?;
    }
    Ok(Response::Done)
}

pub(in crate::workflow) fn update(
    draft: &mut Draft<'_>,
    request: &Request,
    change: &UpdateScheduleRequest,
) -> Result<Response, Failure> {
    let run = open_schedule(draft, request)?;
    let scheduler = draft.runs[&run].state.kind_state::<SchedulerState>().unwrap_or_default();
    let token = scheduler.state.conflict_token;
    let mut transition = draft.transition(run).expect("the run is loaded");
    if transition.run.state.has_signal_request(&change.request_id) {
        return Ok(Response::Done);
    }
    if !change.conflict_token.is_empty() && change.conflict_token != token.to_be_bytes()[..] {
        return Err(Failure::FailedPrecondition(
            "mismatched conflict token: the schedule was changed meanwhile".into(),
        ));
    }
    let search_attributes = settings::search_attributes_upsert(&transition, change.search_attributes.as_ref())?;
    let memo = settings::memo_upsert(&transition, change.memo.as_ref());
    let changed = settings::changed_by(&transition, &scheduler, change, search_attributes.as_ref(), memo.as_ref());
    let accepted = Change {
        stamp: Some(settings::next_stamp(&transition, &scheduler.state)),
        memo: change.memo.clone().filter(|_| changed.contains(&Setting::Memo)),
        search_attributes: change.search_attributes.clone().filter(|_| changed.contains(&Setting::SearchAttributes)),
        settings: changed.into_iter().map(Into::into).collect(),
        ..Change::default()
    };
    let schedule = change.schedule.clone().unwrap_or_default();
    let input = match transition.is_shared_with_temporal() {
        true => signals::encode_for_temporal(schedule, &accepted),
        false => signals::encode(&schedule, &accepted),
    };
    signal_schedule(&mut transition, schedule::UPDATED, &input, (&change.identity, &change.request_id))?;
    settings::record_upserts(&mut transition, search_attributes, memo);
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
    signal_patch(&mut transition, patch, (&params.identity, &params.request_id))?;
    Ok(Response::Done)
}

/// Accept a patch. That fixes the identity of its actions, and the time of its trigger.
fn signal_patch(
    transition: &mut Transition<'_>,
    mut patch: SchedulePatch,
    (identity, request_id): (&str, &str),
) -> Result<(), Failure> {
    let run = &transition.run.state;
    let state = run.kind_state::<SchedulerState>().unwrap_or_default().state;
    if let Some(trigger) = &mut patch.trigger_immediately {
        trigger.scheduled_time.get_or_insert(transition.now.into());
    }
    let request = if request_id.is_empty() {
        signals::request_at(Origin { run: run.run.run, event: run.next_event_id(), version: transition.version })
    } else {
        // A retry in another cluster names the same actions. A request id that is used again after they have run, and
        // after the schedule has forgotten it, names new ones.
        let digest = Digest::new("patch").bytes(run.execution.start.first_run.as_bytes()).text(request_id);
        digest.number(state.info.as_ref().map_or(0, |info| info.action_count)).finish()
    };
    let accepted = Change { stamp: Some(settings::next_stamp(transition, &state)), request, ..Change::default() };
    signal_schedule(transition, schedule::PATCHED, &signals::encode(&patch, &accepted), (identity, request_id))
}

fn open_schedule(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    let run = find::open_run(draft, request)?;
    if draft.runs[&run].state.is_schedule() { Ok(run) } else { Err(find::missing(request)) }
}

/// Signal a schedule, with the caller's identity and request id.
fn signal_schedule(
    transition: &mut Transition<'_>,
    name: &str,
    input: &Payloads,
    (identity, request_id): (&str, &str),
) -> Result<(), Failure> {
    let signal = Signal { name, input: Some(input), identity, request_id, header: None, links: &[], sender: None };
    if !signal.is_known(transition) {
        signal::check_count(transition)?;
        signal.receive(transition);
    }
    Ok(())
}
