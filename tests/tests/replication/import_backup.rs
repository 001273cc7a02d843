//! `meridian import-backup`: a namespace, or some of its workflows, comes back from a backup as a new namespace.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    certificates::Environment,
    cli,
    pair::{self, Keep},
    process::Process,
    provision,
    proxy::Proxy,
    raw::{Client, payloads},
    request::{self, command, merged},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

#[test]
fn a_deleted_namespace_comes_back_in_both_regions_and_its_workflows_finish() {
    let [mut a, b] = pair::start_forwarding_all("import-deleted", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "default");
    // The original has a higher failover version than its copy will get.
    for cluster in ["b", "a"] {
        wait::until("a failover", || succeeded(meridian(&a, &format!("failover default --to {cluster}"))));
    }
    let (sdk, api, here) = (Sdk::start(Language::Python), Api::of(&a), a.address(0).to_owned());
    temporal(&a, "operator search-attribute create -n default --name Stage --type Keyword");
    temporal(&a, "schedule create --schedule-id daily --interval 24h --type Chain -t main -w daily -i 0 -i 0");
    sdk.work("before", &here, "main");
    assert_eq!(sdk.run(&here, "main", "chain", "Chain", json!([2, 0])).result(), 3);
    sdk.run(&here, "main", "journey", "Journey", json!(["Ada"])).until("place", &json!("platform"));
    sdk.run(&here, "main", "labelled", "Labelled", json!([])).signal("enter", json!(["packed"]));
    begin_family(&sdk, &a, "family");
    api.until_event("default", "family-0", "WORKFLOW_TASK_COMPLETED");
    sdk.known(&here, "family-0").ask("reset", json!({"event": 4})).expect("reset");
    wait::until_eq(&json!(["labelled"]), || list(&sdk, &a, "Stage = 'packed'"));
    sdk.ask("stop", json!({"name": "before"})).expect("stop the worker");
    leave_work_in_flight(&api);
    let original = api.describe("default");
    let backup = back_up(&a);
    let backup_before = files_of(&backup);

    temporal(&a, "operator namespace delete -n default --yes");
    for server in [&a, &b] {
        let api = Api::of(server);
        wait::until("the deletion", || {
            api.try_call("DescribeNamespace", json!({"namespace": "default"})).err().ok_or(())
        });
    }
    let copied = import(&a, &backup, "-n default").json();
    assert_eq!([&copied["state"], &copied["not_carried"]], [&json!("inactive"), &json!([])], "{copied}");
    assert_eq!([&copied["copied_runs"], &copied["open_runs"], &copied["schedules"]], [15, 10, 1], "{copied}");
    let refusal = api.try_call("SignalWorkflowExecution", request::signal("journey")).expect_err("it runs nothing");
    assert!(refusal.contains("runs nothing until"), "{refusal}");
    assert_eq!(count(&api.history("default", "counter"), "WORKFLOW_EXECUTION_SIGNALED"), 0);

    let activated = import(&a, &backup, "-n default --activate").json();
    assert_eq!([&activated["copied_runs"], &activated["unchanged_runs"]], [0, 15], "{activated}");
    assert_eq!([&activated["state"], &activated["clusters"]], [&json!("activated"), &json!(["a", "b"])]);
    assert_eq!(import(&a, &backup, "-n default --activate").json()["state"], "already_active");
    assert_eq!(files_of(&backup), backup_before, "the backup is unchanged");
    for server in [&a, &b] {
        let copy = Api::of(server).describe("default");
        assert_ne!(copy["namespaceInfo"]["id"], original["namespaceInfo"]["id"]);
        assert_eq!([&copy["namespaceInfo"]["id"], &copy["config"]], [&copied["namespace_id"], &original["config"]]);
        wait::until_eq(&json!(10), || Api::of(server).count("default", "ExecutionStatus = 'Running'"));
    }

    sdk.work("in a", &here, "raw");
    assert_eq!(sdk.known(&here, "sleeper").result(), "awake");
    assert_eq!(sdk.known(&here, "greeting").result(), "greeted before the backup");
    assert_eq!(sdk.known(&here, "remembering").result(), json!(["before", "the backup"]));
    sdk.known(&here, "counter").until("total", &json!(7));
    sdk.ask("stop", json!({"name": "in a"})).expect("stop the worker");
    wait::until("both to hold the same", || succeeded(meridian(&a, "replication verify default --to b")));

    a.kill();
    let there = b.address(0);
    let _ = meridian(&b, "failover default --to b --force --yes").ok();
    ["main", "raw"].into_iter().for_each(|queue| sdk.work(queue, there, queue));
    assert_eq!(list(&sdk, &b, "Stage = 'packed'"), json!(["labelled"]));
    let finish = |id, signal, arguments| {
        sdk.known(there, id).signal(signal, arguments);
        sdk.known(there, id).result()
    };
    assert_eq!(finish("counter", "finish", json!([])), 7);
    assert_eq!(finish("journey", "board", json!(["12"])), "Hello, Ada! Ticket 12, attempt 3");
    assert_eq!(finish("labelled", "finish", json!([])), Value::Null);
    assert_eq!(finish("family", "go_on", json!([])), json!(FAMILY_RESULT));
    assert_eq!(sdk.known(there, "chain").result(), 3);
    temporal(&b, "schedule trigger --schedule-id daily");
    let api = Api::of(&b);
    wait::until_eq(&json!(1), || {
        api.count("default", "TemporalScheduledById = 'daily' AND ExecutionStatus = 'Completed'")
    });
    wait::until_eq(&json!(0), || api.count("default", "ExecutionStatus = 'Running'"));
}

/// Brings workflows of the queue `raw` to points at which no SDK stays, with the commands that the SDK would send.
fn leave_work_in_flight(api: &Api) {
    api.start("sleeper", "Sleeper", &[json!(2000)]);
    let sleeper = api.poll("PollWorkflowTaskQueue");
    let activity = |name, input: &[Value]| {
        let fields = json!({"activityType": {"name": name}, "input": payloads(input), "heartbeatTimeout": "60s"});
        command::activity("1", "raw", fields)
    };

    api.start("remembering", "Remembering", &[]);
    api.start("greeting", "Greeting", &[json!("Ada")]);
    api.start("counter", "Counter", &[]);
    let mut tasks = [(); 3].map(|()| api.poll("PollWorkflowTaskQueue"));
    tasks.sort_by_key(|task| task["workflowExecution"]["workflowId"].to_string());
    let [_counter, greeting, remembering] = tasks;
    // Buffered signals, of which one has no request id.
    for (number, request_id) in [(1, "one"), (2, ""), (4, "four")] {
        let fields = json!({"signalName": "add", "input": payloads(&[json!(number)]), "requestId": request_id});
        api.call("SignalWorkflowExecution", merged(request::signal("counter"), fields));
    }
    // The buffered result of an activity.
    api.complete(&greeting, activity("greet", &[json!("Ada")]));
    let attempt = api.poll("PollActivityTaskQueue");
    api.call("SignalWorkflowExecution", request::signal("greeting"));
    api.poll("PollWorkflowTaskQueue");
    let result = payloads(&[json!("greeted before the backup")]);
    api.respond("RespondActivityTaskCompleted", &attempt, json!({"result": result}));
    // An attempt that has failed after a heartbeat.
    api.complete(&remembering, activity("remember", &[]));
    let details = payloads(&[json!("before"), json!("the backup")]);
    let failed =
        json!({"failure": {"message": "again", "applicationFailureInfo": {}}, "lastHeartbeatDetails": details});
    api.respond("RespondActivityTaskFailed", &api.poll("PollActivityTaskQueue"), failed);
    api.complete(&sleeper, command::timer("1", "2s"));
}

#[test]
fn a_standby_is_a_source_and_a_region_that_is_cut_off_gets_the_copy_later() {
    let [a, b] = pair::start("import-cut-off", Keep::OnDisk);
    let links = pair::join_by_links(&a, &b);
    pair::register(&a, "default");
    let api = Api::of(&a);
    api.start("order", "T", &[]);
    wait::until("both to hold the same", || succeeded(meridian(&a, "replication verify default --to b")));
    let backup = back_up_from(&b, &b.folder().join("cluster-b.db"));
    links.iter().for_each(Proxy::cut);
    temporal(&a, "operator namespace delete -n default --yes");

    let lagging = import(&a, &backup, "-n default --activate --patience 1s");
    assert!(lagging.code == Some(1) && lagging.err.contains("b has not caught up"), "{lagging:?}");
    let outcome: Value = serde_json::from_str(&lagging.out).expect("JSON");
    assert_eq!([&outcome["state"], &outcome["lagging"]], [&json!("activated"), &json!(["b"])]);
    api.call("SignalWorkflowExecution", request::signal("order"));

    links.iter().for_each(Proxy::heal);
    assert_eq!(import(&a, &backup, "-n default --activate").json()["lagging"], json!([]));
    assert_eq!(Api::of(&b).describe("default")["namespaceInfo"]["id"], outcome["namespace_id"]);
    Api::of(&b).until_event("default", "order", "WORKFLOW_EXECUTION_SIGNALED");
}

#[test]
fn a_copy_beside_the_original_acts_only_on_its_own_workflows() {
    let server = alone("import-beside");
    let (sdk, api, here) = (Sdk::start(Language::Python), Api::of(&server), server.address(0));
    sdk.work("worker", here, "main");
    let families = ["ended", "orphaned"];
    families.iter().for_each(|id| begin_family(&sdk, &server, id));
    api.start("counter", "Counter", &[]);
    api.poll("PollWorkflowTaskQueue");
    api.call("SignalWorkflowExecution", merged(request::signal("counter"), json!({"requestId": ""})));
    temporal(
        &server,
        "schedule create --schedule-id often --interval 1s --overlap-policy AllowAll --type T -t idle -w often",
    );
    let backup = back_up(&server);
    temporal(&server, "schedule delete --schedule-id often");

    let refusal = import(&server, &backup, "-n default").refused();
    assert!(refusal.contains("namespace default exists") && refusal.contains("--as"), "{refusal}");
    let copied = import(&server, &backup, "-n default --as copy --activate").json();
    assert_eq!([&copied["state"], &copied["clusters"]], [&json!("activated"), &json!(["a"])], "{copied}");
    api.until_event("copy", "counter", "WORKFLOW_EXECUTION_SIGNALED");
    let actions = || api.count("copy", "TemporalScheduledById = 'often'").as_i64();
    let before = actions();
    wait::until("the copy of the schedule to act", || (before < actions()).then_some(()).ok_or(before));

    // A parent close policy, and a child's report to its parent.
    temporal(&server, "workflow terminate -n copy -w ended");
    temporal(&server, "workflow terminate -n copy -w orphaned-0");
    (0..3).for_each(|child| api.until_event("copy", &format!("ended-{child}"), "WORKFLOW_EXECUTION_TERMINATED"));
    api.until_event("copy", "orphaned", "CHILD_WORKFLOW_EXECUTION_TERMINATED");
    let original_id = copied["original_id"].as_str().expect("an id");
    for id in ["ended", "ended-0", "orphaned", "orphaned-1"] {
        let history = json!(api.history("copy", id)).to_string();
        assert!(!history.contains(original_id) && !history.contains("\"default\""), "{history}");
        assert!(json!(api.history("default", id)).to_string().contains(original_id));
    }
    for id in families {
        sdk.known(here, id).signal("go_on", json!([]));
        assert_eq!(sdk.known(here, id).result(), json!(FAMILY_RESULT));
    }
    // Nor has the original acted on the copy.
    assert_eq!(count(&api.history("copy", "orphaned-1"), "WORKFLOW_EXECUTION_SIGNALED"), 0);
}

#[test]
fn the_calls_of_closed_runs_do_not_take_effect_again() {
    let server = alone("import-closed-calls");
    let (sdk, api, here) = (Sdk::start(Language::Python), Api::of(&server), server.address(0));
    sdk.work("worker", here, "main");
    // An operator has reopened a child that its parent's close had terminated.
    ["ended", "last"].iter().for_each(|id| begin_family(&sdk, &server, id));
    api.until_event("default", "ended-0", "WORKFLOW_TASK_COMPLETED");
    temporal(&server, "workflow terminate -w ended");
    api.until_event("default", "ended-0", "WORKFLOW_EXECUTION_TERMINATED");
    sdk.known(here, "ended-0").ask("reset", json!({"event": 4})).expect("reset");
    // A workflow has continued as new after it got the last signal of a closed one.
    api.start("sender", "T", &[]);
    let sender = api.poll("PollWorkflowTaskQueue");
    api.start("receiver", "T", &[]);
    let commands = [command::signal_external("receiver", json!({})), command::complete()];
    api.respond("RespondWorkflowTaskCompleted", &sender, json!({"commands": commands}));
    api.until_event("default", "receiver", "WORKFLOW_EXECUTION_SIGNALED");
    api.complete(&api.poll("PollWorkflowTaskQueue"), command::continue_as_new(json!({})));

    assert_eq!(import(&server, &back_up(&server), "-n default --as copy --activate").json()["state"], "activated");
    // These calls are queued behind those that the activation has released.
    temporal(&server, "workflow terminate -n copy -w last");
    (0..3).for_each(|child| api.until_event("copy", &format!("last-{child}"), "WORKFLOW_EXECUTION_TERMINATED"));
    let repeated = [("ended-0", "WORKFLOW_EXECUTION_TERMINATED"), ("receiver", "WORKFLOW_EXECUTION_SIGNALED")];
    assert_eq!(repeated.map(|(id, kind)| count(&api.history("copy", id), kind)), [0, 0]);
}

#[test]
fn what_reaches_beyond_the_namespace_is_not_carried() {
    let settings =
        ["--db-filename=dev.db", "--namespace=bank", "--dynamic-config-value=system.enableCrossNamespaceCommands=true"];
    let server = Server::meridian("import-beyond", 1, &settings);
    let api = Api::of(&server);
    api.start("parent", "T", &[]);
    let child = json!({"namespace": "bank", "parentClosePolicy": "PARENT_CLOSE_POLICY_TERMINATE"});
    api.complete(&api.poll("PollWorkflowTaskQueue"), command::child("transfer", "idle", child));
    api.until_event("default", "parent", "CHILD_WORKFLOW_EXECUTION_STARTED");
    let callbacks = json!({"completionCallbacks": [{"nexus": {"url": "temporal://system"}}]});
    api.call("StartWorkflowExecution", merged(request::start("handler", "idle"), callbacks));
    (0..200).for_each(|number| api.start(&format!("victim-{number}"), "Victim", &[]));
    let job = json!({
        "namespace": "default", "jobId": "mistake", "reason": "a mistake", "visibilityQuery": "WorkflowType = 'Victim'",
        "maxOperationsPerSecond": 0.1, "terminationOperation": {},
    });
    api.call("StartBatchOperation", job);
    let backup = back_up_from(&server, &server.folder().join("dev.db"));

    let refused = import(&server, &backup, "-n default --as copy --activate");
    assert!(refused.code == Some(1) && refused.err.contains("--force"), "{refused:?}");
    let outcome: Value = serde_json::from_str(&refused.out).expect("JSON");
    assert_eq!([&outcome["state"], &outcome["not_carried_count"]], [&json!("inactive"), &json!(3)], "{outcome}");
    let bank = api.describe("bank")["namespaceInfo"]["id"].as_str().expect("an id").to_owned();
    for (workflow, loss) in [("parent", &*bank), ("handler", "completion callback"), ("mistake", "running batch job")] {
        assert!(names(&outcome, workflow, loss), "{workflow}: {outcome}");
    }

    assert_eq!(import(&server, &backup, "-n default --as copy --activate --force").json()["state"], "activated");
    assert!(!json!(api.history("copy", "handler")).to_string().contains("temporal://system"));
    assert_eq!(api.call("ListBatchOperations", json!({"namespace": "copy"}))["operationInfo"], Value::Null);
    let history = json!(api.history("copy", "parent")).to_string();
    assert!(!history.contains(&bank) && !history.contains("\"bank\""), "{history}");
    temporal(&server, "workflow terminate -n copy -w parent");
    // The child is still there for the original.
    temporal(&server, "workflow terminate -n bank -w transfer --reason by-hand");
    api.until_event("default", "parent", "CHILD_WORKFLOW_EXECUTION_TERMINATED");
}

#[test]
fn the_copy_has_the_lasting_settings_of_the_original() {
    let settings = ["--db-filename=dev.db", "--dynamic-config-value=frontend.workflowRulesAPIsEnabled=true"];
    let server = Server::meridian("import-settings", 1, &settings);
    let api = Api::of(&server);
    let lasting = json!({"team": "red", "meridian.protected": "true", "meridian.closed-runs": "reset"});
    let passing =
        json!({"meridian.group": "pay", "meridian.import": "finished", "meridian.excluded-workers.b": "connected"});
    let info =
        json!({"description": "orders", "ownerEmail": "shop@example.com", "data": merged(lasting.clone(), passing)});
    let config = json!({"badBinaries": {"binaries": {"abc": {"reason": "loops"}}}});
    api.call("UpdateNamespace", json!({"namespace": "default", "updateInfo": info, "config": config}));
    let _ = meridian(&server, "hold default --reason test").ok();
    let rule =
        json!({"id": "rule", "activityStart": {"predicate": "ActivityType = 'a'"}, "actions": [{"activityPause": {}}]});
    api.call("CreateWorkflowRule", json!({"namespace": "default", "spec": rule}));
    temporal(&server, "task-queue config set -t main --task-queue-type activity --queue-rps-limit 5");
    for deployment in ["kept", "deleted"] {
        api.call(
            "CreateWorkerDeployment",
            json!({"namespace": "default", "deploymentName": deployment, "requestId": "r"}),
        );
    }
    api.call("DeleteWorkerDeployment", json!({"namespace": "default", "deploymentName": "deleted"}));
    api.call("UpdateNamespace", json!({"namespace": "default", "updateInfo": {"state": "NAMESPACE_STATE_DEPRECATED"}}));

    let backup = back_up_from(&server, &server.folder().join("dev.db"));
    let copied = import(&server, &backup, "-n default --as copy --activate").json();
    let notes = copied["notes"].to_string();
    assert!(notes.contains("meridian.group") && notes.contains("meridian.hold"), "{notes}");
    let [original, copy] = ["default", "copy"].map(|name| api.describe(name));
    for field in ["description", "ownerEmail", "state"] {
        assert_eq!(copy["namespaceInfo"][field], original["namespaceInfo"][field], "{field}");
    }
    let own = json!({"meridian.import": null, "meridian.import.backup": null});
    assert_eq!(merged(copy["namespaceInfo"]["data"].clone(), own), lasting);
    assert_eq!(copy["config"]["badBinaries"]["binaries"]["abc"]["reason"], "loops");
    assert_eq!(api.call("ListWorkflowRules", json!({"namespace": "copy"}))["rules"][0]["spec"], rule);
    let queue = temporal(&server, "task-queue config get -n copy -t main --task-queue-type activity -o json");
    assert!(queue.contains("\"requestsPerSecond\": 5"), "{queue}");
    let deployments = api.call("ListWorkerDeployments", json!({"namespace": "copy"}))["workerDeployments"].clone();
    assert_eq!([&deployments[0]["name"], &deployments[1]], [&json!("kept"), &Value::Null]);
}

#[test]
fn a_query_selects_runs_and_the_children_that_they_wait_for() {
    let server = alone("import-query");
    let (sdk, api, here) = (Sdk::start(Language::Python), Api::of(&server), server.address(0));
    sdk.work("worker", here, "main");
    ["wanted", "other"].iter().for_each(|id| begin_family(&sdk, &server, id));
    temporal(&server, "operator search-attribute create -n default --name Stage --type Keyword");
    temporal(&server, "schedule create --schedule-id daily --interval 24h --type T -t idle -w daily");
    let labelled = json!({"address": here, "queue": "main", "id": "labelled", "workflow": "Labelled", "args": []});
    sdk.ask("start", merged(labelled, json!({"attributes": {"Stage": "lost"}}))).expect("start");
    let backup = back_up(&server);

    let with_query = |query| import_with(&server, &backup, &["-n", "default", "--as", "part", "--query", query], &[]);
    let copied = with_query("WorkflowId = 'wanted' OR Stage = 'lost'").json();
    assert_eq!([&copied["copied_runs"], &copied["schedules"]], [5, 0], "{copied}");
    assert_eq!(api.workflow_ids("part"), ["labelled", "wanted", "wanted-0", "wanted-1", "wanted-2"]);
    // A pass that forgets the query must not bring everything else.
    for other in [import(&server, &backup, "-n default --as part --activate"), with_query("Stage = 'lost'")] {
        let refusal = other.refused();
        assert!(refusal.contains("is a copy of this backup with --query"), "{refusal}");
    }
}

#[test]
fn closed_runs_that_the_retention_has_erased_come_back_with_a_longer_one() {
    let mut server = alone("import-retention");
    let api = Api::of(&server);
    temporal(&server, "operator namespace update -n default --retention 1d");
    ["closed", "open"].iter().for_each(|id| api.start(id, "T", &[]));
    temporal(&server, "workflow terminate -w closed");
    let (events, backup) = (api.history("default", "closed"), back_up(&server));
    server.kill();
    server.restart_after(5);
    let api = Api::of(&server);
    wait::until_eq(&vec!["open".to_owned()], || api.workflow_ids("default"));

    let import = |more: &[&str]| {
        let words = [&["-n", "default", "--as", "records", "--query", "ExecutionStatus != 'Running'"], more].concat();
        import_with(&server, &backup, &words, &provision::later(5)).json()
    };
    let counts = |outcome: Value| [outcome["copied_runs"].clone(), outcome["expired_runs"].clone()];
    assert_eq!(counts(import(&[])), [0, 1]);
    assert_eq!(counts(import(&["--retention", "30d"])), [1, 0]);
    let without_task_ids =
        |events: Vec<Value>| Vec::from_iter(events.into_iter().map(|it| merged(it, json!({"taskId": null}))));
    assert_eq!(without_task_ids(api.history("records", "closed")), without_task_ids(events));
}

#[test]
fn an_interrupted_copy_goes_on_with_the_same_backup_only() {
    const RUNS: i64 = 200;
    let server = alone("import-interrupted");
    let api = Api::of(&server);
    (0..RUNS).for_each(|number| api.start(&format!("order-{number}"), "T", &[]));
    let backup = back_up(&server);
    let (link, folder) = (Proxy::to(server.address(0)), provision::scratch("import-interrupted-command"));
    link.set_latency(Duration::from_millis(300));
    let mut command = Command::new(provision::meridian());
    command.args([
        "import-backup",
        "-n",
        "default",
        "--as",
        "copy",
        "--activate",
        "--address",
        link.address(),
        "--from",
    ]);
    command.arg(&backup).env("TMPDIR", &folder);
    let mut first = Process::start(command, &folder.join("log"), false);
    let copied_runs = || api.try_call("CountWorkflowExecutions", json!({"namespace": "copy"})).unwrap_or_default();
    wait::until("the first runs", || Some(copied_runs()).filter(|it| !it["count"].is_null()).ok_or(first.log_tail()));
    link.cut();
    assert_eq!(first.stop().code(), Some(1), "{}", first.log_tail());
    assert_eq!(fs::read_dir(&folder).expect("list the folder").count(), 1, "only the log is left");

    api.call("SignalWorkflowExecution", request::signal("order-0"));
    let later = server.folder().join("later.db");
    let _ = cli::meridian(&["store", "backup", "--from", text(&database_of(&server)), "--to", text(&later)]).ok();
    let refusal = import(&server, &later, "-n default --as copy").refused();
    assert!(refusal.contains("is being imported from another source"), "{refusal}");

    let rest = import(&server, &backup, "-n default --as copy --activate").json();
    let [copied, unchanged] = ["copied_runs", "unchanged_runs"].map(|field| rest[field].as_i64().expect("a count"));
    assert!(0 < copied && 0 < unchanged && copied + unchanged == RUNS, "{rest}");
    assert_eq!(
        [&rest["state"], &api.count("copy", "ExecutionStatus = 'Running'")],
        [&json!("activated"), &json!(RUNS)]
    );
}

#[test]
fn damaged_runs_are_named_and_never_copied() {
    let server = alone("import-damaged");
    let api = Api::of(&server);
    for id in ["intact", "bad-record", "bad-event", "lost-events", "lost-record"] {
        api.start(id, "T", &[]);
        api.call("SignalWorkflowExecution", merged(request::signal(id), json!({"signalName": format!("pay {id}")})));
    }
    let backup = back_up(&server);
    let script = r#"
import sqlite3, sys
c = sqlite3.connect(sys.argv[1])
def change(text, *values): assert c.execute(text, values).rowcount, text
change("UPDATE run SET state = x'ff' WHERE row IN (SELECT row FROM name WHERE workflow = 'bad-record')")
[(events,)] = c.execute("SELECT events FROM node WHERE instr(events, ?)", [b"pay bad-event"])
change("UPDATE node SET events = ? WHERE events = ?", events.replace(b"pay bad", b"pay BAD"), events)
change("DELETE FROM node WHERE instr(events, ?)", b"pay lost-events")
change("DELETE FROM name WHERE workflow = 'lost-record'")
c.commit()"#;
    assert!(Command::new("python3").args(["-c", script]).arg(&backup).status().expect("run python3").success());

    let refused = import(&server, &backup, "-n default --as copy --activate");
    let outcome: Value = serde_json::from_str(&refused.out).expect("JSON");
    assert_eq!(
        (refused.code, &outcome["state"], &outcome["not_carried_count"]),
        (Some(1), &json!("inactive"), &json!(4))
    );
    for workflow in ["bad-record", "bad-event", "lost-events"] {
        assert!(names(&outcome, workflow, "damaged in the backup"), "{workflow}: {outcome}");
    }
    assert!(names(&outcome, "lost-record", "missing in the backup"), "{outcome}");
    assert_eq!(api.workflow_ids("copy"), ["intact"]);
}

#[test]
fn bad_input_is_refused_by_its_option_and_creates_nothing() {
    let server = alone("import-bad-input");
    let (backup, notes) = (back_up(&server), server.folder().join("notes.txt"));
    fs::write(&notes, "This is no database. ".repeat(100)).expect("write a file");
    for (from, words, expected) in [
        (&server.folder().join("nothing"), "-n default", "--from: it is neither a URL nor a file"),
        (&notes, "-n default", "notes.txt is not a database"),
        (&database_of(&server), "-n default", "is in use by a server"),
        (&PathBuf::from("ftp://host/backup"), "-n default", "--from: invalid store URL"),
        (&backup, "-n shop", "--namespace: the backup has no namespace shop; it has default"),
        (&backup, "-n default --query Colour='red'", "--query: "),
        (&backup, "-n default --cluster z", "--cluster: a is connected to no Meridian cluster z"),
        (&backup, "-n default --retention 1m", "--retention must be at least"),
    ] {
        let refusal = import(&server, from, &format!("{words} --as copy")).refused();
        assert!(refusal.contains(expected), "{words}: {refusal}");
    }
    assert!(Api::of(&server).try_call("DescribeNamespace", json!({"namespace": "copy"})).is_err());
}

#[test]
fn a_postgres_server_that_has_recovered_to_an_earlier_moment_is_a_backup() {
    let primary = scratch_postgres::Server::start(&["fsync=off"]);
    let database = primary.create();
    let server = pair::on_postgres("import-postgres", "a", &primary, &database);
    // A recovery that pauses at its target leaves a standby, which takes no write.
    check_database(&server, || {
        let standby = primary.standby();
        (standby.url(&database), standby)
    });
}

#[test]
fn a_loaded_dump_of_mariadb_is_a_backup_and_stays_as_it_is() {
    let mariadb = scratch_mariadb::shared();
    let [database, restored] = [(); 2].map(|()| mariadb.create());
    let server = pair::on_mariadb("import-mariadb", "a", mariadb, &database);
    let contents =
        || Vec::from_iter(mariadb.dump(&restored).lines().filter(|it| !it.starts_with("--")).map(String::from));
    let before = check_database(&server, || {
        let dump = server.folder().join("dump.sql");
        fs::write(&dump, mariadb.dump(&database)).expect("write the dump");
        mariadb.query(&restored, &format!("source {}", dump.display()));
        (mariadb.url(&restored), contents())
    });
    assert_eq!(contents(), before);
}

/// `restore` copies the server's database. It returns the URL of the copy, and a value that is passed on.
fn check_database<T>(server: &Server, restore: impl FnOnce() -> (String, T)) -> T {
    temporal(server, "operator namespace create -n default");
    let (sdk, here) = (Sdk::start(Language::Python), server.address(0));
    sdk.work("before", here, "main");
    begin_family(&sdk, server, "family");
    sdk.ask("stop", json!({"name": "before"})).expect("stop the worker");
    let (url, kept) = restore();
    Api::of(server).start("too-late", "T", &[]);
    temporal(server, "operator namespace delete -n default --yes");

    let copied = import(server, Path::new(&url), "-n default --activate").json();
    assert_eq!([&copied["state"], &copied["copied_runs"]], [&json!("activated"), &json!(4)], "{copied}");
    sdk.work("after", here, "main");
    sdk.known(here, "family").signal("go_on", json!([]));
    assert_eq!(sdk.known(here, "family").result(), json!(FAMILY_RESULT));
    kept
}

const FAMILY_RESULT: [&str; 4] = ["part one", "part two", "cancelled", "nobody"];

/// Starts a parent, and waits until it has its three children.
fn begin_family(sdk: &Sdk, server: &Server, id: &str) {
    let _ = sdk.run(server.address(0), "main", id, "Family", json!([true]));
    let api = Api::of(server);
    wait::until_eq(&3, || count(&api.history("default", id), "CHILD_WORKFLOW_EXECUTION_STARTED"));
}

fn list(sdk: &Sdk, server: &Server, query: &str) -> Value {
    sdk.ask("list", json!({"address": server.address(0), "query": query})).expect("list")
}

/// Cluster `a`, with the local namespace `default`.
fn alone(name: &str) -> Server {
    let server = pair::alone(name, Keep::OnDisk, "");
    temporal(&server, "operator namespace create -n default");
    server
}

fn database_of(server: &Server) -> PathBuf {
    server.folder().join("cluster-a.db")
}

fn back_up(server: &Server) -> PathBuf {
    back_up_from(server, &database_of(server))
}

/// Writes a backup into a folder of its own.
fn back_up_from(server: &Server, database: &Path) -> PathBuf {
    let folder = server.folder().join("backups");
    fs::create_dir(&folder).expect("create a folder");
    let backup = folder.join("backup.db");
    let _ = cli::meridian(&["store", "backup", "--from", text(database), "--to", text(&backup)]).ok();
    backup
}

/// The names and bytes of the files in a backup's folder.
fn files_of(backup: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let files = fs::read_dir(backup.parent().expect("a folder")).expect("list the folder");
    let files = files.map(|file| file.expect("a file").path());
    files.map(|file| (file.clone(), fs::read(file).expect("read a file"))).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

fn import(server: &Server, from: &Path, line: &str) -> cli::Outcome {
    import_with(server, from, &Vec::from_iter(line.split(' ')), &[])
}

fn import_with(server: &Server, from: &Path, words: &[&str], variables: &[(&'static str, String)]) -> cli::Outcome {
    let command = ["import-backup", "--from", text(from), "--address", server.address(0), "-o", "json"];
    cli::meridian_with(&Environment(variables.to_vec()), &[&command, words].concat())
}

/// Whether an import says that it has not carried something of a workflow.
fn names(outcome: &Value, workflow: &str, loss: &str) -> bool {
    let mut lines = outcome["not_carried"].as_array().into_iter().flatten().filter_map(Value::as_str);
    lines.any(|line| line.contains(&format!("{workflow}, run ")) && line.contains(loss))
}

fn meridian(server: &Server, line: &str) -> cli::Outcome {
    cli::meridian_at(server.address(0), line)
}

#[track_caller]
fn temporal(server: &Server, line: &str) -> String {
    cli::temporal(server.address(0), &Vec::from_iter(line.split(' '))).ok()
}

fn succeeded(outcome: cli::Outcome) -> Result<(), cli::Outcome> {
    if outcome.success { Ok(()) } else { Err(outcome) }
}

/// How many events of a type there are.
fn count(events: &[Value], kind: &str) -> usize {
    events.iter().filter(|event| event["eventType"] == format!("EVENT_TYPE_{kind}")).count()
}

/// Blocking calls of the public API, which a cluster answers from its own store.
struct Api {
    client: Client,
    runtime: tokio::runtime::Runtime,
}

impl Api {
    fn of(server: &Server) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let client = runtime.block_on(Client::connect(server.address(0))).expect("connect").without_redirection();
        Self { client, runtime }
    }

    fn try_call(&self, rpc: &str, request: Value) -> Result<Value, String> {
        self.runtime.block_on(self.client.call_with_retries(rpc, request)).map_err(|refusal| refusal.to_string())
    }

    #[track_caller]
    fn call(&self, rpc: &str, request: Value) -> Value {
        self.try_call(rpc, request).unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
    }

    fn describe(&self, namespace: &str) -> Value {
        self.call("DescribeNamespace", json!({"namespace": namespace}))
    }

    /// Starts a workflow on the queue `raw`. Its workflow tasks outlast the test.
    fn start(&self, id: &str, workflow_type: &str, input: &[Value]) {
        let fields =
            json!({"workflowType": {"name": workflow_type}, "input": payloads(input), "workflowTaskTimeout": "120s"});
        self.call("StartWorkflowExecution", merged(request::start(id, "raw"), fields));
    }

    fn poll(&self, rpc: &str) -> Value {
        self.call(rpc, json!({"namespace": "default", "taskQueue": {"name": "raw"}, "identity": "worker"}))
    }

    fn respond(&self, rpc: &str, task: &Value, fields: Value) {
        self.call(rpc, merged(json!({"namespace": "default", "taskToken": task["taskToken"]}), fields));
    }

    fn complete(&self, task: &Value, command: Value) {
        self.respond("RespondWorkflowTaskCompleted", task, json!({"commands": [command]}));
    }

    fn history(&self, namespace: &str, id: &str) -> Vec<Value> {
        let page =
            self.call("GetWorkflowExecutionHistory", json!({"namespace": namespace, "execution": {"workflowId": id}}));
        page["history"]["events"].as_array().cloned().unwrap_or_default()
    }

    #[track_caller]
    fn until_event(&self, namespace: &str, id: &str, kind: &str) {
        wait::until_eq(&true, || 0 < count(&self.history(namespace, id), kind));
    }

    fn count(&self, namespace: &str, query: &str) -> Value {
        let counted = self.call("CountWorkflowExecutions", json!({"namespace": namespace, "query": query}));
        json!(counted["count"].as_str().map_or(0, |count| count.parse::<i64>().expect("a number")))
    }

    fn workflow_ids(&self, namespace: &str) -> Vec<String> {
        let listed = self.call("ListWorkflowExecutions", json!({"namespace": namespace}));
        let runs = listed["executions"].as_array().into_iter().flatten();
        let mut ids = Vec::from_iter(runs.filter_map(|run| Some(run["execution"]["workflowId"].as_str()?.to_owned())));
        ids.sort();
        ids
    }
}
