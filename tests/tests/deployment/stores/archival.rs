//! Closed runs are archived to folders and buckets, and are read back from there.

use std::{fs, sync::LazyLock};

use serde_json::{Value, json};
use tests::{
    cli, pair, provision,
    raw::Client,
    request,
    server::Server,
    stores::{self, Datastore},
    wait,
};
use tonic::Code;

use super::{client, meridian, metric, register};

static S3: LazyLock<scratch_servers::Server> = LazyLock::new(|| scratch_servers::Server::start("s3", &[]));

/// A workflow id that is not a valid file name.
const ID: &str = "../order é";

/// Gives two clusters a namespace with archival enabled. The CLI disables archival in a new namespace.
async fn share(a: &Server, b: &Server) {
    pair::join(a, b);
    pair::register(a, "default");
    let update =
        "operator namespace update -n default --history-archival-state enabled --visibility-archival-state enabled";
    drop(cli::temporal(a.address(0), &update.split(' ').collect::<Vec<_>>()).ok());
    wait::until_async("the standby to hear of it", async || {
        match client(b).await.call("DescribeNamespace", json!({"namespace": "default"})).await {
            Ok(found) if found["config"]["historyArchivalState"] == "ARCHIVAL_STATE_ENABLED" => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

/// Starts a run. Returns a request that identifies it.
async fn start(client: &Client) -> Value {
    let started =
        client.call_with_retries("StartWorkflowExecution", request::start(ID, "queue")).await.expect("started");
    json!({"namespace": "default", "execution": {"workflowId": ID, "runId": started["runId"]}})
}

/// Terminates a run. Returns its history.
async fn end(client: &Client, run: &Value, reason: &str) -> Value {
    let end = json!({"namespace": "default", "workflowExecution": run["execution"], "reason": reason});
    client.call_with_retries("TerminateWorkflowExecution", end).await.expect("terminated");
    client.call("GetWorkflowExecutionHistory", run.clone()).await.expect("a history")["history"].clone()
}

async fn until_archived(server: &Server, run: &Value) -> Value {
    let client = client(server).await;
    wait::until_async("the archive to answer", async || {
        match client.call("GetWorkflowExecutionHistory", run.clone()).await {
            Ok(page) if page["archived"] == true => Ok(page["history"].clone()),
            other => Err(other),
        }
    })
    .await
}

/// Moves both clocks past the retention period, and past the time by which an earlier skew extends it. A cluster erases nothing
/// while its clock is ahead of its peer's.
fn pass_retention(mut servers: [&mut Server; 2]) {
    for server in &mut servers {
        server.kill();
    }
    for server in servers {
        server.restart_after(10);
    }
}

fn until_attempted(server: &Server, outcome: &str) {
    wait::until_eq(&true, || metric(server, "archival_attempts", &[("outcome", outcome)]) > 0.0);
}

/// The ID of the namespace, and the URI of its histories.
async fn id_and_uri(server: &Server) -> (String, String) {
    let found =
        client(server).await.call("DescribeNamespace", json!({"namespace": "default"})).await.expect("described");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    (text(&found["namespaceInfo"]["id"]), text(&found["config"]["historyArchivalUri"]))
}

fn listed(server: &Server, query: &str) -> usize {
    let runs =
        cli::temporal(server.address(0), &["workflow", "list", "--archived", "--query", query, "-o", "json"]).json();
    runs.as_array().map_or(0, Vec::len)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_read_from_each_kind_of_archive_after_its_store_was_deleted() {
    let folder = provision::scratch("archive");
    // Google Cloud Storage speaks the same protocol, so the S3 server stands in for it.
    let account = json!({
        "gcs_base_url": format!("http://{}", S3.address()), "disable_oauth": true,
        "client_email": "", "private_key": "", "private_key_id": "",
    });
    fs::write(folder.join("account.json"), account.to_string()).expect("write the account");
    let providers = format!(
        "filestore: {{}}, {}, gstorage: {{credentialsPath: {:?}}}",
        stores::s3(&S3),
        folder.join("account.json")
    );
    S3.ask("PUT", "/kinds", "");
    let open = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::kinds/b/*"});
    S3.ask("PUT", "/kinds?policy", &json!({"Version": "2012-10-17", "Statement": [open]}).to_string());
    for uri in [&format!("file://{}", folder.display()), "s3://kinds/a", "gs://kinds/b"] {
        let fresh = || pair::on_stores("archived", "a", &[&Datastore::sqlite()], &stores::archival(&providers, uri));
        let server = fresh();
        register(server.address(0)).await;
        let run = start(&client(&server).await).await;
        let history = end(&client(&server).await, &run, "over").await;
        until_attempted(&server, "written");
        let (id, own_uri) = id_and_uri(&server).await;
        assert_eq!(own_uri, format!("{uri}/{id}"));
        drop(server);

        if uri.starts_with("file") {
            let successor = fresh();
            register(successor.address(0)).await;
            assert_eq!(listed(&successor, ""), 0, "a namespace of the same name has an archive of its own");
        }

        let server = fresh();
        let registration = json!({
            "namespace": "default", "workflowExecutionRetentionPeriod": "86400s",
            "historyArchivalUri": own_uri, "visibilityArchivalUri": own_uri,
        });
        client(&server).await.call_with_retries("RegisterNamespace", registration).await.expect("registered");
        assert_eq!(until_archived(&server, &run).await, history, "{uri}");
        assert_eq!(
            [&format!("WorkflowId = '{ID}'"), "ExecutionStatus = 'Failed'"].map(|query| listed(&server, query)),
            [1, 0]
        );
        let client = client(&server).await;
        let read = async |more| client.call("GetWorkflowExecutionHistory", request::merged(run.clone(), more)).await;
        let first = read(json!({"maximumPageSize": 2})).await.expect("a page");
        for more in [json!({"nextPageToken": first["nextPageToken"]}), json!({"historyEventFilterType": 2})] {
            assert_eq!(read(more).await.expect("a page")["history"]["events"], json!([history["events"][2]]));
        }
        assert_eq!(read(json!({"skipArchival": true})).await.expect_err("it is gone").code, Code::NotFound);
        if uri.starts_with("file") {
            let name = format!(
                "{id}/default/histories/!2E.!2Forder!20!C3!A9/{}/0.json",
                run["execution"]["runId"].as_str().unwrap()
            );
            assert_eq!(
                serde_json::from_slice::<Value>(&fs::read(folder.join(name)).expect("as documented")).unwrap(),
                history
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standby_archives_what_a_lost_cluster_could_not_and_retention_waits_for_it() {
    let archival = stores::archival(&stores::s3(&S3), "s3://late");
    let [mut a, mut b] =
        ["a", "b"].map(|cluster| pair::on_stores("archived-late", cluster, &[&Datastore::sqlite()], &archival));
    share(&a, &b).await;
    let run = start(&client(&a).await).await;
    let history = end(&client(&a).await, &run, "over").await;
    until_attempted(&a, "failed");
    assert_eq!(metric(&a, "archival_backlog", &[("namespace", "default")]), 1.0);
    wait::until_eq(&true, || meridian(&a, "replication verify default --to b").success);
    a.kill();
    drop(meridian(&b, "failover default --to b --force --yes").ok());
    b.kill();
    b.restart_after(4);
    until_attempted(&b, "failed");
    client(&b).await.call("DescribeWorkflowExecution", run.clone()).await.expect("retention waits");
    S3.ask("PUT", "/late", "");
    until_attempted(&b, "written");
    a.restart();
    until_attempted(&a, "found");
    assert_eq!(listed(&b, ""), 1);
    pass_retention([&mut a, &mut b]);
    assert_eq!(until_archived(&b, &run).await, history);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_ended_on_both_sides_is_listed_once_with_the_end_that_won() {
    let archival = stores::archival("filestore: {}", &format!("file://{}", provision::scratch("two-ends").display()));
    let [mut a, mut b] =
        ["a", "b"].map(|cluster| pair::on_stores("two-ends", cluster, &[&Datastore::sqlite()], &archival));
    share(&a, &b).await;
    let run = start(&client(&a).await).await;
    wait::until_eq(&true, || meridian(&a, "replication verify default --to b").success);
    b.kill();
    end(&client(&a).await, &run, "loses").await;
    until_attempted(&a, "written");
    a.kill();
    b.restart();
    drop(meridian(&b, "failover default --to b --force --yes").ok());
    let history = end(&client(&b).await, &run, "wins").await;
    until_attempted(&b, "written");
    a.restart();
    wait::until_eq(&true, || meridian(&a, "replication verify default --to b").success);
    a.kill();
    a.restart_after(1);
    wait::until_eq(&1, || listed(&b, ""));
    pass_retention([&mut a, &mut b]);
    assert_eq!(until_archived(&b, &run).await, history);
}
