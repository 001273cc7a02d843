//! `meridian.lifecycle.v1.LifecycleService`: finalizes upgrades, and retires peers.

use membership::Member;
use metadata::Parting;
use proto::{
    grpc::Reply,
    meridian::lifecycle::v1::{
        FinalizeUpgradeRequest, GetUpgradeRequest, ProcessRelease, RetireClusterRequest, RetireClusterResponse,
        UpgradeStatus, lifecycle_service_server::LifecycleService,
    },
};
use tonic::{Request, Response, Status};

use super::{Upgrades, unavailable};

impl LifecycleService for Upgrades {
    fn get_upgrade(&self, _: Request<GetUpgradeRequest>) -> Reply<'_, UpgradeStatus> {
        Box::pin(async move { self.status().await.map(Response::new) })
    }

    fn finalize_upgrade(&self, _: Request<FinalizeUpgradeRequest>) -> Reply<'_, UpgradeStatus> {
        Box::pin(async move {
            self.finalize().await?;
            self.status().await.map(Response::new)
        })
    }

    fn retire_cluster(&self, request: Request<RetireClusterRequest>) -> Reply<'_, RetireClusterResponse> {
        Box::pin(async move {
            let name = request.into_inner().cluster_name;
            if name.is_empty() {
                return Err(Status::invalid_argument("cluster_name is missing"));
            }
            self.metadata.remove_peer(name, Parting::Retired).await?;
            Ok(Response::new(RetireClusterResponse {}))
        })
    }
}

impl Upgrades {
    async fn status(&self) -> Result<UpgradeStatus, Status> {
        let (_, upgrade) = self.refresh().await.map_err(unavailable)?;
        let process = |Member { address, host, release, .. }| ProcessRelease {
            address,
            host,
            release: release.version.into(),
            format: release.format,
        };
        let processes = self.membership.possibly_running().await.map_err(unavailable)?;
        Ok(UpgradeStatus {
            format: upgrade.format,
            finalized_by: upgrade.release,
            processes: processes.into_iter().map(process).collect(),
        })
    }
}
