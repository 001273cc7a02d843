//! Each command: the events that it writes, and the input that is rejected.

use std::{format, string::ToString};

use proto::temporal::api::{
    command::v1::{
        ModifyWorkflowPropertiesCommandAttributes, StartChildWorkflowExecutionCommandAttributes,
        UpsertWorkflowSearchAttributesCommandAttributes, command::Attributes as CommandAttributes,
    },
    common::v1::{ActivityType, Memo, Payload, SearchAttributes, WorkflowType},
    enums::v1::CommandType,
};

use super::{signals::cause, world::*};
use crate::history::event::Attributes;

#[test]
fn commands_are_carried_out_in_order() {
    let mut world = World::taken();
    world.complete([activity("a"), timer("t", 60), marker("m"), cancel_timer("t")]).unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted ActScheduled TimerStarted MarkerRecorded TimerCanceled");
}

#[test]
fn the_task_that_a_command_causes_is_returned_with_the_completion() {
    let mut world = World::taken();
    world
        .complete_with(|completion| {
            completion.commands = [activity("a"), cancel_activity(5)].into();
            completion.return_new_workflow_task = true;
        })
        .unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted ActScheduled ActCancelRequested ActCanceled WftScheduled WftStarted");
}

#[test]
fn invalid_activities_are_refused() {
    let bad = "BadScheduleActivityAttributes";
    check(
        [bare(CommandType::ScheduleActivityTask)],
        &format!("{bad}: ScheduleActivityTaskCommandAttributes is not set on ScheduleActivityTaskCommand."),
    );
    check([activity("")], &format!("{bad}: activityId is not set"));
    check([activity(&"x".repeat(1001))], &format!("{bad}: activityId exceeds length limit. Length=1001 Limit=1000"));
    check([activity_with("a", |a| a.task_queue = None)], &format!("{bad}: taskQueue is not set"));
    let nameless = activity_with("a", |a| a.activity_type = Some(ActivityType::default()));
    check([nameless], &format!("{bad}: activityType is not set"));
    let endless = activity_with("a", |a| a.start_to_close_timeout = None);
    let text = "a valid StartToCloseTimeout or ScheduleToCloseTimeout must be set on the activity. ActivityId=a \
                ActivityType=ship";
    check([endless], &format!("{bad}: {text}"));
    let minus = Some(prost_types::Duration { seconds: -1, nanos: 0 });
    check(
        [activity_with("a", |a| a.heartbeat_timeout = minus)],
        &format!("{bad}: invalid HeartbeatTimeout: negative duration"),
    );
    check(
        [activity_with("a", |a| a.retry_policy = attempts(-1))],
        &format!("{bad}: MaximumAttempts cannot be negative on retry policy."),
    );
    check(
        [activity("a"), activity("a")],
        "ScheduleActivityDuplicateId: invalid history builder state for action: add-activitytask-scheduled-event, \
         ActivityID: a",
    );
}

#[test]
fn pending_activities_are_limited() {
    let mut world = World::taken();
    let many = (0..2000).map(|n| activity(&n.to_string()));
    world
        .complete_with(|completion| {
            completion.commands = many.collect();
            completion.force_create_new_workflow_task = true;
            completion.return_new_workflow_task = true;
        })
        .unwrap();
    let text = "PendingActivitiesLimitExceeded: the number of pending activities, 2000, has reached the per-workflow \
                limit of 2000";
    assert_eq!(refusal(world.complete([activity("one more")])), format!("InvalidArgument: {text}"));
}

#[test]
fn invalid_timers_are_refused() {
    check([timer("", 1)], "BadStartTimerAttributes: TimerId is not set on StartTimerCommand.");
    check(
        [timer("t", 1), timer("t", 1)],
        "StartTimerDuplicateId: invalid history builder state for action: add-timer-started-event, TimerID: t",
    );
    check([cancel_timer("")], "BadCancelTimerAttributes: TimerId is not set on CancelTimerCommand.");
    check(
        [cancel_timer("t")],
        "BadCancelTimerAttributes: invalid history builder state for action: add-timer-canceled-event, TimerID: t",
    );
}

#[test]
fn invalid_cancellations_are_refused() {
    let bad = "BadRequestCancelActivityAttributes";
    check([cancel_activity(0)], &format!("{bad}: ScheduledEventId is not set on RequestCancelActivityTaskCommand."));
    check(
        [cancel_activity(99)],
        &format!(
            "{bad}: invalid history builder state for action: add-activitytask-cancel-requested-event, \
             ScheduledEventID: 99"
        ),
    );
}

#[test]
fn other_invalid_commands_are_refused() {
    check([marker("")], "BadRecordMarkerAttributes: MarkerName is not set on RecordMarkerCommand.");
    check(
        [bare(CommandType::CompleteWorkflowExecution)],
        "BadCompleteWorkflowExecutionAttributes: CompleteWorkflowExecutionCommandAttributes is not set on \
         CompleteWorkflowExecutionCommand.",
    );
    let no_failure = command(
        CommandType::FailWorkflowExecution,
        CommandAttributes::FailWorkflowExecutionCommandAttributes(Default::default()),
    );
    check([no_failure], "BadFailWorkflowExecutionAttributes: Failure is not set on FailWorkflowExecutionCommand.");
    check(
        [modify(&[])],
        "BadModifyWorkflowPropertiesAttributes: UpsertedMemo is not set on ModifyWorkflowPropertiesCommand.",
    );
    let can = |change: fn(&mut _)| [continue_as_new(change)];
    check(
        can(|c| c.retry_policy = attempts(-1)),
        "BadContinueAsNewAttributes: MaximumAttempts cannot be negative on retry policy.",
    );
}

#[test]
fn commands_about_operations_need_their_attributes() {
    for (kind, cause) in [
        (CommandType::ScheduleNexusOperation, "BadScheduleNexusOperationAttributes"),
        (CommandType::RequestCancelNexusOperation, "BadRequestCancelNexusOperationAttributes"),
    ] {
        check([bare(kind)], &format!("{cause}: {kind:?}CommandAttributes is not set on {kind:?}Command."));
    }
}

#[test]
fn payloads_too_large_to_ever_fit_end_the_run() {
    let mut world = World::taken();
    let huge = activity_with("a", |a| a.input = Some(payloads("x".repeat(3 << 20).leak())));
    let text = "BadScheduleActivityAttributes: ScheduleActivityTaskCommandAttributes.Input exceeds size limit.";
    assert_eq!(refusal(world.complete([huge])), format!("InvalidArgument: {text}"));
    world.check("Started WftScheduled WftStarted WftFailed Terminated");
    let Some(Attributes::WorkflowExecutionTerminatedEventAttributes(terminated)) = &world.last().attributes else {
        panic!("not terminated");
    };
    assert_eq!((terminated.reason.as_str(), terminated.identity.as_str()), (text, "history-service"));
}

#[test]
fn payloads_of_commands_have_the_limits_of_requests() {
    let outcome = |blob, memo| {
        let mut world = World::taken();
        (world.cluster.limits.blob_size, world.cluster.limits.memo_size) = (blob, memo);
        let input = Some(payloads("x".repeat(3 << 20).leak()));
        world.complete([activity_with("a", |activity| activity.input = input), modify(&["note"])]).is_ok()
    };
    assert_eq!([outcome(4 << 20, 100), outcome(2 << 20, 100), outcome(4 << 20, 1)], [true, false, false]);
}

#[test]
fn the_memo_changes() {
    let mut world = World::taken();
    world.complete([modify(&["a", "b"])]).unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted PropertiesModified");
    assert_eq!(world.cluster.state().execution.memo.keys().collect::<std::vec::Vec<_>>(), ["a", "b"]);
}

#[test]
fn search_attributes_of_the_namespace_may_be_set() {
    let mut world = World::taken();
    world.complete([upsert("TemporalChangeVersion", "[\"one-1\"]"), upsert("Colour", "\"red\"")]).unwrap();
    world.check("Started WftScheduled WftStarted WftCompleted UpsertSearchAttributes UpsertSearchAttributes");
    assert_eq!(world.cluster.state().execution.search_attributes["Colour"].metadata["type"], "Keyword");
    check(
        [upsert("Shape", "\"round\"")],
        "BadSearchAttributes: Namespace shop has no mapping defined for search attribute Shape",
    );
    check([upsert("Colour", "5")], "BadSearchAttributes: invalid value for search attribute Colour of type Keyword: 5");
}

#[test]
fn a_run_with_too_large_search_attributes_is_terminated() {
    let mut world = World::taken();
    let value = format!("\"{}\"", "x".repeat(3000));
    let refused = refusal(world.complete([upsert("Colour", &value)]));
    assert!(refused.contains("search attribute Colour value size 3002 exceeds size limit 2048"), "{refused}");
    world.check("Started WftScheduled WftStarted WftFailed Terminated");
}

#[test]
fn the_next_run_has_the_search_attributes_of_the_command() {
    let mut world = World::started_with(|start| start.search_attributes = Some(colour("\"red\"")));
    world.take();
    world.complete([continue_as_new(|next| next.search_attributes = Some(colour("\"blue\"")))]).unwrap();
    assert_eq!(world.cluster.state().execution.search_attributes["Colour"].data, "\"blue\"");
    check(
        [continue_as_new(|next| next.search_attributes = Some(colour("5")))],
        "BadSearchAttributes: invalid value for search attribute Colour of type Keyword: 5",
    );
}

#[test]
fn events_carry_the_metadata_of_their_command() {
    use proto::temporal::api::sdk::v1::{EventGroupMarker, UserMetadata};
    let mut world = World::taken();
    let metadata = UserMetadata { summary: Some(Payload { data: "pay".into(), ..Default::default() }), details: None };
    let mut noted = timer("t", 60);
    noted.user_metadata = Some(metadata.clone());
    noted.event_group_markers = [EventGroupMarker::default()].into();
    world.complete([noted, timer("u", 60)]).unwrap();
    assert_eq!(world.event(5).user_metadata, Some(metadata));
    assert_eq!(world.event(5).event_group_markers.len(), 1);
    assert_eq!((&world.event(6).user_metadata, world.event(6).event_group_markers.len()), (&None, 0));
}

/// Check that the completion is rejected with this text, and that its workflow task fails.
#[track_caller]
fn check<const N: usize>(commands: [proto::temporal::api::command::v1::Command; N], expected: &str) {
    let mut world = World::taken();
    assert_eq!(refusal(world.complete(commands)), format!("InvalidArgument: {expected}"));
    world.check("Started WftScheduled WftStarted WftFailed");
    assert!(expected.starts_with(&format!("{:?}", cause(&world, 4))));
}

fn modify(keys: &[&str]) -> proto::temporal::api::command::v1::Command {
    let fields = keys.iter().map(|key| (key.to_string(), Payload { data: "1".into(), ..Default::default() }));
    let attributes =
        ModifyWorkflowPropertiesCommandAttributes { upserted_memo: Some(Memo { fields: fields.collect() }) };
    command(
        CommandType::ModifyWorkflowProperties,
        CommandAttributes::ModifyWorkflowPropertiesCommandAttributes(attributes),
    )
}

#[test]
fn a_child_has_search_attributes_of_its_namespace() {
    let child = StartChildWorkflowExecutionCommandAttributes {
        workflow_id: "child".to_string(),
        workflow_type: Some(WorkflowType { name: "part".to_string() }),
        search_attributes: Some(search_attributes("Shape", "\"round\"")),
        ..Default::default()
    };
    let child = CommandAttributes::StartChildWorkflowExecutionCommandAttributes(child);
    check(
        [command(CommandType::StartChildWorkflowExecution, child)],
        "BadSearchAttributes: Namespace shop has no mapping defined for search attribute Shape",
    );
}

fn colour(value: &str) -> SearchAttributes {
    search_attributes("Colour", value)
}

fn search_attributes(name: &str, value: &str) -> SearchAttributes {
    let metadata = [("encoding".to_string(), "json/plain".into())].into();
    let payload = Payload { metadata, data: value.to_string().into(), ..Default::default() };
    SearchAttributes { indexed_fields: [(name.to_string(), payload)].into() }
}

fn upsert(name: &str, value: &str) -> proto::temporal::api::command::v1::Command {
    let attributes =
        UpsertWorkflowSearchAttributesCommandAttributes { search_attributes: Some(search_attributes(name, value)) };
    command(
        CommandType::UpsertWorkflowSearchAttributes,
        CommandAttributes::UpsertWorkflowSearchAttributesCommandAttributes(attributes),
    )
}
