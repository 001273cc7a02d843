//! Selects and orders the trace lines that a page shows, and pairs the two ends of each message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use replicator::ids::WorkflowId;

use crate::{
    trace::{Line, Place},
    world::Outcome,
};

/// The rows of a page.
pub(super) struct Rows<'a> {
    pub(super) rows: Vec<Row<'a>>,
    pub(super) messages: Vec<Message>,
}

/// A trace line that is shown.
pub(super) struct Row<'a> {
    pub(super) line: &'a Line,
    /// The number of rows omitted before this one.
    pub(super) omitted: usize,
}

/// A message between two clusters, from one row to another. A message that was never received was lost.
pub(super) struct Message {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) sent: usize,
    pub(super) received: Option<usize>,
}

/// Selects the lines that concern a workflow, and the global events in between.
pub(super) fn select<'a>(outcome: &'a Outcome, subject: Option<&WorkflowId>) -> Rows<'a> {
    let mut tasks = ReplicationTasks::default();
    let mut chosen: Vec<&Line> = Vec::new();
    let mut messages = Vec::new();
    let mut in_flight: BTreeMap<(Place, Place, &str), VecDeque<usize>> = BTreeMap::new();
    for line in &outcome.lines {
        let concerns = subject.is_some() && line.subject.as_ref() == subject;
        if concerns && line.kind == "writes" {
            tasks.note(line.place, &line.text);
        }
        match (line.kind, frame(line)) {
            ("sends", Some((to, contents))) if tasks.is_about(line.place, contents) => {
                in_flight.entry((line.place, to, contents)).or_default().push_back(messages.len());
                let (from, to) = (cluster(line.place), cluster(to));
                messages.push(Message { from, to, sent: chosen.len(), received: None });
                chosen.push(line);
            }
            ("receives", Some((from, contents))) => {
                let sent = in_flight.get_mut(&(from, line.place, contents)).and_then(VecDeque::pop_front);
                if let Some(message) = sent {
                    messages[message].received = Some(chosen.len());
                    chosen.push(line);
                }
            }
            ("receives", None) if line.place != Place::World => {}
            // A failover step that took effect immediately is not shown twice.
            ("failover", _) if chosen.last().is_some_and(|last| last.at == line.at && last.kind == "plan") => {
                chosen.pop();
                chosen.push(line);
            }
            ("starts", _) if line.at == outcome.begin => {}
            ("sends" | "opens" | "closes" | "reads" | "loaded" | "decided" | "namespace" | "ready", _) => {}
            ("durable", _) if line.text.ends_with("Committed") => {}
            _ if concerns || line.subject.is_none() => chosen.push(line),
            _ => {}
        }
    }
    trim(chosen, messages)
}

/// If there are too many rows, keeps the first and the last ones.
fn trim(chosen: Vec<&Line>, messages: Vec<Message>) -> Rows<'_> {
    let gone = chosen.len().saturating_sub(HEAD_ROWS + TAIL_ROWS);
    let place = |row: usize| match row {
        row if row < HEAD_ROWS || gone == 0 => Some(row),
        row => row.checked_sub(gone).filter(|row| *row >= HEAD_ROWS),
    };
    let kept = |message: Message| {
        let received = match message.received {
            Some(received) => Some(place(received)?),
            None => None,
        };
        Some(Message { sent: place(message.sent)?, received, ..message })
    };
    let rows = chosen.iter().enumerate().filter(|(row, _)| place(*row).is_some());
    let rows = rows.map(|(row, line)| Row { line, omitted: if row == HEAD_ROWS + gone { gone } else { 0 } });
    Rows { rows: rows.collect(), messages: messages.into_iter().filter_map(kept).collect() }
}

/// The ids of each shard's replication tasks for the workflow.
#[derive(Default)]
struct ReplicationTasks(BTreeSet<(Place, String)>);

impl ReplicationTasks {
    /// The line of a write ends with the ids of its replication tasks.
    fn note(&mut self, place: Place, text: &str) {
        let ids = text.split_once(", replicates ").map_or("", |(_, ids)| ids);
        self.0.extend(ids.split(' ').filter(|id| !id.is_empty()).map(|id| (place, id.to_owned())));
    }

    fn is_about(&self, place: Place, contents: &str) -> bool {
        contents.split(' ').take_while(|word| *word != "below").any(|id| self.0.contains(&(place, id.to_owned())))
    }
}

/// The peer and the contents of a task frame.
fn frame(line: &Line) -> Option<(Place, &str)> {
    let direction = if line.kind == "sends" { "to " } else { "from " };
    let (peer, contents) = line.text.strip_prefix(direction)?.split_once(' ')?;
    let (cluster, shard) = peer.split_once('/')?;
    let cluster = crate::trace::number(cluster)?;
    Some((Place::Shard(cluster, shard.parse().ok()?), contents))
}

fn cluster(place: Place) -> usize {
    match place {
        Place::World => 0,
        Place::Cluster(cluster) | Place::Shard(cluster, _) => cluster,
    }
}

/// The number of rows shown from the beginning and from the end.
const HEAD_ROWS: usize = 60;
const TAIL_ROWS: usize = 240;
