//! The visibility store.

use std::{cmp::Ordering, collections::BTreeMap};

use replicator::{
    ids::{NamespaceId, RunId},
    io::VisibilityRecord,
};
use store::visibility::{
    Count, Page, VisibilityError,
    filter::Query,
    page_size,
    token::{self, After},
};

/// The visibility records of a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Visibility(BTreeMap<(NamespaceId, RunId), VisibilityRecord>);

impl Visibility {
    /// Replace a record.
    pub(super) fn put(&mut self, record: &VisibilityRecord) {
        let mut record = record.clone();
        if record.close_time.is_none() {
            // Known only once the run has closed.
            (record.history_length, record.history_size, record.state_transitions) = (0, 0, 0);
        }
        self.0.insert((record.run.workflow.namespace, record.run.run), record);
    }

    /// How the stored record compares with this one.
    pub(super) fn compare(&self, record: &VisibilityRecord) -> store::Listed {
        match self.0.get(&(record.run.workflow.namespace, record.run.run)) {
            None => store::Listed::Missing,
            Some(stored)
                if VisibilityRecord { state_transitions: record.state_transitions, ..stored.clone() } == *record =>
            {
                store::Listed::Equal
            }
            Some(_) => store::Listed::Different,
        }
    }

    /// Removes the record of a run.
    pub(super) fn remove(&mut self, namespace: NamespaceId, run: RunId) {
        self.0.remove(&(namespace, run));
    }

    /// A page of the matching records.
    pub(super) fn list(
        &self,
        namespace: NamespaceId,
        query: &Query,
        size: usize,
        token: &[u8],
    ) -> Result<Page, VisibilityError> {
        if query.group_by.is_some() {
            let text = "invalid query: operation is not supported: 'GROUP BY' clause in a list";
            return Err(VisibilityError::InvalidArgument(text.into()));
        }
        let after = token::decode(token, query).map_err(VisibilityError::InvalidArgument)?;
        let mut found: Vec<(After, &VisibilityRecord)> =
            self.matching(namespace, query).map(|record| (After::new(record, query), record)).collect();
        found.sort_by(|(left, _), (right, _)| order(left, right, query));
        if let Some(after) = after {
            found.retain(|(position, _)| order(&after, position, query) == Ordering::Less);
        }
        let size = page_size(size);
        Ok(Page::of(found.into_iter().take(size + 1).map(|(_, record)| record.clone()).collect(), size, query))
    }

    /// Counts the matching records.
    pub(super) fn count(&self, namespace: NamespaceId, query: &Query) -> Result<Count, VisibilityError> {
        if !query.order_by.is_empty() {
            let text = "invalid query: operation is not supported: 'ORDER BY' clause in a count";
            return Err(VisibilityError::InvalidArgument(text.into()));
        }
        let mut groups: BTreeMap<i32, i64> = BTreeMap::new();
        self.matching(namespace, query).for_each(|record| *groups.entry(record.status).or_default() += 1);
        let total = groups.values().sum();
        Ok(Count { total, groups: query.group_by.is_some().then(|| groups.into_iter().collect()) })
    }

    fn matching<'a>(&'a self, namespace: NamespaceId, query: &'a Query) -> impl Iterator<Item = &'a VisibilityRecord> {
        let all = self.0.range((namespace, RunId::from_bytes([0; 16]))..);
        let all = all.take_while(move |((of, _), _)| *of == namespace).map(|(_, record)| record);
        all.filter(|record| query.condition.as_ref().is_none_or(|condition| condition.matches(record)))
    }
}

/// Orders by the query's keys, then open runs first, then newest first.
fn order(left: &After, right: &After, query: &Query) -> Ordering {
    let keys = query.order_by.iter().zip(left.keys.iter().zip(&right.keys));
    let by_keys = keys.map(|(order, (left, right))| directed(left.cmp(right), order.descending));
    let position = |after: &After| (after.closed, after.started, after.run);
    by_keys.fold(Ordering::Equal, Ordering::then).then_with(|| position(right).cmp(&position(left)))
}

fn directed(ordering: Ordering, is_descending: bool) -> Ordering {
    if is_descending { ordering.reverse() } else { ordering }
}
