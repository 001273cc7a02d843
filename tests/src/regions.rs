//! Two replicating multi-process clusters, and the namespace `default`, which fails over between them.

use std::thread::{self, JoinHandle};

use serde_json::{Value, json};

use crate::{apart::Apart, cli, load::RetryingClient, pair, proxy::Proxy, wait};

/// The clusters `a` and `b`.
#[derive(Debug)]
pub struct Regions {
    /// Both clusters.
    pub clusters: [Apart; 2],
    /// The links to `a` and to `b`, each to any available frontend.
    pub links: [Proxy; 2],
}

/// The result of a completed failover.
#[derive(Debug)]
pub struct CompletedFailover {
    /// How long writes were paused, as reported by the command that succeeded; `None` if unknown.
    pub paused: Option<f64>,
    /// The errors of the earlier attempts, without consecutive duplicates.
    pub refusals: Vec<String>,
}

impl Regions {
    /// Start a process for each of these services in each cluster, and create the namespace, active in `a`.
    ///
    /// # Panics
    ///
    /// When something does not start.
    pub async fn start(name: &str, server: &scratch_postgres::Server, services: &[&'static str]) -> Self {
        Self::start_with_global(name, server, services, "").await
    }

    /// Like [`Self::start`], with more lines in the section `global` of each configuration.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    pub async fn start_with_global(
        name: &str,
        server: &scratch_postgres::Server,
        services: &[&'static str],
        global: &str,
    ) -> Self {
        let clusters =
            ["a", "b"].map(|cluster| Apart::start_as(cluster, &format!("{name}-{cluster}"), server, services, global));
        let links = clusters.each_ref().map(|cluster| Proxy::to_any(&cluster.addresses()));
        for (cluster, peer) in [(0, 1), (1, 0)] {
            pair::introduce(&clusters[cluster].addresses()[0], links[peer].address());
        }
        let request = json!({
            "namespace": "default",
            "workflowExecutionRetentionPeriod": "86400s",
            "isGlobalNamespace": true,
            "activeClusterName": "a",
            "clusters": [{"clusterName": "a"}, {"clusterName": "b"}],
        });
        let regions = Self { clusters, links };
        let mut a = RetryingClient::new(regions.clusters[0].addresses());
        a.call("RegisterNamespace", request).await.expect("registered");
        for address in regions.clusters[1].addresses() {
            let mut b = RetryingClient::new(vec![address]);
            wait::until_async("the namespace on b", async || {
                let described = b.call("DescribeNamespace", json!({"namespace": "default"})).await;
                described.map_err(|refusal| refusal.to_string())
            })
            .await;
        }
        regions
    }

    /// The client addresses, alternating between the frontends of both clusters.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let [a, b] = self.clusters.each_ref().map(Apart::addresses);
        a.into_iter().zip(b).flat_map(|(a, b)| [a, b]).collect()
    }

    /// Waits until nothing blocks a handover: every shard of the target cluster is on its final host and receives from
    /// the active cluster.
    ///
    /// # Panics
    ///
    /// When a blocker persists.
    pub fn until_ready(&self, to: &str) {
        self.clusters[usize::from(to == "b")].until_shards_acquired();
        let address = &self.clusters[usize::from(to == "a")].addresses()[0];
        wait::until("nothing to be in the way", || {
            let plan = ["failover", "default", "--to", to, "--plan", "--address", address, "--output", "json"];
            let plan = cli::meridian(&plan);
            let planned: Value = serde_json::from_str(&plan.out).map_err(|_| plan.err)?;
            if planned["blockers"] == json!([]) { Ok(()) } else { Err(planned["blockers"].to_string()) }
        });
    }

    /// Hands the namespace over, trying the active cluster's frontends in turn until the handover succeeds.
    ///
    /// # Panics
    ///
    /// The thread panics if the handover never succeeds.
    #[must_use]
    pub fn hand_over(&self, to: &'static str) -> JoinHandle<CompletedFailover> {
        let mut addresses = self.clusters[usize::from(to == "a")].addresses();
        thread::spawn(move || {
            let mut refusals = Vec::new();
            let paused = wait::until(&format!("the namespace to move to {to}"), || {
                addresses.rotate_left(1);
                let command = ["failover", "default", "--to", to, "--address", &addresses[0], "--output", "json"];
                let outcome = cli::meridian(&command);
                if !outcome.success {
                    if refusals.last() != Some(&outcome.err) {
                        refusals.push(outcome.err);
                    }
                    return Err(refusals.clone());
                }
                Ok(outcome.json()["writes_paused_seconds"].as_f64())
            });
            CompletedFailover { paused, refusals }
        })
    }
}
