//! A short excerpt of the trace of a violation: the few of thousands of events that a reader needs first.
//!
//! The excerpt has the events of the workflow in question, and the global events during its lifetime. A successful
//! write is shown once instead of three times. If the excerpt is still too long, its middle is omitted.

use std::time::Duration;

use replicator::time::Timestamp;

use crate::{
    trace::{Line, Place},
    world::Outcome,
};

/// The lines of an excerpt, in order, and how many were omitted after the first ones.
pub struct Excerpt<'a> {
    /// The first lines.
    pub beginning: Vec<&'a Line>,
    /// The number of omitted lines.
    pub omitted: usize,
    /// The last lines.
    pub end: Vec<&'a Line>,
    begin: Timestamp,
}

impl<'a> Excerpt<'a> {
    /// The excerpt for an outcome's violation. The run must have kept its trace.
    #[must_use]
    pub fn of(outcome: &'a Outcome) -> Self {
        let subject = outcome.violation.as_ref().and_then(|violation| violation.finding.subject.as_ref());
        let concerns = |line: &Line| subject.is_some() && line.subject.as_ref() == subject;
        let first = outcome.lines.iter().find(|line| concerns(line)).map_or(outcome.begin, |line| line.at);
        let since = Timestamp(first.0 - i64::try_from(LOOKBACK.as_nanos()).expect("seconds fit"));
        let included = |line: &&Line| (concerns(line) && !is_routine(line)) || (line.at >= since && is_global(line));
        let mut beginning: Vec<&Line> = outcome.lines.iter().filter(included).collect();
        let mut end = Vec::new();
        let mut omitted = 0;
        if beginning.len() > HEAD_LINES + TAIL_LINES {
            end = beginning.split_off(beginning.len() - TAIL_LINES);
            omitted = beginning.len() - HEAD_LINES;
            beginning.truncate(HEAD_LINES);
        }
        Self { beginning, omitted, end, begin: outcome.begin }
    }

    /// The lines to print.
    pub fn print(&self) -> impl Iterator<Item = String> + '_ {
        let omitted = (self.omitted > 0).then(|| format!("{:>11} {} more", "...", self.omitted));
        let line = |line: &&Line| line.print(self.begin);
        self.beginning.iter().map(line).chain(omitted).chain(self.end.iter().map(line))
    }
}

/// Whether a line only says that a write became durable.
fn is_routine(line: &Line) -> bool {
    line.kind == "durable" && line.text.ends_with("Committed")
}

/// Whether a line is global: a fault, a failover, a loss, a report or the violation itself.
fn is_global(line: &Line) -> bool {
    match line.place {
        Place::World => line.subject.is_none() || line.kind == "VIOLATION",
        Place::Cluster(_) => line.subject.is_none(),
        Place::Shard(..) => line.kind == "reports" && line.subject.is_none(),
    }
}

/// Global events this shortly before the workflow's first line may be relevant.
const LOOKBACK: Duration = Duration::from_secs(3);
/// The number of lines kept from the beginning of a long excerpt.
pub const HEAD_LINES: usize = 12;
/// The number of lines kept from its end.
pub const TAIL_LINES: usize = 36;
