//! One heartbeat a second to each peer, on the connections that calls use. If it times out, they are replaced.

use std::{
    collections::BTreeMap,
    error::Error as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use health::{Contact, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT};
use metadata::{Clusters, Peer};
use proto::{
    meridian::doctor::v1::{GetHeartbeatRequest, Heartbeat, doctor_service_client::DoctorServiceClient},
    temporal::server::api::adminservice::v1::{DescribeClusterRequest, admin_service_client::AdminServiceClient},
};
use replicator::{
    identity::{Database, Evidence},
    version::ClusterName,
};
use tokio::{
    select,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};
use tracing::{info, warn};

/// What the peers have answered to this process. Clones share it.
#[derive(Clone)]
pub struct Heartbeats {
    clusters: Clusters,
    records: Arc<Mutex<BTreeMap<ClusterName, Record>>>,
}

#[derive(Default)]
struct Record {
    /// When the last heartbeat that was answered with the known database was sent, and when it was answered.
    answered: Option<(Instant, Instant)>,
    heartbeat: Option<Heartbeat>,
    has_failed: bool,
    has_other_database: bool,
}

enum Answer {
    /// Temporal says nothing about its health, and neither does a peer that refuses the question.
    Known(Option<Heartbeat>),
    OtherDatabase,
    Failed(String),
}

impl Heartbeats {
    /// Heartbeats to the peers of these clusters, of which none has responded yet.
    pub fn new(clusters: Clusters) -> Self {
        Self { clusters, records: Arc::default() }
    }

    /// Sends heartbeats for as long as the process runs.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut changes = self.clusters.watch();
            loop {
                let view = changes.borrow_and_update().clone();
                self.lock().retain(|name, _| view.peers.contains_key(name));
                select! {
                    biased;
                    changed = changes.changed() => if changed.is_err() { return },
                    _ = join_all(view.peers.values().map(|peer| self.follow(peer))), if !view.peers.is_empty() => {}
                }
            }
        })
    }

    /// The evidence about a peer.
    pub fn contact(&self, peer: &Peer) -> Contact {
        let (records, unknown) = (self.lock(), Record::default());
        let record = records.get(&peer.name).unwrap_or(&unknown);
        Contact {
            address: peer.address.clone(),
            is_temporal: peer.temporal.is_some(),
            last_answer: record.answered.map(|(_, received)| received.elapsed()),
            round_trip: record.answered.map(|(sent, received)| received - sent),
            heartbeat: record.heartbeat.clone(),
            has_failed: record.has_failed,
            has_other_database: record.has_other_database,
            outdated_format: self.clusters.view().check_format(&peer.name).err().map(|it| it.message().into()),
        }
    }

    /// The evidence about a peer that is about to be relied on, after a heartbeat out of turn. The regular ones decide
    /// about silence.
    pub async fn refresh(&self, peer: &Peer) -> Contact {
        let sent = Instant::now();
        if let Ok(answer) = timeout(PROMPT_TIMEOUT, self.ask(peer)).await {
            self.record(peer, sent, answer);
        }
        self.contact(peer)
    }

    async fn follow(&self, peer: &Peer) {
        loop {
            peer.unsigned.expect_traffic();
            let sent = Instant::now();
            let answer = timeout(HEARTBEAT_TIMEOUT, self.ask(peer)).await.unwrap_or_else(|_| {
                peer.unsigned.close_silent();
                Answer::Failed("no response".into())
            });
            let pause = if matches!(answer, Answer::Failed(_)) { RETRY_INTERVAL } else { HEARTBEAT_INTERVAL };
            self.record(peer, sent, answer);
            sleep(pause).await;
        }
    }

    async fn ask(&self, peer: &Peer) -> Answer {
        let view = self.clusters.view();
        let known = view.records.get(&peer.name).map(|it| it.cluster_id.clone()).unwrap_or_default();
        let is_another = |found: &str| Evidence::of_cluster_ids(&known, found).verdict() == Database::Another;
        if peer.temporal.is_none() {
            let request = GetHeartbeatRequest { cluster: view.current().to_string(), known_cluster_id: known.clone() };
            match DoctorServiceClient::new(peer.channel.clone()).get_heartbeat(request).await {
                Ok(answer) if is_another(&answer.get_ref().cluster_id) => return Answer::OtherDatabase,
                Ok(answer) => return Answer::Known(Some(answer.into_inner())),
                Err(status) if is_unreachable(&status) => return Answer::Failed(status.message().into()),
                // It may not know this cluster.
                Err(_) => {}
            }
        }
        match AdminServiceClient::new(peer.admin_channel()).describe_cluster(DescribeClusterRequest::default()).await {
            Ok(answer) if is_another(&answer.get_ref().cluster_id) => Answer::OtherDatabase,
            Err(status) if is_unreachable(&status) => Answer::Failed(status.message().into()),
            Ok(_) | Err(_) => Answer::Known(None),
        }
    }

    fn record(&self, peer: &Peer, sent: Instant, answer: Answer) {
        let (mut records, cluster) = (self.lock(), peer.name.as_str());
        let record = records.entry(peer.name.clone()).or_default();
        match answer {
            _ if record.answered.is_some_and(|(later, _)| sent < later) => {}
            Answer::Known(heartbeat) => {
                if record.has_failed {
                    info!(cluster, "a peer answers again");
                }
                *record = Record { answered: Some((sent, Instant::now())), heartbeat, ..Record::default() };
            }
            Answer::OtherDatabase => {
                if !record.has_other_database {
                    warn!(cluster, "a peer answers with another database; see `meridian status`");
                }
                (record.has_failed, record.has_other_database) = (true, true);
            }
            Answer::Failed(cause) => {
                if !record.has_failed {
                    info!(cluster, cause, "a peer does not answer");
                }
                (record.has_failed, record.has_other_database) = (true, false);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ClusterName, Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a call did not reach the other cluster, or the error is not that cluster's response.
pub fn is_unreachable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled) || status.source().is_some()
}

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PROMPT_TIMEOUT: Duration = Duration::from_millis(500);
