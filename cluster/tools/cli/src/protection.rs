//! `meridian protect` and `meridian unprotect`: the replicated setting that refuses the deletion of a namespace.

use std::{collections::BTreeSet, fmt};

use os::Failed;
use procedures::policies::data_update;
use proto::temporal::api::workflowservice::v1::workflow_service_client::WorkflowServiceClient;
use replicator_types::namespace::removal::{PROTECTED_KEY, is_protected};
use reports::{table::Table, text::Text};
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address, group};

/// Protect namespaces from deletion. The setting is replicated. Without a namespace, show which namespaces are protected.
#[derive(Debug, clap::Args)]
pub struct Protect {
    /// The namespaces.
    namespaces: Vec<String>,
    #[command(flatten)]
    address: Address,
}

/// Allow the deletion of namespaces again. Those in `worker.protectedNamespaces` stay protected.
#[derive(Debug, clap::Args)]
pub struct Unprotect {
    /// The namespaces.
    #[arg(required = true)]
    namespaces: Vec<String>,
    #[command(flatten)]
    address: Address,
}

impl Protect {
    /// Protects the namespaces, and prints their settings.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        set(&self.address, &self.namespaces, Deletion::Refused).await?.write(output)
    }
}

impl Unprotect {
    /// Ends the protection of the namespaces, and prints their settings.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        set(&self.address, &self.namespaces, Deletion::Allowed).await?.write(output)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Deletion {
    Refused,
    Allowed,
}

/// Changes the named namespaces, unless a name is unknown. Returns their settings or, without names, those of all namespaces.
async fn set(address: &Address, names: &[String], deletion: Deletion) -> Result<Settings, Failed> {
    let channel = address.connect().await?;
    let all = group::namespaces(&channel).await.map_err(|status| address.failed("list the namespaces", &status))?;
    let all = Vec::from_iter(all.into_iter().filter_map(|it| it.namespace_info));
    if names.is_empty() {
        let settings =
            all.iter().map(|it| Setting { namespace: it.name.as_str().into(), protected: is_protected(&it.data) });
        return Ok(Settings { namespaces: settings.collect() });
    }
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|it| it.name != **name)) {
        return Err(Failed(format!("there is no namespace {unknown}; nothing was changed")));
    }
    let protected = deletion == Deletion::Refused;
    let mut namespaces = Vec::new();
    for name in BTreeSet::from_iter(names) {
        let request = data_update(name, PROTECTED_KEY, protected.to_string());
        let updated = WorkflowServiceClient::new(channel.clone()).update_namespace(request).await;
        updated.map_err(|status| {
            address.failed(&format!("change namespace {name} (repeat the command afterwards)"), &status)
        })?;
        namespaces.push(Setting { namespace: name.as_str().into(), protected });
    }
    Ok(Settings { namespaces })
}

#[derive(Debug, Serialize)]
struct Settings {
    namespaces: Vec<Setting>,
}

#[derive(Debug, Serialize)]
struct Setting {
    namespace: Text,
    protected: bool,
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["NAMESPACE", "PROTECTED"]);
        for Setting { namespace, protected } in &self.namespaces {
            table.row([namespace.cell(), if *protected { "yes" } else { "no" }.to_owned()]);
        }
        table.fmt(f)
    }
}
