//! The common part of both polls of workers: they wait here and wherever else there may be work.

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

/// Where work was found.
pub(super) enum Work {
    /// In a queue of this cluster.
    Here(Match),
    /// In the cluster where the namespace is active: the encoded answer.
    There(Bytes),
    /// There is none, and the worker may poll again.
    Nowhere,
}

/// When a poll ends without work: before its caller gives up, so that a task never goes to a worker that has gone.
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

/// Wait for work.
///
/// A worker stays connected to the cluster that it chose, whichever is active. Its poll waits in the queue of this
/// cluster all the time. While another cluster is active, it waits there as well. So a failover begins or ends only the
/// second wait: no poll is answered for it, no task is late, and workers do not notice.
///
/// If the other cluster hands out a task just when that wait ends, the task is offered again there.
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

/// Wait until the worker with this instance key says that it shuts down, if that ends polls.
async fn shuts_down(frontend: &Frontend, call: Call<'_>, instance: &str) {
    if instance.is_empty() || !worker::ends_polls(frontend, &call.namespace.name) {
        return std::future::pending().await;
    }
    frontend.workers.leaves(&(call.id(), instance.into())).await;
}

/// If another host forwarded the poll: wait until that host is about to stop, or is gone. It must not end the poll by
/// itself: if a task were on its way to it just then, no worker would have the task until it times out. And if a host
/// dies, its connections may stay open for long, and a task that was sent to it would wait as long.
async fn called_back(frontend: &Frontend, call: Call<'_>) {
    let passer = Uuid::parse_str(call.caller.header(PASSED_BY)).ok().filter(|_| call.caller.is_inside);
    match frontend.hosts.as_ref().zip(passer) {
        Some((hosts, passer)) => hosts.leaves(passer).await,
        None => std::future::pending().await,
    }
}

/// Wait in the active cluster whenever it is another one. Errors there are no reason to answer: the worker could only
/// poll again.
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

/// Wait in another cluster for as long as it takes.
async fn wait_there(frontend: &Frontend, call: Call<'_>, cluster: &ClusterName) -> Bytes {
    let caller = call.caller;
    loop {
        let left = caller.deadline.map_or(Duration::ZERO, |deadline| deadline.since(frontend.now()));
        if left < SHORTEST_POLL {
            return std::future::pending().await;
        }
        match frontend.forward(caller, cluster, call.id()).await {
            Ok(answer) if has_task(&answer) => return answer,
            // Its wait ended a little before ours, or it is shutting down.
            Ok(_) => {}
            Err(status) => tracing::debug!(%cluster, %status, "a poll did not wait in the active cluster"),
        }
        sleep(PAUSE).await;
    }
}

/// Whether an encoded answer to a poll has a task token, its first field.
fn has_task(answer: &Bytes) -> bool {
    answer.first() == Some(&TASK_TOKEN_KEY)
}

/// Advice to the worker whether to poll more or less.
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

/// The other hosts, if one of them has the shard of a task.
pub(super) fn is_there<'a>(frontend: &'a Frontend, task: &MatchedTask) -> Option<&'a Hosts> {
    let hosts = frontend.hosts.as_ref()?;
    (!matches!(hosts.of_workflow(&task.run().workflow), Owner::Here)).then_some(hosts)
}

/// Have the host that has the task's shard start it for the worker. Answers what the worker gets; `None` when the task
/// can no longer be started.
///
/// If the outcome is unknown, the call is repeated under the same id. Otherwise no worker would have the task until it
/// times out.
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

/// An encoded answer with more fields added.
pub(super) fn merged(answer: &Bytes, rest: &impl Message) -> Bytes {
    [answer.clone(), rest.encode_to_vec().into()].concat().into()
}

/// Give a task back after its shard refused to start it.
pub(super) fn give_up(task: MatchedTask, failure: Failure) {
    match failure {
        // The shard is busy or away. The task is still good.
        Failure::Moved | Failure::Unavailable(_) | Failure::ResourceExhausted { .. } => task.put_off(BUSY),
        // The task is over, started by another worker, scheduled anew, or active elsewhere. If it is still needed, the
        // shard offers it again.
        Failure::NotFound(_) | Failure::NotActive { .. } => task.stale(),
        failure => {
            tracing::warn!(?failure, run = ?task.run(), "a task could not be started");
            task.stale();
        }
    }
}

/// SDKs poll such a queue for each process. It belongs to no version.
const OF_SDKS: &str = "temporal-sys/";

/// The longest wait of a poll.
const LONGEST_POLL: Duration = Duration::from_secs(60);

/// A poll with less time is refused.
const SHORTEST_POLL: Duration = Duration::from_secs(2);

/// A poll is answered so long before its deadline.
const MARGIN: Duration = Duration::from_secs(1);

/// How long to wait before trying another cluster again.
const PAUSE: Duration = Duration::from_millis(500);

/// How long to wait before asking another host again to start a task.
const PAUSE_HERE: Duration = Duration::from_millis(50);

/// How long another host may take to start a task. By default, tasks time out after ten seconds.
const PATIENCE: Duration = Duration::from_secs(5);

/// When a task is offered again whose shard was busy.
const BUSY: Duration = Duration::from_millis(100);

/// If a poll waited so long for a task, the worker polls too much.
const IDLE: Duration = Duration::from_secs(1);

/// If a task waited so long for a poll, the worker polls too little.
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
