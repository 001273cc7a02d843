//! Code shared by the handlers of standalone activities and standalone Nexus operations.

use proto::temporal::api::workflowservice::v1::{CountWorkflowExecutionsResponse, StartWorkflowExecutionResponse};
use replicator::{
    ids::{RunId, RunKey, WorkflowKey},
    io::{self, Response},
};
use store::visibility::{Page, filter::Query};
use tokio::{select, time::sleep};

use super::{
    Call,
    history::long_poll_deadline,
    visibility::{counts, visibility_error},
};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
};

/// Sends the request that starts an execution. `map_error` converts an error to the one for this kind of execution.
pub(super) async fn start(
    frontend: &Frontend,
    workflow: WorkflowKey,
    request: io::Call,
    map_error: fn(Error) -> Error,
) -> Result<StartWorkflowExecutionResponse, Error> {
    match frontend.call_shard(workflow, None, request).await.map_err(map_error)? {
        Response::Started(started) => Ok(*started),
        other => Err(unexpected(&other)),
    }
}

/// A page of the executions that match a query.
pub(super) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    query: &Query,
    page_size: i32,
    token: &[u8],
) -> Result<Page, Error> {
    let size = usize::try_from(page_size).unwrap_or(0);
    frontend.visibility.list(call.id(), query, size, token).await.map_err(visibility_error)
}

/// How many executions match a query.
pub(super) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    query: &Query,
) -> Result<CountWorkflowExecutionsResponse, Error> {
    frontend.visibility.count(call.id(), query).await.map(counts).map_err(visibility_error)
}

/// Parses an optional run id.
pub(super) fn run_id(text: &str) -> Result<Option<RunId>, Error> {
    let given = (!text.is_empty()).then(|| RunId::parse(text));
    given.transpose().map_err(|_| Error::invalid("invalid run id: must be a valid UUID"))
}

/// The description of a standalone execution.
pub(super) trait Described: Sized + Send {
    /// The shard call that returns the description.
    const CALL: io::Call;

    /// Extracts the description from the shard's response.
    fn from_response(response: Response) -> Result<Self, Error>;

    /// The id of the run.
    fn run_id(&self) -> &str;

    /// The run's state transition count.
    fn transitions(&self) -> i64;

    /// The long-poll token, which identifies the state that a caller has seen.
    fn token(&self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(&self.transitions().to_be_bytes())
    }
}

async fn read<D: Described>(frontend: &Frontend, workflow: WorkflowKey, run: Option<RunId>) -> Result<D, Error> {
    D::from_response(frontend.call_shard(workflow, run, D::CALL).await?)
}

/// Reads the description. If `seen` is not empty, waits until the token differs from it. Returns `None` on timeout.
pub(super) async fn read_changed<D: Described>(
    frontend: &Frontend,
    call: Call<'_>,
    (workflow, run): (WorkflowKey, Option<RunId>),
    seen: &[u8],
) -> Result<Option<D>, Error> {
    let described = read(frontend, workflow.clone(), run).await?;
    if seen.is_empty() {
        return Ok(Some(described));
    }
    let run = run.ok_or_else(|| Error::invalid("run id is required when long poll token is provided"))?;
    if seen.len() != size_of::<i64>() {
        return Err(Error::invalid("invalid long poll token"));
    }
    wait(frontend, call, RunKey { workflow, run }, described, |described: &D| described.token() != seen).await
}

/// Reads a run and waits until that same run satisfies the predicate. Returns `None` on timeout.
pub(super) async fn read_when<D: Described>(
    frontend: &Frontend,
    call: Call<'_>,
    (workflow, run): (WorkflowKey, Option<RunId>),
    is_ready: impl Fn(&D) -> bool,
) -> Result<Option<D>, Error> {
    let described: D = read(frontend, workflow.clone(), run).await?;
    let run =
        RunId::parse(described.run_id()).map_err(|_| Error::Internal("the description has no valid run id".into()))?;
    wait(frontend, call, RunKey { workflow, run }, described, is_ready).await
}

/// Waits until the run satisfies the predicate. Returns `None` on timeout.
async fn wait<D: Described>(
    frontend: &Frontend,
    call: Call<'_>,
    run: RunKey,
    mut described: D,
    is_ready: impl Fn(&D) -> bool,
) -> Result<Option<D>, Error> {
    if is_ready(&described) {
        return Ok(Some(described));
    }
    let _waiting = frontend.long_polls.enter(call.namespace, call.caller.rpc.name)?;
    let until = long_poll_deadline(frontend.now(), call.long_poll_time(frontend), call.caller.deadline);
    // Subscribe before reading, so that no change is missed in between.
    let mut watch = frontend.shards.watch(&run);
    let timeout = sleep(until.since(frontend.now()));
    let mut timeout = std::pin::pin!(timeout);
    loop {
        described = read(frontend, run.workflow.clone(), Some(run.run)).await?;
        if is_ready(&described) {
            return Ok(Some(described));
        }
        select! {
            changed = watch.changed() => if changed.is_err() {
                return Err(io::Failure::ShardMoved.into());
            },
            () = &mut timeout => return Ok(None),
            () = frontend.outlooks.until_unavailable(call.id()) => return Ok(None),
        }
    }
}
