//! Failovers of some workflow IDs, and canary failovers.

use std::{process::ExitCode, time::Duration};

use failover_client::Move;
use os::Failed;
use proto::{
    meridian::shares::v1::{
        AbortCanaryRequest, CanaryState, StartCanaryRequest, share_service_client::ShareServiceClient,
    },
    temporal::api::workflowservice::v1::DescribeNamespaceResponse,
};
use replicator_types::{
    namespace::Namespace,
    placement::{BUCKETS, IdSet, NamedPlacement},
    time::proto_duration,
};

use super::{EXIT_UNSAFE, Failover};
use crate::{CommandResult as _, Output, connection::Connection, output::write_note, placement, placement::Canary};

impl Failover {
    /// This command for each cluster that has some of the selected IDs: that cluster, its version, and the command. If
    /// nothing has to move, that is the target.
    pub(super) async fn by_source(
        self,
        channel: &Connection,
        to: &str,
        namespace: &DescribeNamespaceResponse,
    ) -> Result<Vec<(String, i64, Self)>, Failed> {
        let (home, selected) = (self.check(to, namespace)?, self.selected_ids(namespace)?);
        if selected.is_all()
            && !namespace.namespace_info.as_ref().is_some_and(|it| it.data.contains_key(Namespace::SHARES_KEY))
        {
            return Ok(vec![(home.into(), namespace.failover_version, self)]);
        }
        let (placement, _) =
            placement::fetch(channel, &self.namespace).await.map_err(|status| self.failed(to, &status))?;
        let parts = Move::new(&self.namespace, &selected, to).by_source(&placement);
        let commands = parts
            .into_iter()
            .map(|(from, Move { ids, .. })| (from, placement.version_of(&ids).0, Self { ids, ..self.clone() }));
        Ok(commands.collect())
    }

    fn selected_ids(&self, namespace: &DescribeNamespaceResponse) -> Result<IdSet, Failed> {
        if let Some(name) = &self.shares.placement {
            let mut all = namespace.namespace_info.iter().flat_map(|info| NamedPlacement::all(&info.data));
            return all.find(|(it, _)| it == name).map(|(_, it)| it.ids()).ok_or_else(|| {
                Failed(format!(
                    "--placement: namespace {} has none named {name:?}; see `meridian placement`",
                    self.namespace
                ))
            });
        }
        let select = |prefix: &str| IdSet::select(prefix, self.shares.percent.unwrap_or(BUCKETS));
        let selected = self.shares.prefix.iter().map(|it| select(it)).reduce(|all, next| all.union(&next));
        Ok(selected.unwrap_or_else(|| select("")))
    }

    /// Starts a canary, and shows its steps until it ends.
    pub(super) async fn run_canary(&self, channel: Connection, to: &str, output: Output) -> Result<ExitCode, Failed> {
        let request = StartCanaryRequest {
            namespace: self.namespace.clone(),
            to_cluster: to.into(),
            steps: self.shares.steps.clone(),
            observe: self.shares.observe.map(proto_duration),
            max_observe: self.shares.max_observe.map(proto_duration),
            min_tasks: self.shares.min_tasks.unwrap_or_default(),
            max_pause: Some(proto_duration(self.limits.max_pause)),
            catch_up: Some(proto_duration(self.limits.catch_up)),
            without_clusters: self.without.clone(),
        };
        let started = ShareServiceClient::new(channel.clone()).start_canary(request).await;
        let mut canary = started.map_err(|status| self.failed(to, &status))?.into_inner();
        write_note(
            "meridian: the canary goes on if this command ends; `meridian placement` shows it, and --abort stops it",
        );
        while canary.state() <= CanaryState::HandingBack {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (_, latest) = placement::fetch(&channel, &self.namespace)
                .await
                .map_err(|status| self.address.failed("follow the canary", &status))?;
            // Another process of the cluster may not have read the record yet.
            let Some(latest) =
                latest.filter(|it| it.start_time == canary.start_time || canary.failover_version < it.failover_version)
            else {
                continue;
            };
            if latest.start_time != canary.start_time {
                return Err(Failed("a later canary has replaced this one; see `meridian placement`".into()));
            }
            Canary::from(&latest)
                .steps
                .iter()
                .skip(canary.steps.len())
                .for_each(|step| write_note(&format!("meridian: {step}")));
            canary = latest;
        }
        Canary::from(&canary).write(output)?;
        Ok(if canary.state() == CanaryState::Passed { ExitCode::SUCCESS } else { ExitCode::from(EXIT_UNSAFE) })
    }

    /// Returns whether there was a canary to abort.
    pub(super) async fn abort_canary(&self, channel: &Connection) -> Result<bool, Failed> {
        let canary = placement::fetch(channel, &self.namespace).await.ok().and_then(|(_, canary)| canary);
        if canary.is_none_or(|it| it.state() != CanaryState::Unspecified) {
            return Ok(false);
        }
        let aborted = ShareServiceClient::new(channel.clone())
            .abort_canary(AbortCanaryRequest { namespace: self.namespace.clone() })
            .await;
        aborted.map(|_| true).map_err(|status| self.address.failed("abort the canary", &status))
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
