//! Assembles pages of history from the rows of a tree, for any database: picks the valid batches, detects gaps, and
//! decides where a page ends.

use std::future::Future;

use replicator_types::{
    history::Branch,
    ids::{BranchId, EventId, TaskId},
    io::Loaded,
};

use crate::{HistoryError, HistoryPage, Node, StoredBatch, Unavailable, table::node::StoredNode};

/// The requested range of a history, with page limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageRequest {
    /// First event.
    pub(crate) first: EventId,
    /// Exclusive.
    pub(crate) end: EventId,
    /// Maximum number of events in a page, unless its first batch has more.
    pub(crate) max_events: usize,
    /// Maximum number of bytes in a page, unless its first batch has more.
    pub(crate) max_bytes: usize,
}

/// A tree whose rows can be read.
pub(crate) trait Tree {
    /// Up to `limit` rows of a branch after a position (event id and transaction id) and before an event, oldest first.
    fn ascending(
        &mut self,
        branch: BranchId,
        after: (i64, i64),
        end: i64,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<StoredNode>, Unavailable>> + Send;

    /// Up to `limit` rows of a branch from an event onwards and before a position, newest first.
    fn descending(
        &mut self,
        branch: BranchId,
        first: i64,
        before: (i64, i64),
        limit: usize,
    ) -> impl Future<Output = Result<Vec<StoredNode>, Unavailable>> + Send;
}

/// Maximum size of a history page, unless its first batch is larger: what a client accepts in one message, less
/// headroom.
pub(crate) const MAX_HISTORY_PAGE_BYTES: usize = 3 << 20;

/// Convert a page of history to the result of a shard's read.
///
/// # Errors
///
/// Whatever kept the page from being read, as [`Unavailable`].
pub fn loaded(page: Result<HistoryPage, HistoryError>) -> Result<Loaded, Unavailable> {
    match page {
        Ok(page) => Ok(Loaded::Branch {
            batches: page.batches.into_iter().map(|batch| batch.events).collect(),
            next: page.next,
        }),
        Err(HistoryError::NotFound) => Err(Unavailable("there is no such range of history events".into())),
        Err(HistoryError::DataLoss(text)) => Ok(Loaded::Damaged(text)),
        Err(HistoryError::Unavailable(cause)) => Err(cause),
    }
}

/// Rows fetched per query; a page seldom has more.
const FETCH_SIZE: usize = 128;

/// Batches of a branch, oldest first.
pub(crate) async fn forward(
    tree: &mut impl Tree,
    branch: &Branch,
    request: PageRequest,
) -> Result<HistoryPage, HistoryError> {
    let mut page = Forward::new(request);
    let limit = FETCH_SIZE.min(request.max_events.saturating_add(1));
    'ranges: for range in branch.ranges(request.first, request.end) {
        let mut after = (range.begin.0, i64::MIN);
        loop {
            let rows = tree.ascending(range.branch, after, range.end.0, limit).await;
            let rows = rows.map_err(HistoryError::Unavailable)?;
            let count = rows.len();
            for node in rows {
                after = (node.node, node.transaction);
                if !page.take(node)? {
                    break 'ranges;
                }
            }
            if count < limit {
                break;
            }
        }
        if !page.accept_candidate()? {
            break;
        }
    }
    page.finish()
}

/// Batches of a branch, newest first.
pub(crate) async fn backward(
    tree: &mut impl Tree,
    branch: &Branch,
    request: PageRequest,
) -> Result<HistoryPage, HistoryError> {
    let mut page = Backward::new(request);
    let limit = FETCH_SIZE.min(request.max_events.saturating_add(1));
    let ranges: Vec<_> = branch.ranges(request.first, request.end).collect();
    'ranges: for range in ranges.into_iter().rev() {
        let mut before = (range.end.0, i64::MIN);
        loop {
            let rows = tree.descending(range.branch, range.begin.0, before, limit).await;
            let rows = rows.map_err(HistoryError::Unavailable)?;
            let count = rows.len();
            for node in rows {
                before = (node.node, node.transaction);
                if !page.take(node)? {
                    break 'ranges;
                }
            }
            if count < limit {
                break;
            }
        }
    }
    page.finish()
}

/// Assembles a page, oldest batch first.
struct Forward {
    batches: Vec<StoredBatch>,
    /// The last row read, which a higher transaction at the same node may still supersede.
    candidate: Option<StoredNode>,
    /// The transaction id of the last valid batch.
    transaction: Option<i64>,
    expected: EventId,
    request: PageRequest,
    events: usize,
    bytes: usize,
    full: bool,
}

impl Forward {
    fn new(request: PageRequest) -> Self {
        Self {
            batches: Vec::new(),
            candidate: None,
            transaction: None,
            expected: request.first,
            request,
            events: 0,
            bytes: 0,
            full: false,
        }
    }

    /// Add the next row. Returns whether more rows are needed.
    fn take(&mut self, node: StoredNode) -> Result<bool, HistoryError> {
        if self.candidate.as_ref().is_some_and(|candidate| candidate.node != node.node) && !self.accept_candidate()? {
            return Ok(false);
        }
        // Skip a superseded write: one that is older than the last valid batch, or links to another predecessor.
        let follows = self
            .transaction
            .is_none_or(|last| node.transaction > last && (node.previous == 0 || node.previous == last));
        if follows {
            self.candidate = Some(node);
        }
        Ok(true)
    }

    /// Accept the candidate, whose node has no more rows. Returns whether more rows are needed.
    fn accept_candidate(&mut self) -> Result<bool, HistoryError> {
        let Some(node) = self.candidate.take() else { return Ok(!self.full) };
        if node.node != self.expected.0 || node.next <= node.node {
            return Err(HistoryError::DataLoss(format!(
                "events from {} are missing: the next batch begins at {}",
                self.expected, node.node
            )));
        }
        // A batch has at most as many events as there are ids.
        let events = usize::try_from(node.next - node.node).unwrap_or(usize::MAX);
        self.events = self.events.saturating_add(events);
        self.bytes = self.bytes.saturating_add(node.events.len());
        if !self.batches.is_empty() && (self.events > self.request.max_events || self.bytes > self.request.max_bytes) {
            self.full = true;
            return Ok(false);
        }
        self.transaction = Some(node.transaction);
        self.expected = EventId(node.next);
        let place = Node { first: EventId(node.node), next: EventId(node.next) };
        self.batches.push(StoredBatch { node: place, transaction: TaskId(node.transaction), events: node.events });
        Ok(true)
    }

    fn finish(self) -> Result<HistoryPage, HistoryError> {
        if self.batches.is_empty() {
            return Err(HistoryError::NotFound);
        }
        debug_assert!(self.full || self.batches.last().is_some_and(|batch| batch.node.first < self.request.end));
        Ok(HistoryPage { batches: self.batches, next: self.full.then_some(self.expected) })
    }
}

/// Assembles a page, newest batch first.
struct Backward {
    page: HistoryPage,
    request: PageRequest,
    /// Node, transaction and previous transaction of the last accepted batch.
    after: Option<(i64, i64, i64)>,
    events: usize,
    bytes: usize,
}

impl Backward {
    fn new(request: PageRequest) -> Self {
        Self { page: HistoryPage::default(), request, after: None, events: 0, bytes: 0 }
    }

    /// Add the preceding row. Returns whether more rows are needed.
    fn take(&mut self, node: StoredNode) -> Result<bool, HistoryError> {
        if let Some((after, transaction, previous)) = self.after {
            // At one node, the row with the highest transaction comes first. If the later batch links to a predecessor,
            // that one is valid; otherwise the one that ends where the later batch begins.
            let follows = node.transaction < transaction
                && if previous == 0 { node.next == after } else { node.transaction == previous };
            if node.node == after || !follows {
                return Ok(true);
            }
            if node.next != after {
                return Err(HistoryError::DataLoss(format!("events from {} to before {after} are missing", node.next)));
            }
        } else if self.request.end.0 != i64::MAX && node.next != self.request.end.0 {
            return Ok(true);
        }
        let events = usize::try_from(node.next - node.node).unwrap_or(usize::MAX);
        self.events = self.events.saturating_add(events);
        self.bytes = self.bytes.saturating_add(node.events.len());
        if !self.page.batches.is_empty()
            && (self.events > self.request.max_events || self.bytes > self.request.max_bytes)
        {
            self.page.next = self.after.map(|(node, ..)| EventId(node));
            return Ok(false);
        }
        self.after = Some((node.node, node.transaction, node.previous));
        let place = Node { first: EventId(node.node), next: EventId(node.next) };
        self.page.batches.push(StoredBatch { node: place, transaction: TaskId(node.transaction), events: node.events });
        Ok(true)
    }
    fn finish(self) -> Result<HistoryPage, HistoryError> {
        if self.page.batches.is_empty() {
            return Err(HistoryError::NotFound);
        }
        let first = self.request.first;
        let oldest = self.after.as_ref().map_or(first.0, |(node, ..)| *node);
        if self.page.next.is_none() && oldest != first.0 {
            return Err(HistoryError::DataLoss(format!("events from {first} to before {oldest} are missing")));
        }
        Ok(self.page)
    }
}
