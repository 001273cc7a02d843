//! Reads the histories of runs, forward and in reverse.
//!
//! A reader gets all events that exist when it starts. Its page tokens contain the run, and the ID and version of the last event.
//! Those identify a branch in every cluster, so the pages are consistent whatever happens meanwhile. A long-polling reader starts a new range each time it has
//! read everything.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::{
    enums::v1::HistoryEventFilterType as Filter,
    history::v1::{History, HistoryEvent},
    workflowservice::v1::{
        GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryReverseRequest,
        GetWorkflowExecutionHistoryReverseResponse,
    },
};
use replicator::{
    ids::{EventId, RunId, WorkflowKey},
    io::{Failure, RunView},
    time::Timestamp,
    version::VersionHistories,
};
use tokio::{select, time::sleep};

use super::{Call, close_event};
use crate::{
    errors::Error,
    frontend::Frontend,
    quotas::HISTORY_PAGE_SIZE,
    response::{HistoryPage, RawHistory},
    tokens::{Direction, HistoryToken, Malformed},
    validation,
};

pub(super) async fn forward(
    frontend: &Frontend,
    call: Call<'_>,
    request: &GetWorkflowExecutionHistoryRequest,
) -> Result<HistoryPage, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    let token = decode_token(Direction::Forward, &request.next_page_token, run)?;
    let run = token.as_ref().map(|token| token.run).or(run);
    let reader = Reader { frontend, call, workflow, waits: request.wait_new_event };
    if request.history_event_filter_type() == Filter::CloseEvent {
        reader.close_event(run).await
    } else {
        reader
            .all_events(
                run,
                token,
                validation::page_size_within(request.maximum_page_size, call.limit(frontend, HISTORY_PAGE_SIZE)),
            )
            .await
    }
}

pub(crate) async fn reverse(
    frontend: &Frontend,
    call: Call<'_>,
    request: GetWorkflowExecutionHistoryReverseRequest,
) -> Result<GetWorkflowExecutionHistoryReverseResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    let token = decode_token(Direction::Reverse, &request.next_page_token, run)?;
    let view = frontend.view(workflow, token.as_ref().map(|token| token.run).or(run)).await?;
    let (view, end) = match &token {
        Some(token) => (on_branch(view, token, frontend.is_active_for(call.caller, call.namespace))?, token.first),
        None => {
            let end = view.next_event_id;
            (view, end)
        }
    };
    let size = validation::page_size_within(request.maximum_page_size, call.limit(frontend, HISTORY_PAGE_SIZE));
    let page = frontend.shards.events_reverse(&view, end, size).await?;
    let mut events = Vec::new();
    for batch in &page.batches {
        events.extend(decode(batch)?.events.into_iter().rev());
    }
    let next_page_token = page.next.map_or_else(Bytes::new, |next| {
        let token = HistoryToken { first: next, end: end.max(next), ..base_token(&view) };
        token.encode(Direction::Reverse)
    });
    Ok(GetWorkflowExecutionHistoryReverseResponse { history: Some(History { events }), next_page_token })
}

/// Returns the first page of history for a worker, starting at `first`, and the token of the next page if there is one.
pub(super) async fn first_page(
    frontend: &Frontend,
    view: &RunView,
    first: EventId,
) -> Result<(RawHistory, Bytes), Error> {
    page(frontend, view, first, view.next_event_id, validation::page_size(0))
        .await
        .map(|(history, next)| (history, next.map_or_else(Bytes::new, |token| token.encode(Direction::Forward))))
}

/// Returns one event of the view's branch. `batch` is the first event id of the batch that contains it.
pub(super) async fn event(
    frontend: &Frontend,
    view: &RunView,
    batch: EventId,
    event: EventId,
) -> Result<HistoryEvent, Error> {
    let (batches, _) = page(frontend, view, batch, event.next(), usize::MAX).await?;
    for batch in &batches.0 {
        if let Some(found) = decode(batch)?.events.into_iter().find(|found| found.event_id == event.0) {
            return Ok(found);
        }
    }
    Err(Error::Internal(format!("{:?} has no event {event}", view.run)))
}

/// Reads forward.
struct Reader<'a> {
    frontend: &'a Frontend,
    call: Call<'a>,
    workflow: WorkflowKey,
    waits: bool,
}

impl Reader<'_> {
    /// Returns a page of all events.
    async fn all_events(
        &self,
        run: Option<RunId>,
        token: Option<HistoryToken>,
        size: usize,
    ) -> Result<HistoryPage, Error> {
        let mut view = self.frontend.view(self.workflow.clone(), run).await?;
        let is_active = self.frontend.is_active_for(self.call.caller, self.call.namespace);
        let (first, end) = match &token {
            None => (EventId::FIRST, view.next_event_id),
            // The next page.
            Some(token) if token.first < token.end => {
                view = on_branch(view, token, is_active)?;
                (token.first, token.end.min(view.next_event_id))
            }
            // Everything has been read. A long-polling reader starts a new range from there.
            Some(token) => {
                let has_progressed = |view: &RunView| !view.is_open || token.end < view.next_event_id;
                if self.waits && !has_progressed(&view) {
                    view = self.wait(view, has_progressed).await?;
                }
                check_on_branch(&view.histories, token, is_active)?;
                (token.first.min(view.next_event_id), view.next_event_id)
            }
        };
        let (mut history, next) = page(self.frontend, &view, first, end, size).await?;
        // A follow-up poll without new events: the caller has already seen the transient events.
        let is_empty_poll = token.is_some() && first == end;
        if next.is_none() && end == view.next_event_id && !is_empty_poll && !self.call.caller.shows_history_to_people()
        {
            history.extend(&view.transient);
        }
        let next_page_token = match next {
            Some(token) => token.encode(Direction::Forward),
            None if self.waits && view.is_open => {
                HistoryToken { first: end, end, ..base_token(&view) }.encode(Direction::Forward)
            }
            None => Bytes::new(),
        };
        Ok(HistoryPage { history, next_page_token, archived: false, serialization_context: view.serialization_context })
    }

    /// Returns the event that closed the run, or no events while the run is open.
    async fn close_event(&self, run: Option<RunId>) -> Result<HistoryPage, Error> {
        let mut view = self.frontend.view(self.workflow.clone(), run).await?;
        if self.waits && view.is_open {
            view = self.wait(view, |view| !view.is_open).await?;
        }
        if view.is_open {
            let end = view.next_event_id;
            let token = HistoryToken { first: EventId::FIRST, end, ..base_token(&view) };
            let next_page_token = if self.waits { token.encode(Direction::Forward) } else { Bytes::new() };
            return Ok(HistoryPage {
                next_page_token,
                serialization_context: view.serialization_context,
                ..Default::default()
            });
        }
        let first = view.last_batch.min(view.next_event_id.previous()).max(EventId::FIRST);
        let (batches, _) = page(self.frontend, &view, first, view.next_event_id, usize::MAX).await?;
        let Some(last) = batches.0.last() else {
            return Err(Error::Internal(format!("{:?} has no last batch", view.run)));
        };
        let last = decode(last)?.events.pop().map(|event| close_event::for_caller(self.call.caller, event));
        let mut history = RawHistory::default();
        history.extend(last.as_slice());
        Ok(HistoryPage { history, serialization_context: view.serialization_context, ..Default::default() })
    }

    /// Waits until the run satisfies the predicate or the long poll times out. Returns the run's state at that point.
    async fn wait(&self, seen: RunView, is_ready: impl Fn(&RunView) -> bool) -> Result<RunView, Error> {
        let frontend = self.frontend;
        let _waiting = frontend.long_polls.enter(self.call.namespace, self.call.caller.rpc.name)?;
        let until = long_poll_deadline(frontend.now(), self.call.long_poll_time(frontend), self.call.caller.deadline);
        // Subscribe before reading, so that no change is missed in between.
        let mut watch = frontend.shards.watch(&seen.run);
        let timeout = sleep(until.since(frontend.now()));
        let mut timeout = std::pin::pin!(timeout);
        loop {
            let view = frontend.view(self.workflow.clone(), Some(seen.run.run)).await?;
            let branch_changed = view.histories.current().branch.id != seen.histories.current().branch.id;
            if is_ready(&view) || branch_changed {
                return Ok(view);
            }
            select! {
                biased;
                changed = watch.changed() => if changed.is_err() {
                    // The shard may return to this host. Otherwise the next read reports that it has moved.
                    watch = frontend.shards.watch(&seen.run);
                },
                () = &mut timeout => return Ok(view),
                () = frontend.outlooks.until_unavailable(self.call.id()) => return Ok(view),
            }
        }
    }
}

/// When a long poll returns without new events: before the caller's deadline.
pub(super) fn long_poll_deadline(now: Timestamp, longest: Duration, deadline: Option<Timestamp>) -> Timestamp {
    let latest = now + longest;
    match deadline {
        None => latest,
        Some(deadline) => latest.min(deadline - DEADLINE_MARGIN.min(deadline.since(now) / 2)),
    }
}

/// Returns the batches from `first` up to but excluding `end`, and the token of the next page.
async fn page(
    frontend: &Frontend,
    view: &RunView,
    first: EventId,
    end: EventId,
    size: usize,
) -> Result<(RawHistory, Option<HistoryToken>), Error> {
    if end <= first {
        return Ok(Default::default());
    }
    let events = frontend.shards.events(view, first, end, size).await?;
    let next = events.next.filter(|next| *next < end).map(|next| HistoryToken { first: next, end, ..base_token(view) });
    Ok((RawHistory(events.batches), next))
}

/// A token for this run and branch. The caller fills in the position.
fn base_token(view: &RunView) -> HistoryToken {
    let current = view.histories.current();
    HistoryToken {
        run: view.run.run,
        first: EventId::FIRST,
        end: EventId::FIRST,
        is_open: view.is_open,
        branch: current.branch.token(),
        versions: current.versions.clone(),
    }
}

/// Decodes a request's page token, which must belong to the run that the request names.
fn decode_token(direction: Direction, bytes: &[u8], run: Option<RunId>) -> Result<Option<HistoryToken>, Error> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let token = HistoryToken::decode(direction, bytes).map_err(|Malformed| invalid_token())?;
    if run.is_some_and(|run| run != token.run) {
        return Err(Error::invalid("RunId in the request does not match the NextPageToken."));
    }
    Ok(Some(token))
}

/// Returns the view with the token's branch as the current one. Another branch may have won since, but a reader stays
/// on the branch on which it started.
fn on_branch(view: RunView, token: &HistoryToken, is_active: bool) -> Result<RunView, Error> {
    let all = view.histories.all();
    let is_token_branch = |index: &usize| all[*index].versions.contains(token.versions.last());
    let current = view.histories.current_index();
    let index = Some(current)
        .filter(is_token_branch)
        .or_else(|| (0..all.len()).find(is_token_branch))
        .ok_or_else(|| unknown_branch(&view.histories, token, is_active))?;
    if index == current {
        return Ok(view);
    }
    let histories = VersionHistories::from_parts(all.to_vec(), index).ok_or_else(invalid_token)?;
    let next_event_id = histories.current().versions.last().event_id.next();
    Ok(RunView { histories, next_event_id, transient: Vec::new(), ..view })
}

/// Rejects a long poll on a losing branch, which gets no new events.
fn check_on_branch(histories: &VersionHistories, token: &HistoryToken, is_active: bool) -> Result<(), Error> {
    let is_token_branch = histories.current().versions.contains(token.versions.last());
    if is_token_branch { Ok(()) } else { Err(unknown_branch(histories, token, is_active)) }
}

/// A standby may yet receive the events that a reader has seen in another cluster.
fn unknown_branch(histories: &VersionHistories, token: &HistoryToken, is_active: bool) -> Error {
    match !is_active && token.versions.contains(histories.current().versions.last()) {
        true => {
            Failure::Unavailable("this cluster has not received the events of the page token yet; try again".into())
                .into()
        }
        false => invalid_token(),
    }
}

fn invalid_token() -> Error {
    Error::invalid("Invalid NextPageToken.")
}

fn decode(batch: &Bytes) -> Result<History, Error> {
    History::decode(batch.clone()).map_err(|cause| Error::Internal(format!("cannot decode a stored batch: {cause}")))
}

/// A long poll returns this long before the caller's deadline.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
