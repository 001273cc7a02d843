//! `meridian store copy --shards`: a stopped cluster gets another number of shards, and its peer follows.

use serde_json::json;
use tests::{
    cli,
    load::Load,
    pair,
    raw::Client,
    server::Server,
    stores::{self, Datastore},
    wait,
};

/// The number of acknowledgements between two steps.
const ACKS_PER_STEP: usize = 24;

/// Each change meets workflows that are open, and tasks that the peer has not acknowledged. The first ones are changes of
/// the active cluster, the last ones of the standby.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_gets_more_and_fewer_shards_under_load() {
    let mut stores = [Datastore::sqlite(), Datastore::postgres(scratch_postgres::shared())];
    let mut servers = [("a", 0), ("b", 1)].map(|(name, at)| pair::on_stores("resharding", name, &[&stores[at]], ""));
    pair::join(&servers[0], &servers[1]);
    pair::register(&servers[0], "default");
    until_equal(&servers[0]);
    let load = Load::on(&[servers[0].address(0).to_owned()]);
    for (at, shards) in [(0, 64), (0, 2), (0, 12), (0, 8), (1, 16), (1, 1)] {
        load.more(ACKS_PER_STEP).await;
        if shards == 2 {
            // The peer is stopped first, so it has a backlog and learns of the change when it starts.
            servers[1].kill();
            load.more(ACKS_PER_STEP).await;
        }
        servers[at].kill();
        let target = if at == 0 { Datastore::sqlite() } else { Datastore::postgres(scratch_postgres::shared()) };
        assert_eq!(copy(&stores[at], &target, shards).json()["shards"], shards);
        servers[at].configure(|config| with_shards(&stores::with(config, &[&target]), shards));
        servers[at].restart();
        stores[at] = target;
        if shards == 2 {
            servers[1].restart();
        }
        until_equal(&servers[0]);
    }
    let ledger = load.end().await;
    until_equal(&servers[0]);
    for server in &servers {
        ledger.check(&Client::connect(server.address(0)).await.expect("connect").without_redirection()).await;
        let log = server.log();
        assert!(!log.contains("quarantin") && !log.contains("panicked"), "{log}");
    }
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--address", servers[0].address(0)]).ok();
}

#[test]
fn a_number_that_does_not_suit_a_peer_is_refused_and_nothing_is_written() {
    let [source, target] = [(); 2].map(|()| Datastore::sqlite());
    let mut a = pair::on_stores("resharding-refused", "a", &[&source], "");
    let b = pair::on_stores("resharding-refused", "b", &[&Datastore::sqlite()], "");
    pair::join(&a, &b);
    pair::register(&a, "default");
    until_equal(&a);
    assert!(a.stop().success());
    let refusal = copy(&source, &target, 6).refused();
    assert!(refusal.contains("--shards 6: cluster b has 4 shards, and one number must be a multiple"), "{refusal}");
    assert_eq!(copy(&source, &target, 8).json()["runs"], json!(0));
}

fn copy(from: &Datastore, to: &Datastore, shards: u32) -> cli::Outcome {
    cli::meridian(&[
        "store",
        "copy",
        "--from",
        &from.url,
        "--to",
        &to.url,
        "--shards",
        &shards.to_string(),
        "-o",
        "json",
    ])
}

fn with_shards(config: &str, shards: u32) -> String {
    let line = config.lines().find(|line| line.contains("numHistoryShards:")).expect("a number of shards");
    config.replace(line, &format!("  numHistoryShards: {shards}"))
}

/// Waits until every stream is open, and `replication verify` finds no difference.
fn until_equal(active: &Server) {
    for command in [&["failover", "default", "--to", "b", "--plan"][..], &["replication", "verify", "default"]] {
        wait::until(&command.join(" "), || {
            let outcome = cli::meridian(&[command, &["--address", active.address(0)]].concat());
            if outcome.success { Ok(()) } else { Err(outcome) }
        });
    }
}
