//! What a move of only some workflow IDs needs beyond the failover of a whole namespace.

use std::sync::Arc;

use proto::meridian::{
    failover::v1::{AbortHandoverRequest, AbortHandoverResponse, failover_service_client::FailoverServiceClient},
    placement::v1::{IdRange, Purpose},
};
use quorum_driver::{Author, FailoverKind};
use replicator::{
    namespace::{Force, GroupMembership, Namespace, moves},
    placement::IdSet,
    version::ClusterName,
};
use tonic::{Response, Status};

use crate::{Failovers, Hops, forwarded};

impl Failovers {
    /// The selected IDs that are not in the target yet, or else all selected ones, with the namespace as they see it.
    pub(crate) fn resolve_move(
        &self,
        name: &str,
        ids: &[IdRange],
        to: &str,
    ) -> Result<(Arc<Namespace>, IdSet), Status> {
        let (namespace, selected) = (self.resolve(name)?, parse_ids(ids)?);
        let ids = Some(selected.without(&namespace.placement.share_of(&to.into())))
            .filter(|it| !it.is_empty())
            .unwrap_or(selected);
        if 1 < namespace.placement.clusters_of(&ids).len() {
            return Err(Status::failed_precondition(format!(
                "ids: they are active in several clusters; `meridian failover` moves the shares of {name} one by one"
            )));
        }
        Ok((Arc::new(namespace.view_of(&ids)), ids))
    }

    /// Checks that a namespace may be split, if a move of these IDs would do that.
    pub(crate) async fn check_split(&self, name: &str, ids: &IdSet, to: &str) -> Result<(), Status> {
        let (namespace, view) = (self.resolve(name)?, self.driver.metadata.clusters().view());
        if ids.is_all() {
            return Ok(());
        }
        moves::check(&namespace, ids, &to.into(), &view.federation.topology)
            .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        let refuse = |why| Err(Status::failed_precondition(format!("namespace {name} cannot be split: {why}")));
        if let Some(obstacle) = self.split_obstacle(&namespace).filter(|_| !namespace.placement.is_split()) {
            return refuse(obstacle);
        }
        // No cluster joins while the map has several entries, so the members are asked only before it gets them.
        let is_first = namespace.placement.as_uniform().is_some();
        for peer in Vec::from_iter(namespace.members().filter(|it| is_first && *it != view.current())) {
            match self.driver.inspector().query(&namespace, peer).await {
                Ok(readiness) if readiness.supports_shares => {}
                Ok(_) => {
                    return refuse(format!(
                        "cluster {peer} does not forward all calls, or has the namespace in a group"
                    ));
                }
                Err(status) => {
                    return refuse(format!("cluster {peer} cannot say whether it supports that: {}", status.message()));
                }
            }
        }
        Ok(())
    }

    /// What this cluster has against a split, as a clause.
    pub(crate) fn split_obstacle(&self, namespace: &Namespace) -> Option<String> {
        if let Some(GroupMembership { group, .. }) = GroupMembership::of(&namespace.data) {
            return Some(format!("it belongs to group {group}, which moves as a whole"));
        }
        let here = &self.driver.metadata.clusters().own().name;
        (!self.driver.forwards_polls)
            .then(|| format!("cluster {here} needs the dcRedirectionPolicy all-apis-forwarding"))
    }

    /// Makes a cluster active for some IDs, without asking the clusters that have them.
    pub(crate) async fn force_move(
        &self,
        name: &str,
        ids: &IdSet,
        to: &str,
        (author, purpose): (&Author, Purpose),
        force: Force,
    ) -> Result<Arc<Namespace>, Status> {
        self.check_split(name, ids, to).await?;
        let (namespace, to, ids) = (self.resolve(name)?, ClusterName::from(to), ids.clone());
        let (namespaces, quorum) = (self.driver.metadata.namespaces(), &self.driver.quorum);
        self.driver.metadata.check_name(&namespace, &to).await?;
        self.check_target(name, &to, force).await?;
        tracing::info!(namespace = name, %ids, %to, "moving workflows by force");
        if !quorum.controls_failover(namespace.id) {
            let moving = ids.clone();
            let moved =
                namespaces.change(name.into(), move |old, now, all| moves::force(old, &moving, &to, now, all)).await?;
            namespaces.report_forced(&namespace, &moved, &ids, Some(author.as_str().into()));
            return Ok(moved);
        }
        quorum.fail_over((&namespace, &ids), &to, (author.as_str(), purpose), FailoverKind::Forced).await?;
        self.until_recorded(namespace).await
    }

    /// Waits until a namespace's record has all that the quorum has decided about its placement.
    pub(crate) async fn until_recorded(&self, mut namespace: Arc<Namespace>) -> Result<Arc<Namespace>, Status> {
        let (namespaces, name) = (self.driver.metadata.namespaces(), namespace.name.clone());
        let decided = self.driver.quorum.decisions().namespaces.get(&namespace.id).map(|it| it.placement.clone());
        while decided.as_ref().is_some_and(|decided| !namespace.placement.covers(decided)) {
            let changed = namespaces.changed(&namespace).await;
            namespace = changed.ok_or_else(|| Status::not_found(format!("namespace {name} no longer exists")))?;
        }
        Ok(namespace)
    }

    /// Aborts a handover of a split namespace that this cluster does not drive.
    pub(crate) async fn abort_in_other_shares(
        &self,
        namespace: &Namespace,
        hops: Hops,
    ) -> Result<Response<AbortHandoverResponse>, Status> {
        let (view, name) = (self.driver.metadata.clusters().view(), &namespace.name);
        let mut result = Err(Status::failed_precondition(format!("namespace {name} is not being handed over")));
        for peer in
            Vec::from_iter(namespace.active_clusters().filter(|_| !hops.from_peer).filter_map(|it| view.peers.get(it)))
        {
            if result.is_err() {
                let request = forwarded(AbortHandoverRequest { namespace: name.clone() });
                result = FailoverServiceClient::new(peer.channel.clone()).abort_handover(request).await;
            }
        }
        result
    }
}

/// The workflow IDs that a request selects.
pub(crate) fn parse_ids(ids: &[IdRange]) -> Result<IdSet, Status> {
    match IdSet::from_wire(ids) {
        None => Err(Status::invalid_argument("ids: the ranges must be sorted, and cover every prefix from bucket 0")),
        Some(ids) if ids.is_empty() => Err(Status::invalid_argument("ids: no workflow ID is included")),
        Some(ids) => Ok(ids),
    }
}
