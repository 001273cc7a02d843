//! Routes a call in a multi-host cluster to the host that owns its shard or task queue.
//!
//! As between clusters, a forwarded call sends the same bytes to the same method, with the caller's remaining timeout.
//! The receiving host serves or rejects it. Hosts may briefly disagree about the owner of a shard, or the shard may be
//! moving. In that case the call had no effect and is retried on the new owner: the caller only sees a delay. If the
//! outcome is unknown, only calls that change nothing are retried. Other calls must be retried by the caller, which
//! knows their request ids.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use host_calls::{Host, HostCallError, Hosts, Owner, POLL_REDIRECT, ROOT, calls, is_moved, poll_redirect_target};
use matching::{QueueKey, QueueKind};
use replicator::{
    activity, batch,
    ids::{NamespaceId, WorkflowId, WorkflowKey},
    io::Failure,
    namespace::Namespace,
    nexus,
    placement::Assignment,
    schedule,
};
use tokio::{select, time::sleep};
use tonic::Status;
use tracing::Span;
use uuid::Uuid;

use crate::{
    caller::{
        Caller, FORWARDED, FORWARDED_BY, FORWARDED_BY_HOST, FORWARDED_VERSION, PROPAGATED_HEADERS, REDIRECTION,
        select_headers,
    },
    claim::{field, text},
    errors::Error,
    frontend::{Frontend, LeaseScope},
    handlers,
    rpc::{HostRouting, Rpc},
    rpcs::handler_of,
    tokens::{QueryToken, TaskToken},
};

impl Caller {
    /// The assignment of the call's workflow, or of home if it has none.
    pub(crate) fn assignment<'a>(&self, namespace: &'a Namespace) -> &'a Assignment {
        let of_workflow = || self.workflow(namespace.id).map_or(namespace.home(), |it| namespace.assignment(&it));
        namespace.placement.as_uniform().unwrap_or_else(of_workflow)
    }

    /// What a cluster needs a lease for to serve the call.
    pub(crate) fn lease_scope(&self, namespace: NamespaceId) -> LeaseScope {
        match self.rpc.is_for_any_share() {
            true => LeaseScope::AnyWorkflow,
            false => self.workflow(namespace).map_or(LeaseScope::Home, LeaseScope::Workflow),
        }
    }

    fn workflow(&self, namespace: NamespaceId) -> Option<WorkflowId> {
        match RoutingKey::from_call(self, namespace) {
            Ok(Some(RoutingKey::Workflow(key))) => Some(key.workflow),
            _ => None,
        }
    }

    /// Records the call's namespace and workflow id in its trace span.
    pub(crate) fn record_in_span(&self, namespace: Option<&Namespace>) {
        let Some(namespace) = namespace.filter(|_| calls::is_tracing_enabled()) else { return };
        let span = Span::current();
        span.record("temporalNamespace", &namespace.name);
        if let Ok(Some(RoutingKey::Workflow(workflow))) = RoutingKey::from_call(self, namespace.id) {
            span.record("temporalWorkflowID", tracing::field::display(&workflow.workflow));
        }
    }
}

impl Frontend {
    /// Serves a call on its owning host.
    pub(crate) async fn route_to_owner(
        &self,
        hosts: &Hosts,
        caller: &Caller,
        namespace: &Arc<Namespace>,
    ) -> Result<Bytes, Error> {
        let Some(key) = RoutingKey::from_call(caller, namespace.id)? else {
            return handlers::run(handler_of(caller.rpc), self, caller, Some(namespace)).await;
        };
        let partition = match &key {
            RoutingKey::Partition(namespace, name) => self.poll_partition(hosts, caller.rpc, *namespace, name),
            RoutingKey::Workflow(_) | RoutingKey::Queue(..) => ROOT,
        };
        let give_up_at = self.now() + ROUTING_TIMEOUT;
        let mut redirect: Option<Uuid> = None;
        loop {
            let owner = redirect.take().and_then(|host| hosts.host_by_id(host));
            let outcome = match owner.unwrap_or_else(|| key.owner(hosts, partition)) {
                Owner::Local => self.run_handler(caller, Some(namespace)).await,
                // A poll that has waited long enough returns empty.
                Owner::Remote(_) if caller.rpc.is_poll && self.is_stopping() => return Ok(Bytes::new()),
                Owner::Remote(host) if caller.rpc.is_poll => select! {
                    biased;
                    outcome = self.forward_to_host(&host, caller) => outcome,
                    // The other host ends the poll as soon as it learns that this one is shutting down. This is the
                    // fallback in case it does not learn of it.
                    () = self.wait_after_stop(POLL_DRAIN_TIMEOUT) => return Ok(Bytes::new()),
                },
                Owner::Remote(host) => self.forward_to_host(&host, caller).await,
                Owner::Unassigned => Err(Error::Refused(Failure::ShardMoved)),
            };
            redirect = outcome.as_ref().err().and_then(redirect_target);
            match outcome {
                // No time is left to wait on another host, so the poll returns empty.
                Err(_) if redirect.is_some() && !self.has_time(caller) => return Ok(Bytes::new()),
                Err(_) if redirect.is_some() => {}
                Err(error) if is_misrouted(&error) && self.now() < give_up_at => sleep(RETRY_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    /// The partition at which a poll waits: one of this host, unless others need pollers.
    fn poll_partition(&self, hosts: &Hosts, rpc: &Rpc, namespace: NamespaceId, queue: &str) -> u32 {
        let kind = match rpc.name {
            "PollWorkflowTaskQueue" => Some(QueueKind::Workflow),
            "PollActivityTaskQueue" => Some(QueueKind::Activity),
            _ => None,
        };
        let stays = |_: &u32| kind.is_some_and(|kind| self.matching.keeps_poll(&QueueKey::new(namespace, kind, queue)));
        hosts
            .local_partition(namespace, queue)
            .filter(stays)
            .unwrap_or_else(|| hosts.read_partition(namespace, queue, self.next_poll()))
    }

    /// Whether a poll has time to wait on another host.
    fn has_time(&self, caller: &Caller) -> bool {
        caller.deadline.is_some_and(|deadline| MIN_REDIRECT_TIME <= deadline.since(self.now()))
    }

    /// Forwards a call to a host.
    pub(crate) async fn forward_to_host(&self, host: &Host, caller: &Caller) -> Result<Bytes, Error> {
        let mut headers =
            select_headers(&caller.headers, &[&PROPAGATED_HEADERS[..], &REDIRECTION_HEADERS[..]].concat());
        if let Some(hosts) = &self.hosts {
            headers.insert(FORWARDED_BY_HOST, hosts.me().to_string().parse().expect("a UUID is a valid header value"));
        }
        caller.origin.forward_certificate(&mut headers);
        let timeout = caller.deadline.map(|deadline| deadline.since(self.now()));
        match host.forward(caller.rpc.name, caller.request.clone(), headers, timeout).await {
            Ok(response) => Ok(response),
            Err(HostCallError::Refused(status)) => Err(relay_status(&status).into()),
            Err(error) if error.had_no_effect() || is_safe_to_retry(caller.rpc) => {
                tracing::debug!(
                    host = host.member().address,
                    method = caller.rpc.name,
                    trouble = %error,
                    "retrying a forwarded call"
                );
                Err(Error::Refused(Failure::ShardMoved))
            }
            Err(_) => {
                let text = "lost the connection to the owning host; the outcome of the call is unknown; try again";
                Err(Failure::Unavailable(text.into()).into())
            }
        }
    }
}

/// The target of a call, which determines its owning host.
enum RoutingKey {
    Workflow(WorkflowKey),
    /// A whole task queue, or its root partition.
    Queue(NamespaceId, String),
    /// Any partition of a task queue.
    Partition(NamespaceId, String),
}

impl RoutingKey {
    /// Returns `None` if any host can serve or reject the call.
    fn from_call(caller: &Caller, namespace: NamespaceId) -> Result<Option<Self>, Error> {
        let request = &caller.request;
        let workflow = |id: String| Self::Workflow(WorkflowKey { namespace, workflow: id.as_str().into() });
        let token = || field(request, TOKEN);
        Ok(match caller.rpc.host_routing {
            HostRouting::Any | HostRouting::Shard => None,
            HostRouting::Workflow(path) => workflow_at(path, request)?.map(workflow),
            HostRouting::Schedule(_)
            | HostRouting::Batch(_)
            | HostRouting::Activity(_)
            | HostRouting::ActivityOf(..)
            | HostRouting::Operation(_) => target_workflow_id(caller.rpc, request).map(workflow),
            HostRouting::Task => TaskToken::decode(&token()?).ok().map(|token| Self::Workflow(token.workflow)),
            HostRouting::QueryTask => {
                QueryToken::decode(&token()?).ok().map(|token| Self::Queue(token.namespace, token.task_queue))
            }
            HostRouting::NexusTask(number) => {
                QueryToken::decode(&field(request, number)?).ok().map(|token| Self::Queue(namespace, token.task_queue))
            }
            HostRouting::Workers => Some(Self::Queue(namespace, "/_sys/workers".into())),
            HostRouting::Root(number) => Some(Self::Queue(namespace, text(&field(request, number)?, QUEUE_NAME)?)),
            HostRouting::Queue(number) => {
                let queue = field(request, number)?;
                let (name, normal) = (text(&queue, QUEUE_NAME)?, text(&queue, NORMAL_NAME)?);
                if !normal.is_empty() {
                    return Ok(Some(Self::Queue(namespace, normal)));
                }
                let key = if caller.rpc.is_poll { Self::Partition } else { Self::Queue };
                Some(name).filter(|name| !name.is_empty()).map(|name| key(namespace, name))
            }
        })
    }

    fn owner(&self, hosts: &Hosts, partition: u32) -> Owner {
        match self {
            Self::Workflow(workflow) => hosts.workflow_owner(workflow),
            Self::Queue(namespace, name) | Self::Partition(namespace, name) => {
                hosts.partition_owner(*namespace, name, partition)
            }
        }
    }
}

/// The id of the workflow that a request names.
pub(crate) fn target_workflow_id(rpc: &Rpc, request: &Bytes) -> Option<String> {
    match rpc.host_routing {
        HostRouting::Workflow(path) => workflow_at(path, request).ok().flatten(),
        HostRouting::Schedule(field) => Some(schedule::workflow_id(&text(request, field).ok()?)),
        HostRouting::Batch(field) => Some(batch::workflow_id(&text(request, field).ok()?)),
        HostRouting::Activity(field) => Some(activity::workflow_id(&text(request, field).ok()?)),
        HostRouting::Operation(field) => Some(nexus::workflow_id(&text(request, field).ok()?)),
        HostRouting::ActivityOf(workflow, activity) => match text(request, workflow).ok()? {
            none if none.is_empty() => Some(activity::workflow_id(&text(request, activity).ok()?)),
            workflow => Some(workflow),
        },
        _ => None,
    }
}

fn workflow_at(path: &[u32], request: &Bytes) -> Result<Option<String>, Error> {
    let (id, messages) = path.split_last().expect("a path has fields");
    let named = messages.iter().try_fold(request.clone(), |message, number| field(&message, *number))?;
    Ok(Some(text(&named, *id)?).filter(|id| !id.is_empty()))
}

/// The process to which a poll that found no task is redirected.
fn redirect_target(error: &Error) -> Option<Uuid> {
    match error {
        Error::PollRedirect(host) => Some(*host),
        Error::Status(status) => poll_redirect_target(status),
        _ => None,
    }
}

/// Whether the call had no effect because another host owns its target.
fn is_misrouted(error: &Error) -> bool {
    match error {
        Error::Refused(Failure::ShardMoved) => true,
        Error::Status(status) => is_moved(status),
        _ => false,
    }
}

/// Whether a call may be retried even though it may have been executed.
fn is_safe_to_retry(rpc: &Rpc) -> bool {
    rpc.is_poll || ["Get", "Describe", "Query", "Poll"].iter().any(|verb| rpc.name.starts_with(verb))
}

/// Converts another host's error to the status that the caller gets.
fn relay_status(status: &Status) -> Status {
    let (code, details) = (status.code(), Bytes::copy_from_slice(status.details()));
    let mut relayed = Status::with_details(code, status.message(), details);
    *relayed.metadata_mut() =
        select_headers(status.metadata(), &["x-resource-exhausted-cause", "x-resource-exhausted-scope", POLL_REDIRECT]);
    relayed
}

/// How long a forwarded poll may take to end after this host has begun to shut down. The shutdown must wait longer than
/// this before it aborts calls, or clients get no response.
pub const POLL_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Headers that determine which cluster serves a call.
const REDIRECTION_HEADERS: [&str; 4] = [REDIRECTION, FORWARDED, FORWARDED_BY, FORWARDED_VERSION];

/// Field number of the task token or query token in every request that has one.
const TOKEN: u32 = 1;

/// `TaskQueue.name`.
const QUEUE_NAME: u32 = 1;

/// `TaskQueue.normal_name`.
const NORMAL_NAME: u32 = 3;

/// Delay between retries. A shard or queue moves within a few of these intervals.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How long a call is retried. If no host owns its target for this long, the target is not merely moving.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(10);

/// A poll with less time left is not redirected, because the other host would reject it.
const MIN_REDIRECT_TIME: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::temporal::api::{common::v1::WorkflowExecution, taskqueue::v1::TaskQueue, workflowservice::v1 as api};
    use replicator::ids::RunId;

    use super::*;
    use crate::{caller::tests::caller, fake::namespace, tokens::TaskRef};

    #[test]
    fn routing_keys_of_requests() {
        let start = api::StartWorkflowExecutionRequest { workflow_id: "w".into(), ..Default::default() };
        check("StartWorkflowExecution", &start, "workflow w");
        check("StartWorkflowExecution", &api::StartWorkflowExecutionRequest::default(), "any");
        let execution = Some(WorkflowExecution { workflow_id: "w".into(), run_id: "r".into() });
        let signal =
            api::SignalWorkflowExecutionRequest { workflow_execution: execution.clone(), ..Default::default() };
        check("SignalWorkflowExecution", &signal, "workflow w");
        let history = api::GetWorkflowExecutionHistoryRequest { execution, ..Default::default() };
        check("GetWorkflowExecutionHistory", &history, "workflow w");
        check("ListWorkflowExecutions", &api::ListWorkflowExecutionsRequest::default(), "any");
    }

    #[test]
    fn a_sticky_queue_is_routed_with_its_normal_queue() {
        let poll = |name: &str, normal: &str| {
            let task_queue = Some(TaskQueue { name: name.into(), kind: 2, normal_name: normal.into() });
            api::PollWorkflowTaskQueueRequest { task_queue, ..Default::default() }
        };
        check("PollWorkflowTaskQueue", &poll("mine", "q"), "queue q");
        check("PollWorkflowTaskQueue", &poll("q", ""), "part of queue q");
        let task_queue = Some(TaskQueue { name: "q".into(), ..Default::default() });
        let describe = api::DescribeTaskQueueRequest { task_queue, ..Default::default() };
        check("DescribeTaskQueue", &describe, "queue q");
        check("PollWorkflowTaskQueue", &poll("", ""), "any");
    }

    #[test]
    fn routing_keys_of_tokens() {
        let workflow = WorkflowKey { namespace: namespace("n").id, workflow: "w".into() };
        let task = TaskRef::Activity {
            scheduled: replicator::ids::EventId(5),
            attempt: 1,
            version: replicator::version::FailoverVersion(1),
            started_time: None,
            activity_id: "a".into(),
        };
        let task_token = TaskToken { workflow, run: RunId(uuid::Uuid::nil()), task }.encode();
        let done = api::RespondActivityTaskCompletedRequest { task_token, ..Default::default() };
        check("RespondActivityTaskCompleted", &done, "workflow w");
        let token = QueryToken { namespace: namespace("n").id, task_queue: "q".into(), query: "7".into() };
        let response = api::RespondQueryTaskCompletedRequest { task_token: token.encode(), ..Default::default() };
        check("RespondQueryTaskCompleted", &response, "queue q");
        let nonsense = api::RespondQueryTaskCompletedRequest { task_token: "abc".into(), ..Default::default() };
        check("RespondQueryTaskCompleted", &nonsense, "any");
    }

    #[track_caller]
    fn check(method: &str, request: &impl Message, expected: &str) {
        let caller = Caller { request: request.encode_to_vec().into(), ..caller(method, &[]) };
        let found = match RoutingKey::from_call(&caller, namespace("n").id).expect("it can be read") {
            None => "any".to_owned(),
            Some(RoutingKey::Workflow(workflow)) => format!("workflow {}", workflow.workflow),
            Some(RoutingKey::Queue(_, name)) => format!("queue {name}"),
            Some(RoutingKey::Partition(_, name)) => format!("part of queue {name}"),
        };
        assert_eq!(found, expected);
    }
}
