//! Routes a call in a multi-host cluster to the host that owns its shard or task queue.
//!
//! As between clusters, a forwarded call sends the same bytes to the same method, with the caller's remaining timeout.
//! The receiving host serves or rejects it. Hosts may briefly disagree about the owner of a shard, or the shard may be
//! moving. In that case the call had no effect and is retried on the new owner: the caller only sees a delay. If the
//! outcome is unknown, only calls that change nothing are retried. Other calls must be retried by the caller, which
//! knows their request ids.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use hosts::{Host, Hosts, Owner, ROOT, Trouble, WANTED_AT, calls, is_moved, wanted_at};
use replicator::{
    activity, batch,
    ids::{NamespaceId, WorkflowKey},
    io::Failure,
    namespace::Namespace,
    nexus, schedule,
};
use tokio::{select, time::sleep};
use tonic::Status;
use tracing::Span;
use uuid::Uuid;

use crate::{
    caller::{Caller, FORWARDED, FORWARDED_BY, FORWARDED_VERSION, KEPT, PASSED_BY, REDIRECTION, keep},
    claim::{field, text},
    errors::Error,
    frontend::Frontend,
    handlers,
    rpc::{Home, Rpc},
    rpcs::handler_of,
    tokens::{QueryToken, TaskToken},
};

impl Caller {
    /// Records the call's namespace and workflow id in its trace span.
    pub(crate) fn follow(&self, namespace: Option<&Namespace>) {
        let Some(namespace) = namespace.filter(|_| calls::are_followed()) else { return };
        let span = Span::current();
        span.record("temporalNamespace", &namespace.name);
        if let Ok(Some(What::Workflow(workflow))) = What::of(self, namespace.id) {
            span.record("temporalWorkflowID", tracing::field::display(&workflow.workflow));
        }
    }
}

impl Frontend {
    /// Serves a call on its owning host.
    pub(crate) async fn at_home(
        &self,
        hosts: &Hosts,
        caller: &Caller,
        namespace: &Arc<Namespace>,
    ) -> Result<Bytes, Error> {
        let Some(what) = What::of(caller, namespace.id)? else {
            return handlers::run(handler_of(caller.rpc), self, caller, Some(namespace)).await;
        };
        let partition = match &what {
            What::Part(namespace, name) => hosts.read_partition(*namespace, name, self.next_poll()),
            What::Workflow(_) | What::Queue(..) => ROOT,
        };
        let give_up_at = self.now() + PATIENCE;
        let mut wanted: Option<Uuid> = None;
        loop {
            let owner = wanted.take().and_then(|host| hosts.of_life(host));
            let outcome = match owner.unwrap_or_else(|| what.owner(hosts, partition)) {
                Owner::Here => self.at_service(caller, Some(namespace)).await,
                // A poll that has waited long enough returns empty.
                Owner::There(_) if caller.rpc.is_poll && self.stops() => return Ok(Bytes::new()),
                Owner::There(host) if caller.rpc.is_poll => select! {
                    biased;
                    outcome = self.pass(&host, caller) => outcome,
                    // The other host ends the poll as soon as it learns that this one is shutting down. This is the
                    // fallback in case it does not learn of it.
                    () = self.has_stopped_for(LAST_WORD) => return Ok(Bytes::new()),
                },
                Owner::There(host) => self.pass(&host, caller).await,
                Owner::Nobody => Err(Error::Refused(Failure::Moved)),
            };
            wanted = outcome.as_ref().err().and_then(sent_to);
            match outcome {
                // No time is left to wait on another host, so the poll returns empty.
                Err(_) if wanted.is_some() && !self.has_time(caller) => return Ok(Bytes::new()),
                Err(_) if wanted.is_some() => {}
                Err(error) if is_elsewhere(&error) && self.now() < give_up_at => sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
    }

    /// Whether a poll has time to wait on another host.
    fn has_time(&self, caller: &Caller) -> bool {
        caller.deadline.is_some_and(|deadline| SHORTEST_WAIT <= deadline.since(self.now()))
    }

    /// Forwards a call to a host.
    pub(crate) async fn pass(&self, host: &Host, caller: &Caller) -> Result<Bytes, Error> {
        let mut headers = keep(&caller.headers, &[&KEPT[..], &PLACE[..]].concat());
        if let Some(hosts) = &self.hosts {
            headers.insert(PASSED_BY, hosts.me().to_string().parse().expect("a UUID is a valid header value"));
        }
        caller.origin.tell(&mut headers);
        let patience = caller.deadline.map(|deadline| deadline.since(self.now()));
        match host.pass(caller.rpc.name, caller.request.clone(), headers, patience).await {
            Ok(answer) => Ok(answer),
            Err(Trouble::Refused(status)) => Err(as_it_was(&status).into()),
            Err(trouble) if trouble.is_harmless() || changes_nothing(caller.rpc) => {
                tracing::debug!(
                    host = host.member().address,
                    method = caller.rpc.name,
                    ?trouble,
                    "retrying a forwarded call"
                );
                Err(Error::Refused(Failure::Moved))
            }
            Err(_) => {
                let text = "lost the connection to the owning host; the outcome of the call is unknown; try again";
                Err(Failure::Unavailable(text.into()).into())
            }
        }
    }
}

/// The target of a call, which determines its owning host.
enum What {
    Workflow(WorkflowKey),
    /// A whole task queue, or its root partition.
    Queue(NamespaceId, String),
    /// Any partition of a task queue.
    Part(NamespaceId, String),
}

impl What {
    /// Returns `None` if any host can serve or reject the call.
    fn of(caller: &Caller, namespace: NamespaceId) -> Result<Option<Self>, Error> {
        let request = &caller.request;
        let workflow = |id: String| Self::Workflow(WorkflowKey { namespace, workflow: id.as_str().into() });
        let token = || field(request, TOKEN);
        Ok(match caller.rpc.home {
            Home::Any | Home::Shard => None,
            Home::Workflow(path) => workflow_at(path, request)?.map(workflow),
            Home::Schedule(_) | Home::Batch(_) | Home::Activity(_) | Home::ActivityOf(..) | Home::Operation(_) => {
                workflow_named(caller.rpc, request).map(workflow)
            }
            Home::Task => TaskToken::decode(&token()?).ok().map(|token| Self::Workflow(token.workflow)),
            Home::Question => {
                QueryToken::decode(&token()?).ok().map(|token| Self::Queue(token.namespace, token.task_queue))
            }
            Home::NexusTask(number) => {
                QueryToken::decode(&field(request, number)?).ok().map(|token| Self::Queue(namespace, token.task_queue))
            }
            Home::Workers => Some(Self::Queue(namespace, "/_sys/workers".into())),
            Home::Root(number) => Some(Self::Queue(namespace, text(&field(request, number)?, QUEUE_NAME)?)),
            Home::Queue(number) => {
                let queue = field(request, number)?;
                let (name, normal) = (text(&queue, QUEUE_NAME)?, text(&queue, NORMAL_NAME)?);
                if !normal.is_empty() {
                    return Ok(Some(Self::Queue(namespace, normal)));
                }
                let what = if caller.rpc.is_poll { Self::Part } else { Self::Queue };
                Some(name).filter(|name| !name.is_empty()).map(|name| what(namespace, name))
            }
        })
    }

    fn owner(&self, hosts: &Hosts, partition: u32) -> Owner {
        match self {
            Self::Workflow(workflow) => hosts.of_workflow(workflow),
            Self::Queue(namespace, name) | Self::Part(namespace, name) => {
                hosts.of_partition(*namespace, name, partition)
            }
        }
    }
}

/// The id of the workflow that a request names.
pub(crate) fn workflow_named(rpc: &Rpc, request: &Bytes) -> Option<String> {
    match rpc.home {
        Home::Workflow(path) => workflow_at(path, request).ok().flatten(),
        Home::Schedule(field) => Some(schedule::workflow_id(&text(request, field).ok()?)),
        Home::Batch(field) => Some(batch::workflow_id(&text(request, field).ok()?)),
        Home::Activity(field) => Some(activity::workflow_id(&text(request, field).ok()?)),
        Home::Operation(field) => Some(nexus::workflow_id(&text(request, field).ok()?)),
        Home::ActivityOf(workflow, activity) => match text(request, workflow).ok()? {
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
fn sent_to(error: &Error) -> Option<Uuid> {
    match error {
        Error::Wanted(host) => Some(*host),
        Error::Status(status) => wanted_at(status),
        _ => None,
    }
}

/// Whether the call had no effect because another host owns its target.
fn is_elsewhere(error: &Error) -> bool {
    match error {
        Error::Refused(Failure::Moved) => true,
        Error::Status(status) => is_moved(status),
        _ => false,
    }
}

/// Whether a call may be retried even though it may have been executed.
fn changes_nothing(rpc: &Rpc) -> bool {
    rpc.is_poll || ["Get", "Describe", "Query", "Poll"].iter().any(|verb| rpc.name.starts_with(verb))
}

/// Converts another host's error to the status that the caller gets.
fn as_it_was(status: &Status) -> Status {
    let (code, details) = (status.code(), Bytes::copy_from_slice(status.details()));
    let mut told = Status::with_details(code, status.message(), details);
    *told.metadata_mut() =
        keep(status.metadata(), &["x-resource-exhausted-cause", "x-resource-exhausted-scope", WANTED_AT]);
    told
}

/// How long a forwarded poll may take to end after this host has begun to shut down. The shutdown must wait longer than
/// this before it aborts calls, or clients get no response.
pub const LAST_WORD: Duration = Duration::from_secs(1);

/// Headers that determine which cluster serves a call.
const PLACE: [&str; 4] = [REDIRECTION, FORWARDED, FORWARDED_BY, FORWARDED_VERSION];

/// Field number of the task token or query token in every request that has one.
const TOKEN: u32 = 1;

/// `TaskQueue.name`.
const QUEUE_NAME: u32 = 1;

/// `TaskQueue.normal_name`.
const NORMAL_NAME: u32 = 3;

/// Delay between retries. A shard or queue moves within a few of these intervals.
const PAUSE: Duration = Duration::from_millis(20);

/// How long a call is retried. If no host owns its target for this long, the target is not merely moving.
const PATIENCE: Duration = Duration::from_secs(10);

/// A poll with less time left is not redirected, because the other host would reject it.
const SHORTEST_WAIT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::temporal::api::{common::v1::WorkflowExecution, taskqueue::v1::TaskQueue, workflowservice::v1 as api};
    use replicator::ids::RunId;

    use super::*;
    use crate::{caller::tests::caller, fake::namespace, tokens::TaskOf};

    #[test]
    fn what_calls_are_about() {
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
    fn a_sticky_queue_goes_with_the_one_that_it_falls_back_to() {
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
    fn tokens_say_what_they_are_about() {
        let workflow = WorkflowKey { namespace: namespace("n").id, workflow: "w".into() };
        let task = TaskOf::Activity {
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
        let answer = api::RespondQueryTaskCompletedRequest { task_token: token.encode(), ..Default::default() };
        check("RespondQueryTaskCompleted", &answer, "queue q");
        let nonsense = api::RespondQueryTaskCompletedRequest { task_token: "abc".into(), ..Default::default() };
        check("RespondQueryTaskCompleted", &nonsense, "any");
    }

    #[track_caller]
    fn check(method: &str, request: &impl Message, expected: &str) {
        let caller = Caller { request: request.encode_to_vec().into(), ..caller(method, &[]) };
        let found = match What::of(&caller, namespace("n").id).expect("it can be read") {
            None => "any".to_owned(),
            Some(What::Workflow(workflow)) => format!("workflow {}", workflow.workflow),
            Some(What::Queue(_, name)) => format!("queue {name}"),
            Some(What::Part(_, name)) => format!("part of queue {name}"),
        };
        assert_eq!(found, expected);
    }
}
