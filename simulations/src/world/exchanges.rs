//! Shows the checkers each request with its reply, and with the stored run before and after.

use std::sync::Arc;

use replicator::{
    ids::{RunId, RunKey, WorkflowKey},
    io::{Call, Failure, Reply, Request, RequestId},
    time::Timestamp,
    workflow::MutableState,
};

use super::{
    Cluster, World,
    calls::CallId,
    shards::{NodeId, limits},
};
use crate::{
    checkers::{ClusterContext, Exchange, Observation},
    exemption::{Exemption, first_applicable},
};

/// A request to which a shard has not replied yet.
pub(super) struct PendingRequest {
    pub(super) node: NodeId,
    pub(super) id: RequestId,
    pub(super) request: Request,
    /// When the request arrived, by the cluster's clock.
    pub(super) time: Timestamp,
    /// Whether the request started a write immediately. If so, nothing else was decided with it.
    pub(super) has_own_write: bool,
    /// Whether the workflow had buffered events of a peer. The request's first write then only delivers those.
    follows_delivery: bool,
    before: Option<Arc<MutableState>>,
    /// The number of the workflow's runs that the cluster had removed when the request arrived.
    removed: Option<u64>,
    /// Likewise, the number of those that it had created.
    created: Option<u64>,
    /// Whether the namespace had a single cluster then, in the cluster's record or in the shard's.
    was_unreplicated: bool,
}

impl PendingRequest {
    pub(super) fn waits_for_worker(&self) -> bool {
        matches!(self.request.call, Call::Update(_) | Call::UpdateWithStart(..) | Call::Query { .. })
    }
}

impl Cluster {
    pub(super) fn state(&self, workflow: &WorkflowKey, run: Option<RunId>) -> Option<&Arc<MutableState>> {
        let run = run.or_else(|| self.store.current(workflow))?;
        self.states.get(&RunKey { workflow: workflow.clone(), run })
    }
}

impl World {
    pub(super) fn record_request(&mut self, call: CallId, node: NodeId, id: RequestId, request: &Request) {
        let Some(cluster) = self.nodes.get(&node).map(|node| node.cluster) else { return };
        let (here, time) = (&self.clusters[cluster], self.local_time(cluster));
        let before = here.state(&request.workflow, request.run).cloned();
        let first = RunKey { workflow: request.workflow.clone(), run: RunId::from_bytes([0; 16]) };
        let mut runs = here.states.range(first..).take_while(|(run, _)| run.workflow == request.workflow);
        let arrived = PendingRequest {
            node,
            id,
            request: request.clone(),
            time,
            has_own_write: false,
            follows_delivery: runs.any(|(_, state)| !state.local.peer_events.is_empty()),
            before,
            removed: here.removed.get(&request.workflow).copied(),
            created: here.created.get(&request.workflow).copied(),
            was_unreplicated: self.nodes[&node].unreplicated.contains(&request.workflow.namespace)
                || here.records.get(&request.workflow.namespace).is_some_and(|it| it.members().count() < 2),
        };
        self.calls.entry(call).and_modify(|call| call.arrived = Some(Box::new(arrived)));
    }

    pub(super) fn show_exchange(&mut self, call: CallId, cluster: usize, reply: &Reply) {
        let Some(arrived) = self.calls.get_mut(&call).and_then(|call| call.arrived.take()) else { return };
        let (here, request, before) = (&self.clusters[cluster], &arrived.request, arrived.before.as_deref());
        let is_retryable = matches!(
            reply,
            Err(Failure::NotActive { .. }
                | Failure::Unavailable(_)
                | Failure::Damaged(_)
                | Failure::ResourceExhausted { .. })
        );
        let is_removed =
            self.namespace_number(request.workflow.namespace).is_none_or(|number| self.namespaces[number].is_removed);
        let named = here.state(&request.workflow, request.run).map(AsRef::as_ref);
        let after = before.and_then(|before| here.states.get(&before.run)).map(AsRef::as_ref).or(named);
        let record = |state: Option<&MutableState>| state.map(|state| (state.run.run, state.local.record_version));
        // The request's first write may only have ended another cluster's workflow task. Other requests can share the
        // second.
        let is_one_write = !arrived.follows_delivery
            && before.zip(after).is_none_or(|(old, new)| new.local.record_version.0 <= old.local.record_version.0 + 1);
        // A run that the request started may have lost to the earlier one since.
        let has_new_run = arrived.created != here.created.get(&request.workflow).copied();
        let is_same_run =
            before.is_some_and(|old| here.store.current(&request.workflow) == Some(old.run.run)) && !has_new_run;
        // Or it may have lost to a deleted run, which leaves no current run again.
        let is_same_record = record(before) == record(named) && (before.is_some() || !has_new_run);
        let is_unchanged = is_same_record || arrived.has_own_write && is_one_write && is_same_run;
        let exemption = first_applicable([
            (is_retryable, Exemption::CallWithRetryableError),
            (is_removed, Exemption::CallInRemovedNamespace),
            (!self.is_owner(arrived.node), Exemption::FormerShardOwner),
            // A reply that waits for a synchronous replica may describe an earlier state.
            (self.plan.has_sync_replica && !is_unchanged, Exemption::CallWithSyncReplica),
            (arrived.removed != here.removed.get(&request.workflow).copied(), Exemption::CallDuringRemoval),
        ]);
        if let Some(exemption) = exemption {
            return self.coverage.exemptions.hit(exemption);
        }
        let may_be_unreplicated = arrived.was_unreplicated
            || here.records.get(&request.workflow.namespace).is_none_or(|it| it.members().count() < 2);
        let exchange = Exchange {
            call: &request.call,
            reply,
            now: arrived.time,
            is_isolated: arrived.has_own_write && is_one_write || record(before) == record(named),
            before,
            after,
            current: here.state(&request.workflow, None).map(AsRef::as_ref),
            store: &here.store,
            context: ClusterContext {
                limits: &limits(),
                is_surely_active: false,
                may_route: self.plan.has_versions || self.plan.has_build_ids || self.plan.has_rule,
                may_be_unreplicated,
                has_programs: true,
                max_admitted_callbacks: 0,
            },
        };
        if let Err((invariant, finding)) = self.checkers.observe(&Observation::Replied { exchange: &exchange }) {
            self.report_violation(invariant, finding);
        }
    }
}
