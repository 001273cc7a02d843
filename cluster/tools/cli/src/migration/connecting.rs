//! The options that name Temporal, and the connections to both clusters.

use std::time::Duration;

use channel::Transport;
use futures_util::future::LocalBoxFuture;
use os::Failed;
use procedures::migration::{
    operator::{Comparison, HandoverLimits, Operator},
    side::{Pace, Side},
};
use proto::temporal::api::common::v1::WorkflowExecution;
use reports::time;
use temporal_client::Client;
use tonic::Status;

use crate::{
    connection::encryption::SourceEncryption,
    connection::{Address, as_operator},
    failover,
    failover::Failover,
    progress,
    progress::Bar,
    replication::verify::Verify,
};

/// How to reach Temporal, and how much to ask of it.
#[derive(Debug, clap::Args)]
pub(super) struct Source {
    /// The gRPC address of Temporal.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) from: Option<String>,
    /// Copy at most this many runs a second. Each takes about two calls to Temporal.
    #[arg(long, value_name = "RUNS", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rate: u32,
    /// Leave out the runs that closed longer ago. By default, all that Temporal retains are copied.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub(super) closed_within: Option<Duration>,
    /// Authentication token for Temporal.
    #[arg(long, env = "MERIDIAN_FROM_API_KEY", hide_env_values = true, value_name = "TOKEN")]
    from_api_key: Option<String>,
    #[command(flatten)]
    encryption: SourceEncryption,
}

/// Makes an error name the options for Temporal.
fn with_source_options(failed: Failed) -> Failed {
    let text = failed.0.replace(", and unset the TEMPORAL_TLS* variables", "").replace("TEMPORAL_ADDRESS", "--address");
    Failed(text.replace("--tls", "--from-tls").replace("--api-key", "--from-api-key").replace("--address", "--from"))
}

impl Source {
    /// Temporal Cloud routes by a header with the `namespace`. The calls are not marked as an operator's: those would rank
    /// above the application's, and get only a fifth of each rate limit.
    pub(super) async fn connect(&self, namespace: Option<&str>) -> Result<Side, Failed> {
        let address =
            self.from.clone().ok_or_else(|| Failed("--from is missing: name the address of Temporal".into()))?;
        let address = Address {
            address,
            api_key: self.from_api_key.clone(),
            encryption: self.encryption.clone().into(),
            ..Address::default()
        };
        let header =
            namespace.filter(|name| name.is_ascii()).and_then(|name| Some(("temporal-namespace", name.parse().ok()?)));
        let client = address.migration_client(Vec::from_iter(header)).await.map_err(with_source_options)?;
        Ok(CommandLine { address, is_source: true }.into_side(client))
    }

    pub(super) fn pace(&self) -> Pace {
        Pace { rate: self.rate, closed_within: self.closed_within }
    }
}

pub(super) async fn connect_to_meridian(address: &Address) -> Result<Side, Failed> {
    let client = address.migration_client(vec![as_operator()]).await?;
    Ok(CommandLine { address: address.clone(), is_source: false }.into_side(client))
}

struct CommandLine {
    address: Address,
    is_source: bool,
}

impl CommandLine {
    fn into_side(self, client: Client) -> Side {
        let Address { address, encryption, api_key, .. } = &self.address;
        Side {
            address: address.clone(),
            uses_tls: encryption.is_enabled(),
            has_api_key: api_key.is_some(),
            client,
            operator: Box::new(self),
        }
    }
}

impl Operator for CommandLine {
    fn note(&self, text: &str) {
        progress::note(text);
    }

    fn progress_bar(&self, label: String, unit: &'static str) -> Box<dyn FnMut(i64, i64)> {
        let mut bar = Bar::new(label, unit);
        Box::new(move |done, total| bar.show(done, total))
    }

    fn failed(&self, doing: &str, status: &Status) -> Failed {
        match self.is_source {
            true => with_source_options(self.address.failed(&format!("{doing} in Temporal"), status)),
            false => self.address.failed(doing, status),
        }
    }

    fn dialed_address(&self) -> String {
        self.address.with_port()
    }

    fn connect(&self) -> LocalBoxFuture<'_, Result<Transport, Failed>> {
        Box::pin(async { self.address.connect().await.map(Transport::new) })
    }

    fn hand_over<'a>(
        &'a self,
        namespace: &'a str,
        clusters: [&'a str; 2],
        HandoverLimits { max_pause, catch_up }: HandoverLimits,
    ) -> LocalBoxFuture<'a, Result<Duration, Failed>> {
        let limits = failover::HandoverLimits { max_pause, catch_up };
        Box::pin(
            async move { Ok(Failover::graceful(&self.address, namespace, clusters, limits).await?.writes_paused()) },
        )
    }

    fn compare<'a>(&'a self, namespace: &'a str, peer: &'a str) -> LocalBoxFuture<'a, Result<Comparison, Failed>> {
        Box::pin(async move {
            let verified = Verify::with_peer(&self.address, namespace, peer).await?;
            let execution =
                |(workflow, run): (&str, &str)| WorkflowExecution { workflow_id: workflow.into(), run_id: run.into() };
            Ok(Comparison {
                runs: verified.runs(),
                failure: verified.check().err(),
                different: verified.different_runs().map(execution).collect(),
                cause: verified.first_cause().cloned(),
            })
        })
    }
}
