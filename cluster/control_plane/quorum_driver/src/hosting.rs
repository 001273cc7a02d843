//! Runs the member: in the only process of a cluster or witness, or on one host at a time of a multi-host cluster.
//!
//! The host that runs the member has a *claim* in the store, and rewrites it as a heartbeat. It stops when it has had no
//! successful heartbeat for [`CLAIM`], by its own clock. Every host renews its copy of the lease state with the host that
//! the claim names. One that cannot do so takes the claim once the heartbeats have stopped. Safety does not depend on
//! that wait: a starting member assumes that its predecessor is still running (`quorum::Member`).

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use documents::document::Documents;
use environment::Spawner;
use history::History;
use host_calls::{Hosts, Owner};
use membership::{Presence, View};
use metadata::Namespaces;
use multi_host::AllShards;
use prost::Message as _;
use proto::meridian::internal::v1::{
    MemberClaim, RenewLeaseRequest, member_host_service_client::MemberHostServiceClient,
};
use quorum::{LeaseState, MonotonicTime, timing::CLAIM};
use replicator::entropy::Entropy;
use store::Unavailable;
use tokio::{
    select,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use crate::{
    Location, Quorum, driver,
    driver::{ClaimExpiry, Parts},
    follower::Follower,
    health, host_service,
    host_service::HEARTBEAT_INTERVAL,
    local_member::LocalMember,
    response_of,
};

/// What the member of a cluster needs beyond that of a witness.
pub struct ClusterParts {
    /// The cluster's namespaces.
    pub namespaces: Namespaces,
    /// The shards of this host.
    pub history: History,
    /// The replicated records, such as the evacuations of all clusters.
    pub documents: Documents,
    /// `None` if this process is the whole cluster.
    pub hosts: Option<Hosts>,
}

/// Starts the member of a witness.
///
/// # Errors
///
/// If the store is unavailable, or the stored state cannot be decoded.
pub async fn start_witness(parts: Parts) -> Result<Quorum, Unavailable> {
    Ok(local_quorum(&parts, driver::start(parts.clone(), None).await?))
}

/// Starts the member of a cluster, or this host's part in running it.
///
/// # Errors
///
/// If the store is unavailable, or the stored state cannot be decoded.
pub async fn start(parts: Parts, cluster: ClusterParts) -> Result<Quorum, Unavailable> {
    let shards = AllShards { local: cluster.history, hosts: cluster.hosts.clone(), spawn: parts.spawn.clone() };
    let runner = Runner { follower: Follower::new(&cluster.namespaces).await, shards, documents: cluster.documents };
    let Some(hosts) = cluster.hosts else {
        return Ok(local_quorum(&parts, runner.start(parts.clone(), None).await?));
    };
    let (stored, _) = driver::load(&parts, true).await?;
    let expired = LeaseState { copy_expires_at: Some(MonotonicTime::default()), ..stored.lease_state() };
    let ((location, located), (copy, lease_state)) = (watch::channel(None), watch::channel(Arc::new(expired)));
    let quorum = Quorum {
        cluster: parts.me.name.clone(),
        location: located,
        lease_state,
        governs: Arc::new(AtomicBool::new(true)),
        monotonic: parts.monotonic.clone(),
    };
    let spawn = parts.spawn.clone();
    spawn(Box::pin(Candidate { parts, runner, hosts, location, copy }.run()));
    Ok(quorum)
}

fn local_quorum(parts: &Parts, member: LocalMember) -> Quorum {
    Quorum {
        cluster: parts.me.name.clone(),
        lease_state: member.lease_state.clone(),
        governs: member.governs.clone(),
        location: watch::channel(Some(Location::Here(member))).1,
        monotonic: parts.monotonic.clone(),
    }
}

/// Starts the member of a cluster with the tasks that serve it.
struct Runner {
    follower: Follower,
    shards: AllShards,
    documents: Documents,
}

impl Runner {
    async fn start(&self, parts: Parts, claim: Option<ClaimExpiry>) -> Result<LocalMember, Unavailable> {
        let member = driver::start(parts.clone(), claim).await?;
        self.follower.attach(&member, &parts.spawn);
        health::start(member.clone(), &parts, self.shards.clone(), self.documents.clone());
        Ok(member)
    }
}

/// A host of a multi-host cluster, which either runs the member or follows the host that does.
struct Candidate {
    parts: Parts,
    runner: Runner,
    hosts: Hosts,
    location: watch::Sender<Option<Location>>,
    copy: watch::Sender<Arc<LeaseState>>,
}

impl Candidate {
    async fn run(self) {
        let mut entropy = Entropy::new(self.parts.seed);
        let (mut seen, mut alive_at) = (None, Instant::now());
        loop {
            let asked_at = Instant::now();
            if let Ok((version, claim)) = self.read_claim().await {
                let view = self.hosts.view();
                let holder = Uuid::parse_str(&claim.host_id).ok().map(|id| self.hosts.host_by_id(id));
                // When the hosts are partitioned, the larger side runs the member.
                let is_outnumbered = matches!(holder, Some(None)) && (claim.hosts as usize) < view.all().count();
                if std::mem::replace(&mut seen, version) != version && !is_outnumbered {
                    alive_at = Instant::now();
                }
                let is_vacant =
                    matches!(holder, None | Some(Some(Owner::Local))) || alive_at + HEARTBEAT_TIMEOUT <= asked_at;
                if is_vacant && !should_release(&view) {
                    self.run_member(version, entropy.next_u64()).await;
                } else if let Some(Some(Owner::Remote(host))) = holder {
                    self.renew_copies(Location::Elsewhere(host)).await;
                }
                self.location.send_replace(None);
            }
            tokio::time::sleep_until(asked_at + RETRY_INTERVAL).await;
        }
    }

    async fn read_claim(&self) -> Result<(Option<i64>, MemberClaim), Unavailable> {
        let read = timeout(CLAIM, self.parts.store.document(DOCUMENT)).await;
        let (version, bytes) = read.map_err(|_| Unavailable("the store does not respond".into()))??.unzip();
        Ok((version, bytes.and_then(|bytes| MemberClaim::decode(bytes).ok()).unwrap_or_default()))
    }

    /// Writes this host's claim. Returns its version, or `None` if the stored version is not `expected`.
    async fn write_claim(&self, expected: Option<i64>, expiry: &ClaimExpiry) -> Result<Option<i64>, Unavailable> {
        let (view, began) = (self.hosts.view(), self.now());
        let hosts = u32::try_from(view.all().count()).unwrap_or(u32::MAX);
        let claim = MemberClaim { host_id: view.me().id.to_string(), hosts }.encode_to_vec();
        let written = timeout(CLAIM, self.parts.store.put_document(DOCUMENT, expected, claim.into())).await;
        let version = written.map_err(|_| Unavailable("the store does not respond".into()))??;
        if version.is_some() {
            expiry.set(began + CLAIM);
        }
        Ok(version)
    }

    /// Takes the claim, and runs the member until the claim is lost or this host is about to stop.
    async fn run_member(&self, expected: Option<i64>, seed: u64) {
        let expiry = ClaimExpiry::default();
        let Ok(Some(version)) = self.write_claim(expected, &expiry).await else { return };
        let stop = CancellationToken::new();
        let parts = Parts { seed, spawn: until(stop.clone(), self.parts.spawn.clone()), ..self.parts.clone() };
        let serve = async {
            match self.runner.start(parts, Some(expiry.clone())).await {
                Ok(member) => {
                    info!("this process runs the cluster's quorum member");
                    self.renew_copies(Location::Here(member)).await;
                }
                Err(cause) => warn!(%cause, "cannot start the quorum member; retrying"),
            }
        };
        let to_release = select! {
            biased;
            version = self.heartbeat(version, &expiry) => version,
            () = serve => None,
        };
        stop.cancel();
        info!("this process no longer runs the cluster's quorum member");
        if to_release.is_some() {
            // If this fails, the other hosts notice that the heartbeats have stopped.
            let _ = timeout(CLAIM, self.parts.store.put_document(DOCUMENT, to_release, Default::default())).await;
        }
    }

    /// Extends the claim until it is lost. Returns its version if this host should release it.
    async fn heartbeat(&self, mut version: i64, expiry: &ClaimExpiry) -> Option<i64> {
        let mut views = self.hosts.membership().watch();
        while self.now() < expiry.get() {
            select! {
                biased;
                Ok(_) = views.wait_for(|view| should_release(view)) => return Some(version),
                () = sleep(HEARTBEAT_INTERVAL) => {}
            }
            match self.write_claim(Some(version), expiry).await {
                Ok(Some(written)) => version = written,
                // An earlier heartbeat with an unknown outcome may have succeeded.
                Ok(None) => match self.read_claim().await {
                    Ok((stored, claim)) if claim.host_id == self.hosts.view().me().id.to_string() => version = stored?,
                    Ok(_) => return None,
                    Err(_) => {}
                },
                Err(_) => {}
            }
        }
        None
    }

    /// Renews this host's copy of the lease state until a renewal fails.
    async fn renew_copies(&self, location: Location) {
        let mut request = RenewLeaseRequest { host_id: self.hosts.view().me().id.to_string(), ..Default::default() };
        loop {
            let asked_at = self.now();
            let renewal = async {
                match &location {
                    Location::Here(member) => host_service::renew(member, &request).await,
                    Location::Elsewhere(host) => {
                        let mut client =
                            MemberHostServiceClient::new(host.channel()).max_decoding_message_size(usize::MAX);
                        let response =
                            timeout(HEARTBEAT_TIMEOUT, response_of(host, client.renew_lease(request.clone())));
                        response.await.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("no response")))
                    }
                }
            };
            let Ok(response) = renewal.await else { return };
            let Ok(copy) = self.copy.borrow().renewed(&response, asked_at) else { return };
            if request.member_incarnation == 0 {
                self.location.send_replace(Some(location.clone()));
            }
            (request.member_incarnation, request.sequence) = (response.member_incarnation, response.sequence);
            request.decisions_index = copy.decisions.index;
            self.copy.send_replace(Arc::new(copy));
        }
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime((self.parts.monotonic)())
    }
}

/// Whether this host is about to stop, and another one is not.
fn should_release(view: &View) -> bool {
    view.me().presence == Presence::Leaving && view.all().any(|member| member.presence != Presence::Leaving)
}

/// A spawner whose tasks end with `stop`.
fn until(stop: CancellationToken, spawn: Spawner) -> Spawner {
    Arc::new(move |task| {
        let stop = stop.clone();
        spawn(Box::pin(async move {
            select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        }));
    })
}

/// The name of the claim's document in the store.
const DOCUMENT: &str = "quorum-host";

/// A host that has not responded, and has not rewritten its claim, for this long is replaced. Both timeouts together are
/// shorter than what is left of the cluster's lease.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(800);

/// How often the claim is read while no host responds.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
