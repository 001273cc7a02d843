//! The transport to the other members. Packets may be lost: the member retransmits what matters.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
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

    /// A signed channel to a member.
    pub(crate) fn channel(&self, name: &str, address: &str) -> PeerChannel {
        self.peer(name).map_or_else(|| self.dial(name, address), |peer| peer.channel)
    }

    /// A channel with a connection of its own.
    fn dial(&self, name: &str, address: &str) -> PeerChannel {
        let address = self.peer(name).map_or_else(|| address.to_owned(), |peer| peer.address);
        PeerChannel::new((self.connect)(&address), Signature::new(name.into(), self.sign.clone()))
    }

    fn peer(&self, name: &str) -> Option<metadata::Peer> {
        self.clusters.as_ref()?.view().peers.get(&name.into()).cloned()
    }

    fn lane(&self, to: &Peer) -> mpsc::Sender<Packet> {
        let (sender, mut waiting) = mpsc::channel(MAX_QUEUED_PACKETS);
        let (transport, to, in_flight) = (self.clone(), to.clone(), Arc::new(Semaphore::new(MAX_IN_FLIGHT)));
        let failed = Arc::new(AtomicU64::new(0));
        (self.spawn)(Box::pin(async move {
            // A connection may lead to a frozen frontend, which keeps it open. After a timeout, a new one may reach another.
            let (mut connections, mut redialled) = (1, None);
            while let Some(first) = waiting.recv().await {
                let Ok(permit) = in_flight.clone().acquire_owned().await else { return };
                let mut packets = vec![first];
                while let Ok(next) = waiting.try_recv() {
                    packets.push(next);
                }
                if failed.load(Ordering::Relaxed) == connections {
                    (connections, redialled) = (connections + 1, Some(transport.dial(to.name.as_str(), &to.address)));
                }
                let channel = redialled.clone().unwrap_or_else(|| transport.channel(to.name.as_str(), &to.address));
                let (mut client, name, failed) = (MemberServiceClient::new(channel), to.name.clone(), failed.clone());
                // A slow response must not block later packets.
                (transport.spawn)(Box::pin(async move {
                    match timeout(CALL_TIMEOUT, client.tell(TellRequest { packets })).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(status)) => {
                            debug!(member = %name, status = status.message(), "cannot send quorum packets")
                        }
                        Err(_) => {
                            failed.fetch_max(connections, Ordering::Relaxed);
                            debug!(member = %name, "timed out sending quorum packets");
                        }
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
