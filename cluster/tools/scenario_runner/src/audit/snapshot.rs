//! Reads all workflows and conflicts at the end, once they have settled.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::divergence::v1::{
    CaveatKind, Conflict, ListDivergencesRequest, divergence_service_client::DivergenceServiceClient,
};
use replicator_types::placement::Placement;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::surviving::{self, Surviving};
use crate::{
    client::CALL_TIMEOUT,
    context::Context,
    namespaces::active_clusters,
    traffic::{Seen, WorkflowKey},
};

/// What the active clusters have.
#[derive(Default)]
pub(crate) struct Snapshot {
    active: Vec<Placement>,
    pub(super) seen: BTreeMap<WorkflowKey, Seen>,
    pub(super) surviving: BTreeMap<WorkflowKey, Surviving>,
    pub(super) conflicts: BTreeMap<WorkflowKey, Vec<Conflict>>,
    /// The workflows of which faults may have destroyed the last copy of a write.
    pub(super) destroyed: BTreeSet<WorkflowKey>,
}

impl Snapshot {
    /// Reads until nothing is unsettled, or the time is up. An error is that of the last reading.
    pub(crate) async fn take(context: &Context, within: Duration) -> Result<Self, Status> {
        let (deadline, mut snapshot) = (Instant::now() + within, Self::default());
        loop {
            let read = snapshot.update(context).await;
            if deadline <= Instant::now() || read.is_ok() && snapshot.unsettled().is_none() {
                return read.map(|()| snapshot);
            }
            sleep(READ_INTERVAL).await;
        }
    }

    /// How many workflows are excused from the check for lost inputs.
    pub(crate) fn destroyed_count(&self) -> u64 {
        self.destroyed.len() as u64
    }

    /// What should still change without another call of the application.
    pub(crate) fn unsettled(&self) -> Option<String> {
        if let Some((key, _)) = self.conflicts.iter().find(|(_, all)| all.iter().any(|it| 0 < it.pending)) {
            return Some(format!("inputs of {} are neither reapplied nor discarded", key.id));
        }
        let is_unsettled = |seen, it: &Surviving| it.is_busy || it.started_task.is_some() && 0 < it.missing(seen);
        let (key, _) = self.seen.iter().find(|(key, seen)| is_unsettled(seen, &self.surviving[key]))?;
        Some(format!("{} does not go on after {}", key.id, self.surviving[key].last_events))
    }

    async fn update(&mut self, context: &Context) -> Result<(), Status> {
        let (mut active, mut conflicts) = (Vec::new(), BTreeMap::new());
        for namespace in context.scenario.deployment.namespace_names() {
            for cluster in active_clusters(&context.namespaces.placement(namespace)) {
                context.namespaces.refresh(&context.gateway, &cluster).await?;
                let placement = context.namespaces.placement(namespace);
                let is_active = |key: &WorkflowKey| placement.get(&key.id.as_str().into()).cluster.as_str() == cluster;
                let listed = list_conflicts(context, &cluster, namespace).await?;
                conflicts.extend(listed.into_iter().filter(|(key, _)| !placement.is_split() || is_active(key)));
            }
            active.push(context.namespaces.placement(namespace));
        }
        let mut seen = context.gateway.traffic.lock().workflows.clone();
        // The application may have made a namespace of its own.
        seen.retain(|key, _| context.scenario.deployment.namespace_names().any(|it| it == key.namespace));
        conflicts.keys().for_each(|key| _ = seen.entry(key.clone()).or_default());

        // A closed workflow that has all its inputs changes only by a conflict or a failover.
        let is_final = |key: &WorkflowKey, seen: &Seen| {
            active == self.active
                && !conflicts.contains_key(key)
                && self.surviving.get(key).is_some_and(|it| !it.is_open && it.missing(seen) == 0)
        };
        let stale = seen
            .iter()
            .filter(|(key, seen)| !is_final(key, seen))
            .map(|(key, seen)| (key.clone(), seen.clone()))
            .collect();
        self.surviving.extend(surviving::read_all(context, &stale).await?);
        seen.values_mut().for_each(|seen| context.forget_expired(seen));
        self.destroyed = seen.keys().filter(|key| context.may_have_lost_every_copy(key)).cloned().collect();
        (self.active, self.seen, self.conflicts) = (active, seen, conflicts);
        Ok(())
    }
}

async fn list_conflicts(
    context: &Context,
    cluster: &str,
    namespace: &str,
) -> Result<BTreeMap<WorkflowKey, Vec<Conflict>>, Status> {
    let (mut conflicts, mut next_page_token) = (BTreeMap::<_, Vec<_>>::new(), Default::default());
    loop {
        let mut request =
            Request::new(ListDivergencesRequest { namespace: namespace.into(), next_page_token, ..Default::default() });
        request.set_timeout(CALL_TIMEOUT);
        let page = DivergenceServiceClient::new(context.gateway.balancer.channel(cluster))
            .list_divergences(request)
            .await?
            .into_inner();
        if page.caveats.iter().any(|it| it.kind() == CaveatKind::ShardsUnavailable) {
            return Err(Status::unavailable(format!("shards of {cluster} do not respond")));
        }
        for run in page.runs {
            conflicts
                .entry(WorkflowKey { namespace: namespace.into(), id: run.workflow_id })
                .or_default()
                .extend(run.conflicts);
        }
        if page.next_page_token.is_empty() {
            return Ok(conflicts);
        }
        next_page_token = page.next_page_token;
    }
}

const READ_INTERVAL: Duration = Duration::from_secs(1);
