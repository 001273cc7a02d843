//! `meridian dev --faults` and `--witness`: the clusters run on a testbed.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use cli::{CommandResult, Output};
use config::Location;
use local_testbed::{Layout, Local, Sockets, control, dialled, front::Front};
use os::{Failed, Signals};
use proto::temporal::api::{
    operatorservice::v1::{AddSearchAttributesRequest, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{DescribeNamespaceRequest, workflow_service_client::WorkflowServiceClient},
};
use scenario::{Cluster, Deployment, manual_policy};
use tokio::select;
use tonic::{Status, transport::Channel};

use super::{Dev, Running, prepare};
use crate::dev::{self, MAX_CLUSTERS, NAMESPACE, Plan, WITNESS};

impl Dev {
    pub(super) async fn run_with_faults(&self, output: Output) -> Result<(), Failed> {
        let (options, folder, mut signals) = (&self.options, self.db_dir.as_deref(), Signals::listen());
        if self.witness && !(2..MAX_CLUSTERS).contains(&self.clusters.into()) {
            return Err(Failed(format!("--witness needs --clusters from 2 to {}", MAX_CLUSTERS - 1)));
        }
        options.dynamic()?;
        let mut plan = Plan::new(self.clusters.into(), options.port, folder, options.log_level.into())
            .map_err(|error| Failed(error.to_string()))?;
        plan.clusters.iter_mut().zip(0..).try_for_each(|(config, index)| options.apply(config, index, None))?;
        prepare(folder, &plan.clusters)?;
        let namespaces = BTreeSet::from_iter(options.namespace.iter().map(String::as_str).chain([NAMESPACE]));
        let deployment = Deployment {
            clusters: plan.clusters.iter().map(|it| Cluster::new(&it.cluster.name)).collect(),
            witnesses: Vec::from_iter(self.witness.then(|| WITNESS.into())),
            namespaces: namespaces
                .into_iter()
                .map(if self.witness { dev::automatic_policy } else { manual_policy })
                .collect(),
            ..Deployment::default()
        };
        let mut layout = Layout {
            sockets: plan.sockets(),
            databases: self.db_dir.clone(),
            options: self.member_options(),
            shares_log: true,
        };
        layout.sockets.insert(WITNESS.into(), Sockets { grpc: self.socket(WITNESS_PORT_OFFSET)?, ..Sockets::FREE });
        let local = Local::start(&deployment, layout).await.map_err(Failed)?;
        let ended = select! {
            ended = self.serve(&local, plan, output) => ended,
            () = signals.stop_requested() => Ok(()),
        };
        local.stop().await;
        ended
    }

    async fn serve(&self, local: &Arc<Local>, mut plan: Plan, output: Output) -> Result<(), Failed> {
        let balancer = local.balancer().await.map_err(Failed)?;
        let active = self.create_contents(balancer.channel(balancer.preferred(None)), &local.deployment).await;
        let active = active.map_err(|status| Failed(format!("cannot set up the namespaces: {}", status.message())))?;
        let address = Front::Plain(balancer).listen(self.socket(BALANCER_PORT_OFFSET)?).await.map_err(Failed)?;
        let endpoint = control::listen(self.socket(FAULT_PORT_OFFSET)?, local.clone()).await.map_err(Failed)?;
        for config in &mut plan.clusters {
            dev::set_sockets(config, local.sockets[&config.cluster.name]);
            let database = local.database(&config.cluster.name).await.map_err(Failed)?;
            config.persistence.location = Location::File(database);
        }
        Running {
            active,
            address: Some(dialled(address)),
            fault_endpoint: Some(dialled(endpoint)),
            ..Running::new(&plan.clusters)
        }
        .write(output)?;
        Err(Failed(local.unexpected_exit().await))
    }

    /// Returns the active cluster of [`NAMESPACE`].
    async fn create_contents(&self, channel: Channel, deployment: &Deployment) -> Result<String, Status> {
        for namespace in deployment.namespace_names().filter(|_| !self.options.search_attribute.is_empty()) {
            let search_attributes =
                self.options.search_attribute.iter().map(|(name, kind)| (name.clone(), (*kind).into())).collect();
            OperatorServiceClient::new(channel.clone())
                .add_search_attributes(AddSearchAttributesRequest { namespace: namespace.into(), search_attributes })
                .await?;
        }
        let request = DescribeNamespaceRequest { namespace: NAMESPACE.into(), ..Default::default() };
        let described = WorkflowServiceClient::new(channel).describe_namespace(request).await?.into_inner();
        Ok(described.replication_config.unwrap_or_default().active_cluster_name)
    }

    fn member_options(&self) -> Vec<String> {
        let settings = self
            .options
            .dynamic_config_value
            .iter()
            .map(|(key, value)| format!("--dynamic-config-value={key}={value}"));
        settings
            .chain([
                format!("--log-level={:?}", self.options.log_level).to_lowercase(),
                format!("--log-format={}", self.options.log_format),
            ])
            .collect()
    }

    fn socket(&self, offset: u16) -> Result<SocketAddr, Failed> {
        let port =
            self.options.port.checked_add(offset).ok_or_else(|| Failed("--port is too high for --faults".into()))?;
        Ok(SocketAddr::new(self.options.ip, port))
    }
}

const BALANCER_PORT_OFFSET: u16 = 30;
const FAULT_PORT_OFFSET: u16 = 40;
const WITNESS_PORT_OFFSET: u16 = 50;
