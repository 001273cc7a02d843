//! After a forced failover, no input is lost or applied twice, nobody waits for ever, and the newest setting wins.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tests::{
    request::command::{complete, continue_as_new, fail, operation, timer},
    wait,
};

use crate::partition::{self, Case, Side, child, text};

#[test]
fn a_conflict_has_an_outcome_that_one_cluster_could_have_reached() {
    partition::run(
        "conflict-outcomes",
        &[
            ("orphans", the_children_of_a_losing_branch_are_closed),
            ("rivals", a_child_waits_for_the_id_of_a_child_from_before_the_failover),
            ("settings", an_older_setting_does_not_undo_a_newer_one),
            ("callbacks", a_callback_that_the_losing_side_accepted_is_called),
            ("chains", the_inputs_of_every_run_of_a_losing_chain_are_reapplied),
            ("restarts", a_run_whose_replacement_lost_is_not_terminated),
            ("retractions", a_parent_gets_the_close_that_won),
            ("retries", a_signal_sent_to_both_sides_counts_once_across_continue_as_new),
            ("failback", a_signal_that_the_winner_had_is_not_reapplied_after_a_failback),
        ],
    );
}

/// The new cluster waits for half a minute, in case the handler is still on its way.
#[test]
fn a_nexus_handler_that_a_failover_lost_is_started_again() {
    partition::run("lost-handler", &[("handlers", the_caller_asks_for_its_handlers)]);
}

fn the_caller_asks_for_its_handlers(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let target = json!({"worker": {"namespace": "default", "taskQueue": "bank"}});
    a.call_operator("CreateNexusEndpoint", json!({"spec": {"name": "bank", "target": target}}));
    a.start("caller", json!({}));
    a.work(
        "caller",
        &[operation("bank", json!({"operation": "kept"})), operation("bank", json!({"operation": "lost"}))],
    );
    let mut requests = BTreeMap::new();
    for _ in 0..2 {
        let task = a.poll("Nexus", "bank");
        let request = task["request"]["startOperation"].clone();
        let name = text(&request["operation"]);
        // The second handler's start is as good as unreplicated.
        let run =
            if name == "kept" { a.start(&name, json!({})) } else { "01234567-89ab-7def-8123-456789abcdef".into() };
        let event = "eventID=1&eventType=WorkflowExecutionStarted&referenceType=EventReference";
        let url = format!("temporal:///namespaces/default/workflows/{name}/{run}/history?{event}");
        let links = json!([{"url": url, "type": "temporal.api.common.v1.Link.WorkflowEvent"}]);
        let response = json!({"startOperation": {"asyncSuccess": {"operationToken": name, "links": links}}});
        a.call("RespondNexusTaskCompleted", json!({"taskToken": task["taskToken"], "response": response}));
        requests.insert(name, request);
    }
    a.until_event("caller", "NEXUS_OPERATION_STARTED", 2);
    case.cut();
    case.force_failover();
    let task = b.poll("Nexus", "bank");
    for field in ["operation", "requestId", "payload"] {
        assert_eq!(task["request"]["startOperation"][field], requests["lost"][field]);
    }
    let response = json!({"startOperation": {"syncSuccess": {}}});
    b.call("RespondNexusTaskCompleted", json!({"taskToken": task["taskToken"], "response": response}));
    b.until_event("caller", "NEXUS_OPERATION_COMPLETED", 1);
    case.heal();
}

/// One parent closes before the clusters reconnect, and one after.
fn the_children_of_a_losing_branch_are_closed(case: &Case<'_>) {
    let (a, b, parents) = (case.a, case.b, ["closes-before", "closes-after"]);
    for parent in parents {
        a.start(parent, json!({}));
    }
    case.cut();
    for parent in parents {
        a.work(parent, &[child(&format!("of-{parent}"), "TERMINATE")]);
        a.until_event(parent, "CHILD_WORKFLOW_EXECUTION_STARTED", 1);
    }
    case.force_failover();
    b.work("closes-before", &[complete()]);
    b.work("closes-after", &[]);
    case.heal();
    b.signal("closes-after", "finish");
    b.work("closes-after", &[complete()]);
    for side in [b, a] {
        wait::until_eq(&["TERMINATED"; 2].map(String::from), || parents.map(|it| side.status(&format!("of-{it}"))));
    }
}

/// The winner cannot tell a losing run from a distant ancestor, and an ancestor's child stays open until the test ends
/// it.
fn a_child_waits_for_the_id_of_a_child_from_before_the_failover(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    a.start("rival", json!({}));
    a.work("rival", &[child("contested", "ABANDON")]);
    a.until_event("rival", "CHILD_WORKFLOW_EXECUTION_STARTED", 1);
    a.work("rival", &[continue_as_new(json!({}))]);
    a.work("rival", &[continue_as_new(json!({}))]);
    case.cut();
    case.force_failover();
    b.work("rival", &[child("contested", "ABANDON"), child("other", "ABANDON")]);
    b.until_event("rival", "CHILD_WORKFLOW_EXECUTION_STARTED", 1);
    b.call("TerminateWorkflowExecution", json!({"workflowExecution": {"workflowId": "contested"}}));
    b.until_event("rival", "CHILD_WORKFLOW_EXECUTION_STARTED", 2);
    case.heal();
}

fn an_older_setting_does_not_undo_a_newer_one(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let set = |side: &Side<'_>, id: &str, field: &str, value: Value| {
        let options = json!({field: value});
        let request =
            json!({"workflowExecution": {"workflowId": id}, "workflowExecutionOptions": options, "updateMask": field});
        side.call("UpdateWorkflowExecutionOptions", request);
    };
    let pause = |side: &Side<'_>, rpc: &str| {
        let request_id = format!("{rpc} at {}", side.address);
        side.call(
            rpc,
            json!({"workflowId": "pause", "identity": "operator", "reason": "test", "requestId": request_id}),
        );
    };
    let upgrade = json!({"autoUpgrade": true});
    for id in ["priority", "override", "mixed", "pause"] {
        a.start(id, json!({}));
    }
    case.cut();
    set(a, "priority", "priority", json!({"priorityKey": 5}));
    set(a, "override", "versioningOverride", upgrade.clone());
    set(a, "mixed", "priority", json!({"priorityKey": 5}));
    pause(a, "PauseWorkflowExecution");
    case.force_failover();
    set(b, "priority", "priority", json!({"priorityKey": 1}));
    set(b, "override", "versioningOverride", upgrade.clone());
    set(b, "override", "versioningOverride", Value::Null);
    set(b, "mixed", "versioningOverride", upgrade);
    pause(b, "PauseWorkflowExecution");
    pause(b, "UnpauseWorkflowExecution");
    case.heal();
    let outcomes =
        [("priority", "overridden"), ("override", "overridden"), ("mixed", "reapplied"), ("pause", "overridden")];
    for (id, outcome) in outcomes {
        assert_eq!(b.until_decided(id, 1), [outcome], "{id}");
    }
    let settings = |id: &str| {
        let info = b.info(id);
        json!([info["priority"]["priorityKey"], info["versioningInfo"]["versioningOverride"]["autoUpgrade"]])
    };
    assert_eq!(settings("priority"), json!([1, null]));
    assert_eq!(settings("override"), json!([null, null]));
    assert_eq!(settings("mixed"), json!([5, true]));
    assert_eq!(b.status("pause"), "RUNNING");
}

/// The callback was attached to a run or came with a run that lost, and the winner closes before or after the clusters
/// reconnect.
fn a_callback_that_the_losing_side_accepted_is_called(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let ids = ["attached-open", "attached-closed", "started-open", "started-closed"];
    let (attached, started) = ids.split_at(2);
    for id in attached {
        a.start(id, json!({"requestId": format!("first start of {id}")}));
    }
    case.cut();
    for id in ids {
        let fields = json!({
            "completionCallbacks": [case.callback(id)],
            "workflowIdConflictPolicy": "WORKFLOW_ID_CONFLICT_POLICY_USE_EXISTING",
            "onConflictOptions": {"attachRequestId": true, "attachCompletionCallbacks": true},
        });
        a.start(id, fields);
    }
    case.force_failover();
    for id in started {
        b.start(id, json!({}));
    }
    for id in ids {
        b.work(id, Vec::from_iter(id.ends_with("closed").then(complete)).as_slice());
    }
    case.heal();
    for id in ["attached-open", "started-open"] {
        b.signal(id, "finish");
        b.work(id, &[complete()]);
    }
    wait::until_eq(&Vec::new(), || ids.into_iter().filter(|id| !case.was_called(id)).collect());
}

fn the_inputs_of_every_run_of_a_losing_chain_are_reapplied(case: &Case<'_>) {
    let (a, b, id) = (case.a, case.b, "chain");
    a.start(id, json!({}));
    case.cut();
    a.work(id, &[continue_as_new(json!({}))]);
    a.signal(id, "a1");
    a.work(id, &[continue_as_new(json!({}))]);
    a.signal(id, "a2");
    case.force_failover();
    b.work(id, &[continue_as_new(json!({}))]);
    b.signal(id, "b1");
    let winner = b.runs(id, RUNNING);
    case.heal();
    assert_eq!(b.until_decided(id, 3), ["reapplied"; 2]);
    for side in [b, a] {
        wait::until_eq(&["a1", "a2", "b1"].map(String::from).to_vec(), || side.signals(id, ""));
        wait::until_eq(&winner, || side.runs(id, RUNNING));
    }
}

/// The run is replaced with a termination and a start, or with a start that terminates it.
fn a_run_whose_replacement_lost_is_not_terminated(case: &Case<'_>) {
    let (a, b, ids) = (case.a, case.b, ["two-calls", "one-call"]);
    let first = ids.map(|id| a.start(id, json!({"requestId": format!("first start of {id}")})));
    case.cut();
    a.call(
        "TerminateWorkflowExecution",
        json!({"workflowExecution": {"workflowId": "two-calls"}, "identity": "client"}),
    );
    a.start("two-calls", json!({}));
    a.start("one-call", json!({"workflowIdConflictPolicy": "WORKFLOW_ID_CONFLICT_POLICY_TERMINATE_EXISTING"}));
    case.force_failover();
    for id in ids {
        b.work(id, &[timer("day", "86400s")]);
    }
    case.heal();
    assert_eq!(b.until_decided("two-calls", 2), ["replaced"]);
    assert!(b.until_decided("one-call", 2).iter().all(|outcome| outcome == "replaced"));
    for (id, run) in ids.into_iter().zip(first) {
        for side in [b, a] {
            wait::until_eq(&vec![run.clone()], || side.runs(id, RUNNING));
        }
    }
}

/// The child fails on the losing side, and the winning side writes nothing to the parent.
fn a_parent_gets_the_close_that_won(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    a.start("parent", json!({}));
    a.work("parent", &[child("step", "TERMINATE")]);
    a.work("parent", &[]);
    case.cut();
    a.work("step", &[fail()]);
    a.until_event("parent", "CHILD_WORKFLOW_EXECUTION_FAILED", 1);
    case.force_failover();
    b.work("step", &[]);
    case.heal();
    b.signal("step", "finish");
    b.work("step", &[complete()]);
    for side in [b, a] {
        let expected = ["STARTED", "COMPLETED"].map(String::from).to_vec();
        wait::until_eq(&expected, || side.events("parent", "CHILD_WORKFLOW_EXECUTION_"));
    }
}

/// The winner continues as new before it learns of the conflict.
fn a_signal_sent_to_both_sides_counts_once_across_continue_as_new(case: &Case<'_>) {
    let (a, b, id) = (case.a, case.b, "retried");
    let first = a.start(id, json!({}));
    case.cut();
    a.signal(id, "x");
    case.force_failover();
    b.signal(id, "x");
    b.work(id, &[continue_as_new(json!({}))]);
    case.heal();
    assert_eq!(b.until_decided(id, 1), ["known"]);
    // The caller retries once more, and reaches the next run.
    b.signal(id, "x");
    assert_eq!([b.signals(id, &first), b.signals(id, "")], [vec!["x"], vec![]]);
}

/// The winner continues as new after the conflict is resolved, and then the standby becomes active.
fn a_signal_that_the_winner_had_is_not_reapplied_after_a_failback(case: &Case<'_>) {
    let (a, b, id) = (case.a, case.b, "handed-back");
    let first = a.start(id, json!({}));
    case.cut();
    a.signal(id, "x");
    case.force_failover();
    b.signal(id, "x");
    case.heal();
    assert_eq!(b.until_decided(id, 1), ["known"]);
    b.work(id, &[continue_as_new(json!({}))]);
    case.fail_back();
    assert_eq!(a.until_decided(id, 1), ["known"]);
    a.signal(id, "y");
    assert_eq!([a.signals(id, &first), a.signals(id, "")], [["x"], ["y"]]);
}

const RUNNING: &str = "AND ExecutionStatus = 'Running'";
