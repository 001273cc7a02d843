//! In each database, every table that holds a run's data is damaged: a byte changes, or a row is dropped.

use std::process::Command;

use scylla::client::{session::Session, session_builder::SessionBuilder};
use serde_json::{Value, json};
use tests::{
    cli, pair,
    raw::{Client, payload, payloads},
    request,
    server::Server,
    stores::Datastore,
    wait,
};

use super::{CASSANDRA, SERVERS, client, meridian};

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_sqlite_is_repaired() {
    check(Database::Sqlite).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_postgres_is_repaired() {
    check(Database::Postgres).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_mariadb_is_repaired() {
    check(Database::Mariadb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_cassandra_is_repaired() {
    let _shared = SERVERS.read().await;
    check(Database::Cassandra).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_starts_although_its_documents_and_its_records_of_clusters_are_cut_short() {
    let stores = [Datastore::sqlite(), Datastore::sqlite()];
    let [mut a, b] = [0, 1].map(|side| pair::on_stores("damage-rows", CLUSTERS[side], &[&stores[side]], ""));
    pair::join(&a, &b);
    pair::register(&a, "default");
    let own = client(&a).await;
    wait::until_async("a start", async || own.call("StartWorkflowExecution", request::start("before", "q")).await)
        .await;
    let has_contact = format!(
        "UPDATE document SET name = name WHERE name = 'checkpoints' AND instr(record, CAST('{}' AS BLOB))",
        b.address(0)
    );
    wait::until("a to note the address of b", || {
        change_sqlite(&stores[0], &has_contact).then_some(()).ok_or("not yet")
    });

    for (rows, named) in [
        ("cluster SET record = substr(record, 1, length(record) - 1)", "\"b\" of the table cluster"),
        (
            "document SET record = substr(record, 1, length(record) - 1) WHERE length(record) > 0",
            "\"quorum\" of the table document",
        ),
    ] {
        let _ = a.stop();
        assert!(change_sqlite(&stores[0], &format!("UPDATE {rows}")));
        let offline = cli::meridian(&["store", "check", &stores[0].url]);
        assert!(!offline.success && offline.out.contains(named), "{offline:?}");
        a.restart();
        let own = client(&a).await;
        wait::until_async("a signal", async || own.call("SignalWorkflowExecution", request::signal("before")).await)
            .await;
        wait::until("b to have the signal", || succeeded(meridian(&a, "replication verify default")));
    }
    assert_eq!(a.count_logged("the database has gone back in time"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_task_is_kept_while_the_repair_is_off() {
    let store = Datastore::sqlite();
    let mut a = pair::on_stores("damage-kept", "a", &[&store], "");
    super::register(a.address(0)).await;
    let own = client(&a).await;
    wait::until_async("a start", async || own.call("StartWorkflowExecution", request::start("w", "q")).await).await;
    let _ = a.stop();
    assert!(change_sqlite(&store, "UPDATE task SET body = changed(body) WHERE category = 1"));
    std::fs::write(a.folder().join("dynamic.yaml"), "history.repairDamagedRuns: [{value: false}]").expect("written");
    a.configure(|text| format!("{text}dynamicConfigClient: {{filepath: dynamic.yaml}}\n"));

    a.restart();
    a.until_logged("queue of shard");
    let status = wait::until("the finding", || {
        let status = meridian(&a, "status").out;
        if status.contains("queue of shard") { Ok(status) } else { Err(status) }
    });
    assert!(status.contains("It is not deleted, because history.repairDamagedRuns is false"), "{status}");
    let _ = a.stop();
    let offline = cli::meridian(&["store", "check", &store.url]);
    assert!(offline.out.contains("in the Transfer queue"), "{offline:?}");
}

/// Returns whether the statement has matched a row.
fn change_sqlite(store: &Datastore, statement: &str) -> bool {
    Command::new("python3").args(["-c", SQLITE, &store.url, statement]).output().expect("run python3").status.success()
}

/// Each case has a workflow of its own, named like `item-drop-b`: the table, what happens to its row, and in which cluster.
async fn check(database: Database) {
    let stores = [database.create(), database.create()];
    let [mut a, mut b] = [0, 1].map(|side| database.start(CLUSTERS[side], &stores[side]));
    pair::join(&a, &b);
    pair::register(&a, "default");
    let _ = cli::temporal(a.address(0), &["operator", "search-attribute", "create", "--name=Colour", "--type=Keyword"])
        .ok();
    let cases = database.tables().iter().flat_map(|table| ["change", "drop"].map(|how| (*table, how)));
    let cases = Vec::from_iter(cases.flat_map(|(table, how)| [0, 1].map(|side| (table, how, side))));
    let name = |(table, how, side): &(&str, &str, usize)| format!("{table}-{how}-{}", CLUSTERS[*side]);
    let mut written = Vec::new();
    for id in cases.iter().map(name).chain(HOPELESS.map(|(id, _)| id.to_owned())) {
        written.push((id.clone(), create(&client(&a).await, &id).await));
    }
    wait::until("both clusters to have every run", || succeeded(meridian(&a, "replication verify default --deep")));

    let _ = (a.stop(), b.stop());
    for case @ (table, how, side) in &cases {
        database.damage(&stores[*side], &name(case), table, *how == "drop").await;
    }
    for (store, (id, table)) in stores.iter().flat_map(|store| HOPELESS.map(|case| (store, case))) {
        database.damage(store, id, table, false).await;
    }
    let offline = cli::meridian(&["store", "check", &stores[1].url]);
    assert!(!offline.success && offline.out.contains("workflow node-change-b, "), "{offline:?}");
    // After its restart, a may send its last tasks again, which would bring a lost record back before b has missed it. On Cassandra, no
    // visibility record gives that loss away, so only a comparison or those tasks mend it.
    b.restart();
    if database != Database::Cassandra {
        b.until_logged("\"workflow\":\"run-drop-b\"");
    }
    a.restart();

    // Whatever a caller gets while the repairs go on is what was written.
    let (repairable, hopeless) = written.split_at(cases.len());
    for server in [&a, &b] {
        let client = client(server).await;
        for (id, events) in &written {
            assert!(history(&client, id).await.is_none_or(|found| found == *events), "{id} was served damaged");
        }
    }
    let may_be_resent = |case: &&(&str, &str, usize)| database == Database::Cassandra && **case == ("run", "drop", 1);
    for case @ (.., side) in cases.iter().filter(|case| !may_be_resent(case)) {
        [&a, &b][*side].until_logged(&format!("\"workflow\":\"{}\"", name(case)));
    }
    let verified = wait::until("only the runs without a good copy to differ", || {
        let verified: Value =
            serde_json::from_str(&meridian(&a, "replication verify default --deep").out).unwrap_or_default();
        let differences = verified["differences"].as_array().cloned().unwrap_or_default();
        let is_hopeless = |it: &Value| HOPELESS.iter().any(|(id, _)| it["workflow_id"] == *id);
        (!differences.is_empty() && differences.iter().all(is_hopeless)).then(|| verified.clone()).ok_or(verified)
    });
    assert_eq!(verified["depth"], "stored-data");

    for server in [&a, &b] {
        for (id, _) in hopeless {
            let refusal =
                client(server).await.call("GetWorkflowExecutionHistory", of(id)).await.expect_err("it is damaged");
            assert!(format!("{refusal:?}").contains("Unavailable"), "{refusal:?}");
        }
    }
    let plan = meridian(&a, "failover default --to b --plan");
    assert!(plan.out.contains("cluster b has 2 damaged runs"), "{plan:?}");
    let status = meridian(&a, "status").out;
    assert!(status.contains("meridian replication repair default --workflow-id"), "{status}");

    // Nothing was written over the runs without a good copy: the same change again undoes their damage.
    let _ = b.stop();
    for (id, table) in HOPELESS {
        database.damage(&stores[1], id, table, false).await;
    }
    b.restart();
    wait::until("a to repair them from b", || succeeded(meridian(&a, "replication verify default --deep")));

    a.kill();
    wait::until("the failover", || succeeded(meridian(&b, "failover default --to b --force --yes")));
    let client = client(&b).await;
    for (id, events) in repairable.iter().chain(hopeless) {
        let found = wait::until_async("its history", async || history(&client, id).await.ok_or(id.clone())).await;
        assert_eq!(found, *events, "{id}");
        let poll = json!({"namespace": "default", "taskQueue": {"name": id}});
        let task = client.call_with_retries("PollWorkflowTaskQueue", poll).await.expect("a task");
        assert_eq!(task["workflowExecution"]["workflowId"], *id);
    }
    let query = json!({"namespace": "default", "query": "Colour = 'red'"});
    let count = client.call("CountWorkflowExecutions", query).await.expect("counted");
    assert_eq!(count["count"], written.len().to_string());
}

/// The workflows whose row in this table is damaged in both clusters.
const HOPELESS: [(&str, &str); 2] = [("both-records", "run"), ("both-histories", "node")];
const CLUSTERS: [&str; 2] = ["a", "b"];

fn succeeded(outcome: cli::Outcome) -> Result<(), cli::Outcome> {
    if outcome.success { Ok(()) } else { Err(outcome) }
}

/// Starts a workflow that has a row in every table, and returns its events.
async fn create(client: &Client, id: &str) -> Value {
    let colour = json!({"searchAttributes": {"indexedFields": {"Colour": payload(&json!("red"))}}});
    let start = request::merged(request::start(id, id), colour);
    wait::until_async("the start", async || client.call("StartWorkflowExecution", start.clone()).await).await;
    let signal = request::merged(request::signal(id), json!({"requestId": "pay", "input": payloads(&[json!(100)])}));
    client.call("SignalWorkflowExecution", signal).await.expect("signalled");
    history(client, id).await.expect("it is intact")
}

fn of(id: &str) -> Value {
    json!({"namespace": "default", "execution": {"workflowId": id}})
}

async fn history(client: &Client, id: &str) -> Option<Value> {
    Some(client.call("GetWorkflowExecutionHistory", of(id)).await.ok()?["history"]["events"].clone())
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Database {
    Sqlite,
    Postgres,
    Mariadb,
    Cassandra,
}

impl Database {
    fn create(self) -> Datastore {
        match self {
            Self::Sqlite => Datastore::sqlite(),
            Self::Postgres => Datastore::postgres(scratch_postgres::shared()),
            Self::Mariadb => Datastore::mariadb(scratch_mariadb::shared()),
            Self::Cassandra => Datastore::cassandra(&CASSANDRA.address(), ""),
        }
    }

    fn start(self, cluster: &str, store: &Datastore) -> Server {
        let visibility = (self == Self::Cassandra).then(Datastore::sqlite);
        let stores = Vec::from_iter([store].into_iter().chain(&visibility));
        pair::on_stores(&format!("damage-{self:?}"), cluster, &stores, "")
    }

    /// `pointer` is the row of `name` that names the current run. Cassandra has these as kinds of `records`.
    fn tables(self) -> &'static [&'static str] {
        const ALL: [&str; 10] =
            ["run", "start", "item", "node", "task", "pointer", "name", "visibility", "attribute", "node_at"];
        match self {
            Self::Sqlite => &ALL,
            Self::Postgres | Self::Mariadb => &ALL[..9],
            Self::Cassandra => &ALL[..6],
        }
    }

    /// Changes the lowest bit of a byte in a workflow's row, or drops the row.
    async fn damage(self, store: &Datastore, id: &str, table: &str, is_dropped: bool) {
        if self == Self::Cassandra {
            return damage_cassandra(store, id, table, is_dropped).await;
        }
        let statement = self.statement(id, table, is_dropped);
        match self {
            Self::Postgres => scratch_postgres::shared().query(&store.name, &statement),
            Self::Mariadb => scratch_mariadb::shared().query(&store.name, &statement.replace('"', "`")),
            _ => {
                let done = Command::new("python3").args(["-c", SQLITE, &store.url, &statement]).status();
                assert!(done.expect("run python3").success(), "{statement}");
            }
        }
    }

    fn statement(self, id: &str, table: &str, is_dropped: bool) -> String {
        let entry = format!("workflow = '{id}' AND length(run) = 16");
        let (row, run) =
            (format!(r#"(SELECT "row" FROM name WHERE {entry})"#), format!("(SELECT run FROM name WHERE {entry})"));
        let (rows, column) = match (table, self) {
            ("run", _) => (format!(r#""row" = {row}"#), "state"),
            ("start", _) => (format!(r#""row" = {row}"#), "value"),
            // The item of a signal's request ID has only a key.
            ("item", _) => (format!(r#""row" = {row}"#), r#""key""#),
            ("node", Self::Sqlite) => (format!("seq = (SELECT max(seq) FROM node_at WHERE tree = {row})"), "events"),
            ("node", _) => (format!("tree = {row} AND node = 3"), "events"),
            ("node_at", _) => (format!("tree = {row} AND node = 3"), "branch"),
            ("task", Self::Postgres) => (format!("category = 1 AND position('{id}' IN body) > 0"), "body"),
            ("task", _) => (format!("category = 1 AND instr(body, {run}) > 0"), "body"),
            ("pointer", _) => (format!("workflow = '{id}' AND length(run) = 0"), "namespace"),
            ("name", _) => (entry, "namespace"),
            ("visibility", _) => (format!("run = {run}"), "search"),
            _ => (format!("run = {run}"), "value"),
        };
        let table = if table == "pointer" { "name" } else { table };
        let changed = match self {
            Self::Postgres => {
                format!("set_byte({column}, length({column}) - 1, get_byte({column}, length({column}) - 1) # 1)")
            }
            Self::Mariadb => {
                format!("concat(left({column}, length({column}) - 1), char(ascii(right({column}, 1)) ^ 1))")
            }
            _ => format!("changed({column})"),
        };
        match is_dropped {
            true => format!("DELETE FROM {table} WHERE {rows}"),
            false => format!("UPDATE {table} SET {column} = {changed} WHERE {rows}"),
        }
    }
}

const SQLITE: &str = "
import sqlite3, sys
c = sqlite3.connect(sys.argv[1])
c.create_function('changed', 1, lambda value: value[:-1] + bytes([value[-1] ^ 1]))
assert c.execute(sys.argv[2]).rowcount > 0
c.commit()
";

async fn damage_cassandra(store: &Datastore, id: &str, table: &str, is_dropped: bool) {
    let session = SessionBuilder::new().known_node(CASSANDRA.address()).user("cassandra", "cassandra");
    let session: Session = session.use_keyspace(&store.name, false).build().await.expect("connect");
    let hex = |bytes: &[u8]| {
        String::from_iter(["0x".to_owned()].into_iter().chain(bytes.iter().map(|it| format!("{it:02x}"))))
    };
    // A key is the namespace's 16 bytes, the workflow ID, two more bytes, and what identifies the row within the workflow.
    let rest = |key: &[u8]| Some(key.get(16..)?.strip_prefix(format!("{id}\0\x01").as_bytes())?.len());
    let (table, column, place, mut value, written_at) = if table == "node" {
        let all = session.query_unpaged(
            "SELECT shard, tree, uuidAsBlob(branch), node, txn, events, writetime(events) FROM nodes",
            (),
        );
        let all = all.await.expect("read").into_rows_result().expect("rows");
        let mut rows = all.rows::<(i32, Vec<u8>, Vec<u8>, i64, i64, Vec<u8>, i64)>().expect("types").flatten();
        let (shard, tree, branch, node, txn, events, at) =
            rows.find(|it| rest(&it.1).is_some() && it.3 == 3).expect("a batch");
        let (tree, branch) = (hex(&tree), hex(&branch));
        let place = format!(
            "shard = {shard} AND tree = {tree} AND branch = blobAsUuid({branch}) AND node = {node} AND txn = {txn}"
        );
        ("nodes", "events", place, events, at)
    } else {
        let all = session.query_unpaged("SELECT part, kind, key, value, writetime(value) FROM records", ());
        let all = all.await.expect("read").into_rows_result().expect("rows");
        let mut rows = all.rows::<(String, i8, Vec<u8>, Vec<u8>, i64)>().expect("types").flatten();
        let is_wanted = |(_, kind, key, value, _): &(String, i8, Vec<u8>, Vec<u8>, i64)| match (table, kind, rest(key))
        {
            ("pointer", 1, Some(0)) | ("run", 1, Some(16)) | ("start", 2, Some(17)) | ("item", 2, Some(18..)) => true,
            ("task", 33, _) => value.windows(id.len()).any(|it| it == id.as_bytes()),
            _ => false,
        };
        let (part, kind, key, value, at) = rows.find(is_wanted).expect("a record");
        ("records", "value", format!("part = '{part}' AND kind = {kind} AND key = {}", hex(&key)), value, at)
    };
    // Just after the row's own write, so that any later write of the server wins.
    let when = format!("USING TIMESTAMP {}", written_at + 1);
    match value.last_mut() {
        Some(last) => *last ^= 1,
        None => value.push(1),
    }
    let statement = match is_dropped {
        true => format!("DELETE FROM {table} {when} WHERE {place}"),
        false => format!("UPDATE {table} {when} SET {column} = {} WHERE {place}", hex(&value)),
    };
    session.query_unpaged(statement, ()).await.expect("damaged");
}
