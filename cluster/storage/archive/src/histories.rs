//! An archived history is one JSON document with one line per event, so a page can be read without the rest.

use object_store::ObjectStoreExt as _;
use proto::temporal::api::history::v1::HistoryEvent;
use replicator::ids::RunKey;
use store::Unavailable;

use crate::{
    json::{self, archive_error},
    layout,
    providers::Location,
};

const PREFIX: &[u8] = b"{\"events\":[\n";
const SUFFIX: &[u8] = b"]}\n";

/// Builds the JSON document of a history.
#[derive(Default)]
pub(crate) struct HistoryWriter(Vec<u8>);

impl HistoryWriter {
    pub(crate) fn add(&mut self, event: &HistoryEvent) -> Result<(), Unavailable> {
        self.0.extend(if self.0.is_empty() { PREFIX } else { b",\n" });
        json::write(event, &mut self.0)
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.0.push(b'\n');
        self.0.extend(SUFFIX);
        self.0
    }
}

/// The JSON document of a history, as the archive has it and `meridian import` reads it.
///
/// # Errors
///
/// If an event has no JSON form.
pub fn history_json(events: &[HistoryEvent]) -> Result<String, Unavailable> {
    let mut text = HistoryWriter::default();
    events.iter().try_for_each(|event| text.add(event))?;
    String::from_utf8(text.finish()).map_err(archive_error)
}

/// Selects the events to read.
#[derive(Clone, Copy, Debug)]
pub enum EventSelection {
    /// The last event.
    Last,
    /// At most this many events, from the start or from where the previous page ended.
    Page(usize, Option<(i64, u64)>),
}

/// A page of a history.
#[derive(Debug)]
pub struct EventPage {
    /// The events.
    pub events: Vec<HistoryEvent>,
    /// The history's failover version, and the byte offset of the next page.
    pub next: Option<(i64, u64)>,
}

/// Reads a history, or returns `None` if there is none. If clusters closed the run differently, the highest version
/// wins.
pub(crate) async fn read(
    location: &Location,
    run: &RunKey,
    selection: EventSelection,
) -> Result<Option<EventPage>, Unavailable> {
    let (limit, from) = match selection {
        EventSelection::Last => (None, None),
        EventSelection::Page(limit, from) => (Some(limit.max(1)), from),
    };
    let folder = layout::histories(run);
    let ends = location.children(&folder).await?.into_iter();
    let ends = ends.filter_map(|(name, size)| name.strip_suffix(".json")?.parse::<i64>().ok().zip(size));
    let Some((version, size)) = ends.filter(|end| from.is_none_or(|from| from.0 == end.0)).max() else {
        return Ok(None);
    };
    let path = location.path(&format!("{folder}/{version}.json"));
    let (start, end) = (from.map_or(PREFIX.len() as u64, |from| from.1), size.saturating_sub(SUFFIX.len() as u64));
    let (mut read_size, mut is_all) = (READ_SIZE, end <= start);
    // Grow the range until it contains a whole line.
    while !is_all {
        let length = read_size.min(end - start);
        let first = if limit.is_some() { start } else { end - length };
        is_all = length == end - start;
        let bytes = location.objects.get_range(&path, first..first + length).await.map_err(archive_error)?;
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let lines: Vec<&[u8]> = match limit {
            Some(limit) => lines.take(if read_size == READ_SIZE { limit } else { 1 }).collect(),
            None => lines.skip(usize::from(!is_all)).last().into_iter().collect(),
        };
        if !lines.is_empty() {
            let next = start + lines.iter().map(|line| line.len() as u64).sum::<u64>();
            let events = lines.into_iter().map(json::read).collect::<Result<_, _>>()?;
            return Ok(Some(EventPage { events, next: (limit.is_some() && next < end).then_some((version, next)) }));
        }
        read_size *= 4;
    }
    Err(archive_error(format!("{path} has no event at byte {start}")))
}

/// Bytes read per page, unless the page's first event is larger.
const READ_SIZE: u64 = 512 << 10;
