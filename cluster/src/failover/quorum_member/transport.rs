//! The transport to the other members. Packets may be lost: the member retransmits what matters.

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

/// The connections to the other members. Clones share them.
#[derive(Clone)]
pub(crate) struct Transport {
    /// Connected clusters are reached over their existing channels; `None` for a witness, which knows no clusters.
    pub(crate) clusters: Option<Clusters>,
    pub(crate) connect: Connector,
    pub(crate) sign: Sign,
    pub(crate) spawn: Spawner,
    /// The address and send queue of each member.
    lanes: Arc<Mutex<BTreeMap<MemberId, Lane>>>,
}

/// An address and its send queue.
type Lane = (String, mpsc::Sender<Packet>);

impl Transport {
    /// The header in which a witness gives its own name when it rejects a caller.
    pub(crate) const WITNESS_NAME: &str = "meridian-witness-bin";

    pub(crate) fn new(clusters: Option<Clusters>, connect: Connector, sign: Sign, spawn: Spawner) -> Self {
        Self { clusters, connect, sign, spawn, lanes: Arc::default() }
    }

    /// Queues a packet, or drops it if the queue is full.
    pub(crate) fn send(&self, to: &Peer, packet: Packet) {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        let lane = lanes.entry(to.id).or_insert_with(|| (to.address.clone(), self.lane(to)));
        if lane.0 != to.address {
            *lane = (to.address.clone(), self.lane(to));
        }
        // A full queue means that the member is not responding.
        let _ = lane.1.try_send(packet);
    }

    /// Asks the member at an address for its identity.
    pub(crate) async fn greet(&self, name: &str, address: &str) -> Result<GreetResponse, Status> {
        self.greet_with(name, address, GreetRequest::default()).await
    }

    /// Like `greet`, with an explicit request.
    pub(crate) async fn greet_with(
        &self,
        name: &str,
        address: &str,
        request: GreetRequest,
    ) -> Result<GreetResponse, Status> {
        let mut client = MemberServiceClient::new(self.channel(name, address));
        let response = timeout(CALL_TIMEOUT, client.greet(request)).await;
        response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))).map(tonic::Response::into_inner)
    }

    /// Like `greet`, for a witness whose name is not known yet. If the witness requires a secret, its rejection says
    /// which.
    pub(crate) async fn greet_witness(&self, address: &str) -> Result<GreetResponse, Status> {
        let refusal = match self.greet("", address).await {
            Ok(response) => return Ok(response),
            Err(refusal) => refusal,
        };
        let name = refusal.metadata().get_bin(Self::WITNESS_NAME).and_then(|name| name.to_bytes().ok());
        let Some(name) = name.and_then(|name| String::from_utf8(name.into()).ok()) else { return Err(refusal) };
        // A witness must not obtain a cluster's secret by claiming that cluster's name.
        if self.clusters.as_ref().is_some_and(|all| all.view().records.contains_key(&name.as_str().into())) {
            return Err(Status::failed_precondition(format!("the witness has the same name as cluster {name}")));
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
        let (sender, mut waiting) = mpsc::channel(MAX_QUEUED_PACKETS);
        let (transport, to, in_flight) = (self.clone(), to.clone(), Arc::new(Semaphore::new(MAX_IN_FLIGHT)));
        (self.spawn)(Box::pin(async move {
            while let Some(first) = waiting.recv().await {
                let mut packets = vec![first];
                while let Ok(next) = waiting.try_recv() {
                    packets.push(next);
                }
                let Ok(permit) = in_flight.clone().acquire_owned().await else { return };
                let mut client = MemberServiceClient::new(transport.channel(to.name.as_str(), &to.address));
                let name = to.name.clone();
                // A slow response must not block later packets.
                (transport.spawn)(Box::pin(async move {
                    match timeout(CALL_TIMEOUT, client.tell(TellRequest { packets })).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(status)) => {
                            debug!(member = %name, status = status.message(), "cannot send quorum packets")
                        }
                        Err(_) => debug!(member = %name, "timed out sending quorum packets"),
                    }
                    drop(permit);
                }));
            }
        }));
        sender
    }
}

/// The maximum number of packets queued for one member.
const MAX_QUEUED_PACKETS: usize = 1024;
/// The maximum number of in-flight calls to one member.
const MAX_IN_FLIGHT: usize = 16;
/// How long a member may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
