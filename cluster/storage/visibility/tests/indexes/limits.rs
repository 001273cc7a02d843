//! Size limits of a search engine, or of a proxy in front of it.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::mpsc,
};

use replicator::ids::RangeId;
use scratch_servers::fresh_name;
use serde_json::{Value as Json, json};
use store::{
    conformance::model::{SHARD, namespace, run, visibility_record},
    visibility::{
        VisibilityError,
        filter::{Attribute, Column, Comparison, Condition, Query, Value},
    },
};
use visibility::{Entry, Index, Version, search::SearchIndex};

use crate::{OPENSEARCH, search_at};

fn entry(workflow: &str, number: u128) -> Entry {
    let (run, version) = (run(workflow, number), Version { shard: SHARD, range: RangeId(1), number: 1 << 32 });
    Entry { record: Some(visibility_record(&run, 1)), run, version }
}

/// An index whose stub server returns a status, a length and a body for each request. Request bodies are forwarded to
/// the returned channel.
fn stub_index(respond: fn(&str) -> (u16, Option<usize>, Json)) -> (SearchIndex, mpsc::Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let index = search_at(&listener.local_addr().unwrap().to_string(), "runs");
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = BufReader::new(client.unwrap());
            let head: Vec<_> =
                client.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let request = std::io::read_to_string(client.by_ref().take(length.unwrap_or(0))).unwrap();
            let (status, length, body) = match request.as_str() {
                "" => (200, None, json!({"runs-v1": {"mappings": {"_meta": {"meridian": 1}}}})),
                request => respond(request),
            };
            let _ = sender.send(request);
            let length = length.unwrap_or(body.to_string().len());
            let _ = write!(
                client.get_mut(),
                "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
        }
    });
    (index, requests)
}

#[tokio::test]
async fn a_bulk_that_is_too_large_is_sent_in_parts() {
    let (index, requests) = stub_index(|request| match request.lines().count() / 2 {
        actions @ ..=2 => (200, None, json!({"items": vec![json!({"index": {"status": 201}}); actions]})),
        _ => (413, None, Json::Null),
    });
    index.write(&Vec::from_iter((1..=7).map(|number| entry("w", number)))).await.expect("written");
    let actions: Vec<_> = requests.try_iter().map(|request| request.lines().count() / 2).collect();
    assert_eq!(actions, [0, 0, 7, 3, 1, 1, 1, 1, 1, 1, 1]);
}

#[tokio::test]
async fn a_page_that_is_too_large_is_asked_for_with_fewer_runs() {
    let (index, requests) = stub_index(|request| {
        let size = serde_json::from_str::<Json>(request).unwrap()["size"].as_u64().unwrap();
        (200, (100 < size).then_some(200 << 20), json!({"hits": {"hits": []}}))
    });
    index.list(namespace(), &Query::default(), 1000, &[]).await.expect("listed");
    let sizes = requests.try_iter().filter_map(|request| serde_json::from_str::<Json>(&request).ok()?["size"].as_u64());
    assert_eq!(Vec::from_iter(sizes), [1001, 251, 64]);
}

#[tokio::test]
async fn long_texts_are_compared_and_a_closed_index_is_unavailable() {
    let name = fresh_name();
    let index = search_at(&OPENSEARCH.address(), &name);
    index.setup(Some(1)).await.expect("prepared");
    let long = |end: &str| format!("{}{end}", "x".repeat(1_200));
    index.write(&[entry(&long("a"), 1), entry(&long("b"), 2), entry("y", 3)]).await.expect("written");
    OPENSEARCH.ask("POST", &format!("/{name}/_refresh"), "");
    let count = async |condition| {
        let query = Query { condition: Some(condition), ..Query::default() };
        index.count(namespace(), &query).await.map(|count| count.total)
    };
    let id = || Attribute::Column(Column::WorkflowId);
    assert_eq!(count(Condition::StartsWith(id(), long(""))).await, Ok(2));
    for (comparison, expected) in [(Comparison::Greater, 2), (Comparison::GreaterOrEqual, 3), (Comparison::Less, 0)] {
        let found = count(Condition::Compare(id(), comparison, Value::Text(long("a")))).await;
        assert_eq!(found, Ok(expected), "{comparison:?}");
    }
    OPENSEARCH.ask("POST", &format!("/{name}/_close"), "");
    assert!(matches!(count(Condition::IsNull(id())).await, Err(VisibilityError::Unavailable(_))));
}
