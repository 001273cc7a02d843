//! Changes of a governed namespace that operators plan: its list of clusters, one version for all its IDs, and the end of a
//! temporary move. Each is first an entry of the log, and the namespace's record follows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use metadata::Namespaces;
use proto::temporal::api::{
    replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
    workflowservice::v1::UpdateNamespaceRequest,
};
use quorum::{Action, ClusterList, Decisions, Governed, SetClusters, SetSyncReplica, Share};
use replicator::{
    ids::NamespaceId,
    namespace::{Namespace, update::update},
    version::ClusterName,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::Quorum;

impl Quorum {
    /// Whether the planned changes of a namespace go through the log. They do not while a cluster serves without a lease: during a
    /// pause, and after a failover without the quorum. The log then learns of them from the record.
    pub fn decides_changes(&self, namespace: NamespaceId) -> bool {
        let decisions = self.decisions();
        decisions.named(&self.cluster).is_some()
            && decisions.namespaces.get(&namespace).is_some_and(|it| decisions.is_leased(it))
            && !self.is_forced(namespace)
    }

    /// Has the log take a namespace's new list of clusters. Returns when no cluster outside the list is a synchronous replica, so
    /// that the record may follow.
    ///
    /// # Errors
    ///
    /// The quorum's refusal, or that it has no majority.
    pub async fn set_clusters(
        &self,
        record: &Namespace,
        names: Vec<ClusterName>,
        requester: &str,
    ) -> Result<(), Status> {
        if !self.decides_changes(record.id) {
            return Ok(());
        }
        let clusters = ClusterList { names, config_version: record.config_version };
        let action = Action::SetClusters(SetClusters { namespace: record.id, clusters, is_recorded: false });
        if let Err(status) = self.propose(requester, "", action, false).await {
            return Err(self.with_way_out(status).await);
        }
        self.release_unlisted_replicas(record.id, requester).await
    }

    /// Has the log give all workflow IDs of a namespace its highest version.
    ///
    /// # Errors
    ///
    /// As [`Self::set_clusters`].
    pub async fn coalesce(&self, namespace: NamespaceId, requester: &str) -> Result<(), Status> {
        let revision = self.decisions().namespaces.get(&namespace).map_or(0, |it| it.home().revision);
        match self.propose(requester, "", Action::Coalesce { namespace, revision }, false).await {
            Ok(()) => Ok(()),
            Err(status) => Err(self.with_way_out(status).await),
        }
    }

    /// Has the log forget that some IDs of a namespace have moved only for a while, if it knows of any.
    ///
    /// # Errors
    ///
    /// If the quorum has no majority.
    pub async fn end_temporary_move(&self, namespace: NamespaceId, requester: &str) -> Result<(), Status> {
        let decisions = self.decisions();
        let has_moved_ids = decisions.namespaces.get(&namespace).is_some_and(|it| !it.temporary.is_empty());
        if !has_moved_ids || decisions.named(&self.cluster).is_none() {
            return Ok(());
        }
        self.propose(requester, "", Action::Place(namespace), false).await
    }

    async fn with_way_out(&self, refusal: Status) -> Status {
        if self.describe().await.is_ok_and(|it| it.leader.is_empty()) {
            return Status::new(refusal.code(), format!("{}. {WAY_OUT}", refusal.message()));
        }
        refusal
    }

    /// Waits briefly while another cluster can replace a replica that leaves, because then no write is unprotected.
    async fn release_unlisted_replicas(&self, id: NamespaceId, requester: &str) -> Result<(), Status> {
        let has_successor = |(governed, share): (&Governed, &Share)| {
            governed.policy.order.iter().any(|it| governed.lists(it) && *it != share.cluster)
        };
        let mut lease_state = self.watch();
        let replaced = lease_state.wait_for(|state| !with_unlisted_replica(&state.decisions, id).any(has_successor));
        _ = timeout(REPLACEMENT_TIMEOUT, replaced).await;
        let mut refusals = 0;
        loop {
            let next = with_unlisted_replica(&self.decisions(), id).next().map(|(_, it)| SetSyncReplica::none(id, it));
            let Some(drop_replica) = next else { return Ok(()) };
            let dropped =
                self.propose(requester, "it has left the namespace", Action::SetSyncReplica(drop_replica), false);
            // The share's own cluster may have changed the replica at the same time.
            if let Err(status) = dropped.await {
                refusals += 1;
                if refusals == MAX_REFUSALS {
                    return Err(status);
                }
            }
        }
    }

    /// Brings the lists in the log and in the records together, in the namespaces that are active here. They differ if a call was
    /// interrupted after its entry, or has bypassed the log. Runs for as long as the process does.
    pub async fn reconcile_cluster_lists(self, namespaces: Namespaces) {
        let (mut lease_state, mut differing) = (self.watch(), BTreeMap::new());
        while lease_state.wait_for(|state| !state.decisions.namespaces.is_empty()).await.is_ok() {
            let (decisions, before) = (self.decisions(), std::mem::take(&mut differing));
            let is_here = |it: &Governed| it.home().cluster == self.cluster && self.local_member().is_ok();
            for (id, governed) in
                decisions.namespaces.iter().filter(|(id, it)| is_here(it) && self.decides_changes(**id))
            {
                let Some(record) = namespaces.get_by_id(*id).filter(|it| !it.is_removed()) else { continue };
                let has_list =
                    |list: &ClusterList| BTreeSet::from_iter(&list.names) == BTreeSet::from_iter(&record.clusters);
                if governed.clusters.as_ref().is_some_and(has_list)
                    && with_unlisted_replica(&decisions, *id).count() == 0
                {
                    continue;
                }
                // Every change makes them differ for a moment.
                let state = (governed.clusters.clone(), record.config_version);
                if (governed.clusters.is_none() || before.get(id) == Some(&state))
                    && let Err(status) = self.reconcile(&namespaces, &record, governed.clusters.as_ref()).await
                {
                    tracing::debug!(
                        namespace = record.name,
                        status = status.message(),
                        "cannot settle the list of clusters yet"
                    );
                }
                differing.insert(*id, state);
            }
            sleep(RECONCILE_INTERVAL).await;
        }
    }

    async fn reconcile(
        &self,
        namespaces: &Namespaces,
        record: &Namespace,
        logged: Option<&ClusterList>,
    ) -> Result<(), Status> {
        let here = self.cluster.as_str();
        if let Some(list) = logged.filter(|list| record.config_version <= list.config_version) {
            self.release_unlisted_replicas(record.id, here).await?;
            let request = update_of(record, list);
            match namespaces.change(record.name.clone(), move |old, now, all| update(old, &request, now, all)).await {
                // The list names a cluster that is no longer connected.
                Err(status) if status.code() == Code::InvalidArgument => {}
                result => return result.map(drop),
            }
        }
        // The record counts as newer than the entry, and so does every later one.
        let clusters = ClusterList { names: record.clusters.clone(), config_version: record.config_version - 1 };
        let action = Action::SetClusters(SetClusters { namespace: record.id, clusters, is_recorded: true });
        self.propose(here, "", action, false).await?;
        self.release_unlisted_replicas(record.id, here).await
    }
}

/// The shares whose synchronous replica is not in the log's list of clusters.
fn with_unlisted_replica(decisions: &Decisions, id: NamespaceId) -> impl Iterator<Item = (&Governed, &Share)> {
    let shares =
        decisions.namespaces.get(&id).into_iter().flat_map(|it| it.shares.values().map(move |share| (it, share)));
    shares.filter(|(governed, share)| share.sync_replica.as_ref().is_some_and(|replica| !governed.lists(replica)))
}

fn update_of(record: &Namespace, list: &ClusterList) -> UpdateNamespaceRequest {
    let cluster =
        |name: &ClusterName| ClusterReplicationConfig { cluster_name: name.to_string(), ..Default::default() };
    let config =
        NamespaceReplicationConfig { clusters: list.names.iter().map(cluster).collect(), ..Default::default() };
    UpdateNamespaceRequest { namespace: record.name.clone(), replication_config: Some(config), ..Default::default() }
}

const WAY_OUT: &str = "Bring its members back, or run `meridian quorum rebuild` if they are lost for good";

/// A healthy standby enters the in-sync set within a few health checks.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(4);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_REFUSALS: u32 = 3;
