//! The observations that need neither a shard nor the store, so that they are at hand in any outage. They answer
//! heartbeats and health checks, and tell the frontend which calls to hold.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::heartbeats::Heartbeats;
use documents::{
    document::Documents,
    temporary_moves::{Renewals, parts_to_return, stranded},
};
use frontend::{Frontend, LeaseScope, NoLease, Outlook, Policy};
use futures_util::future::BoxFuture;
use health::{Contact, Observations, OverdueMove, Route};
use metadata::Metadata;
use multi_host::missing_service;
use proto::meridian::doctor::v1::{GetHeartbeatRequest, Heartbeat, WorkResults};
use quorum_driver::{Quorum, rollback::RollbackDetector};
use replicator::{
    identity::{Database, Evidence},
    ids::NamespaceId,
    namespace::Namespace,
    placement::{IdSet, Placement},
    version::ClusterName,
};
use store_manager::writability::Writability;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

/// Observes the health of this process and its peers. Clones share all state.
#[derive(Clone)]
pub struct Monitor {
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The public API of this host.
    pub frontend: Frontend,
    /// This cluster's member of the quorum.
    pub quorum: Quorum,
    /// Which peers respond.
    pub heartbeats: Heartbeats,
    /// Why this process distrusts its clock, if it does.
    pub clock_doubt: crate::clock_trust::ClockDoubt,
    /// Knows which stores do not answer at their registered addresses.
    pub rollbacks: RollbackDetector,
    /// Whether the store takes writes.
    pub writability: Writability,
    /// The replicated records.
    pub documents: Documents,
    /// When this process has seen the temporary moves renewed.
    pub renewals: Renewals,
    /// The name of the cluster's policy for forwarding calls.
    pub forwarding: &'static str,
    /// When each certificate of this process expires, by its configuration key.
    pub certificates: Arc<dyn Fn() -> BTreeMap<String, replicator::time::Timestamp> + Send + Sync>,
    /// Notified when the clients' connections should get a GOAWAY.
    pub go_away: Arc<Notify>,
    /// What clones of the monitor share.
    pub state: Arc<Mutex<State>>,
}

/// What the monitor remembers between observations.
#[derive(Default)]
pub struct State {
    /// Since when the lease check has refused each namespace.
    refused: BTreeMap<NamespaceId, Instant>,
    /// The last cluster that knew this one with another database, and when.
    disowned: Option<(ClusterName, Instant)>,
    setup_obstacle: Option<String>,
}

impl Monitor {
    /// Keeps the frontend informed, for as long as the process runs.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut next_go_away = Instant::now();
            loop {
                let seen = self.observe().await;
                let mut outlooks = BTreeMap::from_iter(seen.all_namespaces().filter_map(|it| match seen.route(it) {
                    Route::Unavailable(_) => Some((it.id, Outlook::Unavailable)),
                    Route::FailingOver(_) => Some((it.id, Outlook::FailingOver)),
                    _ => self.quorum.controls_failover(it.id).then_some((it.id, Outlook::Automatic)),
                }));
                // The loss of one share must not end the polls for the others.
                let is_served =
                    |it: &&Arc<Namespace>| !matches!(seen.route(it), Route::Unavailable(_) | Route::FailingOver(_));
                let shares = seen
                    .namespaces
                    .chunk_by(|one, other| one.id == other.id)
                    .filter(|shares| 1 < shares.len())
                    .flatten();
                for it in shares.filter(is_served) {
                    outlooks.remove(&it.id);
                    outlooks.extend(self.quorum.controls_failover(it.id).then_some((it.id, Outlook::Automatic)));
                }
                let serves_nothing =
                    seen.all_namespaces().all(|it| outlooks.get(&it.id) == Some(&Outlook::Unavailable));
                if serves_nothing && !seen.namespaces.is_empty() && next_go_away <= Instant::now() {
                    self.go_away.notify_waiters();
                    next_go_away = Instant::now() + GO_AWAY_INTERVAL;
                }
                self.frontend.outlooks.set(outlooks);
                sleep(INTERVAL).await;
            }
        })
    }

    /// What routing depends on. The quorum's view is large, and decides nothing while all peers answer.
    pub async fn observe(&self) -> Observations {
        let mut seen = self.observe_self();
        if !self.quorum.decisions().members.is_empty() && !seen.peers.values().all(Contact::is_punctual) {
            seen.quorum = timeout(INTERVAL, self.quorum.describe_by_name(self.metadata.namespaces()))
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or_default();
        }
        seen
    }

    fn overdue_moves(&self) -> Vec<OverdueMove> {
        let (all, own) = (self.documents.temporary_moves.get(), self.metadata.clusters().own());
        let over = self.renewals.over(&all, own.name.as_str(), Instant::now()).into_iter();
        let parts = over.flat_map(|(owner, it)| parts_to_return(&all, it).map(move |part| (owner, part)));
        let overdue = parts.filter_map(|(owner, part)| {
            let namespace = self.metadata.namespaces().get(&part.namespace)?;
            let (ids, to) =
                stranded(part, &namespace, &self.documents.evacuations.get(), own.failover_version_increment)?;
            Some(OverdueMove { owner: owner.clone(), namespace: part.namespace.clone(), ids, to: to.clone() })
        });
        overdue.collect()
    }

    fn has_expired_certificate(&self) -> bool {
        let now = (self.frontend.clock)();
        (self.certificates)()
            .iter()
            .any(|(key, expiry)| key.starts_with("global.tls.frontend.server.cert") && *expiry <= now)
    }

    /// A heartbeat has no room for all work. So it has what fails here, and for comparison what fails at a peer.
    fn failing_work(&self, peers: &BTreeMap<ClusterName, Contact>) -> Vec<WorkResults> {
        let namespaces = self.metadata.namespaces();
        let reported = peers.values().flat_map(|it| &it.heartbeat).flat_map(|it| &it.work);
        let failing_elsewhere = reported.filter(|it| health::is_failing([it.completed, it.failed]));
        let failing_elsewhere = BTreeSet::from_iter(
            failing_elsewhere.filter_map(|it| Some((namespaces.get(&it.namespace)?.id, it.work.clone()))),
        );
        let is_wanted = |work: &_, counts| health::is_failing(counts) || failing_elsewhere.contains(work);
        let mut counts = Vec::from_iter(self.frontend.task_results.recent((self.frontend.clock)(), is_wanted));
        counts.sort_by_key(|(work, [_, failed])| Reverse((failing_elsewhere.contains(work), *failed)));
        let results =
            counts.into_iter().take(MAX_REPORTED_WORK).filter_map(|((namespace, work), [completed, failed])| {
                Some(WorkResults { namespace: namespaces.get_by_id(namespace)?.name.clone(), work, completed, failed })
            });
        results.collect()
    }

    /// What this process has in its memory.
    pub fn observe_self(&self) -> Observations {
        let view = self.metadata.clusters().view();
        let peers = BTreeMap::from_iter(view.peers.values().map(|it| (it.name.clone(), self.heartbeats.contact(it))));
        let fault = self.writability.fault().or_else(|| missing_service(self.frontend.hosts.as_ref()?));
        let mut state = self.lock();
        let mut seen = Observations {
            now: (self.frontend.clock)(),
            here: view.current().clone(),
            own: Heartbeat {
                cluster_id: self.metadata.clusters().own().cluster_id.to_string(),
                fault: fault.unwrap_or_default(),
                refusals: BTreeMap::new(),
                answering: peers.iter().filter(|(_, it)| it.is_answering()).map(|(name, _)| name.to_string()).collect(),
                forwarding: self.forwarding.into(),
                time: Some((self.frontend.clock)().into()),
                clock_doubt: self.clock_doubt.get().unwrap_or_default(),
                has_expired_certificate: self.has_expired_certificate(),
                work: self.failing_work(&peers),
                unreplicated_namespaces: 0,
            },
            peers,
            disowned_by: state.disowned.clone().filter(|(_, at)| at.elapsed() < DISOWNED_TIME).map(|(by, _)| by),
            setup_obstacle: state.setup_obstacle.clone(),
            unadmitted: self.rollbacks.unadmitted(),
            last_switchover: self.rollbacks.last_switchover(),
            evacuations: self.documents.evacuations.get(),
            failovers: documents::failover_log::by_name(self.documents.failovers.get(), self.metadata.namespaces()),
            overdue_moves: self.overdue_moves(),
            scrubs: self.documents.scrubs.get(),
            verifications: self.documents.verifications.get(),
            ..Observations::default()
        };
        let (mut namespaces, before) = (self.metadata.namespaces().list(), std::mem::take(&mut state.refused));
        namespaces.retain(|it| !it.is_deleted() && it.is_on(view.current()));
        namespaces.sort_by(|one, other| one.name.cmp(&other.name));
        let shares =
            namespaces.iter().flat_map(|it| views_of_shares(it.clone()).into_iter().map(move |share| (it, share)));
        for (record, mut namespace) in shares {
            let is_own = namespace.is_active_in(view.current());
            match is_own.then(|| (self.frontend.lease)(record, &|| LeaseScope::AnyWorkflow).err()).flatten() {
                // The quorum knows it before the record does, which needs a write.
                Some(NoLease { active: Some(active), .. }) => {
                    Arc::make_mut(&mut namespace).placement = Placement::whole(active, namespace.home().version);
                    seen.outdated.insert(namespace.id);
                }
                Some(NoLease { text, .. }) => {
                    let since = before.get(&namespace.id).copied().unwrap_or_else(Instant::now);
                    state.refused.insert(namespace.id, since);
                    let refusals =
                        if since.elapsed() < FAILOVER_TIME { &mut seen.new_refusals } else { &mut seen.own.refusals };
                    refusals.insert(namespace.name.clone(), text.trim_end_matches(", try again").into());
                }
                None => {}
            }
            if self.frontend.policy_of(&namespace) != Policy::AllApis {
                seen.unforwarded.insert(namespace.id);
            }
            if namespace.is_replicated() { &mut seen.namespaces } else { &mut seen.unreplicated }.push(namespace);
        }
        seen.own.unreplicated_namespaces = seen.unreplicated.len().try_into().unwrap_or(u32::MAX);
        seen
    }

    /// Answers a peer. Only an empty cluster takes the caller's word that it should have another database.
    pub(super) fn heartbeat(&self, request: GetHeartbeatRequest) -> Heartbeat {
        let seen = self.observe_self();
        if Evidence::of_cluster_ids(&request.known_cluster_id, &seen.own.cluster_id).verdict() == Database::Another
            && seen.peers.is_empty()
            && seen.all_namespaces().next().is_none()
        {
            self.on_disowned(request.cluster);
        }
        seen.own
    }

    /// Notes that a cluster knows this one with another database.
    pub fn on_disowned(&self, by: String) {
        self.lock().disowned = Some((by.into(), Instant::now()));
    }

    /// Records what holds up the declared deployment, if anything.
    pub fn set_setup_obstacle(&self, obstacle: Option<String>) {
        self.lock().setup_obstacle = obstacle;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn views_of_shares(namespace: Arc<Namespace>) -> Vec<Arc<Namespace>> {
    if !namespace.placement.is_split() {
        return vec![namespace];
    }
    namespace.placement.shares_of(&IdSet::ALL).map(|(_, ids)| Arc::new(namespace.view_of(&ids))).collect()
}

const INTERVAL: Duration = Duration::from_millis(500);

const MAX_REPORTED_WORK: usize = 32;

/// A client may reconnect before DNS or its load balancer has switched, so the GOAWAY is repeated.
const GO_AWAY_INTERVAL: Duration = Duration::from_secs(5);

/// A new active cluster accepts its lease within this time.
const FAILOVER_TIME: Duration = Duration::from_secs(2);

/// Covers two heartbeats.
const DISOWNED_TIME: Duration = Duration::from_millis(2_500);
