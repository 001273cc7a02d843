//! What a failover moves, and the requests that ask for it.

use proto::{
    meridian::{
        failover::v1::HandOverRequest,
        placement::v1::Purpose,
        shares::v1::{self as shares, ForceMoveRequest},
    },
    temporal::api::{replication::v1::NamespaceReplicationConfig, workflowservice::v1::UpdateNamespaceRequest},
};
use replicator_types::placement::{IdSet, Placement};
use tonic::Status;

/// Workflow IDs of a namespace that are to become active in a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// The name of the namespace.
    pub namespace: String,
    /// The workflow IDs.
    pub ids: IdSet,
    /// The name of the target cluster.
    pub to: String,
    /// Whether the IDs are meant to come back, as in a drill.
    pub purpose: Purpose,
}

/// The call that forces a move.
#[derive(Clone, Debug, PartialEq)]
pub enum ForcedCall {
    /// Temporal's own failover, which a Temporal cluster understands too. Meridian forces it only with a mark.
    WholeNamespace(Box<UpdateNamespaceRequest>),
    /// The move of only some IDs.
    SomeIds(ForceMoveRequest),
}

impl Move {
    /// A move that is meant to last.
    #[must_use]
    pub fn new(namespace: &str, ids: &IdSet, to: &str) -> Self {
        Self { namespace: namespace.into(), ids: ids.clone(), to: to.into(), purpose: Purpose::default() }
    }

    /// The request for a graceful move, with the server's default limits.
    #[must_use]
    pub fn handover_request(&self) -> HandOverRequest {
        HandOverRequest {
            namespace: self.namespace.clone(),
            to_cluster: self.to.clone(),
            ids: self.ids.to_wire(),
            purpose: self.purpose.into(),
            ..HandOverRequest::default()
        }
    }

    /// The call that makes the move without the cooperation of the active cluster.
    #[must_use]
    pub fn forced_call(&self) -> ForcedCall {
        let namespace = self.namespace.clone();
        if !self.ids.is_all() {
            let request = ForceMoveRequest {
                namespace,
                to_cluster: self.to.clone(),
                ids: self.ids.to_wire(),
                purpose: self.purpose.into(),
            };
            return ForcedCall::SomeIds(request);
        }
        let config = NamespaceReplicationConfig { active_cluster_name: self.to.clone(), ..Default::default() };
        let request = UpdateNamespaceRequest { namespace, replication_config: Some(config), ..Default::default() };
        ForcedCall::WholeNamespace(Box::new(request))
    }

    /// Divides the move by the clusters in which its IDs are active, because one cluster drives each handover. Returns each
    /// part with the name of that cluster. IDs that are in the target already are left out, unless all of them are.
    #[must_use]
    pub fn by_source(&self, placement: &Placement) -> Vec<(String, Self)> {
        let elsewhere = self.ids.without(&placement.share_of(&self.to.as_str().into()));
        let moving = if elsewhere.is_empty() { &self.ids } else { &elsewhere };
        placement.shares_of(moving).map(|(from, ids)| (from.to_string(), Self { ids, ..self.clone() })).collect()
    }
}

/// Reads a server's answer to where the IDs of a namespace are active.
///
/// # Errors
///
/// The entries do not cover every ID once.
pub fn parse_placement(response: &shares::Placement) -> Result<Placement, Status> {
    let first = response.entries.first();
    let placement = first.and_then(|it| Placement::from_wire(&it.cluster, it.version, &response.entries));
    placement.ok_or_else(|| Status::internal("the server's entries are malformed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_namespace_is_forced_by_temporals_call_which_changes_only_the_active_cluster() {
        let config = NamespaceReplicationConfig { active_cluster_name: "b".into(), ..Default::default() };
        let expected =
            UpdateNamespaceRequest { namespace: "shop".into(), replication_config: Some(config), ..Default::default() };
        assert_eq!(Move::new("shop", &IdSet::ALL, "b").forced_call(), ForcedCall::WholeNamespace(Box::new(expected)));
    }

    #[test]
    fn some_ids_are_forced_with_their_purpose() {
        let ids = IdSet::select("eu-", 100);
        let drill = Move { purpose: Purpose::Temporary, ..Move::new("shop", &ids, "b") };
        let ForcedCall::SomeIds(request) = drill.forced_call() else { panic!("all IDs would move") };
        assert_eq!((request.purpose(), request.ids.clone()), (Purpose::Temporary, ids.to_wire()));
    }
}
