//! The queue loses nothing, and an index rejects stale writes.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::{Arc, mpsc},
};

use replicator::{
    ids::RangeId,
    io::{Load, Loaded, Transaction},
    task::Category,
    time::Timestamp,
};
use scratch_servers::fresh_name;
use serde_json::json;
use store::{
    Failed, Store,
    conformance::model::{Owner, SHARD, acquire, namespace, put_visibility, run, start, visibility_record},
    visibility::filter::Query,
};
use tokio::sync::OnceCell;
use visibility::{Entry, Index, SqlIndex, Version};

use crate::{Backend, memory, queued, search_at, until};

async fn count(index: &Arc<dyn Index>) -> i64 {
    index.count(namespace(), &Query::default()).await.expect("counted").total
}

fn entry(number: u128, range: i64, exists: bool) -> Entry {
    let (run, version) = (run("w", number), Version { shard: SHARD, range: RangeId(range), number: range << 32 });
    Entry { record: exists.then(|| visibility_record(&run, 1)), run, version }
}

#[tokio::test]
async fn an_unavailable_index_blocks_no_other_and_misses_nothing() {
    let database = Arc::new(OnceCell::<Arc<dyn Store>>::new());
    let there = database.clone();
    let open = move || there.get().cloned().ok_or_else(|| Failed("away".into()));
    let away: Arc<dyn Index> = Arc::new(SqlIndex::new(Box::new(move || Box::pin(std::future::ready(open())))));
    let near = Backend::Sqlite.index().await;
    let store = queued(memory().await, &[&near, &away]);
    let owner = Owner { range: acquire(&*store, SHARD).await.0, store: store.clone() };
    // More runs than fit in one round.
    let runs = (0..1200).map(|number| run(&number.to_string(), number));
    futures_util::future::join_all(runs.map(|run| {
        owner.commits(Transaction { visibility: vec![put_visibility(&visibility_record(&run, 1))], ..start(&run) })
    }))
    .await;
    until(|| async { count(&near).await == 1200 }).await;
    until(|| async {
        store.health().any(|(_, health)| health.failures > 3 && health.behind_since == Some(Timestamp(7)))
    })
    .await;
    assert!(database.set(memory().await).is_ok());
    until(|| async { count(&away).await == 1200 }).await;
    let queue = || store.load(SHARD, Load::Tasks { category: Category::Visibility, after: None, limit: 1 });
    until(|| async { queue().await == Loaded::Tasks(Vec::new()) }).await;
}

#[tokio::test]
async fn a_former_owner_brings_no_deleted_run_back() {
    for backend in [Backend::Sqlite, Backend::Search(fresh_name())] {
        let index = backend.index().await;
        index.write(&[entry(1, 1, true)]).await.expect("written");
        index.write(&[entry(1, 2, false), entry(2, 2, false)]).await.expect("written");
        for number in [1, 2] {
            index.write(&[entry(number, 1, true)]).await.expect_err("it is too late");
        }
        backend.refresh();
        assert_eq!(count(&index).await, 0);
    }
}

#[tokio::test]
async fn what_a_bulk_leaves_out_is_sent_again() {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let index = search_at(&listener.local_addr().unwrap().to_string(), "runs");
    let (taken, full) = (json!({"index": {"status": 201}}), json!({"index": {"status": 429, "error": "full"}}));
    let mapping = json!({"runs-v1": {"mappings": {"_meta": {"meridian": 1}}}});
    let [old, new] = ["6.8.23", "7.10.2"].map(|number| json!({"version": {"number": number}}));
    let responses =
        [old, new, mapping, json!({"items": [full, taken]}), json!({"items": [taken]}), json!({"items": [taken]})];
    std::thread::spawn(move || {
        for (response, client) in responses.iter().zip(listener.incoming()) {
            let mut client = BufReader::new(client.unwrap());
            let head: Vec<_> =
                client.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            assert!(head.iter().any(|line| line == "authorization: Basic bWU6aHVudGVyMg=="));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            sender.send(std::io::read_to_string(client.by_ref().take(length.unwrap_or(0))).unwrap()).unwrap();
            write!(client.get_mut(), "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{response}").unwrap();
        }
    });
    let entries = [entry(1, 1, true), entry(2, 1, true)];
    let refusal = index.write(&entries).await.expect_err("it is too old").0;
    assert!(refusal.ends_with("is on Elasticsearch 6.8.23, and version 7.10 or later is required"), "{refusal}");
    index.write(&entries).await.expect("written");
    let requests: Vec<_> = requests.try_iter().collect();
    assert!(requests[4].lines().eq(requests[3].lines().take(2)));
    assert!(index.write(&entries).await.expect_err("one is not answered").0.contains("bulk response is incomplete"));
}
