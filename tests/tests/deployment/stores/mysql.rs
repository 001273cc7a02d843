//! Clusters on MySQL and MariaDB.

use tests::{
    apart::Apart,
    cli,
    load::Load,
    pair,
    raw::Client,
    stores::{self, Datastore},
};

use super::{client, register};

#[tokio::test(flavor = "multi_thread")]
async fn mysql_8_is_restarted_and_backed_up() {
    check_restart_and_backup("8.4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_9_is_restarted_and_backed_up() {
    check_restart_and_backup("9").await;
}

/// A restart empties the server's authentication cache.
async fn check_restart_and_backup(release: &str) {
    let database = scratch_servers::mysql::start(release);
    let (original, backup) = (Datastore::mysql(&database), Datastore::sqlite());
    let mut a = pair::on_stores(&format!("mysql-{release}"), "a", &[&original], "");
    register(a.address(0)).await;
    let load = Load::on(a.addresses());
    load.more(20).await;
    database.kill();
    database.restart(&[]);
    load.more(20).await;
    let ledger = load.end().await;
    ledger.check(&client(&a).await).await;

    drop(cli::meridian(&["store", "backup", "--from", &original.url, "--to", &backup.url]).ok());
    a.kill();
    a.configure(|config| stores::with(config, &[&backup]));
    a.restart();
    ledger.check_list(&client(&a).await, "ListWorkflowExecutions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_processes_share_mariadb_and_are_killed_in_turn() {
    let services = ["frontend", "history", "history", "matching"];
    let mut cluster = Apart::start_on("on-mariadb", &[&Datastore::mariadb(scratch_mariadb::shared())], &services);
    register(&cluster.addresses()[0]).await;
    let load = Load::on(&cluster.addresses());
    for (_, host) in &mut cluster.hosts[1..3] {
        load.more(15).await;
        host.kill();
        load.more(15).await;
        host.restart();
    }
    let (ledger, client) = (load.end().await, Client::connect(&cluster.addresses()[0]).await.expect("connect"));
    ledger.check(&client).await;
    ledger.check_list(&client, "ListWorkflowExecutions").await;
}
