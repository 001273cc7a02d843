//! Worker versioning with whole servers: real SDKs during a failover, and the published CLI.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{
    apart::Apart,
    cli::{self, Outcome},
    pages,
    pair::{self, Keep},
    sdk::{Language, Run, Sdk},
    server::Server,
    wait,
};

const END_RAMP: &str = "worker deployment set-ramping-version --deployment-name shop --delete --yes";

fn temporal(address: &str, command: &str) -> Outcome {
    cli::temporal(address, &command.split(' ').collect::<Vec<_>>())
}

/// Runs a command on one build of the deployment.
fn on_build(address: &str, build: &str, command: &str) -> Outcome {
    temporal(address, &format!("worker deployment {command} --deployment-name shop --build-id {build}"))
}

fn get(address: &str, path: &str) -> Value {
    let (_, body) = pages::ask(&pages::http(address), "GET", &format!("/api/v1/namespaces/default/{path}"), &[], "");
    serde_json::from_str(&body).expect("JSON")
}

/// Starts a worker, and waits until the cluster at `active` has registered both its queues.
fn deploy(sdk: &Sdk, build: &str, address: &str, active: &str) {
    sdk.ask("deploy", json!({"name": build, "address": address, "queue": "shop"})).expect("start a worker");
    wait::until("the version to poll", || {
        let seen = on_build(active, build, "describe-version");
        if seen.out.contains("workflow") && seen.out.contains("activity") { Ok(()) } else { Err(seen) }
    });
}

/// The builds that completed the workflow tasks of a run.
fn builds_of(address: &str, run: &Run<'_>) -> Vec<String> {
    let page = get(address, &format!("workflows/{}/history", run.id));
    let build = |event: &Value| {
        event["workflowTaskCompletedEventAttributes"]["deploymentVersion"]["buildId"].as_str().map(str::to_owned)
    };
    page["history"]["events"].as_array().into_iter().flatten().filter_map(build).collect()
}

/// Waits until a run is waiting for its signal. Returns the build on which it started.
fn until_waiting(address: &str, run: &Run<'_>) -> String {
    wait::until("the first activity", || match builds_of(address, run) {
        builds if 2 <= builds.len() => Ok(builds[0].clone()),
        builds => Err(builds),
    })
}

fn finish(run: &Run<'_>) -> Value {
    run.signal("go", json!([]));
    run.result()
}

fn a_rollout_continues_in_the_other_cluster(language: Language) {
    let (server, sdk) = (Server::meridian(&format!("rollout-{language:?}"), 2, &[]), Sdk::start(language));
    let (a, b) = (server.address(0), server.address(1));
    deploy(&sdk, "old", a, a);
    deploy(&sdk, "new", b, a);
    let _ = on_build(a, "old", "set-current-version --yes").ok();
    let mut pinned = Vec::new();
    // Workflow ids determine which runs are in a ramp, so these numbers are deterministic.
    let mut on_new = |stage: &str| {
        let runs: Vec<_> = (0..20).map(|n| sdk.run(a, "shop", &format!("{stage}-{n}"), "Stays", json!([]))).collect();
        pinned.extend(runs.into_iter().map(|run| (until_waiting(a, &run), run)));
        pinned.iter().rev().take(20).filter(|(build, _)| build == "new").count()
    };
    let ramp =
        |percentage: u32| on_build(a, "new", &format!("set-ramping-version --yes --percentage {percentage}")).ok();
    let forth = sdk.run(a, "shop", "forth", "Moves", json!([]));
    assert_eq!(until_waiting(a, &forth), "old");

    ramp(10);
    assert!((1..=5).contains(&on_new("tenth")));
    ramp(50);
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--address", a]).ok();
    wait::until_eq(&Some(50.0), || {
        get(b, "worker-deployments/shop")["workerDeploymentInfo"]["routingConfig"]["rampingVersionPercentage"].as_f64()
    });
    assert!((6..=14).contains(&on_new("half")));
    ramp(100);
    assert_eq!(on_new("all"), 20);
    assert_eq!(finish(&forth), json!(["old", "new"]));
    let back = sdk.run(a, "shop", "back", "Moves", json!([]));
    assert_eq!(until_waiting(a, &back), "new");
    let _ = temporal(a, END_RAMP).ok();
    assert_eq!(on_new("none"), 0);
    assert_eq!(finish(&back), json!(["new", "old"]));
    assert!(on_build(a, "new", "delete-version").refused().contains("draining"));

    pinned.iter().for_each(|(_, run)| run.signal("go", json!([])));
    for (build, run) in &pinned {
        assert_eq!(run.result(), json!([build, build]), "{}", run.id);
        assert_eq!(BTreeSet::from_iter(builds_of(a, run)), [build.clone()].into(), "{}", run.id);
    }
    wait::until_eq(&true, || cli::meridian(&["replication", "verify", "default", "--address", a]).success);
}

#[test]
fn python_workers_are_rolled_out() {
    a_rollout_continues_in_the_other_cluster(Language::Python);
}

#[test]
fn typescript_workers_are_rolled_out() {
    a_rollout_continues_in_the_other_cluster(Language::TypeScript);
}

#[test]
fn go_workers_are_rolled_out() {
    a_rollout_continues_in_the_other_cluster(Language::Go);
}

#[test]
fn an_operator_rescues_runs_whose_workers_are_gone_from_queues_on_two_hosts() {
    let services = ["frontend", "history", "matching", "matching", "worker"];
    let cluster = Apart::start("rollout-hosts", scratch_postgres::shared(), &services);
    let (address, sdk) = (&cluster.addresses()[0], Sdk::start(Language::Go));
    let _ = temporal(address, "operator namespace create -n default").ok();
    deploy(&sdk, "old", address, address);
    deploy(&sdk, "new", address, address);
    let runs: Vec<_> = (0..8).map(|n| sdk.run(address, "shop", &format!("run-{n}"), "Stays", json!([]))).collect();
    let _ = on_build(address, "old", "set-current-version --yes").ok();
    for run in &runs {
        wait::until_eq(&true, || {
            temporal(address, &format!("workflow show -w {}", run.id)).out.contains("ActivityTaskCompleted")
        });
        assert!(temporal(address, &format!("workflow stack -w {}", run.id)).ok().contains("rollout.go"));
    }
    sdk.ask("stop", json!({"name": "old"})).expect("stop a worker");
    runs.iter().for_each(|run| run.signal("go", json!([])));
    let pin = "--versioning-override-behavior pinned --versioning-override-deployment-name shop --versioning-override-build-id new";
    let _ = temporal(
        address,
        &format!("workflow update-options --yes --query TemporalWorkerDeploymentVersion='shop:old' {pin}"),
    )
    .ok();
    for run in &runs {
        assert_eq!(run.result(), json!(["old", "new"]));
    }
}

#[test]
fn a_cluster_that_was_away_learns_of_a_rollout_and_keeps_it() {
    let [mut a, mut b] = pair::start("rollout-away", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "default");
    b.kill();
    let _ = on_build(a.address(0), "first", "set-current-version --yes --allow-no-pollers").ok();
    let knows = |b: &Server| {
        temporal(b.address(0), "worker deployment list --grpc-meta xdc-redirection=false").out.contains("first")
    };
    b.restart();
    wait::until_eq(&true, || knows(&b));
    a.kill();
    b.kill();
    b.restart();
    assert!(knows(&b));
}

#[test]
fn the_commands_for_workers_and_task_queues() {
    let (server, sdk) = (Server::meridian("worker-commands", 1, &[]), Sdk::start(Language::Python));
    let address = server.address(0);
    let says = |command: &str, expected: &str| {
        let said = temporal(address, command).ok();
        assert!(said.contains(expected), "{command}: {said}");
    };
    says("worker deployment create --name shop", "");
    let _ = on_build(address, "spare", "set-ramping-version --yes --allow-no-pollers --percentage 5").ok();
    let _ = on_build(address, "spare", "update-version-metadata --metadata commit=1").ok();
    assert!(on_build(address, "spare", "describe-version").ok().contains("commit"));
    let _ = temporal(address, END_RAMP).ok();
    says("worker deployment manager-identity set --deployment-name shop --manager-identity pipeline --yes", "");
    says("worker deployment describe --name shop", "pipeline");
    assert!(on_build(address, "spare", "set-current-version --yes").refused().contains("pipeline"));
    says("worker deployment manager-identity unset --deployment-name shop --yes", "");
    for command in ["create-version", "update-version-compute-config"] {
        let lambda =
            "--aws-lambda-function-arn f --aws-lambda-assume-role-arn r --aws-lambda-assume-role-external-id e";
        let refusal = on_build(address, "spare", &format!("{command} {lambda}")).refused();
        assert!(refusal.contains("this server supports none"), "{refusal}");
    }
    let _ = on_build(address, "spare", "delete-version --skip-drainage").ok();
    says("worker deployment delete --name shop", "");
    assert!(!temporal(address, "worker deployment list").ok().contains("shop"));

    deploy(&sdk, "live", address, address);
    let key = wait::until("the worker's report", || {
        get(address, "workers")["workers"][0]["workerInstanceKey"].as_str().map(str::to_owned).ok_or(())
    });
    says("worker list --query BuildId='live'", &key);
    says("worker count --query TaskQueue='shop'", "1");
    says(&format!("worker describe --worker-instance-key {key}"), "python");

    let queue = "--task-queue shop --task-queue-type activity";
    says(&format!("task-queue config set {queue} --queue-rps-limit 17 --fairness-key-weight gold=3"), "");
    says(&format!("task-queue config get {queue}"), "17");
    says("task-queue describe --task-queue shop --select-all-active", "shop:live");
    says("task-queue list-partition --task-queue shop", "shop");
    for old in [
        "get-build-ids",
        "get-build-id-reachability --build-id 1",
        "update-build-ids add-new-default --build-id 1",
        "versioning get-rules",
    ] {
        let refusal = temporal(address, &format!("task-queue {old} --task-queue shop")).refused();
        assert!(refusal.contains("Use worker deployments"), "{refusal}");
    }
}
