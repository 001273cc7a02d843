//! `meridian.shares.v1.ShareService`: namespaces that are active in several clusters.
//!
//! Each cluster reports the `workload` of its share. From that, the others learn when it needs their workers and how
//! to divide the `rates`, and a `canary` gets its `verdict`.

mod canary;
mod rates;
mod temporary;
mod verdict;
mod workload;

use documents::document::Documents;
use proto::{
    grpc::Reply,
    meridian::{
        failover::v1::HandOverRequest,
        shares::v1::{
            AbortCanaryRequest, Canary, CoalesceRequest, ForceMoveRequest, GetPlacementRequest, GetWorkloadRequest,
            Placement, StartCanaryRequest, Workload, share_service_server::ShareService,
        },
    },
};
use quorum_driver::Author;
use replicator::{
    namespace::{Force, Namespace, moves},
    version::ClusterName,
};
use tonic::{Request, Response, Status};

use crate::{Failovers, splitting::parse_ids};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Shares {
    /// Carries out single moves.
    pub failovers: Failovers,
    /// The records of canaries, temporary moves and failovers.
    pub documents: Documents,
}

impl Shares {
    /// Starts lending polls to other clusters, and carrying out the canaries whose source this one is.
    pub async fn start(&self) {
        self.start_lending().await;
        (self.failovers.driver.spawn)(Box::pin(self.clone().run_canaries()));
        (self.failovers.driver.spawn)(Box::pin(self.clone().end_temporary_moves()));
    }

    /// The service for the other hosts of the cluster, which get only this one's workload.
    #[must_use]
    pub fn of_this_host(&self) -> Self {
        Self { failovers: Failovers { hosts: None, ..self.failovers.clone() }, ..self.clone() }
    }

    fn here(&self) -> ClusterName {
        self.failovers.driver.metadata.clusters().own().name.clone()
    }

    /// Runs a handover to its end. Returns why the IDs have not moved.
    async fn run_handover(&self, author: Author, request: HandOverRequest) -> Result<(), String> {
        let begun = self.failovers.begin_handover(&author, request).await;
        let mut handover = begun.map_err(|status| status.message().to_owned())?;
        handover.end().await.map(drop).map_err(|not_moved| not_moved.to_string())
    }

    fn canary(&self, namespace: &str) -> Option<Canary> {
        self.documents.canaries.get().by_namespace.get(namespace).cloned()
    }

    /// Fails if this cluster's copy of the quorum's log marks some IDs as lost. A new version would resume their workflows
    /// from the backup, although no operator has accepted that loss.
    fn check_none_lost(&self, name: &str) -> Result<(), Status> {
        let (namespace, decisions) = (self.failovers.resolve(name)?, self.failovers.driver.quorum.decisions());
        let mut shares = decisions.namespaces.get(&namespace.id).into_iter().flat_map(|it| it.shares.values());
        match shares.find(|share| !share.lost.is_empty()) {
            Some(share) => Err(Status::failed_precondition(format!(
                "in namespace {name}, the workflows of {} wait for an operator, because cluster {} was restored from a \
                 backup: `meridian doctor` shows how to resume them",
                share.lost, share.cluster
            ))),
            None => Ok(()),
        }
    }

    fn describe(&self, namespace: &Namespace) -> Response<Placement> {
        Response::new(Placement { entries: namespace.placement.to_entries(), canary: self.canary(&namespace.name) })
    }
}

impl ShareService for Shares {
    fn get_placement(&self, request: Request<GetPlacementRequest>) -> Reply<'_, Placement> {
        Box::pin(async move { self.failovers.resolve(&request.get_ref().namespace).map(|it| self.describe(&it)) })
    }

    fn force_move(&self, request: Request<ForceMoveRequest>) -> Reply<'_, Placement> {
        Box::pin(async move {
            let (author, purpose) = (Author::of(&request), request.get_ref().purpose());
            let force = frontend::requested_force(request.metadata())?.unwrap_or(Force::IfTargetIsHeard);
            let ForceMoveRequest { namespace, to_cluster, ids, .. } = request.into_inner();
            let moved =
                self.failovers.force_move(&namespace, &parse_ids(&ids)?, &to_cluster, (&author, purpose), force).await;
            moved.map(|it| self.describe(&it))
        })
    }

    fn coalesce(&self, request: Request<CoalesceRequest>) -> Reply<'_, Placement> {
        Box::pin(async move {
            let (namespaces, quorum) = (self.failovers.driver.metadata.namespaces(), &self.failovers.driver.quorum);
            let (author, name) = (Author::of(&request), request.into_inner().namespace);
            self.check_none_lost(&name)?;
            let namespace = self.failovers.resolve(&name)?;
            if !quorum.decides_changes(namespace.id) {
                return namespaces
                    .change(name, |old, now, _| moves::coalesce(old, now))
                    .await
                    .map(|it| self.describe(&it));
            }
            namespaces.preview(|now, _| moves::coalesce(&namespace, now))?;
            quorum.coalesce(namespace.id, author.as_str()).await?;
            self.failovers.until_recorded(namespace).await.map(|it| self.describe(&it))
        })
    }

    fn start_canary(&self, request: Request<StartCanaryRequest>) -> Reply<'_, Canary> {
        Box::pin(async move { self.begin_canary(Author::of(&request), request.into_inner()).await.map(Response::new) })
    }

    fn abort_canary(&self, request: Request<AbortCanaryRequest>) -> Reply<'_, Canary> {
        Box::pin(async move { self.abort(&request.get_ref().namespace).await.map(Response::new) })
    }

    fn get_workload(&self, request: Request<GetWorkloadRequest>) -> Reply<'_, Workload> {
        Box::pin(async move { self.own_workload(request.into_inner()).await.map(Response::new) })
    }
}
