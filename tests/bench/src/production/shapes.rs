//! What processes, shards and replication each add to the cost of a workflow.

use serde_json::{Value, json};

use super::{
    cost::{self, Load},
    deployment::{Deployment, Replication, Shape},
    workload::Workflow,
};
use crate::{goals::Misses, side::Side};

/// Measures every combination of a shape and a kind of replication.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The shapes of a cluster, each as processes and shards.
    #[arg(long, value_delimiter = ',', value_parser = parse_shape, default_value = "1x8,1x512,3x8,3x512")]
    shapes: Vec<Shape>,
    /// The kinds of replication.
    #[arg(long, value_delimiter = ',', default_value = "none,synchronous")]
    replication: Vec<Replication>,
    /// Workflows of each run.
    #[arg(long, default_value_t = 3_000)]
    workflows: usize,
    /// Workflows at a time.
    #[arg(long, default_value_t = 50)]
    concurrency: usize,
    /// Runs of which the median is taken.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

pub(crate) async fn measure(options: &Options, misses: &mut Misses) -> anyhow::Result<Value> {
    let load = Load { workflow: Workflow::OneActivity, workflows: options.workflows, concurrency: options.concurrency };
    let (mut rows, mut smallest) = (Vec::new(), None);
    for &shape in &options.shapes {
        for &replication in &options.replication {
            let deployment = Deployment::start(Side::Meridian, shape, replication).await?;
            cost::warm_up(&deployment).await?;
            let percent = 100.0 * cost::cores_between_passes(&deployment).await?;
            let cost = load.median(&deployment, options.runs).await?;
            let mut row = json!({"shape": shape, "replication": replication, "per_workflow": cost, "percent_of_a_core_at_rest": percent});
            match (shape.processes, shape.shards, replication) {
                (1, 8, Replication::Synchronous) => smallest = Some((cost.cpu_ms, percent)),
                (3, 512, Replication::Synchronous) => {
                    misses.at_most("the percentage of a core at rest", percent, 5.0);
                    if let Some((cpu_ms, at_rest)) = smallest {
                        misses.at_most("the cost of 3x512 relative to 1x8", cost.cpu_ms / cpu_ms, 1.7);
                        misses.at_most("the cost of 3x512 at rest relative to 1x8", percent / at_rest, 2.0);
                        row["relative_to_1x8"] = json!(cost.cpu_ms / cpu_ms);
                        row["at_rest_relative_to_1x8"] = json!(percent / at_rest);
                    }
                }
                _ => {}
            }
            rows.push(row);
        }
    }
    Ok(rows.into())
}

fn parse_shape(text: &str) -> Result<Shape, &'static str> {
    let parse = |(processes, shards): (&str, &str)| {
        Some(Shape { processes: processes.parse().ok()?, shards: shards.parse().ok()? })
    };
    text.split_once('x')
        .and_then(parse)
        .filter(|shape| shape.processes > 0)
        .ok_or("expected processes and shards, such as 3x512")
}
