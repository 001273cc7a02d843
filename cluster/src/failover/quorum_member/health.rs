//! The health that this cluster reports to the quorum: whether its store accepts writes, whether all its shards and
//! services are running, and what keeps it from taking over a namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::{join, join_all};
use history::History;
use hosts::{Host, HostCallError, Hosts, Service};
use proto::meridian::{
    evacuation::v1::Evacuations,
    internal::v1::{
        GetHealthRequest, GetHealthResponse, NamespaceHealth, member_host_service_client::MemberHostServiceClient,
    },
};
use quorum::{ClusterFault, NamespaceStatus, SyncReplica};
use replicator::{ids::NamespaceId, namespace::GroupMembership, shard::ConfirmationStatus};
use store::Store;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::{
    driver::{Event, LocalMember, Parts},
    store_probe::{self, StoreProbe},
};
use crate::{
    failover::evacuations::record::evacuated_clusters,
    multi_host::{AllShards, quarantined_at_least},
    storage::documents::Document,
};

/// Starts the health checks. They run while the quorum governs at least one namespace.
pub(super) fn start(member: LocalMember, parts: &Parts, shards: AllShards, evacuations: Document<Evacuations>) {
    let (mut probe, monotonic) =
        (StoreProbe::new(parts.store.clone(), parts.monotonic.clone()), parts.monotonic.clone());
    let (mut lease_state, mut failing_since, records) = (member.lease_state.clone(), None, parts.namespaces.clone());
    (parts.spawn)(Box::pin(async move {
        // The channel closes when the member stops.
        while lease_state.has_changed().is_ok()
            && lease_state.wait_for(|state| !state.decisions.namespaces.is_empty()).await.is_ok()
        {
            let store_fault = probe.check().await;
            let namespaces: Vec<_> = lease_state.borrow().decisions.namespaces.keys().copied().collect();
            let (local, mut hosts) = join(of_shards(&shards.local, &namespaces), of_others(&shards, &namespaces)).await;
            hosts.push(local);
            let (count, now) = (shards.local.shard_count() as usize, monotonic());
            let failing = fault(&hosts, count, shards.hosts.as_ref());
            failing_since = failing.as_ref().map(|_| failing_since.unwrap_or(now));
            let grace = if shards.hosts.is_some() { HOST_GRACE_PERIOD } else { Duration::ZERO };
            let lasted = failing_since.and_then(|since| now.checked_sub(since + grace));
            let shard_fault =
                failing.zip(lasted).map(|((text, is_down), lasted)| ClusterFault { text, lasted, is_down });
            let mut statuses = statuses(&hosts, count, &namespaces);
            for (id, status) in &mut statuses {
                let Some(record) = records.as_ref().and_then(|all| all.get_by_id(*id)) else { continue };
                status.evacuated = evacuated_clusters(&evacuations.get(), &record.name);
                status.group = GroupMembership::of(&record.data);
            }
            member.send(Event::Health(store_fault.or(shard_fault), statuses));
            sleep(CHECK_INTERVAL).await;
        }
    }));
}

/// The health of a host that does not run the member.
pub(super) async fn of_host(history: &History, store: &dyn Store, namespaces: &[NamespaceId]) -> GetHealthResponse {
    let mut health = of_shards(history, namespaces).await;
    if !health.shard_ids.is_empty() && !store_probe::is_reachable(store).await {
        health.fault = "one of its processes cannot reach the store".into();
    }
    health
}

/// The address of a host whose release serves calls without a lease, if there is one.
pub(super) async fn outdated_host(hosts: &Hosts) -> Option<String> {
    let is_outdated = async |host: Host| match ask(&host, &[]).await {
        Err(HostCallError::Refused(status)) if status.code() == Code::Unimplemented => {
            Some(host.member().address.clone())
        }
        _ => None,
    };
    join_all(hosts.all_others().into_iter().map(is_outdated)).await.into_iter().flatten().next()
}

/// The health of the other hosts that respond.
async fn of_others(shards: &AllShards, namespaces: &[NamespaceId]) -> Vec<GetHealthResponse> {
    let others = shards.hosts.as_ref().map(|hosts| hosts.others(Service::History)).unwrap_or_default();
    let responses = join_all(others.iter().map(|host| ask(host, namespaces))).await;
    responses.into_iter().flatten().filter(|health| health.namespaces.len() == namespaces.len()).collect()
}

async fn ask(host: &Host, namespaces: &[NamespaceId]) -> Result<GetHealthResponse, HostCallError> {
    let request = GetHealthRequest { namespace_ids: namespaces.iter().map(ToString::to_string).collect() };
    let mut client = MemberHostServiceClient::new(host.channel());
    let response = timeout(HOST_TIMEOUT, host.await_response(client.get_health(request))).await;
    response.map_err(|_| HostCallError::Lost)?.map(tonic::Response::into_inner)
}

/// The health of this host's shards.
async fn of_shards(history: &History, namespaces: &[NamespaceId]) -> GetHealthResponse {
    let mut health = GetHealthResponse { fault: history.failure_summary().unwrap_or_default(), ..Default::default() };
    let quarantined = history.quarantined().await;
    for (number, namespace) in namespaces.iter().copied().enumerate() {
        let listed = quarantined.values().flatten().filter(|task| task.run.workflow.namespace == namespace).count();
        let (status, resynced) = (history.namespace_status(namespace).await, history.resynced(namespace).await);
        if number == 0 {
            health.shard_ids = resynced.keys().map(|shard| shard.0).collect();
        }
        let confirmations = history.confirmations(namespace).await;
        let is_complete = confirmations.keys().map(|shard| &shard.0).eq(&health.shard_ids);
        let confirmations = confirmations.into_values().filter(|_| is_complete).map(of_shard);
        health.namespaces.push(NamespaceHealth {
            quarantined_tasks: quarantined_at_least(status.as_ref(), listed) as u64,
            shards_needing_resync: resynced.values().filter(|is_resynced| !**is_resynced).count() as u64,
            ..confirmations.reduce(merge).unwrap_or_default()
        });
    }
    health
}

fn of_shard(status: ConfirmationStatus) -> NamespaceHealth {
    NamespaceHealth {
        sync_replica: status.sync_replica.map(|name| name.to_string()).unwrap_or_default(),
        is_in_sync: status.is_in_sync,
        is_late: SYNC_REPLICA_TIMEOUT < status.oldest_wait,
        caught_up_clusters: status.caught_up.iter().map(ToString::to_string).collect(),
        ..NamespaceHealth::default()
    }
}

/// The state of a namespace in two sets of shards together.
fn merge(mut one: NamespaceHealth, other: NamespaceHealth) -> NamespaceHealth {
    one.caught_up_clusters.retain(|name| other.caught_up_clusters.contains(name));
    NamespaceHealth {
        quarantined_tasks: one.quarantined_tasks.saturating_add(other.quarantined_tasks),
        shards_needing_resync: one.shards_needing_resync.saturating_add(other.shards_needing_resync),
        sync_replica: if one.sync_replica == other.sync_replica { one.sync_replica } else { String::new() },
        is_in_sync: one.is_in_sync && other.is_in_sync,
        is_late: one.is_late || other.is_late,
        caught_up_clusters: one.caught_up_clusters,
    }
}

/// What keeps the hosts from serving, and whether the cluster is down. The cause of a few failing shards may be a run,
/// which would follow its namespace in a failover, so the policy's minimum stay applies to them.
fn fault(health: &[GetHealthResponse], shards: usize, hosts: Option<&Hosts>) -> Option<(String, bool)> {
    let failing = health.iter().find(|host| !host.fault.is_empty()).map(|host| (host.fault.clone(), false));
    let Some(view) = hosts.map(Hosts::view) else { return failing };
    let services = [(Service::Frontend, "frontend"), (Service::History, "history"), (Service::Matching, "matching")];
    if let Some((_, name)) = services.iter().find(|(service, _)| view.members(*service).next().is_none()) {
        return Some((format!("none of its processes runs the {name} service"), true));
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
    namespaces: &[NamespaceId],
) -> BTreeMap<NamespaceId, NamespaceStatus> {
    // Of two hosts that report a shard, one is a former owner.
    let reported: usize = health.iter().map(|host| host.shard_ids.len()).sum();
    let is_complete = reported == shards && running_shards(health).len() == shards;
    let status = |number: usize| {
        let owners = health.iter().filter(|host| !host.shard_ids.is_empty());
        let all = owners.map(|host| host.namespaces[number].clone()).reduce(merge).unwrap_or_default();
        let obstacle = match (all.quarantined_tasks, all.shards_needing_resync) {
            (0, 0) => None,
            (0, shards) => Some(format!("it still needs a resync in {shards} shards")),
            (quarantined, _) => Some(format!("it has {quarantined} quarantined tasks of the namespace")),
        };
        let sync_replica = (is_complete && !all.sync_replica.is_empty()).then(|| SyncReplica {
            name: all.sync_replica.as_str().into(),
            is_complete: all.is_in_sync,
            is_late: all.is_late,
        });
        let caught_up = all.caught_up_clusters.iter().filter(|_| is_complete).map(|name| name.as_str().into());
        NamespaceStatus { obstacle, sync_replica, nearly_caught_up: caught_up.collect(), ..NamespaceStatus::default() }
    };
    namespaces.iter().enumerate().map(|(number, namespace)| (*namespace, status(number))).collect()
}

/// A synchronous replica that has not confirmed a write within this time is dropped, if that is allowed.
const SYNC_REPLICA_TIMEOUT: Duration = Duration::from_millis(1_500);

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
            let statuses = statuses(&Vec::from_iter(hosts.iter().map(host)), 3, &[NamespaceId::from_bytes([1; 16])]);
            statuses.into_values().next().unwrap().sync_replica.map(|replica| replica.name.to_string())
        };
        assert_eq!(replica(&[(&[1, 2], "b"), (&[3], "b"), (&[], "")]).as_deref(), Some("b"));
        assert_eq!(replica(&[(&[1, 2], "b"), (&[3], "")]), None);
        assert_eq!(replica(&[(&[1, 2], "b")]), None, "a shard is missing");
        assert_eq!(replica(&[(&[1, 2], "b"), (&[2], "b")]), None, "one is missing, and one has two owners");
        assert_eq!(replica(&[(&[1, 2], "b"), (&[2, 3], "b")]), None);
    }
}
