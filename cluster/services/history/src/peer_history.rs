//! Fetches the events that a shard lacks from a peer.

use std::{sync::Arc, time::Duration};

use metadata::{Metadata, Peer};
use proto::temporal::{
    api::common::v1::WorkflowExecution,
    server::api::adminservice::v1::{
        GetWorkflowExecutionRawHistoryV2Request, GetWorkflowExecutionRawHistoryV2Response,
    },
};
use replicator::{
    ids::{ClusterId, RunKey},
    io::Loaded,
    version::VersionHistoryItem,
};
use tonic::Status;

use crate::temporal::Edge;

/// Fetch events from a peer: after `after` and before `before`, both exclusive.
pub(crate) async fn peer_history(
    metadata: &Arc<Metadata>,
    from: ClusterId,
    run: &RunKey,
    after: Option<VersionHistoryItem>,
    before: Option<VersionHistoryItem>,
) -> Loaded {
    let (view, edge) = (metadata.clusters().view(), Edge::to(metadata, from));
    let Some(peer) = view.peer(from) else { return Loaded::Failed("the peer is not connected".into()) };
    let mut request = GetWorkflowExecutionRawHistoryV2Request {
        namespace_id: run.workflow.namespace.to_string(),
        execution: Some(WorkflowExecution {
            workflow_id: run.workflow.workflow.to_string(),
            run_id: run.run.to_string(),
        }),
        start_event_id: after.map_or(0, |item| item.event_id.0),
        start_event_version: after.map_or(0, |item| item.version.0),
        end_event_id: before.map_or(0, |item| item.event_id.0),
        end_event_version: before.map_or(0, |item| item.version.0),
        maximum_page_size: if edge.is_some() { TEMPORAL_PAGE_EVENTS } else { PAGE_EVENTS },
        ..GetWorkflowExecutionRawHistoryV2Request::default()
    };
    // Temporal refuses a request without any bound, and ignores a version without an event.
    if edge.is_some() && after.is_none() {
        request.start_event_version = 1;
    }
    let mut merged = None;
    loop {
        let response = tokio::time::timeout(FETCH_TIMEOUT, fetch_page(peer, edge.as_ref(), run, &request)).await;
        let page = match response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the peer does not respond"))) {
            Ok(page) => page,
            Err(status) if status.code() == tonic::Code::NotFound => return Loaded::PeerNotFound,
            Err(status) => return Loaded::Failed(status.message().to_owned()),
        };
        request.next_page_token = page.next_page_token.clone();
        match &mut merged {
            None => merged = Some(page),
            Some(merged) => merged.history_batches.extend(page.history_batches),
        }
        if request.next_page_token.is_empty() {
            return merged.map_or(Loaded::PeerNotFound, |page| Loaded::PeerHistory(Box::new(page)));
        }
    }
}

async fn fetch_page(
    peer: &Peer,
    edge: Option<&Edge>,
    run: &RunKey,
    request: &GetWorkflowExecutionRawHistoryV2Request,
) -> Result<GetWorkflowExecutionRawHistoryV2Response, Status> {
    let fetch = || async { peer.admin().get_workflow_execution_raw_history_v2(request.clone()).await };
    let Some(edge) = edge else { return Ok(fetch().await?.into_inner()) };
    let mut page = channel::with_retries(fetch).await?;
    edge.import(run.workflow.namespace, page.history_batches.iter_mut().collect()).await?;
    Ok(page)
}

/// A page costs a round trip. Meridian limits pages by their bytes, so most histories can be fetched in one.
const PAGE_EVENTS: i32 = 50_000;
/// Temporal does not limit the bytes of a page.
const TEMPORAL_PAGE_EVENTS: i32 = 1000;

/// Timeout for fetching one page of events from a peer. After it, the tasks that need the events are quarantined, so
/// that the stream can proceed.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
