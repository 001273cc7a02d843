//! The ways to the other members. A packet may get lost: the member sends again what matters.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use metadata::{Clusters, PeerChannel, Sign, Signature};
use proto::meridian::quorum::v1::{
    GreetRequest, GreetResponse, Packet, TellRequest, member_service_client::MemberServiceClient,
};
use quorum::{MemberId, Peer};
use store::Spawner;
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tonic::Status;
use tracing::debug;

use crate::ports::Connector;

/// Ways to members. Clones share them.
#[derive(Clone)]
pub(crate) struct Ways {
    /// Connected clusters are reached as always; `None` for a witness, which knows none.
    pub(crate) clusters: Option<Clusters>,
    pub(crate) connect: Connector,
    pub(crate) sign: Sign,
    pub(crate) spawn: Spawner,
    /// What waits for each member, and the address at which it is.
    lanes: Arc<Mutex<BTreeMap<MemberId, Lane>>>,
}

/// An address, and what waits to be sent there.
type Lane = (String, mpsc::Sender<Packet>);

impl Ways {
    /// The header in which a witness that refuses a caller gives its own name.
    pub(crate) const WITNESS_NAME: &str = "meridian-witness-bin";

    pub(crate) fn new(clusters: Option<Clusters>, connect: Connector, sign: Sign, spawn: Spawner) -> Self {
        Self { clusters, connect, sign, spawn, lanes: Arc::default() }
    }

    /// Send a packet, or drop it if too many wait.
    pub(crate) fn send(&self, to: &Peer, packet: Packet) {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        let lane = lanes.entry(to.id).or_insert_with(|| (to.address.clone(), self.lane(to)));
        if lane.0 != to.address {
            *lane = (to.address.clone(), self.lane(to));
        }
        // A full lane leads to a member that does not answer.
        let _ = lane.1.try_send(packet);
    }

    /// Who is at an address.
    pub(crate) async fn greet(&self, name: &str, address: &str) -> Result<GreetResponse, Status> {
        self.ask(name, address, GreetRequest::default()).await
    }

    /// The same with a question.
    pub(crate) async fn ask(&self, name: &str, address: &str, request: GreetRequest) -> Result<GreetResponse, Status> {
        let mut client = MemberServiceClient::new(self.channel(name, address));
        let answer = timeout(PATIENCE, client.greet(request)).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))).map(tonic::Response::into_inner)
    }

    /// The same for a witness whose name is not known yet. If it wants a secret, its refusal says which one.
    pub(crate) async fn greet_witness(&self, address: &str) -> Result<GreetResponse, Status> {
        let refusal = match self.greet("", address).await {
            Ok(answer) => return Ok(answer),
            Err(refusal) => refusal,
        };
        let name = refusal.metadata().get_bin(Self::WITNESS_NAME).and_then(|name| name.to_bytes().ok());
        let Some(name) = name.and_then(|name| String::from_utf8(name.into()).ok()) else { return Err(refusal) };
        // It must not get the secret of a cluster by taking that one's name.
        if self.clusters.as_ref().is_some_and(|all| all.view().records.contains_key(&name.as_str().into())) {
            return Err(Status::failed_precondition(format!("the witness has the name of cluster {name}")));
        }
        self.greet(&name, address).await
    }

    fn channel(&self, name: &str, address: &str) -> PeerChannel {
        let known = self.clusters.as_ref().and_then(|clusters| clusters.view().peers.get(&name.into()).cloned());
        match known {
            Some(peer) => peer.channel,
            None => PeerChannel::new((self.connect)(address), Signature::new(name.into(), self.sign.clone())),
        }
    }

    fn lane(&self, to: &Peer) -> mpsc::Sender<Packet> {
        let (sender, mut waiting) = mpsc::channel(WAITING);
        let (ways, to, under_way) = (self.clone(), to.clone(), Arc::new(Semaphore::new(UNDER_WAY)));
        (self.spawn)(Box::pin(async move {
            while let Some(first) = waiting.recv().await {
                let mut packets = vec![first];
                while let Ok(next) = waiting.try_recv() {
                    packets.push(next);
                }
                let Ok(permit) = under_way.clone().acquire_owned().await else { return };
                let mut client = MemberServiceClient::new(ways.channel(to.name.as_str(), &to.address));
                let name = to.name.clone();
                // A slow answer holds up no later packet.
                (ways.spawn)(Box::pin(async move {
                    match timeout(PATIENCE, client.tell(TellRequest { packets })).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(status)) => debug!(member = %name, status = status.message(), "packets got lost"),
                        Err(_) => debug!(member = %name, "packets got lost: no answer"),
                    }
                    drop(permit);
                }));
            }
        }));
        sender
    }
}

/// Packets that wait for one member.
const WAITING: usize = 1024;
/// Calls to one member that are not answered.
const UNDER_WAY: usize = 16;
/// How long a member may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);
