//! The steps of a call before and after its handler.
//!
//! The order is: namespace, cluster, namespace state, client and server versions, handler. Callers can observe this
//! order: an unknown namespace is reported first, whatever else is wrong.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use config::{Service, Setting};
use host_calls::poll_redirect_target;
use proto::temporal::api::enums::v1::NamespaceState as State;
use replicator::{
    io::{Consistency, Failure},
    namespace::{Namespace, NamespaceState},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};
use tokio::{
    select,
    time::{sleep, timeout},
};
use tonic::{Code, Status};

use crate::{
    call_bytes,
    caller::{Caller, FORWARDED_VERSION},
    claim::Claim,
    errors::{Error, reported_active_cluster},
    frontend::Frontend,
    handlers,
    metrics::UNKNOWN,
    outlook::Outlook,
    rates::{self, CallClass},
    redirection::{Undelivered, check_namespace_id, failover_in_progress},
    rpc::{ClusterRouting, HostRouting, Rpc, Scope},
    rpcs::handler_of,
    tokens, versions,
};

impl Frontend {
    /// Serves or rejects a call.
    pub(crate) async fn serve(&self, caller: &Caller) -> Result<Bytes, Status> {
        let admitted = self.admit(caller).await;
        let known = admitted.as_ref().ok().and_then(|(namespace, _)| namespace.as_ref());
        let metrics =
            CallMetrics::begin(self, Service::Frontend, caller.rpc, known.map_or(UNKNOWN, |namespace| &namespace.name));
        caller.record_in_span(known.map(Arc::as_ref));
        let response = async {
            let (namespace, bytes) = admitted?;
            let _held = self.hold_request(caller, namespace.as_deref(), bytes)?;
            self.authorize_commands(caller, namespace.as_deref()).await?;
            let frontends = || self.hosts.as_ref().map_or(1, |hosts| hosts.others(config::Service::Frontend).len() + 1);
            self.rates.take(
                &rates::frontend_limits(&self.limits, frontends),
                (self.clock)(),
                namespace.as_deref(),
                call_class(caller),
            )?;
            match namespace {
                Some(namespace) => {
                    self.polled_queues.record(caller, namespace.id, metrics.began);
                    let response = self.route_to_cluster(caller, &namespace).await?;
                    self.task_results.record(caller, &namespace, metrics.began);
                    Ok(response)
                }
                None => self.handle(caller, None).await,
            }
        };
        let outcome = self.with_deadline(caller, response).await.map_err(Status::from);
        metrics.end(outcome.as_ref().err().map_or(Code::Ok, Status::code));
        if let Err(status) = &outcome {
            self.refused_workers.record(caller, status);
        }
        outcome
    }

    /// Checks a call's limits and permissions. Returns its namespace, and the memory that it takes once it is decoded.
    async fn admit(&self, caller: &Caller) -> Result<(Option<Arc<Namespace>>, usize), Error> {
        let bytes = call_bytes::decoded_size(caller)?;
        Ok((self.authorized_namespace(caller).await?, bytes))
    }

    /// Authorizes a call and resolves its namespace. Returns `None` for a cluster-wide call, and for one whose handler
    /// looks up the namespace itself.
    async fn authorized_namespace(&self, caller: &Caller) -> Result<Option<Arc<Namespace>>, Error> {
        let claim = Claim::read(caller.rpc, &caller.request)?;
        if MAX_NAME < claim.namespace.len() {
            return Err(Error::invalid("Namespace length exceeds limit."));
        }
        let named = || match claim.namespace.as_str() {
            "" => Ok(None),
            name => self.namespaces.by_name(name).map(Some).ok_or_else(|| Error::NamespaceNotFound(name.into())),
        };
        match caller.rpc.scope {
            Scope::Cluster => self.authorize_caller(caller, None).await.map(|()| None),
            Scope::Name(_) => self.authorize_caller(caller, Some(&claim.namespace)).await.map(|()| None),
            Scope::Field(_) | Scope::Creates(_) => {
                self.authorize_caller(caller, Some(&claim.namespace)).await?;
                match named()? {
                    None => Err(Error::invalid("Namespace is empty.")),
                    Some(found) => check_namespace_id(caller, &found).map(|()| Some(found)),
                }
            }
            Scope::Token(_) => {
                let id = tokens::namespace_of(&claim.token);
                let token_namespace = id.as_ref().ok().and_then(|id| self.namespaces.by_id(*id));
                // Authorize both names, since an error about either would reveal whether it exists.
                let token_namespace_name = token_namespace.as_ref().map(|namespace| &namespace.name);
                let needs_check =
                    |name: &&String| token_namespace_name.is_none_or(|known| !name.is_empty() && *name != known);
                let named_too = Some(&claim.namespace).filter(needs_check);
                for name in token_namespace_name.into_iter().chain(named_too) {
                    self.authorize_caller(caller, Some(name)).await?;
                }
                let named = named()?;
                if claim.token.is_empty() {
                    return Err(Error::invalid("Task token not set on request."));
                }
                let id = id.map_err(|tokens::Malformed| Error::invalid("Error deserializing task token."))?;
                let token_namespace = token_namespace.ok_or_else(|| Error::NamespaceNotFound(id.to_string()))?;
                if named.is_some_and(|named| named.id != token_namespace.id) {
                    return Err(Error::invalid("Operation requested with a token from a different namespace."));
                }
                Ok(Some(token_namespace))
            }
        }
    }

    /// Serves a call in the cluster where it belongs.
    pub(crate) async fn route_to_cluster(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Result<Bytes, Error> {
        if caller.rpc.cluster_routing == ClusterRouting::Both {
            return self.serve_locally(caller, namespace).await;
        }
        match self.forwarding_target(caller, namespace).and_then(|_| self.outlooks.of(namespace.id)) {
            Some(Outlook::Automatic | Outlook::FailingOver) => {
                Box::pin(self.route_across_takeover(caller, namespace)).await
            }
            Some(Outlook::Unavailable) | None => self.route_once(caller, namespace).await,
        }
    }

    /// Clusters may disagree about where a call belongs, so there are two attempts: the second goes to the cluster that
    /// the first one named. If another cluster has newer information, this one waits briefly for it. Each failover during the
    /// call allows one more attempt, so a long poll outlasts any number of them.
    pub(crate) async fn route_once(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Result<Bytes, Error> {
        let mut namespace = namespace.clone();
        let mut target = self.forwarding_target(caller, &namespace);
        let mut is_named_active = false;
        let (mut attempt, mut allowed_attempts) = (0, 2);
        while attempt < allowed_attempts {
            let outcome = match &target {
                Some(cluster) => Box::pin(self.forward_while_active(caller, cluster, &namespace)).await,
                None => self.serve_once_active(caller, &namespace, is_named_active).await,
            };
            match outcome.as_ref().err().and_then(reported_active_cluster) {
                Some(active) if self.may_forward(caller, &namespace) => {
                    is_named_active = target.is_some();
                    target = (active != self.cluster_info.cluster.as_str()).then(|| active.into());
                }
                // A refusal would deny what the first attempt may have done.
                _ if 0 < attempt && caller.rpc.waits_after_write => return outcome.map_err(|_| outcome_unknown()),
                // An update that was only admitted is not replicated. Its caller is sending it again at this moment.
                _ if 0 < attempt && caller.rpc.name == "PollWorkflowExecutionUpdate" => {
                    return outcome
                        .map_err(|it| if it.is_not_found() { failover_in_progress(&namespace.name) } else { it });
                }
                _ => return outcome,
            }
            attempt += 1;
            if let Some(latest) = self.namespaces.by_id(namespace.id)
                && caller.assignment(&namespace).version < caller.assignment(&latest).version
            {
                allowed_attempts += 1;
                namespace = latest;
            }
        }
        Err(failover_in_progress(&namespace.name))
    }

    /// Waits until this cluster is no longer active for a call.
    pub(crate) async fn until_demoted(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Error {
        let mut known = namespace.clone();
        while self.is_active_for(caller, &known) {
            match self.namespaces.changed(&known).await {
                Some(changed) => known = changed,
                None => std::future::pending().await,
            }
        }
        self.not_active(caller, &known)
    }

    /// Forwards a call, and abandons it shortly after the namespace fails over from that cluster. A read, such as a long poll, then goes
    /// to the new active cluster.
    async fn forward_while_active(
        &self,
        caller: &Caller,
        cluster: &ClusterName,
        namespace: &Arc<Namespace>,
    ) -> Result<Bytes, Error> {
        let failed_over = async {
            let mut known = namespace.clone();
            while caller.assignment(&known) == caller.assignment(namespace)
                || caller.assignment(&known).cluster == *cluster
            {
                known = self.namespaces.changed(&known).await?;
            }
            sleep(FORWARD_GRACE_PERIOD).await;
            Some(known)
        };
        select! {
            biased;
            response = self.forward(caller, cluster, namespace.id) => response.map_err(Error::from),
            Some(known) = failed_over => {
                if caller.rpc.is_read() {
                    return Err(self.not_active(caller, &known));
                }
                let text = format!("cluster {cluster} does not respond, and the namespace has failed over from it; try again");
                Err(Undelivered::NoResponse.status(text).into())
            }
        }
    }

    /// Serves a call locally. If only another cluster knows that this one is active, waits until this one knows it too.
    /// `is_named_active`: the other cluster's response named this one as active. Otherwise the call may carry a newer failover
    /// version.
    async fn serve_once_active(
        &self,
        caller: &Caller,
        namespace: &Arc<Namespace>,
        is_named_active: bool,
    ) -> Result<Bytes, Error> {
        let outcome = self.serve_locally(caller, namespace).await;
        if outcome.as_ref().err().and_then(reported_active_cluster).is_none() {
            return outcome;
        }
        let version = FailoverVersion(caller.header(FORWARDED_VERSION).parse().unwrap_or_default());
        let is_current = |known: &Namespace| match is_named_active {
            true => self.is_active_for(caller, known),
            false => version <= caller.assignment(known).version,
        };
        match self.await_namespace_update(namespace, is_current).await {
            Some(updated) => self.serve_locally(caller, &updated).await,
            None => outcome,
        }
    }

    /// Waits briefly for a record of a namespace that is newer than `seen`, unless `seen` is current and still the newest.
    async fn await_namespace_update(
        &self,
        seen: &Arc<Namespace>,
        is_current: impl Fn(&Namespace) -> bool,
    ) -> Option<Arc<Namespace>> {
        let updated = async {
            let mut known = self.namespaces.by_id(seen.id)?;
            while !is_current(&known) {
                known = self.namespaces.changed(&known).await?;
            }
            Some(known).filter(|known| !Arc::ptr_eq(known, seen))
        };
        timeout(FAILOVER_PROPAGATION_TIMEOUT, updated).await.ok()?
    }

    /// Serves a call in this cluster.
    pub(crate) async fn serve_locally(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Result<Bytes, Error> {
        check_state(caller.rpc, namespace)?;
        let is_active = self.is_active_for(caller, namespace);
        let needs_latest = self.consistency_for(caller, namespace) == Consistency::Latest;
        // A shard refuses a write by itself, but as a standby it would answer a read.
        if needs_latest && caller.rpc.is_read() && !is_active {
            return Err(self.not_active(caller, namespace));
        }
        // A poll may return the task of a cluster that has become active since. `start_under_lease` checks the tasks of this one.
        if caller.rpc.is_poll {
            return self.handle(caller, Some(namespace)).await;
        }
        if !caller.rpc.needs_lease() || !is_active {
            let expects_latest = is_active && needs_latest;
            if expects_latest {
                self.check_active_cluster(caller, namespace)?;
            }
            let response = self.handle(caller, Some(namespace)).await;
            if expects_latest && namespace.sync_replica.is_some() {
                // After a failover during the call, the shard has answered as a standby, which waits for no replica.
                self.check_active_cluster(caller, namespace)?;
            }
            return response.map_err(|error| {
                if expects_latest { self.recheck_not_found(caller, namespace, error) } else { error }
            });
        }
        self.under_lease(caller, namespace, self.handle(caller, Some(namespace))).await
    }

    /// Serves a write to a namespace that is active here, according to this host's record.
    async fn under_lease(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        response: impl Future<Output = Result<Bytes, Error>>,
    ) -> Result<Bytes, Error> {
        self.await_lease(namespace, || caller.lease_scope(namespace.id)).await?;
        let response = response.await?;
        // If another cluster has taken over meanwhile, the caller must not rely on what this one wrote.
        match self.check_lease(caller, namespace) {
            // "Not active" would imply that nothing was written.
            Err(Error::Refused(_)) if !self.may_forward(caller, namespace) => Err(outcome_unknown()),
            checked => checked.map(|()| response),
        }
    }

    async fn handle(&self, caller: &Caller, namespace: Option<&Arc<Namespace>>) -> Result<Bytes, Error> {
        versions::check(caller)?;
        let _permit = match namespace.filter(|_| LISTING_VERBS.iter().any(|verb| caller.rpc.name.starts_with(verb))) {
            Some(namespace) => Some(self.lists.admit(namespace.id, history::Priority::Normal, 0).await?),
            None => None,
        };
        match (&self.hosts, namespace) {
            (Some(hosts), Some(namespace)) => Box::pin(self.route_to_owner(hosts, caller, namespace)).await,
            _ => self.run_handler(caller, namespace).await,
        }
    }

    /// Runs the handler on this host, and counts the call for the service that it belongs to as well.
    pub(crate) async fn run_handler(
        &self,
        caller: &Caller,
        namespace: Option<&Arc<Namespace>>,
    ) -> Result<Bytes, Error> {
        let service = match caller.rpc.host_routing {
            HostRouting::Workflow(_)
            | HostRouting::Schedule(_)
            | HostRouting::Batch(_)
            | HostRouting::Activity(_)
            | HostRouting::ActivityOf(..)
            | HostRouting::Operation(_)
            | HostRouting::Task => Service::History,
            HostRouting::Queue(_)
            | HostRouting::QueryTask
            | HostRouting::Root(_)
            | HostRouting::NexusTask(_)
            | HostRouting::Workers => Service::Matching,
            HostRouting::Any | HostRouting::Shard => {
                return self.run_confirmed(caller, namespace).await;
            }
        };
        let metrics =
            CallMetrics::begin(self, service, caller.rpc, namespace.map_or(UNKNOWN, |namespace| &namespace.name));
        let response = async {
            let limit = if service == Service::Matching { Setting::MatchingRps } else { Setting::HistoryRps };
            self.rates.take_service(&self.limits, limit, self.now())?;
            self.run_confirmed(caller, namespace).await
        };
        let outcome = response.await.map_err(Status::from);
        if let Some(namespace) = namespace.filter(|_| outcome.is_ok()) {
            self.shares.on_response(namespace, caller.rpc);
        }
        // A poll that is redirected to another host did not fail.
        let failed = outcome.as_ref().err().filter(|status| poll_redirect_target(status).is_none());
        metrics.end(failed.map_or(Code::Ok, Status::code));
        Ok(outcome?)
    }

    /// Runs the handler. Shards hold their own replies for a synchronous replica. Any other response or refusal may reveal
    /// the namespace's settings, and waits here.
    async fn run_confirmed(&self, caller: &Caller, namespace: Option<&Arc<Namespace>>) -> Result<Bytes, Error> {
        let outcome = handlers::run(handler_of(caller.rpc), self, caller, namespace).await;
        if let Some(namespace) = namespace.filter(|it| it.sync_replica.is_some())
            && self.is_active_for(caller, namespace)
            && reveals_settings(caller.rpc)
            && !matches!(&outcome, Err(Error::Status(status)) if status.code() == Code::Unavailable)
        {
            self.namespaces.confirm(namespace.id).await?;
        }
        outcome
    }

    /// Serves or rejects a call that another host of the cluster has checked and forwarded.
    pub(crate) async fn serve_internal(&self, caller: &Caller) -> Result<Bytes, Status> {
        let admitted = match self.admit(caller).await {
            // The other host knows the namespace, so this one will know it shortly.
            Err(Error::NamespaceNotFound(_)) => Err(Error::Refused(Failure::ShardMoved)),
            admitted => admitted,
        };
        caller.record_in_span(admitted.as_ref().ok().and_then(|(namespace, _)| namespace.as_deref()));
        let response = async {
            let (namespace, bytes) = admitted?;
            let _held = self.hold_request(caller, namespace.as_deref(), bytes)?;
            let response = self.run_handler(caller, namespace.as_ref());
            // The other host has not checked the lease if it has learned of a failover before this one.
            let is_active = |namespace: &&Arc<Namespace>| self.is_active_for(caller, namespace);
            match namespace.as_ref().filter(is_active) {
                Some(namespace) if caller.rpc.needs_lease() && !caller.rpc.is_poll => {
                    Box::pin(self.under_lease(caller, namespace, response)).await
                }
                _ => response.await,
            }
        };
        self.with_deadline(caller, response).await.map_err(Status::from)
    }

    /// Enforces the caller's deadline.
    async fn with_deadline(
        &self,
        caller: &Caller,
        response: impl Future<Output = Result<Bytes, Error>>,
    ) -> Result<Bytes, Error> {
        match caller.deadline {
            // A timeout would poll the call once.
            Some(deadline) if deadline <= self.now() => Err(Error::DeadlineExceeded),
            Some(deadline) => {
                timeout(deadline.since(self.now()), response).await.unwrap_or(Err(Error::DeadlineExceeded))
            }
            None => response.await,
        }
    }
}

fn outcome_unknown() -> Error {
    let text = "the namespace failed over to another cluster during the call; the outcome is unknown";
    Failure::Unavailable(text.into()).into()
}

/// The rate limit class of a call.
fn call_class(caller: &Caller) -> CallClass {
    if caller.is_operator() {
        return CallClass::Operator;
    }
    let prefix = caller.rpc.name.strip_suffix("WorkflowExecutions");
    match prefix.is_some_and(|verb| LISTING_VERBS.iter().any(|known| verb.starts_with(known))) {
        true => CallClass::Visibility,
        false => CallClass::Other,
    }
}

/// Whether a method is answered from the namespace's settings. Lists and counts are eventually consistent.
fn reveals_settings(rpc: &Rpc) -> bool {
    rpc.cluster_routing == ClusterRouting::Active
        && matches!(rpc.host_routing, HostRouting::Any | HostRouting::Queue(_))
        && !LISTING_VERBS.iter().any(|verb| rpc.name.starts_with(verb))
}

const LISTING_VERBS: [&str; 3] = ["List", "Count", "Scan"];

/// Checks that the namespace's state allows the method.
fn check_state(rpc: &Rpc, namespace: &Namespace) -> Result<(), Error> {
    let state = match namespace.state {
        _ if namespace.is_restorable() => State::Deleted,
        _ if namespace.is_soft_deleted() && !is_served_while_soft_deleted(rpc) => State::SoftDeleted,
        NamespaceState::Registered => State::Registered,
        NamespaceState::Deprecated => State::Deprecated,
        NamespaceState::Deleted => State::Deleted,
    };
    let allowed: &[State] = match rpc.scope {
        Scope::Creates(_) => &[State::Registered],
        _ => &[State::Registered, State::Deprecated],
    };
    if allowed.contains(&state) {
        return Ok(());
    }
    Err(Error::NamespaceInvalidState { namespace: namespace.name.clone(), state, allowed: allowed.to_vec() })
}

/// Operators can still read the runs, but a query needs a worker. Workers stay connected, and get no tasks.
fn is_served_while_soft_deleted(rpc: &Rpc) -> bool {
    let is_of_idle_worker = rpc.is_poll || ["RecordWorkerHeartbeat", "ShutdownWorker"].contains(&rpc.name);
    is_of_idle_worker || rpc.is_read() && !["QueryWorkflow", "PollWorkflowExecutionUpdate"].contains(&rpc.name)
}

/// Records the metrics of one call. If it is dropped before `end`, the call counts as cancelled.
struct CallMetrics<'a> {
    frontend: &'a Frontend,
    service: Service,
    rpc: &'static Rpc,
    namespace: String,
    began: Timestamp,
    code: Code,
}

impl<'a> CallMetrics<'a> {
    fn begin(frontend: &'a Frontend, service: Service, rpc: &'static Rpc, namespace: &str) -> Self {
        frontend.meter.begin(service, rpc.name, namespace);
        Self { frontend, service, rpc, namespace: namespace.into(), began: frontend.now(), code: Code::Cancelled }
    }

    fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CallMetrics<'_> {
    fn drop(&mut self) {
        let took = self.frontend.now().since(self.began);
        self.frontend.meter.end(self.service, self.rpc.name, &self.namespace, self.code, took);
    }
}

/// How long a failover may take to propagate between connected clusters.
const FAILOVER_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a cluster may still respond to a forwarded call after the namespace has failed over from it.
const FORWARD_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Maximum length of a namespace name, in bytes.
const MAX_NAME: usize = 1000;

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
