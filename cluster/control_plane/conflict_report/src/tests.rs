//! Tests of the report that need no shard: paging, outcomes, and the effects of given events.

use proto::{
    meridian::{
        divergence::v1::{Conflict, DiscardCause, EffectState, EventClass, Fate as EventOutcome, RunDivergence},
        internal::v1::LostClose,
    },
    temporal::api::{
        common::v1::{Callback, Link, WorkflowExecution, callback, link},
        enums::v1::{ParentClosePolicy, WorkflowExecutionStatus, WorkflowTaskFailedCause},
        history::v1::{history_event::Attributes, *},
    },
};
use replicator::{
    divergence::{InputOutcome, InputResolution},
    history::event::event_type,
    ids::{EventId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    task::TaskKey,
    time::Timestamp,
    workflow::conflicts::reapplied::LOST_REASON,
};
use tokio::time::Instant;
use tonic::Status;

use crate::{
    effects::{Collector, Effects, Loser, MAX_LISTED_EFFECTS},
    events::{MAX_LISTED_EVENTS, add_event},
    lookups::{before, records},
    report::LOOKUP_TIME,
    service::{decode_token, filter_by_winner, token},
};

/// The attributes of an event, with defaults for the other fields.
macro_rules! attributes {
    ($name:ident $(, $field:ident: $value:expr)*) => {
        Attributes::$name($name { $($field: $value.into(),)* ..Default::default() })
    };
}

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

#[test]
fn a_discarded_input_has_a_cause() {
    let table = [
        (InputOutcome::Reapplied, EventOutcome::Reapplied, DiscardCause::Unspecified),
        (InputOutcome::Known, EventOutcome::Known, DiscardCause::Unspecified),
        (InputOutcome::WorkflowClosed, EventOutcome::Discarded, DiscardCause::WorkflowClosed),
        (InputOutcome::NotApplicable, EventOutcome::Discarded, DiscardCause::NotApplicable),
        (InputOutcome::Overridden, EventOutcome::Discarded, DiscardCause::Overridden),
        (InputOutcome::Replaced, EventOutcome::Discarded, DiscardCause::Replaced),
        (InputOutcome::WriterLost, EventOutcome::Discarded, DiscardCause::WriterLost),
    ];
    let mut report = Conflict::default();
    for (outcome, fate, cause) in table {
        let paused = event(4, attributes!(WorkflowExecutionPausedEventAttributes));
        add_event(&mut report, &paused, Some(InputResolution { outcome, into: None }));
        let listed = report.events.last().unwrap();
        assert_eq!((listed.class(), listed.fate(), listed.cause()), (EventClass::Input, fate, cause));
    }
    add_event(&mut report, &event(5, attributes!(TimerFiredEventAttributes)), None);
    assert_eq!((report.discarded, report.discarded_inputs), (6, 5));
}

#[test]
fn a_full_list_still_takes_inputs_that_the_winner_lacks() {
    let mut report = Conflict::default();
    let signal = event(1, attributes!(WorkflowExecutionSignaledEventAttributes));
    let mut add = |count, outcome| {
        (0..count).for_each(|_| add_event(&mut report, &signal, Some(InputResolution { outcome, into: None })));
        report.events.len()
    };
    assert_eq!(add(MAX_LISTED_EVENTS + 1, InputOutcome::Reapplied), MAX_LISTED_EVENTS);
    assert_eq!(add(MAX_LISTED_EVENTS + 1, InputOutcome::WorkflowClosed), 2 * MAX_LISTED_EVENTS);
    assert_eq!((report.event_count, report.discarded_inputs), (2002, 1001));
}

#[test]
fn an_activity_is_one_effect() {
    let scheduled = |id: &str| attributes!(ActivityTaskScheduledEventAttributes, activity_id: id);
    let lost = [
        attributes!(ActivityTaskStartedEventAttributes, scheduled_event_id: 1),
        attributes!(ActivityTaskCompletedEventAttributes, scheduled_event_id: 1),
        scheduled("pending"),
        attributes!(MarkerRecordedEventAttributes, marker_name: "core_local_activity"),
        attributes!(MarkerRecordedEventAttributes, marker_name: "SideEffect"),
    ];
    let expected = [
        "3 Activity Happened w (id ran)",
        "5 Activity Possible w (id pending)",
        "6 Activity Happened w local activity",
    ];
    assert_eq!(lines(&collect(&[scheduled("ran"), scheduled("untouched")], &lost)), expected);
}

#[test]
fn a_request_is_an_effect_unless_it_failed_or_the_winner_made_it_too() {
    let signal = |to| {
        attributes!(SignalExternalWorkflowExecutionInitiatedEventAttributes,
            workflow_execution: execution(to), signal_name: "go", workflow_task_completed_event_id: 1)
    };
    let lost = [
        attributes!(ExternalWorkflowExecutionSignaledEventAttributes, initiated_event_id: 1),
        signal("delivered"),
        signal("missing"),
        attributes!(RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
            workflow_execution: execution("late")),
        attributes!(ExternalWorkflowExecutionSignaledEventAttributes, initiated_event_id: 3),
        attributes!(SignalExternalWorkflowExecutionFailedEventAttributes, initiated_event_id: 4),
        child("taken", ParentClosePolicy::Terminate),
        attributes!(StartChildWorkflowExecutionFailedEventAttributes, initiated_event_id: 8),
    ];
    let expected = ["3 Signal Happened delivered go", "5 CancelRequest Possible late"];
    assert_eq!(lines(&collect(&[signal("shared")], &lost)), expected);
}

#[test]
fn a_nexus_operation_names_the_workflow_of_its_handler() {
    let scheduled = attributes!(NexusOperationScheduledEventAttributes, endpoint: "e", service: "s", operation: "o");
    let handler = link::WorkflowEvent { namespace: "bank".into(), workflow_id: "charge".into(), ..Default::default() };
    let links = vec![Link { variant: Some(link::Variant::WorkflowEvent(handler)) }];
    let mut collector = Collector::new(loser(1));
    collector.add(&event(1, scheduled));
    collector.add(&HistoryEvent {
        links,
        ..event(2, attributes!(NexusOperationStartedEventAttributes, scheduled_event_id: 1))
    });
    collector.add(&event(3, attributes!(NexusOperationCancelRequestedEventAttributes, scheduled_event_id: 1)));
    collector.add(&event(4, attributes!(NexusOperationTimedOutEventAttributes, scheduled_event_id: 1)));
    let expected = ["1 NexusOperation Happened charge e/s/o", "3 NexusCancelRequest Possible charge e/s/o"];
    assert_eq!(lines(&collector.finish()), expected);
}

#[test]
fn a_close_concerns_all_who_wait_for_it() {
    let nexus = callback::Nexus { url: "https://caller/done?token=secret".into(), ..Default::default() };
    let callback = Callback { variant: Some(callback::Variant::Nexus(nexus)), ..Default::default() };
    let shared = [
        attributes!(WorkflowExecutionStartedEventAttributes,
            parent_workflow_execution: execution("parent"), completion_callbacks: [callback]),
        child("stopped", ParentClosePolicy::Terminate),
        child("left", ParentClosePolicy::Abandon),
    ];
    let closed = |close| lines(&collect(&shared, &[close]));
    let expected = [
        "4 CloseToArchive Possible w s3://archive",
        "4 ParentClosePolicy Unknown stopped",
        "4 CloseToClient Possible w",
        "4 CloseToParent Unknown parent",
        "4 CloseToCallback Possible w https://caller/done",
    ];
    assert_eq!(closed(attributes!(WorkflowExecutionCompletedEventAttributes)), expected);
    assert_eq!(closed(attributes!(WorkflowExecutionTerminatedEventAttributes, identity: "operator")), expected);
    let continued = closed(attributes!(WorkflowExecutionContinuedAsNewEventAttributes, new_execution_run_id: "next"));
    assert_eq!(continued, [expected[0], expected[1], "4 NextRun Happened w"]);
    let terminated = |identity: &str, reason: &str| {
        closed(attributes!(WorkflowExecutionTerminatedEventAttributes, identity: identity, reason: reason))
    };
    assert_eq!(terminated("history-resetter", ""), [expected[0]]);
    assert_eq!(terminated("history-service", LOST_REASON), [""; 0]);
}

#[test]
fn a_workflow_of_another_namespace_is_not_looked_up() {
    let child = |namespace: NamespaceId| {
        attributes!(StartChildWorkflowExecutionInitiatedEventAttributes,
            namespace_id: namespace.to_string(), workflow_task_completed_event_id: 1)
    };
    let effects = collect(&[], &[child(NAMESPACE), child(NamespaceId::from_bytes([9; 16]))]);
    let looked_up: Vec<_> = effects.listed.iter().map(|entry| (entry.effect.state(), entry.lookup.is_some())).collect();
    assert_eq!(looked_up, [(EffectState::Unknown, true), (EffectState::Unknown, false)]);
}

#[test]
fn the_effects_before_a_reset_belong_to_its_base() {
    let events = [
        attributes!(ActivityTaskScheduledEventAttributes),
        attributes!(WorkflowExecutionUpdateCompletedEventAttributes),
        attributes!(WorkflowTaskFailedEventAttributes,
            cause: WorkflowTaskFailedCause::ResetWorkflow, new_run_id: RUN.to_string(), base_run_id: "base"),
        attributes!(WorkflowExecutionUpdateCompletedEventAttributes),
    ];
    let effects = collect(&[], &events);
    assert_eq!(lines(&effects), ["4 UpdateResult Possible w"]);
    assert_eq!(effects.run.previous_run_id, "base");
}

#[test]
fn effects_beyond_the_list_are_counted_and_hide_no_other_kind() {
    let count = usize::try_from(MAX_LISTED_EFFECTS).unwrap();
    let mut lost = vec![attributes!(WorkflowExecutionUpdateCompletedEventAttributes); count + 5];
    lost.push(child("last", ParentClosePolicy::Terminate));
    let effects = collect(&[], &lost);
    assert_eq!(effects.totals.iter().map(|total| total.count).collect::<Vec<_>>(), [1, MAX_LISTED_EFFECTS + 5]);
    assert_eq!((effects.listed.len(), lines(&effects).pop().unwrap()), (count + 1, "1006 Child Unknown last".into()));
}

#[test]
fn the_close_that_won_is_not_taken_for_the_one_that_lost() {
    let child = WorkflowExecution { workflow_id: "child".into(), run_id: "r".into() };
    let failed = event(9, attributes!(ChildWorkflowExecutionFailedEventAttributes, workflow_execution: child));
    let close = |run: &str, status: WorkflowExecutionStatus, winning_close_version| LostClose {
        run_id: run.into(),
        status: status.into(),
        winning_close_version,
    };
    assert!(records(&failed, &close("r", WorkflowExecutionStatus::Failed, None)));
    assert!(records(&failed, &close("r", WorkflowExecutionStatus::Failed, Some(2))));
    assert!(!records(
        &HistoryEvent { version: 2, ..failed.clone() },
        &close("r", WorkflowExecutionStatus::Failed, Some(2))
    ));
    assert!(!records(&failed, &close("other", WorkflowExecutionStatus::Failed, None)));
    assert!(!records(&failed, &close("r", WorkflowExecutionStatus::Completed, None)));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_fails_or_hangs_has_no_result() {
    let deadline = Instant::now() + LOOKUP_TIME;
    assert_eq!(before(deadline, async { Ok(1) }).await, Some(1));
    assert_eq!(before::<i32>(deadline, async { Err(Status::unavailable("down")) }).await, None);
    assert_eq!(before::<i32>(deadline, std::future::pending()).await, None);
    assert_eq!(before(deadline, async { Ok(1) }).await, None, "the time is used up");
}

const NAMESPACE: NamespaceId = NamespaceId(uuid::Uuid::from_u128(1));
const RUN: RunId = RunId(uuid::Uuid::from_u128(2));

fn loser(first: i64) -> Loser {
    Loser {
        run: RunKey { workflow: WorkflowKey { namespace: NAMESPACE, workflow: "w".into() }, run: RUN },
        namespace: "shop".into(),
        first: EventId(first),
        schedule: None,
        archive: Some("s3://archive".into()),
        winning_close: None,
    }
}

/// The effects of a branch with these shared and losing events, numbered from 1.
fn collect(shared: &[Attributes], lost: &[Attributes]) -> Effects {
    let mut collector = Collector::new(loser(i64::try_from(shared.len()).unwrap() + 1));
    (1..).zip(shared.iter().chain(lost)).for_each(|(id, attributes)| collector.add(&event(id, attributes.clone())));
    collector.finish()
}

/// Each effect as its event, kind, state, workflow and name.
fn lines(effects: &Effects) -> Vec<String> {
    let lines = effects.listed.iter().map(|entry| &entry.effect).map(|effect| {
        let (event, name) = (effect.event.unwrap().event_id, effect.name.trim());
        format!("{event} {:?} {:?} {} {name}", effect.kind(), effect.state(), effect.workflow_id).trim().to_owned()
    });
    lines.collect()
}

fn event(event_id: i64, attributes: Attributes) -> HistoryEvent {
    let event_type = event_type(&attributes).unwrap().into();
    HistoryEvent { event_id, version: 1, event_type, attributes: Some(attributes), ..HistoryEvent::default() }
}

fn child(id: &str, policy: ParentClosePolicy) -> Attributes {
    attributes!(StartChildWorkflowExecutionInitiatedEventAttributes,
        workflow_id: id, parent_close_policy: policy, workflow_task_completed_event_id: 1)
}

fn execution(id: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: id.into(), run_id: String::new() }
}
