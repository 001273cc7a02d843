//! The gRPC services for other members and for operators.

use std::{sync::Arc, time::Duration};

use host_calls::{Host, Hosts};
use metadata::Metadata;
use proto::{
    grpc::Reply,
    meridian::quorum::v1::{
        AddMemberRequest, AddMemberResponse, GetQuorumRequest, GetQuorumResponse, GreetRequest, GreetResponse,
        MemberStatus, RebuildRequest, RebuildResponse, RemoveMemberRequest, RemoveMemberResponse, SetPausedRequest,
        SetPausedResponse, SetPolicyRequest, SetPolicyResponse, TakeOverRequest, TakeOverResponse,
        TellCheckpointRequest, TellCheckpointResponse, TellRequest, TellResponse, Unprotected,
        member_service_client::MemberServiceClient, member_service_server::MemberService,
        quorum_service_client::QuorumServiceClient, quorum_service_server::QuorumService,
    },
};
use quorum::{Action, Peer, Policy, Rules, timing::TICK};
use replicator::command_line::CommandLine;
use replicator::{identity::Database, time::proto_duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

use crate::{
    Author, Location, Quorum,
    local_member::{Event, GroupView, LocalMember, outdated_clause},
    response_of, restore,
    rollback::RollbackDetector,
    transport::Transport,
};

/// Implements both services. Clones share all state.
#[derive(Clone)]
pub struct Service {
    /// This cluster's member of the quorum.
    pub quorum: Quorum,
    /// The connections to the other members.
    pub transport: Transport,
    /// Detects that the store has gone back in time.
    pub rollbacks: RollbackDetector,
    /// The namespaces and clusters; `None` for a witness.
    pub metadata: Option<Metadata>,
    /// The other hosts, if the cluster has several processes.
    pub hosts: Option<Hosts>,
    /// Whether the callers are those hosts, whose calls are not forwarded again.
    pub is_internal: bool,
}

/// The decisions and the members, as a member in this process sees them.
pub(super) async fn describe(member: &LocalMember) -> Result<GetQuorumResponse, Status> {
    let group_view = member.call(Event::Inspect).await?;
    let mut decisions = member.lease_state.borrow().decisions.clone();
    // The replicas that the log names get none of the writes of a cluster that serves without the quorum.
    for namespace in &group_view.unlogged {
        let governed = Arc::make_mut(&mut decisions).namespaces.get_mut(namespace);
        governed.into_iter().flat_map(|it| it.shares.values_mut()).for_each(|share| share.sync_replica = None);
    }
    let members = group_view.members.into_iter().map(|(id, is_voter, last_contact, fault)| {
        let name = decisions.members.get(&id).map_or_else(String::new, |peer| peer.name.to_string());
        let denial = group_view.denials.get(&name).cloned().unwrap_or_default();
        let refusal = group_view.outdated.iter().find(|peer| peer.name.as_str() == name).map(outdated_clause);
        MemberStatus {
            name,
            is_voter,
            heard: last_contact.map(proto_duration),
            trouble: refusal.or(fault).unwrap_or_default(),
            denial,
        }
    });
    let unprotected = group_view.unprotected.into_iter().map(|it| Unprotected {
        namespace: it.name,
        namespace_id: it.namespace.as_bytes().to_vec().into(),
        reason: it.reason,
        blocks_writes: it.blocks_writes,
        is_partial: !it.ids.is_all(),
        is_restored: it.is_restored,
        force_target: it.force_target.map(|name| name.to_string()).unwrap_or_default(),
    });
    Ok(GetQuorumResponse {
        unprotected: unprotected.collect(),
        group: group_view.group.id,
        lost_voters: group_view.lost_voters.iter().map(ToString::to_string).collect(),
        members: members.collect(),
        decisions: Some((&*decisions).into()),
        leader: group_view.leader.map(|leader| leader.name.to_string()).unwrap_or_default(),
        lease: group_view.lease.map(proto_duration),
        findings: group_view.findings,
        may_be_outdated: group_view.may_be_outdated,
    })
}

impl Service {
    pub(crate) async fn group_view(&self) -> Result<GroupView, Status> {
        self.quorum.local_member()?.call(Event::Inspect).await
    }

    /// The host to which a call for the member must be forwarded, if any.
    async fn member_host(&self) -> Result<Option<Host>, Status> {
        match self.quorum.locate().await? {
            Location::Elsewhere(host) if !self.is_internal => Ok(Some(host)),
            _ => Ok(None),
        }
    }

    /// The error for a new member that has not become a voter. It joins the group with the leader's first packet.
    async fn explain_learner(&self, learner: &Peer) -> Result<Status, Status> {
        let leader = self.group_view().await?.leader.ok_or_else(|| Status::unavailable("the quorum has no leader"))?;
        let is_reached =
            self.transport.greet(learner.name.as_str(), &learner.address).await.is_ok_and(|it| it.group != 0);
        let (from, to) = if is_reached { (learner, &leader) } else { (&leader, learner) };
        Ok(Status::failed_precondition(format!(
            "{} was added, but cannot vote: check the link from {} to {} at {}, and its TLS settings. It votes as soon as \
             that works",
            learner.name, from.name, to.name, to.address
        )))
    }

    pub(crate) fn metadata(&self) -> Result<&Metadata, Status> {
        self.metadata
            .as_ref()
            .ok_or_else(|| Status::failed_precondition("this is a witness: send the request to a cluster"))
    }
}

impl MemberService for Service {
    fn greet(&self, request: Request<GreetRequest>) -> Reply<'_, GreetResponse> {
        Box::pin(async move {
            if let Some(host) = self.member_host().await? {
                let mut client = MemberServiceClient::new(host.channel());
                return response_of(&host, client.greet(request.into_inner())).await.map(Response::new);
            }
            let group_view = self.group_view().await?;
            let lease_state = self.quorum.local_member()?.lease_state.borrow().clone();
            let GreetRequest { cluster, needs_decisions } = request.into_inner();
            let membership = restore::membership(&cluster, &group_view, &lease_state).into();
            let cluster_id = self.metadata.as_ref().map(|it| it.clusters().own().cluster_id.to_string());
            let decisions = group_view.backup.as_deref().unwrap_or(&group_view.decisions);
            Ok(Response::new(GreetResponse {
                member: Some((&group_view.me).into()),
                group: group_view.group.id,
                generation: group_view.group.generation,
                cluster_id: cluster_id.unwrap_or_default(),
                has_leader: group_view.leader.is_some(),
                denied_by: self.transport.denied_by(),
                decisions: needs_decisions.then(|| decisions.into()),
                membership,
                finalized_rules: Rules::NEWEST.0,
            }))
        })
    }

    fn tell_checkpoint(&self, request: Request<TellCheckpointRequest>) -> Reply<'_, TellCheckpointResponse> {
        Box::pin(async move { Ok(Response::new(self.rollbacks.respond(request).await)) })
    }

    fn tell(&self, request: Request<TellRequest>) -> Reply<'_, TellResponse> {
        Box::pin(async move {
            let location = self.quorum.location.borrow().clone();
            // Packets may be dropped; the sender retransmits them.
            match location {
                Some(Location::Here(member)) => member.send(Event::Packets(request.into_inner().packets)),
                Some(Location::Elsewhere(host)) if !self.is_internal => {
                    _ = timeout(FORWARD_TIMEOUT, MemberServiceClient::new(host.channel()).tell(request.into_inner()))
                        .await;
                }
                _ => {}
            }
            Ok(Response::new(TellResponse {}))
        })
    }
}

impl QuorumService for Service {
    fn get_quorum(&self, _: Request<GetQuorumRequest>) -> Reply<'_, GetQuorumResponse> {
        Box::pin(async move {
            let view = match &self.metadata {
                _ if self.is_internal => describe(&self.quorum.local_member()?).await,
                Some(metadata) => self.quorum.describe_by_name(metadata.namespaces()).await,
                None => self.quorum.describe().await,
            };
            view.map(Response::new)
        })
    }

    fn add_member(&self, request: Request<AddMemberRequest>) -> Reply<'_, AddMemberResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            if let Some(host) = self.member_host().await? {
                let request = author.attach_to(Request::new(request.into_inner()));
                return response_of(&host, QuorumServiceClient::new(host.channel()).add_member(request))
                    .await
                    .map(Response::new);
            }
            let AddMemberRequest { cluster, address } = request.into_inner();
            let (greeted, address) = match (cluster.as_str(), address.as_str()) {
                ("", "") => return Err(Status::invalid_argument("cluster or address is missing")),
                ("", address) => (self.transport.greet_witness(address).await, address.to_owned()),
                (name, "") => {
                    let view = self.metadata()?.clusters().view();
                    let peer = view.peers.get(&name.into());
                    let peer =
                        peer.ok_or_else(|| Status::not_found(format!("cluster {name} is not connected here")))?;
                    if peer.temporal.is_some() {
                        return Err(Status::failed_precondition(format!(
                            "cluster {name} is Temporal, which cannot vote"
                        )));
                    }
                    (self.transport.greet(name, &peer.address).await, peer.address.clone())
                }
                _ => return Err(Status::invalid_argument("cluster and address are mutually exclusive")),
            };
            let greeting = greeted.map_err(|status| {
                Status::new(status.code(), format!("{address} cannot become a member: {}", status.message()))
            })?;
            let peer = greeting
                .member
                .as_ref()
                .ok_or_else(|| Status::unavailable(format!("{address} did not identify itself")))?;
            let peer = Peer::try_from(peer).map_err(|malformed| Status::unavailable(malformed.to_string()))?;
            // The address that the operator gave overrides the one that the member reports.
            let peer = Peer { address, ..peer };
            if Rules(greeting.finalized_rules).is_outdated() {
                return Err(Status::failed_precondition(outdated_clause(&peer)));
            }
            let group_view = self.group_view().await?;
            // A member of the quorum that this one has replaced joins as soon as the leader reaches it.
            let is_listed = |view: &GroupView| view.decisions.members.contains_key(&peer.id);
            let is_in_another_group = greeting.group != 0 && greeting.group != group_view.group.id;
            if is_in_another_group && !is_listed(&group_view) && !self.is_left_behind(&peer, &group_view).await {
                return Err(Status::failed_precondition(format!("{} belongs to another quorum", peer.name)));
            }
            if peer.versions.is_some() && self.database_of(&peer, &greeting) == Database::Another {
                return Err(Status::failed_precondition(format!(
                    "cluster {} has another database than the one that is known here: start it on its own, or run \
                     `{}`",
                    peer.name,
                    CommandLine::new("cluster replace").operand(&peer.name)
                )));
            }
            if group_view.backup.is_some() {
                // An empty quorum would have none of the policies.
                self.rebuild_quorum(&author, "its cluster was restored".into()).await?;
            } else if group_view.group.id == 0 {
                self.quorum.local_member()?.call(Event::Bootstrap).await?;
            }
            let encoded = (&peer).into();
            let is_voter =
                |view: &GroupView| view.members.iter().find(|(id, ..)| *id == peer.id).map(|(_, votes, ..)| *votes);
            // An earlier attempt may have left it as a learner.
            if is_voter(&group_view) != Some(false)
                && let Err(status) = self.quorum.propose(author.as_str(), "", Action::Join(peer.clone()), false).await
                // The quorum may have admitted it meanwhile.
                && (is_listed(&group_view) || !is_listed(&self.group_view().await?))
            {
                return Err(status);
            }
            // The new member becomes a voter once it has caught up with the log. Until then it adds no fault tolerance.
            let until = Instant::now() + CATCH_UP_TIMEOUT;
            while !has_joined(&self.group_view().await?, &peer) {
                if until <= Instant::now() {
                    return Err(self.explain_learner(&peer).await?);
                }
                sleep(TICK).await;
            }
            Ok(Response::new(AddMemberResponse { member: Some(encoded) }))
        })
    }

    fn remove_member(&self, request: Request<RemoveMemberRequest>) -> Reply<'_, RemoveMemberResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            let name = request.into_inner().name;
            let member = self.quorum.lease_state.borrow().decisions.named(&name.as_str().into()).map(|peer| peer.id);
            let member = member.ok_or_else(|| Status::not_found(format!("{name} is not a member of the quorum")))?;
            self.quorum.propose(author.as_str(), "", Action::Leave(member), false).await?;
            Ok(Response::new(RemoveMemberResponse {}))
        })
    }

    fn set_policy(&self, request: Request<SetPolicyRequest>) -> Reply<'_, SetPolicyResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            let SetPolicyRequest { namespace, policy, reason, mut keep } = request.into_inner();
            let namespace = self.metadata()?.namespaces().resolve(&namespace)?;
            let policy = policy.ok_or_else(|| Status::invalid_argument("policy is missing"))?;
            let unset = [("replica_timeout", policy.replica_timeout.is_none()), ("max_lag", policy.max_lag.is_none())];
            let mut policy =
                Policy::try_from(&policy).map_err(|malformed| Status::invalid_argument(malformed.to_string()))?;
            if !namespace.is_global {
                let text = format!("namespace {} is local to its cluster and cannot be failed over", namespace.name);
                return Err(Status::failed_precondition(text));
            }
            let mut notice = String::new();
            if let Some(before) = self.quorum.decisions().namespaces.get(&namespace.id) {
                let order = before.policy.order.iter().filter(|cluster| namespace.is_on(cluster)).cloned().collect();
                let before = Policy { order, ..before.policy.clone() };
                // A client that does not know an option must not reset it, so only a zero clears a time.
                keep.extend(unset.into_iter().filter(|(_, is_unset)| *is_unset).map(|(field, _)| field.to_owned()));
                notice = policy.keep(&keep, &before).map_err(Status::invalid_argument)?.unwrap_or_default().into();
            } else if keep.iter().any(|field| field == "durability") {
                policy.omit_durability(&Policy::default());
            }
            if policy.order.is_empty() {
                // By default, prefer the current active cluster.
                policy.order.push(namespace.home().cluster.clone());
                policy
                    .order
                    .extend(namespace.clusters.iter().filter(|cluster| **cluster != namespace.home().cluster).cloned());
            }
            if let Some(unknown) = policy.order.iter().find(|cluster| !namespace.is_on(cluster)) {
                let text = format!("policy.order: namespace {} is not in cluster {unknown}", namespace.name);
                return Err(Status::invalid_argument(text));
            }
            let encoded = (&policy).into();
            self.quorum.set_policy(&namespace, policy, author.as_str(), &reason).await?;
            let notice = self.quorum.await_policy(&namespace).await?.unwrap_or(notice);
            let governed = self.quorum.decisions().namespaces.get(&namespace.id).map(Into::into);
            Ok(Response::new(SetPolicyResponse { policy: Some(encoded), governed, notice }))
        })
    }

    fn set_paused(&self, request: Request<SetPausedRequest>) -> Reply<'_, SetPausedResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            let SetPausedRequest { namespace, is_paused, reason } = request.into_inner();
            let namespace = match namespace.as_str() {
                "" => None,
                name => Some(self.metadata()?.namespaces().resolve(name)?.id),
            };
            self.quorum.propose(author.as_str(), &reason, Action::Pause { namespace, is_paused }, false).await?;
            Ok(Response::new(SetPausedResponse {}))
        })
    }

    fn take_over(&self, request: Request<TakeOverRequest>) -> Reply<'_, TakeOverResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            if let Some(host) = self.member_host().await? {
                let mut client = QuorumServiceClient::new(host.channel());
                let request = author.attach_to(Request::new(request.into_inner()));
                return response_of(&host, client.take_over(request)).await.map(Response::new);
            }
            let metadata = self.metadata()?;
            let namespace = metadata.namespaces().resolve(&request.into_inner().namespace)?;
            let here = metadata.clusters().view().current().clone();
            if !self.quorum.controls_failover(namespace.id) {
                let text = format!("the quorum does not govern namespace {}: use failover --force", namespace.name);
                return Err(Status::failed_precondition(text));
            }
            if !namespace.is_on(&here) {
                let text = format!("namespace {} is not in cluster {here}", namespace.name);
                return Err(Status::failed_precondition(text));
            }
            if !self.waits_out_leases().await? {
                let text = format!(
                    "the quorum has a majority, so it can fail over namespace {}: use failover --force",
                    namespace.name
                );
                return Err(Status::failed_precondition(text));
            }
            let version = self.quorum.force(metadata.namespaces(), &namespace, &author).await?;
            Ok(Response::new(TakeOverResponse { failover_version: version.0 }))
        })
    }

    fn rebuild(&self, request: Request<RebuildRequest>) -> Reply<'_, RebuildResponse> {
        Box::pin(async move {
            let author = Author::of(&request);
            if let Some(host) = self.member_host().await? {
                let (request, mut client) =
                    (author.attach_to(Request::new(request.into_inner())), QuorumServiceClient::new(host.channel()));
                return response_of(&host, client.rebuild(request)).await.map(Response::new);
            }
            match request.into_inner() {
                RebuildRequest { is_plan: true, .. } => self.plan_rebuild().await.map(Response::new),
                RebuildRequest { reason, .. } => self.rebuild_quorum(&author, reason).await.map(Response::new),
            }
        })
    }
}

/// Whether a new member votes, or reports and only waits for a third one: the only voter of a rebuilt quorum adds two at a time.
fn has_joined(view: &GroupView, peer: &Peer) -> bool {
    let voters = view.members.iter().filter(|(_, is_voter, ..)| *is_voter).count();
    let waits_for_third = voters == 1 && 3 <= view.members.len() && !view.silent.iter().any(|it| it.id == peer.id);
    view.members.iter().any(|(id, is_voter, ..)| *id == peer.id && (*is_voter || waits_for_third))
}

/// How long `add_member` waits for a new member to catch up with the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the host that runs the member may take to accept packets.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(500);
