//! Warnings for a history that a transaction grows beyond a limit.

use super::{draft::Run, limits::RunLimits};
use crate::{
    ids::EventId,
    io::{Measure, Report},
};

impl RunLimits {
    /// The operator warnings for a run whose history has just crossed a warning threshold.
    pub(in crate::workflow) fn warnings(&self, run: &Run, before: HistoryStats) -> impl Iterator<Item = Report> {
        let now = HistoryStats::stored(run);
        let measures = [
            (Measure::Size, self.history_size.warning, before.size, now.size),
            (Measure::Count, self.history_count.warning, before.count, now.count),
        ];
        let crossed = measures.into_iter().filter(|(_, warning, before, now)| before <= warning && warning < now);
        crossed.map(|(measure, _, _, now)| Report::HistoryLimitWarning { run: run.state.run.clone(), measure, now })
    }
}

/// The size and event count of a run's history.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(in crate::workflow) struct HistoryStats {
    size: i64,
    count: i64,
}

impl HistoryStats {
    /// The stored size, excluding the current draft.
    pub(in crate::workflow) fn stored(run: &Run) -> Self {
        let (state, changes) = (&run.state, &run.changes);
        let next = changes.batches.first().map(|batch| batch.first());
        let next = next.or_else(|| changes.events.first().map(|event| EventId(event.event_id)));
        let last = next.unwrap_or_else(|| state.next_event_id()).previous();
        Self { size: state.local.history_size, count: last.0 }
    }
}
