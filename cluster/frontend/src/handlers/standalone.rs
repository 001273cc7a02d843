//! What the handlers of standalone activities and of standalone Nexus operations share.

use proto::temporal::api::workflowservice::v1::{CountWorkflowExecutionsResponse, StartWorkflowExecutionResponse};
use replicator::{
    ids::{RunId, RunKey, WorkflowKey},
    io::{self, Response},
};
use store::visibility::{Page, filter::Query};
use tokio::{select, time::sleep};

use super::{
    Call,
    history::until,
    visibility::{counts, refused},
};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
};

/// Send the request that starts an execution. `reword` puts a refusal into the terms of its kind.
pub(super) async fn start(
    frontend: &Frontend,
    workflow: WorkflowKey,
    request: io::Call,
    reword: fn(Error) -> Error,
) -> Result<StartWorkflowExecutionResponse, Error> {
    match frontend.ask(workflow, None, request).await.map_err(reword)? {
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
    frontend.lists.list(call.id(), query, size, token).await.map_err(refused)
}

/// How many executions match a query.
pub(super) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    query: &Query,
) -> Result<CountWorkflowExecutionsResponse, Error> {
    frontend.lists.count(call.id(), query).await.map(counts).map_err(refused)
}

/// A run id that may be left out.
pub(super) fn run_id(text: &str) -> Result<Option<RunId>, Error> {
    let given = (!text.is_empty()).then(|| RunId::parse(text));
    given.transpose().map_err(|_| Error::invalid("invalid run id: must be a valid UUID"))
}

/// What callers may know of a run without a workflow.
pub(super) trait Described: Sized + Send {
    /// Asks for it.
    const CALL: io::Call;

    /// Take it from the answer.
    fn of(response: Response) -> Result<Self, Error>;

    /// The id of the run.
    fn run_id(&self) -> &str;

    /// How often the run has changed.
    fn transitions(&self) -> i64;

    /// Names what a caller has seen.
    fn token(&self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(&self.transitions().to_be_bytes())
    }
}

async fn read<D: Described>(frontend: &Frontend, workflow: WorkflowKey, run: Option<RunId>) -> Result<D, Error> {
    D::of(frontend.ask(workflow, run, D::CALL).await?)
}

/// The same, once it is not what the caller has `seen`, if that is anything. `None`: that took too long.
pub(super) async fn read_news<D: Described>(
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

/// Read a run, and wait until that same run is as it is wanted. `None`: that took too long.
pub(super) async fn read_when<D: Described>(
    frontend: &Frontend,
    call: Call<'_>,
    (workflow, run): (WorkflowKey, Option<RunId>),
    is_wanted: impl Fn(&D) -> bool,
) -> Result<Option<D>, Error> {
    let described: D = read(frontend, workflow.clone(), run).await?;
    let run = RunId::parse(described.run_id()).map_err(|_| Error::Internal("a run without an id".into()))?;
    wait(frontend, call, RunKey { workflow, run }, described, is_wanted).await
}

/// Wait until such a run is as it is wanted. `None`: that took too long.
async fn wait<D: Described>(
    frontend: &Frontend,
    call: Call<'_>,
    run: RunKey,
    mut described: D,
    is_wanted: impl Fn(&D) -> bool,
) -> Result<Option<D>, Error> {
    if is_wanted(&described) {
        return Ok(Some(described));
    }
    let _waiting = frontend.long_polls.enter(call.namespace, call.caller.rpc.name)?;
    let until = until(frontend.now(), call.caller.deadline);
    // Begin to watch before looking, so that no change is missed in between.
    let mut watch = frontend.shards.watch(&run);
    let timeout = sleep(until.since(frontend.now()));
    let mut timeout = std::pin::pin!(timeout);
    loop {
        described = read(frontend, run.workflow.clone(), Some(run.run)).await?;
        if is_wanted(&described) {
            return Ok(Some(described));
        }
        select! {
            changed = watch.changed() => if changed.is_err() {
                return Err(io::Failure::Moved.into());
            },
            () = &mut timeout => return Ok(None),
        }
    }
}
