//! `meridian namespace`: soft deletions, restores, and the erasure of deleted namespaces.

use std::{fmt, time::Duration};

use os::Failed;
use proto::temporal::api::{
    enums::v1::{NamespaceRestoreState, NamespaceState},
    namespace::v1::{NamespaceFilter, NamespaceInfo},
    operatorservice::v1::{
        DeleteNamespaceRequest, DescribeNamespaceRestoreRequest, RestoreNamespaceRequest, SoftDeleteNamespaceRequest,
        operator_service_client::OperatorServiceClient,
    },
    workflowservice::v1::{
        DescribeNamespaceResponse, ListNamespacesRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::{
    namespace::{Restorable, SoftDeletion},
    time::proto_duration,
};
use reports::{
    text::{Text, some_names},
    time::format_timestamp,
};
use serde::Serialize;
use tonic::{Code, Request, metadata::MetadataValue};

use super::{UnreachedClusters, describe};
use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    output::confirm,
};

/// Commands for deleted and soft-deleted namespaces.
#[derive(Debug, clap::Subcommand)]
pub enum NamespaceCommand {
    /// Stop a namespace in all its clusters. Nothing in it runs, expires or is erased, and its name stays taken.
    SoftDelete(Named),
    /// Let a deleted or soft-deleted namespace go on. Timers and timeouts that have become due meanwhile fire at once.
    Restore {
        /// The namespace.
        #[command(flatten)]
        named: Named,
        /// Give a deleted namespace this name, and not its former one.
        #[arg(long = "as", value_name = "NAME")]
        new_name: Option<String>,
    },
    /// Show whether a namespace is deleted or soft-deleted, or how far its restore is.
    DescribeRestore(Named),
    /// Erase a namespace and its runs in all its clusters now, whether or not it is deleted. This cannot be taken back.
    Purge {
        /// The namespace.
        #[command(flatten)]
        named: Named,
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
    },
}

/// Options that name a namespace.
#[derive(Debug, clap::Args)]
pub struct Named {
    /// The namespace. A deleted one is also found by its former name.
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
        let (Self::SoftDelete(named)
        | Self::Restore { named, .. }
        | Self::DescribeRestore(named)
        | Self::Purge { named, .. }) = self;
        let channel = named.address.connect().await?;
        let report = match self {
            Self::SoftDelete(_) => named.soft_delete(&channel).await,
            Self::Restore { new_name, .. } => named.restore(&channel, new_name.as_deref()).await,
            Self::DescribeRestore(_) => named.report(&channel, &named.find(&channel).await?).await,
            Self::Purge { yes, .. } => named.purge(&channel, *yes, output).await,
        };
        report?.write(output)
    }
}

impl Named {
    async fn soft_delete(&self, channel: &Connection) -> Result<Report, Failed> {
        let request = SoftDeleteNamespaceRequest { namespace: self.namespace.clone(), ..Default::default() };
        let deleted = OperatorServiceClient::new(channel.clone()).soft_delete_namespace(request).await;
        deleted.map_err(|status| self.address.failed(&format!("soft-delete namespace {}", self.namespace), &status))?;
        self.report(channel, &describe(&self.address, channel, &self.namespace).await?).await
    }

    async fn restore(&self, channel: &Connection, new_name: Option<&str>) -> Result<Report, Failed> {
        let before = describe(&self.address, channel, &self.namespace).await.ok();
        let former_name = before.as_ref().and_then(restorable).map(|it| it.name);
        let mut request =
            Request::new(RestoreNamespaceRequest { namespace: self.namespace.clone(), ..Default::default() });
        if let Some(name) = new_name {
            request.metadata_mut().insert_bin(Restorable::NEW_NAME_HEADER, MetadataValue::from_bytes(name.as_bytes()));
        }
        let restored = OperatorServiceClient::new(channel.clone()).restore_namespace(request).await;
        restored.map_err(|status| self.address.failed(&format!("restore namespace {}", self.namespace), &status))?;
        let name = new_name.or(former_name.as_deref()).unwrap_or(&self.namespace);
        let report = self.report(channel, &describe(&self.address, channel, name).await?).await?;
        Ok(match report.state {
            State::NeverSoftDeleted => Report { state: State::Restored, ..report },
            _ => report,
        })
    }

    async fn purge(&self, channel: &Connection, is_confirmed: bool, output: Output) -> Result<Report, Failed> {
        let mut candidates = self.deleted_predecessors(channel).await?;
        match describe(&self.address, channel, &self.namespace).await {
            Err(failed) if candidates.is_empty() => return Err(failed),
            owner => candidates.extend(owner.ok()),
        }
        let [found] = &candidates[..] else {
            let names = Vec::from_iter(candidates.iter().map(|it| info(it).name));
            return Err(Failed(format!(
                "several namespaces have or had that name: {}. Purge the deleted ones first, each by its present name",
                some_names(&names)
            )));
        };
        let NamespaceInfo { name, id, .. } = info(found);
        let question = format!("Erase namespace {} and all its runs for good?", Text::from(name.as_str()));
        if !is_confirmed && (output == Output::Json || !confirm(&question)) {
            return Err(Failed(format!("namespace {name} was not erased (use --yes to skip the prompt)")));
        }
        // During the prompt, another namespace may have got the name.
        if info(&describe(&self.address, channel, &name).await?).id != id {
            return Err(Failed(format!(
                "namespace {name} was not erased, because another namespace has that name now"
            )));
        }
        let namespace_delete_delay = Some(proto_duration(Duration::ZERO));
        let request = DeleteNamespaceRequest { namespace: name.clone(), namespace_delete_delay, ..Default::default() };
        let erased = OperatorServiceClient::new(channel.clone()).delete_namespace(request).await;
        erased.map_err(|status| self.address.failed(&format!("purge namespace {name}"), &status))?;
        let unreached_clusters = UnreachedClusters::of(channel, found).await;
        Ok(Report {
            namespace: name.into(),
            state: State::Erased,
            since: None,
            restorable_until: None,
            unreached_clusters,
        })
    }

    /// The namespace with the name, or else the deleted one with that former name whose time ends last.
    async fn find(&self, channel: &Connection) -> Result<DescribeNamespaceResponse, Failed> {
        let failed = match describe(&self.address, channel, &self.namespace).await {
            Ok(found) => return Ok(found),
            Err(failed) => failed,
        };
        let deleted = self.deleted_predecessors(channel).await?;
        deleted.into_iter().max_by_key(|it| restorable(it).map(|it| it.until)).ok_or(failed)
    }

    /// The deleted namespaces that had the name, and can be restored. The administrator of one namespace is shown none.
    async fn deleted_predecessors(&self, channel: &Connection) -> Result<Vec<DescribeNamespaceResponse>, Failed> {
        let namespace_filter = Some(NamespaceFilter { include_deleted: true });
        let mut request = ListNamespacesRequest { page_size: 1_000, namespace_filter, ..Default::default() };
        let mut found = Vec::new();
        loop {
            let page = match WorkflowServiceClient::new(channel.clone()).list_namespaces(request.clone()).await {
                Ok(page) => page.into_inner(),
                Err(status) if status.code() == Code::PermissionDenied => return Ok(found),
                Err(status) => return Err(self.address.failed("list the deleted namespaces", &status)),
            };
            let had_name = |it: &DescribeNamespaceResponse| restorable(it).is_some_and(|it| it.name == self.namespace);
            found.extend(page.namespaces.into_iter().filter(had_name));
            if page.next_page_token.is_empty() {
                return Ok(found);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    async fn report(&self, channel: &Connection, described: &DescribeNamespaceResponse) -> Result<Report, Failed> {
        let (info, restorable) = (info(described), restorable(described));
        let last = SoftDeletion::from_data(&info.data).filter(|_| info.state() != NamespaceState::Deleted);
        let state = match &last {
            None if restorable.is_some() => State::Deleted,
            None if info.state() == NamespaceState::Deleted => State::Erased,
            None => State::NeverSoftDeleted,
            Some(_) if info.state() == NamespaceState::SoftDeleted => State::SoftDeleted,
            Some(_) => self.state_of_restore(channel, &info.name).await?,
        };
        Ok(Report {
            namespace: info.name.into(),
            state,
            since: last.map(|it| format_timestamp(it.time)),
            restorable_until: restorable.map(|it| format_timestamp(it.until)),
            unreached_clusters: UnreachedClusters::of(channel, described).await,
        })
    }

    async fn state_of_restore(&self, channel: &Connection, name: &str) -> Result<State, Failed> {
        let request = DescribeNamespaceRestoreRequest { namespace: name.into(), ..Default::default() };
        let restore = OperatorServiceClient::new(channel.clone()).describe_namespace_restore(request).await;
        let doing = format!("describe the restore of namespace {name}");
        let state = restore.map_err(|status| self.address.failed(&doing, &status))?.into_inner().state();
        Ok(if state == NamespaceRestoreState::Completed { State::Restored } else { State::Restoring })
    }
}

fn info(described: &DescribeNamespaceResponse) -> NamespaceInfo {
    described.namespace_info.clone().unwrap_or_default()
}

fn restorable(described: &DescribeNamespaceResponse) -> Option<Restorable> {
    Restorable::parse(described.namespace_info.as_ref()?.data.get(Restorable::KEY)?)
}

#[derive(Debug, Serialize)]
struct Report {
    namespace: Text,
    state: State,
    /// When the soft deletion or the restore was asked for.
    since: Option<String>,
    /// When the runs of a deleted namespace are erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    restorable_until: Option<String>,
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
    /// It has given up its name, and can be restored.
    Deleted,
    /// It cannot be restored.
    Erased,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, since) = (&self.namespace, self.since.as_deref().unwrap_or_default());
        match self.state {
            State::NeverSoftDeleted => writeln!(f, "Namespace {name} has had no soft deletion."),
            State::SoftDeleted => writeln!(f, "Namespace {name} is soft-deleted since {since}."),
            State::Deleted => {
                let until = self.restorable_until.as_deref().unwrap_or_default();
                writeln!(f, "Namespace {name} is deleted, and can be restored until {until}.")
            }
            State::Erased => writeln!(f, "Namespace {name} is deleted, and cannot be restored."),
            State::Restored if self.since.is_none() => writeln!(f, "Namespace {name} is restored."),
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
