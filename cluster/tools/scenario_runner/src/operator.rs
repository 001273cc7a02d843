//! Carries out the operations of steps: those of an operator with the calls that `meridian` makes, and single calls of a client.

use std::time::Duration;

use failover_client::{Client as FailoverClient, Move, NotMoved};
use proto::meridian::{
    evacuation::v1::{
        EvacuationRequest, ListEvacuationsRequest, MoveState, evacuation_service_client::EvacuationServiceClient,
    },
    failover::v1::handover_progress::Stage,
    quorum::v1::{GetQuorumRequest, Unprotected, quorum_service_client::QuorumServiceClient},
};
use replicator_types::placement::IdSet;
use scenario::{Call, Event, Failover, Operation, Request};
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};

use crate::{
    application::calls,
    client::{Client, is_retryable},
    context::Context,
    procedures, settings,
    shared::{RETRY_INTERVAL, ensure, eventually},
    traffic::WorkflowKey,
    way_back,
};

/// Returns what the operation got: as an error, if that is not what it expects.
pub(crate) async fn perform(context: &Context, operation: &Operation, request_id: &str) -> Result<String, String> {
    let (via, balancer) = (operation.via.as_deref(), &context.gateway.balancer);
    let outcome = match &operation.request {
        Request::Workflow { namespace, id, call } => {
            call_workflow(
                context,
                operation,
                &WorkflowKey { namespace: namespace.clone(), id: id.clone() },
                call,
                request_id,
            )
            .await
        }
        Request::Failover { namespace, to, kind, selector } => {
            let ids = &selector.ids();
            operate(context, via.unwrap_or(to), |channel| fail_over(context, channel, (namespace, ids), to, *kind))
                .await
        }
        Request::Evacuate { cluster, to, is_forced } => {
            let request = EvacuationRequest {
                cluster: cluster.clone(),
                to_cluster: to.clone().unwrap_or_default(),
                is_forced: *is_forced,
                ..Default::default()
            };
            let via = via.or(to.as_deref()).unwrap_or_else(|| balancer.preferred(Some(cluster)));
            operate(context, via, |channel| context.request(*is_forced, evacuate(channel, request))).await
        }
        Request::Failback { cluster, is_forced } => {
            let request = EvacuationRequest {
                cluster: cluster.clone(),
                is_failback: true,
                is_forced: *is_forced,
                ..Default::default()
            };
            operate(context, via.unwrap_or(cluster), |channel| context.request(*is_forced, evacuate(channel, request)))
                .await
        }
        Request::Command { line, kill_after } => {
            procedures::run_command(context, via.unwrap_or_else(|| balancer.preferred(None)), line, *kill_after).await
        }
        Request::FollowAdvice { cluster } => way_back::follow_advice(context, &[cluster]).await,
        Request::ReplicateTo { namespace, clusters } => {
            let active = context.namespaces.placement(namespace).home().cluster.to_string();
            operate(context, via.unwrap_or(&active), |channel| procedures::replicate_to(channel, namespace, clusters))
                .await
        }
        Request::ActiveCluster { namespace, cluster } => {
            operate(context, via.unwrap_or(cluster), |channel| {
                context.request(true, procedures::set_active_cluster(channel, namespace, cluster))
            })
            .await
        }
        Request::ChangeSettings { namespace, name } => {
            let via = via.unwrap_or_else(|| balancer.preferred(None));
            operate(context, via, |_| Box::pin(settings::change(context, via, namespace, name))).await
        }
        Request::Rewind { namespace, ago, query } => {
            let via = via.unwrap_or_else(|| balancer.preferred(None));
            procedures::rewind(context, via, (namespace, query.as_deref()), *ago).await
        }
        Request::Batch { namespace, action, query } => {
            let client = Client::application(&context.gateway, via);
            procedures::run_batch(&client, namespace, (*action, query), request_id).await
        }
    };
    let (is_expected, got) = match outcome {
        Ok(result) => {
            let is_command = matches!(operation.request, Request::Command { .. });
            let matches = |expected: &String| {
                if is_command { result.contains(expected) } else { expected.eq_ignore_ascii_case(&result) }
            };
            let is_expected = operation.error.is_none() && operation.result.as_ref().is_none_or(matches);
            // A timeline has one line for each entry.
            let result = Vec::from_iter(result.split_whitespace()).join(" ");
            (is_expected, if result.is_empty() { "succeeded".into() } else { format!("returned {result}") })
        }
        Err(status) => {
            let error = format!("{:?}: {}", status.code(), status.message());
            (
                operation.may_fail || operation.error.as_ref().is_some_and(|it| error.contains(it)),
                format!("failed with {error}"),
            )
        }
    };
    if is_expected { Ok(got) } else { Err(got) }
}

/// A namespace whose only current copy a restore has erased waits for an operator. Forces the failovers that the quorum
/// advises, and returns whether there were any.
pub(crate) async fn accept_erased_copies(context: &Context) -> bool {
    let balancer = &context.gateway.balancer;
    let mut client = QuorumServiceClient::new(balancer.channel(balancer.preferred(None)));
    let Ok(Ok(quorum)) = timeout(OPERATION_TIMEOUT, client.get_quorum(GetQuorumRequest {})).await else { return false };
    let mut quorum = quorum.into_inner();
    let governed = quorum.decisions.unwrap_or_default().namespaces;
    let erased = |name: &str| {
        let (governed, placement) = (governed.iter().find(|it| it.name == name), context.namespaces.placement(name));
        let shares = governed.iter().flat_map(|it| &it.shares).map(|it| (&it.cluster, &it.in_sync));
        let erased =
            shares.chain(governed.map(|it| (&it.holder, &it.in_sync))).filter(|(_, in_sync)| in_sync.is_empty());
        erased.fold(IdSet::NONE, |ids, (cluster, _)| ids.union(&placement.share_of(&cluster.as_str().into())))
    };
    quorum.unprotected.retain(|it| !it.force_target.is_empty() && !erased(&it.namespace).is_empty());
    for Unprotected { namespace, force_target: to, reason, .. } in &quorum.unprotected {
        let ids = &erased(namespace);
        context
            .timeline
            .note(format!("{namespace} waits, because {reason}; it is forced to {to} to check the invariants"));
        // If it is refused, those checks fail.
        _ = operate(context, to, |channel| fail_over(context, channel, (namespace, ids), to, Failover::Forced)).await;
    }
    !quorum.unprotected.is_empty()
}

/// Retries as an SDK does, until the scenario ends. A call that is expected to fail is made once.
async fn call_workflow(
    context: &Context,
    operation: &Operation,
    key: &WorkflowKey,
    call: &Call,
    request_id: &str,
) -> Result<String, Status> {
    let client = match (call, operation.via.as_deref()) {
        (Call::Describe | Call::Await | Call::Versions, Some(cluster)) => Client::observer(&context.gateway, cluster),
        (_, via) => Client::application(&context.gateway, via),
    };
    loop {
        match calls::attempt(&client, &context.scenario.deployment, key, call, request_id).await {
            Err(status) if is_retryable(&status) && operation.error.is_none() && !context.ended.is_cancelled() => {
                sleep(RETRY_INTERVAL).await
            }
            outcome => return outcome,
        }
    }
}

async fn operate<F: Future<Output = Result<(), Status>>>(
    context: &Context,
    via: &str,
    operation: impl FnOnce(Channel) -> F,
) -> Result<String, Status> {
    let outcome = timeout(OPERATION_TIMEOUT, operation(context.gateway.balancer.channel(via))).await;
    outcome.map_err(|_| Status::deadline_exceeded(format!("{via} does not respond")))??;
    // The next step may move the namespace again before the periodic refresh.
    _ = context.namespaces.refresh(&context.gateway, via).await;
    Ok(String::new())
}

async fn fail_over(
    context: &Context,
    channel: Channel,
    (namespace, ids): (&str, &IdSet),
    to: &str,
    kind: Failover,
) -> Result<(), Status> {
    let client = FailoverClient::new(channel);
    let wanted = Move::new(namespace, ids, to);
    match kind {
        Failover::WithoutQuorum => context.request(true, client.take_over_without_quorum(namespace)).await.map(drop),
        // A scenario that sends the command to another cluster than its target has chosen that.
        Failover::Forced => context.request(true, client.force_to_unheard_target(&wanted)).await.map(drop),
        Failover::Graceful => {
            let parts = wanted.by_source(&context.namespaces.placement(namespace));
            // The known placement may be stale, so it only divides a move that needs several handovers.
            if parts.len() < 2 {
                return hand_over(context, &client, &wanted).await;
            }
            for (_, part) in parts {
                hand_over(context, &client, &part).await?;
            }
            Ok(())
        }
    }
}

async fn hand_over(context: &Context, client: &FailoverClient<Channel>, wanted: &Move) -> Result<(), Status> {
    let fire_trigger = |stage: &Stage| {
        let phase = match stage {
            Stage::Draining(_) => "draining",
            Stage::Switching(_) => "switching",
            _ => return,
        };
        context.gateway.triggers.fire(&Event::Handover(phase.into()), None);
    };
    match client.hand_over(wanted.handover_request()).await?.end_observed(fire_trigger).await {
        Ok(_) => Ok(()),
        Err(NotMoved::Ended(ended)) => Err(Status::failed_precondition(ended.reason)),
        Err(unknown) => Err(Status::unavailable(unknown.to_string())),
    }
}

async fn evacuate(channel: Channel, request: EvacuationRequest) -> Result<(), Status> {
    let (client, cluster) = (EvacuationServiceClient::new(channel), request.cluster.clone());
    let number = client.clone().start_evacuation(request).await?.into_inner().number;
    let ended = eventually(OPERATION_TIMEOUT, || async {
        let latest =
            client.clone().list_evacuations(ListEvacuationsRequest {}).await?.into_inner().by_cluster.remove(&cluster);
        latest
            .filter(|it| number <= it.number && it.moves.iter().all(|it| MoveState::Moving < it.state()))
            .ok_or_else(|| Status::deadline_exceeded("it has not ended"))
    });
    ended.await?.moves.iter().try_for_each(|it| {
        ensure(it.state() == MoveState::Moved, || format!("{} has not moved: {}", it.namespace, it.reason))
    })
}

/// Longer than the phases of a handover together.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);
