//! Clusters on Cassandra.

use tests::{apart::Apart, certificates::Authority, cli, load::Load, pair, provision, raw::Client, stores::Datastore};

use super::{AUTHORITY, CASSANDRA, OPENSEARCH, SERVERS, client, hand_over, meridian, register};

#[tokio::test(flavor = "multi_thread")]
async fn eight_processes_and_their_servers_are_killed_in_turn_under_load() {
    let _alone = SERVERS.write().await;
    let stores = [&Datastore::cassandra(&CASSANDRA.address(), ""), &Datastore::search(&OPENSEARCH)];
    let services = ["frontend", "frontend", "history", "history", "history", "matching", "matching", "worker"];
    let mut cluster = Apart::start_on("on-cassandra", &stores, &services);
    register(&cluster.addresses()[0]).await;
    let load = Load::on(&cluster.addresses());
    for (_, host) in &mut cluster.hosts {
        load.more(20).await;
        host.kill();
        load.more(20).await;
        host.restart();
    }
    OPENSEARCH.kill();
    load.more(100).await;
    cluster.until_shards_acquired();
    CASSANDRA.kill();
    OPENSEARCH.restart(&[]);
    // Cassandra's clock also jumps back.
    CASSANDRA.restart(&provision::clock_shifted_by(-3_600).map(|(name, value)| format!("{name}={value}")));
    load.more(50).await;
    let (ledger, client) = (load.end().await, Client::connect(&cluster.addresses()[0]).await.expect("connect"));
    ledger.check(&client).await;
    ledger.check_list(&client, "ListWorkflowExecutions").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts three nodes"]
async fn one_of_three_nodes_is_killed_under_load() {
    let first = scratch_servers::Server::start("cassandra", &[]);
    let others = [2, 3].map(|number| first.cassandra_node(number));
    let hosts = [&first, &others[0], &others[1]].map(scratch_servers::Server::address).join(",");
    let (url, yaml) =
        (format!("cassandra://{hosts}/three"), format!("cassandra: {{hosts: '{hosts}', keyspace: three}}"));
    let keyspace = Datastore { name: "three".into(), url, yaml }.replicated(3);
    let a = pair::on_stores("three-nodes", "a", &[&keyspace, &Datastore::sqlite()], "");
    register(a.address(0)).await;
    let load = Load::on(a.addresses());
    load.more(30).await;
    first.kill();
    load.more(60).await;
    first.restart(&[]);
    load.more(30).await;
    // The writes that the first node missed are now on only one other live node.
    others[0].kill();
    load.more(30).await;
    load.end().await.check(&client(&a).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_on_cassandra_and_postgres_hand_over_to_and_fro() {
    let _shared = SERVERS.read().await;
    let tls = format!(
        "tls: {{enabled: true, enableHostVerification: true, caFile: {:?}}}",
        AUTHORITY.folder().join("ca.pem")
    );
    let postgres = || Datastore::postgres(scratch_postgres::shared());
    let a = pair::on_stores("mixed", "a", &[&Datastore::cassandra(&CASSANDRA.address(), &tls), &postgres()], "");
    let b = pair::on_stores("mixed", "b", &[&postgres()], "");
    pair::join(&a, &b);
    pair::register(&a, "default");
    let load = Load::on(a.addresses());
    for (from, to) in [(&a, "b"), (&b, "a"), (&a, "b"), (&b, "a")] {
        load.more(30).await;
        hand_over(from, to);
    }
    let (ledger, clients) = (load.end().await, [&client(&a).await, &client(&b).await]);
    for client in clients {
        ledger.check(client).await;
    }
    ledger.check_alike(clients).await;
    drop(meridian(&a, "replication verify default --to b").ok());
    assert!(!meridian(&a, "doctor").out.contains("commit log"), "the node syncs each batch");
}

#[tokio::test]
async fn the_schema_command_says_what_is_wrong_and_never_the_password() {
    let _shared = SERVERS.read().await;
    let Datastore { url, name, .. } = Datastore::cassandra(&CASSANDRA.address(), "");
    let schema = |verb, url: &str| cli::meridian(&["schema", verb, "--store", url, "-o", "json"]);
    let trusting = |authority: &Authority| format!("{url}?caFile={}/ca.pem", authority.folder().display());
    assert_eq!(schema("update", &trusting(&AUTHORITY)).json()["version"], 2);
    assert_eq!(schema("restored", &url).json()["life"], 2);
    for (verb, url, why) in [
        ("version", trusting(&Authority::new("stranger")), "certificate"),
        ("version", url.replace(":cassandra@", ":hunter2@"), "password"),
        ("setup", url.replace(&name, "system_auth"), "holds tables of another program"),
        ("setup", url.replace(&name, "missing"), "--replicas"),
        ("update", url.replace(&name, "missing"), "has no tables yet"),
    ] {
        let refused = schema(verb, &url);
        assert!(!refused.success && refused.err.contains(why) && !refused.err.contains("hunter2"), "{refused:?}");
    }
}

#[test]
#[ignore = "starts a node of its own"]
fn one_replica_with_a_periodic_commit_log_is_refused_or_reported() {
    let variables = ["CASSANDRA_COMMITLOG_SYNC=periodic", "CASSANDRA_YAML=commitlog_sync_period: 10s"];
    let node = scratch_servers::Server::start("cassandra", &variables);
    let (hosts, choice) = (node.address(), "allowPeriodicCommitLog");
    let yaml = format!("cassandra: {{hosts: '{hosts}', keyspace: one, {choice}: true}}");
    let keyspace = Datastore { name: "one".into(), url: format!("cassandra://{hosts}/one"), yaml }.replicated(1);
    let refused = cli::meridian(&["schema", "update", "--store", &keyspace.url]);
    assert!(!refused.success && refused.err.contains(choice), "{refused:?}");
    drop(cli::meridian(&["schema", "update", "--store", &format!("{}?{choice}=true", keyspace.url)]).ok());
    let a = pair::on_stores("periodic", "a", &[&keyspace, &Datastore::sqlite()], "");
    let found = meridian(&a, "doctor").out;
    assert!(found.contains("Cassandra syncs its commit log only periodically"), "{found}");
}
