//! The connections to the nodes.

use std::{collections::BTreeSet, fmt::Display, num::NonZeroUsize, time::Duration};

use futures_util::TryStreamExt as _;
use scylla::{
    client::{PoolSize, execution_profile::ExecutionProfile, session::Session, session_builder::SessionBuilder},
    deserialize::row::DeserializeRow,
    response::PagingState,
    serialize::row::SerializeRow,
    statement::prepared::PreparedStatement,
};

use super::Options;
use crate::{Failed, Unavailable};

/// Connect, without choosing a keyspace.
pub(super) async fn connect(options: &Options) -> Result<Session, Failed> {
    let profile = ExecutionProfile::builder()
        .consistency(options.consistency)
        .serial_consistency(Some(options.serial_consistency))
        .request_timeout(Some(options.timeout));
    let mut builder = SessionBuilder::new()
        .known_nodes(&options.nodes)
        .default_execution_profile_handle(profile.build().into_handle())
        .pool_size(PoolSize::PerHost(NonZeroUsize::new(options.connections).unwrap_or(NonZeroUsize::MIN)))
        .connection_timeout(options.connect_timeout)
        .keepalive_interval(KEEP_ALIVE)
        .keepalive_timeout(KEEP_ALIVE.max(options.timeout))
        .keyspaces_to_fetch([&options.keyspace])
        // Token-aware routing needs only the replication of the keyspace.
        .fetch_full_schema_metadata(false)
        .tls_context(options.tls.clone());
    if let Some((user, password)) = &options.login {
        builder = builder.user(user, password);
    }
    if let Some(datacenter) = &options.datacenter {
        builder = builder.prefer_datacenter(datacenter.clone());
    }
    builder.build().await.map_err(|error| Failed(format!("{options} cannot be reached: {error}")))
}

/// Connect to a single datacenter: the configured one, or else the only one. Another may be added later.
///
/// Local quorums of two datacenters share no replica, so each could grant a shard to a different process.
pub(super) async fn connect_to_one_datacenter(options: &Options) -> Result<Session, Failed> {
    let session = connect(options).await?;
    if options.datacenter.is_some() {
        return Ok(session);
    }
    let cluster = session.get_cluster_state();
    let mut all: BTreeSet<_> = cluster.get_nodes_info().iter().filter_map(|node| node.datacenter.clone()).collect();
    if all.len() > 1 {
        return Err(Failed(format!("{options} spans the datacenters {all:?}: set datacenter to one of them")));
    }
    connect(&Options { datacenter: all.pop_first(), ..options.clone() }).await
}

/// Prepare an idempotent statement, which the driver may retry on another node.
pub(super) async fn prepare(session: &Session, text: &str) -> Result<PreparedStatement, Unavailable> {
    let mut statement = session.prepare(text).await.map_err(unavailable)?;
    statement.set_is_idempotent(true);
    statement.set_page_size(PAGE);
    Ok(statement)
}

/// Fetch all rows of a query, page by page.
pub(super) async fn rows<R>(
    session: &Session,
    statement: &PreparedStatement,
    values: impl SerializeRow,
) -> Result<Vec<R>, Unavailable>
where
    R: for<'frame> DeserializeRow<'frame, 'frame>,
{
    let (mut rows, mut next) = (Vec::new(), Some(PagingState::start()));
    while let Some(state) = next {
        let (some, state) = page(session, statement, &values, state).await?;
        rows.extend(some);
        next = state;
    }
    Ok(rows)
}

/// Fetch one page of a query, and the paging state of the next.
pub(super) async fn page<R>(
    session: &Session,
    statement: &PreparedStatement,
    values: impl SerializeRow,
    state: PagingState,
) -> Result<(Vec<R>, Option<PagingState>), Unavailable>
where
    R: for<'frame> DeserializeRow<'frame, 'frame>,
{
    let (response, next) = session.execute_single_page(statement, values, state).await.map_err(unavailable)?;
    let response = response.into_rows_result().map_err(unavailable)?;
    let rows = response.rows().map_err(unavailable)?.collect::<Result<_, _>>().map_err(unavailable)?;
    Ok((rows, next.into_paging_control_flow().continue_value()))
}

/// Run many calls with bounded concurrency. Results are in the order of the calls.
pub(super) async fn run_concurrently<T>(
    calls: Vec<impl Future<Output = Result<T, Unavailable>>>,
) -> Result<Vec<T>, Unavailable> {
    futures_util::StreamExt::buffered(futures_util::stream::iter(calls), MAX_CONCURRENT_CALLS).try_collect().await
}

pub(super) fn unavailable(error: impl Display) -> Unavailable {
    Unavailable(format!("Cassandra: {error}"))
}

/// Convert a row count to a valid `LIMIT` value.
pub(super) fn limit(rows: usize) -> i32 {
    i32::try_from(rows).unwrap_or(i32::MAX).max(1)
}

const PAGE: i32 = 1000;
const MAX_CONCURRENT_CALLS: usize = 64;
const KEEP_ALIVE: Duration = Duration::from_secs(10);
