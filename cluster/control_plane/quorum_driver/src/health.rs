//! The health that this cluster reports to the quorum: whether its store accepts writes, whether all its shards and
//! services are running, and what keeps it from taking over a namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use documents::{document::Documents, evacuations::evacuated_clusters, scrubs::has_pending_sacrifice};
use futures_util::future::{join, join_all};
use history::{CheckedNamespace, History, ShardHealth};
use host_calls::{Host, HostCallError, Hosts, Service};
use multi_host::{AllShards, missing_service};
use proto::meridian::internal::v1::{
    self as internal, GetHealthRequest, GetHealthResponse, NamespaceHealth,
    member_host_service_client::MemberHostServiceClient,
};
use quorum::{ClusterFault, Decisions, Enforced, Governed, NamespaceStatus, Obstacle, Share};
use replicator::{
    ids::NamespaceId,
    namespace::GroupMembership,
    placement::{IdSet, NamedPlacement, VersionMap},
    shard::ReplicaStatus,
    time::{duration, proto_duration},
    version::ClusterName,
};
use store::Store;
use takeover_readiness::Inspector;
use tokio::time::{sleep, timeout};

use crate::{
    driver::Parts,
    local_member::{Event, LocalMember},
    store_probe,
    store_probe::StoreProbe,
};

/// Starts the health checks. They run while the quorum governs at least one namespace.
pub(super) fn start(member: LocalMember, parts: &Parts, shards: AllShards, documents: Documents) {
    let (mut probe, monotonic) =
        (StoreProbe::new(parts.store.clone(), parts.monotonic.clone()), parts.monotonic.clone());
    let (mut lease_state, mut failing_since, me) = (member.lease_state.clone(), None, parts.me.name.clone());
    let Some(metadata) = parts.metadata.clone() else { return };
    (parts.spawn)(Box::pin(async move {
        // The channel closes when the member stops.
        while lease_state.has_changed().is_ok()
            && lease_state.wait_for(|state| !state.decisions.namespaces.is_empty()).await.is_ok()
        {
            let store_fault = probe.check(|| shards.local.written_slots()).await;
            let decisions = lease_state.borrow().decisions.clone();
            let namespaces = checked_namespaces(&decisions, &me);
            let (local, mut hosts) = join(of_shards(&shards.local, &namespaces), of_others(&shards, &namespaces)).await;
            hosts.push(local);
            let (count, now) = (shards.local.shard_count() as usize, monotonic());
            let failing = fault(&hosts, count, shards.hosts.as_ref());
            failing_since = failing.as_ref().map(|_| failing_since.unwrap_or(now));
            let grace = if shards.hosts.is_some() { HOST_GRACE_PERIOD } else { Duration::ZERO };
            let lasted = failing_since.and_then(|since| now.checked_sub(since + grace));
            let shard_fault =
                failing.zip(lasted).map(|((text, is_down), lasted)| ClusterFault { text, lasted, is_down });
            let timeouts = decisions.namespaces.iter().map(|(id, governed)| (*id, governed.policy.replica_timeout()));
            let mut statuses = statuses(&hosts, count, timeouts);
            for (id, status) in &mut statuses {
                let Some(record) = metadata.namespaces().get_by_id(*id) else { continue };
                if !record.is_on(&me) {
                    status.obstacle = Some(Obstacle::Namespace("it is not in the namespace's list of clusters".into()));
                }
                status.has_withdrawn = has_pending_sacrifice(&documents.scrubs.get(), me.as_str(), &record.name);
                if status.has_withdrawn {
                    status.obstacle = Some(Obstacle::Namespace("it has given up writes of a damaged run".into()));
                }
                let known = documents.evacuations.get();
                status.evacuated = evacuated_clusters(&known, &record.name);
                status.evacuation_numbers =
                    known.by_cluster.iter().map(|(name, it)| (name.as_str().into(), it.number)).collect();
                status.group = GroupMembership::of(&record.data);
                let order = NamedPlacement::order_of(&record.data, &record.placement.share_of(&me));
                status.order = order.into_iter().map(Into::into).collect();
            }
            check_entering(Inspector { metadata: &metadata, shards: &shards }, (&decisions, &me), &mut statuses).await;
            member.send(Event::Health(store_fault.or(shard_fault), statuses));
            sleep(CHECK_INTERVAL).await;
        }
    }));
}

fn checked_namespaces(decisions: &Decisions, me: &ClusterName) -> Vec<CheckedNamespace> {
    let in_sync_at = |governed: &Governed| {
        let others = governed.shares.values().filter(|it| it.cluster != *me);
        let protected = others.flat_map(Share::parts).filter(|it| decisions.is_in_sync(it, me));
        let ids = protected.fold(IdSet::NONE, |ids, share| ids.union(&share.ids));
        (!ids.is_empty()).then(|| governed.placement.versions().only(&ids))
    };
    decisions.namespaces.iter().map(|(id, governed)| (*id, in_sync_at(governed))).collect()
}

/// A cluster that is about to enter the in-sync set must also have what is replicated outside the shards. No other counts
/// as complete: the log may drop the present replica, because it was restored, before this status is used.
async fn check_entering(
    inspector: Inspector<'_>,
    (decisions, me): (&Decisions, &ClusterName),
    statuses: &mut BTreeMap<NamespaceId, NamespaceStatus>,
) {
    let mut checks = Vec::new();
    for (id, status) in statuses.iter_mut().filter(|(_, status)| status.is_replica_complete) {
        let logged = decisions.namespaces[id].shares.get(me).and_then(|share| share.complete_replica());
        let entering = status.enforced.clusters().last().filter(|name| Some(*name) != logged).cloned();
        status.is_replica_complete = false;
        if let Some(name) = entering {
            // The rest follow in later rounds.
            let is_checked = checks.len() < MAX_ENTERING;
            checks.push(async move {
                status.is_replica_complete =
                    is_checked && timeout(HOST_TIMEOUT, inspector.has_settings(*id, &name)).await == Ok(true);
            });
        }
    }
    join_all(checks).await;
}

/// The health of a host that does not run the member.
pub(super) async fn of_host(
    history: &History,
    store: &dyn Store,
    namespaces: &[CheckedNamespace],
) -> GetHealthResponse {
    let mut health = of_shards(history, namespaces).await;
    if !health.shard_ids.is_empty() && !store_probe::is_reachable(store).await {
        health.fault = "one of its processes cannot reach the store".into();
    }
    health
}

/// The health of the other hosts that respond.
async fn of_others(shards: &AllShards, namespaces: &[CheckedNamespace]) -> Vec<GetHealthResponse> {
    let others = shards.hosts.as_ref().map(|hosts| hosts.others(Service::History)).unwrap_or_default();
    let responses = join_all(others.iter().map(|host| ask(host, namespaces))).await;
    responses.into_iter().flatten().filter(|health| health.namespaces.len() == namespaces.len()).collect()
}

async fn ask(host: &Host, namespaces: &[CheckedNamespace]) -> Result<GetHealthResponse, HostCallError> {
    let in_sync = namespaces.iter().filter_map(|(id, versions)| Some((id.to_string(), versions.as_ref()?)));
    let maps = in_sync.clone().map(|(id, versions)| (id, internal::VersionMap { entries: versions.to_wire() }));
    let request = GetHealthRequest {
        namespace_ids: namespaces.iter().map(|(id, _)| id.to_string()).collect(),
        in_sync_versions: in_sync.map(|(id, versions)| (id, versions.lowest().0)).collect(),
        in_sync_version_maps: maps.filter(|(_, map)| !map.entries.is_empty()).collect(),
    };
    let mut client = MemberHostServiceClient::new(host.channel());
    let response = timeout(HOST_TIMEOUT, host.await_response(client.get_health(request))).await;
    response.map_err(|_| HostCallError::Lost)?.map(tonic::Response::into_inner)
}

/// The health of this host's shards.
async fn of_shards(history: &History, namespaces: &[CheckedNamespace]) -> GetHealthResponse {
    let mut totals = Vec::from_iter(namespaces.iter().map(|_| Total::default()));
    let add =
        |answer: &[ShardHealth], shards| totals.iter_mut().zip(answer).for_each(|(total, it)| total.add(it, shards));
    let shards = history.health(namespaces, add).await;
    let of_namespace = |(total, (_, in_sync_at)): (Total, &CheckedNamespace)| total.into_health(in_sync_at.is_some());
    GetHealthResponse {
        fault: history.failure_summary().unwrap_or_default(),
        shard_ids: shards.iter().map(|shard| shard.0).collect(),
        namespaces: totals.into_iter().zip(namespaces).map(of_namespace).collect(),
    }
}

/// The state of a namespace in the shards that have answered so far.
#[derive(Default)]
struct Total {
    quarantined_tasks: usize,
    shards_needing_resync: usize,
    /// Whether a shard does not know yet how its writes are confirmed.
    has_unknown_replica: bool,
    /// The merged replicas, and the last one that was merged. Most shards have that one too, and merging it again changes nothing.
    replicas: Option<(NamespaceHealth, ReplicaStatus)>,
}

impl Total {
    /// Adds an answer that so many shards have given.
    fn add(&mut self, health: &ShardHealth, shards: usize) {
        self.quarantined_tasks += shards * health.quarantined;
        self.shards_needing_resync += if health.is_synced { 0 } else { shards };
        let Some(replica) = &health.replica else { return self.has_unknown_replica = true };
        if self.replicas.as_ref().is_none_or(|(_, last)| last != replica) {
            let earlier = self.replicas.take().map(|(merged, _)| merged);
            let merged = earlier.into_iter().chain([of_shard(replica.clone())]).reduce(merge);
            self.replicas = merged.map(|merged| (merged, replica.clone()));
        }
    }

    fn into_health(self, is_replica: bool) -> NamespaceHealth {
        NamespaceHealth {
            quarantined_tasks: self.quarantined_tasks as u64,
            // The replica has all that was acknowledged. The source of its resync may be waiting for its takeover.
            shards_needing_resync: if is_replica { 0 } else { self.shards_needing_resync as u64 },
            ..self.replicas.filter(|_| !self.has_unknown_replica).map(|(merged, _)| merged).unwrap_or_default()
        }
    }
}

fn of_shard(ReplicaStatus { confirmation: status, lags, complete_versions }: ReplicaStatus) -> NamespaceHealth {
    let complete = complete_versions.unwrap_or_default();
    NamespaceHealth {
        lags: lags.into_iter().map(|(name, lag)| (name.to_string(), proto_duration(lag))).collect(),
        complete_version: complete.lowest().0,
        complete_version_map: complete.to_wire(),
        oldest_wait: Some(proto_duration(status.oldest_wait)),
        next_sync_replica: status.next_sync_replica.map(|name| name.to_string()).unwrap_or_default(),
        sync_replica: status.sync_replica.map(|name| name.to_string()).unwrap_or_default(),
        is_in_sync: status.is_in_sync,
        caught_up_clusters: status.caught_up.iter().map(ToString::to_string).collect(),
        ..NamespaceHealth::default()
    }
}

/// The state of a namespace in two sets of shards together.
fn merge(mut one: NamespaceHealth, other: NamespaceHealth) -> NamespaceHealth {
    one.caught_up_clusters.retain(|name| other.caught_up_clusters.contains(name));
    let complete = complete_versions(&one).zip(&complete_versions(&other), |one, other| *one.min(other));
    let longer = |one, other| proto_duration(duration(one).max(duration(other)));
    let lags =
        one.lags.iter().filter_map(|(name, lag)| Some((name.clone(), longer(Some(lag), Some(other.lags.get(name)?)))));
    if (&one.sync_replica, &one.next_sync_replica) != (&other.sync_replica, &other.next_sync_replica) {
        (one.sync_replica, one.next_sync_replica) = Default::default();
    }
    NamespaceHealth {
        lags: lags.collect(),
        oldest_wait: Some(longer(one.oldest_wait.as_ref(), other.oldest_wait.as_ref())),
        complete_version: complete.lowest().0,
        complete_version_map: complete.to_wire(),
        quarantined_tasks: one.quarantined_tasks.saturating_add(other.quarantined_tasks),
        shards_needing_resync: one.shards_needing_resync.saturating_add(other.shards_needing_resync),
        is_in_sync: one.is_in_sync && other.is_in_sync,
        ..one
    }
}

fn complete_versions(health: &NamespaceHealth) -> VersionMap {
    VersionMap::from_wire(health.complete_version, &health.complete_version_map)
}

/// What keeps the hosts from serving, and whether the cluster is down. The cause of a few failing shards may be a run,
/// which would follow its namespace in a failover, so the policy's minimum stay applies to them.
fn fault(health: &[GetHealthResponse], shards: usize, hosts: Option<&Hosts>) -> Option<(String, bool)> {
    let failing = health.iter().find(|host| !host.fault.is_empty()).map(|host| (host.fault.clone(), false));
    let Some(hosts) = hosts else { return failing };
    if let Some(text) = missing_service(hosts) {
        return Some((text, true));
    }
    match shards.saturating_sub(running_shards(health).len()) {
        0 => failing,
        missing => Some((format!("{missing} of its {shards} shards are not running"), shards < 2 * missing)),
    }
}

fn running_shards(health: &[GetHealthResponse]) -> BTreeSet<u32> {
    health.iter().flat_map(|host| &host.shard_ids).copied().collect()
}

fn statuses(
    health: &[GetHealthResponse],
    shards: usize,
    replica_timeouts: impl IntoIterator<Item = (NamespaceId, Duration)>,
) -> BTreeMap<NamespaceId, NamespaceStatus> {
    // Of two hosts that report a shard, one is a former owner.
    let reported: usize = health.iter().map(|host| host.shard_ids.len()).sum();
    let is_complete = reported == shards && running_shards(health).len() == shards;
    let status = |number: usize, replica_timeout: Duration| {
        let owners = health.iter().filter(|host| !host.shard_ids.is_empty());
        let all = owners.map(|host| host.namespaces[number].clone()).reduce(merge).unwrap_or_default();
        let obstacle = match (all.quarantined_tasks, all.shards_needing_resync) {
            (0, 0) => None,
            (tasks, 0) => Some(Obstacle::Quarantine(format!("it has {tasks} quarantined tasks of the namespace"))),
            (_, shards) => Some(Obstacle::Namespace(format!("it still needs a resync in {shards} shards"))),
        };
        let is_late = |it: &NamespaceHealth| replica_timeout < duration(it.oldest_wait.as_ref());
        let is_replica_late = health.iter().any(|host| is_late(&host.namespaces[number]));
        let all = if is_complete { all } else { NamespaceHealth::default() };
        let name = |name: &str| (!name.is_empty()).then(|| name.into());
        NamespaceStatus {
            obstacle,
            is_replica_late,
            enforced: Enforced { replica: name(&all.sync_replica), next: name(&all.next_sync_replica) },
            is_replica_complete: all.is_in_sync,
            nearly_caught_up: all.caught_up_clusters.iter().map(|name| name.as_str().into()).collect(),
            complete_versions: complete_versions(&all),
            lags: all.lags.iter().map(|(name, lag)| (name.as_str().into(), duration(Some(lag)))).collect(),
            ..NamespaceStatus::default()
        }
    };
    replica_timeouts.into_iter().enumerate().map(|(number, (id, timeout))| (id, status(number, timeout))).collect()
}

/// For how many namespaces one round asks a peer about its settings.
const MAX_ENTERING: usize = 64;
/// The interval between health checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long another host may take to report its health.
const HOST_TIMEOUT: Duration = Duration::from_millis(1_200);

/// How long the other hosts have to take over from a lost one before the cluster reports a fault.
const HOST_GRACE_PERIOD: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_synchronous_replica_counts_only_if_the_one_owner_of_each_shard_waits_for_it() {
        let replica = |hosts: &[(&[u32], &str)]| {
            let host = |(shards, name): &(&[u32], &str)| GetHealthResponse {
                shard_ids: shards.to_vec(),
                namespaces: vec![NamespaceHealth { sync_replica: (*name).into(), ..NamespaceHealth::default() }],
                ..GetHealthResponse::default()
            };
            let statuses = statuses(
                &Vec::from_iter(hosts.iter().map(host)),
                3,
                [(NamespaceId::from_bytes([1; 16]), Duration::MAX)],
            );
            statuses.into_values().next().unwrap().enforced.replica.map(|name| name.to_string())
        };
        assert_eq!(replica(&[(&[1, 2], "b"), (&[3], "b"), (&[], "")]).as_deref(), Some("b"));
        assert_eq!(replica(&[(&[1, 2], "b"), (&[3], "")]), None);
        assert_eq!(replica(&[(&[1, 2], "b")]), None, "a shard is missing");
        assert_eq!(replica(&[(&[1, 2], "b"), (&[2], "b")]), None, "one is missing, and one has two owners");
        assert_eq!(replica(&[(&[1, 2], "b"), (&[2, 3], "b")]), None);
    }
}
