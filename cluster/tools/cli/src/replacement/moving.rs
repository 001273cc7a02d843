//! `meridian cluster move`: makes another cluster take the place of one in its namespaces.

use std::fmt;

use reports::text::Text;
use serde::Serialize;
use system::Failed;

use super::survey::Survey;
use crate::{
    CommandResult, Output,
    connection::Address,
    failover::{Failover, FailoverResult, HandoverLimits},
    progress::note,
};

/// Options for moving namespaces.
#[derive(Debug, clap::Args)]
pub struct Move {
    /// The cluster that the namespaces leave.
    #[arg(value_name = "CLUSTER")]
    from: String,
    /// The cluster that takes its place.
    #[arg(long, value_name = "CLUSTER")]
    to: String,
    #[command(flatten)]
    limits: HandoverLimits,
    #[command(flatten)]
    address: Address,
}

#[derive(Debug, Serialize)]
struct Moved {
    from: Text,
    to: Text,
    failovers: Vec<FailoverResult>,
}

impl Move {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        let Self { from, to, .. } = self;
        let here = Survey::take(&self.address).await?;
        if here.address_of(to).map(|_| from == to)? {
            return Err(Failed(format!("--to is {from}, which the namespaces are to leave")));
        }
        // Only that cluster is sure to know all of its namespaces.
        let source = here.of(from).await?;
        source.require_meridian("switch")?;
        let active: Vec<_> = source.namespaces.iter().filter(|namespace| namespace.active == *from).collect();
        if let Some(absent) = active.iter().find(|namespace| !namespace.is_on(to)) {
            let name = &absent.name;
            return Err(Failed(format!(
                "namespace {name} is not replicated to {to}: run `meridian cluster add` first"
            )));
        }
        let mut failovers = Vec::new();
        for (namespace, number) in active.iter().zip(1..) {
            let result = Failover::graceful(&source.address, &namespace.name, [from, to], self.limits).await?;
            note(&format!("{number} of {}: {result}", active.len()));
            failovers.push(result);
        }
        // Otherwise the quorum would prefer the old cluster at the next failover, or fail back to it.
        for (namespace, policy) in source.policies() {
            let place = |cluster: &String| policy.order.iter().position(|name| name == cluster);
            if let Some((old, new)) = place(from).zip(place(to)).filter(|(old, new)| old < new) {
                let mut order = policy.order.clone();
                order.swap(old, new);
                source.set_order(namespace, policy, order, &format!("cluster {to} replaces {from}")).await?;
            }
        }
        Moved { from: from.as_str().into(), to: to.as_str().into(), failovers }.write(output)
    }
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, failovers } = self;
        write!(f, "No global namespace is active in {from}. Moved to {to}: {}.", failovers.len())
    }
}
