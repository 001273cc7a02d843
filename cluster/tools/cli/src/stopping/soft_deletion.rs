//! `meridian namespace`: soft deletions and their restores.

use std::fmt;

use os::Failed;
use proto::temporal::api::{
    enums::v1::{NamespaceRestoreState, NamespaceState},
    operatorservice::v1::{
        DescribeNamespaceRestoreRequest, RestoreNamespaceRequest, SoftDeleteNamespaceRequest,
        operator_service_client::OperatorServiceClient,
    },
};
use replicator_types::namespace::SoftDeletion;
use reports::{text::Text, time::format_timestamp};
use serde::Serialize;

use super::{UnreachedClusters, describe};
use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
};

/// Commands for soft deletions.
#[derive(Debug, clap::Subcommand)]
pub enum NamespaceCommand {
    /// Stop a namespace in all its clusters. Nothing in it runs, expires or is erased, and its name stays taken.
    SoftDelete(Named),
    /// Let a soft-deleted namespace go on. Timers and timeouts that have become due meanwhile fire at once.
    Restore(Named),
    /// Show whether a namespace is soft-deleted, or how far its restore is.
    DescribeRestore(Named),
}

/// Options that name a namespace.
#[derive(Debug, clap::Args)]
pub struct Named {
    /// The namespace.
    namespace: String,
    #[command(flatten)]
    address: Address,
}

impl NamespaceCommand {
    /// Makes the change, and prints the namespace's state.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (Self::SoftDelete(named) | Self::Restore(named) | Self::DescribeRestore(named)) = self;
        let (Named { namespace: name, address }, namespace) = (named, named.namespace.clone());
        let channel = address.connect().await?;
        let mut client = OperatorServiceClient::new(channel.clone());
        match self {
            Self::SoftDelete(_) => {
                let request = SoftDeleteNamespaceRequest { namespace, ..Default::default() };
                let deleted = client.soft_delete_namespace(request).await;
                deleted.map_err(|status| address.failed(&format!("soft-delete namespace {name}"), &status))?;
            }
            Self::Restore(_) => {
                let restored =
                    client.restore_namespace(RestoreNamespaceRequest { namespace, ..Default::default() }).await;
                restored.map_err(|status| address.failed(&format!("restore namespace {name}"), &status))?;
            }
            Self::DescribeRestore(_) => {}
        }
        named.report(&channel).await?.write(output)
    }
}

impl Named {
    async fn report(&self, channel: &Connection) -> Result<Report, Failed> {
        let described = describe(&self.address, channel, &self.namespace).await?;
        let info = described.namespace_info.clone().unwrap_or_default();
        let last = SoftDeletion::from_data(&info.data);
        let state = match &last {
            None => State::NeverSoftDeleted,
            Some(_) if info.state() == NamespaceState::SoftDeleted => State::SoftDeleted,
            Some(_) => self.state_of_restore(channel).await?,
        };
        Ok(Report {
            namespace: self.namespace.as_str().into(),
            state,
            since: last.map(|it| format_timestamp(it.time)),
            unreached_clusters: UnreachedClusters::of(channel, &described).await,
        })
    }

    async fn state_of_restore(&self, channel: &Connection) -> Result<State, Failed> {
        let request = DescribeNamespaceRestoreRequest { namespace: self.namespace.clone(), ..Default::default() };
        let restore = OperatorServiceClient::new(channel.clone()).describe_namespace_restore(request).await;
        let doing = format!("describe the restore of namespace {}", self.namespace);
        let state = restore.map_err(|status| self.address.failed(&doing, &status))?.into_inner().state();
        Ok(if state == NamespaceRestoreState::Completed { State::Restored } else { State::Restoring })
    }
}

#[derive(Debug, Serialize)]
struct Report {
    namespace: Text,
    state: State,
    /// When the soft deletion or the restore was asked for.
    since: Option<String>,
    unreached_clusters: UnreachedClusters,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    NeverSoftDeleted,
    SoftDeleted,
    /// A cluster in which the namespace is active is not known to have the restore.
    Restoring,
    Restored,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, since) = (&self.namespace, self.since.as_deref().unwrap_or_default());
        match self.state {
            State::NeverSoftDeleted => writeln!(f, "Namespace {name} has had no soft deletion."),
            State::SoftDeleted => writeln!(f, "Namespace {name} is soft-deleted since {since}."),
            State::Restored => writeln!(f, "Namespace {name} is restored since {since}."),
            State::Restoring => writeln!(
                f,
                "Namespace {name} is being restored since {since}. Its workflows go on when its active cluster has the restore, \
                 or after a failover."
            ),
        }?;
        self.unreached_clusters.fmt(f)
    }
}
