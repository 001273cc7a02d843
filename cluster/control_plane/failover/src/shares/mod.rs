//! `meridian.shares.v1.ShareService`: namespaces that are active in several clusters.
//!
//! Each cluster reports the `workload` of its share. From that, the others learn when it needs their workers, and a
//! `canary` gets its `verdict`.

mod canary;
mod verdict;
mod workload;

use documents::document::Document;
use proto::{
    grpc::Reply,
    meridian::shares::v1::{
        AbortCanaryRequest, Canaries, Canary, CoalesceRequest, ForceMoveRequest, GetPlacementRequest,
        GetWorkloadRequest, Placement, StartCanaryRequest, Workload, share_service_server::ShareService,
    },
};
use quorum_driver::Author;
use replicator::namespace::{Namespace, moves};
use tonic::{Request, Response, Status};

use crate::{Failovers, splitting::parse_ids};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Shares {
    /// Carries out single moves.
    pub failovers: Failovers,
    /// The latest canary of each namespace.
    pub canaries: Document<Canaries>,
}

impl Shares {
    /// Starts lending polls to other clusters, and carrying out the canaries whose source this one is.
    pub async fn start(&self) {
        self.start_lending().await;
        (self.failovers.driver.spawn)(Box::pin(self.clone().run_canaries()));
    }

    /// The service for the other hosts of the cluster, which get only this one's workload.
    #[must_use]
    pub fn of_this_host(&self) -> Self {
        Self { failovers: Failovers { hosts: None, ..self.failovers.clone() }, ..self.clone() }
    }

    fn canary(&self, namespace: &str) -> Option<Canary> {
        self.canaries.get().by_namespace.get(namespace).cloned()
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
            let (author, ForceMoveRequest { namespace, to_cluster, ids }) =
                (Author::of(&request), request.into_inner());
            self.failovers
                .force_move(&namespace, &parse_ids(&ids)?, &to_cluster, &author)
                .await
                .map(|it| self.describe(&it))
        })
    }

    fn coalesce(&self, request: Request<CoalesceRequest>) -> Reply<'_, Placement> {
        Box::pin(async move {
            let (namespaces, name) = (self.failovers.driver.metadata.namespaces(), request.into_inner().namespace);
            self.check_none_lost(&name)?;
            namespaces.change(name, |old, now, _| moves::coalesce(old, now)).await.map(|it| self.describe(&it))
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
