//! The cost of authorization: the same load, alternating between a server with authorization and one without.

use anyhow::{Context, ensure};
use proto::temporal::api::workflowservice::v1::RegisterNamespaceRequest;
use serde::Serialize;
use tests::{
    secured::{self, Secured},
    tokens::Issuer,
};

use crate::{
    load::{Load, connect_as},
    usage::Usage,
    worker::Target,
};

/// How much is measured.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of workflows per round.
    #[arg(long, default_value_t = 2_000)]
    workflows: usize,
    /// Number of concurrent workflows.
    #[arg(long, default_value_t = 50)]
    concurrency: usize,
    /// Number of rounds per server.
    #[arg(long, default_value_t = 5)]
    turns: usize,
}

/// Medians over all rounds.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figures {
    cpu_seconds_per_1000_without: f64,
    cpu_seconds_per_1000_with_tokens: f64,
    /// CPU time with tokens, as a multiple of the CPU time without.
    ratio: f64,
}

impl Figures {
    /// Check that the overhead of authorization is within the limit.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.ratio <= MAX_RATIO,
            "authorization takes {:.2} times the CPU time; the limit is {MAX_RATIO}",
            self.ratio
        );
        Ok(())
    }
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let issuer = Issuer::new("bench-authorization-keys");
    let open = Side::start("bench-open", "", None).await?;
    let authorized = [issuer.configuration(), issuer.token(&["temporal-system:admin", "default:write"])];
    let authorized = Side::start("bench-asking", &authorized[0], Some(&authorized[1])).await?;
    let mut used = [Vec::new(), Vec::new()];
    for turn in 0..=options.turns {
        for (side, used) in [&open, &authorized].into_iter().zip(&mut used) {
            let seconds = side.turn(options, turn).await?;
            // The first round is a warm-up.
            if 0 < turn {
                used.push(seconds);
            }
        }
    }
    let [without, with] = used.map(median);
    Ok(Figures { cpu_seconds_per_1000_without: without, cpu_seconds_per_1000_with_tokens: with, ratio: with / without })
}

struct Side {
    server: Secured,
    token: Option<String>,
}

impl Side {
    async fn start(name: &str, more: &str, token: Option<&str>) -> anyhow::Result<Self> {
        let server = secured::alone_without_tls(name, more);
        let request = RegisterNamespaceRequest {
            namespace: "default".to_owned(),
            workflow_execution_retention_period: Some(prost_types::Duration { seconds: 86_400, nanos: 0 }),
            ..Default::default()
        };
        let mut client = connect_as(server.address(), token).await?;
        client.register_namespace(request).await.context("register the namespace")?;
        Ok(Self { server, token: token.map(str::to_owned) })
    }

    /// Run one round. Returns the CPU seconds per thousand workflows.
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    async fn turn(&self, options: &Options, turn: usize) -> anyhow::Result<f64> {
        let place = Target { namespace: "default".to_owned(), queue: format!("turn-{turn}") };
        let load = Load { place, workflows: options.workflows, concurrency: options.concurrency };
        let before = Usage::of(self.server.process())?;
        load.run_as(self.server.address(), self.token.as_deref()).await?;
        let used = Usage::of(self.server.process())?.since(before);
        Ok(used.cpu_seconds / options.workflows as f64 * 1e3)
    }
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or_default()
}

/// Maximum CPU time with authorization, as a multiple of the CPU time without.
const MAX_RATIO: f64 = 1.1;
