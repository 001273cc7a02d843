//! Copies runs from a Temporal peer: its streams carry only the runs that change.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use multi_host::operator_calls::named_namespace;
use proto::{
    meridian::migration::v1::{
        Copy, CopyNextRunsRequest, CopyRunsRequest, CopyRunsResponse, FailedRun, ListOpenRunsResponse, Migration,
    },
    temporal::api::common::v1::WorkflowExecution,
};
use replicator::{
    ids::{NamespaceId, RunId, RunKey},
    io::{Load, Loaded},
    stream::temporal::{removal_task, task_for},
    time::duration,
    version::FailoverVersion,
    workflow::MutableState,
};
use temporal_client::{OPEN_RUNS, runs_query};
use tonic::{Code, Status};

use super::{MAX_RUNS, Source, not_applied, run_key, verifying::CLOSED};
use crate::{Reconciler, digests};

/// Copies the page at which the stored progress stands, and advances it.
pub(super) async fn copy_next_page(here: &Reconciler, request: CopyNextRunsRequest) -> Result<Migration, Status> {
    if !usize::try_from(request.page_size).is_ok_and(|size| (1..=MAX_RUNS).contains(&size)) {
        return Err(Status::invalid_argument(format!("page_size must be between 1 and {MAX_RUNS}")));
    }
    let source = here.source(&request.namespace)?;
    let (client, name) = (&source.peer.client, &source.namespace.name);
    let before = here.metadata.migration(source.namespace.id).await?.copy;
    let mut copy = match before.clone().filter(|_| !request.restart) {
        Some(copy) => copy,
        None => {
            let query = runs_query(request.closed_within.as_ref().map(|within| (here.now)() - duration(Some(within))));
            let total_runs = client.count_runs(name, &query).await?;
            Copy { closed_within: request.closed_within, query, total_runs, ..Copy::default() }
        }
    };
    if !copy.is_complete {
        let page = client.list_runs(name, &copy.query, request.page_size, copy.next_page_token.clone()).await?;
        let failed = here.copy_all(&source, page.executions()).await?;
        copy.runs += page.runs.len() as i64 - failed.len() as i64;
        copy.failed_runs += failed.len() as i64;
        copy.failed.extend(failed);
        copy.failed.truncate(MAX_NAMED_FAILURES);
        (copy.is_complete, copy.next_page_token) = (page.next_page_token.is_empty(), page.next_page_token);
    }
    let advance = |migration: &mut Migration| {
        // Another command has copied the same page meanwhile.
        if migration.copy == before {
            migration.copy = Some(copy.clone());
        }
        Ok(())
    };
    here.metadata.change_migration(source.namespace.id, advance).await
}

impl Reconciler {
    /// Makes the open runs here those of Temporal: copies the missing ones, and removes those that it has deleted. Returns
    /// runs that cannot be copied.
    pub async fn reconcile_open_runs(&self, source: &Source) -> Result<Vec<FailedRun>, Status> {
        let (mut listed, mut next) = (BTreeSet::new(), Some(Bytes::new()));
        while let Some(token) = next {
            let page = source.peer.client.list_runs(&source.namespace.name, OPEN_RUNS, PAGE_SIZE, token).await?;
            listed.extend(page.executions().iter().filter_map(|run| RunId::parse(&run.run_id).ok()));
            let failed = self.copy_all(source, self.missing(source, page.executions()).await?).await?;
            if !failed.is_empty() {
                return Ok(failed);
            }
            next = Some(page.next_page_token).filter(|token| !token.is_empty());
        }
        let mut after = None;
        loop {
            let mut page = self.open_runs(source.namespace.id, after).await?;
            page.runs.retain(|run| RunId::parse(&run.run_id).is_ok_and(|id| !listed.contains(&id)));
            let failed = self.copy_all(source, page.runs).await?;
            after = page.after;
            if after.is_none() || !failed.is_empty() {
                return Ok(failed);
            }
        }
    }

    /// The open runs, zombies too, among the next page of all stored runs.
    pub(super) async fn open_runs(
        &self,
        namespace: NamespaceId,
        after: Option<WorkflowExecution>,
    ) -> Result<ListOpenRunsResponse, Status> {
        let after = after.map(|run| run_key(namespace, &run)).transpose()?;
        let page =
            self.store.scan(namespace, after.as_ref().map(|key| (&key.workflow.workflow, key.run)), MAX_RUNS).await;
        let mut response = ListOpenRunsResponse::default();
        for run in page.map_err(|cause| Status::unavailable(cause.0))? {
            let execution = WorkflowExecution { workflow_id: run.workflow.to_string(), run_id: run.run.to_string() };
            if digests::run_digest(namespace, &run).0.phase != CLOSED {
                response.runs.push(execution.clone());
            }
            response.after = Some(execution);
        }
        Ok(response)
    }

    /// Removes a run that Temporal lacks, if that proves its removal. Before 1.32 Temporal replicates no deletion.
    ///
    /// As a standby, Temporal deletes only its own copy. An operator may clean up that way, so such a deletion counts only during the
    /// switch. Temporal holds the calls of its clients then, and serves them as a standby.
    async fn follow_removal(&self, source: &Source, run: &RunKey) -> Result<(), Status> {
        let Some(state) = self.stored_state(run).await? else { return Ok(()) };
        let (view, active) =
            (self.metadata.clusters().view(), named_namespace(&self.metadata, &source.namespace.name)?.home().version);
        let (topology, last) = (&view.federation.topology, state.last_write_version());
        let is_deleted_during_switch =
            source.follows_switch && (last == FailoverVersion::EMPTY || topology.is_of_temporal(last));
        if topology.follows_removals_of_temporal(active, last) || is_deleted_during_switch {
            self.history.apply(&run.workflow, source.id, removal_task(&state)).await.map_err(not_applied)?;
        }
        Ok(())
    }

    /// Those of some runs that this cluster has not stored.
    pub(super) async fn missing(
        &self,
        source: &Source,
        runs: Vec<WorkflowExecution>,
    ) -> Result<Vec<WorkflowExecution>, Status> {
        let mut missing = Vec::new();
        for run in runs {
            if self.stored_state(&run_key(source.namespace.id, &run)?).await?.is_none() {
                missing.push(run);
            }
        }
        Ok(missing)
    }

    /// The stored state of a run, whichever host owns it.
    pub(super) async fn stored_state(&self, run: &RunKey) -> Result<Option<MutableState>, Status> {
        self.load_state(run, Load::Run(run.clone())).await
    }

    pub(super) async fn load_state(&self, of: &RunKey, load: Load) -> Result<Option<MutableState>, Status> {
        let stored = match self.store.load(self.history.shard_of(&of.workflow), load).await {
            Loaded::Run(run) | Loaded::Current(run) => run,
            Loaded::Failed(reason) => return Err(Status::unavailable(reason)),
            _ => None,
        };
        stored.map(MutableState::read).transpose().map_err(|corrupt| Status::data_loss(corrupt.to_string()))
    }

    /// Copies runs. Returns those that cannot be applied; any other error ends the copy.
    pub(super) async fn copy_all(
        &self,
        source: &Source,
        runs: Vec<WorkflowExecution>,
    ) -> Result<Vec<FailedRun>, Status> {
        let copies = stream::iter(runs).map(|run| self.copy(source, run)).buffer_unordered(CONCURRENT_COPIES);
        copies.try_concat().await
    }

    async fn copy(&self, source: &Source, run: WorkflowExecution) -> Result<Vec<FailedRun>, Status> {
        let key = run_key(source.namespace.id, &run)?;
        let here = || async {
            let Some(state) = source.peer.client.run_state(&source.namespace.name, &run).await? else {
                return self.follow_removal(source, &key).await.map(|()| CopyRunsResponse::default());
            };
            match self.history.apply(&key.workflow, source.id, task_for(state)).await.map_err(not_applied) {
                Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) => {
                    // Temporal may have removed it meanwhile.
                    let exists = source.peer.client.run_state(&source.namespace.name, &run).await?.is_some();
                    let failed = exists.then(|| FailedRun { run: Some(run.clone()), reason: status.message().into() });
                    Ok(CopyRunsResponse { failed: failed.into_iter().collect() })
                }
                applied => applied.map(|()| CopyRunsResponse::default()),
            }
        };
        let request = || CopyRunsRequest {
            namespace: source.namespace.name.clone(),
            runs: vec![run.clone()],
            follows_switch: source.follows_switch,
        };
        let copied = self.on_owner(&key.workflow, here, |mut host| async move { host.copy_runs(request()).await });
        Ok(copied.await?.failed)
    }
}

const CONCURRENT_COPIES: usize = 16;
const PAGE_SIZE: i32 = 1000;
const MAX_NAMED_FAILURES: usize = 20;
