//! `meridian cluster add`, `move` and `retire`: a cluster in a quorum is replaced by one with more shards, under load.

use serde_json::{Value, json};
use tests::{
    cli,
    load::Load,
    pair::{self, Keep},
    quorum::Witness,
    raw::Client,
    server::Server,
    wait,
};

/// The number of acknowledgements between two steps.
const ACKS_PER_STEP: usize = 24;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_replaced_while_it_serves() {
    let [mut a, b] = pair::start_forwarding_all("replacement", Keep::OnDisk);
    let witness = Witness::start("replacement-witness");
    pair::join(&a, &b);
    pair::register(&a, "default");
    let _ = at(&a, "quorum add b").ok();
    let _ = at(&a, &format!("quorum add --witness {}", witness.address())).ok();
    let _ = at(&a, "policy default --mode automatic --durability remote").ok();
    let load = Load::on(&[&a, &b].map(|server| server.address(0).to_owned()));
    load.more(ACKS_PER_STEP).await;

    let c = pair::third_with_shards("replacement", Keep::OnDisk, 64);
    assert!(at(&b, "cluster retire a --yes").refused().contains("namespace default is active in a"));
    // Each step can be run again.
    for _ in 0..2 {
        assert_eq!(at(&a, &format!("cluster add {} -o json", c.address(0))).json()["namespaces"], json!(["default"]));
    }
    load.more(ACKS_PER_STEP).await;
    for moved in [1, 0] {
        assert_eq!(at(&b, "cluster move a --to c -o json").json()["failovers"].as_array().map(Vec::len), Some(moved));
    }
    load.more(ACKS_PER_STEP).await;
    assert!(at(&c, "cluster retire a -o json").refused().contains("use --yes"));
    assert_eq!(at(&c, "cluster retire a --yes -o json").json()["removed_from"], json!(["b", "c"]));
    let again = cli::temporal(b.address(0), &["operator", "cluster", "upsert", "--frontend-address", a.address(0)]);
    assert!(again.refused().contains("retired"));
    a.kill();
    load.more(ACKS_PER_STEP).await;

    let ledger = load.end().await;
    for server in [&b, &c] {
        ledger.check(&Client::connect(server.address(0)).await.expect("connect").without_redirection()).await;
        let names = |list: &Value| Vec::from_iter(list.as_array().expect("a list").iter().map(|it| it["name"].clone()));
        let status = || at(server, "status -o json").json();
        assert_eq!(names(&status()["clusters"]), ["b", "c"]);
        wait::until_eq(&false, || names(&status()["quorum"]["members"]).contains(&json!("a")));
        wait::until_eq(&json!(["c", "b"]), || {
            at(server, "policy default -o json").json()["policies"][0]["order"].clone()
        });
    }
    let _ = at(&c, "replication verify default").ok();
    let _ = at(&c, "failover default --to b").ok();
}

fn at(server: &Server, command: &str) -> cli::Outcome {
    cli::meridian(&Vec::from_iter(command.split(' ').chain(["--address", server.address(0)])))
}
