//! Checks whether this cluster may serve a namespace that its own record shows as active here.
//!
//! Under a quorum, another cluster may have taken the namespace over without this one knowing. So the lease is checked
//! before a call is handled, and again before the response is sent. For a poll, that call is the start of its task. A read needs no lease. But if the read may be
//! forwarded, a cluster without a lease does not return `NOT_FOUND` for it.

use std::time::Duration;

use authorization::Role;
use replicator::{io::Failure, namespace::Namespace};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{
    caller::Caller,
    errors::Error,
    frontend::{Frontend, LeaseScope, NoLease},
    rpc::{ClusterRouting, Rpc},
};

impl Rpc {
    /// Whether callers rely on the response after another cluster takes over. Reads may be stale.
    pub(crate) fn needs_lease(&self) -> bool {
        self.cluster_routing != ClusterRouting::Local && self.role == Some(Role::WRITER)
    }
}

impl Frontend {
    /// Waits briefly until this cluster holds the lease.
    pub(crate) async fn await_lease(&self, namespace: &Namespace, scope: impl Fn() -> LeaseScope) -> Result<(), Error> {
        let until = Instant::now() + LEASE_WAIT_TIMEOUT;
        loop {
            match self.check_scope(namespace, &scope) {
                Err(Error::Status(_)) if Instant::now() < until => sleep(LEASE_POLL_INTERVAL).await,
                checked => return checked,
            }
        }
    }

    /// Like [`Self::await_lease`], and never fails with "not active": a worker would stop, and matching would drop the task.
    pub(crate) async fn await_lease_for_task(
        &self,
        namespace: &Namespace,
        scope: impl Fn() -> LeaseScope,
    ) -> Result<(), Failure> {
        let checked = self.await_lease(namespace, scope).await;
        checked.map_err(|no_lease| Failure::Unavailable(Status::from(no_lease).message().into()))
    }

    /// Asks a shard to start a task. A poll outlasts leases and failovers, so the lease is checked here and not for the whole poll.
    pub(crate) async fn start_under_lease(&self, request: replicator::io::Request) -> replicator::io::Reply {
        let workflow = request.workflow.workflow.clone();
        let namespace = self.namespaces.by_id(request.workflow.namespace);
        let Some(namespace) = namespace.filter(|it| it.is_active_for(&workflow, &self.cluster_info.cluster)) else {
            return self.call_unless_cut_off(request).await;
        };
        let scope = || LeaseScope::Workflow(workflow.clone());
        // A task that its worker cannot be given would use up an attempt.
        self.await_lease_for_task(&namespace, scope).await?;
        let started = self.call_unless_cut_off(request).await?;
        // If another cluster has taken over meanwhile, no worker may act on what this one wrote.
        self.await_lease_for_task(&namespace, scope).await?;
        Ok(started)
    }

    /// Fails if another cluster is known to be active. The quorum knows this before the namespace's record does,
    /// because the record needs a write and the store may be down.
    pub(crate) fn check_active_cluster(&self, caller: &Caller, namespace: &Namespace) -> Result<(), Error> {
        match self.check_lease(caller, namespace) {
            Err(not_active @ Error::Refused(_)) => Err(not_active),
            _ => Ok(()),
        }
    }

    /// Maps the error of a failed read: without a lease, `NOT_FOUND` becomes the lease error. A run that is missing
    /// here may have started in another cluster, and SDKs do not retry `NOT_FOUND`.
    pub(crate) fn recheck_not_found(&self, caller: &Caller, namespace: &Namespace, error: Error) -> Error {
        if error.is_not_found() { self.check_lease(caller, namespace).err().unwrap_or(error) } else { error }
    }

    /// Fails if this cluster does not hold the lease, or has lost it.
    pub(crate) fn check_lease(&self, caller: &Caller, namespace: &Namespace) -> Result<(), Error> {
        self.check_scope(namespace, &|| caller.lease_scope(namespace.id))
    }

    fn check_scope(&self, namespace: &Namespace, scope: &dyn Fn() -> LeaseScope) -> Result<(), Error> {
        (self.lease)(namespace, scope).map_err(|NoLease { active, text }| match active {
            Some(active) => Error::Refused(Failure::NotActive {
                namespace: namespace.name.clone(),
                current: self.cluster_info.cluster.to_string(),
                active: active.to_string(),
            }),
            None => Status::unavailable(text).into(),
        })
    }
}

/// How long a call waits for the lease during a failover.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use replicator::placement::Placement;
    use std::sync::Arc;

    use metadata::{PeerChannel, Signature};
    use proto::temporal::api::{common::v1::WorkflowExecution, workflowservice::v1 as api};
    use replicator::{io::Response, version::ClusterName};
    use tonic::Code;

    use super::*;
    use crate::{
        Policy,
        fake::{FakeRun, FakeShards, World, namespace, serve},
    };

    #[tokio::test(start_paused = true)]
    async fn a_read_follows_the_quorum_before_the_record_is_updated() {
        assert_eq!(events(&without_lease(Policy::AllApis, Some("b")), "").await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_without_a_lease_serves_reads_but_never_returns_not_found() {
        let world = without_lease(Policy::AllApis, None);
        assert_eq!(events(&world, "").await, Ok(2));
        assert_eq!(events(&world, UNKNOWN_RUN).await, Err(Code::Unavailable));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_is_never_forwarded_is_served_as_on_a_standby() {
        let world = without_lease(Policy::SelectedApis, Some("b"));
        assert_eq!(events(&world, "").await, Ok(2));
        assert_eq!(events(&world, UNKNOWN_RUN).await, Err(Code::NotFound));
    }

    #[tokio::test(start_paused = true)]
    async fn the_lease_is_checked_for_the_workflow_of_a_call() {
        let lease: crate::Lease = Arc::new(|_, scope| match scope() {
            LeaseScope::Workflow(id) if id.as_str() == "staying" => Ok(()),
            _ => Err(NoLease { active: None, text: String::new() }),
        });
        let shards = FakeShards::new(|_, _| Ok(Response::Done));
        let world = World::leased("a", shards, (Policy::Noop, Arc::new(|_| None)), Arc::new(|_, _| None), lease);
        world.namespaces.put(namespace("orders"));
        for (id, expected) in [("staying", Ok(())), ("leaving", Err(Code::Unavailable))] {
            let workflow_execution = Some(WorkflowExecution { workflow_id: id.into(), run_id: String::new() });
            let request = api::TerminateWorkflowExecutionRequest {
                namespace: "orders".into(),
                workflow_execution,
                ..Default::default()
            };
            let response: Result<api::TerminateWorkflowExecutionResponse, _> =
                world.call("TerminateWorkflowExecution", &request, &[], None).await;
            assert_eq!(response.map(drop).map_err(|status| status.code()), expected);
        }
    }

    const UNKNOWN_RUN: &str = "00000000-0000-4000-8000-000000000099";

    /// Cluster a, which is active by its record but has no lease. Its run has two events; the run in b has three.
    fn without_lease(policy: Policy, active: Option<&'static str>) -> World {
        let shards = |batches: &str| {
            let shards = FakeShards::new(|_, _| Ok(Response::Done));
            shards.put(FakeRun { batches: batches.into(), ..Default::default() });
            shards
        };
        let b = World::new("b", shards("1-2 3-3"), policy, Arc::new(|_| None));
        b.namespaces.put(Namespace {
            placement: Placement::whole("b".into(), namespace("orders").home().version),
            ..namespace("orders")
        });
        let only = serve(b.service());
        let to_b =
            PeerChannel::new(channel::Pool::new(move || only.clone()), Signature::new("a".into(), Arc::new(|_, _| {})));
        let peers = Arc::new(move |_: &ClusterName| Some(to_b.clone()));
        let lease: crate::Lease =
            Arc::new(move |_, _| Err(NoLease { active: active.map(Into::into), text: String::new() }));
        let a = World::leased("a", shards("1-2"), (policy, peers), Arc::new(|_, _| None), lease);
        a.namespaces.put(namespace("orders"));
        a
    }

    async fn events(world: &World, run: &str) -> Result<usize, Code> {
        let execution = Some(WorkflowExecution { workflow_id: "w".into(), run_id: run.into() });
        let request =
            api::GetWorkflowExecutionHistoryRequest { namespace: "orders".into(), execution, ..Default::default() };
        let response: api::GetWorkflowExecutionHistoryResponse =
            world.call("GetWorkflowExecutionHistory", &request, &[], None).await.map_err(|status| status.code())?;
        Ok(response.history.unwrap_or_default().events.len())
    }
}
