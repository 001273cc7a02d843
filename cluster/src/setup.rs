//! Sets up the deployment that the configuration declares: connects the clusters, forms the quorum, registers the
//! namespaces and sets their policies. The places may start in any order.
//!
//! Each step is recorded in the store when it is done, and is repeated only if its declaration changes. So a restart does
//! not undo what an operator has changed since. Only the first cluster creates anything, and only after every other place
//! has said that it does not exist: the first cluster may be a replacement with an empty database.

use std::{sync::Arc, time::Duration};

use config::{Deployment, Durability, Place, Policy};
use metadata::{Join, Metadata, service::NamespaceCalls};
use monitoring::doctor::Monitor;
use prost::Message;
use proto::{
    meridian::quorum::v1::{AddMemberRequest, SetPolicyRequest, quorum_service_server::QuorumService},
    temporal::{
        api::{replication::v1::ClusterReplicationConfig, workflowservice::v1::RegisterNamespaceRequest},
        server::api::adminservice::v1::{GetNamespaceRequest, get_namespace_request::Attributes},
    },
};
use quorum_driver::Author;
use replicator::namespace::{Namespace, removal::PROTECTED_KEY};
use replicator::{history::content::content_hash, identity::Database, time::proto_duration};
use serde::{Deserialize, Serialize};
use store::Store;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};
use tracing::info;

pub(crate) struct Setup {
    pub(crate) declared: Deployment,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) namespaces: NamespaceCalls,
    pub(crate) quorum: quorum_driver::Service,
    pub(crate) monitor: Monitor,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Connect(&'a Place),
    AddVoter(&'a Place),
    SetPolicy(&'a Policy),
}

/// The stored document.
#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
struct Progress {
    /// The store was empty, and the steps have not all been done yet. Such a cluster keeps the policies that it finds.
    is_joining: bool,
    /// The keys of the steps.
    done: Vec<String>,
    /// In the keys, an automatic policy without a durability counts as synchronous. Release 0.5 stores no such field.
    #[serde(default)]
    has_synchronous_default: bool,
}

impl Progress {
    /// A default that has changed is no change of the declaration, so an upgrade keeps the policies that are stored.
    fn has_done(&self, step: Step<'_>) -> bool {
        let key = match step {
            Step::SetPolicy(policy) if policy.has_default_durability && !self.has_synchronous_default => {
                Step::SetPolicy(&Policy { durability: Durability::Local, ..policy.clone() }).key()
            }
            _ => step.key(),
        };
        self.done.contains(&key)
    }
}

impl Step<'_> {
    fn key(self) -> String {
        match self {
            Self::Connect(it) => format!("connect {} {}", it.name, it.address),
            Self::AddVoter(it) => format!("voter {}", it.name),
            Self::SetPolicy(it) => {
                let mut policy = procedures::policies::to_proto(it);
                // The other fields imply this one, and the stored keys of release 0.5 lack it.
                policy.is_local_by_choice = false;
                let digest = content_hash(&policy.encode_to_vec());
                format!("policy {} {digest:x} {}", it.namespace, it.retries_activities)
            }
        }
    }
}

impl Setup {
    /// Retries until every step is done, and then follows the policy file.
    pub(crate) async fn run(self) {
        let (mut applied, mut logged) = (None, Some(String::new()));
        while applied.is_none() || self.declared.policy_file.is_some() {
            let obstacle = match self.policies() {
                Ok(policies) if applied.as_ref() == Some(&policies) => None,
                Ok(policies) => {
                    let result = self.advance(&policies).await;
                    applied = result.is_ok().then_some(policies);
                    result.err().map(|status| status.message().to_owned())
                }
                Err(error) => Some(error.to_string()),
            };
            match &obstacle {
                _ if obstacle == logged => {}
                Some(reason) => info!(reason, "the deployment is not set up yet; retrying"),
                None => info!("the deployment is set up"),
            }
            self.monitor.set_setup_obstacle(obstacle.clone());
            sleep(if obstacle.is_some() { RETRY_INTERVAL } else { RELOAD_INTERVAL }).await;
            logged = obstacle;
        }
    }

    fn policies(&self) -> Result<Vec<Policy>, config::LoadError> {
        let (more, _) =
            self.declared.policy_file.as_deref().map(config::load_policies).transpose()?.unwrap_or_default();
        Ok([self.declared.policies.clone(), more].concat())
    }

    async fn advance(&self, policies: &[Policy]) -> Result<(), Status> {
        let unavailable = |cause| metadata::status::unavailable(&cause);
        let (version, bytes) = self.store.document(DOCUMENT).await.map_err(unavailable)?.unzip();
        let stored: Option<Progress> = bytes.and_then(|it| serde_json::from_slice(&it).ok());
        let is_joining =
            stored.as_ref().map_or_else(|| self.metadata().clusters().view().peers.is_empty(), |it| it.is_joining);

        let (mut done, mut result) = (Vec::new(), Ok(()));
        let is_owner = self.quorum.hosts.as_ref().is_none_or(|hosts| hosts.is_my_singleton(DOCUMENT));
        for step in self.steps(policies) {
            let outcome = match step {
                _ if stored.as_ref().is_some_and(|it| it.has_done(step)) => Ok(()),
                _ if !is_owner => {
                    return Err(Status::unavailable("another process of this cluster is at work; see its log"));
                }
                // A cluster that is down does not keep the others apart.
                Step::AddVoter(_) | Step::SetPolicy(_) if result.is_err() => continue,
                _ => timeout(STEP_TIMEOUT, self.take(step, is_joining))
                    .await
                    .unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))),
            };
            done.extend(outcome.is_ok().then(|| step.key()));
            result = result.and(outcome);
        }
        let progress = Progress { is_joining: is_joining && result.is_err(), done, has_synchronous_default: true };
        if is_owner && stored.as_ref() != Some(&progress) {
            let bytes = serde_json::to_vec(&progress).expect("it is plain data");
            let written = self.store.put_document(DOCUMENT, version, bytes.into()).await.map_err(unavailable)?;
            written.ok_or_else(|| Status::aborted("another process made a concurrent change"))?;
        }
        result
    }

    fn steps<'a>(&'a self, policies: &'a [Policy]) -> Vec<Step<'a>> {
        let voters = self
            .declared
            .clusters
            .iter()
            .skip(1)
            .chain(&self.declared.witnesses)
            .filter(|_| self.declared.has_quorum());
        self.peers()
            .map(Step::Connect)
            .chain(voters.map(Step::AddVoter))
            .chain(policies.iter().map(Step::SetPolicy))
            .collect()
    }

    async fn take(&self, step: Step<'_>, is_joining: bool) -> Result<(), Status> {
        let (doing, result) = match step {
            Step::Connect(it) => (format!("connecting to {} at {}", it.name, it.address), self.connect(it).await),
            Step::AddVoter(it) => (format!("adding {} to the quorum", it.name), self.add_voter(it).await),
            Step::SetPolicy(it) => {
                (format!("setting up namespace {}", it.namespace), self.set_policy(it, is_joining).await)
            }
        };
        result.map_err(|status| Status::new(status.code(), format!("{doing}: {}", status.message())))
    }

    async fn connect(&self, Place { name, address }: &Place) -> Result<(), Status> {
        let (clusters, view) = (self.metadata().clusters(), self.metadata().clusters().view());
        if view.records.get(&name.as_str().into()).is_some_and(|it| it.cluster_address == *address) {
            return Ok(());
        }
        let found = clusters.describe(address, "").await?.cluster_name;
        if found != *name {
            return Err(Status::failed_precondition(format!("the cluster there is {found}")));
        }
        match clusters.describe(address, view.current().as_str()).await {
            Ok(known) if clusters.own().compared_with(&known.cluster_id) == Database::Another => {
                self.monitor.on_disowned(name.clone());
                Err(Status::failed_precondition(
                    "it knows this cluster with another database; see `meridian status` there",
                ))
            }
            Err(status) if status.code() != Code::NotFound => Err(status),
            _ => {
                self.metadata()
                    .join(Join { address: address.clone(), connection: true, replication: true, ..Join::default() })
                    .await
            }
        }
    }

    async fn add_voter(&self, place: &Place) -> Result<(), Status> {
        let view = self.monitor.quorum.describe().await?;
        if view.members.iter().any(|it| it.name == place.name && it.is_voter) {
            return Ok(());
        }
        self.require_first()?;
        for other in self.peers().chain(&self.declared.witnesses).filter(|_| view.group == 0) {
            let greeting = self.quorum.transport.greet(&other.name, &other.address).await;
            let silent = |status: Status| {
                Status::unavailable(format!(
                    "{} at {} does not respond: {}",
                    other.name,
                    other.address,
                    status.message()
                ))
            };
            if greeting.map_err(silent)?.group != 0 {
                return Err(Status::failed_precondition(format!(
                    "{} is in a quorum that has not admitted this cluster",
                    other.name
                )));
            }
        }
        let request = match self.declared.witnesses.contains(place) {
            true => AddMemberRequest { cluster: String::new(), address: place.address.clone() },
            false => AddMemberRequest { cluster: place.name.clone(), address: String::new() },
        };
        self.quorum.add_member(signed(request)).await.map(drop)
    }

    async fn set_policy(&self, policy: &Policy, is_joining: bool) -> Result<(), Status> {
        let Some(namespace) = self.metadata().namespaces().get(&policy.namespace) else {
            self.register(policy).await?;
            return Box::pin(self.set_policy(policy, false)).await;
        };
        let has_policy = self.monitor.quorum.decisions().namespaces.contains_key(&namespace.id);
        if is_joining && (has_policy || procedures::policies::is_applied(policy, None)) {
            return Ok(());
        }
        if is_joining {
            self.require_first()?;
        }
        apply_policy(&self.namespaces, &self.quorum, &namespace, policy, "the deployment declares it").await
    }

    async fn register(&self, policy: &Policy) -> Result<(), Status> {
        self.require_first()?;
        for peer in self.metadata().clusters().view().peers.values() {
            let request = GetNamespaceRequest { attributes: Some(Attributes::Namespace(policy.namespace.clone())) };
            match peer.admin().get_namespace(request).await {
                Ok(_) => {
                    return Err(Status::failed_precondition(format!(
                        "{} has it, and has not replicated it here",
                        peer.name
                    )));
                }
                Err(status) if status.code() != Code::NotFound => return Err(status),
                Err(_) => {}
            }
        }
        let cluster = |it: &Place| ClusterReplicationConfig { cluster_name: it.name.clone(), ..Default::default() };
        let protection = self.declared.protects_namespaces.then(|| (PROTECTED_KEY.to_owned(), true.to_string()));
        let request = RegisterNamespaceRequest {
            data: protection.into_iter().collect(),
            namespace: policy.namespace.clone(),
            workflow_execution_retention_period: Some(proto_duration(self.declared.retention)),
            clusters: self.declared.clusters.iter().map(cluster).collect(),
            active_cluster_name: policy.order.first().unwrap_or(&self.declared.clusters[0].name).clone(),
            is_global_namespace: true,
            ..Default::default()
        };
        self.namespaces.register(request).await.map(drop)
    }

    fn require_first(&self) -> Result<(), Status> {
        match &self.declared.clusters[0].name {
            first if first == self.metadata().clusters().own().name.as_str() => Ok(()),
            first => Err(Status::unavailable(format!("cluster {first} does that; see its log"))),
        }
    }

    fn peers(&self) -> impl Iterator<Item = &Place> {
        self.declared.clusters.iter().filter(|it| it.name != self.metadata().clusters().own().name.as_str())
    }

    fn metadata(&self) -> &Metadata {
        &self.monitor.metadata
    }
}

/// Gives a namespace a policy of the configuration. Changes only what differs.
pub(crate) async fn apply_policy(
    namespaces: &NamespaceCalls,
    quorum: &quorum_driver::Service,
    namespace: &Namespace,
    policy: &Policy,
    reason: &str,
) -> Result<(), Status> {
    if namespace.retries_lost_activities() != policy.retries_activities {
        namespaces.update(procedures::policies::retry_activities(&namespace.name, policy.retries_activities)).await?;
    }
    if let Some(update) = procedures::policies::share_settings(policy, &namespace.data) {
        namespaces.update(update).await?;
    }
    let current = quorum.quorum.decisions().namespaces.get(&namespace.id).map(|it| (&it.policy).into());
    if !procedures::policies::is_applied(policy, current.as_ref()) {
        let request = SetPolicyRequest { reason: reason.into(), ..procedures::policies::request(policy) };
        quorum.set_policy(signed(request)).await?;
    }
    Ok(())
}

/// Whether this cluster has ever connected to a declared one.
pub(crate) async fn has_connected(store: &dyn Store, place: &Place) -> Result<bool, Status> {
    let document = store.document(DOCUMENT).await.map_err(|cause| metadata::status::unavailable(&cause))?;
    let progress: Option<Progress> = document.and_then(|(_, bytes)| serde_json::from_slice(&bytes).ok());
    Ok(progress.is_some_and(|it| it.has_done(Step::Connect(place))))
}

pub(crate) fn signed<T>(message: T) -> Request<T> {
    Author::configuration().attach_to(Request::new(message))
}

const DOCUMENT: &str = "deployment";
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(keys: &str) -> Policy {
        config::parse_policies(&format!("policies: {{shop: {{mode: automatic, {keys}}}}}")).unwrap().0.remove(0)
    }

    #[test]
    fn an_upgrade_applies_no_policy_again_but_an_edit_does() {
        let done = Step::SetPolicy(&policy("durability: local")).key();
        let of_release_0_5: Progress =
            serde_json::from_value(serde_json::json!({"is_joining": false, "done": [done]})).unwrap();
        let of_this_release = Progress { has_synchronous_default: true, ..of_release_0_5.clone() };
        let done_steps = |progress: &Progress| {
            ["", "durability: local", "durability: remote"]
                .map(|keys| progress.has_done(Step::SetPolicy(&policy(keys))))
        };
        assert_eq!(done_steps(&of_release_0_5), [true, true, false]);
        assert_eq!(done_steps(&of_this_release), [false, true, false]);
    }
}
