//! What a load costs the processes of a deployment and its database.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;
use tokio::time::sleep;

use super::{
    deployment::{Deployment, NAMESPACE},
    workload::{Workers, Workflow},
};
use crate::{usage::Usage, worker::Target};

/// A number of workflows, and how many run at a time.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Load {
    pub(super) workflow: Workflow,
    pub(super) workflows: usize,
    pub(super) concurrency: usize,
}

/// The cost of one workflow.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Cost {
    active_cpu_ms: f64,
    /// With the witness, if there is one.
    standby_cpu_ms: f64,
    database_cpu_ms: f64,
    pub(super) cpu_ms: f64,
    /// The time over which the CPU time was counted.
    pub(super) elapsed_ms: f64,
    commits: f64,
    wal_kilobytes: f64,
    pub(super) workflows_per_second: f64,
}

impl Load {
    /// Runs the load several times, and returns the run with the median CPU time.
    pub(super) async fn median(self, deployment: &Deployment, runs: u16) -> anyhow::Result<Cost> {
        let (mut costs, journal) = (Vec::new(), deployment.journal()?);
        for run in 0..runs {
            costs.push(self.run(deployment, &format!("{:?}-{run}", self.workflow)).await?);
        }
        ensure!(deployment.journal()? == journal, "the quorum has intervened: {:?}", deployment.journal()?.last());
        costs.sort_by(|one, other| one.cpu_ms.total_cmp(&other.cpu_ms));
        Ok(costs[costs.len() / 2])
    }

    /// Counts until the standby has every workflow.
    async fn run(self, deployment: &Deployment, queue: &str) -> anyhow::Result<Cost> {
        let (place, database) = (Target { namespace: NAMESPACE.into(), queue: queue.into() }, &deployment.database);
        let mut workers =
            Workers::start(deployment.addresses(), &place, self.workflow, self.concurrency.max(8)).await?;
        let (commits, wal, before, began) =
            (database.commits()?, database.wal_bytes()?, cpu_seconds(deployment)?, Instant::now());
        workers.run(deployment.addresses(), self.workflows, self.concurrency).await?;
        let (took, count) = (began.elapsed(), self.workflows as f64);
        deployment.until_replicated(queue, self.workflows).await?;
        let after = cpu_seconds(deployment)?;
        let [active_cpu_ms, standby_cpu_ms, database_cpu_ms] =
            [0, 1, 2].map(|at| (after[at] - before[at]) * 1e3 / count);
        Ok(Cost {
            active_cpu_ms,
            standby_cpu_ms,
            database_cpu_ms,
            cpu_ms: active_cpu_ms + standby_cpu_ms + database_cpu_ms,
            elapsed_ms: began.elapsed().as_secs_f64() * 1e3 / count,
            commits: (database.commits()? - commits) / count,
            wal_kilobytes: (database.wal_bytes()? - wal) / 1e3 / count,
            workflows_per_second: count / took.as_secs_f64(),
        })
    }
}

/// Fills connection pools and statement caches, and has most shards take a write.
pub(super) async fn warm_up(deployment: &Deployment) -> anyhow::Result<()> {
    Load { workflow: Workflow::OneActivity, workflows: 400, concurrency: 50 }.run(deployment, "warm-up").await.map(drop)
}

/// The cores that all processes and the database use together, from five seconds after a load on.
pub(super) async fn cores_at_rest(deployment: &Deployment) -> anyhow::Result<f64> {
    sleep(Duration::from_secs(5)).await;
    cores_during(deployment, Duration::from_secs(10)).await
}

/// The same after the warm-up, as the median of three measurements. The scrubber and the verification each make a pass over all runs
/// soon after a start, so this waits until both have ended.
pub(super) async fn cores_between_passes(deployment: &Deployment) -> anyhow::Result<f64> {
    sleep(Duration::from_secs(25)).await;
    let mut cores = [0.0; 3];
    for measured in &mut cores {
        *measured = cores_during(deployment, Duration::from_secs(5)).await?;
    }
    cores.sort_by(f64::total_cmp);
    Ok(cores[1])
}

async fn cores_during(deployment: &Deployment, time: Duration) -> anyhow::Result<f64> {
    let (before, began) = (cpu_seconds(deployment)?.iter().sum::<f64>(), Instant::now());
    sleep(time).await;
    Ok((cpu_seconds(deployment)?.iter().sum::<f64>() - before) / began.elapsed().as_secs_f64())
}

/// Of the active cluster, of the standby and the witness, and of the database.
fn cpu_seconds(deployment: &Deployment) -> anyhow::Result<[f64; 3]> {
    let cluster = |at: usize| deployment.clusters.get(at).map_or(Ok(0.0), |it| it.usage(|usage| usage.cpu_seconds));
    let witness =
        deployment.witness.as_ref().map_or(Ok(0.0), |it| Usage::of(it.id()).map(|usage| usage.cpu_seconds))?;
    Ok([cluster(0)?, cluster(1)? + witness, deployment.database.cpu_seconds()?])
}
