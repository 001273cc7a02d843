//! Reads the events of a run on this host, one page at a time.

use std::ops::Range;

use history::{Events, History};
use multi_host::operator_calls::failure_status;
use prost::Message as _;
use proto::temporal::api::history::v1::{History as HistoryMessage, HistoryEvent};
use replicator::{ids::EventId, io::RunView};
use tonic::Status;

/// A range of the current branch of a view, oldest event first.
pub(super) struct Pages<'a> {
    history: &'a History,
    view: &'a RunView,
    next: Option<EventId>,
    end: EventId,
}

impl<'a> Pages<'a> {
    pub(super) fn new(history: &'a History, view: &'a RunView, range: Range<EventId>) -> Self {
        Self { history, view, next: Some(range.start), end: range.end }
    }

    /// The next page; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<HistoryEvent>>, Status> {
        let Some(first) = self.next else { return Ok(None) };
        let page = self.history.events(self.view, first, self.end, EVENT_PAGE_SIZE).await.map_err(failure_status)?;
        self.next = page.next;
        // A page consists of whole batches.
        Ok(Some(decode(page).filter(|event| (first.0..self.end.0).contains(&event.event_id)).collect()))
    }
}

/// The events of a page, batch after batch.
pub(super) fn decode(page: Events) -> impl Iterator<Item = HistoryEvent> {
    page.batches.into_iter().filter_map(|batch| HistoryMessage::decode(batch).ok()).flat_map(|batch| batch.events)
}

/// The number of events read at a time.
pub(super) const EVENT_PAGE_SIZE: usize = 1000;
