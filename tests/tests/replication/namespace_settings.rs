//! Settings of a namespace that operators changed in two clusters while these could not reach each other.

use serde_json::{Value, json};
use tests::{
    pair::{self, Keep},
    proxy::Proxy,
    raw::Client,
    request::merged,
    wait,
};

/// `a` makes more changes than `b`, and is cut off before it has sent them. `b` takes over by force and makes its own.
#[tokio::test(flavor = "multi_thread")]
async fn of_each_setting_the_latest_change_stays() {
    let [a, b] = pair::start("settings", Keep::OnDisk);
    let links = pair::join_by_links(&a, &b);
    pair::register(&a, "default");
    let at_a = Client::connect(a.address(0)).await.expect("connect").without_redirection();
    let at_b = Client::connect(b.address(0)).await.expect("connect").without_redirection();
    wait::until_async("the namespace on b", async || settings(&at_b).await).await;

    links.iter().for_each(Proxy::cut);
    for description in ["older", "older, corrected"] {
        call(&at_a, "UpdateNamespace", json!({"updateInfo": {"description": description}})).await;
    }
    call(&at_a, "UpdateNamespace", json!({"updateInfo": {"ownerEmail": "ann@shop", "data": {"team": "red"}}})).await;
    call(&at_a, "AddSearchAttributes", json!({"searchAttributes": {"Colour": KEYWORD}})).await;
    call(&at_b, "UpdateNamespace", json!({"replicationConfig": {"activeClusterName": "b"}})).await;
    let change = json!({
        "updateInfo": {"ownerEmail": "bob@shop", "data": {"tier": "gold"}},
        "config": {"workflowExecutionRetentionTtl": "2592000s"},
    });
    call(&at_b, "UpdateNamespace", change).await;
    call(&at_b, "AddSearchAttributes", json!({"searchAttributes": {"Shop": KEYWORD}})).await;

    // Only `a` can read at first, so it is the cluster that finds the conflict.
    links[1].heal();
    a.until_logged("a change of a namespace setting was overridden");
    a.until_logged("owner_email");
    links[0].heal();
    let expected = json!({
        "description": "older, corrected", "owner": "bob@shop", "data": {"team": "red", "tier": "gold"},
        "retention": "2592000s", "aliases": {"Keyword01": "Colour", "Keyword02": "Shop"}, "active": "b",
    });
    for server in [&a, &b] {
        let client = Client::connect(server.address(0)).await.expect("connect").without_redirection();
        wait::until_async("the settings of both clusters", async || {
            let found = settings(&client).await?;
            if found == expected { Ok(()) } else { Err(found.to_string()) }
        })
        .await;
    }
}

async fn call(client: &Client, method: &str, fields: Value) {
    let request = merged(json!({"namespace": "default"}), fields);
    client.call(method, request).await.unwrap_or_else(|refusal| panic!("{method}: {refusal}"));
}

async fn settings(client: &Client) -> Result<Value, String> {
    let described = client.call("DescribeNamespace", json!({"namespace": "default"})).await;
    let described = described.map_err(|refusal| refusal.to_string())?;
    let (info, config) = (&described["namespaceInfo"], &described["config"]);
    Ok(json!({
        "description": info["description"], "owner": info["ownerEmail"], "data": info["data"],
        "retention": config["workflowExecutionRetentionTtl"], "aliases": config["customSearchAttributeAliases"],
        "active": described["replicationConfig"]["activeClusterName"],
    }))
}

const KEYWORD: &str = "INDEXED_VALUE_TYPE_KEYWORD";
