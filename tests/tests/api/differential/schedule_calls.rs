//! Schedules: what is stored, what they start, and what is rejected.

use std::time::Duration;

use serde_json::{Value, json};
use tests::request::merged;

use super::{compare::compare, side::Side};

/// A schedule's action.
fn action(side: &Side) -> Value {
    json!({"startWorkflow": {
        "workflowId": side.id("run"), "workflowType": {"name": "type"}, "taskQueue": {"name": side.script},
        "input": {"payloads": [{"data": "MQ==", "metadata": {"encoding": "anNvbi9wbGFpbg=="}}]},
        "memo": {"fields": {"note": {"data": "MQ==", "metadata": {"encoding": "anNvbi9wbGFpbg=="}}}},
    }})
}

fn about(side: &Side, name: &str) -> Value {
    json!({"namespace": "default", "scheduleId": side.id(name)})
}

fn with_spec(side: &Side, name: &str, spec: Value) -> Value {
    let schedule = json!({"spec": spec, "action": action(side)});
    merged(about(side, name), json!({"requestId": name, "schedule": schedule}))
}

#[test]
fn specifications_are_kept_in_one_form() {
    compare("specifications of schedules", async |side| {
        for (name, spec) in [
            (
                "crons",
                json!({"cronString": ["30 9 * * MON-FRI # work", "*/20 5,6 10 1 * * 2026-2030/2", "@every 90s/10s"]}),
            ),
            ("zone", json!({"cronString": ["TZ=America/New_York 0 9 * * 5-7"], "jitter": "5s"})),
            ("calendars", json!({"calendar": [{"hour": "3", "dayOfWeek": "sun"}], "timezoneName": "Europe/Berlin"})),
            ("ranges", json!({"structuredCalendar": [{"hour": [{"start": 5}], "comment": "five"}, {}]})),
            (
                "bounds",
                json!({
                    "interval": [{"interval": "3600s", "phase": "60s"}], "startTime": "2030-01-01T00:00:00Z",
                    "endTime": "2031-01-01T00:00:00Z", "excludeCalendar": [{"hour": "9", "dayOfMonth": "24"}],
                }),
            ),
            ("nothing", json!({})),
        ] {
            let mut request = with_spec(side, name, spec);
            request["schedule"]["state"] = json!({"paused": true, "notes": "not yet"});
            side.step(&format!("create {name}"), "CreateSchedule", request).await;
            let described = side.quietly("DescribeSchedule", about(side, name)).await;
            side.note(&format!("describe {name}"), json!([described["schedule"], described["conflictToken"]]));
        }
    });
}

#[test]
fn times_of_schedules() {
    compare("times of schedules", async |side| {
        let zone = "America/New_York";
        for (name, spec, from, to) in [
            (
                "twice",
                json!({"cronString": ["30 1 * * *"], "timezoneName": zone}),
                "2026-10-31T00:00:00Z",
                "2026-11-03T00:00:00Z",
            ),
            (
                "never",
                json!({"cronString": ["30 2 * * *"], "timezoneName": zone}),
                "2026-03-07T00:00:00Z",
                "2026-03-10T00:00:00Z",
            ),
            ("both days", json!({"cronString": ["0 0 13 * FRI"]}), "2026-01-01T00:00:00Z", "2028-01-01T00:00:00Z"),
            (
                "interval",
                json!({"interval": [{"interval": "90s", "phase": "10s"}]}),
                "2026-01-01T00:00:00Z",
                "2026-01-01T00:10:00Z",
            ),
            (
                "without",
                json!({
                    "cronString": ["0 */6 * * *"], "excludeStructuredCalendar": [{"hour": [{"start": 12}]}],
                }),
                "2026-01-01T00:00:00Z",
                "2026-01-03T00:00:00Z",
            ),
        ] {
            let mut request = with_spec(side, name, spec);
            request["schedule"]["state"] = json!({"paused": true});
            side.quietly("CreateSchedule", request).await;
            let times = merged(about(side, name), json!({"startTime": from, "endTime": to}));
            let found = side.quietly("ListScheduleMatchingTimes", times).await;
            // As a single string, so that the times are compared and not normalized.
            side.note(name, json!(found["startTime"].to_string()));
        }
    });
}

#[test]
fn what_a_schedule_does() {
    compare("what a schedule does", async |side| {
        let mut request = with_spec(side, "s", json!({}));
        request["memo"] = json!({"fields": {"mine": {"data": "MQ=="}}});
        request["schedule"]["policies"] =
            json!({"pauseOnFailure": true, "overlapPolicy": "SCHEDULE_OVERLAP_POLICY_BUFFER_ONE"});
        request["initialPatch"] = json!({"triggerImmediately": {}});
        side.call("CreateSchedule", request.clone()).await;
        side.step("CreateSchedule: again", "CreateSchedule", request.clone()).await;
        let count = |count: &'static str| move |it: &Value| it["info"]["actionCount"] == *count;
        let described = side.until("DescribeSchedule", about(side, "s"), count("1")).await;
        let run = described["info"]["runningWorkflows"][0].clone();
        let execution = json!({"namespace": "default", "execution": run});
        side.call("GetWorkflowExecutionHistory", execution.clone()).await;
        side.call("DescribeWorkflowExecution", execution).await;

        let task = side.workflow_task().await;
        side.complete(&task, json!([tests::request::command::complete()])).await;

        let patch = |patch: Value| merged(about(side, "s"), json!({"patch": patch}));
        let [trigger, pause, unpause] =
            [json!({"triggerImmediately": {}}), json!({"pause": "why"}), json!({"unpause": "go"})].map(patch);
        // The timestamps in workflow ids have a resolution of one second.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        side.step("trigger", "PatchSchedule", trigger).await;
        side.until("DescribeSchedule", about(side, "s"), count("2")).await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([tests::request::command::fail()])).await;
        let is_paused = |it: &Value| it["schedule"]["state"]["paused"] == true;
        side.until("DescribeSchedule", about(side, "s"), is_paused).await;
        side.step("unpause", "PatchSchedule", unpause).await;
        side.until("DescribeSchedule", about(side, "s"), |it| !is_paused(it)).await;
        side.step("pause", "PatchSchedule", pause).await;
        side.until("DescribeSchedule", about(side, "s"), is_paused).await;

        request["requestId"] = json!("another");
        side.step("CreateSchedule: another", "CreateSchedule", request).await;
        side.call("DeleteSchedule", about(side, "s")).await;
        side.step("DescribeSchedule: deleted", "DescribeSchedule", about(side, "s")).await;
        side.step("DeleteSchedule: deleted", "DeleteSchedule", about(side, "s")).await;
    });
}

#[test]
fn schedules_that_are_refused() {
    compare("refused schedules", async |side| {
        for (name, spec) in [
            ("fields", json!({"cronString": ["* * * *"]})),
            ("minute", json!({"cronString": ["60 * * * *"]})),
            ("zones", json!({"cronString": ["0 9 * * *", "TZ=America/New_York 0 9 * * *"]})),
            ("zone", json!({"timezoneName": "No/Where"})),
            ("zone data", json!({"timezoneData": "YWJj"})),
            ("interval", json!({"interval": [{"interval": "0.5s"}]})),
            ("phase", json!({"interval": [{"interval": "10s", "phase": "10s"}]})),
            ("range", json!({"structuredCalendar": [{"hour": [{"start": 25}]}]})),
            ("comment", json!({"calendar": [{"comment": "x".repeat(201)}]})),
        ] {
            side.step(name, "CreateSchedule", with_spec(side, name, spec)).await;
        }
        let with = |fields: Value| {
            let mut request = with_spec(side, "s", json!({}));
            let workflow = &mut request["schedule"]["action"]["startWorkflow"];
            *workflow = merged(workflow.clone(), fields);
            request
        };
        let wrong = [
            ("type", with(json!({"workflowType": null}))),
            ("queue", with(json!({"taskQueue": {}}))),
            ("cron", with(json!({"cronSchedule": "* * * * *"}))),
            ("reuse", with(json!({"workflowIdReusePolicy": "WORKFLOW_ID_REUSE_POLICY_REJECT_DUPLICATE"}))),
            ("request", merged(with_spec(side, "s", json!({})), json!({"requestId": ""}))),
            ("id", merged(with_spec(side, "s", json!({})), json!({"scheduleId": ""}))),
            ("long id", merged(with_spec(side, "s", json!({})), json!({"scheduleId": "x".repeat(1001)}))),
        ];
        for (name, request) in wrong {
            side.step(name, "CreateSchedule", request).await;
        }
        for rpc in ["DescribeSchedule", "DeleteSchedule"] {
            side.call(rpc, about(side, "nobody")).await;
        }
        let patch = json!({"patch": {"pause": "why"}});
        side.call("PatchSchedule", merged(about(side, "nobody"), patch)).await;
        side.step("no patch", "PatchSchedule", about(side, "nobody")).await;
        side.call("UpdateSchedule", with_spec(side, "nobody", json!({}))).await;
        side.step("no action", "UpdateSchedule", about(side, "nobody")).await;
        for query in ["WorkflowId = 'a'", "nonsense"] {
            side.step(query, "ListSchedules", json!({"namespace": "default", "query": query})).await;
        }
    });
}

#[test]
fn lists_of_schedules() {
    compare("lists of schedules", async |side| {
        for (name, paused) in [("one", false), ("two", true)] {
            let mut request = with_spec(side, name, json!({"calendar": [{"year": "2040"}]}));
            request["schedule"]["state"] = json!({"paused": paused, "notes": name});
            side.quietly("CreateSchedule", request).await;
        }
        let one = format!("ScheduleId = '{}'", side.id("one"));
        let list = |query: &str| json!({"namespace": "default", "query": query});
        let found = |count: usize| move |it: &Value| it["schedules"].as_array().is_some_and(|all| all.len() == count);
        side.until("ListSchedules", list(&one), found(1)).await;
        let two = format!("ScheduleId = '{}' AND TemporalSchedulePaused = true", side.id("two"));
        side.until("ListSchedules", list(&two), found(1)).await;
        side.call("CountSchedules", list(&one)).await;
        let runs = json!({"namespace": "default", "query": "WorkflowType = 'temporal-sys-scheduler-workflow'"});
        side.call("CountWorkflowExecutions", runs).await;
    });
}

#[test]
fn an_immediate_action_is_counted_without_delay() {
    let servers = super::compare::Servers::start("immediate", &[("frontend.rps", 100_000)], |server| {
        // Only the real server has this namespace from the start.
        let _ = tests::cli::temporal(server.address(0), &["operator", "namespace", "create", "--namespace", "default"]);
        let register = ["operator", "search-attribute", "create", "--name", "Size", "--type", "Int"];
        let _ = tests::cli::temporal(server.address(0), &register).ok();
    });
    super::compare::compare_on(&servers, "an immediate action", async |side| {
        let create = |name: &str| {
            let workflow = json!({
                "workflowId": "job", "workflowType": {"name": "order"}, "taskQueue": {"name": "nobody"},
                "searchAttributes": {"indexedFields": {name: tests::raw::payload(&json!(1))}},
            });
            json!({
                "namespace": "default", "scheduleId": name, "requestId": name,
                "schedule": {"action": {"startWorkflow": workflow}}, "initialPatch": {"triggerImmediately": {}},
            })
        };
        side.step("unknown attribute", "CreateSchedule", create("Weight")).await;
        // The real server takes a moment to learn of a new attribute.
        side.until("CreateSchedule", create("Size"), |_| true).await;
        let description = side.quietly("DescribeSchedule", json!({"namespace": "default", "scheduleId": "Size"})).await;
        side.note("count", description["info"]["actionCount"].clone());
        side.note("attributes", description["schedule"]["action"]["startWorkflow"]["searchAttributes"].clone());
        for query in [
            "TemporalNamespaceDivision = 'TemporalScheduler'",
            "TemporalNamespaceDivision IS NOT NULL",
            "TemporalNamespaceDivision IS NULL",
            "Size = 1.0",
        ] {
            let count = json!({"namespace": "default", "query": query});
            side.until("CountWorkflowExecutions", count, |it| it["count"] == "1").await;
        }
    });
}
