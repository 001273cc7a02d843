//! An upgrade without a stop, to a release that the test build can pretend to be (`cluster/storage/store/src/release/`).

use serde_json::{Value, json};
use tests::{
    certificates::Environment,
    cli,
    load::Load,
    pair::{self, Keep},
    raw::Client,
    regions::Regions,
    server::Server,
    stores::Datastore,
};

const NEXT_RELEASE: &str = "MERIDIAN_TEST_NEXT_RELEASE";

/// The number of acknowledgements between two steps.
const ACKS_PER_STEP: usize = 9;

#[tokio::test(flavor = "multi_thread")]
async fn processes_are_upgraded_rolled_back_and_upgraded_again_under_load() {
    let postgres = scratch_postgres::shared();
    let mut regions = Regions::start("upgrade-online", postgres, &["history,matching,frontend"; 2]).await;
    let (addresses, url) = (regions.clusters[0].addresses(), postgres.url(regions.clusters[0].database()));
    let load = Load::on(&regions.addresses());
    load.more(ACKS_PER_STEP).await;
    let schema = update_schema(&url);
    assert_eq!(schema["version"].as_i64(), schema["before"].as_i64().map(|before| before + 1));

    for (is_next, states) in [
        (true, ["in-progress", "ready-to-finalize"]),
        (false, ["in-progress", "finalized"]),
        (true, ["in-progress", "ready-to-finalize"]),
    ] {
        for (host, state) in states.into_iter().enumerate() {
            restart(&mut regions.clusters[0].hosts[host].1, is_next);
            load.more(ACKS_PER_STEP).await;
            assert_eq!(upgrade(&addresses[host], "status").json()["state"], state);
            if state == "in-progress" {
                let refusal = upgrade(&addresses[host], "finalize").refused();
                assert!(refusal.contains("do not run release 99.0.0-test yet"), "{refusal}");
            }
        }
    }
    let status = cli::meridian(&["status", "--address", &addresses[0]]).ok();
    assert!(status.contains("99.0.0-test on 2 of 2 processes") && status.contains("Upgrade pending"), "{status}");

    // The clusters have different releases, and then different formats.
    tokio::task::block_in_place(|| regions.hand_over("b").join().expect("it moves"));
    assert_eq!(upgrade(&addresses[1], "finalize").json()["format"], 5);
    load.more(ACKS_PER_STEP).await;
    let ledger = load.end().await;
    ledger.check(&Client::connect(&addresses[0]).await.expect("connect").without_redirection()).await;

    let host = &mut regions.clusters[0].hosts[0].1;
    assert!(host.stop().success());
    let refusal = start_once(host).refused();
    assert!(refusal.contains("the upgrade to release 99.0.0-test was finalized"), "{refusal}");
}

#[test]
fn every_sql_store_is_expanded_while_a_server_runs() {
    let stores = [
        Datastore::sqlite(),
        Datastore::postgres(scratch_postgres::shared()),
        Datastore::mariadb(scratch_mariadb::shared()),
    ];
    for (store, number) in stores.iter().zip(0..) {
        let mut server = pair::on_stores(&format!("upgrade-store-{number}"), "a", &[store], "");
        // The server expands a SQLite file itself.
        if store.url.contains("://") {
            update_schema(&store.url);
        }
        for (is_next, state) in [(true, "ready-to-finalize"), (false, "finalized"), (true, "ready-to-finalize")] {
            restart(&mut server, is_next);
            assert_eq!(upgrade(server.address(0), "status").json()["state"], state, "{}", store.url);
        }
        assert_eq!(upgrade(server.address(0), "finalize").json()["state"], "finalized");
        assert!(server.stop().success());
        assert!(start_once(&server).refused().contains("was finalized"), "{}", store.url);
    }
}

#[test]
fn finalizing_without_an_upgrade_changes_nothing() {
    let server = pair::alone("upgrade-none", Keep::InMemory, "");
    let [before, after] = ["status", "finalize"].map(|verb| upgrade(server.address(0), verb).json());
    assert_eq!((&before["state"], &before), (&json!("finalized"), &after));
}

fn update_schema(url: &str) -> Value {
    let environment = Environment(vec![(NEXT_RELEASE, "1".into())]);
    cli::meridian_with(&environment, &["schema", "update", "--store", url, "-o", "json"]).json()
}

fn restart(server: &mut Server, is_next: bool) {
    assert!(server.stop().success());
    server.restart_with(is_next.then(|| format!("{NEXT_RELEASE}=1")));
}

/// Starts a server of this release that is expected to exit.
fn start_once(server: &Server) -> cli::Outcome {
    cli::meridian(&["server", "--config", &server.folder().join("cluster.yaml").display().to_string()])
}

fn upgrade(address: &str, verb: &str) -> cli::Outcome {
    cli::meridian(&["upgrade", verb, "--address", address, "-o", "json"])
}
