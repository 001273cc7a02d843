//! Updates: the messages to and from the worker, the resulting history, and when each caller gets its reply.

use std::{format, string::ToString, vec, vec::Vec};

use prost_types::Any;
use proto::temporal::api::{
    command::v1::{Command, ProtocolMessageCommandAttributes, command::Attributes as CommandAttributes},
    enums::v1::{CommandType, UpdateWorkflowExecutionLifecycleStage as Stage},
    protocol::v1::{Message, message::SequencingId},
    update::v1::{
        Acceptance, Input, Meta, Outcome, Rejection, Request as UpdateRequest, Response as UpdateResponse, UpdateRef,
        WaitPolicy, outcome,
    },
    workflowservice::v1::{
        PollWorkflowExecutionUpdateRequest, RespondWorkflowTaskCompletedRequest, UpdateWorkflowExecutionRequest,
    },
};

use super::world::*;
use crate::{
    history::event::Attributes,
    ids::EventId,
    io::{
        Call, Failure, Reply, Request, RequestId, Response, StartedWorkflowTask, UpdateOutcome, UpdateStage, Updated,
    },
    workflow::request,
};

pub(super) fn update_request(id: &str) -> UpdateRequest {
    UpdateRequest {
        meta: Some(Meta { update_id: id.to_string(), identity: "client".to_string() }),
        input: Some(Input { name: "add".to_string(), ..Default::default() }),
        ..Default::default()
    }
}

pub(super) fn request(id: &str, stage: Stage) -> UpdateWorkflowExecutionRequest {
    UpdateWorkflowExecutionRequest {
        request: Some(update_request(id)),
        wait_policy: Some(WaitPolicy { lifecycle_stage: stage.into() }),
        ..Default::default()
    }
}

/// Update the workflow. Returns the request's number and its reply, which is `None` if it comes later.
fn update(world: &mut World, id: &str, stage: Stage) -> (u64, Option<Reply>) {
    let reply = world.ask_run(CURRENT, Call::Update(request(id, stage).into()));
    (world.last_request(), reply)
}

fn poll(world: &mut World, id: &str, stage: Stage) -> (u64, Option<Reply>) {
    let update_ref = Some(UpdateRef { update_id: id.to_string(), ..Default::default() });
    let wait_policy = Some(WaitPolicy { lifecycle_stage: stage.into() });
    let request = PollWorkflowExecutionUpdateRequest { update_ref, wait_policy, ..Default::default() };
    let reply = world.ask_run(CURRENT, Call::PollUpdate(request.into()));
    (world.last_request(), reply)
}

fn worker_message(id: &str, what: &str, body: Any) -> Message {
    Message { id: format!("{id}/{what}"), protocol_instance_id: id.to_string(), body: Some(body), sequencing_id: None }
}

pub(super) fn accept(id: &str) -> Message {
    let accepted = accepted(id, None);
    worker_message(id, "accept", Any::from_msg(&accepted).unwrap())
}

fn accepted(id: &str, accepted_request: Option<UpdateRequest>) -> Acceptance {
    let accepted_request_message_id = format!("{id}/request");
    Acceptance { accepted_request_message_id, accepted_request_sequencing_event_id: 5, accepted_request }
}

fn reject(id: &str) -> Message {
    let rejected = Rejection { failure: Some(failure("no")), ..Default::default() };
    worker_message(id, "reject", Any::from_msg(&rejected).unwrap())
}

pub(super) fn complete(id: &str) -> Message {
    let meta = Some(Meta { update_id: id.to_string(), identity: "client".to_string() });
    let answered = UpdateResponse { meta, outcome: Some(success()) };
    worker_message(id, "complete", Any::from_msg(&answered).unwrap())
}

fn success() -> Outcome {
    Outcome { value: Some(outcome::Value::Success(payloads("7"))) }
}

fn command_for(message: &Message) -> Command {
    let named = ProtocolMessageCommandAttributes { message_id: message.id.clone() };
    command(CommandType::ProtocolMessage, CommandAttributes::ProtocolMessageCommandAttributes(named))
}

/// The worker completes its task with messages, each referenced by a command.
fn complete_with_messages<const N: usize>(world: &mut World, messages: [Message; N]) -> Reply {
    world.complete_with(|completion| {
        completion.commands = messages.iter().map(command_for).collect();
        completion.messages = messages.into();
    })
}

fn updated(reply: &Reply) -> Updated {
    match reply {
        Ok(Response::Updated(updated)) => (**updated).clone(),
        other => panic!("{other:?}"),
    }
}

fn stage(reply: &Reply) -> UpdateStage {
    updated(reply).stage
}

/// The type of the application failure that an update ended with.
fn kind_of_failure(reply: &Reply) -> std::string::String {
    use proto::temporal::api::failure::v1::failure::FailureInfo;
    let Some(UpdateOutcome::Known(outcome)) = updated(reply).outcome else { panic!("{reply:?}") };
    let Some(outcome::Value::Failure(failure)) = outcome.value else { panic!("{outcome:?}") };
    let Some(FailureInfo::ApplicationFailureInfo(info)) = failure.failure_info else { panic!("{failure:?}") };
    info.r#type
}

fn names(task: &StartedWorkflowTask) -> Vec<&str> {
    task.messages.iter().map(|message| message.protocol_instance_id.as_str()).collect()
}

/// A workflow that has completed its first task and is idle.
fn idle() -> World {
    let mut world = World::taken();
    world.complete([]).unwrap();
    world
}

#[test]
fn an_update_is_accepted_and_completed_by_the_worker() {
    let mut world = idle();
    let (accepted, reply) = update(&mut world, "u", Stage::Accepted);
    assert_eq!(reply, None);
    let (completed, _) = poll(&mut world, "u", Stage::Completed);
    world.check("Started WftScheduled WftStarted WftCompleted");
    let task = world.take();
    let [message] = &task.messages[..] else { panic!("{:?}", task.messages) };
    assert_eq!((message.id.as_str(), message.protocol_instance_id.as_str()), ("u/request", "u"));
    assert_eq!(message.sequencing_id, Some(SequencingId::EventId(5)));
    assert_eq!(message.body.as_ref().unwrap().to_msg::<UpdateRequest>().unwrap(), update_request("u"));
    let shown: Vec<i64> = task.transient.iter().map(|event| event.event_id).collect();
    assert_eq!((shown, task.claim.started), (vec![5, 6], EventId(6)));

    complete_with_messages(&mut world, [accept("u")]).unwrap();
    assert_eq!(stage(&world.late[&accepted]), UpdateStage::Accepted);
    assert!(!world.late.contains_key(&completed));
    world.signal("s").unwrap();
    assert_eq!(names(&world.take()), Vec::<&str>::new());
    complete_with_messages(&mut world, [complete("u")]).unwrap();
    assert_eq!(updated(&world.late[&completed]).outcome, Some(UpdateOutcome::Known(success().into())));
    world.check(
        "Started WftScheduled WftStarted WftCompleted WftScheduled WftStarted WftCompleted UpdateAccepted Signaled \
         WftScheduled WftStarted WftCompleted UpdateCompleted",
    );
    let Some(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(event)) = &world.event(8).attributes else {
        panic!("{:?}", world.event(8))
    };
    assert_eq!(event.accepted_request, Some(update_request("u")));
    let Some(Attributes::WorkflowExecutionUpdateCompletedEventAttributes(event)) = &world.last().attributes else {
        panic!("{:?}", world.last())
    };
    assert_eq!((event.accepted_event_id, event.outcome.clone()), (8, Some(success())));
}

/// Events are in the order of the commands, and messages that no command references come last.
#[test]
fn messages_take_effect_where_commands_name_them() {
    let mut world = idle();
    update(&mut world, "u", Stage::Completed);
    world.take();
    let accepted = accept("u");
    let reply = world.complete_with(|completion| {
        completion.commands = vec![timer("t", 10), command_for(&accepted), marker("m")];
        completion.messages = vec![complete("u"), accepted];
    });
    reply.unwrap();
    assert!(world.history().ends_with("WftCompleted TimerStarted UpdateAccepted MarkerRecorded UpdateCompleted"));
}

#[test]
fn a_rejected_update_leaves_nothing() {
    let mut world = idle();
    let (first, _) = update(&mut world, "u", Stage::Accepted);
    world.take();
    let reply = world.complete_with(|completion| completion.messages = vec![reject("u")]);
    assert_eq!(
        reply,
        Ok(Response::WorkflowTaskCompleted { reset_to: Some(EventId(3)), next: None, activities: Vec::new() })
    );
    assert_eq!(kind_of_failure(&world.late[&first]), "Trouble");
    assert_eq!(stage(&world.late[&first]), UpdateStage::Completed);
    world.check("Started WftScheduled WftStarted WftCompleted");
    assert!(matches!(poll(&mut world, "u", Stage::Unspecified).1, Some(Err(Failure::NotFound(_)))));

    // The update id can be reused.
    update(&mut world, "u", Stage::Accepted);
    assert_eq!(names(&world.take()), ["u"]);
    complete_with_messages(&mut world, [accept("u")]).unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted WftScheduled WftStarted WftCompleted UpdateAccepted");
}

#[test]
fn the_same_id_is_the_same_update() {
    let mut world = idle();
    let (first, _) = update(&mut world, "u", Stage::Accepted);
    let (second, _) = update(&mut world, "u", Stage::Completed);
    assert_eq!(names(&world.take()), ["u"]);
    complete_with_messages(&mut world, [accept("u"), complete("u")]).unwrap();
    assert_eq!([first, second].map(|id| stage(&world.late[&id])), [UpdateStage::Completed; 2]);
    let (_, reply) = update(&mut world, "u", Stage::Completed);
    let Some(UpdateOutcome::Written { event, batch, .. }) = updated(&reply.unwrap()).outcome else {
        panic!("no outcome")
    };
    assert_eq!((batch, event), (EventId(7), EventId(9)));
    assert_eq!(world.cluster.state().workflow_task.pending, None, "nothing is sent twice");
}

#[test]
fn an_update_goes_with_the_task_that_is_there() {
    let mut world = World::started();
    update(&mut world, "one", Stage::Accepted);
    assert_eq!(names(&world.take()), ["one"]);
    update(&mut world, "two", Stage::Accepted);
    let reply = world.complete_with(|completion| {
        completion.messages = vec![accept("one")];
        completion.return_new_workflow_task = true;
    });
    let Ok(Response::WorkflowTaskCompleted { next: Some(next), .. }) = reply else { panic!("{reply:?}") };
    assert_eq!(names(&next), ["two"]);
    world.check("Started WftScheduled WftStarted WftCompleted UpdateAccepted");
}

/// A signal needs a task with events, which also carries the update.
#[test]
fn other_events_take_the_place_of_a_speculative_task() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    world.signal("s").unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted Signaled WftScheduled");
    assert_eq!(names(&world.take()), ["u"]);
    world.signal("t").unwrap();
    let reply = world.complete_with(|completion| completion.messages = vec![reject("u")]);
    assert!(matches!(reply, Ok(Response::WorkflowTaskCompleted { reset_to: None, .. })));
    let expected = "Signaled WftScheduled WftStarted WftCompleted Signaled WftScheduled";
    assert!(world.history().ends_with(expected), "{}", world.history());
}

/// Events of another cluster can displace the update's task, and this cluster may become active again later.
#[test]
fn an_update_without_a_task_gets_one_when_its_caller_asks_again() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    world.take();
    world.step(|draft| {
        for run in draft.runs.values_mut() {
            run.state.workflow_task.pending = None;
            run.changes.note_update();
        }
    });
    update(&mut world, "u", Stage::Accepted);
    assert_eq!(names(&world.take()), ["u"]);
}

#[test]
fn events_buffered_during_a_rejected_update_are_written() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    world.take();
    world.signal("s").unwrap();
    world.complete_with(|completion| completion.messages = vec![reject("u")]).unwrap();
    world.check(
        "Started WftScheduled WftStarted WftCompleted WftScheduled WftStarted WftCompleted Signaled WftScheduled",
    );
}

#[test]
fn an_update_is_sent_again_when_its_task_fails_or_times_out() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    world.take();
    world.fail_task().unwrap();
    assert_eq!(names(&world.take()), ["u"]);
    world.pass(30);
    assert_eq!(names(&world.take()), ["u"]);
    complete_with_messages(&mut world, [accept("u")]).unwrap();
    world.check(
        "Started WftScheduled WftStarted WftCompleted WftScheduled WftStarted WftFailed WftScheduled WftStarted \
         WftCompleted UpdateAccepted",
    );
}

#[test]
fn a_worker_that_does_not_answer_times_out() {
    let mut world = World::taken();
    world.complete_with(|completion| completion.sticky_attributes = sticky("mine")).unwrap();
    update(&mut world, "u", Stage::Accepted);
    world.pass(6);
    world.check("Started WftScheduled WftStarted WftCompleted WftScheduled WftTimedOut WftScheduled");
    assert_eq!(names(&world.take()), ["u"]);
}

#[test]
fn a_heartbeat_keeps_the_update_with_the_worker() {
    let mut world = idle();
    let (asked, _) = update(&mut world, "u", Stage::Accepted);
    world.take();
    let reply = world.complete_with(|completion| {
        completion.force_create_new_workflow_task = true;
        completion.return_new_workflow_task = true;
    });
    let Ok(Response::WorkflowTaskCompleted { next: Some(next), .. }) = reply else { panic!("{reply:?}") };
    assert_eq!(names(&next), Vec::<&str>::new());
    complete_with_messages(&mut world, [accept("u")]).unwrap();
    assert_eq!(stage(&world.late[&asked]), UpdateStage::Accepted);
}

#[test]
fn a_worker_that_knows_no_updates_rejects_them() {
    let mut world = idle();
    let (asked, _) = update(&mut world, "u", Stage::Accepted);
    world.take();
    world.complete([]).unwrap();
    assert_eq!(kind_of_failure(&world.late[&asked]), "UnprocessedUpdate");
    assert!(matches!(poll(&mut world, "u", Stage::Unspecified).1, Some(Err(Failure::NotFound(_)))));
}

#[test]
fn bad_messages_fail_the_task() {
    let unnamed = |messages: Vec<Message>| {
        let mut world = idle();
        let (asked, _) = update(&mut world, "u", Stage::Accepted);
        world.take();
        let text = refusal(world.complete_with(|completion| completion.messages = messages));
        assert!(world.history().ends_with("WftScheduled WftStarted WftFailed"), "{}", world.history());
        let reply = world.late[&asked].clone();
        assert!(refusal(reply).starts_with("WorkflowNotReady"), "it would only go wrong again");
        assert_eq!(names(&world.take()), Vec::<&str>::new());
        text
    };
    let check = |messages, expected: &str| {
        let text = unnamed(messages);
        assert!(text.starts_with(&format!("InvalidArgument: BadUpdateWorkflowExecutionMessage: {expected}")), "{text}");
    };
    check(vec![complete("u")], "invalid state transition");
    check(vec![accept("u"), accept("u")], "invalid state transition");
    check(vec![accept("u"), reject("u")], "invalid state transition");
    check(vec![accept("other")], "update other wasn't found");
    check(vec![worker_message("u", "x", Any::from_msg(&update_request("u")).unwrap())], "Message type");
    check(vec![worker_message("u", "x", Any::default())], "Message type");
    check(vec![worker_message("u", "x", Any::from_msg(&Acceptance::default()).unwrap())], "invalid *update.Acceptance");
    check(
        vec![accept("u"), worker_message("u", "x", Any::from_msg(&UpdateResponse::default()).unwrap())],
        "invalid *update.Response",
    );
}

/// The server has lost the update, but the worker still has its request.
#[test]
fn a_worker_brings_a_lost_update_back() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    world.take();
    let run = world.run(0);
    assert_eq!(world.cluster.runs.get_mut(&run).unwrap().take_callers().len(), 1);
    let accepted = accepted("u", Some(update_request("u")));
    let reply = world.complete_with(|completion| {
        completion.messages = vec![worker_message("u", "accept", Any::from_msg(&accepted).unwrap())];
    });
    reply.unwrap();
    assert_eq!(stage(&poll(&mut world, "u", Stage::Accepted).1.unwrap()), UpdateStage::Accepted);
}

/// No caller waits for the update any more, so its task is not needed.
#[test]
fn a_task_whose_updates_are_lost_is_not_started() {
    let mut world = idle();
    update(&mut world, "u", Stage::Accepted);
    let run = world.run(0);
    world.cluster.runs.get_mut(&run).unwrap().take_callers();
    assert_eq!(refusal(world.take_as(EventId(5), "poll", "queue")), "NotFound: Workflow task not found.");
    assert_eq!(world.cluster.state().workflow_task.pending, None);
    world.check("Started WftScheduled WftStarted WftCompleted");
}

#[test]
fn a_workflow_that_closes_answers_those_who_wait() {
    let mut world = idle();
    update(&mut world, "accepted", Stage::Accepted);
    world.take();
    complete_with_messages(&mut world, [accept("accepted")]).unwrap();
    let (outcome, _) = poll(&mut world, "accepted", Stage::Completed);
    world.signal("s").unwrap();
    world.take();
    let (late, _) = update(&mut world, "late", Stage::Accepted);
    // The workflow has seen the signal, and pending updates do not prevent closing.
    world.complete([done()]).unwrap();
    assert_eq!(kind_of_failure(&world.late[&outcome]), "AcceptedUpdateCompletedWorkflow");
    assert_eq!(refusal(world.late[&late].clone()), "NotFound: workflow update was aborted by closing workflow");
    assert_eq!(
        kind_of_failure(&poll(&mut world, "accepted", Stage::Completed).1.unwrap()),
        "AcceptedUpdateCompletedWorkflow"
    );
    let (_, refused) = update(&mut world, "new", Stage::Accepted);
    assert_eq!(refusal(refused.unwrap()), "NotFound: workflow execution already completed");
}

#[test]
fn an_update_that_meets_a_run_which_continues_is_to_be_repeated() {
    let mut world = World::taken();
    let (late, _) = update(&mut world, "late", Stage::Accepted);
    world.complete([continue_as_new(|_| {})]).unwrap();
    assert!(matches!(&world.late[&late], Err(Failure::ResourceExhausted { .. })), "{:?}", world.late[&late]);
}

#[test]
fn in_flight_updates_are_limited() {
    let mut world = idle();
    for number in 0..10 {
        assert_eq!(update(&mut world, &number.to_string(), Stage::Accepted).1, None);
    }
    let (_, reply) = update(&mut world, "more", Stage::Accepted);
    assert!(matches!(reply, Some(Err(Failure::ResourceExhausted { .. }))), "{reply:?}");
    assert_eq!(update(&mut world, "3", Stage::Accepted).1, None, "it is there already");
}

#[test]
fn a_failing_workflow_takes_no_updates() {
    let mut world = World::taken();
    for _ in 0..2 {
        world.fail_task().unwrap();
        world.take();
    }
    let (_, reply) = update(&mut world, "u", Stage::Accepted);
    assert!(refusal(reply.unwrap()).starts_with("WorkflowNotReady: "));
}

#[test]
fn a_task_that_starts_with_a_completion_ends_the_batch() {
    let mut world = World::started();
    let task = world.take();
    update(&mut world, "u", Stage::Accepted);
    let (run, mut firsts) = (task.view.run.clone(), Vec::new());
    let completion = RespondWorkflowTaskCompletedRequest { return_new_workflow_task: true, ..Default::default() };
    let calls = [Call::CompleteWorkflowTask(task.claim, completion.into()), Call::Signal(Default::default())];
    world.step(|draft| {
        for call in calls {
            let request = Request { workflow: run.workflow.clone(), run: None, call };
            request::handle(draft, RequestId(99), &request).expect("it is taken");
        }
        let changes = &mut draft.runs.get_mut(&run.run).expect("it is loaded").changes;
        changes.finish_batch();
        firsts = changes.batches.iter().map(|batch| batch.first().0).collect();
    });
    assert_eq!(firsts, [4, 5], "the worker reads up to event 4, and gets 5 and 6 beside the history");
}
