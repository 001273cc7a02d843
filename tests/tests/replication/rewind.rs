//! `meridian rewind`, with workers of the Python SDK. The application is `sdk/python/orders.py`.

use std::{env, thread};

use serde_json::{Value, json};
use tests::{
    cli::{self, Outcome},
    pair::{self, Keep},
    raw::{self, Client},
    request::merged,
    sdk::{Language, Run, Sdk},
    secured,
    server::Server,
    tokens::Issuer,
    wait,
};
use tokio::runtime::Runtime;

/// The clusters `a` and `b`, with a worker on each.
struct Shop {
    sdk: Sdk,
    servers: [Server; 2],
    runtime: Runtime,
    /// The cluster that the test calls.
    called: usize,
}

impl Shop {
    fn open(name: &str) -> Self {
        let servers = pair::start_forwarding_all(name, Keep::OnDisk);
        pair::join(&servers[0], &servers[1]);
        pair::register(&servers[0], "default");
        let shop =
            Self { sdk: Sdk::start(Language::Python), servers, runtime: Runtime::new().expect("a runtime"), called: 0 };
        for (name, server) in ["a", "b"].iter().zip(&shop.servers) {
            wait::until("the namespace", || shop.call_at(server.address(0), "DescribeNamespace", json!({})));
            let worker = json!({"name": name, "address": server.address(0), "queue": "queue"});
            shop.sdk.ask("work_in_shop", worker).expect("a worker");
        }
        shop
    }

    fn address(&self) -> &str {
        self.servers[self.called].address(0)
    }

    fn call_at(&self, address: &str, method: &str, request: Value) -> Result<Value, String> {
        self.runtime.block_on(async {
            let client = Client::connect(address).await.expect("connect");
            let request = merged(json!({"namespace": "default"}), request);
            client.call_with_retries(method, request).await.map_err(|refusal| refusal.to_string())
        })
    }

    #[track_caller]
    fn call(&self, method: &str, request: Value) -> Value {
        self.call_at(self.address(), method, request).unwrap_or_else(|refusal| panic!("{method}: {refusal}"))
    }

    fn meridian(&self, arguments: &[&str]) -> Outcome {
        cli::meridian(&[arguments, &["--address", self.address()]].concat())
    }

    fn rewind(&self, options: &[&str]) -> Outcome {
        self.meridian(&[&["rewind", "default"], options].concat())
    }

    /// Rewinds, and checks that the report says what the plan has said. Returns the plan.
    #[track_caller]
    fn rewind_as_planned(&self, options: &[&str]) -> Value {
        let [plan, report] =
            ["--plan", "--yes"].map(|how| self.rewind(&[options, &[how, "-o", "json"]].concat()).json());
        assert_same_effects(&plan, &report);
        plan
    }

    /// The present time, as `--to` takes it.
    fn now(&self) -> String {
        let plan = self.rewind(&["--to", "0s", "--query", "WorkflowId = 'nobody'", "--plan", "-o", "json"]).json();
        plan["to"].as_str().expect("a time").to_owned()
    }

    fn order(&self, id: &str) -> [Run<'_>; 2] {
        let order = self.sdk.run(self.address(), "queue", id, "Order", json!([]));
        order.until("items", &json!(["reserved"]));
        [order, self.sdk.known(self.address(), &format!("{id}-shipment"))]
    }

    fn shipment(&self, id: &str) -> Run<'_> {
        self.sdk.run(self.address(), "queue", id, "Shipment", json!([[], []]))
    }

    fn terminate(&self, run: &Run<'_>) {
        self.call("TerminateWorkflowExecution", json!({"workflowExecution": {"workflowId": run.id}}));
    }

    fn count(&self, query: &str) -> u64 {
        number(&self.call("CountWorkflowExecutions", json!({"query": query}))["count"])
    }

    fn count_of(&self, status: &str) -> u64 {
        self.count(&format!("ExecutionStatus = '{status}'"))
    }

    /// Runs a batch job on the open workflows of a query, and waits for its end.
    fn batch(&self, job: &str, query: &str, operation: Value) {
        let total = self.count(&format!("{query} AND ExecutionStatus = 'Running'"));
        let request = json!({"jobId": job, "reason": job, "visibilityQuery": query});
        self.call("StartBatchOperation", merged(request, operation));
        until_all(job, total, || {
            number(&self.call("DescribeBatchOperation", json!({"jobId": job}))["completeOperationCount"])
        });
    }

    fn send_to_all(&self, item: &str) {
        let signal = json!({"signal": "send", "input": raw::payloads(&[json!(item)])});
        self.batch(item, "TaskQueue = 'queue'", json!({"signalOperation": signal}));
    }

    /// For how many workflows an activity has run exactly this often.
    fn executions(&self, activity: &str, times: u64) -> u64 {
        number(&self.sdk.ask("executions_in_shop", json!({})).expect("the counts")[activity][times.to_string()])
    }
}

/// A count in JSON. Protobuf writes it as a string, and omits a zero.
fn number(value: &Value) -> u64 {
    value.as_str().map_or_else(|| value.as_u64().unwrap_or(0), |text| text.parse().expect("a number"))
}

/// Waits until a count has reached its total. The deadline applies to each increase.
#[track_caller]
fn until_all(what: &str, total: u64, count: impl Fn() -> u64) {
    let mut seen = 0;
    while seen < total {
        seen = wait::until(&format!("more than {seen} of {total}: {what}"), || {
            Some(count()).filter(|now| seen < *now).ok_or(seen)
        });
        thread::sleep(wait::PAUSE * u32::try_from(total / 50).expect("a small number"));
    }
    assert_eq!(seen, total, "{what}");
}

/// Sends items, and waits until the workflow has handled them.
#[track_caller]
fn send(run: &Run<'_>, items: &[&str]) {
    for item in items {
        run.signal("send", json!([item]));
        wait::until(item, || Some(run.query("items")).filter(|all| last(all) == Some(*item)).ok_or("not handled"));
    }
}

fn last(items: &Value) -> Option<&str> {
    items.as_array()?.last()?.as_str()
}

fn close(runs: &[&Run<'_>]) {
    runs.iter().for_each(|run| run.signal("send", json!(["close"])));
}

#[track_caller]
fn assert_same_effects(plan: &Value, report: &Value) {
    assert_eq!((&plan["state"], &report["state"]), (&json!("planned"), &json!("completed")));
    for part in ["workflows", "activities", "late_starts", "failures"] {
        assert_eq!(plan[part], report[part], "{part}");
    }
    let by_workflow = |report: &Value| {
        let mut details = report["details"].as_array().expect("details").clone();
        details.sort_by_key(|it| it["workflow_id"].to_string());
        details
    };
    assert_eq!(by_workflow(plan), by_workflow(report));
}

/// The counts of a plan or report that are not zero.
fn counts(report: &Value) -> Value {
    let all = report["workflows"].as_object().expect("counts").clone();
    Value::Object(all.into_iter().filter(|(_, count)| *count != 0).collect())
}

/// `REWIND_PARENTS` sets the number of parents.
#[test]
fn terminated_parents_and_their_children_complete_once_after_a_rewind_with_a_failover() {
    let parents: u64 = env::var("REWIND_PARENTS").map_or(50, |text| text.parse().expect("a number"));
    let mut shop = Shop::open("rewind-batch");
    for number in 0..parents {
        shop.sdk.run(shop.address(), "queue", &format!("order-{number}"), "Order", json!([]));
    }
    until_all("reservations", parents, || shop.executions("reserve", 1));
    let to = shop.now();
    shop.send_to_all("pay");
    for activity in ["charge", "label"] {
        until_all(activity, parents, || shop.executions(activity, 1));
    }
    shop.batch("mistake", "WorkflowType = 'Order'", json!({"terminationOperation": {}}));
    until_all("terminations", 2 * parents, || shop.count_of("Terminated"));

    let options = ["--to", &to, "--query", "ExecutionStatus = 'Terminated'", "-o", "json"];
    let plan = shop.rewind(&[&options[..], &["--plan"]].concat()).json();
    assert_eq!(counts(&plan), json!({"affected": 2 * parents, "reset": 2 * parents, "reopened": 2 * parents}));
    // The job is slow enough for the failover to interrupt it.
    let rate = (parents / 10).max(5).to_string();
    let report = thread::scope(|scope| {
        let command = scope.spawn(|| shop.rewind(&[&options[..], &["--yes", "--rate", &rate]].concat()));
        wait::until("a part of the job", || Some(()).filter(|()| 0 < shop.count_of("Running")).ok_or("nothing yet"));
        let _ = shop.meridian(&["failover", "default", "--to", "b"]).ok();
        assert!(!command.is_finished(), "the job has ended before the failover");
        command.join().expect("the command").json()
    });
    assert_same_effects(&plan, &report);

    let named =
        |activity: &str| ["finished", "unfinished"].map(|it| number(&plan["activities"][activity][it])).iter().sum();
    assert_eq!([named("charge"), named("label")], [parents; 2]);
    for activity in ["charge", "label"] {
        until_all(activity, parents, || shop.executions(activity, 2));
    }
    shop.sdk.ask("stop", json!({"name": "a"})).expect("the worker stops");
    shop.servers[0].kill();
    shop.called = 1;
    assert_eq!(shop.rewind(&["--watch", "-o", "json"]).json(), report);
    shop.send_to_all("close");
    until_all("completions", 2 * parents, || shop.count_of("Completed"));
    // Each workflow ID has one run from before the rewind, and none of those has completed.
    assert_eq!([shop.count_of("Terminated"), shop.count("TaskQueue = 'queue'")], [2 * parents, 4 * parents]);
    for number in 0..parents {
        let result = shop.sdk.known(shop.address(), &format!("order-{number}")).result();
        assert_eq!(result, json!([["reserved", "pay"], ["pay"]]), "order-{number}");
    }
    for activity in ["reserve", "charge", "label"] {
        let again: u64 = named(activity);
        assert_eq!([1, 2].map(|times| shop.executions(activity, times)), [parents - again, again], "{activity}");
    }
    #[expect(clippy::print_stdout, reason = "the evidence of a run with many parents")]
    {
        println!("{}", shop.rewind(&["--watch"]).ok());
        println!("executions: {}", shop.sdk.ask("executions_in_shop", json!({})).expect("the counts"));
    }
}

#[test]
fn a_chain_goes_back_to_the_run_that_was_open_and_receives_the_later_inputs() {
    let shop = Shop::open("rewind-chain");
    let [order, shipment] = shop.order("order");
    send(&shipment, &["renew", "before"]);
    let idle = shop.shipment("idle");
    send(&idle, &["before"]);
    let to = shop.now();
    send(&shipment, &["pay", "renew"]);
    shipment.update("note", json!(["update"]));
    send(&shipment, &["after"]);
    shop.terminate(&order);
    wait::until_eq(&2, || shop.count_of("Terminated"));

    assert_eq!(
        counts(&shop.rewind_as_planned(&["--to", &to])),
        json!({"stopped": 2}),
        "the termination stays in force"
    );
    let plan = shop.rewind_as_planned(&["--to", &to, "--reapply-exclude", "termination"]);
    assert_eq!(counts(&plan), json!({"affected": 2, "reset": 2, "reopened": 2}));
    assert_eq!(plan["activities"], json!({"label": {"finished": 1, "unfinished": 0, "scheduled_earlier": 0}}));
    let named = &plan["details"][1];
    assert_eq!(
        (&named["workflow_id"], &named["activities"][0]["activity_type"]),
        (&json!(shipment.id), &json!("label"))
    );
    wait::until("the inputs", || {
        Some(shipment.query("items")).filter(|all| all.as_array().is_some_and(|all| all.len() == 6)).ok_or(())
    });
    // The new cluster repeats the parent close policy and the notifications of all closed runs.
    let _ = shop.meridian(&["failover", "default", "--to", "b"]).ok();
    assert_eq!(counts(&shop.rewind_as_planned(&["--to", &to])), json!({"already_rewound": 2}));
    close(&[&shipment, &order]);
    let mut result = order.result();
    // An SDK may hand a workflow the signals of one task before its updates.
    result[1].as_array_mut().unwrap_or_else(|| panic!("no result"))[2..].sort_by_key(ToString::to_string);
    assert_eq!(result, json!([["reserved"], ["renew", "before", "after", "pay", "renew", "update"]]));
    assert_eq!([shop.executions("label", 2), shop.executions("reserve", 1), shop.count("WorkflowId = 'idle'")], [1; 3]);
}

#[test]
fn a_parent_goes_back_with_a_child_whose_result_it_has_taken() {
    let shop = Shop::open("rewind-children");
    let ([done, its_shipment], [waiting, open_shipment]) = (shop.order("done"), shop.order("waiting"));
    let to = shop.now();
    send(&done, &["gift"]);
    let gift = shop.sdk.known(shop.address(), "done-gift");
    for run in [&its_shipment, &gift, &open_shipment] {
        send(run, &["pay", "wrong"]);
    }
    close(&[&its_shipment, &gift, &done]);
    assert_eq!(done.result(), json!([["reserved", "gift"], ["pay", "wrong"], ["pay", "wrong"]]));

    let plan = shop.rewind_as_planned(&["--to", &to, "-q", "WorkflowType = 'Shipment'", "--reapply-exclude", "signal"]);
    assert_eq!(counts(&plan), json!({"affected": 4, "reset": 3, "reopened": 2, "discarded": 1}));
    assert_eq!(plan["activities"], json!({"label": {"finished": 3, "unfinished": 0, "scheduled_earlier": 0}}));
    // The gift's ID may not be used twice, except after a rewind.
    send(&done, &["gift"]);
    for run in [&its_shipment, &gift, &open_shipment] {
        send(run, &["right"]);
    }
    close(&[&its_shipment, &gift, &done, &open_shipment, &waiting]);
    assert_eq!(done.result(), json!([["reserved", "gift"], ["right"], ["right"]]));
    assert_eq!(waiting.result(), json!([["reserved"], ["right"]]));
    assert_eq!(shop.count("WorkflowId = 'waiting'"), 1, "it still waited for its child");
}

#[test]
fn a_child_that_was_started_later_is_replaced() {
    let shop = Shop::open("rewind-discarded");
    let [order, shipment] = shop.order("order");
    let to = shop.now();
    send(&order, &["gift"]);
    let gift = shop.sdk.known(shop.address(), "order-gift");
    send(&gift, &["lost"]);

    let plan = shop.rewind_as_planned(&["--to", &to, "--late-starts", "terminate"]);
    assert_eq!(number(&plan["workflows"]["discarded"]), 1);
    order.until("items", &json!(["reserved", "gift"]));
    // The new gift has started after the time too, and belongs to a parent that was rewound.
    assert_eq!(shop.rewind_as_planned(&["--to", &to, "--late-starts", "terminate"])["workflows"]["affected"], 0);
    close(&[&shipment, &gift, &order]);
    assert_eq!(order.result(), json!([["reserved", "gift"], [], []]));
    assert_eq!([shop.count_of("Running"), shop.count("WorkflowId = 'order-gift'")], [0, 2]);
}

#[test]
fn workflows_that_started_later_are_listed_restarted_or_terminated() {
    let shop = Shop::open("rewind-late");
    let reused = shop.shipment("reused");
    send(&reused, &["first"]);
    let to = shop.now();
    let [restarted, terminated] = ["restarted", "terminated"].map(|id| shop.shipment(id));
    send(&restarted, &["pay", "renew", "more"]);

    let plan = shop.rewind_as_planned(&["--to", &to]);
    assert_eq!((counts(&plan), &plan["late_starts"]), (json!({"kept": 2}), &json!(["restarted", "terminated"])));
    let plan = shop.rewind_as_planned(&["--to", &to, "-q", "WorkflowId = 'terminated'", "--late-starts", "terminate"]);
    assert_eq!(counts(&plan), json!({"affected": 1, "terminated": 1}));
    assert_eq!(terminated.result(), json!({"failure": "terminated"}));
    let plan = shop.rewind_as_planned(&["--to", &to, "-q", "WorkflowId = 'restarted'", "--late-starts", "restart"]);
    assert_eq!(counts(&plan), json!({"affected": 1, "restarted": 1}));
    close(&[&restarted]);
    assert_eq!((restarted.result(), shop.executions("label", 2)), (json!(["pay", "renew", "more"]), 1));

    // To bring the first workflow back would terminate the second.
    shop.terminate(&reused);
    send(&shop.shipment("reused"), &["second"]);
    for (how, code) in [("--plan", 3), ("--yes", 1)] {
        let refused =
            shop.rewind(&["--to", &to, "-q", "WorkflowId = 'reused' AND ExecutionStatus = 'Terminated'", how]);
        assert_eq!(refused.code, Some(code), "{refused:?}");
        assert!(refused.out.contains("reused: a later workflow has its ID"), "{refused:?}");
    }
    assert_eq!(reused.query("items"), json!(["second"]));
}

#[test]
fn a_split_namespace_is_rewound_in_all_its_shares() {
    const PARENTS: u64 = 12;
    let mut shop = Shop::open("rewind-split");
    let _ = shop.meridian(&["failover", "default", "--to", "b", "--percent", "50"]).ok();
    shop.called = 1;
    let orders = Vec::from_iter((0..PARENTS).map(|number| shop.order(&format!("order-{number}"))));
    let to = shop.now();
    for [order, shipment] in &orders {
        send(shipment, &["pay"]);
        shop.terminate(order);
        assert_eq!(shipment.result(), json!({"failure": "terminated"}));
    }

    let plan = shop.rewind_as_planned(&["--to", &to, "--query", "ExecutionStatus = 'Terminated'"]);
    assert_eq!(counts(&plan), json!({"affected": 2 * PARENTS, "reset": 2 * PARENTS, "reopened": 2 * PARENTS}));
    for [order, shipment] in &orders {
        close(&[shipment, order]);
        assert_eq!(order.result(), json!([["reserved"], ["pay"]]), "{}", order.id);
    }
    assert_eq!(shop.executions("label", 2), PARENTS);
}

#[test]
fn a_job_reaches_the_other_share_without_the_token_of_its_author() {
    const WORKFLOWS: [&str; 2] = ["here", "moved"];
    let issuer = Issuer::new("rewind-keys");
    let [a, b] = secured::pair_with("rewind-secured", None, &issuer.configuration());
    let bearer = |permission: &str| a.environment().and("TEMPORAL_API_KEY", &issuer.token(&[permission]));
    let [admin, writer, reader] = ["temporal-system:admin", "default:write", "default:read"].map(bearer);
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);
    let words = |line: &'_ str| Vec::from_iter(line.split(' ').chain(["--address", a.address()]).map(String::from));
    let meridian = |who, line: &str| cli::meridian_with(who, &Vec::from_iter(words(line).iter().map(String::as_str)));
    let temporal =
        |line: &str| cli::temporal_with(&writer, &Vec::from_iter(words(line).iter().map(String::as_str))).ok();
    let _ = meridian(&admin, "failover default --to b --prefix moved").ok();
    WORKFLOWS.iter().for_each(|id| drop(temporal(&format!("workflow start --type T --task-queue q -w {id}"))));
    let to = meridian(&reader, "rewind default --to 0s --plan -o json").json()["to"].take();
    WORKFLOWS.iter().for_each(|id| drop(temporal(&format!("workflow terminate -w {id}"))));

    let rewind = format!("rewind default --to {} --reapply-exclude termination -o json", to.as_str().expect("a time"));
    let plan = meridian(&reader, &format!("{rewind} --plan")).json();
    assert_eq!(counts(&plan), json!({"affected": 2, "reset": 2, "reopened": 2}));
    assert!(meridian(&reader, &format!("{rewind} --yes")).refused().contains("requires the role write"));
    assert_same_effects(&plan, &meridian(&writer, &format!("{rewind} --yes")).json());
    for id in WORKFLOWS {
        assert!(temporal(&format!("workflow describe -w {id} -o json")).contains("STATUS_RUNNING"), "{id}");
    }
}

#[test]
fn a_job_survives_a_crash_and_a_stopped_one_is_completed_by_the_same_command() {
    const PARENTS: u64 = 30;
    let mut shop = Shop::open("rewind-crash");
    (0..PARENTS).for_each(|number| drop(shop.order(&format!("order-{number}"))));
    let to = shop.now();
    shop.send_to_all("item");
    // The query no longer finds a run once it has been reset.
    let options = ["--to", &to, "--query", "ExecutionStatus = 'Running'"];
    let address = shop.address().to_owned();
    let slowly = [&["rewind", "default", "--yes", "--rate", "2", "--address", &address], &options[..]].concat();
    let stopped = thread::scope(|scope| {
        let command = scope.spawn(|| cli::meridian(&slowly));
        wait::until("a part of the job", || Some(()).filter(|()| 0 < shop.count_of("Terminated")).ok_or("nothing yet"));
        shop.servers[0].kill();
        shop.servers[0].restart();
        let job = wait::until("the job", || {
            Some(shop.call("ListBatchOperations", json!({}))["operationInfo"][0]["jobId"].clone())
                .filter(Value::is_string)
                .ok_or(())
        });
        wait::until("a checkpoint", || {
            let described = shop.call("DescribeBatchOperation", json!({"jobId": job}));
            Some(()).filter(|()| 0 < number(&described["completeOperationCount"])).ok_or(described)
        });
        let second = shop.rewind(&[&options[..], &["--yes"]].concat()).refused();
        assert!(second.contains("a namespace runs one batch job at a time"), "{second}");
        assert_eq!(shop.rewind(&["--stop", "-o", "json"]).json()["state"], "stopped");
        command.join().expect("the command")
    });
    assert!(stopped.refused().contains(&format!("the same command with --to {to} does the rest")));

    let report = shop.rewind(&[&options[..], &["--yes", "-o", "json"]].concat()).json();
    assert!(0 < number(&report["workflows"]["already_rewound"]), "{report}");
    assert_eq!([shop.count_of("Terminated"), shop.count_of("Running")], [2 * PARENTS; 2], "each was reset once");
    shop.send_to_all("close");
    for number in 0..PARENTS {
        let result = shop.sdk.known(shop.address(), &format!("order-{number}")).result();
        assert_eq!(result, json!([["reserved", "item"], ["item"]]), "order-{number}");
    }
}

#[test]
fn bad_input_is_refused_by_name_and_nothing_happens_without_a_confirmation() {
    let shop = Shop::open("rewind-input");
    let run = shop.shipment("one");
    let to = shop.now();
    shop.terminate(&run);
    let undo = "--reapply-exclude=termination";
    for (options, expected) in [
        (&["--to", &to, undo][..], "nothing was changed (use --yes to skip the prompt)"),
        (&["--to", &to, undo, "-o", "json"], "cannot prompt with --output json"),
        (&[], "--to <TIME>"),
        (&["--to", "noon"], "invalid value 'noon' for '--to <TIME>'"),
        (&["--to", "2200-01-01T00:00:00Z"], "--to 2200-01-01T00:00:00Z is in the future"),
        (&["--to", "1900-01-01T00:00:00Z"], "rewind.to must be after 1970"),
        (&["--to", &to, "--query", "Colour = 'red'"], "rewind.query: "),
        (
            &["--to", &to, "--query", "WorkflowId = 'one' ORDER BY StartTime", "--yes"],
            "rewind.query must have neither GROUP BY nor ORDER BY",
        ),
        (&["--to", &to, undo, "--reason", "", "--yes"], "reason is not set"),
        (&["--watch"], "namespace default has had no rewind"),
        (&["--stop", "--job-id", "other"], "there is no rewind with the job ID other"),
    ] {
        let refusal = shop.rewind(options).refused();
        assert!(refusal.contains(expected), "{options:?}: {refusal}");
    }
    assert_eq!(shop.count_of("Running"), 0);
}
