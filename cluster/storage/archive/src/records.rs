//! Lists archived runs. There is no index: object names order the records by close time, and a filter reads them one by
//! one.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use object_store::{Error, ObjectStoreExt as _};
use prost::Message as _;
use proto::temporal::api::workflow::v1::WorkflowExecutionInfo;
use replicator::{
    ids::{NamespaceId, RunId, RunKey, WorkflowKey},
    io::VisibilityRecord,
    time::Timestamp,
};
use store::{
    Unavailable,
    visibility::{
        Page,
        filter::{Attribute, Column, Comparison, Condition, Value},
    },
};

use crate::{
    json::{self, archive_error},
    layout,
    providers::Location,
};

/// Lists matching runs, most recently closed first. The remaining records have names below the token. A page ends
/// early, and may be empty, once it has cost many requests.
pub(crate) async fn list(
    location: &Location,
    namespace: NamespaceId,
    condition: Option<&Condition>,
    size: usize,
    token: &str,
) -> Result<Page, Unavailable> {
    let (earliest, latest) = condition.map_or((0, i64::MAX), close_times);
    let from = layout::time_prefix(Timestamp(earliest));
    let before = if token.is_empty() { layout::time_prefix(Timestamp(latest)) + "~" } else { token.to_owned() };
    let ending = condition.and_then(Condition::workflow_id).map_or(".json".into(), layout::workflow_suffix);
    // Stack of entries still to visit, latest on top: objects with their sizes, and folders.
    let mut left: Vec<(_, Option<u64>)> = vec![(layout::RECORDS.to_owned(), None)];
    let (mut page, mut rounds, mut bytes) = (Page::default(), 0, 0);
    while let Some((name, _)) = left.last() {
        if page.records.len() == size || rounds == MAX_ROUND_TRIPS || bytes > MAX_PAGE_BYTES {
            page.next = format!("{name}~").min(before).into();
            break;
        }
        rounds += 1;
        if let Some((folder, _)) = left.pop_if(|(_, size)| size.is_none()) {
            let children = location.children(&folder).await?;
            let superseded = BTreeSet::from_iter(
                children.keys().filter_map(|name| Some(name.strip_suffix(layout::SUPERSEDED)?.to_owned())),
            );
            let children = children
                .into_iter()
                .filter(|(name, _)| !superseded.contains(name))
                .map(|(name, size)| (format!("{folder}/{name}"), size));
            let is_within = |name: &String| *name < before && (from <= *name || from.starts_with(name));
            left.extend(children.filter(|(name, size)| is_within(name) && (size.is_none() || name.ends_with(&ending))));
            continue;
        }
        let first =
            left.len() - left.iter().rev().take(MAX_CONCURRENT_READS).take_while(|(_, size)| size.is_some()).count();
        let records = try_join_all(left[first..].iter().rev().map(|(name, _)| read(location, namespace, name))).await?;
        for record in records {
            if page.records.len() < size && bytes <= MAX_PAGE_BYTES {
                let length = left.pop().and_then(|(_, length)| length).unwrap_or(0);
                let record = record.filter(|record| condition.is_none_or(|condition| condition.matches(record)));
                page.records.extend(record.inspect(|_| bytes += length));
            }
        }
    }
    Ok(page)
}

/// The earliest and latest close time that a matching run can have.
fn close_times(condition: &Condition) -> (i64, i64) {
    const CLOSED: Attribute = Attribute::Column(Column::CloseTime);
    match condition {
        Condition::All(parts) => parts.iter().map(close_times).fold((0, i64::MAX), |a, b| (a.0.max(b.0), a.1.min(b.1))),
        Condition::Between(by, Value::Number(low), Value::Number(high)) if *by == CLOSED => (*low, *high),
        Condition::Compare(by, comparison, Value::Number(time)) if *by == CLOSED => match comparison {
            Comparison::Equal => (*time, *time),
            Comparison::Less | Comparison::LessOrEqual => (0, *time),
            Comparison::Greater | Comparison::GreaterOrEqual => (*time, i64::MAX),
            Comparison::NotEqual => (0, i64::MAX),
        },
        _ => (0, i64::MAX),
    }
}

/// Returns `None` if the record was removed in the meantime.
async fn read(
    location: &Location,
    namespace: NamespaceId,
    name: &str,
) -> Result<Option<VisibilityRecord>, Unavailable> {
    let bytes = match location.objects.get(&location.path(name)).await {
        Err(Error::NotFound { .. }) => return Ok(None),
        found => found.map_err(archive_error)?.bytes().await.map_err(archive_error)?,
    };
    let record = json::read(&bytes).ok().and_then(|info| record(namespace, info));
    record.map(Some).ok_or_else(|| archive_error(format!("{} is not a visibility record", location.path(name))))
}

fn record(namespace: NamespaceId, info: WorkflowExecutionInfo) -> Option<VisibilityRecord> {
    let execution = info.execution?;
    let workflow = WorkflowKey { namespace, workflow: execution.workflow_id.into() };
    Some(VisibilityRecord {
        run: RunKey { workflow, run: RunId::parse(&execution.run_id).ok()? },
        workflow_type: info.r#type?.name,
        task_queue: info.task_queue,
        status: info.status,
        start_time: Timestamp::from(&info.start_time?),
        execution_time: Timestamp::from(&info.execution_time?),
        close_time: info.close_time.as_ref().map(Timestamp::from),
        history_length: info.history_length,
        history_size: info.history_size_bytes,
        state_transitions: info.state_transition_count,
        memo: info.memo.unwrap_or_default().encode_to_vec().into(),
        search_attributes: info.search_attributes.unwrap_or_default().encode_to_vec().into(),
        parent: info.parent_execution,
        root: info.root_execution,
    })
}

/// Maximum round trips per page.
const MAX_ROUND_TRIPS: usize = 64;

/// Maximum number of objects read concurrently.
const MAX_CONCURRENT_READS: usize = 32;

/// A page ends once it exceeds this size.
const MAX_PAGE_BYTES: u64 = 1 << 20;
