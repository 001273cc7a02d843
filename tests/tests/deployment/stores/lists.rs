//! Visibility is migrated to a search index and back, and survives faults of the index.

use serde_json::json;
use tests::{
    pair, request,
    server::Server,
    stores::{self, Datastore},
    wait,
};

use super::{OPENSEARCH, SERVERS, client, meridian, metric, register};

async fn start(server: &Server, id: &str) {
    client(server)
        .await
        .call_with_retries("StartWorkflowExecution", request::start(id, "queue"))
        .await
        .expect("started");
}

async fn until_listed(server: &Server, expected: &str) {
    let client = client(server).await;
    wait::until_async(expected, async || {
        let request = json!({"namespace": "default", "query": "ORDER BY WorkflowId"});
        let page = client.call("ListWorkflowExecutions", request).await.map_err(|refusal| refusal.to_string())?;
        let ids = page["executions"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|run| run["execution"]["workflowId"].as_str());
        let ids: String = ids.collect();
        if ids == expected { Ok(()) } else { Err(ids) }
    })
    .await;
}

fn restart_on(server: &mut Server, stores: &[&Datastore]) {
    server.kill();
    server.configure(|config| stores::with(config, stores));
    server.restart();
}

#[tokio::test(flavor = "multi_thread")]
async fn visibility_moves_to_an_index_and_back_without_a_gap() {
    let _shared = SERVERS.read().await;
    let (file, index) = (&Datastore::sqlite(), &Datastore::search(&OPENSEARCH));
    let mut server = pair::on_stores("moved-lists", "a", &[file], "");
    register(server.address(0)).await;
    start(&server, "a").await;
    assert!(meridian(&server, "visibility rebuild").err.contains("needs no rebuild"));

    restart_on(&mut server, &[file, file, index]);
    start(&server, "b").await;
    assert!(meridian(&server, "visibility rebuild --index third").err.contains("the indexes are: first, second"));
    assert_eq!(meridian(&server, "visibility rebuild --index second").json()["indexes"][0]["written"], 2);
    restart_on(&mut server, &[file, index]);
    start(&server, "c").await;
    until_listed(&server, "abc").await;

    restart_on(&mut server, &[file, index, file]);
    drop(meridian(&server, "visibility rebuild --index second").ok());
    restart_on(&mut server, &[file]);
    let deletion = json!({"namespace": "default", "workflowExecution": {"workflowId": "a"}});
    client(&server).await.call_with_retries("DeleteWorkflowExecution", deletion).await.expect("deleted");
    until_listed(&server, "bc").await;

    // The index has missed the deletion.
    restart_on(&mut server, &[file, index]);
    assert_eq!(meridian(&server, "visibility rebuild").json()["indexes"][0]["removed"], 1);
    until_listed(&server, "bc").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workflows_continue_while_their_index_is_read_only_or_gone() {
    let _shared = SERVERS.read().await;
    let index = Datastore::search(&OPENSEARCH);
    let mut server = pair::on_stores("troubled-lists", "a", &[&Datastore::sqlite(), &index], "");
    register(server.address(0)).await;
    let until_logged = |server: &Server, words| {
        wait::until(words, || Some(server.process().log_tail()).filter(|log| !log.contains(words)).map_or(Ok(()), Err));
    };
    let block = |is_on| {
        OPENSEARCH.ask("PUT", &format!("/{}/_settings", index.name), &json!({"blocks.write": is_on}).to_string())
    };
    block(true);
    start(&server, "a").await;
    until_logged(&server, "blocked by");
    assert!(metric(&server, "visibility_lag_seconds", &[("index", "first")]) > 0.0);
    server.kill();
    server.restart();
    block(false);
    until_listed(&server, "a").await;

    OPENSEARCH.ask("DELETE", &format!("/{}-v1", index.name), "");
    start(&server, "b").await;
    until_logged(&server, "it does not exist");
    OPENSEARCH.ask("PUT", &format!("/{}", index.name), r#"{"mappings": {"properties": {"RunId": {"type": "long"}}}}"#);
    until_logged(&server, "the mapping of another application");
    assert!(metric(&server, "visibility_index_failures", &[]) > 0.0);
    OPENSEARCH.ask("DELETE", &format!("/{}", index.name), "");
    drop(index.prepared());
    until_listed(&server, "b").await;
    drop(meridian(&server, "visibility rebuild").ok());
    until_listed(&server, "ab").await;
}
