//! `meridian.internal.v1.MemberHostService`: calls between the host that runs the member and the other hosts.

use std::{sync::Arc, time::Duration};

use history::History;
use proto::{
    grpc::Reply,
    meridian::internal::v1::{
        GetHealthRequest, GetHealthResponse, ProposeRequest, ProposeResponse, RenewLeaseRequest, RenewLeaseResponse,
        ReportRemovalRequest, ReportRemovalResponse, member_host_service_server::MemberHostService,
    },
};
use quorum::{Command, Confirmation};
use replicator::{ids::NamespaceId, placement::VersionMap};
use store::Store;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::{
    Quorum, health,
    local_member::{Event, LocalMember},
};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct MemberHost {
    /// This cluster's member of the quorum.
    pub quorum: Quorum,
    /// The shards of this host.
    pub history: History,
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
}

/// Gives a host a new copy of the lease state: at once if it has something to confirm, otherwise after the next change or
/// a short wait.
pub(super) async fn renew(member: &LocalMember, request: &RenewLeaseRequest) -> Result<RenewLeaseResponse, Status> {
    let host = Uuid::parse_str(&request.host_id).map_err(|_| Status::invalid_argument("host_id is not a UUID"))?;
    let RenewLeaseRequest { member_incarnation, sequence, decisions_index, .. } = *request;
    let known = Confirmation { member_incarnation, sequence, decisions_index };
    let renew = || member.call(|reply| Event::Renew(host.as_u128(), known, reply));
    let mut changes = member.lease_state.clone();
    changes.mark_unchanged();
    let response = renew().await?;
    if response.decisions.is_some() || response.sequence != sequence {
        return Ok(response);
    }
    let _ = timeout(HEARTBEAT_INTERVAL, changes.changed()).await;
    renew().await
}

impl MemberHostService for MemberHost {
    fn renew_lease(&self, request: Request<RenewLeaseRequest>) -> Reply<'_, RenewLeaseResponse> {
        Box::pin(async move { renew(&self.quorum.local_member()?, request.get_ref()).await.map(Response::new) })
    }

    fn propose(&self, request: Request<ProposeRequest>) -> Reply<'_, ProposeResponse> {
        Box::pin(async move {
            let ProposeRequest { command, has_stepped_down } = request.into_inner();
            let command = command.ok_or_else(|| Status::invalid_argument("command is missing"))?;
            let Command { requester, reason, action, .. } =
                Command::try_from(&command).map_err(|malformed| Status::invalid_argument(malformed.to_string()))?;
            let index = self.quorum.local_member()?.propose(requester, reason, action, has_stepped_down).await?;
            Ok(Response::new(ProposeResponse { index }))
        })
    }

    fn report_removal(&self, _: Request<ReportRemovalRequest>) -> Reply<'_, ReportRemovalResponse> {
        Box::pin(async move {
            self.quorum.local_member()?.send(Event::Removed);
            Ok(Response::new(ReportRemovalResponse {}))
        })
    }

    fn get_health(&self, request: Request<GetHealthRequest>) -> Reply<'_, GetHealthResponse> {
        Box::pin(async move {
            let GetHealthRequest { namespace_ids, in_sync_versions, in_sync_version_maps } = request.into_inner();
            let in_sync_at = |id| {
                let entries = in_sync_version_maps.get(id).map_or(&[][..], |map| &map.entries);
                in_sync_versions.get(id).map(|lowest| VersionMap::from_wire(*lowest, entries))
            };
            let namespaces =
                namespace_ids.iter().map(|id| NamespaceId::parse(id).map(|parsed| (parsed, in_sync_at(id))));
            let namespaces = namespaces.collect::<Result<Vec<_>, _>>();
            let namespaces =
                namespaces.map_err(|_| Status::invalid_argument("namespace_ids has an entry that is not a UUID"))?;
            Ok(Response::new(health::of_host(&self.history, &*self.store, &namespaces).await))
        })
    }
}
/// How often the claim is rewritten, and how long a renewal waits for a change.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);
