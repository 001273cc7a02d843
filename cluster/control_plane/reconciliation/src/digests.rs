//! Digests of what this cluster has stored, for comparison with another cluster.

use std::collections::BTreeSet;

use host_calls::is_moved;
use multi_host::{
    operator_calls::{failure_status, named_namespace, run_id},
    workflow_routes::host_response,
};
use prost::Message as _;
use proto::{
    meridian::verification::v1::{
        BatchDigest, BranchDigest, ListBatchDigestsRequest, ListBatchDigestsResponse, ListRunDigestsRequest,
        ListRunDigestsResponse, RunDigest, RunName, ShardDigest, SumRunDigestsRequest, SumRunDigestsResponse,
        verification_service_client::VerificationServiceClient,
    },
    temporal::api::history::v1::History as HistoryMessage,
};
use replicator::{
    history::content::content_hash,
    ids::{EventId, NamespaceId, RunId, RunKey, ShardId, WorkflowId, WorkflowKey, shard_of},
    io::{Call, Load, Loaded, Request as ShardRequest, Response as ShardResponse, RunView},
    version::VersionHistories,
    workflow::{comparison::summary::Summary, state::checked::Outline},
};
use store::ScannedRun;
use tonic::Status;

use crate::Reconciler;

/// Returns one digest per shard, using the shard count in the request.
pub(super) async fn sum(
    operations: &Reconciler,
    request: SumRunDigestsRequest,
) -> Result<SumRunDigestsResponse, Status> {
    let namespace = named_namespace(&operations.metadata, &request.namespace)?.id;
    let count = shard_count(request.shard_count)?;
    let mut shards = vec![ShardDigest::default(); count as usize];
    let (mut after, through) = (decode_token("after", &request.after)?, decode_token("through", &request.through)?);
    let mut summed = 0;
    loop {
        let page = scan(operations, namespace, after, through.as_ref(), SCAN_PAGE_SIZE).await?;
        for run in &page {
            let shard = &mut shards[shard_of(namespace, &run.workflow, count).0 as usize - 1];
            shard.runs += 1;
            shard.digest = shard.digest.wrapping_add(run_digest(namespace, run).1);
        }
        summed += page.len();
        match page.last().filter(|_| page.len() == SCAN_PAGE_SIZE) {
            Some(last) if request.max_runs == 0 || summed < request.max_runs as usize => {
                after = Some((last.workflow.clone(), last.run));
            }
            last => {
                let stopped_at = last.map(token).unwrap_or_default().into();
                return Ok(SumRunDigestsResponse { shards, stopped_at, is_bounded: true });
            }
        }
    }
}

/// Returns the digests of the runs in all or some shards, or of the named runs.
pub(super) async fn list(
    operations: &Reconciler,
    request: ListRunDigestsRequest,
) -> Result<ListRunDigestsResponse, Status> {
    let namespace = named_namespace(&operations.metadata, &request.namespace)?.id;
    if !request.runs.is_empty() {
        let mut runs = Vec::new();
        for name in &request.runs {
            runs.extend(digest_by_name(operations, namespace, name).await?);
        }
        return Ok(ListRunDigestsResponse { runs, ..Default::default() });
    }
    let count = shard_count(request.shard_count.max(1))?;
    let shards: BTreeSet<ShardId> = request.shard_ids.iter().copied().map(ShardId).collect();
    let is_requested =
        |run: &ScannedRun| shards.is_empty() || shards.contains(&shard_of(namespace, &run.workflow, count));
    let size =
        usize::try_from(request.page_size).ok().filter(|size| *size > 0).unwrap_or(SCAN_PAGE_SIZE).min(SCAN_PAGE_SIZE);
    let mut after = decode_token("next_page_token", &request.next_page_token)?;
    let through = decode_token("through", &request.through)?;
    let mut runs = Vec::new();
    loop {
        let page = scan(operations, namespace, after, through.as_ref(), size).await?;
        for run in page.iter().filter(|run| is_requested(run)) {
            runs.push(run_digest(namespace, run).0);
        }
        let Some(last) = page.last().filter(|_| page.len() == size) else {
            return Ok(ListRunDigestsResponse { runs, ..Default::default() });
        };
        if runs.len() >= size {
            return Ok(ListRunDigestsResponse { runs, next_page_token: token(last).into() });
        }
        after = Some((last.workflow.clone(), last.run));
    }
}

/// Returns the digests of the batches of one branch, from the host that owns the run.
pub(super) async fn batches(
    operations: &Reconciler,
    request: ListBatchDigestsRequest,
) -> Result<ListBatchDigestsResponse, Status> {
    let namespace = named_namespace(&operations.metadata, &request.namespace)?.id;
    let workflow = WorkflowKey { namespace, workflow: request.workflow_id.as_str().into() };
    let mut route = operations.route_to(&workflow);
    loop {
        let response = match route.next().await? {
            None => batches_here(operations, workflow.clone(), &request).await,
            Some(host) => {
                let client = VerificationServiceClient::new(host.channel());
                let mut client = client.max_decoding_message_size(usize::MAX);
                host_response(host.await_response(client.list_batch_digests(request.clone())).await)
            }
        };
        match response {
            Err(status) if is_moved(&status) => {}
            response => return response,
        }
    }
}

async fn batches_here(
    operations: &Reconciler,
    workflow: WorkflowKey,
    request: &ListBatchDigestsRequest,
) -> Result<ListBatchDigestsResponse, Status> {
    let ask = ShardRequest { workflow, run: run_id(&request.run_id)?, call: Call::UnconfirmedView };
    let ShardResponse::View(view) = operations.history.call(ask).await.map_err(failure_status)? else {
        return Err(Status::internal("unexpected response type"));
    };
    let branch = view.histories.all().iter().find(|branch| branch.versions.to_string() == request.versions);
    let branch = branch.ok_or_else(|| Status::not_found(format!("the run has no branch [{}]", request.versions)))?;
    let end = branch.versions.last().event_id.next();
    let histories = VersionHistories::new(branch.branch.clone(), branch.versions.clone());
    let first = EventId(request.first_event_id.max(1));
    let page = operations
        .history
        .events(&RunView { histories, ..*view }, first, end, EVENT_PAGE_SIZE)
        .await
        .map_err(failure_status)?;
    let batches = page.batches.iter().map(|batch| {
        let events = HistoryMessage::decode(batch.clone()).map(|history| history.events).unwrap_or_default();
        BatchDigest { first_event_id: events.first().map_or(0, |event| event.event_id), content: content_hash(batch) }
    });
    Ok(ListBatchDigestsResponse { batches: batches.collect(), next_event_id: page.next.map_or(0, |next| next.0) })
}

/// The digest of one run, if this cluster has the run.
async fn digest_by_name(
    operations: &Reconciler,
    namespace: NamespaceId,
    name: &RunName,
) -> Result<Option<RunDigest>, Status> {
    let run = run_id(&name.run_id)?.ok_or_else(|| Status::invalid_argument("run_id is missing"))?;
    let workflow = WorkflowKey { namespace, workflow: name.workflow_id.as_str().into() };
    let shard = shard_of(namespace, &workflow.workflow, operations.history.shard_count());
    let load = |load| operations.store.load(shard, load);
    let Some(stored) = found(load(Load::Run(RunKey { workflow: workflow.clone(), run })).await)? else {
        return Ok(None);
    };
    let current = found(load(Load::Current(workflow.clone())).await)?;
    let is_current = current.is_some_and(|current| current.run.run == run);
    let scanned =
        ScannedRun { workflow: workflow.workflow, run, record: stored.record, state: stored.state, is_current };
    Ok(Some(run_digest(namespace, &scanned).0))
}

fn found(loaded: Loaded) -> Result<Option<replicator::io::StoredRun>, Status> {
    match loaded {
        Loaded::Run(run) | Loaded::Current(run) => Ok(run),
        Loaded::NoRuns => Ok(None),
        Loaded::Failed(why) => Err(Status::unavailable(why)),
        _ => Err(Status::internal("unexpected response type")),
    }
}

/// A page of runs, at the pace that the host allows. One that is shorter than `limit` is the last.
async fn scan(
    operations: &Reconciler,
    namespace: NamespaceId,
    after: Option<(WorkflowId, RunId)>,
    through: Option<&(WorkflowId, RunId)>,
    limit: usize,
) -> Result<Vec<ScannedRun>, Status> {
    let after = after.as_ref().map(|(workflow, run)| (workflow, *run));
    let page = operations.store.scan(namespace, after, limit).await;
    let mut page = page.map_err(|cause| metadata::status::unavailable(&cause))?;
    page.retain(|run| through.is_none_or(|(workflow, last)| (&run.workflow, &run.run) <= (workflow, last)));
    operations.history.pace_scan(page.len() / DIGESTS_PER_RESYNCED_RUN).await;
    Ok(page)
}

/// The digest of a run, and a hash of the parts of it that must be equal across clusters.
pub(super) fn run_digest(namespace: NamespaceId, run: &ScannedRun) -> (RunDigest, u64) {
    let key = RunKey { workflow: WorkflowKey { namespace, workflow: run.workflow.clone() }, run: run.run };
    let named = RunDigest {
        workflow_id: run.workflow.as_str().to_owned(),
        run_id: run.run.as_bytes().to_vec().into(),
        ..RunDigest::default()
    };
    let summary = match Outline::read(&key, run.state.clone()).and_then(|_| Summary::from_record(run.state.clone())) {
        Ok(summary) => summary,
        // One damaged record is one difference. The other runs are still compared.
        Err(why) => {
            let damage = integrity::Fault::State(why.0).to_string();
            return (RunDigest { damage, record_version: run.record.0, ..named }, content_hash(&run.state));
        }
    };
    let mut digest = RunDigest {
        state: summary.state_digest,
        phase: summary.phase,
        status: summary.status,
        is_current: run.is_current,
        current_branch: i32::try_from(summary.current).unwrap_or(-1),
        branches: summary.branches.into_iter().map(|(versions, content)| BranchDigest { versions, content }).collect(),
        ..named
    };
    let number = content_hash(&digest.encode_to_vec());
    digest.record_version = run.record.0;
    (digest.is_hidden, digest.close_time) = (summary.is_hidden, summary.close_time.map(Into::into));
    (digest, number)
}

pub(super) fn run_name(run: &RunDigest) -> RunName {
    let run_id = <[u8; 16]>::try_from(&run.run_id[..]).map(RunId::from_bytes);
    RunName { workflow_id: run.workflow_id.clone(), run_id: run_id.map(|run| run.to_string()).unwrap_or_default() }
}

fn shard_count(count: u32) -> Result<u32, Status> {
    match count {
        1..=MAX_SHARDS => Ok(count),
        _ => Err(Status::invalid_argument(format!("shard_count must be between 1 and {MAX_SHARDS}"))),
    }
}

/// Decodes a page token: the run after which the page starts.
fn decode_token(field: &str, token: &[u8]) -> Result<Option<(WorkflowId, RunId)>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    let malformed = || Status::invalid_argument(format!("{field} is invalid"));
    let (run, workflow) = token.split_first_chunk::<16>().ok_or_else(malformed)?;
    let workflow = std::str::from_utf8(workflow).map_err(|_| malformed())?;
    Ok(Some((workflow.into(), RunId::from_bytes(*run))))
}

fn token(last: &ScannedRun) -> Vec<u8> {
    [last.run.as_bytes().as_slice(), last.workflow.as_str().as_bytes()].concat()
}

/// The number of runs read at a time.
const SCAN_PAGE_SIZE: usize = 1000;
/// The rate limit counts runs that are resynced. A digest costs far less.
const DIGESTS_PER_RESYNCED_RUN: usize = 20;
/// The number of events read at a time.
const EVENT_PAGE_SIZE: usize = 1000;
/// Temporal's limit.
const MAX_SHARDS: u32 = 1 << 20;

#[cfg(test)]
mod tests {
    use replicator::ids::RecordVersion;

    use super::*;

    #[test]
    fn page_tokens_round_trip() {
        let run = ScannedRun {
            workflow: "größer".into(),
            run: RunId::from_bytes([7; 16]),
            record: RecordVersion(3),
            state: Default::default(),
            is_current: true,
        };
        assert_eq!(decode_token("token", &token(&run)).unwrap(), Some((run.workflow.clone(), run.run)));
        assert_eq!(decode_token("token", b"").unwrap(), None);
        assert!(decode_token("token", b"short").is_err());
        assert!(decode_token("token", &[255; 17]).is_err());
    }
}
