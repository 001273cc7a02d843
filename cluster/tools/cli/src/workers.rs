//! `meridian workers`: whose workers get the tasks of a namespace.

use std::{collections::BTreeMap, fmt};

use os::Failed;
use proto::temporal::api::{
    namespace::v1::UpdateNamespaceInfo,
    workflowservice::v1::{
        DescribeNamespaceRequest, UpdateNamespaceRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::namespace::{WorkerSelection, workers::Exclusion};
use reports::text::Text;
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address};

/// Show or set whose workers get the tasks of a namespace. The setting is replicated. Attempts that are running finish.
#[derive(Debug, clap::Args)]
pub struct Workers {
    /// The namespace.
    namespace: String,
    /// The clusters whose workers get tasks, apart from excluded ones.
    #[arg(long)]
    from: Option<Source>,
    /// Give the workers of this cluster no more tasks. May be repeated.
    #[arg(long, value_name = "CLUSTER")]
    exclude: Vec<String>,
    /// Recognise the excluded workers by their identities, wherever they are connected; `*` stands for any text. May be repeated.
    #[arg(long = "identity", value_name = "PATTERN", requires = "exclude")]
    identities: Vec<String>,
    /// Give the workers of this cluster tasks again. May be repeated.
    #[arg(long, value_name = "CLUSTER")]
    include: Vec<String>,
    #[command(flatten)]
    address: Address,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Source {
    /// Every cluster.
    All,
    /// Only the active cluster.
    Active,
}

#[derive(Debug, Serialize)]
struct Selection {
    namespace: Text,
    from: Source,
    /// The patterns of identities for each excluded cluster. Without any, the workers that are connected to it are excluded.
    excluded: BTreeMap<String, Vec<String>>,
}

impl Workers {
    /// Changes the setting if an option asks for that, and prints it.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (mut client, namespace) =
            (WorkflowServiceClient::new(self.address.connect().await?), self.namespace.clone());
        let described = client
            .describe_namespace(DescribeNamespaceRequest { namespace: namespace.clone(), ..Default::default() })
            .await;
        let described = described
            .map_err(|status| self.address.failed(&format!("describe namespace {namespace}"), &status))?
            .into_inner();
        let clusters = Vec::from_iter(
            described.replication_config.iter().flat_map(|it| &it.clusters).map(|it| it.cluster_name.as_str()),
        );
        let (changes, mut data) = (self.changes(&clusters)?, described.namespace_info.clone().unwrap_or_default().data);
        if !changes.is_empty() {
            let update_info = Some(UpdateNamespaceInfo { data: changes, ..Default::default() });
            let updated = client
                .update_namespace(UpdateNamespaceRequest {
                    namespace: namespace.clone(),
                    update_info,
                    ..Default::default()
                })
                .await;
            let updated =
                updated.map_err(|status| self.address.failed(&format!("change namespace {namespace}"), &status))?;
            data = updated.into_inner().namespace_info.unwrap_or_default().data;
        }
        Selection::of(&namespace, WorkerSelection(&data)).write(output)
    }

    fn changes(&self, clusters: &[&str]) -> Result<BTreeMap<String, String>, Failed> {
        if !self.exclude.is_empty() && clusters.len() < 2 {
            return Err(Failed(format!("--exclude: namespace {} has no other cluster", self.namespace)));
        }
        if let Some(unknown) = self.exclude.iter().find(|name| !clusters.contains(&name.as_str())) {
            return Err(Failed(format!("--exclude {unknown}: the namespace's clusters are {}", clusters.join(", "))));
        }
        if let Some(both) = self.exclude.iter().find(|name| self.include.contains(name)) {
            return Err(Failed(format!("--include {both}: it is excluded too")));
        }
        let exclusion = Exclusion::new(&self.identities).map_err(|problem| Failed(format!("--identity: {problem}")))?;
        let source = self.from.map(|it| if it == Source::Active { WorkerSelection::ACTIVE } else { "" });
        let excluded = self.exclude.iter().map(|cluster| WorkerSelection::entry(cluster, Some(&exclusion)));
        let included = self.include.iter().map(|cluster| WorkerSelection::entry(cluster, None));
        Ok(excluded.chain(included).chain(source.map(|it| (WorkerSelection::KEY.into(), it.into()))).collect())
    }
}

impl Selection {
    fn of(namespace: &str, selection: WorkerSelection<'_>) -> Self {
        let patterns = |exclusion| if let Exclusion::Identities(patterns) = exclusion { patterns } else { Vec::new() };
        Self {
            namespace: namespace.into(),
            from: if selection.is_active_only() { Source::Active } else { Source::All },
            excluded: selection.exclusions().map(|(cluster, it)| (cluster.to_owned(), patterns(it))).collect(),
        }
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = if self.from == Source::Active { "the active cluster" } else { "every cluster" };
        writeln!(f, "The tasks of namespace {} go to the workers of {source}.", self.namespace)?;
        self.excluded.iter().try_for_each(|(cluster, patterns)| {
            let line = match patterns.is_empty() {
                true => format!("Excluded: the workers that are connected to {cluster}."),
                false => format!("Excluded as workers of {cluster}: {}.", patterns.join(", ")),
            };
            writeln!(f, "{}", Text::from(line))
        })
    }
}
