//! The conflict report names what the losing side did outside its runs, and the runs that were executed in vain.

use serde_json::{Value, json};
use tests::{
    cli,
    pages::{self, http},
    request::command::{activity, cancel_external, complete, continue_as_new, fail, signal_external},
    wait,
};

use crate::partition::{self, Case, Side, action, child, items, text};

/// The workflows concerned are looked up on the same host in `a`, and across hosts in `b`.
#[test]
fn the_report_says_what_a_failover_cost() {
    partition::run_with_hosts(
        "conflict-report",
        &[
            ("requests", requests_and_activities_are_named),
            ("picture", the_picture_has_the_activity_that_ran_twice_in_both_lanes),
            ("pages", a_long_history_is_shown_in_pages),
            ("children", children_are_named_with_what_became_of_them),
            ("parents", the_report_says_whether_a_parent_has_a_close_that_lost),
            ("closes", a_close_that_lost_names_its_callback_and_the_children_that_it_closed),
            ("chains", a_middle_run_was_executed_and_discarded),
            ("workers", a_worker_that_served_both_sides_is_named),
            ("concurrent", a_workflow_that_ran_to_its_end_on_the_losing_side_is_listed),
            ("caveats", the_report_says_that_the_old_cluster_has_not_caught_up),
            ("schedules", a_scheduled_time_that_ran_on_both_sides_is_listed_with_both_runs),
        ],
    );
}

fn requests_and_activities_are_named(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    for id in ["sender", "signaled", "canceled"] {
        a.start(id, json!({}));
    }
    case.cut();
    let commands = [
        signal_external("signaled", json!({"signalName": "<b>go\n"})),
        cancel_external("canceled", json!({})),
        signal_external("nobody", json!({})),
        activity("charge", "charges", json!({})),
        activity("waits", "unpolled", json!({})),
    ];
    a.work("sender", &commands);
    a.call("RespondActivityTaskCompleted", json!({"taskToken": a.poll("Activity", "charges")["taskToken"]}));
    a.until_event("sender", "EXTERNAL_WORKFLOW_EXECUTION_", 2);
    a.until_event("sender", "SIGNAL_EXTERNAL_WORKFLOW_EXECUTION_FAILED", 1);
    case.force_failover();
    b.work("sender", &[]);
    case.heal();
    let expected = [
        ["signal", "signaled", "happened"],
        ["cancel-request", "canceled", "happened"],
        ["activity", "sender", "happened"],
        ["activity", "sender", "possible"],
    ];
    let conflict = until_effects(case, "sender", &expected);
    assert_eq!(conflict["effect_totals"], json!({"signal": 1, "cancel-request": 1, "activity": 2}));
    assert_eq!(conflict["effects"][0]["namespace"], "default");
    assert_eq!(conflict["effects"][2]["name"], "activity (id charge)");
    assert_eq!(b.signals("signaled", ""), ["<b>go\n"], "the signal stays");
    let shown = divergence(b, "sender", &text(&conflict["run_id"]));
    assert!(shown.contains(r"<b>go\n, workflow signaled of namespace default: it was delivered"), "{shown}");
    let page = console(a, "workflows?id=sender");
    assert!(page.contains("workflow signaled of namespace default") && !page.contains("<b>go"), "{page}");
}

fn the_picture_has_the_activity_that_ran_twice_in_both_lanes(case: &Case<'_>) {
    let (a, b, id) = (case.a, case.b, "pictured");
    let charge = |side: &Side<'_>| {
        side.work(id, &[activity("1", "cards", json!({"activityType": {"name": "charge"}}))]);
        side.call("RespondActivityTaskCompleted", json!({"taskToken": side.poll("Activity", "cards")["taskToken"]}));
    };
    a.start(id, json!({}));
    case.cut();
    charge(a);
    a.signal(id, "approve");
    case.force_failover();
    charge(b);
    case.heal();
    b.until_event(id, "WORKFLOW_EXECUTION_SIGNALED", 1);
    b.work(id, &[complete()]);
    let page = wait::until("the page of the closed run", || {
        let page = console(a, "workflows?id=pictured");
        if page.contains(r#"id="result""#) && page.contains("(reapplied)") { Ok(page) } else { Err(page) }
    });
    let lane = |cluster: &str| {
        let (_, rest) = page.split_once(&format!(r#"data-cluster="{cluster}""#)).expect("a lane");
        rest.split_once("\n</g>").expect("its end").0
    };
    for (cluster, parts) in [
        ("a", ["wp-activity wp-lost wp-repeated", "activity charge (ran twice)", "signal approve (reapplied)"]),
        ("b", ["wp-activity wp-repeated", "activity charge (ran twice)", "signal approve (reapplied here)"]),
    ] {
        assert!(parts.iter().all(|part| lane(cluster).contains(part)), "{cluster}: {page}");
    }
    assert!(page.contains("failover from a to b") && page.contains("identical up to 2@a"), "{page}");
    let tree = cli::meridian(&["workflow", "tree", "-w", id, "--address", b.address]).ok();
    assert!(tree.contains("1@a ── 2@a ─┬─ 3@") && tree.contains("3@b") && tree.contains("a: 1-2, b: 3-"), "{tree}");
}

fn a_long_history_is_shown_in_pages(case: &Case<'_>) {
    let (a, id) = (case.a, "paged");
    a.start(id, json!({"input": tests::raw::payloads(&[json!("the-input")])}));
    (0..120).for_each(|number| a.signal(id, &format!("signal-{number}-")));
    let first = console(a, "workflows?id=paged");
    assert!(first.contains("120 signals") && first.contains("signal-0-") && !first.contains("signal-119-"), "{first}");
    let (_, link) = first.split_once(r#"id="later-events" href="/console/namespaces/default/"#).expect("a link");
    let link = link.split_once("#events").expect("its end").0.replace("&#38;", "&").replace("&amp;", "&");
    let second = console(a, &link);
    assert!(
        second.contains("the-input") && second.contains("signal-119-") && !second.contains("signal-0-"),
        "{second}"
    );
    assert!(!second.contains("later-events"), "{second}");
}

fn children_are_named_with_what_became_of_them(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    a.start("spawner", json!({}));
    case.cut();
    let children = [("left", "ABANDON"), ("stopped", "TERMINATE"), ("adopted", "ABANDON"), ("twin", "ABANDON")];
    a.work("spawner", &children.map(|(id, policy)| child(id, policy)));
    a.until_event("spawner", "CHILD_WORKFLOW_EXECUTION_STARTED", 4);
    let runs = children.map(|(id, _)| a.info(id)["execution"]["runId"].clone());
    case.force_failover();
    b.work("spawner", &[child("twin", "ABANDON")]);
    b.until_event("spawner", "CHILD_WORKFLOW_EXECUTION_STARTED", 1);
    case.heal();
    b.work("spawner", &[child("adopted", "ABANDON")]);
    let expected = [
        ["child", "left", "running"],
        ["child", "stopped", "closed"],
        ["child", "adopted", "adopted"],
        ["child", "twin", "lost"],
    ];
    let conflict = until_effects(case, "spawner", &expected);
    let effects = &conflict["effects"];
    assert_eq!(items(effects).map(|effect| effect["run_id"].clone()).collect::<Vec<_>>(), runs);
    assert_eq!([&effects[0]["parent_close_policy"], &effects[1]["parent_close_policy"]], ["abandon", "terminate"]);
    assert_eq!(effects[1]["status"], "terminated");
    assert_eq!(effects[3]["winning_run"], b.info("twin")["execution"]["runId"]);
}

/// A parent whose worker has seen the close keeps it.
fn the_report_says_whether_a_parent_has_a_close_that_lost(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let families = [("acted", "of-acted", "recorded"), ("waited", "of-waited", "not-recorded")];
    for (parent, step, _) in families {
        a.start(parent, json!({}));
        a.work(parent, &[child(step, "TERMINATE")]);
        a.work(parent, &[]);
    }
    case.cut();
    for (parent, step, _) in families {
        a.work(step, &[fail()]);
        a.until_event(parent, "CHILD_WORKFLOW_EXECUTION_FAILED", 1);
    }
    a.work("acted", &[]);
    case.force_failover();
    for (_, step, _) in families {
        b.work(step, &[]);
    }
    case.heal();
    for (parent, step, state) in families {
        let conflict =
            until_effects(case, step, &[["close-to-client", step, "possible"], ["close-to-parent", parent, state]]);
        assert_eq!(conflict["effects"][1]["run_id"], b.info(parent)["execution"]["runId"]);
    }
}

fn a_close_that_lost_names_its_callback_and_the_children_that_it_closed(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let callback = case.callback("closer");
    a.start("closer", json!({"completionCallbacks": [callback]}));
    a.work("closer", &[child("of-closer", "TERMINATE")]);
    a.until_event("closer", "CHILD_WORKFLOW_EXECUTION_STARTED", 1);
    case.cut();
    a.work("closer", &[complete()]);
    a.until_event("of-closer", "WORKFLOW_EXECUTION_TERMINATED", 1);
    case.force_failover();
    b.work("closer", &[]);
    case.heal();
    let expected = [
        ["parent-close-policy", "of-closer", "running"],
        ["close-to-client", "closer", "possible"],
        ["close-to-callback", "closer", "possible"],
    ];
    assert_eq!(until_effects(case, "closer", &expected)["effects"][2]["name"], callback["nexus"]["url"]);
}

fn a_middle_run_was_executed_and_discarded(case: &Case<'_>) {
    let (a, b, id) = (case.a, case.b, "chain");
    let first = a.start(id, json!({}));
    case.cut();
    a.work(id, &[continue_as_new(json!({}))]);
    let (_, middle) = a.work(id, &[continue_as_new(json!({}))]);
    let last = text(&a.info(id)["execution"]["runId"]);
    case.force_failover();
    b.work(id, &[]);
    case.heal();
    for side in [b, a] {
        let [of_first, of_middle, of_last] = [&first, &middle, &last].map(|run| until_conflict(side, id, run));
        assert_eq!([&of_first, &of_middle].map(|it| text(&it["effects"][0]["run_id"])), [middle.as_str(), &last]);
        let expected = json!({
            "executed": true, "status": "continued-as-new", "closed_by_itself": true, "schedule_id": null,
            "duplicate": false, "previous_run": first,
        });
        assert_eq!((&of_middle["lost_run"], &of_middle["winning_run"]), (&expected, &json!(first)));
        assert_eq!((&of_first["lost_run"], &of_last["lost_run"]["executed"]), (&Value::Null, &json!(false)));
    }
    for shown in [divergence(b, id, &middle), console(a, &format!("workflows?id={id}&run={middle}"))] {
        assert!(shown.contains("This run was executed, and its result is discarded"), "{shown}");
    }
    assert!(console(a, "diverged").contains("Executed, and its result discarded."));
    let tree = cli::meridian(&["workflow", "tree", "-w", id, "-r", &middle, "--address", b.address]).ok();
    assert!(tree.contains(&format!("The whole run lost to run {first}")), "{tree}");
}

fn a_scheduled_time_that_ran_on_both_sides_is_listed_with_both_runs(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    let schedule = json!({
        "spec": {"interval": [{"interval": "1s"}]}, "action": action("tick"),
        "policies": {"overlapPolicy": "SCHEDULE_OVERLAP_POLICY_ALLOW_ALL"},
    });
    a.call("CreateSchedule", json!({"scheduleId": "ticks", "requestId": "ticks", "schedule": schedule}));
    let pause = |side: &Side<'_>| {
        let request_id = format!("pause at {}", side.address);
        side.call(
            "PatchSchedule",
            json!({"scheduleId": "ticks", "requestId": request_id, "patch": {"pause": "enough"}}),
        );
    };
    case.cut();
    // The cut may fall between the replication of the schedule's record of an action and that of its workflow. It cannot split the next.
    let [_, (id, lost)] = [(); 2].map(|()| {
        wait::until("an action that only a has", || {
            let (id, run) = a.work("tick", &[complete()]);
            if b.info(&id).is_null() { Ok((id, run)) } else { Err(id) }
        })
    });
    pause(a);
    case.force_failover();
    // The new active cluster catches up with the times that it missed.
    let won = wait::until("the same action in b", || {
        let (other, run) = b.work("tick", &[complete()]);
        if other == id { Ok(run) } else { Err(other) }
    });
    pause(b);
    case.heal();
    for side in [b, a] {
        let conflict = until_conflict(side, &id, &lost);
        let expected = json!({
            "executed": true, "status": "completed", "closed_by_itself": true, "schedule_id": "ticks",
            "duplicate": true, "previous_run": null,
        });
        assert_eq!((&conflict["lost_run"], &conflict["winning_run"]), (&expected, &json!(won)));
        assert_eq!(conflict["effect_totals"], json!({"close-to-client": 1, "close-to-schedule": 1}));
        wait::until_eq(&vec![json!(["schedule-action", lost, "lost", won])], || {
            let conflicts = side.conflicts_of_run("temporal-sys-scheduler:ticks", "");
            let effects = conflicts.iter().flat_map(|conflict| items(&conflict["effects"]));
            let effects = effects.filter(|effect| effect["workflow_id"] == id.as_str());
            effects.map(|it| json!([it["kind"], it["run_id"], it["state"], it["winning_run"]])).collect()
        });
    }
    assert_eq!(b.conflicts(&id).iter().map(|it| text(&it["run_id"])).collect::<Vec<_>>(), [lost.as_str()]);
    let shown = divergence(b, &id, &lost);
    assert!(shown.contains("Schedule ticks started it. The same scheduled time started the winning run."), "{shown}");
}

fn a_worker_that_served_both_sides_is_named(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    a.start("mixed", json!({}));
    case.cut();
    case.force_failover();
    b.work("mixed", &[]);
    a.work("mixed", &[]);
    case.heal();
    let conflict = until_effects(case, "mixed", &[["worker-cache", "mixed", "possible"]]);
    assert_eq!(conflict["effects"][0]["name"], "worker");
}

/// Different requests started the two runs, and the first had closed before the second began.
fn a_workflow_that_ran_to_its_end_on_the_losing_side_is_listed(case: &Case<'_>) {
    let (a, b) = (case.a, case.b);
    case.cut();
    let first = a.start("twice", json!({}));
    a.work("twice", &[complete()]);
    case.force_failover();
    let second = b.start("twice", json!({}));
    case.heal();
    let conflict = until_conflict(b, "twice", &first);
    assert_eq!((&conflict["winning_run"], &conflict["lost_run"]["closed_by_itself"]), (&json!(second), &json!(true)));
    assert_eq!(b.conflicts("twice").len(), 1);
}

/// Waits until both clusters report one conflict of the workflow, with effects of these kinds, workflows and states.
#[track_caller]
fn until_effects(case: &Case<'_>, id: &str, expected: &[[&str; 3]]) -> Value {
    let [_, conflict] = [case.a, case.b].map(|side| {
        wait::until(&format!("the effects {expected:?} of {id}"), || {
            let mut conflicts = side.conflicts_of_run(id, "");
            let effects = conflicts.iter().flat_map(|conflict| items(&conflict["effects"]));
            let seen: Vec<_> = effects.map(|it| ["kind", "workflow_id", "state"].map(|key| text(&it[key]))).collect();
            if conflicts.len() == 1 && seen == expected { Ok(conflicts.remove(0)) } else { Err(seen) }
        })
    });
    conflict
}

/// Waits until a run has a conflict.
#[track_caller]
fn until_conflict(side: &Side<'_>, id: &str, run: &str) -> Value {
    wait::until(&format!("a conflict of run {run} of {id}"), || side.conflicts_of_run(id, run).pop().ok_or("none"))
}

fn the_report_says_that_the_old_cluster_has_not_caught_up(case: &Case<'_>) {
    let report = |side: &Side<'_>, output| {
        cli::meridian(&["replication", "report", "default", "-o", output, "--address", side.address])
    };
    let until_caveats = |side, expected: Value| {
        wait::until("the caveats", || {
            let report = report(side, "json").json();
            let caveats = Value::from_iter(items(&report["caveats"]).map(|it| json!([it["kind"], it["cluster"]])));
            if caveats == expected { Ok(()) } else { Err(caveats) }
        });
    };
    until_caveats(case.b, json!([]));
    case.cut();
    case.force_failover();
    until_caveats(case.b, json!([["not-caught-up", "a"], ["unrecorded-work", null]]));
    let shown = report(case.b, "text").ok();
    assert!(shown.contains("\n\nNot listed:\n- Cluster a has not confirmed"), "{shown}");
    case.heal();
    until_caveats(case.b, json!([["unrecorded-work", null]]));
    assert!(console(case.a, "diverged").contains("No event records an attempt"));
}

fn divergence(side: &Side<'_>, id: &str, run: &str) -> String {
    cli::meridian(&["workflow", "divergence", "-w", id, "-r", run, "--address", side.address]).ok()
}

fn console(side: &Side<'_>, page: &str) -> String {
    pages::page(&http(side.address), &format!("/console/namespaces/default/{page}")).1
}
