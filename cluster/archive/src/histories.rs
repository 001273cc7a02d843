//! An archived history is one JSON document with one line per event, so a page can be read without the rest.

use object_store::ObjectStoreExt as _;
use proto::temporal::api::history::v1::HistoryEvent;
use replicator::ids::RunKey;
use store::Unavailable;

use crate::{
    json::{self, trouble},
    layout,
    places::Place,
};

const BEGINNING: &[u8] = b"{\"events\":[\n";
const END: &[u8] = b"]}\n";

/// Builds the JSON document of a history.
#[derive(Default)]
pub(crate) struct Text(Vec<u8>);

impl Text {
    pub(crate) fn add(&mut self, event: &HistoryEvent) -> Result<(), Unavailable> {
        self.0.extend(if self.0.is_empty() { BEGINNING } else { b",\n" });
        json::write(event, &mut self.0)
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.0.push(b'\n');
        self.0.extend(END);
        self.0
    }
}

/// Selects the events to read.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    /// The last event.
    Last,
    /// At most this many events, from the start or from where the previous page ended.
    Page(usize, Option<(i64, u64)>),
}

/// A page of a history.
#[derive(Debug)]
pub struct Events {
    /// The events.
    pub events: Vec<HistoryEvent>,
    /// The history's failover version, and the byte offset of the next page.
    pub next: Option<(i64, u64)>,
}

/// Reads a history, or returns `None` if there is none. If clusters closed the run differently, the highest version
/// wins.
pub(crate) async fn read(place: &Place, run: &RunKey, wanted: Wanted) -> Result<Option<Events>, Unavailable> {
    let (most, from) = match wanted {
        Wanted::Last => (None, None),
        Wanted::Page(most, from) => (Some(most.max(1)), from),
    };
    let folder = layout::histories(run);
    let ends = place.children(&folder).await?.into_iter();
    let ends = ends.filter_map(|(name, size)| name.strip_suffix(".json")?.parse::<i64>().ok().zip(size));
    let Some((version, size)) = ends.filter(|end| from.is_none_or(|from| from.0 == end.0)).max() else {
        return Ok(None);
    };
    let path = place.path(&format!("{folder}/{version}.json"));
    let (start, end) = (from.map_or(BEGINNING.len() as u64, |from| from.1), size.saturating_sub(END.len() as u64));
    let (mut stride, mut is_all) = (STRIDE, end <= start);
    // Grow the range until it contains a whole line.
    while !is_all {
        let length = stride.min(end - start);
        let first = if most.is_some() { start } else { end - length };
        is_all = length == end - start;
        let bytes = place.objects.get_range(&path, first..first + length).await.map_err(trouble)?;
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let lines: Vec<&[u8]> = match most {
            Some(most) => lines.take(if stride == STRIDE { most } else { 1 }).collect(),
            None => lines.skip(usize::from(!is_all)).last().into_iter().collect(),
        };
        if !lines.is_empty() {
            let next = start + lines.iter().map(|line| line.len() as u64).sum::<u64>();
            let events = lines.into_iter().map(json::read).collect::<Result<_, _>>()?;
            return Ok(Some(Events { events, next: (most.is_some() && next < end).then_some((version, next)) }));
        }
        stride *= 4;
    }
    Err(trouble(format!("{path} has no event at byte {start}")))
}

/// Bytes read per page, unless the page's first event is larger.
const STRIDE: u64 = 512 << 10;
