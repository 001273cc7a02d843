//! Two clusters from the example files, joined as an operator would, and what our CLI reports about them.

use std::fs;

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    provision,
    raw::Client,
    request::{self, merged},
    server::Server,
    wait,
};
use tonic::Code;

fn names(listed: &Value) -> Vec<String> {
    let rows = listed.as_array().cloned().unwrap_or_default();
    let mut names: Vec<_> = rows.iter().map(|row| row["clusterName"].as_str().unwrap_or_default().to_owned()).collect();
    names.sort();
    names
}

#[test]
fn example_files_make_two_clusters_that_join_and_part() {
    let [a, b] = pair::start("joined", Keep::OnDisk);
    pair::join(&a, &b);
    for server in [&a, &b] {
        wait::until_eq(&vec!["a".to_owned(), "b".to_owned()], || {
            names(&cli::temporal(server.address(0), &["operator", "cluster", "list", "-o", "json"]).json())
        });
    }
    let create = [
        "operator",
        "namespace",
        "create",
        "-n",
        "orders",
        "--global",
        "--cluster",
        "a",
        "--cluster",
        "b",
        "--active-cluster",
        "a",
    ];
    let _ = cli::temporal(a.address(0), &create).ok();
    let describe = ["operator", "namespace", "describe", "-n", "orders", "-o", "json"];
    let described = wait::until("the namespace on b", || {
        let outcome = cli::temporal(b.address(0), &describe);
        if outcome.success { Ok(outcome.json()) } else { Err(outcome.err) }
    });
    assert_eq!(described["failoverVersion"], "1");
    assert_eq!(described["replicationConfig"]["activeClusterName"], "a");

    let update = ["operator", "namespace", "update", "-n", "orders", "--active-cluster", "b"];
    let _ = cli::temporal(b.address(0), &update).ok();
    for server in [&a, &b] {
        wait::until_eq(&json!("2"), || cli::temporal(server.address(0), &describe).json()["failoverVersion"].clone());
    }

    let used = cli::temporal(a.address(0), &["operator", "cluster", "remove", "--name", "b"]).refused();
    assert!(used.contains("orders"), "the namespace that still needs it is named: {used}");
    let unknown = cli::temporal(a.address(0), &["operator", "cluster", "remove", "--name", "z"]);
    let _ = unknown.refused();
}

/// The name is free immediately, and no cluster keeps any of the runs.
#[tokio::test]
async fn a_deleted_namespace_is_gone_from_every_cluster() {
    let servers = pair::start("deleted", Keep::OnDisk);
    pair::join(&servers[0], &servers[1]);
    let [a, b] = [Client::connect(servers[0].address(0)).await, Client::connect(servers[1].address(0)).await]
        .map(|client| client.expect("connect").without_redirection());
    let register = json!({
        "namespace": "orders", "isGlobalNamespace": true, "workflowExecutionRetentionPeriod": "86400s",
        "activeClusterName": "a", "clusters": [{"clusterName": "a"}, {"clusterName": "b"}],
    });
    a.call_with_retries("RegisterNamespace", register.clone()).await.expect("a namespace");
    let until_counted = async |client: &Client, count: &str| {
        wait::until_async(count, async || {
            let counted = client.call("CountWorkflowExecutions", json!({"namespace": "orders"})).await;
            let counted = counted.map_err(|refusal| refusal.to_string())?;
            // JSON omits a zero.
            if counted["count"].as_str().unwrap_or("0") == count { Ok(()) } else { Err(counted.to_string()) }
        })
        .await;
    };
    for number in 0..50 {
        let start = merged(request::start(&format!("order-{number}"), "q"), json!({"namespace": "orders"}));
        a.call_with_retries("StartWorkflowExecution", start).await.expect("it starts");
    }
    until_counted(&b, "50").await;

    let at_once = json!({"namespace": "orders", "namespaceDeleteDelay": "0s"});
    let refusal = b.call("DeleteNamespace", at_once.clone()).await.expect_err("it is active in a");
    assert!(refusal.message.contains("active in cluster a"), "{refusal}");
    let deleted = a.call("DeleteNamespace", at_once).await.expect("it is deleted");
    for client in [&a, &b] {
        wait::until_async("the end of every run", async || {
            let runs = json!({"namespace": deleted["deletedNamespace"], "execution": {"workflowId": "order-49"}});
            let left = client.call("DescribeMutableState", runs).await;
            match left {
                Err(refusal) if refusal.code == Code::NotFound && refusal.message.contains("order-49") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
    // A new namespace with the same name is unrelated.
    wait::until_async("the name", async || a.call("RegisterNamespace", register.clone()).await).await;
    until_counted(&b, "0").await;
}

/// The setting is replicated, so it still holds where the namespace is active after the loss of its first cluster.
#[tokio::test]
async fn a_protected_namespace_is_not_deleted_even_after_the_loss_of_a_region() {
    let [mut a, b] = pair::start("protected", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "orders");
    let unknown = cli::meridian_at(a.address(0), "protect orders bank").refused();
    assert!(unknown.contains("there is no namespace bank"), "{unknown}");
    let is_protected = |server: &Server| {
        let listed = cli::meridian_at(server.address(0), "protect -o json").json();
        let mut all = listed["namespaces"].as_array().into_iter().flatten();
        all.any(|it| it["namespace"] == "orders" && it["protected"] == true)
    };
    assert!(!is_protected(&a), "a refused command changes nothing");
    assert_eq!(cli::meridian_at(a.address(0), "protect orders").ok().trim(), "NAMESPACE  PROTECTED\norders     yes");
    wait::until_eq(&true, || is_protected(&b));

    a.kill();
    let _ = cli::meridian_at(b.address(0), "failover orders --to b --force --yes").ok();
    let client = Client::connect(b.address(0)).await.expect("connect").without_redirection();
    let delete = json!({"namespace": "orders"});
    let mark = json!({"namespace": "orders", "updateInfo": {"state": "NAMESPACE_STATE_DELETED"}});
    for (method, request) in [("DeleteNamespace", delete.clone()), ("UpdateNamespace", mark)] {
        let refusal = client.call(method, request).await.expect_err(method);
        assert_eq!(refusal.code, Code::FailedPrecondition, "{refusal}");
        assert!(refusal.message.contains("namespace orders is protected from deletion"), "{refusal}");
    }

    let _ = cli::meridian_at(b.address(0), "unprotect orders").ok();
    client.call("DeleteNamespace", delete).await.expect("it is deleted");
}

#[tokio::test]
async fn the_dynamic_configuration_protects_a_namespace_by_name_and_by_id() {
    let file = provision::scratch("listed-settings").join("settings.yaml");
    fs::write(&file, "worker.protectedNamespaces: [{value: [orders]}]").expect("write settings");
    let server =
        pair::alone("listed", Keep::InMemory, &format!("dynamicConfigClient: {{filepath: {}}}", file.display()));
    let client = Client::connect(server.address(0)).await.expect("connect");
    for name in ["orders", "scratch"] {
        let register = json!({"namespace": name, "workflowExecutionRetentionPeriod": "86400s"});
        client.call_with_retries("RegisterNamespace", register).await.expect("a namespace");
    }
    let described = client.call("DescribeNamespace", json!({"namespace": "orders"})).await.expect("it exists");
    for request in
        [json!({"namespace": "orders"}), json!({"namespace": "", "namespaceId": described["namespaceInfo"]["id"]})]
    {
        let refusal = client.call("DeleteNamespace", request).await.expect_err("it is protected");
        assert_eq!(refusal.code, Code::FailedPrecondition, "{refusal}");
        assert_eq!(refusal.message, "namespace orders is protected from deletion");
    }
    client.call("DeleteNamespace", json!({"namespace": "scratch"})).await.expect("another namespace is deleted");
}

/// A workflow in a namespace that is active in one cluster has a child in a namespace that is active in the other. Then
/// both namespaces fail over, and the child completes.
#[tokio::test]
async fn a_child_in_a_namespace_that_is_active_in_the_other_cluster() {
    let file = provision::scratch("abroad-settings").join("settings.yaml");
    fs::write(&file, "system.enableCrossNamespaceCommands: [{value: true}]").expect("write settings");
    let more = format!("dynamicConfigClient: {{filepath: {}}}", file.display());
    let servers = pair::start_with("abroad", Keep::InMemory, &more);
    pair::join(&servers[0], &servers[1]);
    let mut clients = Vec::new();
    for server in &servers {
        clients.push(Client::connect(server.address(0)).await.expect("connect").without_redirection());
    }
    for (name, active) in [("orders", "a"), ("bills", "b")] {
        let request = json!({
            "namespace": name, "isGlobalNamespace": true, "workflowExecutionRetentionPeriod": "86400s",
            "activeClusterName": active, "clusters": [{"clusterName": "a"}, {"clusterName": "b"}],
        });
        clients[usize::from(active == "b")].call_with_retries("RegisterNamespace", request).await.expect("a namespace");
        for client in &clients {
            wait::until_async(name, async || {
                let count = client.call("CountWorkflowExecutions", json!({"namespace": name})).await;
                count.map_err(|refusal| refusal.to_string())
            })
            .await;
        }
    }
    let work = async |client: &Client, namespace: &str, commands: Value| {
        let poll = json!({"namespace": namespace, "taskQueue": {"name": "q"}, "identity": "worker"});
        let task = client.call_with_retries("PollWorkflowTaskQueue", poll).await.expect("a task");
        let done = json!({"namespace": namespace, "taskToken": task["taskToken"], "commands": commands});
        client.call_with_retries("RespondWorkflowTaskCompleted", done).await.expect("the task is completed");
    };
    let start = json!({
        "namespace": "orders", "workflowId": "parent", "workflowType": {"name": "T"}, "taskQueue": {"name": "q"},
        "requestId": "start",
    });
    clients[0].call_with_retries("StartWorkflowExecution", start).await.expect("the parent starts");
    let child = request::command::child("child", "q", json!({"namespace": "bills"}));
    work(&clients[0], "orders", json!([child])).await;
    // The parent learns that the child has started.
    work(&clients[0], "orders", json!([])).await;

    for (name, to) in [("orders", "b"), ("bills", "a")] {
        let _ = cli::meridian(&["failover", name, "--to", to, "--address", servers[0].address(0)]).ok();
    }
    work(&clients[0], "bills", json!([request::command::complete()])).await;
    // The parent learns that the child has completed.
    work(&clients[1], "orders", json!([request::command::complete()])).await;
    let history = json!({"namespace": "orders", "execution": {"workflowId": "parent"}});
    for client in &clients {
        wait::until_async("the end in both clusters", async || {
            let events =
                client.call("GetWorkflowExecutionHistory", history.clone()).await.map_err(|it| it.to_string())?;
            let kinds: Vec<_> = events["history"]["events"].as_array().into_iter().flatten().collect();
            let has = |kind: &str| kinds.iter().filter(|event| event["eventType"] == kind).count();
            let seen =
                (has("EVENT_TYPE_CHILD_WORKFLOW_EXECUTION_COMPLETED"), has("EVENT_TYPE_WORKFLOW_EXECUTION_COMPLETED"));
            if seen == (1, 1) { Ok(()) } else { Err(events.to_string()) }
        })
        .await;
    }
}

/// Both clusters have a namespace `default` before they are joined, which is common.
#[test]
fn a_name_of_two_namespaces_is_not_shared() {
    let [a, mut b] = pair::start("same-name", Keep::OnDisk);
    let on = |server: &Server, change: &[&str]| {
        cli::temporal(server.address(0), &[&["operator", "namespace"], change, &["-n", "default"]].concat())
    };
    let id = |server: &Server| on(server, &["describe", "-o", "json"]).json()["namespaceInfo"]["id"].to_string();
    for server in [&a, &b] {
        let _ = on(server, &["create"]).ok();
    }
    pair::join(&a, &b);
    let _ = on(&a, &["update", "--promote-global"]).ok();
    let share = ["update", "--cluster", "a", "--cluster", "b"];
    let ids = [&a, &b].map(|server| id(server).trim_matches('"').to_owned());
    let check = |refusal: &str| assert!(ids.iter().all(|id| refusal.contains(id)), "{ids:?} are named: {refusal}");
    check(&on(&a, &share).refused());

    // While the other cluster is down, the collision cannot be detected.
    b.kill();
    let _ = on(&a, &share).ok();
    b.restart();
    let collisions = |server: &Server| {
        let status = cli::meridian(&["status", "--address", server.address(0), "--output", "json"]).json();
        status["collisions"].as_array().cloned().unwrap_or_default()
    };
    for server in [&a, &b] {
        let found = wait::until("the collision", || collisions(server).pop().ok_or("nothing is wrong"));
        assert_eq!([&found["id"], &found["other_id"]], [&json!(ids[0]), &json!(ids[1])]);
        check(&cli::meridian(&["status", "--address", server.address(0)]).ok());
    }
    for how in [&[][..], &["--plan"], &["--force", "--yes"]] {
        let command = ["failover", "default", "--to", "b", "--address", a.address(0)];
        check(&cli::meridian(&[&command[..], how].concat()).refused());
    }
    let asked = cli::meridian(&["failover", "default", "--to", "b", "--force", "--address", a.address(0)]).refused();
    assert!(!asked.contains("Force a failover"), "nobody is asked about what is refused anyway: {asked}");
    check(&asked);
    let _ = on(&a, &["update", "--active-cluster", "b"]).refused();

    // The remedy that the errors recommend.
    let _ = on(&a, &["update", "--cluster", "a"]).ok();
    for server in [&a, &b] {
        wait::until_eq(&Vec::new(), || collisions(server));
    }
    let elsewhere = ["operator", "namespace", "create", "-n", "shared", "--global", "--cluster", "a", "--cluster", "b"];
    let _ = cli::temporal(a.address(0), &elsewhere).ok();
}

/// A failover picks the smallest version that belongs to the target cluster and is not below the old one.
#[tokio::test(flavor = "multi_thread")]
async fn versions_of_namespaces() {
    let server = Server::meridian("versions", 2, &[]);
    let a = Client::connect(server.address(0)).await.expect("connect");
    for (namespace, cluster) in [("alpha", "a"), ("beta", "b")] {
        let request = json!({
            "namespace": namespace, "isGlobalNamespace": true, "activeClusterName": cluster,
            "clusters": [{"clusterName": "a"}, {"clusterName": "b"}], "workflowExecutionRetentionPeriod": "86400s",
        });
        a.call("RegisterNamespace", request).await.unwrap_or_else(|refusal| panic!("register {namespace}: {refusal}"));
    }
    check_versions(&server, "1", "2").await;
    failover(&a, "alpha", "b").await;
    check_versions(&server, "2", "2").await;
    failover(&a, "beta", "a").await;
    check_versions(&server, "2", "11").await;
}

async fn failover(client: &Client, namespace: &str, cluster: &str) {
    let request = json!({"namespace": namespace, "replicationConfig": {"activeClusterName": cluster}});
    client.call("UpdateNamespace", request).await.unwrap_or_else(|refusal| panic!("fail over {namespace}: {refusal}"));
}

/// Waits until both clusters have these versions.
async fn check_versions(server: &Server, alpha: &str, beta: &str) {
    for cluster in 0..2 {
        let client = Client::connect(server.address(cluster)).await.expect("connect");
        for (namespace, version) in [("alpha", alpha), ("beta", beta)] {
            wait::until_async(&format!("version {version} of {namespace}"), async || {
                let described =
                    client.without_redirection().call("DescribeNamespace", json!({"namespace": namespace})).await;
                let seen = described.map_err(|refusal| refusal.to_string())?["failoverVersion"].clone();
                if seen == version { Ok(()) } else { Err(seen.to_string()) }
            })
            .await;
        }
    }
}

/// Three events of version 1, then two of version 2, one at a time.
#[tokio::test(flavor = "multi_thread")]
async fn tree_shows_version_histories() {
    let server = Server::meridian("tree", 2, &[]);
    let a = Client::connect(server.address(0)).await.expect("connect");
    let signal = async |id: &str| {
        let request = request::merged(request::signal("run"), json!({"requestId": id}));
        a.call_with_retries("SignalWorkflowExecution", request)
            .await
            .unwrap_or_else(|refusal| panic!("signal: {refusal}"));
    };
    a.call("StartWorkflowExecution", request::start("run", "queue")).await.expect("start");
    signal("third").await;
    check_tree(&server, "[3@1]");
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--address", server.address(0)]).ok();
    signal("fourth").await;
    check_tree(&server, "[3@1 4@2]");
    signal("fifth").await;
    check_tree(&server, "[3@1 5@2]");
}

/// Waits until both clusters show this version history.
fn check_tree(server: &Server, expected: &str) {
    for cluster in 0..2 {
        let show = ["workflow", "tree", "-n", "default", "-w", "run", "--address", server.address(cluster)];
        wait::until(&format!("{expected} in the tree"), || {
            let outcome = cli::meridian(&show);
            let text = outcome.out + &outcome.err;
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
        let _ = cli::meridian(&[&show[..], &["--output", "json"]].concat()).json();
    }
}

#[test]
fn every_command_speaks_json() {
    let server = Server::meridian("json", 2, &[]);
    let status = cli::meridian(&["status", "--address", server.address(0), "--output", "json"]).json();
    assert!(status.to_string().contains("default"), "{status}");
    let failover = ["failover", "default", "--to", "b", "--address", server.address(1), "--output", "json"];
    let output = cli::meridian(&failover).json().to_string();
    assert!(output.contains('1') && output.contains('2'), "the old and the new version: {output}");
}

#[test]
fn what_fails_says_why() {
    let server = Server::meridian("refusals", 2, &[]);
    for (command, expected) in [
        (vec!["failover", "nowhere", "--to", "b", "--address", server.address(0)], "nowhere"),
        (vec!["failover", "default", "--to", "z", "--address", server.address(0)], "z"),
        (vec!["workflow", "tree", "-n", "default", "-w", "nobody", "--address", server.address(0)], "nobody"),
        (vec!["status", "--address", "127.0.0.1:1"], "127.0.0.1:1"),
    ] {
        let error = cli::meridian(&command).refused();
        assert!(error.contains(expected), "{command:?}: {error}");
    }
}

#[test]
fn taken_port_is_named_in_one_line() {
    let server = Server::meridian("taken", 1, &[]);
    let port = server.address(0).rsplit(':').next().expect("a port");
    let error = cli::meridian(&["dev", "--clusters", "1", "--port", port, "--headless"]).refused();
    assert!(error.contains(port), "{error}");
    assert_eq!(error.trim_end().lines().count(), 1, "{error}");
}
