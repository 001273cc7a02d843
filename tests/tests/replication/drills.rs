//! Operator drills: failovers and failbacks, the evidence that they leave, and notifications.

use std::{
    fs,
    process::Command,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use tests::{
    cli::{self, Outcome},
    hook::{self, Posted},
    pair::{self, Keep},
    process::Process,
    provision,
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

fn ask(server: &Server, arguments: &str) -> Outcome {
    let words: Vec<&str> = arguments.split(' ').collect();
    cli::meridian(&[&words[..], &["--address", server.address(0)]].concat())
}

fn active(server: &Server, namespace: &str) -> Value {
    let status = ask(server, "status -o json").json();
    let all = status["namespaces"].as_array().expect("namespaces").clone();
    all.into_iter().find(|known| known["name"] == namespace).map_or(Value::Null, |known| known["active"].clone())
}

#[test]
fn a_drill_fails_namespaces_over_and_back_and_leaves_evidence() {
    let [a, b] = pair::start("drills", Keep::InMemory);
    pair::join(&a, &b);
    pair::register(&a, "default");
    pair::register(&a, "shop");
    let sdk = Sdk::start(Language::Python);
    sdk.work("worker", a.address(0), "q");
    sdk.work("elsewhere", b.address(0), "q");

    let drill = "drill run default --to b --stay 1s --workers q --reason audit --approved-by lead -o json";
    let passed = ask(&a, drill).json();
    let trial = &passed["namespaces"][0];
    assert_eq!([&passed["state"], &passed["approved_by"], &trial["home"]], ["passed", "lead", "a"], "{passed}");
    assert_eq!([&trial["there"]["to"], &trial["back"]["to"]], ["b", "a"], "{passed}");
    let counted = |count: &str| trial["signals"][count].as_u64().expect("a count");
    assert!(counted("acknowledged") > 0, "{passed}");
    assert_eq!([counted("lost"), counted("doubled")], [0, 0], "{passed}");
    assert_eq!(trial["there"]["workers"][0]["task_queue"], "q", "{passed}");

    // The other cluster has the same evidence.
    let id = passed["id"].as_str().expect("an id");
    assert_eq!(ask(&b, &format!("drill show {id} -o json")).json(), passed);
    let page = provision::scratch("drill-page").join("drill.html");
    let _ = ask(&a, &format!("drill show {id} --html {}", page.display())).ok();
    let page = fs::read_to_string(page).expect("a page");
    assert!(
        ["approved by lead", "failover from a to b", r#"data-cluster="b""#].iter().all(|it| page.contains(it)),
        "{page}"
    );

    let several = ask(&a, "drill run default shop --to b --waves 2 --stay 0 --forced --every 1s --times 2 -o json");
    assert!(several.success, "{several:?}");
    let drills = ask(&b, "drill list -o json").json();
    let states: Vec<_> = drills["drills"].as_array().expect("drills").iter().map(|drill| &drill["state"]).collect();
    assert_eq!(states, ["passed", "passed", "passed"], "{drills}");
    assert_eq!([active(&b, "default"), active(&b, "shop")], [json!("a"), json!("a")]);
}

#[test]
fn a_drill_that_is_aborted_leaves_everything_where_it_was() {
    let [a, b] = pair::start("aborted-drill", Keep::InMemory);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let begin = |name: &str| {
        let mut command = Command::new(provision::meridian());
        command.args("drill run shop --to b --stay 1h --address".split(' ')).arg(a.address(0));
        Process::start(command, &provision::scratch(name).join("log"), false)
    };
    let latest = || ask(&b, "drill list -o json").json()["drills"][0].clone();
    let id = || latest()["id"].as_str().expect("an id").to_owned();

    let mut drill = begin("aborted-drill-log");
    wait::until_eq(&json!("b"), || active(&b, "shop"));
    let _ = ask(&b, &format!("drill abort {}", id())).ok();
    assert_eq!([latest()["state"].clone(), active(&b, "shop")], [json!("aborted"), json!("a")]);
    let ended = wait::until("the command to end", || drill.ended().ok_or("it runs"));
    assert!(!ended.success(), "it did not pass");
    let again = ask(&b, &format!("drill abort {}", id())).refused();
    assert!(again.contains("has already ended"), "{again}");

    // The process that runs the drill is gone, so the abort command finishes the job.
    let mut killed = begin("killed-drill-log");
    wait::until_eq(&json!("b"), || active(&b, "shop"));
    killed.kill();
    let _ = ask(&a, &format!("drill abort {}", id())).ok();
    assert_eq!([latest()["state"].clone(), active(&b, "shop")], [json!("aborted"), json!("a")]);
}

#[test]
fn failovers_and_failed_drills_send_notifications() {
    let posted: Arc<Mutex<Vec<Posted>>> = Arc::default();
    let taken = posted.clone();
    // The webhook rejects the first message.
    let address = hook::start(move |message| {
        let mut taken = taken.lock().expect("no panic here");
        taken.push(message);
        (if taken.len() == 1 { 500 } else { 200 }, "{}".to_owned())
    });
    let folder = provision::scratch("notifications");
    let (secret, file) = (folder.join("secret"), folder.join("messages"));
    fs::write(&secret, "a secret\n").expect("write the secret");
    let url = format!("{{url: 'http://{address}/hook', secretFile: '{}'}}", secret.display());
    let command = format!("{{command: [sh, -c, 'cat >> {}']}}", file.display());
    let [a, b] = pair::start_with_global("notified", Keep::InMemory, &format!("notifications: [{url}, {command}]"));
    pair::join(&a, &b);
    pair::register(&a, "shop");
    wait::until_eq(&json!("a"), || active(&b, "shop"));

    let _ = ask(&a, "failover shop --to b").ok();
    let received = |count: usize| {
        wait::until("messages", || {
            let posted = posted.lock().expect("no panic here").clone();
            if posted.len() == count { Ok(posted) } else { Err(posted) }
        })
    };
    let [first, again] = &received(2)[..] else { panic!("two") };
    let message: Value = serde_json::from_str(&again.body).expect("JSON");
    assert_eq!([&message["event"], &message["from"], &message["to"]], ["moved", "a", "b"], "{message}");
    assert_eq!(message["text"], "Namespace shop was moved from a to b.");
    assert_eq!((&first.body, &first.headers["webhook-id"]), (&again.body, &again.headers["webhook-id"]));
    assert!(again.headers["webhook-signature"].starts_with("v1,"), "{again:?}");

    let refused = ask(&b, "drill run shop --to a --workers nobody").refused();
    assert!(refused.contains("the drill did not pass"), "{refused}");
    let message: Value = serde_json::from_str(&received(3)[2].body).expect("JSON");
    assert_eq!(message["event"], "drill-failed", "{message}");
    assert!(message["why"].as_str().expect("a reason").contains("workers of nobody: 0 at b, 0 at a"), "{message}");
    wait::until_eq(&2, || fs::read_to_string(&file).unwrap_or_default().matches("\"event\"").count());
}

#[test]
fn the_servers_run_scheduled_drills_and_end_one_whose_process_was_lost() {
    let [a, mut b] = pair::start("scheduled-drills", Keep::OnDisk);
    pair::join(&a, &b);
    ["shop", "bank"].iter().for_each(|name| pair::register(&a, name));
    wait::until("b to be ready", || {
        Some(ask(&b, "evacuate a --plan -n bank")).filter(|it| it.success).ok_or("not yet")
    });
    assert!(ask(&b, "drill schedule bad shop --to c").refused().contains("plan.to_cluster: there is no cluster \"c\""));
    let _ = ask(&b, "drill schedule twice --evacuate a --stay 0 --every 1s --times 2").ok();
    let schedule = |server: &Server| ask(server, "drill schedules -o json").json()["schedules"][0].clone();
    wait::until_eq(&json!(2), || schedule(&a)["ended"].clone());
    let twice = schedule(&a);
    assert_eq!(
        [&twice["last_result"], &twice["next"], &twice["cluster"]],
        [&json!("passed"), &Value::Null, &json!("b")]
    );
    let evidence = ask(&a, &format!("drill show {} -o json", twice["last_drill"].as_str().expect("an id"))).json();
    assert_eq!([&evidence["evacuated"], &evidence["namespaces"][1]["there"]["to"]], ["a", "b"], "{evidence}");
    let _ = ask(&a, "drill unschedule twice").ok();
    wait::until_eq(&Value::Null, || schedule(&b));

    let _ = ask(&b, "drill schedule long --evacuate a -n shop --stay 1h").ok();
    wait::until_eq(&json!("b"), || active(&a, "shop"));
    b.kill();
    b.restart();
    wait::until_eq(&json!("the process that ran it was lost"), || schedule(&b)["last_result"].clone());
    assert_eq!([active(&a, "shop"), active(&a, "bank")], [json!("a"), json!("a")]);
    wait::until_eq(&Some(0), || ask(&b, "status --exit-code").code);
}
