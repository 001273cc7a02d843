//! `meridian.membership.v1.MembershipService`: the processes of a cluster, and the shards that each owns.

use std::time::Duration;

use config::Service;
use host_calls::HostCallError;
use membership::{Member, Membership, Presence, View};
use proto::{
    grpc::Reply,
    meridian::membership::v1::{
        ListMembersRequest, ListMembersResponse, ListShardsRequest, ListShardsResponse, MemberInfo, SetDrainingRequest,
        SetDrainingResponse, ShardInfo, membership_service_client::MembershipServiceClient,
        membership_service_server::MembershipService,
    },
};
use replicator::ids::ShardId;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::AllShards;

/// How long shards may take to stop, or to move to other hosts. They only complete their in-flight writes.
pub const SHARD_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Implements the service.
#[derive(Clone)]
pub struct Members {
    /// The processes of the cluster.
    pub membership: Membership,
    /// The shards of all hosts.
    pub shards: AllShards,
}

impl MembershipService for Members {
    fn list_members(&self, _: Request<ListMembersRequest>) -> Reply<'_, ListMembersResponse> {
        Box::pin(async move {
            let view = self.membership.view();
            Ok(Response::new(ListMembersResponse { members: view.all().map(|member| info(&view, member)).collect() }))
        })
    }

    fn list_shards(&self, _: Request<ListShardsRequest>) -> Reply<'_, ListShardsResponse> {
        Box::pin(async move {
            let owner = |shard| match &self.shards.hosts {
                None => Some(self.membership.view().me().clone()),
                Some(hosts) => hosts.member_of_shard(shard),
            };
            let shard = |shard| {
                let (address, host) = owner(shard).map(|owner| (owner.address, owner.host)).unwrap_or_default();
                ShardInfo { shard_id: shard.0, address, host }
            };
            let shards = (1..=self.shards.local.shard_count()).map(ShardId).map(shard).collect();
            Ok(Response::new(ListShardsResponse { shards }))
        })
    }

    fn set_draining(&self, request: Request<SetDrainingRequest>) -> Reply<'_, SetDrainingResponse> {
        Box::pin(async move {
            let SetDrainingRequest { process, is_draining } = request.into_inner();
            let view = self.membership.view();
            let member = find(&view, &process)?;
            let Some(hosts) = &self.shards.hosts else {
                let why =
                    if is_draining { "no other could take over its work" } else { "it already does all the work" };
                return Err(Status::failed_precondition(format!("the cluster has one process, and {why}")));
            };
            let Some(host) = hosts.all_others().into_iter().find(|host| host.member().id == member.id) else {
                return self.set_draining_here(is_draining).await.map(Response::new);
            };
            // Name the process by id: if it is restarting, it counts as a different process.
            let request = SetDrainingRequest { process: member.id.to_string(), is_draining };
            let mut client = MembershipServiceClient::new(host.channel());
            host.await_response(client.set_draining(request)).await.map_err(|error| match error {
                HostCallError::Refused(status) => status,
                error => Status::unavailable(format!("the process does not respond ({error})")),
            })
        })
    }
}

impl Members {
    /// Drains this process of its shards and task queues, or returns it to service.
    async fn set_draining_here(&self, is_draining: bool) -> Result<SetDrainingResponse, Status> {
        if is_draining && let Some(service) = irreplaceable(&self.membership.view()) {
            let service = service.as_str();
            let why = format!("no other process runs {service}, so none could take over this one's work");
            return Err(Status::failed_precondition(why));
        }
        if !is_draining && self.membership.view().me().presence == Presence::Leaving {
            return Err(Status::failed_precondition("the process is stopping and cannot return to service"));
        }
        let presence = if is_draining { Presence::Draining } else { Presence::Active };
        self.membership.set_presence(presence).await;
        if is_draining {
            let all: Vec<_> = (1..=self.shards.local.shard_count()).map(ShardId).collect();
            if timeout(SHARD_RELEASE_TIMEOUT, self.shards.local.released(&all)).await.is_err() {
                tracing::warn!("timed out waiting for shards to be released");
            }
        }
        let view = self.membership.view();
        let shard_ids = self.shards.local.held().into_iter().map(|shard| shard.0).collect();
        Ok(SetDrainingResponse { member: Some(info(&view, view.me())), shard_ids })
    }
}

/// The process that an operator specifies by address, id or host name.
fn find<'v>(view: &'v View, named: &str) -> Result<&'v Member, Status> {
    if named.is_empty() {
        return Err(Status::invalid_argument("process is missing"));
    }
    if let Some(member) = view.all().find(|member| member.address == named || member.id.to_string() == named) {
        return Ok(member);
    }
    let of_name: Vec<_> = view.all().filter(|member| member.host == named).collect();
    match of_name[..] {
        [member] => Ok(member),
        [] => Err(Status::not_found(format!("no process has the host name, address or id {named:?}"))),
        _ => {
            let addresses: Vec<_> = of_name.iter().map(|member| member.address.as_str()).collect();
            let several = format!("there are several processes on {named}: name one of {}", addresses.join(", "));
            Err(Status::invalid_argument(several))
        }
    }
}

/// A service whose work no other process could take over.
fn irreplaceable(view: &View) -> Option<Service> {
    let me = view.me();
    let is_alone = |service: &Service| {
        me.services.contains(*service)
            && !view.members(*service).any(|member| member.id != me.id && !member.is_draining())
    };
    [Service::History, Service::Matching].into_iter().find(is_alone)
}

fn info(view: &View, member: &Member) -> MemberInfo {
    MemberInfo {
        id: member.id.to_string(),
        host: member.host.clone(),
        address: member.address.clone(),
        services: member.services.iter().map(Service::as_str).map(str::to_owned).collect(),
        started: Some(member.started.into()),
        is_draining: member.is_draining(),
        is_me: member.address == view.me().address,
    }
}
