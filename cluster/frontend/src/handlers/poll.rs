//! Code shared by the polls of workers, which wait both locally and wherever else there may be tasks.

use std::time::Duration;

use bytes::Bytes;
use hosts::{Hosts, Owner, Trouble, wire};
use matching::{HandedTask, Match, MatchedTask, PollRefused, Poller, QueueKey, QueueKind};
use prost::Message;
use proto::{
    meridian::internal::v1::{
        Kind, StartTaskRequest, host_service_client::HostServiceClient, start_task_response::Outcome,
    },
    temporal::api::taskqueue::v1::PollerScalingDecision,
};
use replicator::{io::Failure, routing::Version, time::Timestamp, version::ClusterName};
use tokio::{select, time::sleep};
use tonic::transport::Channel;
use uuid::Uuid;

use super::{Call, build_ids, deployment, worker};
use crate::{caller::PASSED_BY, errors::Error, frontend::Frontend};

type HostClient = HostServiceClient<Channel>;

/// The result of waiting for a task.
pub(super) enum Work {
    /// A match in a queue of this cluster.
    Here(Match),
    /// The encoded response of the cluster where the namespace is active.
    There(Bytes),
    /// No task. The worker may poll again.
    Nowhere,
}

/// When a poll returns empty: before the caller's deadline, so that a task is never sent to a worker that has given up.
pub(super) fn until(frontend: &Frontend, call: Call<'_>) -> Result<Timestamp, Error> {
    let deadline = call.caller.deadline.ok_or_else(|| Error::invalid("Context timeout is not set."))?;
    let now = frontend.now();
    if deadline.since(now) < SHORTEST_POLL {
        return Err(Failure::FailedPrecondition("Context timeout is too short.".into()).into());
    }
    let set = (frontend.limits)(config::Setting::PollTime, &call.namespace.name).filter(|millis| *millis > 0);
    let longest = set.map_or(LONGEST_POLL, |millis| Duration::from_millis(millis.into()));
    Ok((now + longest).min(deadline - MARGIN))
}

/// Waits for a task.
///
/// A worker stays connected to the cluster that it chose, whichever is active. Its poll always waits in this cluster's
/// queue. While another cluster is active, the poll waits there as well. So a failover only starts or ends the second
/// wait: no poll returns because of it, no task is delayed, and workers do not notice.
///
/// If the other cluster dispatches a task just as that wait ends, the task is offered again there.
pub(super) async fn wait(
    frontend: &Frontend,
    call: Call<'_>,
    queue: QueueKey,
    poller: Poller,
    instance: &str,
    until: Timestamp,
) -> Result<Work, Error> {
    let queue = queue.for_version(Version::of_poller(poller.deployment.as_ref(), poller.version.as_ref()));
    match &queue.version {
        Some(build) if build.deployment().is_empty() => {
            build_ids::admit(frontend, call, poller.normal.as_deref().unwrap_or(&queue.name), build.build())?;
        }
        Some(version) if queue.kind != QueueKind::Sticky && !queue.name.starts_with(OF_SDKS) => {
            Box::pin(deployment::enrol(frontend, call, version, queue.kind.into(), &queue.name)).await?;
        }
        _ => {}
    }
    let ended = async {
        select! {
            biased;
            () = called_back(frontend, call) => {}
            () = shuts_down(frontend, call, instance) => {}
        }
    };
    select! {
        biased;
        found = frontend.matching.poll(queue, poller, until, ended) => match found {
            Ok(Some(found)) => Ok(Work::Here(found)),
            Ok(None) => Ok(Work::Nowhere),
            Err(PollRefused::Moved) => Err(Failure::Moved.into()),
            Err(PollRefused::Wanted(host)) => Err(Error::Wanted(Uuid::from_u128(host.0))),
            Err(PollRefused::BadName) => Err(Error::invalid("missing task queue name")),
            Err(PollRefused::TooMany) => {
                Err(Error::TooManyWaiting("namespace concurrent poller limit exceeded".into()))
            }
        },
        answer = wait_elsewhere(frontend, call) => Ok(Work::There(answer)),
    }
}

/// Waits until the worker with this instance key announces its shutdown, if polls are cancelled on shutdown.
async fn shuts_down(frontend: &Frontend, call: Call<'_>, instance: &str) {
    if instance.is_empty() || !worker::ends_polls(frontend, &call.namespace.name) {
        return std::future::pending().await;
    }
    frontend.workers.leaves(&(call.id(), instance.into())).await;
}

/// If another host forwarded the poll, waits until that host is shutting down or gone. The forwarding host must not
/// cancel the poll itself: if a task were in flight to it, no worker would have the task until it times out. And the
/// connections of a dead host may stay open for a long time, which would delay a task sent to it just as long.
async fn called_back(frontend: &Frontend, call: Call<'_>) {
    let passer = Uuid::parse_str(call.caller.header(PASSED_BY)).ok().filter(|_| call.caller.is_inside);
    match frontend.hosts.as_ref().zip(passer) {
        Some((hosts, passer)) => hosts.leaves(passer).await,
        None => std::future::pending().await,
    }
}

/// Polls the active cluster whenever that is a different one. Errors from there are not returned, since the worker
/// could only poll again.
async fn wait_elsewhere(frontend: &Frontend, call: Call<'_>) -> Bytes {
    if !frontend.may_forward(call.caller, call.namespace) {
        return std::future::pending().await;
    }
    let mut namespace = call.namespace.clone();
    loop {
        let Some(cluster) = frontend.elsewhere(call.caller, &namespace) else {
            match frontend.namespaces.changed(&namespace).await {
                Some(changed) => namespace = changed,
                None => std::future::pending().await,
            }
            continue;
        };
        let there = wait_there(frontend, call, &cluster);
        let moved = async {
            loop {
                match frontend.namespaces.changed(&namespace).await {
                    Some(changed) => namespace = changed,
                    None => std::future::pending().await,
                }
                if frontend.elsewhere(call.caller, &namespace).as_ref() != Some(&cluster) {
                    return;
                }
            }
        };
        select! {
            biased;
            answer = there => return answer,
            () = moved => {}
        }
    }
}

/// Polls another cluster until it returns a task.
async fn wait_there(frontend: &Frontend, call: Call<'_>, cluster: &ClusterName) -> Bytes {
    let caller = call.caller;
    loop {
        let left = caller.deadline.map_or(Duration::ZERO, |deadline| deadline.since(frontend.now()));
        if left < SHORTEST_POLL {
            return std::future::pending().await;
        }
        match frontend.forward(caller, cluster, call.id()).await {
            Ok(answer) if has_task(&answer) => return answer,
            // The remote poll ended slightly before this one, or that cluster is shutting down.
            Ok(_) => {}
            Err(status) => tracing::debug!(%cluster, %status, "a poll forwarded to the active cluster failed"),
        }
        sleep(PAUSE).await;
    }
}

/// Whether an encoded poll response has a task token, which is its first field.
fn has_task(answer: &Bytes) -> bool {
    answer.first() == Some(&TASK_TOKEN_KEY)
}

/// The poller scaling suggestion for the worker.
pub(super) fn scaling(handed: &HandedTask, now: Timestamp) -> Option<PollerScalingDecision> {
    let delta = if handed.is_sync && IDLE <= handed.waited {
        -1
    } else if handed.may_advise && 0 < handed.backlog && LATE < now.since(handed.scheduled_time) {
        1
    } else {
        return None;
    };
    Some(PollerScalingDecision { poll_request_delta_suggestion: delta })
}

/// Returns the cluster's hosts if the task's shard is not on this host.
pub(super) fn is_there<'a>(frontend: &'a Frontend, task: &MatchedTask) -> Option<&'a Hosts> {
    let hosts = frontend.hosts.as_ref()?;
    (!matches!(hosts.of_workflow(&task.run().workflow), Owner::Here)).then_some(hosts)
}

/// Starts the task for the worker on the host that owns its shard. Returns the response for the worker, or `None` if
/// the task can no longer be started.
///
/// If the outcome is unknown, the call is retried with the same request id. Otherwise no worker would have the task
/// until it times out.
pub(super) async fn start_there(
    frontend: &Frontend,
    hosts: &Hosts,
    task: MatchedTask,
    kind: Kind,
    poll: Bytes,
) -> Result<Option<(HandedTask, Bytes)>, Error> {
    let request = StartTaskRequest {
        run: Some(wire::run(task.run())),
        scheduled_event_id: task.scheduled().0,
        attempt: task.attempt(),
        kind: kind.into(),
        request_id: frontend.start_id(&task),
        poll,
    };
    let give_up_at = frontend.now() + PATIENCE;
    let mut is_doubtful = false;
    loop {
        let outcome = match hosts.of_workflow(&task.run().workflow) {
            Owner::There(host) => {
                let call = async |mut client: HostClient, request| client.start_task(request).await;
                host.call(PATIENCE, request.clone(), call).await
            }
            Owner::Here => frontend.start_task(request.clone()).await.map_err(Trouble::of),
            Owner::Nobody => Err(Trouble::Moved),
        };
        match outcome.map(|response| response.outcome) {
            Ok(Some(Outcome::Response(response))) => {
                let handed = task.handed().clone();
                task.taken();
                return Ok(Some((handed, response)));
            }
            Ok(Some(Outcome::IsStale(_))) => {
                task.stale();
                return Ok(None);
            }
            Err(Trouble::Refused(status)) => {
                task.taken();
                return Err(status.into());
            }
            Err(Trouble::Lost) => is_doubtful = true,
            Ok(Some(Outcome::IsBusy(_)) | None) | Err(Trouble::Moved | Trouble::NotReached) => {}
        }
        if !is_doubtful || give_up_at <= frontend.now() {
            task.put_off(BUSY);
            return Ok(None);
        }
        sleep(PAUSE_HERE).await;
    }
}

/// Merges further fields into an encoded response.
pub(super) fn merged(answer: &Bytes, rest: &impl Message) -> Bytes {
    [answer.clone(), rest.encode_to_vec().into()].concat().into()
}

/// Returns a task to matching after its shard refused to start it.
pub(super) fn give_up(task: MatchedTask, failure: Failure) {
    match failure {
        // The shard is busy or unavailable. The task is still valid.
        Failure::Moved | Failure::Unavailable(_) | Failure::ResourceExhausted { .. } => task.put_off(BUSY),
        // The task is finished, started by another worker or rescheduled, or its namespace is active elsewhere. If the
        // task is still needed, the shard offers it again.
        Failure::NotFound(_) | Failure::NotActive { .. } => task.stale(),
        failure => {
            tracing::warn!(?failure, run = ?task.run(), "a task could not be started");
            task.stale();
        }
    }
}

/// Prefix of the per-process queues that SDKs poll. These queues belong to no version.
const OF_SDKS: &str = "temporal-sys/";

/// Default maximum duration of a poll.
const LONGEST_POLL: Duration = Duration::from_secs(60);

/// A poll with a shorter timeout is rejected.
const SHORTEST_POLL: Duration = Duration::from_secs(2);

/// A poll returns this long before the caller's deadline.
const MARGIN: Duration = Duration::from_secs(1);

/// Delay before polling another cluster again.
const PAUSE: Duration = Duration::from_millis(500);

/// Delay before asking another host again to start a task.
const PAUSE_HERE: Duration = Duration::from_millis(50);

/// How long another host may take to start a task. By default, tasks time out after ten seconds.
const PATIENCE: Duration = Duration::from_secs(5);

/// Delay before a task whose shard was busy is offered again.
const BUSY: Duration = Duration::from_millis(100);

/// A poll that waited this long for a task means that the worker has too many pollers.
const IDLE: Duration = Duration::from_secs(1);

/// A task that waited this long for a poll means that the worker has too few pollers.
const LATE: Duration = Duration::from_millis(200);

/// Key of field 1, length-delimited.
const TASK_TOKEN_KEY: u8 = 1 << 3 | 2;

#[cfg(test)]
mod tests {
    use proto::temporal::api::workflowservice::v1::{PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse};

    use super::*;
    use crate::answer::Answer;

    #[test]
    fn an_answer_with_a_token_has_a_task() {
        let token = Bytes::from_static(b"token");
        let task = PollWorkflowTaskQueueResponse { task_token: token.clone(), attempt: 1, ..Default::default() };
        assert!(has_task(&task.into_bytes()));
        let task = PollActivityTaskQueueResponse { task_token: token, attempt: 1, ..Default::default() };
        assert!(has_task(&task.into_bytes()));
        assert!(!has_task(&PollWorkflowTaskQueueResponse::default().into_bytes()));
        let nothing = PollWorkflowTaskQueueResponse { poller_group_id: "g".into(), ..Default::default() };
        assert!(!has_task(&nothing.into_bytes()));
    }
}
