//! The steps of a migration that change something. Each returns a sentence for the report.

use std::{collections::BTreeSet, time::Duration};

use os::Failed;
use proto::{
    meridian::{
        migration::v1::{Copy, CopyNextRunsRequest, CopyRunsRequest, FailedRun},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
    },
    temporal::api::{
        common::v1::WorkflowExecution,
        operatorservice::v1::{AddOrUpdateRemoteClusterRequest, ListClustersRequest, RemoveRemoteClusterRequest},
        workflowservice::v1::{TerminateWorkflowExecutionRequest, UpdateNamespaceRequest},
    },
};
use replicator_types::time::{duration, proto_duration};
use reports::{
    text::{WAS, plural, subject},
    time::format_duration,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::migration::{
    check::Clusters,
    operator::HandoverLimits,
    reachability::PeerAddresses,
    report, settings,
    side::{Pace, Side, call},
};

/// What a comparison with Temporal repairs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Repair {
    /// It only reports.
    Nothing,
    /// It copies what differs, and removes what Temporal has deleted while it was active.
    Differences,
    /// It also removes what clients have deleted in Temporal during the switch.
    AfterSwitch,
}

impl Clusters {
    /// Connects the clusters in both directions, at the addresses by which they reach each other, and waits for the streams.
    /// Temporal sends a new peer only what it writes after a stream has opened.
    pub async fn connect(&self, addresses: &PeerAddresses) -> Result<(), Failed> {
        self.open_streams(addresses).await.map_err(|failed| match self.credentials_advice(addresses) {
            Some(advice) => Failed(format!("{failed}; {advice}")),
            None => failed,
        })
    }

    async fn open_streams(&self, PeerAddresses { temporal, meridian }: &PeerAddresses) -> Result<(), Failed> {
        for (side, peer, address) in
            [(&self.meridian, self.temporal_name(), temporal), (&self.temporal, self.name(), meridian)]
        {
            if known_address(side, peer).await?.is_none_or(|(_, is_connected)| !is_connected) {
                set_connection(side, address, true).await?;
            }
        }
        let channel = self.meridian.operator.connect().await?;
        let streams = async || {
            let status =
                StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await;
            let peers = status.map_err(self.meridian.failed("show the status"))?.into_inner().peers;
            let is_open = peers.iter().any(|peer| {
                peer.cluster_name == self.temporal_name()
                    && peer.connected
                    && peer.last_heard.as_ref().is_some_and(|ago| duration(Some(ago)).is_zero())
            });
            Ok((!is_open).then(|| "the streams are not open yet; Temporal notices a peer within a minute".to_owned()))
        };
        self.meridian.wait_for(PATIENCE, streams).await
    }

    /// Joins a namespace, and copies its runs and settings.
    pub async fn copy(&self, name: &str, pace: &Pace) -> Result<String, Failed> {
        let has_joined = self.join(name).await?;
        let stored = report::stored(&self.meridian, name).await?.copy;
        let closed_within = pace.closed_within.map(proto_duration);
        let is_usable = |copy: &Copy| {
            !has_joined && copy.closed_within == closed_within && !(copy.is_complete && 0 < copy.failed_runs)
        };
        let resumed = stored.filter(is_usable);
        if self.temporal.existing_namespace(name).await?.active() == self.temporal_name() {
            let published = self.temporal.client.publish_task_queue_settings(name).await;
            published.map_err(self.temporal.failed("publish the settings of the task queues"))?;
            settings::copy_all(&self.temporal, &self.meridian, name, &BTreeSet::new()).await?.check()?;
        }
        if resumed.is_none() {
            self.copy_unlisted(name, pace).await?;
        }
        let mut request = CopyNextRunsRequest {
            namespace: name.into(),
            page_size: pace.page_size(),
            restart: resumed.is_none(),
            closed_within,
        };
        let (mut copy, mut bar, started) = (
            resumed.unwrap_or_default(),
            self.meridian.operator.progress_bar(format!("copying {name}"), "runs"),
            Instant::now(),
        );
        let before = copy.runs;
        while !copy.is_complete {
            let earliest = Instant::now() + pace.time_for(request.page_size.cast_unsigned() as usize);
            let page = call!(self.meridian, migrations.copy_next_runs(request));
            copy = page.map_err(self.meridian.failed("copy the runs"))?.copy.unwrap_or_default();
            request.restart = false;
            bar(copy.runs, copy.total_runs);
            if !copy.is_complete {
                sleep_until(earliest).await;
            }
        }
        check_copied(&copy.failed, copy.failed_runs)?;
        let rate = (copy.runs - before) as f64 / started.elapsed().as_secs_f64();
        Ok(match (copy.runs, before) {
            (runs, 0) => format!("{} copied, {rate:.0} a second", subject(runs, "run", WAS)),
            (runs, _) if runs == before => format!("{} had been copied before", plural(runs, "run")),
            (runs, _) => format!("{} were copied, {before} of them before; {rate:.0} a second", plural(runs, "run")),
        })
    }

    /// Copies the runs that Temporal's list may not show yet. Those that start later come by replication.
    async fn copy_unlisted(&self, name: &str, pace: &Pace) -> Result<(), Failed> {
        let (namespace, shards) = (self.temporal.existing_namespace(name).await?, self.theirs.history_shard_count);
        let mut bar = self.meridian.operator.progress_bar(format!("copying what {name} has not listed yet"), "shards");
        for shard in 1..=shards {
            let mut next = Some(Default::default());
            while let Some(token) = next {
                let page =
                    self.temporal.client.runs_awaiting_visibility(namespace.id(), shard.cast_unsigned(), token).await;
                let (runs, token) = page.map_err(self.temporal.failed("read the visibility queues"))?;
                let earliest = Instant::now() + pace.time_for(runs.len());
                // One that cannot be copied must not block the others. It is named once it is listed.
                self.copy_runs(name, &runs, Repair::Differences).await?;
                sleep_until(earliest).await;
                next = Some(token).filter(|token| !token.is_empty());
            }
            bar(shard.into(), shards.into());
        }
        Ok(())
    }

    /// Makes runs here what they are in Temporal. Returns those for which that fails.
    async fn copy_runs(
        &self,
        name: &str,
        runs: &[WorkflowExecution],
        repair: Repair,
    ) -> Result<Vec<FailedRun>, Failed> {
        let mut failed = Vec::new();
        for runs in runs.chunks(RUNS_PER_CALL) {
            let request = CopyRunsRequest {
                namespace: name.into(),
                runs: runs.to_vec(),
                follows_switch: repair == Repair::AfterSwitch,
            };
            failed.extend(
                call!(self.meridian, migrations.copy_runs(request))
                    .map_err(self.meridian.failed("copy the runs"))?
                    .failed,
            );
        }
        Ok(failed)
    }

    /// Makes a namespace global, and Meridian one of its clusters. Returns whether it was not one before.
    async fn join(&self, name: &str) -> Result<bool, Failed> {
        let namespace = self.temporal.existing_namespace(name).await?;
        if !namespace.0.is_global_namespace {
            self.meridian.operator.note(&format!("namespace {name} becomes global"));
            let request =
                UpdateNamespaceRequest { namespace: name.into(), promote_namespace: true, ..Default::default() };
            self.temporal.update_namespace(request).await?;
        }
        let is_new = !namespace.clusters().contains(&self.name());
        if is_new {
            self.meridian.operator.note(&format!("namespace {name} gets the cluster {}", self.name()));
            self.temporal.set_clusters(name, [namespace.clusters(), vec![self.name()]].concat()).await?;
            // Until all of Temporal's hosts know that, they write without replicating.
            sleep(NAMESPACE_CACHE_TIME).await;
        }
        let is_known = async || {
            let is_member = self.meridian.namespace(name).await?.is_some_and(|it| it.clusters().contains(&self.name()));
            Ok((!is_member).then(|| format!("Meridian has not received namespace {name}")))
        };
        self.meridian.wait_for(PATIENCE, is_known).await.map(|()| is_new)
    }

    /// Compares every run. Unless `repair` forbids it, those that differ are first copied again. That is repeated while others
    /// turn up, as deleted ones do.
    pub async fn verify(&self, name: &str, repair: Repair) -> Result<String, Failed> {
        let compare = || self.meridian.operator.compare(name, self.temporal_name());
        let mut verified = compare().await?;
        let (mut repaired, deadline) = (Vec::new(), Instant::now() + PATIENCE);
        while repair != Repair::Nothing && verified.failure.is_some() && Instant::now() < deadline {
            let different = verified.different.clone();
            if different == repaired {
                break;
            }
            self.meridian.operator.note(&format!(
                "copying again, or removing, {}",
                subject(different.len(), "run", ["that differs", "that differ"])
            ));
            let failed = self.copy_runs(name, &different, repair).await?;
            check_copied(&failed, failed.len() as i64)?;
            (repaired, verified) = (different, compare().await?);
        }
        let Some(failed) = verified.failure else {
            return Ok(format!("{} the same in both clusters", subject(verified.runs, "run", ["is", "are"])));
        };
        let named: Vec<_> = verified.different.iter().take(5).map(|run| run.workflow_id.as_str()).collect();
        let cause = verified.cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
        Err(Failed(format!(
            "{failed}, of the workflows {}{cause}; `meridian replication verify` shows how",
            named.join(", ")
        )))
    }

    /// Makes Meridian active.
    pub async fn switch(&self, name: &str, limits: HandoverLimits) -> Result<String, Failed> {
        let namespace = self.meridian.namespace(name).await?;
        if let Some(active) = namespace.as_ref().map(|it| it.active()).filter(|active| *active != self.temporal_name())
        {
            return Ok(format!("it is already active in {active}"));
        }
        let copy = if namespace.is_some() { report::stored(&self.meridian, name).await?.copy } else { None };
        let copy = copy.filter(|copy| copy.is_complete);
        let copy = copy.ok_or_else(|| Failed("its runs have not been copied: run `meridian migrate copy`".into()))?;
        check_copied(&copy.failed, copy.failed_runs)?;
        settings::copy_all(&self.temporal, &self.meridian, name, &BTreeSet::new()).await?.check()?;
        let switched = self.fail_over(name, [self.temporal_name(), self.name()], limits).await?;
        // Temporal replicates nothing of a run while the run has buffered events. The comparison makes Temporal flush them.
        match self.verify(name, Repair::AfterSwitch).await {
            Ok(_) => Ok(switched),
            Err(failed) => Err(Failed(format!("{switched}, but {failed}; run `meridian migrate verify`"))),
        }
    }

    /// Makes Temporal active again.
    pub async fn back(&self, name: &str, limits: HandoverLimits) -> Result<String, Failed> {
        let namespace = self.meridian.existing_namespace(name).await?;
        if namespace.active() == self.temporal_name() {
            return Ok(format!("it is already active in {}", namespace.active()));
        }
        if !namespace.clusters().contains(&self.temporal_name()) {
            return Err(Failed("its migration is finished, so Temporal lacks what has happened since".into()));
        }
        settings::copy_definitions(&self.meridian, &self.temporal, name).await?.check()?;
        settings::return_endpoints(&self.meridian, &self.temporal).await?;
        // Temporal also acknowledges tasks that it has not applied.
        self.verify(name, Repair::Nothing).await?;
        self.fail_over(name, [namespace.active(), self.temporal_name()], limits).await
    }

    async fn fail_over(&self, name: &str, clusters: [&str; 2], limits: HandoverLimits) -> Result<String, Failed> {
        let paused = self.meridian.operator.hand_over(name, clusters, limits).await?;
        Ok(format!("it is active in {}; writes paused for {}", clusters[1], format_duration(paused)))
    }

    /// Removes Temporal from a namespace. Unless that is forced, verifies it first.
    pub async fn finish(&self, name: &str, is_forced: bool) -> Result<String, Failed> {
        let namespace = self.meridian.existing_namespace(name).await?;
        if namespace.active() == self.temporal_name() {
            return Err(Failed("it is active in Temporal: run `meridian migrate switch` first".into()));
        }
        if namespace.clusters().contains(&self.temporal_name()) {
            if !is_forced {
                // The last chance for what Temporal has buffered, or has listed late.
                let advice = "try again, or accept with --force the loss of what only Temporal has";
                self.verify(name, Repair::Differences).await.map_err(|failed| Failed(format!("{failed}; {advice}")))?;
            }
            let others = namespace.clusters().into_iter().filter(|cluster| *cluster != self.temporal_name());
            self.meridian.set_clusters(name, others.collect()).await?;
        }
        let failed = self.meridian.failed("end Temporal's own workflows");
        let mut token = Default::default();
        loop {
            let page = self.meridian.client.list_runs(name, DEPLOYMENT_WORKFLOWS, 100, token).await.map_err(&failed)?;
            for run in page.executions() {
                let (namespace, reason) = (name.to_owned(), "the migration from Temporal is finished".to_owned());
                let request = TerminateWorkflowExecutionRequest {
                    namespace,
                    reason,
                    workflow_execution: Some(run),
                    ..Default::default()
                };
                call!(self.meridian, workflows.terminate_workflow_execution(request)).map_err(&failed)?;
            }
            token = page.next_page_token;
            if token.is_empty() {
                return Ok(format!("{} is no longer one of its clusters", self.temporal_name()));
            }
        }
    }

    /// Disconnects the clusters, unless they still share a namespace. Returns whether they share none.
    pub async fn disconnect(&self) -> Result<bool, Failed> {
        let is_shared = async |side: &Side| {
            let both =
                |clusters: Vec<&str>| clusters.contains(&self.name()) && clusters.contains(&self.temporal_name());
            Ok(side.namespaces().await?.iter().any(|namespace| both(namespace.clusters())))
        };
        if is_shared(&self.meridian).await? {
            return Ok(false);
        }
        // Temporal keeps the record, because its copies of the namespaces name the cluster.
        if let Some((address, true)) = known_address(&self.temporal, self.name()).await? {
            self.meridian
                .wait_for(PATIENCE, async || {
                    Ok(is_shared(&self.temporal).await?.then(|| "Temporal has not heard that it has left".to_owned()))
                })
                .await?;
            set_connection(&self.temporal, &address, false).await?;
        }
        if known_address(&self.meridian, self.temporal_name()).await?.is_some() {
            let request = RemoveRemoteClusterRequest { cluster_name: self.temporal_name().into() };
            call!(self.meridian, operator.remove_remote_cluster(request))
                .map_err(self.meridian.failed("remove Temporal"))?;
        }
        Ok(true)
    }

    /// The name of the Meridian cluster.
    pub fn name(&self) -> &str {
        &self.ours.cluster_name
    }

    /// The name of the Temporal cluster.
    pub fn temporal_name(&self) -> &str {
        &self.theirs.cluster_name
    }
}

/// The address at which a cluster knows another, or itself, and whether the two are connected.
pub async fn known_address(side: &Side, name: &str) -> Result<Option<(String, bool)>, Failed> {
    let request = ListClustersRequest { page_size: 1000, ..Default::default() };
    let clusters = call!(side, operator.list_clusters(request)).map_err(side.failed("list the clusters"))?.clusters;
    Ok(clusters
        .into_iter()
        .find(|cluster| cluster.cluster_name == name)
        .map(|it| (it.address, it.is_connection_enabled)))
}

async fn set_connection(side: &Side, address: &str, is_enabled: bool) -> Result<(), Failed> {
    let request = AddOrUpdateRemoteClusterRequest {
        frontend_address: address.into(),
        enable_remote_cluster_connection: is_enabled,
        enable_replication: is_enabled,
        ..Default::default()
    };
    let doing = format!("{} the cluster at {address}", if is_enabled { "connect" } else { "disconnect" });
    call!(side, operator.add_or_update_remote_cluster(request)).map(drop).map_err(side.failed(&doing))
}

fn check_copied(failed: &[FailedRun], count: i64) -> Result<(), Failed> {
    let describe = |failed: &FailedRun| {
        let run = failed.run.clone().unwrap_or_default();
        format!("workflow {}, run {}: {}", run.workflow_id, run.run_id, failed.reason)
    };
    match count {
        0 => Ok(()),
        _ => Err(Failed(format!(
            "{} cannot be copied: {}",
            plural(count, "run"),
            Vec::from_iter(failed.iter().take(5).map(describe)).join("; ")
        ))),
    }
}

/// Longer than Temporal takes to notice a peer.
const PATIENCE: Duration = Duration::from_secs(150);
/// More than twice the default interval at which Temporal's hosts reload namespaces.
const NAMESPACE_CACHE_TIME: Duration = Duration::from_secs(5);
const RUNS_PER_CALL: usize = 100;
/// The workflows with which Temporal manages worker deployments. Meridian never runs them.
const DEPLOYMENT_WORKFLOWS: &str =
    "TemporalNamespaceDivision = 'TemporalWorkerDeployment' AND ExecutionStatus = 'Running'";
