//! A cluster is copied from database to database, and restored from a backup.

use serde_json::json;
use tests::{
    cli,
    load::Load,
    pair, request,
    server::Server,
    stores::{self, Datastore},
    wait,
};

use super::{CASSANDRA, SERVERS, client, hand_over, meridian};

fn store(verb: &str, from: &Datastore, to: &Datastore) -> cli::Outcome {
    cli::meridian(&["store", verb, "--from", &from.url, "--to", &to.url])
}

fn temporal(server: &Server, words: &str) -> String {
    cli::temporal(server.address(0), &words.split(' ').collect::<Vec<_>>()).ok()
}

/// Creates a reset run that shares its first events with a deleted base run.
async fn reset_and_delete_the_base(server: &Server) {
    let client = client(server).await;
    let start = request::merged(request::start("reset", "resets"), json!({"workflowType": {"name": "other"}}));
    let base = client.call("StartWorkflowExecution", start).await.expect("started");
    let poll = json!({"namespace": "default", "taskQueue": {"name": "resets"}});
    let task = client.call("PollWorkflowTaskQueue", poll).await.expect("a task");
    let done = json!({"namespace": "default", "taskToken": task["taskToken"]});
    client.call("RespondWorkflowTaskCompleted", done).await.expect("completed");
    temporal(server, "workflow reset -w reset --event-id 4 --reason test");
    let base = json!({"namespace": "default", "workflowExecution": {"workflowId": "reset", "runId": base["runId"]}});
    client.call("DeleteWorkflowExecution", base).await.expect("deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_under_load_is_copied_through_every_database_and_its_peer_notices_nothing() {
    let _shared = SERVERS.read().await;
    let route = [
        Datastore::sqlite(),
        Datastore::postgres(scratch_postgres::shared()),
        Datastore::cassandra(&CASSANDRA.address(), ""),
        Datastore::mariadb(scratch_mariadb::shared()),
        Datastore::sqlite(),
    ];
    let mut a = pair::on_stores("copied", "a", &[&route[0]], "");
    let b = pair::on_stores("copied", "b", &[&Datastore::sqlite()], "");
    pair::join(&a, &b);
    pair::register(&a, "default");
    reset_and_delete_the_base(&a).await;
    let history = temporal(&a, "workflow show -w reset -o json");
    let load = Load::on(a.addresses());
    assert!(store("copy", &route[0], &route[1]).err.contains("in use"));
    for (from, to) in route.iter().zip(&route[1..]) {
        load.more(40).await;
        assert!(a.stop().success());
        drop(store("copy", from, to).ok());
        let visibility = if to.url.starts_with("cassandra") { &Datastore::sqlite() } else { to };
        a.configure(|config| stores::with(config, &[to, visibility]));
        a.restart();
    }
    for left in &route[..4] {
        for verb in ["copy", "backup"] {
            assert!(store(verb, left, &Datastore::sqlite()).err.contains("is superseded"), "{verb} of {}", left.url);
        }
        drop(cli::meridian(&["schema", "restored", "--store", &left.url]).ok());
        // It counts as a backup now, and a backup can be loaded again.
        ["copy", "backup"].into_iter().for_each(|verb| drop(store(verb, left, &Datastore::sqlite()).ok()));
    }
    assert!(store("copy", &route[0], &route[1]).err.contains("the target is not empty"));
    let ledger = load.end().await;
    ledger.check(&client(&a).await).await;
    assert_eq!(temporal(&a, "workflow show -w reset -o json"), history);
    hand_over(&a, "b");
    drop(meridian(&a, "replication verify default --to b").ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_running_cluster_is_a_store_that_catches_up_with_its_peer() {
    let all = [
        Datastore::sqlite(),
        Datastore::postgres(scratch_postgres::shared()),
        Datastore::mariadb(scratch_mariadb::shared()),
    ];
    for original in all {
        let (mut a, backup) = (pair::on_stores("backed-up", "a", &[&original], ""), Datastore::sqlite());
        let b = pair::on_stores("backed-up", "b", &[&Datastore::sqlite()], "");
        pair::join(&a, &b);
        pair::register(&a, "default");
        let load = Load::on(a.addresses());
        load.more(30).await;
        drop(store("backup", &original, &backup).ok());
        load.more(10).await;
        let ledger = load.end().await;
        assert!(store("backup", &original, &backup).err.contains("already exists"));
        ledger.check(&client(&b).await).await;
        a.kill();
        a.configure(|config| stores::with(config, &[&backup]));
        a.restart();
        wait::until_eq(&true, || meridian(&a, "replication verify default --to b").success);
        ledger.check_list(&client(&a).await, "ListWorkflowExecutions").await;
    }
}
