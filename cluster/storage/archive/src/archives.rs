//! The history archive and the visibility archive of a cluster.

use std::sync::Arc;

use object_store::ObjectStoreExt as _;
use prost::Message as _;
use proto::temporal::api::history::v1::History;
use replicator::{
    ids::{EventId, RunKey, ShardId},
    io::{Load, Loaded, VisibilityWrite},
    namespace::{Archival, Namespace},
    time::Timestamp,
    workflow::MutableState,
};
use store::{
    HistoryError, Store, Unavailable,
    visibility::{self, Page, VisibilityError, filter::Query},
};
use tokio::sync::Semaphore;

use crate::{
    histories::{self, EventPage, EventSelection, HistoryWriter},
    json::{self, archive_error},
    layout,
    providers::{Location, Providers},
    records,
};

/// Writes runs from a store to the archives, and reads them back.
pub struct Archives {
    store: Arc<dyn Store>,
    history: Option<Providers>,
    visibility: Option<Providers>,
    /// Limits the history held in memory, in kilobytes.
    memory_budget: Semaphore,
}

const MEMORY_BUDGET_KB: u32 = 128 << 10;

impl Archives {
    /// Creates the archives without contacting any provider.
    #[must_use]
    pub fn new(config: config::Archival, store: Arc<dyn Store>) -> Self {
        let (history, visibility) = (config.history.map(Providers::new), config.visibility.map(Providers::new));
        Self { store, history, visibility, memory_budget: Semaphore::new(MEMORY_BUDGET_KB as usize) }
    }

    /// Ensures that a run is in each archive that both the cluster and its namespace enable. A close that has
    /// lost is withdrawn. With `skip_existing`, objects that already exist are not uploaded. Returns whether any object was
    /// created.
    ///
    /// # Errors
    ///
    /// [`Unavailable`]: the caller should retry.
    pub async fn archive(
        &self,
        namespace: &Namespace,
        shard: ShardId,
        run: &RunKey,
        skip_existing: bool,
    ) -> Result<bool, Unavailable> {
        let location = |providers: &Option<Providers>, archival: &Archival| {
            providers
                .as_ref()
                .zip(archival.enabled_uri())
                .map(|(providers, uri)| providers.resolve(uri, &namespace.name))
                .transpose()
        };
        let state = match self.store.load(shard, Load::Run(run.clone())).await {
            Loaded::Run(Some(stored)) => MutableState::read(stored).map_err(archive_error)?,
            Loaded::Failed(why) => return Err(Unavailable(why)),
            _ => return Ok(false),
        };
        let Some(close) = state.execution.close() else {
            if let Some(location) = location(&self.visibility, &namespace.extra_config.visibility_archival)? {
                self.remove_losing_records(&location, shard, &state, None).await?;
            }
            return Ok(false);
        };
        let mut is_new = false;
        // Write the history first, so that every listed run has one.
        if let Some(location) = location(&self.history, &namespace.extra_config.history_archival)? {
            let name = format!("{}/{}.json", layout::histories(run), state.last_write_version().0);
            if !(skip_existing && location.exists(&name).await?) {
                let _permit = self
                    .memory_budget
                    .acquire_many(
                        u32::try_from(state.local.history_size >> 10).unwrap_or(MEMORY_BUDGET_KB).min(MEMORY_BUDGET_KB),
                    )
                    .await;
                is_new |= location.put_if_absent(&name, self.history_json(shard, &state).await?).await?;
            }
        }
        if let Some(location) = location(&self.visibility, &namespace.extra_config.visibility_archival)? {
            let name = layout::record(run, close.time);
            if !(skip_existing && location.exists(&name).await?) {
                let (VisibilityWrite::Put(record), mut text) = (state.visibility(), Vec::new());
                json::write(&visibility::info(*record), &mut text)?;
                is_new |= location.put_if_absent(&name, text).await?;
            }
            self.remove_losing_records(&location, shard, &state, Some(&name)).await?;
        }
        Ok(is_new)
    }

    async fn history_json(&self, shard: ShardId, state: &MutableState) -> Result<Vec<u8>, Unavailable> {
        let (branch, end) = (&state.histories.current().branch, state.next_event_id());
        let (mut text, mut first) = (HistoryWriter::default(), EventId::FIRST);
        while first < end {
            let page = self.store.read_history(shard, &state.run.workflow, branch, first, end, PAGE_SIZE).await;
            for batch in page.map_err(read_error)?.batches {
                History::decode(batch.events)
                    .map_err(archive_error)?
                    .events
                    .iter()
                    .try_for_each(|event| text.add(event))?;
                first = batch.node.next;
            }
        }
        Ok(text.finish())
    }

    /// Removes visibility records of losing branches. The run may have closed on such a branch and been archived from
    /// it. In a bucket that forbids deletes, a marker supersedes the record.
    async fn remove_losing_records(
        &self,
        location: &Location,
        shard: ShardId,
        state: &MutableState,
        kept: Option<&str>,
    ) -> Result<(), Unavailable> {
        for lost in state.histories.all().iter().filter(|history| history.branch != state.histories.current().branch) {
            let end = lost.versions.last().event_id.next();
            let page =
                self.store.read_history_reverse(shard, &state.run.workflow, &lost.branch, EventId::FIRST, end, 0).await;
            let batch = page.map_err(read_error)?.batches.pop().and_then(|batch| History::decode(batch.events).ok());
            let Some(time) = batch.and_then(|batch| batch.events.last()?.event_time) else { continue };
            let name = layout::record(&state.run, Timestamp::from(&time));
            if Some(&*name) != kept && location.exists(&name).await? {
                match location.objects.delete(&location.path(&name)).await {
                    Err(object_store::Error::PermissionDenied { .. }) => {
                        location.put_if_absent(&format!("{name}{}", layout::SUPERSEDED), Vec::new()).await?;
                    }
                    deleted => deleted.map_err(archive_error)?,
                }
            }
        }
        Ok(())
    }

    /// Reads events of an archived run. Returns `None` if the run is not archived or reading is disabled.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn history(
        &self,
        namespace: &Namespace,
        run: &RunKey,
        selection: EventSelection,
    ) -> Result<Option<EventPage>, Unavailable> {
        let uri = &namespace.extra_config.history_archival.uri;
        match self.history.as_ref().filter(|providers| providers.config.is_readable && !uri.is_empty()) {
            Some(providers) => histories::read(&providers.resolve(uri, &namespace.name)?, run, selection).await,
            None => Ok(None),
        }
    }

    /// Lists a page of archived runs.
    ///
    /// # Errors
    ///
    /// [`VisibilityError`].
    pub async fn list(
        &self,
        namespace: &Namespace,
        query: &Query,
        size: usize,
        token: &[u8],
    ) -> Result<Page, VisibilityError> {
        let invalid = |text: &str| VisibilityError::InvalidArgument(text.into());
        let providers = self.visibility.as_ref().filter(|providers| providers.config.is_readable);
        let providers =
            providers.ok_or_else(|| invalid("Cluster is not configured for reading archived visibility records."))?;
        let uri = namespace.extra_config.visibility_archival.enabled_uri();
        let uri = uri.ok_or_else(|| invalid("Namespace is not configured for visibility archival."))?;
        if query.group_by.is_some() || !query.order_by.is_empty() {
            return Err(invalid(
                "invalid query: archived runs are ordered by close time; ORDER BY and GROUP BY are not supported",
            ));
        }
        let token = str::from_utf8(token).ok().filter(|token| token.is_empty() || token.starts_with(layout::RECORDS));
        let token =
            token.ok_or_else(|| invalid("invalid page token: it does not belong to a listing of archived runs"))?;
        let location = providers.resolve(uri, &namespace.name).map_err(VisibilityError::Unavailable)?;
        let page =
            records::list(&location, namespace.id, query.condition.as_ref(), visibility::page_size(size), token).await;
        page.map_err(VisibilityError::Unavailable)
    }
}

fn read_error(error: HistoryError) -> Unavailable {
    match error {
        HistoryError::NotFound => archive_error("the run's history events no longer exist"),
        HistoryError::DataLoss(text) => archive_error(text),
        HistoryError::Unavailable(cause) => cause,
    }
}

/// Number of events read from the store at a time.
const PAGE_SIZE: usize = 500;
