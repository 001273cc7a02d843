//! `meridian cluster replace`: an empty cluster takes the place of the one of its name, whose database is lost.
//!
//! The old cluster leaves its namespaces and its peers, and the new one joins them. In between, an entry in each namespace's
//! data says that the cluster belongs there, so that the command can be interrupted. The quorum admits the new one when its peers know it.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::policies::data_update;
use futures_util::future::join_all;
use os::Failed;
use proto::temporal::api::operatorservice::v1::{
    RemoveRemoteClusterRequest, operator_service_client::OperatorServiceClient,
};
use replicator_types::{
    command_line::{CommandLine, shell_word},
    namespace::Namespace,
};
use reports::text::Text;
use serde::Serialize;
use tokio::time::timeout;

use crate::replacement::{
    add::{connect, what_is_missing},
    operator::Address,
    survey::{GlobalNamespace, Survey},
};

/// Options for replacing clusters.
pub struct Replace {
    /// The clusters. Each must run at its old address, with its old configuration. Send the command to another one.
    pub clusters: Vec<String>,
    /// Give up after this time without progress. The copy goes on.
    pub patience: Duration,
    /// The queried cluster.
    pub address: Address,
}

/// The result of [`Replace`], for one cluster.
#[derive(Debug, Serialize)]
pub struct Replaced {
    cluster: Text,
    /// The namespaces that it has a complete copy of again.
    namespaces: Vec<Text>,
}

impl Replace {
    /// Runs the step. All old clusters leave before a new one joins, so that no new one is connected with an old one's name.
    pub async fn run(&self) -> Result<Vec<Replaced>, Failed> {
        let (others, mut new) = (self.others(&self.clusters).await?, Vec::new());
        for name in &self.clusters {
            new.push(self.find(&others, name).await?);
        }
        let (lost, begun): (Vec<_>, Vec<_>) = new.iter().partition(|new| others.iter().any(|it| it.knows_old(new)));
        let is_awaited = |new: &Survey| {
            owned(&others).chain(owned(std::slice::from_ref(new))).any(|(_, it)| mark(it, &new.name).is_some())
        };
        if lost.is_empty() && !begun.into_iter().any(is_awaited) {
            return Err(Failed(format!(
                "cluster {} has the database that its peers know, so there is nothing to replace",
                self.clusters.join(" and ")
            )));
        }
        self.check_others(&others)?;
        lost.iter().try_for_each(|new| check(&others, new))?;
        self.confirm(&lost)?;
        for new in lost {
            self.remove_old(&self.others(&self.clusters).await?, new).await?;
        }
        // The quorum may need several of them for its majority, so none is waited for until all have joined.
        for new in &new {
            self.add_new(new).await?;
        }
        let mut replaced = Vec::new();
        for new in &new {
            replaced.push(self.wait_for(new).await?);
        }
        Ok(replaced)
    }

    /// The surveys of all clusters but these, beginning with the queried one.
    async fn others(&self, excluded: &[String]) -> Result<Vec<Survey>, Failed> {
        let (here, mut all) = (Survey::take(&self.address).await?, Vec::new());
        if excluded.contains(&here.name) {
            return Err(Failed(format!("this is cluster {} itself: send the command to another one", here.name)));
        }
        for other in here.clusters.keys().filter(|it| !excluded.contains(it) && **it != here.name) {
            all.push(here.of(other).await?);
        }
        all.insert(0, here);
        Ok(all)
    }

    /// The survey of the cluster that now runs at the address of this one.
    async fn find(&self, others: &[Survey], name: &str) -> Result<Survey, Failed> {
        let address = others.iter().find_map(|it| it.clusters.get(name));
        let address = address.or_else(|| owned(others).find_map(|(_, it)| mark(it, name)));
        let address =
            address.ok_or_else(|| Failed(format!("cluster {} does not know a cluster {name}", others[0].name)))?;
        let new = Survey::take(&Address { address: address.clone(), ..self.address.clone() }).await?;
        if new.name != name {
            return Err(Failed(format!("the cluster at {address} is {}, not {name}", new.name)));
        }
        Ok(new)
    }

    /// A new cluster would fill another empty one, which its peers still refuse.
    fn check_others(&self, others: &[Survey]) -> Result<(), Failed> {
        let Some(Survey { name, .. }) = others.iter().find(|other| others[0].knows_old(other)) else { return Ok(()) };
        let command = CommandLine::new("cluster replace").operands(self.clusters.iter().chain([name]));
        Err(Failed(format!("cluster {name} has another database too: start it on its own, or run `{command}`")))
    }

    fn confirm(&self, lost: &[&Survey]) -> Result<(), Failed> {
        let names = Vec::from_iter(lost.iter().map(|it| it.name.as_str())).join(" and ");
        let question = format!(
            "Replace cluster {names}? What only its old database has is then lost for good. A namespace that was once split gets \
             one failover version again, as by `meridian placement --coalesce`."
        );
        match lost.is_empty() || self.address.operator.confirm(&question) {
            true => Ok(()),
            false => Err(Failed(format!("cluster {names} was not replaced (use --yes to skip the prompt)"))),
        }
    }

    async fn remove_old(&self, others: &[Survey], new: &Survey) -> Result<(), Failed> {
        let name = &new.name;
        self.mark_namespaces(new).await?;
        for (active, namespace) in owned(others).filter(|(_, it)| it.is_on(name)) {
            let rest = namespace.clusters.iter().filter(|it| *it != name).cloned().collect();
            active.set_clusters(namespace, rest).await?;
        }
        for other in others.iter().filter(|it| it.knows_old(new)) {
            self.address.wait_for(self.patience, async || other.still_shared_with(name).await).await?;
            let request = RemoveRemoteClusterRequest { cluster_name: name.clone() };
            let removed = OperatorServiceClient::new(other.channel.clone()).remove_remote_cluster(request).await;
            removed.map_err(|status| {
                other.address.failed(&format!("remove the old {name} from {}", other.name), &status)
            })?;
        }
        Ok(())
    }

    /// Stores the marks before any list of clusters changes. One call cannot do both: the quorum may decide the new list after that call has
    /// failed, and then nothing would say that the cluster belongs there.
    async fn mark_namespaces(&self, new: &Survey) -> Result<(), Failed> {
        let name = &new.name;
        let is_unmarked = |namespace: &GlobalNamespace| namespace.is_on(name) && mark(namespace, name).is_none();
        let store_marks = async || {
            let others = self.others(&self.clusters).await?;
            let unmarked = Vec::from_iter(owned(&others).filter(|(_, it)| is_unmarked(it)));
            let updates = unmarked
                .iter()
                .map(|(active, it)| active.update(it, data_update(&it.name, &key(name), new.address.address.clone())));
            // The answer waits for a replica, which may be the lost cluster. The next survey shows whether the marks are stored.
            let _unconfirmed = timeout(MARK_TIMEOUT, join_all(updates)).await;
            Ok((!unmarked.is_empty())
                .then(|| format!("{} namespaces do not say yet that {name} is being replaced", unmarked.len())))
        };
        self.address.wait_for(self.patience, store_marks).await
    }

    async fn add_new(&self, new: &Survey) -> Result<(), Failed> {
        let name = &new.name;
        let others = self.others(std::slice::from_ref(name)).await?;
        connect(&others[0], new).await?;
        let marked = Vec::from_iter(owned(&others).filter(|(_, it)| mark(it, name).is_some()));
        for (active, namespace) in marked.iter().filter(|(_, it)| !it.is_on(name)) {
            // Coalescing can override a forced failover that `active` has not heard of. The risk is small here: every
            // other cluster has just answered, and the old database never returns.
            if active.has_several_versions(namespace).await? {
                active.coalesce(namespace).await?;
            }
            active.set_clusters(namespace, namespace.clusters.iter().chain([name]).cloned().collect()).await?;
        }
        Ok(())
    }

    /// Waits until a new cluster has its place in the quorum, and a complete copy of its namespaces.
    async fn wait_for(&self, new: &Survey) -> Result<Replaced, Failed> {
        let name = &new.name;
        let others = self.others(std::slice::from_ref(name)).await?;
        let marked = Vec::from_iter(owned(&others).filter(|(_, it)| mark(it, name).is_some()));
        if others[0].is_in_quorum(name) {
            let is_outside = async || {
                Ok((!Survey::take(&new.address).await?.is_in_quorum(name))
                    .then(|| format!("the quorum has not admitted {name}")))
            };
            self.address.wait_for(self.patience, is_outside).await?;
        }
        // A namespace may have failed over to the new cluster while the command was not running.
        let own = [Survey::take(&new.address).await?];
        for (active, namespace) in owned(&own).filter(|(_, it)| mark(it, name).is_some()) {
            active.update(namespace, data_update(&namespace.name, &key(name), String::new())).await?;
        }
        for (active, namespace) in &marked {
            self.address.wait_for(self.patience, async || what_is_missing(active, namespace, name).await).await?;
            active.update(namespace, data_update(&namespace.name, &key(name), String::new())).await?;
            self.address.note(&format!("{name} has caught up on namespace {}", namespace.name));
        }
        Ok(Replaced {
            cluster: name.as_str().into(),
            namespaces: marked.iter().map(|(_, it)| it.name.as_str().into()).collect(),
        })
    }
}

fn check(others: &[Survey], new: &Survey) -> Result<(), Failed> {
    let name = &new.name;
    let shared = BTreeMap::from_iter(
        others.iter().flat_map(|it| &it.namespaces).filter(|it| it.is_on(name)).map(|it| (&it.name, it)),
    );
    // The lost cluster will never send its last writes, so a graceful failover must not wait for them.
    let without = |Failed(refusal)| Failed(format!("{refusal}, with --without {}", shell_word(name)));
    shared.values().try_for_each(|namespace| namespace.require_unsplit(name)).map_err(without)?;
    if let Some(active) = shared.values().find(|it| it.active == *name) {
        let command = CommandLine::new("evacuate").operand(name).flag("--force");
        return Err(Failed(format!("namespace {} is active in {name}: run `{command}` first", active.name)));
    }
    match new.local_namespaces.iter().chain(new.namespaces.iter().map(|it| &it.name)).find(|it| shared.contains_key(it))
    {
        Some(taken) => Err(Failed(format!(
            "the new cluster {name} has a namespace {taken} of its own: start it on an empty database"
        ))),
        None => Ok(()),
    }
}

/// A cluster's address, if the namespace waits for it.
fn mark<'a>(namespace: &'a GlobalNamespace, cluster: &str) -> Option<&'a String> {
    namespace.data.get(&key(cluster)).filter(|it| !it.is_empty())
}

fn key(cluster: &str) -> String {
    format!("{}{cluster}", Namespace::REPLACING_PREFIX)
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
            "To bring back those that were active there: {}",
            Text::from(CommandLine::new("failback").operand(self.cluster.as_str()).to_string())
        )
    }
}

/// Long enough for an active cluster to store an update.
const MARK_TIMEOUT: Duration = Duration::from_secs(1);
