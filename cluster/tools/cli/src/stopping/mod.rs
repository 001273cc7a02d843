//! The commands that stop a namespace's workflows, and let them go on: `meridian namespace` and `meridian hold`.

mod hold;
mod soft_deletion;
mod timeouts;

use std::fmt;

use os::Failed;
use proto::{
    meridian::doctor::v1::{ClusterState, DiagnoseRequest, doctor_service_client::DoctorServiceClient},
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, workflow_service_client::WorkflowServiceClient,
    },
};
use reports::text::Text;
use serde::Serialize;

pub use self::{hold::SetHold, soft_deletion::NamespaceCommand};
use crate::connection::{Address, Connection};

async fn describe(address: &Address, channel: &Connection, name: &str) -> Result<DescribeNamespaceResponse, Failed> {
    let request = DescribeNamespaceRequest { namespace: name.into(), ..Default::default() };
    let described = WorkflowServiceClient::new(channel.clone()).describe_namespace(request).await;
    Ok(described.map_err(|status| address.failed(&format!("describe namespace {name}"), &status))?.into_inner())
}

/// The clusters of a namespace that may lack its latest change, because they are not up. `None` if that is unknown.
#[derive(Debug, Serialize)]
struct UnreachedClusters(Option<Vec<Text>>);

impl UnreachedClusters {
    async fn of(channel: &Connection, namespace: &DescribeNamespaceResponse) -> Self {
        let members = namespace.replication_config.iter().flat_map(|it| &it.clusters);
        if members.clone().count() < 2 {
            return Self(Some(Vec::new()));
        }
        let request = DiagnoseRequest { is_brief: true, max_drill_age: None };
        // The administrator of one namespace may not ask for this.
        let Ok(diagnosis) = DoctorServiceClient::new(channel.clone()).diagnose(request).await else {
            return Self(None);
        };
        let clusters = diagnosis.into_inner().clusters;
        let is_up = |name: &str| clusters.iter().any(|it| it.name == name && it.state() == ClusterState::Up);
        Self(Some(members.map(|it| it.cluster_name.as_str()).filter(|name| !is_up(name)).map(Text::from).collect()))
    }
}

impl fmt::Display for UnreachedClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_deref() {
            None => writeln!(f, "It is unknown whether the other clusters have this setting."),
            Some([]) => Ok(()),
            Some(clusters) => writeln!(
                f,
                "Not reached: {}. A cluster goes by its earlier setting until it is back.",
                Text::cells(clusters, ", ")
            ),
        }
    }
}
