//! Whole clusters on Cassandra, with visibility in OpenSearch and archives in S3, and migrations between databases.

use std::fs;

use requirements::Fixture;
use serde_json::{Value, json};
use tests::{certificates::Authority, cli, pages::Metrics, raw::Client, server::Server};
use tokio::sync::RwLock;

mod archival;
mod cassandra;
mod copies;
mod damage;
mod lists;
mod mysql;

static AUTHORITY: Fixture<Authority> = Fixture::new(|| Authority::new("cassandra"));

/// Requires a password, and supports optional TLS.
static CASSANDRA: Fixture<scratch_servers::Server> = Fixture::new(|| {
    AUTHORITY.issue("node", "127.0.0.1");
    let file = |name: &str| AUTHORITY.folder().join(name);
    let both = ["node.key", "node.pem"].map(|name| fs::read_to_string(file(name)).expect("it was written")).concat();
    fs::write(file("both.pem"), both).expect("write the key store");
    let factory = "ssl_context_factory: {class_name: org.apache.cassandra.security.PEMBasedSslContextFactory}";
    let (keys, trusted) = (file("both.pem"), file("ca.pem"));
    let tls = format!("{{enabled: true, optional: true, keystore: {keys:?}, truststore: {trusted:?}, {factory}}}");
    let settings = format!("CASSANDRA_YAML=authenticator: PasswordAuthenticator\nclient_encryption_options: {tls}");
    scratch_servers::Server::start("cassandra", &[&settings])
});

static OPENSEARCH: Fixture<scratch_servers::Server> = Fixture::new(scratch_servers::Server::search_engine);

/// The test that kills these servers takes this lock exclusively.
static SERVERS: RwLock<()> = RwLock::const_new(());

async fn client(server: &Server) -> Client {
    Client::connect(server.address(0)).await.expect("connect").without_redirection()
}

async fn register(address: &str) {
    let request = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
    tests::load::RetryingClient::new(vec![address.to_owned()])
        .call("RegisterNamespace", request)
        .await
        .expect("registered");
}

/// Runs a `meridian` command against a server.
fn meridian(server: &Server, words: &str) -> cli::Outcome {
    cli::meridian(&words.split(' ').chain(["--address", server.address(0), "-o", "json"]).collect::<Vec<_>>())
}

/// Hands the namespace over, retrying while the other cluster is not ready.
fn hand_over(from: &Server, to: &str) -> Value {
    tests::wait::until("the handover", || {
        let done = meridian(from, &format!("failover default --to {to} --max-pause 10s"));
        if done.success { Ok(done.json()) } else { Err(done) }
    })
}

fn metric(server: &Server, name: &str, labels: &[(&str, &str)]) -> f64 {
    Metrics::read(&tests::pages::metrics(server.address(0))).sum(name, labels)
}
