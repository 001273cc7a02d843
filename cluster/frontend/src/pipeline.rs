//! The steps of a call before and after its handler.
//!
//! The order is: namespace, cluster, namespace state, client and server versions, handler. Callers can observe this
//! order: an unknown namespace is reported first, whatever else is wrong.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use config::Service;
use config::Setting;
use hosts::wanted_at;
use proto::temporal::api::enums::v1::NamespaceState as State;
use replicator::{
    ids::NamespaceId,
    io::Failure,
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
    caller::{Caller, FORWARDED_VERSION},
    claim::Claim,
    errors::{Error, active_cluster},
    frontend::Frontend,
    handlers,
    metrics::UNKNOWN,
    rates::{self, What},
    redirection::{check_meant, undecided},
    rpc::{Home, Place, Rpc, Scope},
    rpcs::handler_of,
    tokens, versions,
};

impl Frontend {
    /// Serves or rejects a call.
    pub(crate) async fn answer(&self, caller: &Caller) -> Result<Bytes, Status> {
        let namespace = self.admit(caller).await;
        let known = namespace.as_ref().ok().and_then(Option::as_ref);
        let count =
            Count::begin(self, Service::Frontend, caller.rpc, known.map_or(UNKNOWN, |namespace| &namespace.name));
        caller.follow(known.map(Arc::as_ref));
        let answer = async {
            let namespace = namespace?;
            self.permit_commands(caller, namespace.as_deref()).await?;
            let frontends = || self.hosts.as_ref().map_or(1, |hosts| hosts.others(config::Service::Frontend).len() + 1);
            self.rates.take(
                &rates::of_frontend(&self.limits, frontends),
                (self.clock)(),
                namespace.as_deref(),
                wanted(caller),
            )?;
            match namespace {
                Some(namespace) => self.place(caller, &namespace).await,
                None => self.handle(caller, None).await,
            }
        };
        let outcome = self.in_time(caller, answer).await.map_err(Status::from);
        count.end(outcome.as_ref().err().map_or(Code::Ok, Status::code));
        if let Err(status) = &outcome {
            self.refused_workers.note(caller, status);
        }
        outcome
    }

    /// Authorizes a call and resolves its namespace. Returns `None` for a cluster-wide call, and for one whose handler
    /// looks up the namespace itself.
    async fn admit(&self, caller: &Caller) -> Result<Option<Arc<Namespace>>, Error> {
        let claim = Claim::read(caller.rpc, &caller.request)?;
        if MAX_NAME < claim.namespace.len() {
            return Err(Error::invalid("Namespace length exceeds limit."));
        }
        let named = || match claim.namespace.as_str() {
            "" => Ok(None),
            name => self.namespaces.by_name(name).map(Some).ok_or_else(|| Error::NamespaceNotFound(name.into())),
        };
        match caller.rpc.scope {
            Scope::Cluster => self.permit_caller(caller, None).await.map(|()| None),
            Scope::Name(_) => self.permit_caller(caller, Some(&claim.namespace)).await.map(|()| None),
            Scope::Field(_) | Scope::Begins(_) => {
                self.permit_caller(caller, Some(&claim.namespace)).await?;
                match named()? {
                    None => Err(Error::invalid("Namespace is empty.")),
                    Some(found) => check_meant(caller, &found).map(|()| Some(found)),
                }
            }
            Scope::Token(_) => {
                let id = tokens::namespace_of(&claim.token);
                let of_token = id.as_ref().ok().and_then(|id| self.namespaces.by_id(*id));
                // Authorize both names, since an error about either would reveal whether it exists.
                let of_token_name = of_token.as_ref().map(|namespace| &namespace.name);
                let is_news = |name: &&String| of_token_name.is_none_or(|known| !name.is_empty() && *name != known);
                let named_too = Some(&claim.namespace).filter(is_news);
                for name in of_token_name.into_iter().chain(named_too) {
                    self.permit_caller(caller, Some(name)).await?;
                }
                let named = named()?;
                if claim.token.is_empty() {
                    return Err(Error::invalid("Task token not set on request."));
                }
                let id = id.map_err(|tokens::Malformed| Error::invalid("Error deserializing task token."))?;
                let of_token = of_token.ok_or_else(|| Error::NamespaceNotFound(id.to_string()))?;
                if named.is_some_and(|named| named.id != of_token.id) {
                    return Err(Error::invalid("Operation requested with a token from a different namespace."));
                }
                Ok(Some(of_token))
            }
        }
    }

    /// Serves a call in the cluster where it belongs. Clusters may disagree about which one that is, so there are two
    /// attempts: the second goes to the cluster that the first one named. If another cluster has newer information,
    /// this one waits briefly for it.
    pub(crate) async fn place(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Result<Bytes, Error> {
        if caller.rpc.place == Place::Wherever {
            return self.here(caller, namespace).await;
        }
        let mut elsewhere = self.elsewhere(caller, namespace);
        let mut is_told = false;
        for _ in 0..2 {
            let outcome = match &elsewhere {
                Some(cluster) => Box::pin(self.forward_while_there(caller, cluster, namespace)).await,
                None => self.here_soon(caller, namespace, is_told).await,
            };
            match outcome.as_ref().err().and_then(active_elsewhere) {
                Some(active) if self.may_forward(caller, namespace) => {
                    is_told = elsewhere.is_some();
                    elsewhere = (active != self.about.cluster.as_str()).then(|| active.into());
                }
                _ => return outcome,
            }
        }
        Err(undecided(&namespace.name))
    }

    /// Forwards a call, and abandons it shortly after the namespace fails over from that cluster. A frozen machine
    /// keeps its connections open for half a minute, and the caller would otherwise wait that long.
    async fn forward_while_there(
        &self,
        caller: &Caller,
        cluster: &ClusterName,
        namespace: &Arc<Namespace>,
    ) -> Result<Bytes, Error> {
        let has_left = async {
            let mut known = namespace.clone();
            while known.failover_version == namespace.failover_version || known.active == *cluster {
                known = self.namespaces.changed(&known).await?;
            }
            sleep(LAST_ANSWER).await;
            Some(())
        };
        select! {
            biased;
            answer = self.forward(caller, cluster, namespace.id) => answer.map_err(Error::from),
            Some(()) = has_left => {
                let text = format!("cluster {cluster} does not respond, and the namespace has failed over from it; try again");
                Err(Failure::Unavailable(text).into())
            }
        }
    }

    /// Serves a call locally. If only another cluster knows that this one is active, waits until this one knows it too.
    /// `is_told`: the other cluster's response named this one as active. Otherwise the call may carry a newer failover
    /// version.
    async fn here_soon(&self, caller: &Caller, namespace: &Arc<Namespace>, is_told: bool) -> Result<Bytes, Error> {
        let outcome = self.here(caller, namespace).await;
        if outcome.as_ref().err().and_then(active_elsewhere).is_none() {
            return outcome;
        }
        let version = FailoverVersion(caller.header(FORWARDED_VERSION).parse().unwrap_or_default());
        let is_news = |known: &Namespace| match is_told {
            true => known.is_active_in(&self.about.cluster),
            false => version <= known.failover_version,
        };
        match self.hear(namespace.id, is_news).await {
            true => self.here(caller, namespace).await,
            false => outcome,
        }
    }

    /// Waits briefly for a newer record of a namespace. Returns whether it arrived.
    async fn hear(&self, id: NamespaceId, is_news: impl Fn(&Namespace) -> bool) -> bool {
        let heard = async {
            let mut known = self.namespaces.by_id(id).filter(|known| !is_news(known))?;
            while !is_news(&known) {
                known = self.namespaces.changed(&known).await?;
            }
            Some(())
        };
        matches!(timeout(NEWS, heard).await, Ok(Some(())))
    }

    /// Serves a call in this cluster.
    pub(crate) async fn here(&self, caller: &Caller, namespace: &Arc<Namespace>) -> Result<Bytes, Error> {
        check_state(caller.rpc, namespace)?;
        let is_active = namespace.is_active_in(&self.about.cluster);
        if !caller.rpc.needs_lease() || !is_active {
            // A caller whose read may be forwarded expects the active cluster's data.
            let expects_news = is_active && self.may_forward(caller, namespace);
            if expects_news {
                self.check_holder(namespace)?;
            }
            let answer = self.handle(caller, Some(namespace)).await;
            return answer.map_err(|error| if expects_news { self.doubt(namespace, error) } else { error });
        }
        // A poll waits anyway.
        if !caller.rpc.is_poll {
            self.gain_lease(namespace).await?;
        }
        let answer = self.handle(caller, Some(namespace)).await?;
        // If another cluster has taken over meanwhile, the caller must not rely on what this one wrote.
        match self.check_lease(namespace) {
            // A worker stops on "not active". If it retries, it gets tasks from the new active cluster.
            Err(Error::Refused(_)) if caller.rpc.is_poll => {
                Err(Failure::Unavailable("the namespace has failed over to another cluster; poll again".into()).into())
            }
            // "Not active" would imply that nothing was written.
            Err(Error::Refused(_)) if !self.may_forward(caller, namespace) => {
                let text = "the namespace failed over to another cluster during the call; the outcome is unknown";
                Err(Failure::Unavailable(text.into()).into())
            }
            checked => checked.map(|()| answer),
        }
    }

    async fn handle(&self, caller: &Caller, namespace: Option<&Arc<Namespace>>) -> Result<Bytes, Error> {
        versions::check(caller)?;
        match (&self.hosts, namespace) {
            (Some(hosts), Some(namespace)) => Box::pin(self.at_home(hosts, caller, namespace)).await,
            _ => self.at_service(caller, namespace).await,
        }
    }

    /// Runs the handler on this host, and counts the call for the service that it belongs to as well.
    pub(crate) async fn at_service(&self, caller: &Caller, namespace: Option<&Arc<Namespace>>) -> Result<Bytes, Error> {
        let service = match caller.rpc.home {
            Home::Workflow(_)
            | Home::Schedule(_)
            | Home::Batch(_)
            | Home::Activity(_)
            | Home::ActivityOf(..)
            | Home::Operation(_)
            | Home::Task => Service::History,
            Home::Queue(_) | Home::Question | Home::Root(_) | Home::NexusTask(_) | Home::Workers => Service::Matching,
            Home::Any | Home::Shard => return handlers::run(handler_of(caller.rpc), self, caller, namespace).await,
        };
        let count = Count::begin(self, service, caller.rpc, namespace.map_or(UNKNOWN, |namespace| &namespace.name));
        let answer = async {
            let limit = if service == Service::Matching { Setting::MatchingRps } else { Setting::HistoryRps };
            self.rates.take_service(&self.limits, limit, self.now())?;
            handlers::run(handler_of(caller.rpc), self, caller, namespace).await
        };
        let outcome = answer.await.map_err(Status::from);
        // A poll that is redirected to another host did not fail.
        let failed = outcome.as_ref().err().filter(|status| wanted_at(status).is_none());
        count.end(failed.map_or(Code::Ok, Status::code));
        Ok(outcome?)
    }

    /// Serves or rejects a call that another host of the cluster has checked and forwarded.
    pub(crate) async fn answer_inside(&self, caller: &Caller) -> Result<Bytes, Status> {
        let namespace = match self.admit(caller).await {
            // The other host knows the namespace, so this one will know it shortly.
            Err(Error::NamespaceNotFound(_)) => Err(Error::Refused(Failure::Moved)),
            admitted => admitted,
        };
        caller.follow(namespace.as_ref().ok().and_then(Option::as_ref).map(Arc::as_ref));
        let answer = async { self.at_service(caller, namespace?.as_ref()).await };
        self.in_time(caller, answer).await.map_err(Status::from)
    }

    /// Enforces the caller's deadline.
    async fn in_time(
        &self,
        caller: &Caller,
        answer: impl Future<Output = Result<Bytes, Error>>,
    ) -> Result<Bytes, Error> {
        match caller.deadline {
            Some(deadline) => timeout(deadline.since(self.now()), answer).await.unwrap_or(Err(Error::DeadlineExceeded)),
            None => answer.await,
        }
    }
}

/// The rate limit class of a call.
fn wanted(caller: &Caller) -> What {
    if caller.is_operator() {
        return What::Operation;
    }
    let of_runs = caller.rpc.name.strip_suffix("WorkflowExecutions");
    match of_runs.is_some_and(|verb| ["List", "Count", "Scan"].iter().any(|known| verb.starts_with(known))) {
        true => What::List,
        false => What::Other,
    }
}

/// Checks that the namespace's state allows the method.
fn check_state(rpc: &Rpc, namespace: &Namespace) -> Result<(), Error> {
    let state = match namespace.state {
        NamespaceState::Registered => State::Registered,
        NamespaceState::Deprecated => State::Deprecated,
        NamespaceState::Deleted => State::Deleted,
    };
    let allowed: &[State] = match rpc.scope {
        Scope::Begins(_) => &[State::Registered],
        _ => &[State::Registered, State::Deprecated],
    };
    if allowed.contains(&state) {
        return Ok(());
    }
    Err(Error::NamespaceInvalidState { namespace: namespace.name.clone(), state, allowed: allowed.to_vec() })
}

/// The cluster that an error names as the active one.
fn active_elsewhere(error: &Error) -> Option<String> {
    match error {
        Error::Refused(Failure::NotActive { active, .. }) => Some(active.clone()),
        Error::Status(status) => active_cluster(status),
        _ => None,
    }
}

/// Records the metrics of one call. If it is dropped before `end`, the call counts as cancelled.
struct Count<'a> {
    frontend: &'a Frontend,
    service: Service,
    rpc: &'static Rpc,
    namespace: String,
    began: Timestamp,
    code: Code,
}

impl<'a> Count<'a> {
    fn begin(frontend: &'a Frontend, service: Service, rpc: &'static Rpc, namespace: &str) -> Self {
        frontend.meter.begin(service, rpc.name, namespace);
        Self { frontend, service, rpc, namespace: namespace.into(), began: frontend.now(), code: Code::Cancelled }
    }

    fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Count<'_> {
    fn drop(&mut self) {
        let took = self.frontend.now().since(self.began);
        self.frontend.meter.end(self.service, self.rpc.name, &self.namespace, self.code, took);
    }
}

/// How long a failover may take to propagate between connected clusters.
const NEWS: Duration = Duration::from_secs(1);

/// How long a cluster may still respond to a forwarded call after the namespace has failed over from it.
const LAST_ANSWER: Duration = Duration::from_millis(500);

/// Maximum length of a namespace name, in bytes.
const MAX_NAME: usize = 1000;

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
