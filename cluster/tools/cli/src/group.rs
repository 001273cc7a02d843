//! `meridian group`: namespaces that fail over together and in order. Membership is an entry of a namespace's data.

use std::{collections::BTreeMap, fmt};

use failover_client::{Client, groups_of};
use os::Failed;
use procedures::policies::data_update;
use proto::temporal::api::workflowservice::v1::{
    DescribeNamespaceResponse, workflow_service_client::WorkflowServiceClient,
};
use replicator_types::namespace::{GroupMembership, Namespace};
use reports::{table::Table, text::Text};
use serde::Serialize;
use tonic::Status;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
};

/// Commands for groups of namespaces.
#[derive(Debug, clap::Subcommand)]
pub enum Group {
    /// Create a group, or replace its members. A failover, an evacuation and the quorum move them in this order.
    Set(Set),
    /// List the groups.
    List(List),
    /// Delete a group. Its namespaces stay.
    Delete(Named),
}

/// Options for setting a group's members.
#[derive(Debug, clap::Args)]
pub struct Set {
    #[command(flatten)]
    group: Named,
    /// Its namespaces, first those that the others call.
    #[arg(required = true)]
    namespaces: Vec<String>,
}

/// Selects a group.
#[derive(Debug, clap::Args)]
pub struct Named {
    /// Name of the group.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    address: Address,
}

/// Options for listing groups.
#[derive(Debug, clap::Args)]
pub struct List {
    #[command(flatten)]
    address: Address,
}

/// The members of each group, in their order.
#[derive(Debug, Serialize)]
pub(crate) struct Groups {
    pub(crate) groups: BTreeMap<String, Vec<String>>,
}

impl Group {
    /// Run the subcommand, and print the groups.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (address, change) = match self {
            Self::Set(Set { group, namespaces }) => (&group.address, Some((&group.name, &namespaces[..]))),
            Self::Delete(group) => (&group.address, Some((&group.name, &[][..]))),
            Self::List(List { address }) => (address, None),
        };
        let channel = address.connect().await?;
        let all = namespaces(&channel).await.map_err(|status| address.failed("list the namespaces", &status))?;
        let mut groups = Groups::of(&all);
        if let Some((name, members)) = change {
            for (namespace, value) in groups.change(&all, name, members)? {
                let request = data_update(&namespace, GroupMembership::KEY, value);
                let updated = WorkflowServiceClient::new(channel.clone()).update_namespace(request).await;
                updated.map_err(|status| {
                    address.failed(&format!("change namespace {namespace} (repeat the command afterwards)"), &status)
                })?;
            }
        }
        groups.write(output)
    }
}

/// All namespaces of a cluster.
pub(crate) async fn namespaces(channel: &Connection) -> Result<Vec<DescribeNamespaceResponse>, Status> {
    Client::new(channel.clone()).namespaces().await
}

impl Groups {
    pub(crate) fn of(namespaces: &[DescribeNamespaceResponse]) -> Self {
        Self { groups: groups_of(namespaces) }
    }

    /// Replaces the members of a group. Returns the new entry of each namespace concerned.
    fn change(
        &mut self,
        all: &[DescribeNamespaceResponse],
        group: &str,
        members: &[String],
    ) -> Result<BTreeMap<String, String>, Failed> {
        let before = self.groups.remove(group).unwrap_or_default();
        if before.is_empty() && members.is_empty() {
            return Err(Failed(format!("there is no group {group}")));
        }
        let mut entries = BTreeMap::from_iter(before.into_iter().map(|name| (name, String::new())));
        for (name, position) in members.iter().zip(1..) {
            let found = all.iter().find(|it| it.namespace_info.as_ref().is_some_and(|info| info.name == *name));
            if !found.ok_or_else(|| Failed(format!("there is no namespace {name}")))?.is_global_namespace {
                return Err(Failed(format!("namespace {name} is a local namespace and cannot fail over")));
            }
            if found
                .and_then(|it| it.namespace_info.as_ref())
                .is_some_and(|it| it.data.contains_key(Namespace::SHARES_KEY))
            {
                return Err(Failed(format!("namespace {name} is split, and a group moves as a whole")));
            }
            if let Some((other, _)) = self.groups.iter().find(|(_, members)| members.contains(name)) {
                return Err(Failed(format!("namespace {name} is in group {other}; take it out first")));
            }
            if entries
                .insert(name.clone(), GroupMembership { group: group.into(), position }.value())
                .is_some_and(|it| !it.is_empty())
            {
                return Err(Failed(format!("namespace {name} is named twice")));
            }
        }
        self.groups.extend((!members.is_empty()).then(|| (group.to_owned(), members.to_vec())));
        Ok(entries)
    }
}

impl fmt::Display for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.groups.is_empty() {
            return writeln!(f, "No groups. Create one with `meridian group set`.");
        }
        let mut table = Table::new(&["GROUP", "NAMESPACES, IN ORDER"]);
        for (group, members) in &self.groups {
            let members = Vec::from_iter(members.iter().map(|name| Text::from(name.as_str())));
            table.row([Text::from(group.as_str()).cell(), Text::cells(&members, " ")]);
        }
        table.fmt(f)
    }
}
