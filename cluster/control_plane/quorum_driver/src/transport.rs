//! The transport to the other members. Packets may be lost: the member retransmits what matters.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use adapters::Connector;
use channel::Pool;
use environment::Spawner;
use metadata::{Clusters, PeerChannel, Sign, Signature};
use proto::{
    meridian::quorum::v1::{
        GreetRequest, GreetResponse, Packet, TellRequest, member_service_client::MemberServiceClient,
    },
    temporal::server::api::adminservice::v1::{
        GetNamespaceRequest, admin_service_client::AdminServiceClient, get_namespace_request::Attributes,
    },
};
use quorum::{MemberId, Peer};
use replicator::ids::NamespaceId;
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tonic::{Code, Status};
use tracing::{debug, warn};

/// The connections to the other members. Clones share them.
#[derive(Clone)]
pub struct Transport {
    /// Connected clusters are reached at their present addresses; `None` for a witness, which knows no clusters.
    pub clusters: Option<Clusters>,
    /// Connects to other members.
    pub connect: Connector,
    pub(crate) sign: Sign,
    /// Spawns background tasks.
    pub spawn: Spawner,
    /// The address and send queue of each member.
    lanes: Arc<Mutex<BTreeMap<MemberId, Lane>>>,
    /// By the member's name.
    connections: Arc<Mutex<BTreeMap<String, Arc<Connection>>>>,
    /// The members that have denied this member's last call, with their reasons.
    denied_by: Arc<Mutex<BTreeMap<String, String>>>,
    /// The silent members that have said that this member denies their calls, with the reasons that they were given.
    denied_here: Arc<Mutex<BTreeMap<String, String>>>,
}

struct Connection {
    address: String,
    channel: PeerChannel,
}

/// An address and its send queue.
type Lane = (String, mpsc::Sender<Packet>);

impl Transport {
    /// The header in which a witness gives its own name when it rejects a caller.
    pub const WITNESS_NAME: &str = "meridian-witness-bin";

    /// A transport that has no connection yet.
    pub fn new(connect: Connector, sign: Sign, spawn: Spawner) -> Self {
        let (lanes, connections, denied_by, denied_here) = Default::default();
        Self { clusters: None, connect, sign, spawn, lanes, connections, denied_by, denied_here }
    }

    /// The members that deny this member's calls, with their reasons.
    pub(crate) fn denied_by(&self) -> BTreeMap<String, String> {
        lock(&self.denied_by).clone()
    }

    /// Replaces the members whose calls this member denies.
    pub(crate) fn set_denied_here(&self, members: BTreeMap<String, String>) {
        *lock(&self.denied_here) = members;
    }

    /// A clause about each member with which calls are denied, in either direction. `me`: this member's name.
    pub(crate) fn denials(&self, me: &str) -> BTreeMap<String, String> {
        let clause = |by: &str, of: &str, reason: &str| format!("{by} has denied the calls of {of}: {reason}");
        let here = lock(&self.denied_here).clone().into_iter().map(|(name, why)| (clause(me, &name, &why), name));
        let there = self.denied_by().into_iter().map(|(name, why)| (clause(&name, me, &why), name));
        here.chain(there).map(|(clause, name)| (name, clause)).collect()
    }

    /// A denial looks like an outage to the quorum, but an operator has to mend it differently.
    fn note_outcome(&self, member: &str, failure: Option<&Status>) {
        let mut denied_by = lock(&self.denied_by);
        let Some(denial) = failure.filter(|it| it.code() == Code::PermissionDenied && !member.is_empty()) else {
            denied_by.remove(member);
            return;
        };
        let reason = String::from_iter(denial.message().trim_end_matches('.').chars().take(MAX_REASON_CHARS));
        if denied_by.insert(member.to_owned(), reason).is_none() {
            warn!(member, reason = denial.message(), "a member of the quorum has denied this member's calls");
        }
    }

    /// The same connections, for a cluster that has read its metadata.
    pub fn with_clusters(self, clusters: Clusters) -> Self {
        Self { clusters: Some(clusters), ..self }
    }

    /// Queues a packet, or drops it if the queue is full.
    pub fn send(&self, to: &Peer, packet: Packet) {
        let mut lanes = lock(&self.lanes);
        let lane = lanes.entry(to.id).or_insert_with(|| (to.address.clone(), self.lane(to)));
        if lane.0 != to.address {
            *lane = (to.address.clone(), self.lane(to));
        }
        // A full queue means that the member is not responding.
        let _ = lane.1.try_send(packet);
    }

    /// Asks the member at an address for its identity.
    pub async fn greet(&self, name: &str, address: &str) -> Result<GreetResponse, Status> {
        self.greet_with(name, address, GreetRequest::default()).await
    }

    /// Whether a cluster answers, and has a record of a namespace that lists the cluster `member`.
    pub async fn shares_namespace(&self, name: &str, address: &str, namespace: NamespaceId, member: &str) -> bool {
        let request = GetNamespaceRequest { attributes: Some(Attributes::Id(namespace.to_string())) };
        let get = |channel| async move { AdminServiceClient::new(channel).get_namespace(request).await };
        let record = self.call(name, address, CALL_TIMEOUT, get).await.ok().and_then(|it| it.replication_config);
        record.is_some_and(|it| it.clusters.iter().any(|cluster| cluster.cluster_name == member))
    }

    /// Like `greet`, with an explicit request.
    pub(crate) async fn greet_with(
        &self,
        name: &str,
        address: &str,
        request: GreetRequest,
    ) -> Result<GreetResponse, Status> {
        let greet = |channel| async move { MemberServiceClient::new(channel).greet(request).await };
        self.call(name, address, CALL_TIMEOUT, greet).await
    }

    /// Calls a member. A connection may lead to a frozen frontend, which keeps it open. So a timeout replaces it, and the
    /// new one may reach another.
    pub(crate) async fn call<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &self,
        name: &str,
        address: &str,
        time_limit: Duration,
        call: impl FnOnce(PeerChannel) -> F,
    ) -> Result<T, Status> {
        let connection = self.connection(name, address);
        let Ok(response) = timeout(time_limit, call(connection.channel.clone())).await else {
            lock(&self.connections).retain(|_, known| !Arc::ptr_eq(known, &connection));
            lock(&self.denied_by).remove(name);
            return Err(Status::deadline_exceeded("no response"));
        };
        self.note_outcome(name, response.as_ref().err());
        response.map(tonic::Response::into_inner)
    }

    /// Like `greet`, for a witness whose name is not known yet. If the witness requires a secret, its rejection says
    /// which.
    pub(crate) async fn greet_witness(&self, address: &str) -> Result<GreetResponse, Status> {
        // An idle connection may lead to a process that has ended since, and nobody would repeat this call.
        lock(&self.connections).retain(|_, known| known.address != address);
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
    pub fn channel(&self, name: &str, address: &str) -> PeerChannel {
        self.peer(name).map_or_else(|| self.connection(name, address).channel.clone(), |peer| peer.channel)
    }

    /// The connection to a member. It carries neither long polls nor replication.
    fn connection(&self, name: &str, address: &str) -> Arc<Connection> {
        let address = self.peer(name).map_or_else(|| address.to_owned(), |peer| peer.address);
        let mut connections = lock(&self.connections);
        if let Some(known) = connections.get(name).filter(|known| known.address == address) {
            return known.clone();
        }
        let (connect, dialled) = (self.connect.clone(), address.clone());
        let channel =
            PeerChannel::new(Pool::new(move || connect(&dialled)), Signature::new(name.into(), self.sign.clone()));
        let connection = Arc::new(Connection { address, channel });
        connections.insert(name.to_owned(), connection.clone());
        connection
    }

    fn peer(&self, name: &str) -> Option<metadata::Peer> {
        self.clusters.as_ref()?.view().peers.get(&name.into()).cloned()
    }

    fn lane(&self, to: &Peer) -> mpsc::Sender<Packet> {
        let (sender, mut waiting) = mpsc::channel(MAX_QUEUED_PACKETS);
        let (transport, to, in_flight) = (self.clone(), to.clone(), Arc::new(Semaphore::new(MAX_IN_FLIGHT)));
        (self.spawn)(Box::pin(async move {
            while let Some(first) = waiting.recv().await {
                let Ok(permit) = in_flight.clone().acquire_owned().await else { return };
                let mut packets = vec![first];
                while let Ok(next) = waiting.try_recv() {
                    packets.push(next);
                }
                let tell = |channel| async { MemberServiceClient::new(channel).tell(TellRequest { packets }).await };
                let (sender, to) = (transport.clone(), to.clone());
                // A slow response must not block later packets.
                (transport.spawn)(Box::pin(async move {
                    if let Err(status) = sender.call(to.name.as_str(), &to.address, CALL_TIMEOUT, tell).await {
                        debug!(member = %to.name, status = status.message(), "cannot send quorum packets");
                    }
                    drop(permit);
                }));
            }
        }));
        sender
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The maximum number of packets queued for one member.
const MAX_QUEUED_PACKETS: usize = 1024;
/// The maximum number of in-flight calls to one member.
const MAX_IN_FLIGHT: usize = 16;
const MAX_REASON_CHARS: usize = 300;
/// How long a member may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
