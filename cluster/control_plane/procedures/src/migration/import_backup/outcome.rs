//! The result of an import from a backup.

use std::fmt;

use reports::text::{Text, plural};
use serde::Serialize;

/// What was copied, and what was not.
#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    /// The name of the copy.
    pub(super) namespace: Text,
    pub(super) namespace_id: String,
    /// The name of the namespace in the backup.
    pub(super) original: Text,
    pub(super) original_id: String,
    /// The runs that the copy did not have yet.
    pub(super) copied_runs: i64,
    /// The runs that an earlier pass has copied.
    pub(super) unchanged_runs: i64,
    /// How many runs of both groups are open, apart from schedules.
    pub(super) open_runs: i64,
    pub(super) schedules: i64,
    /// The closed runs that were left out, because the copy's retention would erase them at once.
    pub(super) expired_runs: i64,
    pub(super) state: State,
    /// The clusters that have the copy once it is active. The first is the one that runs it.
    pub(super) clusters: Vec<Text>,
    /// Those of them that had not caught up when the patience ended.
    pub(super) lagging: Vec<Text>,
    /// How many things the workflows may miss. Any of them holds the activation up.
    pub(super) not_carried_count: usize,
    /// The first of them.
    not_carried: Vec<Text>,
    /// What else differs from the original.
    pub(super) notes: Vec<Text>,
}

/// Whether the copy runs its workflows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It does not.
    #[default]
    Inactive,
    /// It does since this pass.
    Activated,
    /// It did before this pass, which has therefore copied nothing.
    AlreadyActive,
}

impl Outcome {
    /// Whether the copy runs its workflows.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// The clusters that do not have all of the active copy yet.
    #[must_use]
    pub fn lagging(&self) -> &[Text] {
        &self.lagging
    }

    pub(super) fn add_not_carried(&mut self, what: String) {
        self.not_carried_count += 1;
        if self.not_carried.len() < MAX_NAMED {
            // Workflows are copied concurrently, in no fixed order.
            let position = self.not_carried.partition_point(|known| known.as_str() < what.as_str());
            self.not_carried.insert(position, what.into());
        }
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { copied_runs, unchanged_runs, open_runs, schedules, expired_runs, .. } = *self;
        write!(f, "Copied {}", plural(copied_runs, "run"))?;
        if 0 < unchanged_runs {
            write!(f, "; {unchanged_runs} had been copied before")?;
        }
        writeln!(f, ". Among them: {} and {}.", plural(open_runs, "open run"), plural(schedules, "schedule"))?;
        if 0 < expired_runs {
            let runs = plural(expired_runs, "closed run");
            writeln!(f, "Left out: {runs} past the retention period. A longer --retention brings them back.")?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, namespace_id, original, original_id, .. } = self;
        writeln!(f, "Namespace {namespace} ({namespace_id}) is a copy of {original} ({original_id}) in the backup.")?;
        if self.state != State::AlreadyActive {
            self.write_counts(f)?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "Note: {note}."))?;
        self.not_carried.iter().try_for_each(|what| writeln!(f, "Not carried: {what}."))?;
        if let more @ 1.. = self.not_carried_count - self.not_carried.len() {
            writeln!(f, "Not carried: {more} more.")?;
        }
        let place = match &self.clusters[..] {
            [here, ..] if !self.lagging.is_empty() => {
                format!("{here}, but not yet replicated to {}", Text::cells(&self.lagging, ", "))
            }
            [here, peers @ ..] if !peers.is_empty() => {
                format!("{here}, and replicated to {}", Text::cells(peers, ", "))
            }
            only => format!("{}, and not replicated", Text::cells(only, "")),
        };
        match self.state {
            State::Inactive => writeln!(f, "It runs nothing yet. Add --activate to make it active in {place}."),
            State::Activated => writeln!(f, "It is active in {place}."),
            State::AlreadyActive => writeln!(f, "Nothing was copied, because it is already active in {place}."),
        }
    }
}

const MAX_NAMED: usize = 100;
