//! `meridian cluster replace`: an empty cluster takes the place of the one of its name, whose database is lost.
//!
//! The old cluster leaves its namespaces and its peers, and the new one joins them. In between, an entry in each namespace's
//! data says that the cluster belongs there, so that the command can be interrupted. The quorum admits the new one by itself.

use std::{collections::BTreeMap, fmt, time::Duration};

use policies::data_update;
use proto::temporal::api::operatorservice::v1::{
    RemoveRemoteClusterRequest, operator_service_client::OperatorServiceClient,
};
use reports::text::{Text, shell_word};
use serde::Serialize;
use system::Failed;

use crate::{
    add::{connect, what_is_missing},
    operator::Address,
    survey::{GlobalNamespace, Survey},
};

/// Options for replacing a cluster.
pub struct Replace {
    /// The cluster. It must run at its old address, with its old configuration. Send the command to another one.
    pub cluster: String,
    /// Give up after this time without progress. The copy goes on.
    pub patience: Duration,
    /// The queried cluster.
    pub address: Address,
}

/// The result of [`Replace`].
#[derive(Debug, Serialize)]
pub struct Replaced {
    cluster: Text,
    /// The namespaces that it has a complete copy of again.
    namespaces: Vec<Text>,
}

impl Replace {
    /// Runs the step.
    pub async fn run(&self) -> Result<Replaced, Failed> {
        let name = &self.cluster;
        let others = self.others().await?;
        let address = others
            .iter()
            .find_map(|it| it.clusters.get(name))
            .or_else(|| owned(&others).find_map(|(_, it)| self.mark(it)));
        let address =
            address.ok_or_else(|| Failed(format!("cluster {} does not know a cluster {name}", others[0].name)))?;
        let new = Survey::take(&Address { address: address.clone(), ..self.address.clone() }).await?;
        if new.name != *name {
            return Err(Failed(format!("the cluster at {address} is {}, not {name}", new.name)));
        }
        if others.iter().any(|it| self.knows_old(it, &new)) {
            self.check(&others, &new)?;
            self.remove_old(&others, &new).await?;
        } else if owned(&others).all(|(_, it)| self.mark(it).is_none()) {
            return Err(Failed(format!(
                "cluster {name} has the database that its peers know, so there is nothing to replace"
            )));
        }

        let others = self.others().await?;
        connect(&others[0], &new).await?;
        let marked = Vec::from_iter(owned(&others).filter(|(_, it)| self.mark(it).is_some()));
        for (active, namespace) in marked.iter().filter(|(_, it)| !it.is_on(name)) {
            // Coalescing can override a forced failover that `active` has not heard of. The risk is small here: every
            // other cluster has just answered, and the old database never returns.
            if active.has_several_versions(namespace).await? {
                active.coalesce(namespace).await?;
            }
            active.set_clusters(namespace, namespace.clusters.iter().chain([name]).cloned().collect()).await?;
        }
        if others[0].is_in_quorum(name) {
            let is_outside = async || {
                Ok((!Survey::take(&new.address).await?.is_in_quorum(name))
                    .then(|| format!("the quorum has not admitted {name}")))
            };
            self.address.wait_for(self.patience, is_outside).await?;
        }
        for (active, namespace) in &marked {
            self.address.wait_for(self.patience, async || what_is_missing(active, namespace, name).await).await?;
            active.update(namespace, data_update(&namespace.name, &self.key(), String::new())).await?;
            self.address.note(&format!("{name} has caught up on namespace {}", namespace.name));
        }
        Ok(Replaced {
            cluster: name.as_str().into(),
            namespaces: marked.iter().map(|(_, it)| it.name.as_str().into()).collect(),
        })
    }

    /// The surveys of all other clusters, beginning with the queried one.
    async fn others(&self) -> Result<Vec<Survey>, Failed> {
        let (here, mut all) = (Survey::take(&self.address).await?, Vec::new());
        if here.name == self.cluster {
            return Err(Failed(format!("this is cluster {} itself: send the command to another one", here.name)));
        }
        for other in here.clusters.keys().filter(|it| **it != self.cluster && **it != here.name) {
            all.push(here.of(other).await?);
        }
        all.insert(0, here);
        Ok(all)
    }

    fn check(&self, others: &[Survey], new: &Survey) -> Result<(), Failed> {
        let name = &self.cluster;
        let shared = BTreeMap::from_iter(
            others.iter().flat_map(|it| &it.namespaces).filter(|it| it.is_on(name)).map(|it| (&it.name, it)),
        );
        shared.values().try_for_each(|namespace| namespace.require_unsplit(name))?;
        if let Some(active) = shared.values().find(|it| it.active == *name) {
            let command = format!("meridian evacuate {} --force", shell_word(name));
            return Err(Failed(format!("namespace {} is active in {name}: run `{command}` first", active.name)));
        }
        if let Some(taken) = new
            .local_namespaces
            .iter()
            .chain(new.namespaces.iter().map(|it| &it.name))
            .find(|it| shared.contains_key(it))
        {
            return Err(Failed(format!(
                "the new cluster {name} has a namespace {taken} of its own: start it on an empty database"
            )));
        }
        let question = format!(
            "Replace cluster {name}? What only its old database has is then lost for good. A namespace that was once split gets \
             one failover version again, as by `meridian placement --coalesce`."
        );
        match self.address.operator.confirm(&question) {
            true => Ok(()),
            false => Err(Failed(format!("cluster {name} was not replaced (use --yes to skip the prompt)"))),
        }
    }

    async fn remove_old(&self, others: &[Survey], new: &Survey) -> Result<(), Failed> {
        let name = &self.cluster;
        for (active, namespace) in owned(others).filter(|(_, it)| it.is_on(name)) {
            active.update(namespace, data_update(&namespace.name, &self.key(), new.address.address.clone())).await?;
            active
                .set_clusters(namespace, namespace.clusters.iter().filter(|it| *it != name).cloned().collect())
                .await?;
        }
        for other in others.iter().filter(|it| self.knows_old(it, new)) {
            self.address.wait_for(self.patience, async || other.still_shared_with(name).await).await?;
            let request = RemoveRemoteClusterRequest { cluster_name: name.clone() };
            let removed = OperatorServiceClient::new(other.channel.clone()).remove_remote_cluster(request).await;
            removed.map_err(|status| {
                other.address.failed(&format!("remove the old {name} from {}", other.name), &status)
            })?;
        }
        Ok(())
    }

    fn knows_old(&self, other: &Survey, new: &Survey) -> bool {
        other.ids.get(&self.cluster).is_some_and(|known| Some(known) != new.ids.get(&self.cluster))
    }

    /// The cluster's address, if the namespace waits for it.
    fn mark<'a>(&self, namespace: &'a GlobalNamespace) -> Option<&'a String> {
        namespace.data.get(&self.key()).filter(|it| !it.is_empty())
    }

    fn key(&self) -> String {
        format!("meridian.replacing.{}", self.cluster)
    }
}

/// Each namespace, with the survey of its active cluster.
fn owned(clusters: &[Survey]) -> impl Iterator<Item = (&Survey, &GlobalNamespace)> {
    clusters
        .iter()
        .flat_map(|survey| survey.namespaces.iter().filter(|it| it.active == survey.name).map(move |it| (survey, it)))
}

impl fmt::Display for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Cluster {} was replaced, and has caught up. Namespaces: {}.",
            self.cluster,
            self.namespaces.len()
        )?;
        writeln!(
            f,
            "To bring back those that were active there: meridian failback {}",
            Text::from(shell_word(self.cluster.as_str()))
        )
    }
}
