//! Two replicating clusters of Meridian, and two of Temporal's production server, under the same loads.

use serde_json::{Value, json};

use super::{
    cost::{self, Load},
    deployment::{Deployment, Replication, Shape},
    workload::Workflow,
};
use crate::{goals::Misses, side::Side};

/// Compares the CPU time, with that of the database. Replication is asynchronous, because Temporal has no other.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    shape: Shape,
    /// Measure one side only.
    #[arg(long)]
    only: Option<Side>,
    /// The loads.
    #[arg(long, value_delimiter = ',', default_value = "one-activity,fifty-activities,signals")]
    loads: Vec<Workflow>,
    /// Multiplies the number of workflows in each run.
    #[arg(long, default_value_t = 1)]
    scale: usize,
    /// Runs of which the median is taken.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

pub(crate) async fn measure(options: &Options, misses: &mut Misses) -> anyhow::Result<Value> {
    let loads = Vec::from_iter(options.loads.iter().map(|&workflow| {
        let (workflows, concurrency) = match workflow {
            Workflow::OneActivity => (500, 50),
            Workflow::FiftyActivities => (20, 20),
            Workflow::Signals => (1, 1),
        };
        Load { workflow, workflows: workflows * options.scale, concurrency }
    }));
    let (mut figures, mut sides) = (json!({"shape": options.shape, "loads": loads}), Vec::new());
    for (side, name) in [(Side::Temporal, "temporal"), (Side::Meridian, "meridian")] {
        if options.only.is_some_and(|only| only != side) {
            continue;
        }
        let deployment = Deployment::start(side, options.shape, Replication::Asynchronous).await?;
        cost::warm_up(&deployment).await?;
        let mut costs = Vec::new();
        for (at, load) in loads.iter().enumerate() {
            costs.push(load.median(&deployment, options.runs).await?);
            figures["loads"][at][name] = json!(costs[at]);
        }
        let rest = cost::cores_at_rest(&deployment).await?;
        figures["cores_at_rest"][name] = json!(rest);
        figures["megabytes_of_the_active_cluster"][name] =
            json!(deployment.clusters[0].usage(|it| it.resident_bytes)? / 1e6);
        sides.push((costs, rest));
    }
    if let [(theirs, their_rest), (ours, our_rest)] = &sides[..] {
        for (at, (theirs, ours)) in theirs.iter().zip(ours).enumerate() {
            let share = ours.cpu_ms / theirs.cpu_ms;
            misses.at_most(&format!("the share of Temporal's CPU time for {:?}", loads[at].workflow), share, 0.1);
            figures["loads"][at]["share"] = json!(share);
            // A slower server is also charged its idle cost for longer.
            figures["loads"][at]["share_above_rest"] =
                json!((ours.cpu_ms - our_rest * ours.elapsed_ms) / (theirs.cpu_ms - their_rest * theirs.elapsed_ms));
        }
    }
    Ok(figures)
}
