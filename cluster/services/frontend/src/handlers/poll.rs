//! Code shared by the polls of workers, which wait both locally and wherever else there may be tasks.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use host_calls::{HostCallError, Hosts, Owner, wire};
use matching::{DispatchedTask, Match, MatchedTask, PollRefused, Poller, QueueKey, QueueKind};
use prost::Message;
use proto::{
    meridian::internal::v1::{
        Kind, StartTaskRequest, host_service_client::HostServiceClient, start_task_response::Outcome,
    },
    temporal::api::taskqueue::v1::PollerScalingDecision,
};
use replicator::{ids::RunKey, io::Failure, routing::Version, time::Timestamp, version::ClusterName};
use tokio::{
    select,
    time::{sleep, timeout},
};
use tonic::transport::Channel;
use uuid::Uuid;

use super::{
    Call, build_ids, deployment, worker,
    worker_selection::{Asker, is_admitted, until_admission_is},
};
use crate::{
    caller::{Caller, FORWARDED_BY_HOST},
    errors::Error,
    frontend::Frontend,
    outlook::Outlook,
};

type HostClient = HostServiceClient<Channel>;

/// Encodes a task token in the form that every cluster of its namespace accepts.
pub(super) fn task_token(frontend: &Frontend, token: &crate::tokens::TaskToken, type_name: &str) -> bytes::Bytes {
    match frontend.namespaces.is_shared_with_temporal(token.workflow.namespace) {
        true => token.encode_for_temporal(),
        false => token.encode_with_type(type_name),
    }
}

/// The result of waiting for a task.
pub(super) enum PollOutcome {
    /// A match in a queue of this cluster.
    Local(Match),
    /// The encoded response of the cluster where the namespace is active.
    Forwarded(Bytes),
    /// No task. The worker may poll again.
    Empty,
}

/// When a poll returns empty: before the caller's deadline, so that a task is never sent to a worker that has given up.
pub(super) fn deadline(frontend: &Frontend, call: Call<'_>) -> Result<Timestamp, Error> {
    let deadline = call.caller.deadline.ok_or_else(|| Error::invalid("Context timeout is not set."))?;
    let now = frontend.now();
    if deadline.since(now) < MIN_POLL_TIMEOUT {
        return Err(Failure::FailedPrecondition("Context timeout is too short.".into()).into());
    }
    Ok((now + max_wait(frontend, call)).min(deadline - DEADLINE_MARGIN))
}

/// How long a poll waits at most.
pub(super) fn max_wait(frontend: &Frontend, call: Call<'_>) -> Duration {
    let configured =
        (frontend.limits)(config::Setting::LongPollTimeout, &call.namespace.name).filter(|millis| *millis > 0);
    configured.map_or(DEFAULT_POLL_TIMEOUT, |millis| Duration::from_millis(millis.into()))
}

/// Waits for a task.
///
/// A worker stays connected to the cluster that it chose, whichever is active. Its poll always waits in this cluster's
/// queue. While another cluster is active, the poll waits there as well. So a failover only starts or ends the second
/// wait: no poll returns because of it, no task is delayed, and workers do not notice.
///
/// If the other cluster dispatches a task just as that wait ends, the task is offered again there.
///
/// In a split namespace both could have a task for it, so there the poll waits in one cluster at a time.
pub(super) async fn wait(
    frontend: &Frontend,
    call: Call<'_>,
    queue: QueueKey,
    poller: Poller,
    instance: &str,
    until: Timestamp,
) -> Result<PollOutcome, Error> {
    if !is_admitted(frontend, call, asker(&queue, &poller)) {
        return Ok(Box::pin(wait_while_excluded(frontend, call, &queue, &poller, until)).await);
    }
    let queue = queue.for_version(Version::from_poller(poller.deployment.as_ref(), poller.version.as_ref()));
    match &queue.version {
        Some(build) if build.deployment().is_empty() => {
            build_ids::check_not_replaced(
                frontend,
                call,
                poller.normal.as_deref().unwrap_or(&queue.name),
                build.build(),
            )?;
        }
        Some(version) if queue.kind != QueueKind::Sticky && !queue.name.starts_with(SDK_QUEUE_PREFIX) => {
            Box::pin(deployment::register_poller(frontend, call, version, queue.kind.into(), &queue.name)).await?;
        }
        _ => {}
    }
    let wait_here = || wait_locally(frontend, call, &queue, &poller, instance, until);
    if !frontend.may_forward(call.caller, call.namespace) {
        return wait_here().await;
    }
    if call.namespace.placement.is_split() {
        return Box::pin(wait_or_lend(frontend, call, &queue, until, wait_here)).await;
    }
    let mut remote = pin!(poll_active_cluster(frontend, call));
    let response = select! {
        biased;
        // The other cluster is about to end its wait, and may have started a task already.
        () = until_split_is(frontend, call, true) => timeout(LOAN_TIMEOUT, remote).await.ok().flatten(),
        outcome = wait_here() => return outcome,
        response = &mut remote => response,
    };
    Ok(response.map_or(PollOutcome::Empty, PollOutcome::Forwarded))
}

fn asker<'a>(queue: &'a QueueKey, poller: &'a Poller) -> Asker<'a> {
    let task_queue = if queue.kind == QueueKind::Sticky { poller.normal.as_deref() } else { Some(&*queue.name) };
    Asker { identity: &poller.identity, task_queue }
}

/// The poll of a worker that may get no task. It ends when that changes, so that the worker's next poll is an ordinary one.
async fn wait_while_excluded(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &QueueKey,
    poller: &Poller,
    until: Timestamp,
) -> PollOutcome {
    // The tasks in its sticky queue would wait for their timeouts. That queue is in the active cluster.
    if queue.kind == QueueKind::Sticky {
        frontend.matching.shutdown_worker(call.id(), &queue.name);
        if let Some(active) = frontend.forwarding_target(call.caller, call.namespace)
            && let Ok(response) = frontend.forward(call.caller, &active, call.id()).await
            && has_task(&response)
        {
            return PollOutcome::Forwarded(response);
        }
    }
    if !call.caller.was_forwarded() {
        select! {
            biased;
            () = until_admission_is(frontend, call, asker(queue, poller), true) => {}
            () = frontend.wait_after_stop(Duration::ZERO) => {}
            () = frontend.outlooks.until_unavailable(call.id()) => {}
            () = sleep(until.since(frontend.now())) => {}
        }
    }
    PollOutcome::Empty
}

/// Whether a poll whose task could not be started should end. In a cluster that is cut off, it would be matched with the same task
/// again and again.
pub(super) fn is_in_vain(frontend: &Frontend, call: Call<'_>) -> bool {
    frontend.outlooks.of(call.id()) == Some(Outlook::Unavailable)
}

async fn wait_locally(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &QueueKey,
    poller: &Poller,
    instance: &str,
    until: Timestamp,
) -> Result<PollOutcome, Error> {
    let loan = async {
        until_split_is(frontend, call, true).await;
        sleep(LOAN_TIME).await;
    };
    let ended = async {
        select! {
            biased;
            () = until_admission_is(frontend, call, asker(queue, poller), false) => {}
            () = wait_for_forwarder_shutdown(frontend, call) => {}
            () = wait_for_worker_shutdown(frontend, call, instance) => {}
            () = frontend.outlooks.until_unavailable(call.id()) => {}
            () = until_deleted(frontend, call) => {}
            () = loan, if call.caller.was_forwarded() => {}
        }
    };
    match frontend.matching.poll(queue.clone(), poller.clone(), until, ended).await {
        Ok(Some(found)) => {
            if let Match::Task(task) = &found {
                frontend
                    .shares
                    .on_dispatched(call.namespace, || frontend.now().since(task.dispatched().scheduled_time));
            }
            Ok(PollOutcome::Local(found))
        }
        Ok(None) => Ok(PollOutcome::Empty),
        Err(PollRefused::Moved) => Err(Failure::ShardMoved.into()),
        Err(PollRefused::Redirected(host)) => Err(Error::PollRedirect(Uuid::from_u128(host.0))),
        Err(PollRefused::BadName) => Err(Error::invalid("missing task queue name")),
        Err(PollRefused::TooMany) => Err(Error::TooManyWaiting("namespace concurrent poller limit exceeded".into())),
    }
}

/// Waits here, except while another cluster has work in this queue and no workers. A poll that is lent to it is not
/// cancelled, because a task that it has started would be lost until its timeout.
async fn wait_or_lend<F: Future<Output = Result<PollOutcome, Error>>>(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &QueueKey,
    until: Timestamp,
    wait_here: impl Fn() -> F,
) -> Result<PollOutcome, Error> {
    let _polling = frontend.shares.begin_poll(queue);
    // Every other poll tries the borrower first, so that a backlog here does not starve it.
    let mut first = frontend.shares.borrower_in_turn(queue);
    while frontend.now() + LOAN_TIMEOUT < until {
        let cluster = match first.take() {
            Some(cluster) => cluster,
            None => select! {
                biased;
                outcome = wait_here() => return outcome,
                () = until_split_is(frontend, call, false) => return Ok(PollOutcome::Empty),
                cluster = frontend.shares.next_borrower(queue) => cluster,
            },
        };
        if until <= frontend.now() + LOAN_TIMEOUT {
            return Ok(PollOutcome::Empty);
        }
        let lent = Caller { deadline: Some(frontend.now() + LOAN_TIMEOUT), ..call.caller.clone() };
        match timeout(LOAN_TIMEOUT, frontend.forward(&lent, &cluster, call.id())).await {
            Ok(Ok(response)) if has_task(&response) => return Ok(PollOutcome::Forwarded(response)),
            _ => frontend.shares.withdraw_demand(queue, &cluster),
        }
    }
    wait_here().await
}

/// Waits until the namespace is split, or until it is not.
async fn until_split_is(frontend: &Frontend, call: Call<'_>, is_split: bool) {
    let mut namespace = call.namespace.clone();
    while namespace.placement.is_split() != is_split {
        match frontend.namespaces.changed(&namespace).await {
            Some(changed) => namespace = changed,
            None => std::future::pending().await,
        }
    }
}

/// Waits until the namespace is deleted. The worker's next poll may find a new namespace of the same name.
async fn until_deleted(frontend: &Frontend, call: Call<'_>) {
    let mut namespace = Some(call.namespace.clone());
    while let Some(known) = namespace.filter(|it| !it.is_removed() && !it.is_restorable()) {
        namespace = frontend.namespaces.changed(&known).await;
    }
}

/// Waits until the worker with this instance key announces its shutdown, if polls are cancelled on shutdown.
async fn wait_for_worker_shutdown(frontend: &Frontend, call: Call<'_>, instance: &str) {
    if instance.is_empty() || !worker::cancels_polls_on_shutdown(frontend, &call.namespace.name) {
        return std::future::pending().await;
    }
    frontend.workers.wait_for_shutdown(&(call.id(), instance.into())).await;
}

/// If another host forwarded the poll, waits until that host is shutting down or gone. The forwarding host must not
/// cancel the poll itself: if a task were in flight to it, no worker would have the task until it times out. And the
/// connections of a dead host may stay open for a long time, which would delay a task sent to it just as long.
async fn wait_for_forwarder_shutdown(frontend: &Frontend, call: Call<'_>) {
    let forwarder = Uuid::parse_str(call.caller.header(FORWARDED_BY_HOST)).ok().filter(|_| call.caller.is_internal);
    match frontend.hosts.as_ref().zip(forwarder) {
        Some((hosts, forwarder)) => hosts.wait_until_leaving(forwarder).await,
        None => std::future::pending().await,
    }
}

/// Polls the active cluster whenever that is a different one. Errors from there are not returned, since the worker
/// could only poll again. Returns `None` once the namespace is split.
async fn poll_active_cluster(frontend: &Frontend, call: Call<'_>) -> Option<Bytes> {
    let mut namespace = call.namespace.clone();
    while !namespace.placement.is_split() {
        let Some(cluster) = frontend.forwarding_target(call.caller, &namespace) else {
            match frontend.namespaces.changed(&namespace).await {
                Some(changed) => namespace = changed,
                None => std::future::pending().await,
            }
            continue;
        };
        let remote_poll = poll_cluster(frontend, call, &cluster);
        let failed_over = async {
            loop {
                match frontend.namespaces.changed(&namespace).await {
                    Some(changed) => namespace = changed,
                    None => std::future::pending().await,
                }
                if !namespace.placement.is_split()
                    && frontend.forwarding_target(call.caller, &namespace).as_ref() != Some(&cluster)
                {
                    return;
                }
            }
        };
        select! {
            biased;
            response = remote_poll => return response,
            () = failed_over => {}
        }
    }
    None
}

/// Polls another cluster until it returns a task, or the namespace is split.
async fn poll_cluster(frontend: &Frontend, call: Call<'_>, cluster: &ClusterName) -> Option<Bytes> {
    let caller = call.caller;
    loop {
        let left = caller.deadline.map_or(Duration::ZERO, |deadline| deadline.since(frontend.now()));
        if left < MIN_POLL_TIMEOUT {
            until_split_is(frontend, call, true).await;
            return None;
        }
        match frontend.forward(caller, cluster, call.id()).await {
            Ok(response) if has_task(&response) => return Some(response),
            // The remote poll ended slightly before this one, or that cluster is shutting down.
            Ok(_) => {}
            Err(status) => tracing::debug!(%cluster, %status, "a poll forwarded to the active cluster failed"),
        }
        timeout(FORWARD_RETRY_INTERVAL, until_split_is(frontend, call, true)).await.err()?;
    }
}

/// Whether an encoded poll response has a task token, which is its first field.
fn has_task(response: &Bytes) -> bool {
    response.first() == Some(&TASK_TOKEN_KEY)
}

/// The poller scaling suggestion for the worker.
pub(super) fn scaling_decision(dispatched: &DispatchedTask, now: Timestamp) -> Option<PollerScalingDecision> {
    let delta = if dispatched.is_sync && SCALE_DOWN_THRESHOLD <= dispatched.waited {
        -1
    } else if dispatched.may_scale_up
        && 0 < dispatched.backlog
        && SCALE_UP_THRESHOLD < now.since(dispatched.scheduled_time)
    {
        1
    } else {
        return None;
    };
    Some(PollerScalingDecision { poll_request_delta_suggestion: delta })
}

/// Returns the cluster's hosts if the task's shard is not on this host.
pub(super) fn hosts_if_remote<'a>(frontend: &'a Frontend, task: &MatchedTask) -> Option<&'a Hosts> {
    let hosts = frontend.hosts.as_ref()?;
    (!matches!(hosts.workflow_owner(&task.run().workflow), Owner::Local)).then_some(hosts)
}

/// Starts the task for the worker on the host that owns its shard. Returns the response for the worker, or `None` if
/// the task can no longer be started.
///
/// If the outcome is unknown, the call is retried with the same request id. Otherwise no worker would have the task
/// until it times out.
pub(super) async fn start_remotely(
    frontend: &Frontend,
    hosts: &Hosts,
    task: MatchedTask,
    kind: Kind,
    poll: Bytes,
) -> Result<Option<(DispatchedTask, Bytes)>, Error> {
    let request = StartTaskRequest {
        run: Some(wire::run(task.run())),
        scheduled_event_id: task.scheduled().0,
        attempt: task.attempt(),
        kind: kind.into(),
        request_id: frontend.start_id(&task),
        poll,
    };
    let give_up_at = frontend.now() + START_TIMEOUT;
    let mut is_outcome_unknown = false;
    loop {
        let outcome = match hosts.workflow_owner(&task.run().workflow) {
            Owner::Remote(host) => {
                let call = async |mut client: HostClient, request| client.start_task(request).await;
                host.call(START_TIMEOUT, request.clone(), call).await
            }
            Owner::Local => frontend.start_task(request.clone()).await.map_err(HostCallError::from_status),
            Owner::Unassigned => Err(HostCallError::Moved),
        };
        match outcome.map(|response| response.outcome) {
            Ok(Some(Outcome::Response(response))) => {
                let dispatched = task.dispatched().clone();
                task.taken();
                return Ok(Some((dispatched, response)));
            }
            Ok(Some(Outcome::IsStale(_))) => {
                task.stale();
                return Ok(None);
            }
            Err(HostCallError::Refused(status)) => {
                task.taken();
                return Err(status.into());
            }
            Err(HostCallError::Lost) => is_outcome_unknown = true,
            Ok(Some(Outcome::IsBusy(_)) | None) | Err(HostCallError::Moved | HostCallError::NotReached) => {}
        }
        if !is_outcome_unknown || give_up_at <= frontend.now() {
            task.defer(BUSY_SHARD_DELAY);
            return Ok(None);
        }
        sleep(START_RETRY_INTERVAL).await;
    }
}

/// Merges further fields into an encoded response.
pub(super) fn merged(response: &Bytes, rest: &impl Message) -> Bytes {
    [response.clone(), rest.encode_to_vec().into()].concat().into()
}

/// Returns a task to matching after its shard refused to start it.
pub(super) fn handle_start_failure(task: MatchedTask, failure: Failure) {
    match failure {
        // The shard is busy or unavailable. The task is still valid.
        Failure::ShardMoved | Failure::Unavailable(_) | Failure::Damaged(_) | Failure::ResourceExhausted { .. } => {
            task.defer(BUSY_SHARD_DELAY)
        }
        // The task is finished, started by another worker or rescheduled, or its namespace is active elsewhere. If the
        // task is still needed, the shard offers it again.
        Failure::NotFound(_) | Failure::NotActive { .. } => task.stale(),
        failure => {
            log_start_failure(task.run(), failure);
            task.stale();
        }
    }
}

/// Logs a refusal that no race explains.
pub(crate) fn log_start_failure(run: &RunKey, failure: Failure) {
    let cause = tonic::Status::from(Error::from(failure));
    tracing::warn!(workflow = %run.workflow.workflow, run = %run.run, cause = cause.message(), "a task could not be started");
}

/// Prefix of the per-process queues that SDKs poll. These queues belong to no version.
const SDK_QUEUE_PREFIX: &str = "temporal-sys/";

/// Default maximum duration of a poll.
const DEFAULT_POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// A poll with a shorter timeout is rejected.
const MIN_POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// A poll returns this long before the caller's deadline.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// How long another cluster's poll waits for a task of a split namespace.
const LOAN_TIME: Duration = Duration::from_millis(50);

/// The deadline of that poll. It must allow for a redirection to another host.
const LOAN_TIMEOUT: Duration = Duration::from_secs(4);

/// Delay before polling another cluster again.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Delay before asking another host again to start a task.
const START_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How long another host may take to start a task. By default, tasks time out after ten seconds.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a task whose shard was busy is offered again.
const BUSY_SHARD_DELAY: Duration = Duration::from_millis(100);

/// A poll that waited this long for a task means that the worker has too many pollers.
const SCALE_DOWN_THRESHOLD: Duration = Duration::from_secs(1);

/// A task that waited this long for a poll means that the worker has too few pollers.
const SCALE_UP_THRESHOLD: Duration = Duration::from_millis(200);

/// Key of field 1, length-delimited.
const TASK_TOKEN_KEY: u8 = 1 << 3 | 2;

#[cfg(test)]
mod tests {
    use proto::temporal::api::workflowservice::v1::{PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse};

    use super::*;
    use crate::response::EncodeResponse;

    #[test]
    fn a_response_with_a_token_has_a_task() {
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
