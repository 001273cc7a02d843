//! The cost of written conversations without faults. Responses do not reveal a redundant write, read or message, but
//! operators pay for it. These counts are the same on every machine, so a test can compare them exactly.

use std::{collections::BTreeMap, fmt::Write};

use anyhow::{Result, ensure};
use prost::Message;
use replicator::io::{Frame, Output, RunChange, Transaction, VisibilityWrite};

use crate::{runner::measure, script::Conversation};

/// What is counted.
#[derive(Clone, Copy)]
enum Cost {
    Writes,
    /// Rows that writes put or delete.
    Rows,
    /// Bytes of runs, events, visibility records and the shard's record. Task rows have a size only in a database.
    BytesWritten,
    Reads,
    Frames,
    BytesSent,
    /// Tasks dispatched to matching, and tasks withdrawn from it.
    Offers,
    /// Calls to other workflows, Nexus handlers, archives and peers.
    Calls,
    /// Wake-ups that shards requested.
    Wakes,
}

/// The headings of the table, in the order of [`Cost`].
const HEADINGS: [&str; 9] = ["writes", "rows", "written", "reads", "frames", "sent", "offers", "calls", "wakes"];

/// The costs, summed over all clusters.
#[derive(Clone, Copy, Default)]
pub(crate) struct Costs([usize; HEADINGS.len()]);

impl Costs {
    fn add(&mut self, cost: Cost, count: usize) {
        self.0[cost as usize] += count;
    }

    pub(crate) fn note_wake(&mut self) {
        self.add(Cost::Wakes, 1);
    }

    pub(crate) fn note(&mut self, output: &Output) {
        match output {
            Output::Commit(write) => self.note_write(write),
            Output::Load(..) => self.add(Cost::Reads, 1),
            Output::Frame(_, frame) => {
                let bytes = match &**frame {
                    Frame::Tasks(tasks) => tasks.encoded_len(),
                    Frame::Ack(ack) => ack.encoded_len(),
                };
                self.add(Cost::Frames, 1);
                self.add(Cost::BytesSent, bytes);
            }
            Output::Dispatch(_) | Output::StoredBacklog(..) | Output::Withdraw(..) => self.add(Cost::Offers, 1),
            Output::Call(..) | Output::Outbound(..) | Output::Archive(..) | Output::RefreshNamespace { .. } => {
                self.add(Cost::Calls, 1);
            }
            Output::Reply(..)
            | Output::Notify(_)
            | Output::Report(_)
            | Output::Handover(..)
            | Output::ReinstateFailover(..) => {}
        }
    }

    fn note_write(&mut self, write: &Transaction) {
        let mut sizes = Vec::from_iter(write.history.iter().map(|batch| batch.events.len()));
        sizes.extend(write.shard_state.iter().map(|record| record.len()));
        sizes
            .extend(write.visibility.iter().map(|VisibilityWrite::Put(it)| it.memo.len() + it.search_attributes.len()));
        let mut others = write.tasks.len() + write.completed.len() + usize::from(write.current.is_some());
        for run in &write.runs {
            match &run.change {
                RunChange::Put { state, upserts, deletes, .. } => {
                    sizes.push(state.len());
                    sizes.extend(upserts.iter().map(|(_, item)| item.len()));
                    others += deletes.len();
                }
                RunChange::Delete { branches } => others += 1 + branches.len(),
            }
        }
        self.add(Cost::Writes, 1);
        self.add(Cost::Rows, sizes.len() + others);
        self.add(Cost::BytesWritten, sizes.iter().sum());
    }
}

/// Runs conversations without faults, and returns a table with one line per script file.
///
/// # Errors
///
/// Lists every conversation whose output differs from its recording.
pub fn table(all: &[Conversation]) -> Result<String> {
    let (mut files, mut errors) = (BTreeMap::<&str, Costs>::new(), Vec::new());
    for conversation in all {
        let sums = files.entry(&conversation.file).or_default();
        match measure(conversation) {
            Ok(costs) => sums.0.iter_mut().zip(costs.0).for_each(|(sum, count)| *sum += count),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    ensure!(errors.is_empty(), errors.join("\n\n"));
    let heading = ("file", HEADINGS.map(String::from));
    let lines = files.iter().map(|(file, costs)| (*file, costs.0.map(|count| count.to_string())));
    let mut text = String::new();
    for (file, cells) in [heading].into_iter().chain(lines) {
        write!(text, "{file:<26}")?;
        cells.iter().try_for_each(|cell| write!(text, " {cell:>9}"))?;
        text.push('\n');
    }
    Ok(text)
}

/// The differences between a recorded table and the current one, one per line.
#[must_use]
pub fn changes(recorded: &str, now: &str) -> Vec<String> {
    let (recorded, now) = (cells(recorded), cells(now));
    let gone = recorded.keys().filter(|file| !now.contains_key(*file)).map(|file| format!("{file} is gone"));
    let mut changes = Vec::from_iter(gone);
    for (file, is) in &now {
        match recorded.get(file).filter(|was| was.len() == is.len()) {
            None => changes.push(format!("{file} is not recorded")),
            Some(was) => {
                let changed = HEADINGS.iter().zip(was.iter().zip(is)).filter(|(_, (was, is))| was != is);
                changes.extend(changed.map(|(heading, (was, is))| format!("{file}: {heading} {is}, and was {was}")));
            }
        }
    }
    changes
}

/// The cells of a table, by file.
fn cells(table: &str) -> BTreeMap<&str, Vec<&str>> {
    let lines = table.lines().skip(1).map(str::split_whitespace);
    lines.filter_map(|mut words| Some((words.next()?, words.collect()))).collect()
}
